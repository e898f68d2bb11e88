/**
 * The `command` backend, which runs another program for each proof. See docs/design/prover.md#backends.
 *
 * A proving thread writes the witness into a private directory, in which the program then runs. The program's files are
 * never quoted, and its output is discarded unless the caller asks for it, because both can contain private values.
 *
 * A proof holds a job of the scheduler until its program starts. For each thread, one program can therefore run while
 * the next witness is computed or waits.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { accessSync, constants, rmSync, statSync } from 'node:fs';
import { lstat, mkdtemp, readdir, readFile, rm, stat, unlink } from 'node:fs/promises';
import { constants as osConstants, tmpdir } from 'node:os';
import { delimiter, join, resolve, sep } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { type ErrorDetails, systemCodeOf, ZkraftError } from '../../../common/core/index.ts';
import { diskFailure, isLockEntry, lockDir, lockHolder } from '../../../common/node/index.ts';
import { parseProof, parsePublicSignals } from '../../formats/index.ts';
import { abortedError, closedError, throwIfAborted, timeoutError } from '../../threads/errors.ts';
import { runUntilReleased, unlessAborted } from '../../threads/executor.ts';
import type { BatchItem, BatchOptions, ProveOptions, ProveResult, ProveStage, WarmOptions } from '../../types.ts';
import {
  type Backend,
  type BackendContext,
  type BatchInput,
  PROVE_TIMEOUT_MS,
  ProofTimer,
  type ProverSettings,
  type TimedProveOptions,
  warmThreads,
} from '../backend.ts';
import type { ProofInput, ProofRequest } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { commandCalls } from './calls.ts';
import { StandardKeys } from './standard-keys.ts';

/** The files in the directory of a proof, by placeholder. Some provers choose a format by the extension. */
const FILES = { wtns: 'witness.wtns', proof: 'proof.json', public: 'public.json' };
const PLACEHOLDER = /\{(zkey|wtns|proof|public)\}/g;
const DIRECTORY_PREFIX = 'zkraft-witness-';
const LOCK = { file: 'lock', field: 'TMPDIR', code: 'storage_unavailable' } as const;
/** The variables that the program inherits. Any other variable could hold a secret. */
const INHERITED = /^(PATH|HOME|LANG|(DY)?LD_LIBRARY_PATH|(CUDA|NVIDIA|OMP)_\w+)$/;
/** Limit on each result file. It allows for 65,536 public signals. */
const RESULT_BYTES_MAX = 8 * 2 ** 20;
/** Time to wait for the rest of the output after the exit. A process that has left the group can keep the pipes open. */
const OUTPUT_WAIT_MS = 1_000;

const { signals } = osConstants;
/** A shell exits with this number plus that of the signal which ended its command. */
const SIGNALLED = 128;
/** The exits that a false witness cannot explain, with their usual causes. */
const HOST_EXITS = new Map([
  [126, 'as when a file is not executable'],
  [127, 'as when a command or a shared library is missing'],
  [SIGNALLED + signals.SIGILL, 'as when it was built for another CPU'],
  [SIGNALLED + signals.SIGKILL, 'as when the host or container runs out of memory'],
  [SIGNALLED + signals.SIGTERM, 'as when another process stops it'],
  [SIGNALLED + signals.SIGXCPU, 'as at the limit on CPU time of ulimit -t'],
  [SIGNALLED + signals.SIGXFSZ, 'as at the limit on file size of ulimit -f'],
]);

type Context = BackendContext<ReturnType<typeof commandCalls>>;
type RunOptions = ProveOptions & { readonly signal: AbortSignal };
type Command = readonly [program: string, ...args: string[]];

export const describe = async (settings: ProverSettings) => ({ detail: `runs ${resolveCommand(settings)[0]}` });

export async function create(context: Context): Promise<Backend> {
  await removeAbandonedDirectories();
  return new CommandBackend(resolveCommand(context.settings), context);
}

