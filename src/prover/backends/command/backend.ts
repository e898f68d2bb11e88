/**
 * The `command` backend, which runs another program for each proof. See docs/design/prover.md#backends.
 *
 * A proving thread writes the witness into a private directory, in which the program then runs. The program's output is
 * discarded and its files are never quoted, because both can contain private values.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { accessSync, constants, rmSync, statSync } from 'node:fs';
import { lstat, mkdtemp, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, join, resolve, sep } from 'node:path';
import {
  diskFailure,
  lockDir,
  lockHolder,
  systemCodeOf,
  timerMs,
  tryReadFile,
  ZkraftError,
} from '../../../common/index.ts';
import { isOnDisk, parseProof, parsePublicSignals } from '../../formats/index.ts';
import { abortedError, closedError, runUntilReleased, timeoutError, unlessAborted } from '../../threads/executor.ts';
import type { ProveResult, WarmOptions } from '../../types.ts';
import {
  type Backend,
  type BackendContext,
  type ProverSettings,
  type TimedProveOptions,
  warmThreads,
} from '../backend.ts';
import type { ProofInput, ProofRequest } from '../proof-steps.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { commandCalls } from './calls.ts';

/** The file that each placeholder stands for. Some provers choose a format by the extension. */
const FILES = { zkey: 'circuit.zkey', wtns: 'witness.wtns', proof: 'proof.json', public: 'public.json' };
const PLACEHOLDER = /\{(zkey|wtns|proof|public)\}/g;
const DIRECTORY_PREFIX = 'zkraft-witness-';
const LOCK = { file: 'lock', field: 'TMPDIR', code: 'storage_unavailable' } as const;
/** The variables that the program inherits. Any other variable could hold a secret. */
const INHERITED = /^(PATH|HOME|LANG|(DY)?LD_LIBRARY_PATH|(CUDA|NVIDIA|OMP)_\w+)$/;
/** Limit on each result file. It allows for 65,536 public signals. */
const RESULT_BYTES_MAX = 8 * 2 ** 20;

type Context = BackendContext<ReturnType<typeof commandCalls>>;
type Command = readonly [program: string, ...args: string[]];

export const describe = async (settings: ProverSettings): Promise<string> => `runs ${resolveCommand(settings)[0]}`;

export async function create(context: Context): Promise<Backend> {
  await removeAbandonedDirectories();
  return new CommandBackend(resolveCommand(context.settings), context);
}

