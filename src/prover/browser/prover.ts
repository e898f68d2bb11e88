/** The page's side of the prover: queues the calls, keeps track of the loaded keys, and passes scalars between workers. */
import { untilAborted, ZkraftError } from '../../common/core/index.ts';
import type { PartResult } from '../backends/wasm/groth16/core.ts';
import type { CircuitInput, IntegerLike, KeyPolicy, ProofClaim, ProofLike, VerificationKeyLike } from '../claims.ts';
import type { ZkeyFile } from '../formats/index.ts';
import { abortedError, closedError, falseWitnessError, queueFullError, timeoutError } from '../threads/errors.ts';
import { DEFAULT_CIRCUITS_MAX } from '../types.ts';
import { cloneableInput } from '../witness/input.ts';
import { classify, Download, type StoredFile, storeFile } from './files.ts';
import type { WitnessSource } from './lead.ts';
import type { Share } from './protocol.ts';
import type { ShardCounts } from './start.ts';
import type { BrowserCircuit, BrowserFile, BrowserPhase, BrowserProveOptions, BrowserProver } from './types.ts';
import { LEAD, type Workers } from './workers.ts';

/** Maximum number of unfinished calls. */
const CALLS_MAX = 1024;
/** Time limit on the computation of one call. Only a faulty witness calculator should reach it. */
const TIMEOUT_MS = 10 * 60_000;
/** A key is loaded beside others only if their files together are no larger than this. */
const KEYS_BYTES_MAX = 128 * 2 ** 20;
/** Largest domain of a small key, which has fewer shards, and for which `warm` rehearses a proof. */
const SMALL_DOMAIN_MAX = 2 ** 16;
/** The sections that a proof uses, in the order of loading. */
const SECTIONS = ['b2', 'a', 'c', 'h'] as const;

/** The errors after which the workers are idle, hold no secret, and keep their keys. Any other error terminates them. */
const HARMLESS_CODES: readonly string[] = [
  'invalid_input',
  'unsatisfied_constraint',
  'circuit_wasm_invalid',
  'circuit_wasm_outdated',
  'wtns_invalid',
];

interface LoadedKey {
  readonly zkey: StoredFile;
  readonly opened: ZkeyFile;
  readonly shards: number;
  readonly isSmall: boolean;
  /** Settles when the shards have validated their points. */
  readonly loading: Promise<unknown>;
  /** The witness calculator that the lead has compiled. */
  wasm?: StoredFile | undefined;
  isWarm?: boolean;
}

/** A running call. */
interface Job {
  readonly signal: AbortSignal;
  report(phase: BrowserPhase, fraction: number): void;
  /** Runs the part of the call that uses the workers. */
  compute<T>(work: () => Promise<T>): Promise<T>;
}

export class PageProver implements BrowserProver {
  readonly threads: number;
  readonly tier: BrowserProver['tier'];
  readonly #shards: ShardCounts;
  readonly #closing = new AbortController();
  #workers: Workers;
  /** The keys that `#workers` hold. */
  #keys: LoadedKey[] = [];
  /** The files of the last call. They outlive the workers, so that a cancellation causes no second download. */
  #lastFiles: StoredFile[] = [];
  #lastCall: Promise<unknown> = Promise.resolve();
  #calls = 0;

  constructor(workers: Workers, shards: ShardCounts) {
    this.#workers = workers;
    this.#shards = shards;
    this.threads = shards.large;
    this.tier = workers.module.name;
  }

  async warm(circuit: BrowserCircuit, options?: BrowserProveOptions): Promise<void> {
    const files = filesOf(circuit, circuit?.wasm !== undefined);
    const warm = async (key: LoadedKey, job: Job): Promise<void> => {
      const policy = { allowInsecureKey: files.allowInsecureKey };
      if (key.isWarm || !key.isSmall) {
        await Promise.all([this.#workers.call(LEAD, { kind: 'check', id: key.zkey.id, ...policy }), key.loading]);
        return;
      }
      await this.#prove(key, { random: true }, policy, { ...job, report: () => {} }).catch((error) => {
        if (error.code !== 'self_check_failed') throw error;
      });
    };
    await this.#enqueue(options, (job) => this.#withKey(files, job, (key) => warm(key, job)));
  }