/** Checks the command, and replaces the program's name with its absolute path. Throws `backend_unavailable`. */
function resolveCommand({ command = [] }: ProverSettings): Command {
  const unavailable = (problem: string): ZkraftError =>
    new ZkraftError('backend_unavailable', `zkp.command ${problem}`, {
      field: 'zkp.command',
      remedy: 'set it to a program and its arguments, such as prover,{zkey},{wtns},{proof},{public}',
    });
  const [name, ...args] = command;
  if (!name) throw unavailable('is not set');
  const missing = ['zkey', ...Object.keys(FILES)].find((file) => !args.some((arg) => arg.includes(`{${file}}`)));
  if (missing) throw unavailable(`has no argument with {${missing}}`);
  const directories = name.includes(sep) ? [''] : (process.env.PATH ?? '').split(delimiter);
  const program = directories.map((directory) => resolve(directory, name)).find(isExecutable);
  if (!program) throw unavailable(`starts with ${name}, which is not an executable file or a program on PATH`);
  return [program, ...args];
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

class CommandBackend implements Backend {
  readonly verifiesProofs = true;
  readonly #command: Command;
  readonly #context: Context;
  readonly #keys: StandardKeys;
  readonly #programs: Semaphore;
  /** The unfinished proofs and key loads, each with a promise that resolves when it no longer uses any file. */
  readonly #operations = new Map<AbortController, Promise<unknown>>();
  /** The directory of the keys, if there is no usable `cacheDir`. */
  #keyDirectory: Promise<PrivateDirectory> | undefined;

  constructor(command: Command, context: Context) {
    this.#command = command;
    this.#context = context;
    this.#programs = new Semaphore(context.scheduler.threads);
    this.#keys = new StandardKeys(context.settings, async () => {
      this.#keyDirectory ??= createPrivateDirectory();
      const directory = await this.#keyDirectory.catch((error) => {
        this.#keyDirectory = undefined;
        throw error;
      });
      return directory.path;
    });
  }

  /** For each thread, one proof whose program runs and one whose witness is computed. */
  get slots(): number {
    return 2 * this.#context.scheduler.threads;
  }

  /** Each running program counts as a thread. */
  get busyThreads(): number {
    return this.#programs.held + this.#context.threads.running;
  }

  get loadedCircuits(): readonly string[] {
    return this.#keys.circuits;
  }

  warm(circuit: SharedCircuit, options: WarmOptions): Promise<void> {
    const { threads, scheduler } = this.#context;
    const target = { circuit, verificationKey: circuit.verificationKey };
    return this.#stoppable(options.signal, ({ signal }) =>
      scheduler.run(circuit, { signal, background: options.background }, () =>
        this.#keys.use(circuit, { ...options, signal }, () => warmThreads(threads, target, signal)),
      ),
    );
  }

  prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    return this.#stoppable(options.signal, (stop) => this.#prove({ circuit, input }, options, stop));
  }

  /** Starts each item when the program of the previous one starts. At most two items are in progress. */
  async *proveBatch(
    circuit: SharedCircuit,
    inputs: Iterable<BatchInput>,
    batch: BatchOptions,
  ): AsyncGenerator<BatchItem, void> {
    const { signal: cancelled, onItemStart } = batch;
    const left = new AbortController();
    const { signal } = left;
    const leave = (): void => left.abort();
    const proveItem = async (position: number, input: BatchInput, onProving: () => void): Promise<BatchItem> => {
      if (input instanceof ZkraftError) return { position, error: input };
      const onStage = (stage: ProveStage): void => (stage === 'prove' ? onProving() : onItemStart?.(position));
      return await this.prove(circuit, input, { signal, onStage, timeoutMs: PROVE_TIMEOUT_MS }).then(
        (result) => ({ position, result }),
        (error) => ({ position, error: ZkraftError.from(error) }),
      );
    };
    const pending: Promise<BatchItem>[] = [];
    const next = async (): Promise<BatchItem> => {
      const item = await (pending.shift() as Promise<BatchItem>);
      throwIfAborted(cancelled);
      return item;
    };
    cancelled?.addEventListener('abort', leave);
    try {
      let position = 0;
      for (const input of inputs) {
        throwIfAborted(cancelled);
        const isProving = new Promise<boolean>((resolve) => {
          const item = proveItem(position, input, () => resolve(true));
          pending.push(item.finally(() => resolve(false)));
        });
        position += 1;
        if (pending.length > 1) yield await next();
        // After a witness that failed, the caller may not want the next item.
        if (!(await isProving)) yield await next();
      }
      if (pending.length > 0) yield await next();
    } finally {
      cancelled?.removeEventListener('abort', leave);
      leave();
      await Promise.all(pending);
    }
  }

  async close(): Promise<void> {
    for (const stop of this.#operations.keys()) stop.abort(closedError());
    await Promise.all(this.#operations.values());
    await (await this.#keyDirectory)?.remove();
  }

  /** Runs `work`, which must end when its controller aborts. `signal` and `close` abort that controller. */
  async #stoppable<T>(signal: AbortSignal | undefined, work: (stop: AbortController) => Promise<T>): Promise<T> {
    throwIfAborted(signal);
    const stop = new AbortController();
    const working = work(stop).finally(() => this.#operations.delete(stop));
    const ended = working.catch(() => {});
    this.#operations.set(stop, ended);
    try {
      return await unlessAborted(working, signal);
    } catch (error) {
      throw stop.signal.reason ?? error;
    } finally {
      stop.abort(abortedError());
      await ended;
    }
  }

  async #prove(request: ProofRequest, options: TimedProveOptions, stop: AbortController): Promise<ProveResult> {
    const { threads, scheduler } = this.#context;
    const { circuit } = request;
    const { timeoutMs, onStage } = options;
    const { signal } = stop;
    const limits = { signal, timeoutMs: Number.POSITIVE_INFINITY, accepted: true, onEvent: onStage };
    const reservation = await scheduler.admit({ circuit, allocate: () => null }, { signal, timeoutMs });
    let hasProgram = false;
    let keyPath = '';
    const timer = new ProofTimer(timeoutMs, () => stop.abort(timeoutError(timeoutMs)), reservation.job.queueMs);
    const proveIn = async (directory: string, zkey: string) => {
      timer.enter('proving');
      const call = { kind: 'save-witness', ...request, path: join(directory, FILES.wtns) } as const;
      const { publicSignals, witnessMs } = await runUntilReleased(threads, call, limits);
      const queuedAtMs = performance.now();
      timer.enter('waiting');
      await this.#programs.acquire(signal);
      hasProgram = true;
      reservation.release();
      timer.enter('proving');
      const startedAtMs = performance.now();
      onStage?.('prove');
      await run(this.#command, zkey, directory, { ...options, signal });
      const proof = await readResult(directory, 'proof', parseProof);
      const claimed = await readResult(directory, 'public', (json) => parsePublicSignals(json, publicSignals.length));
      if (claimed.join() !== publicSignals.join())
        throw new ProgramFailure('wrote other public signals than those of the witness', { mayBeWitness: false });
      const queueMs = reservation.job.queueMs + startedAtMs - queuedAtMs;
      return { proof, publicSignals, timings: { queueMs, witnessMs, proveMs: performance.now() - startedAtMs } };
    };
    try {
      const { timings, ...claim } = await this.#keys
        .use(circuit, { ...options, signal }, async (zkey) => {
          keyPath = zkey;
          const { path, remove } = await createPrivateDirectory();
          return await proveIn(path, zkey).finally(remove);
        })
        .finally(() => (hasProgram ? this.#programs.release() : reservation.release()));
      const { circuitId, verificationKey } = circuit;
      const verifyMs = await threads
        .run({ kind: 'self-check', circuitId, verificationKey, ...claim }, { ...limits, isUrgent: true })
        .catch((error) => {
          if (ZkraftError.from(error).code !== 'self_check_failed') throw error;
          throw new ProgramFailure('wrote an invalid proof', { details: { reason: 'invalid_proof' } });
        });
      return { ...claim, backend: 'command', timings: { ...timings, verifyMs } };
    } catch (error) {
      throw error instanceof ProgramFailure ? programError(error, this.#command[0], request, keyPath) : error;
    } finally {
      timer.stop();
    }
  }
}

/** Grants a fixed number of permits, in order of arrival. */
class Semaphore {
  held = 0;
  readonly #permits: number;
  readonly #waiting = new Set<() => void>();

  constructor(permits: number) {
    this.#permits = permits;
  }

  async acquire(signal: AbortSignal): Promise<void> {
    throwIfAborted(signal);
    if (this.held < this.#permits) {
      this.held += 1;
      return;
    }
    await new Promise<void>((resolve, reject) => {
      this.#waiting.add(resolve);
      signal.addEventListener('abort', () => {
        if (!this.#waiting.has(resolve)) return;
        this.#waiting.delete(resolve);
        reject(abortedError());
      });
    });
  }

  release(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.held -= 1;
      return;
    }
    this.#waiting.delete(next);
    next();
  }
}

/** What the program did instead of proving. */
class ProgramFailure extends Error {
  /** Whether a working program could do the same for a witness that violates a constraint. */
  readonly mayBeWitness: boolean;
  readonly details: ErrorDetails;

  constructor(
    problem: string,
    { mayBeWitness = true, details = {} }: Partial<Pick<ProgramFailure, 'mayBeWitness' | 'details'>> = {},
  ) {
    super(problem);
    this.details = details;
    this.mayBeWitness = mayBeWitness;
  }
}

/**
 * circom's calculators check the constraints by default, so a calculated witness is rarely the cause, and its task is
 * retried. The leader makes an exception with `reviseOnceProved` in src/tasks/faults.ts.
 */
function programError(
  failure: ProgramFailure,
  program: string,
  { circuit, input }: ProofRequest,
  keyPath: string,
): ZkraftError {
  const problem = `the program of zkp.command ${failure.message} (program ${program}, circuit ${circuit.circuitId}, key ${keyPath})`;
  const remedy = "zkraft discards the program's output, so run it by hand with that key and a test witness";
  const isCauseUnknown = failure.mayBeWitness && 'wtns' in input;
  if (!isCauseUnknown) return new ZkraftError('external_prover_failed', problem, { remedy, details: failure.details });
  const causes =
    'Either the witness violates a constraint, or the program does not work for this circuit, as when it lacks memory';
  return new ZkraftError('witness_or_prover_failed', `${problem}. ${causes}`, { remedy });
}

interface PrivateDirectory {
  readonly path: string;
  remove(): Promise<void>;
}

/** Creates a directory of mode 0700, whose lock marks it as in use. It is removed at the latest when the process ends. */
async function createPrivateDirectory(): Promise<PrivateDirectory> {
  const path = await mkdtemp(join(resolve(tmpdir()), DIRECTORY_PREFIX)).catch((error) => {
    throw diskFailure(error, `TMPDIR (${tmpdir()})`, LOCK.code);
  });
  const forget = atExit(() => rmSync(path, { recursive: true, force: true }));
  const remove = (): Promise<void> => removeDirectory(path).finally(forget);
  try {
    const lock = await lockDir(path, LOCK);
    return { path, remove: () => remove().finally(lock.release) };
  } catch (error) {
    await remove();
    throw error;
  }
}

/** Removes the witness first, so that a crash cannot leave it in a directory without a lock. */
async function removeDirectory(directory: string): Promise<void> {
  await rm(join(directory, FILES.wtns), { force: true });
  // `rm` would examine the lock's socket; see `SOCKET_STAT`.
  for (const name of await readdir(directory).catch(() => [])) {
    if (isLockEntry(name, LOCK.file)) await unlink(join(directory, name)).catch(() => {});
  }
  await rm(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** Removes the directories of processes that were killed during a proof. */
async function removeAbandonedDirectories(): Promise<void> {
  for (const name of await readdir(tmpdir()).catch(() => [])) {
    if (!name.startsWith(DIRECTORY_PREFIX)) continue;
    const directory = join(tmpdir(), name);
    const stats = await lstat(directory).catch(() => undefined);
    // Another user could have created the entry.
    const isOurs = stats?.isDirectory() && stats.uid === (process.getuid?.() ?? stats.uid);
    if (isOurs) await removeIfAbandoned(directory).catch(() => {});
  }
}

async function removeIfAbandoned(directory: string): Promise<void> {
  // A directory that was never locked has no witness, and its process may be about to lock it.
  const wasLocked = (await readdir(directory)).some((name) => isLockEntry(name, LOCK.file));
  if (wasLocked && (await lockHolder(directory, LOCK.file)) === undefined) await removeDirectory(directory);
}

const exitActions = new Set<() => void>();
const ENDING_EVENTS = ['exit', 'SIGHUP', 'SIGINT', 'SIGTERM'];

/** Runs the exit actions, unless the application handles the signal. An unhandled signal then ends the process. */
function onEnd(codeOrSignal: unknown): void {
  const signal = ENDING_EVENTS.find((event) => event === codeOrSignal);
  if (signal && process.listenerCount(signal) > 0) return;
  for (const action of [...exitActions].reverse()) action();
  if (signal) process.kill(process.pid, signal);
}

/** Runs `action` if the process ends before the returned function is called. Later actions run first. */
function atExit(action: () => void): () => void {
  const emitter: NodeJS.EventEmitter = process;
  // `onEnd` runs first and is removed before it runs, so that it and all other listeners count only the application's.
  for (const event of ENDING_EVENTS)
    if (!emitter.listeners(event).includes(onEnd)) emitter.prependOnceListener(event, onEnd);
  exitActions.add(action);
  return () => {
    exitActions.delete(action);
    if (exitActions.size === 0) for (const event of ENDING_EVENTS) emitter.off(event, onEnd);
  };
}

/** Runs the program in a process group of its own, and kills that group when the program exits or `signal` aborts. */
async function run(
  [program, ...args]: Command,
  zkey: string,
  directory: string,
  { signal, onOutput }: RunOptions,
): Promise<void> {
  signal.throwIfAborted();
  const inherited = Object.entries(process.env).filter(([name]) => INHERITED.test(name));
  const pathOf = (_: string, file: 'zkey' | keyof typeof FILES): string =>
    file === 'zkey' ? zkey : join(directory, FILES[file]);
  const output = onOutput ? 'pipe' : 'ignore';
  const child = spawn(
    program,
    args.map((arg) => arg.replace(PLACEHOLDER, pathOf)),
    {
      cwd: directory,
      env: { ...Object.fromEntries(inherited), TMPDIR: directory },
      stdio: ['ignore', output, output],
      detached: true,
    },
  );
  const closed = once(child, 'close').catch(() => {});
  const pipes = [child.stdout, child.stderr];
  for (const pipe of pipes) pipe?.on('data', (chunk) => onOutput?.(chunk));
  const kill = (): void => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
    } catch {
      // The group is empty, or the system has no process groups.
      child.kill('SIGKILL');
    }
  };
  const forget = atExit(kill);
  signal.addEventListener('abort', kill);
  try {
    const [code, killedBy] = await once(child, 'exit').catch((error) => {
      throw new ProgramFailure(describeStartFailure(error), { mayBeWitness: false });
    });
    if (code === 0) return;
    const problem = `exited with ${killedBy ?? `code ${code}`}`;
    const cause = HOST_EXITS.get(killedBy ? SIGNALLED + signals[killedBy as NodeJS.Signals] : code);
    throw cause ? new ProgramFailure(`${problem}, ${cause}`, { mayBeWitness: false }) : new ProgramFailure(problem);
  } finally {
    signal.removeEventListener('abort', kill);
    forget();
    kill();
    if (onOutput) await Promise.race([closed, sleep(OUTPUT_WAIT_MS, undefined, { ref: false })]);
    for (const pipe of pipes) pipe?.destroy();
  }
}

function describeStartFailure(error: unknown): string {
  const code = systemCodeOf(error);
  return `could not be started: ${code === 'ENOENT' ? 'it or its interpreter does not exist' : code}`;
}

async function readResult<T>(directory: string, file: keyof typeof FILES, parse: (json: unknown) => T): Promise<T> {
  const path = join(directory, FILES[file]);
  const stats = await stat(path).catch(() => undefined);
  if (!stats?.isFile()) throw new ProgramFailure(`did not write {${file}}`);
  if (stats.size > RESULT_BYTES_MAX) throw new ProgramFailure(`wrote more than ${RESULT_BYTES_MAX} bytes to {${file}}`);
  try {
    // rapidsnark pads its files with NUL bytes.
    return parse(JSON.parse((await readFile(path, 'utf8')).replaceAll('\0', ' ')));
  } catch {
    throw new ProgramFailure(`wrote a file {${file}} that is not valid in the JSON format of snarkjs`);
  }
}