/** Checks the command, and replaces the program's name with its absolute path. Throws `backend_unavailable`. */
function resolveCommand({ command = [] }: ProverSettings): Command {
  const unavailable = (problem: string): ZkraftError =>
    new ZkraftError(
      'backend_unavailable',
      `zkp.command ${problem}; set it to a program and its arguments, such as prover,{zkey},{wtns},{proof},{public}`,
      { field: 'zkp.command' },
    );
  const [name, ...args] = command;
  if (!name) throw unavailable('is not set');
  const missing = Object.keys(FILES).find((file) => !args.some((arg) => arg.includes(`{${file}}`)));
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
  /** The unfinished proofs, each with a promise that resolves when its directory is removed. */
  readonly #proofs = new Map<AbortController, Promise<unknown>>();

  constructor(command: Command, context: Context) {
    this.#command = command;
    this.#context = context;
  }

  /** Each running program counts as a thread. */
  get busyThreads(): number {
    return this.#context.scheduler.running;
  }

  warm(circuit: SharedCircuit, { signal }: WarmOptions): Promise<void> {
    const { threads, scheduler } = this.#context;
    const target = { circuit, verificationKey: circuit.verificationKey };
    return scheduler.run(circuit, { signal }, () => warmThreads(threads, target, signal));
  }

  async prove(circuit: SharedCircuit, input: ProofInput, options: TimedProveOptions): Promise<ProveResult> {
    const { signal, timeoutMs } = options;
    if (signal?.aborted) throw abortedError();
    const stop = new AbortController();
    let timer: NodeJS.Timeout | undefined;
    const proving = this.#context.scheduler
      .run(circuit, { signal: stop.signal, timeoutMs }, ({ queueMs }) => {
        timer = setTimeout(() => stop.abort(timeoutError(timeoutMs)), timerMs(timeoutMs));
        return this.#prove({ circuit, input }, queueMs, { ...options, signal: stop.signal });
      })
      .finally(() => this.#proofs.delete(stop));
    const ended = proving.catch(() => {});
    this.#proofs.set(stop, ended);
    try {
      return await unlessAborted(proving, signal);
    } catch (error) {
      throw stop.signal.reason ?? error;
    } finally {
      stop.abort(abortedError());
      await ended;
      clearTimeout(timer);
    }
  }

  async close(): Promise<void> {
    for (const stop of this.#proofs.keys()) stop.abort(closedError());
    await Promise.all(this.#proofs.values());
  }

  /** Proves in a new directory. */
  async #prove(
    request: ProofRequest,
    queueMs: number,
    { signal, onStage }: TimedProveOptions & { readonly signal: AbortSignal },
  ): Promise<ProveResult> {
    const { threads } = this.#context;
    const limits = { signal, timeoutMs: Number.POSITIVE_INFINITY, accepted: true, onEvent: onStage };
    return await withPrivateDirectory(async (directory) => {
      const { publicSignals, witnessMs } = await runUntilReleased(
        threads,
        { kind: 'save-witness', ...request, path: join(directory, FILES.wtns) },
        limits,
      );
      const startedAtMs = performance.now();
      onStage?.('prove');
      const [{ file }, zkey] = [request.circuit.key, join(directory, FILES.zkey)];
      await (isOnDisk(file) ? symlink(file.path, zkey) : writeFile(zkey, file)).catch((error) => {
        throw diskFailure(error, zkey, LOCK.code);
      });
      await run(this.#command, directory, signal);
      const proof = await readResult(directory, 'proof', parseProof);
      const claimed = await readResult(directory, 'public', (json) => parsePublicSignals(json, publicSignals.length));
      if (claimed.join() !== publicSignals.join()) throw failed('wrote other public signals than those of the witness');
      const proveMs = performance.now() - startedAtMs;
      const { circuitId, verificationKey } = request.circuit;
      const verifyMs = await threads
        .run({ kind: 'self-check', circuitId, verificationKey, proof, publicSignals }, { ...limits, isUrgent: true })
        .catch((error) => {
          // A network would blame `self_check_failed` on the circuit, but the program is the likelier cause.
          if (ZkraftError.from(error).code !== 'self_check_failed') throw error;
          throw failed('wrote an invalid proof, unless the witness does not fit the zkey');
        });
      return { proof, publicSignals, backend: 'command', timings: { queueMs, witnessMs, proveMs, verifyMs } };
    });
  }
}

const failed = (problem: string): ZkraftError =>
  new ZkraftError(
    'prover_crashed',
    `the program of zkp.command ${problem}; zkraft discards its output, so run it by hand with a test witness`,
  );

/** Calls `use` with a new directory of mode 0700, whose lock marks it as in use, and then removes the directory. */
async function withPrivateDirectory<T>(use: (directory: string) => Promise<T>): Promise<T> {
  const directory = await mkdtemp(join(resolve(tmpdir()), DIRECTORY_PREFIX)).catch((error) => {
    throw diskFailure(error, tmpdir(), LOCK.code);
  });
  const forget = atExit(() => rmSync(directory, { recursive: true, force: true }));
  try {
    await lockDir(directory, LOCK);
    return await use(directory);
  } finally {
    await removeDirectory(directory).finally(forget);
  }
}

/** Removes the witness first, so that a crash cannot leave it in a directory without a lock. */
async function removeDirectory(directory: string): Promise<void> {
  await rm(join(directory, FILES.wtns), { force: true });
  await rm(directory, { recursive: true, force: true, maxRetries: 3 });
}

/** Removes the directories of processes that were killed during a proof. */
async function removeAbandonedDirectories(): Promise<void> {
  for (const name of await readdir(tmpdir()).catch(() => [])) {
    if (!name.startsWith(DIRECTORY_PREFIX)) continue;
    const directory = join(tmpdir(), name);
    const stats = await lstat(directory).catch(() => undefined);
    // Another user could have created the entry. A directory without a complete lock has no witness yet.
    const isOurs = stats?.isDirectory() && stats.uid === (process.getuid?.() ?? stats.uid);
    if (!isOurs || !tryReadFile(join(directory, LOCK.file))) continue;
    if (lockHolder(directory, LOCK.file) === undefined) await removeDirectory(directory).catch(() => {});
  }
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
async function run([program, ...args]: Command, directory: string, signal: AbortSignal): Promise<void> {
  signal.throwIfAborted();
  const inherited = Object.entries(process.env).filter(([name]) => INHERITED.test(name));
  const pathOf = (_: string, file: keyof typeof FILES): string => join(directory, FILES[file]);
  const child = spawn(
    program,
    args.map((arg) => arg.replace(PLACEHOLDER, pathOf)),
    { cwd: directory, env: { ...Object.fromEntries(inherited), TMPDIR: directory }, stdio: 'ignore', detached: true },
  );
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
      throw failed(`could not be started (${systemCodeOf(error)})`);
    });
    if (code !== 0) throw failed(`exited with ${killedBy ?? `code ${code}`}`);
  } finally {
    signal.removeEventListener('abort', kill);
    forget();
    kill();
  }
}

async function readResult<T>(directory: string, file: keyof typeof FILES, parse: (json: unknown) => T): Promise<T> {
  const path = join(directory, FILES[file]);
  const stats = await stat(path).catch(() => undefined);
  if (!stats?.isFile()) throw failed(`did not write {${file}}`);
  if (stats.size > RESULT_BYTES_MAX) throw failed(`wrote more than ${RESULT_BYTES_MAX} bytes to {${file}}`);
  try {
    // rapidsnark pads its files with NUL bytes.
    return parse(JSON.parse((await readFile(path, 'utf8')).replaceAll('\0', ' ')));
  } catch {
    throw failed(`wrote a file {${file}} that is not valid in the JSON format of snarkjs`);
  }
}