  async prove(circuit: BrowserCircuit, input: CircuitInput, options?: BrowserProveOptions): Promise<ProofClaim> {
    const files = filesOf(circuit, true);
    // The caller may change the input as soon as this method returns.
    const source = { input: cloneableInput(input) };
    return await this.#enqueue(options, (job) =>
      this.#withKey(files, job, (key) => this.#prove(key, source, files, job)),
    );
  }

  async proveWitness(circuit: BrowserCircuit, wtns: BrowserFile, options?: BrowserProveOptions): Promise<ProofClaim> {
    const files = filesOf(circuit, false);
    const given = classify(wtns, 'wtns');
    const copy = given instanceof Uint8Array ? given.slice() : given;
    try {
      return await this.#enqueue(options, async (job) => {
        const context = { known: [], signal: job.signal, onBytes: () => {} };
        const file = copy instanceof Download ? (await storeFile(copy, 'wtns', context)).blob : copy;
        return await this.#withKey(files, job, (key) => this.#prove(key, { wtns: file }, files, job));
      });
    } catch (cause) {
      throw ZkraftError.from(cause).code === 'self_check_failed' ? falseWitnessError(cause) : cause;
    } finally {
      // A copy that has moved to the lead is empty here.
      if (copy instanceof Uint8Array && copy.length > 0) copy.fill(0);
    }
  }

  async verify(
    verificationKey: VerificationKeyLike,
    proof: ProofLike,
    publicSignals: readonly IntegerLike[],
    options?: KeyPolicy,
  ): Promise<boolean> {
    const allowInsecureKey = options?.allowInsecureKey === true;
    const claim = cloneableInput({ verificationKey, proof, publicSignals });
    return await this.#enqueue({}, (job) =>
      ask(job, () => this.#workers.call(LEAD, { kind: 'verify', claim, allowInsecureKey })),
    );
  }

  async close(): Promise<void> {
    this.#closing.abort(closedError());
    this.#workers.stop(closedError());
    this.#keys = [];
    this.#lastFiles = [];
  }

  /** Runs `work` after all earlier calls. */
  async #enqueue<T>(options: BrowserProveOptions | undefined, work: (job: Job) => Promise<T>): Promise<T> {
    const { signal, onProgress } = options ?? {};
    if (signal && typeof signal.addEventListener !== 'function') {
      const remedy = 'pass the signal of an AbortController';
      throw new ZkraftError('usage', 'signal is not an AbortSignal', { field: 'signal', remedy });
    }
    if (this.#calls >= CALLS_MAX) throw queueFullError(this.#calls);
    const failure = new AbortController();
    const { signal: closing } = this.#closing;
    const onAbort = (): void => failure.abort(closing.aborted ? closing.reason : abortedError());
    for (const source of [signal, closing]) {
      if (source?.aborted) onAbort();
      source?.addEventListener('abort', onAbort);
    }
    const job: Job = {
      signal: failure.signal,
      report(phase, fraction) {
        try {
          if (!failure.signal.aborted) onProgress?.(phase, fraction);
        } catch (error) {
          failure.abort(ZkraftError.from(error));
        }
      },
      compute: (compute) => this.#compute(compute, failure),
    };
    this.#calls += 1;
    const result = this.#lastCall.then(() => {
      failure.signal.throwIfAborted();
      return work(job);
    });
    const finish = (): void => {
      this.#calls -= 1;
      for (const source of [signal, closing]) source?.removeEventListener('abort', onAbort);
      // Ends whatever a failed call has left running, such as its other download.
      setTimeout(() => failure.abort());
    };
    this.#lastCall = result.then(finish, () => {
      // A damaged download can have the validator of the intact file.
      if (!failure.signal.aborted) this.#lastFiles = [];
      finish();
    });
    return await untilAborted(result, failure.signal);
  }

  /** Runs `work` on running workers. Only terminating a worker interrupts it, and frees a key that failed to load. */
  async #compute<T>(work: () => Promise<T>, failure: AbortController): Promise<T> {
    failure.signal.throwIfAborted();
    const timer = setTimeout(() => failure.abort(timeoutError(TIMEOUT_MS)), TIMEOUT_MS);
    const interrupt = (): void => this.#workers.stop(failure.signal.reason);
    failure.signal.addEventListener('abort', interrupt);
    try {
      if (this.#workers.isStopped) this.#replaceWorkers();
      this.#workers.reserve(0);
      return await work();
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (!HARMLESS_CODES.includes(error.code)) this.#workers.stop(error);
      throw error;
    } finally {
      clearTimeout(timer);
      failure.signal.removeEventListener('abort', interrupt);
    }
  }

  /** Returns the keys of running workers. Stopped workers can hold the damaged key that made them fail. */
  #loadedKeys(): readonly LoadedKey[] {
    return this.#workers.isStopped ? [] : this.#keys;
  }

  #replaceWorkers(): void {
    this.#workers.stop(abortedError());
    this.#workers = this.#workers.successor();
    this.#keys = [];
    this.#workers.reserve(this.#shards.small);
  }

  /** Obtains the files, starts to load them if necessary, and calls `use` while the shards are still loading. */
  async #withKey<T>(files: ReturnType<typeof filesOf>, job: Job, use: (key: LoadedKey) => Promise<T>): Promise<T> {
    const [zkey, wasm] = await this.#store(files, job);
    const find = () => this.#loadedKeys().find((key) => key.zkey.id === zkey.id);
    // Many hosts answer a wrong URL with a page, which must not unload the other keys.
    const opened = find()?.opened ?? (await ask(job, () => this.#readHeader(zkey, job)));
    return await job.compute(async () => {
      const key = find() ?? this.#load(zkey, opened, job);
      try {
        if (wasm && key.wasm?.id !== wasm.id) {
          await this.#workers.call(LEAD, { kind: 'calculator', id: zkey.id, wasm: wasm.blob });
          key.wasm = wasm;
        }
        return await use(key);
      } catch (error) {
        // A damaged calculator can fail as a wrong input does, so the next call obtains the file again.
        if (wasm) key.wasm = undefined;
        // The next call must not find a key that is half loaded. A fault of the key also explains the other faults.
        if (HARMLESS_CODES.includes(ZkraftError.from(error).code)) await key.loading;
        throw error;
      }
    });
  }

  async #store({ zkey, wasm }: ReturnType<typeof filesOf>, job: Job): Promise<[StoredFile, StoredFile | undefined]> {
    const loaded = this.#loadedKeys().flatMap((key) => (key.wasm ? [key.zkey, key.wasm] : [key.zkey]));
    const known = [...this.#lastFiles, ...loaded];
    // The key is several times larger than the calculator, so its download stands for both.
    let isDownloading = false;
    const onBytes = (received: number, length: number): void => {
      isDownloading = true;
      // The length of a compressed response is less than the bytes that it yields.
      job.report('download', length > 0 ? Math.min(0.99, received / length) : 0);
    };
    const files = await Promise.all([
      storeFile(zkey, 'zkey', { known, signal: job.signal, onBytes }),
      wasm && storeFile(wasm, 'wasm', { known, signal: job.signal, onBytes: () => {} }),
    ]);
    if (isDownloading) job.report('download', 1);
    job.signal.throwIfAborted();
    this.#lastFiles = files.filter((file) => file !== undefined);
    return files;
  }

  #readHeader(zkey: StoredFile, job: Job): Promise<ZkeyFile> {
    job.report('load', 0);
    return this.#workers.call(LEAD, { kind: 'read-header', zkey: zkey.blob });
  }

  #load(zkey: StoredFile, key: ZkeyFile, job: Job): LoadedKey {
    const bytes = this.#keys.reduce((sum, loaded) => sum + loaded.zkey.blob.size, zkey.blob.size);
    // A WebAssembly memory never shrinks, so only new workers give the memory of the old keys back to the device.
    if (this.#keys.length >= (bytes > KEYS_BYTES_MAX ? 1 : DEFAULT_CIRCUITS_MAX)) this.#replaceWorkers();
    const workers = this.#workers;
    const { id } = zkey;
    const isSmall = key.header.domainSize <= SMALL_DOMAIN_MAX;
    const shards = isSmall ? this.#shards.small : this.#shards.large;
    workers.reserve(shards);
    const step = progressOf(job, 'load', SECTIONS.length * shards);
    const sections = SECTIONS.flatMap((name) =>
      Array.from({ length: shards }, (_, shard) =>
        workers.call(shard, { kind: 'load-section', id, key, name, shard, shards }).then(step),
      ),
    );
    const loading = Promise.all([workers.call(LEAD, { kind: 'open', id, key, shards }), ...sections]);
    loading.catch((error) => workers.stop(error));
    const loaded = { zkey, opened: key, shards, isSmall, loading };
    this.#keys.push(loaded);
    return loaded;
  }

  /** Each worker runs its calls in order, so a call can be sent before the calls that it depends on have finished. */
  async #prove(key: LoadedKey, source: WitnessSource, { allowInsecureKey }: KeyPolicy, job: Job): Promise<ProofClaim> {
    const workers = this.#workers;
    const { id } = key.zkey;
    const loaded = key.loading.then(() => job.report('prove', 0));
    loaded.catch(() => {});
    // The steps are four MSMs for each shard, and the last one.
    const step = progressOf(job, 'prove', 4 * key.shards + 1);
    const multiply = ({ shares }: { readonly shares: Share[] }): Promise<PartResult[]> =>
      Promise.all(
        shares.map(async (share) => {
          const [part] = await Promise.all([workers.call(share.shard, { kind: 'msm', id, ...share }), loaded]);
          step();
          return part;
        }),
      );
    const witness = await workers.call(LEAD, { kind: 'witness', id, ...source });
    const [overWitness, overQuotient] = await Promise.all([
      multiply(witness),
      workers.call(LEAD, { kind: 'quotient', id }).then(multiply),
      workers.call(LEAD, { kind: 'check', id, allowInsecureKey }),
    ]);
    key.isWarm = true;
    const parts = [...overWitness, ...overQuotient];
    const { publicSignals } = witness;
    try {
      const claim = await workers.call(LEAD, { kind: 'finish', id, parts, publicSignals });
      step();
      return claim;
    } catch (error) {
      const isRehearsal = 'random' in source;
      if (ZkraftError.from(error).code === 'self_check_failed' && !isRehearsal) await this.#checkKey(key);
      throw error;
    }
  }

  /**
   * Runs a key's full check, so that the witness is not blamed for an invalid key. Rejects only with `key_refused`. The
   * result is not kept, because a failed proof unloads the key, and its next download can be intact.
   */
  async #checkKey({ opened, shards }: LoadedKey): Promise<void> {
    const parts = Array.from({ length: shards }, (_, shard) =>
      this.#workers.call(shard, { kind: 'check-key', key: opened, shard, shards }),
    );
    await Promise.all(parts).catch((error) => {
      if (ZkraftError.from(error).code === 'key_refused') throw error;
    });
  }
}

/** Throws `file_invalid` unless the circuit has the files that a call needs. */
const filesOf = (circuit: BrowserCircuit | undefined, needsWasm: boolean) => ({
  zkey: classify(circuit?.zkey, 'zkey'),
  wasm: needsWasm ? classify(circuit?.wasm, 'wasm') : undefined,
  allowInsecureKey: circuit?.allowInsecureKey === true,
});

/** Runs a call that changes nothing in the workers, so that its failure is no reason to terminate them. */
async function ask<T>(job: Job, call: () => Promise<T>): Promise<T> {
  const result = await job.compute(() => call().catch(ZkraftError.from));
  if (result instanceof ZkraftError) throw result;
  return result;
}

/** Returns a function that reports one more of `steps` steps. */
function progressOf(job: Job, phase: BrowserPhase, steps: number): () => void {
  let done = 0;
  return () => {
    done += 1;
    job.report(phase, done / steps);
  };
}
