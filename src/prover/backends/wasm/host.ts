/**
 * Manages, on the main thread, one shared WebAssembly memory with its loaded keys and the areas of its proofs.
 *
 * A key is loaded on first use. Keys that no caller is using are evicted in the order of `chooseEviction`, when too many
 * keys are loaded or when the scheduler needs their memory.
 */
import { chooseEviction, UNUSED_MS } from '../../../common/core/index.ts';
import { fileVersionOf, type VerificationKey, type ZkeyFile } from '../../formats/index.ts';
import { createKernelMemory, instantiateKernels, type Kernels, RESERVED_BYTES } from '../../kernels/index.ts';
import { aligned, MemoryRegions, type Region } from '../../kernels/memory-regions.ts';
import type { SelectedKernels } from '../../node/index.ts';
import { type FreeSpace, fits, type MemoryState, type Room } from '../policy.ts';
import { type KeyPlan, type MemoryLimits, planKey } from './groth16/index.ts';
import { type KeyEnvironment, LoadedKey, type PrepareRunner } from './loaded-key.ts';
import type { WasmThreadData } from './thread.ts';

/** The part of WebAssembly's 4 GiB address space that can be allocated, in bytes. */
export const ADDRESS_SPACE_BYTES = 2 ** 32 - 2 * RESERVED_BYTES;
/** Default of `MemoryLimits.tableBytesMax`. */
export const TABLE_BYTES_MAX = 2 ** 30;

export interface HostOptions extends Pick<MemoryLimits, 'isLoadOnly'> {
  readonly selected: SelectedKernels;
  /** Limit on the number of distinct keys in all memories together, unless more are in use. */
  readonly circuitsMax: number;
  readonly tableBytesMax?: number | undefined;
  /** Limit on all memories together. Default: none. */
  readonly memoryBytesMax?: number | undefined;
  /** Limit on one memory. Default: nearly 4 GiB. Tests lower it, so that small keys fill several memories. */
  readonly addressSpaceBytes?: number | undefined;
  /** Returns the room for growth that other memories and witness calculators leave. */
  readonly room?: () => Room;
  readonly onWarning?: ((message: string) => void) | undefined;
}

/** A proving key to load. Requests with equal digests must refer to the same key. */
export interface KeyRequest {
  readonly digest: string;
  readonly owner?: string | undefined;
  readonly key: ZkeyFile;
  readonly verificationKey: VerificationKey;
}

export interface UseOptions {
  /** Receives the completed fraction of the load. */
  readonly onProgress?: ((fraction: number) => void) | undefined;
  /** What a load allocates besides the plan's `loadBytes`. Default: the plan's estimate. */
  readonly keyBytes?: number;
  /** If true, the key does not count as recently used. */
  readonly isBackground?: boolean;
}

/** A reference that keeps a key in memory until `release` is called. */
export interface KeyUse {
  readonly plan: KeyPlan;
  /**
   * Resolves when the key is loaded. Rejects if `LoadedKey.load` fails, the key has failed its full check, or the
   * `onProgress` passed to `use` throws.
   */
  readonly ready: Promise<LoadedKey>;
  /**
   * Releases this reference. If the key is still loading and has no other user, cancels the load and waits until its
   * memory is free. Idempotent.
   */
  release(): Promise<void>;
}

interface User {
  readonly onProgress: ((fraction: number) => void) | undefined;
  /** Rejects the `ready` promise of this user only. */
  reject(error: unknown): void;
}

interface Entry extends Pick<KeyUse, 'plan' | 'ready'>, Pick<KeyRequest, 'digest' | 'owner'> {
  readonly fileVersion: string;
  readonly users: Set<User>;
  readonly cancel: AbortController;
  loaded?: LoadedKey;
  usedMs: number;
}

const bytesOf = ({ loaded }: Entry): number => loaded?.bytes ?? 0;

const isIdle = ({ users }: Entry): boolean => users.size === 0;

/** Returns the keys of several memories, from least to most recently used. */
const keysOf = (hosts: readonly WasmHost[]): Entry[] =>
  hosts.flatMap(({ keys }) => [...keys.values()]).sort((a, b) => a.usedMs - b.usedMs);

/** Keeps only the most recently used copy of each key. */
const distinct = (keys: readonly Entry[]): Entry[] =>
  keys.filter((key) => key === keys.findLast(({ digest }) => digest === key.digest));

/** Returns the digests of the keys that are loaded in any of the memories, from least to most recently used. */
export const loadedDigests = (hosts: readonly WasmHost[]): string[] =>
  distinct(keysOf(hosts).filter(({ loaded }) => loaded)).map(({ digest }) => digest);

/** Chooses a candidate of the owner whose `keys` have the largest total `sizeOf`. */
const chooseVictim = (candidates: Entry[], keys: readonly Entry[], sizeOf: (entry: Entry) => number) =>
  chooseEviction(candidates, performance.now(), ({ owner }) =>
    keys.reduce((sum, entry) => sum + (entry.owner === owner ? sizeOf(entry) : 0), 0),
  );

export class WasmHost {
  readonly kernels: Kernels;
  /** Size to which this memory can grow. */
  readonly capacityBytes: number;
  /** Loaded and loading keys by digest, from least to most recently used. Only this module may use the map. */
  readonly keys = new Map<string, Entry>();
  readonly #options: HostOptions;
  readonly #limits: MemoryLimits;
  readonly #regions: MemoryRegions;
  readonly #all: readonly WasmHost[];

  static async create(options: HostOptions): Promise<WasmHost> {
    return new WasmHost(options, await instantiateKernels(options.selected.kernel, createKernelMemory()));
  }

  /** Nothing else may allocate from the memory of `kernels`. `all` lists the hosts of the prover, including this one. */
  constructor(options: HostOptions, kernels: Kernels, all?: readonly WasmHost[]) {
    const { tableBytesMax = TABLE_BYTES_MAX, addressSpaceBytes = ADDRESS_SPACE_BYTES, isLoadOnly } = options;
    this.kernels = kernels;
    this.capacityBytes = Math.min(options.memoryBytesMax ?? addressSpaceBytes, addressSpaceBytes);
    this.#options = options;
    this.#limits = { tableBytesMax, memoryBytesMax: this.capacityBytes, isLoadOnly };
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, this.capacityBytes);
    this.#all = all ?? [this];
  }

  get threadData(): WasmThreadData & Pick<Kernels, 'memory'> {
    return { ...this.#options.selected, memory: this.kernels.memory };
  }

  /** Size to which the memory has grown. */
  get sizeBytes(): number {
    return this.#regions.end - RESERVED_BYTES;
  }

  /** Total size of the loaded keys and allocated areas. */
  get usedBytes(): number {
    return this.#regions.usedBytes;
  }

  /** Total size of the keys that no caller is using. */
  get idleBytes(): number {
    return this.#idleKeys().reduce((sum, entry) => sum + bytesOf(entry), 0);
  }

  /** Plans a key's memory use. Throws `circuit_too_large` if the key and one proof cannot fit in an empty memory. */
  plan(key: ZkeyFile): KeyPlan {
    return planKey(this.kernels, key, this.#limits);
  }

  /** Describes this memory to the policy that places a job with the requested key, and may evict all keys but `kept`. */
  stateFor(request: KeyRequest, kept: readonly string[] = [request.digest]): MemoryState {
    this.#dropIfFileReplaced(request);
    return {
      hasKey: this.keys.has(request.digest),
      free: this.#freeSpace(),
      freeAfterEviction: this.#freeSpace(this.#idleKeys(kept).flatMap(({ loaded }) => loaded?.regions ?? [])),
    };
  }

  #freeSpace(freed?: readonly Region[]): FreeSpace {
    return { ...this.#regions.freeRanges(freed), growthMax: this.capacityBytes - this.sizeBytes };
  }

  /** Allocates memory for which the caller has found room. */
  allocate(bytes: number): Region {
    return this.#regions.allocate(bytes);
  }

  /** Allocates optional memory. Returns undefined if it is not to spare. */
  tryAllocate(bytes: number): Region | undefined {
    if (!fits(aligned(bytes || 1), this.#freeSpace(), this.#options.room?.().spareBytes ?? this.capacityBytes))
      return undefined;
    try {
      return this.allocate(bytes);
    } catch {
      return undefined;
    }
  }

  /** Frees a region that holds no secret, and to which no thread can still write. */
  free(region: Region): void {
    this.#regions.free(region, { wipe: false });
  }

  /** Frees one idle key that is not in `kept`, if there is one. */
  evict(kept: readonly string[]): void {
    this.#drop(chooseVictim(this.#idleKeys(kept), keysOf(this.#all), bytesOf));
  }

  /**
   * Evicts all copies of idle keys that are not in `kept`, until at most `keysMax` keys remain in all memories. Returns
   * false if more remain.
   */
  evictSurplus(keysMax: number, kept: readonly string[] = []): boolean {
    for (;;) {
      const copies = keysOf(this.#all);
      const keys = distinct(copies);
      if (keys.length <= keysMax) return true;
      const isNeeded = ({ digest }: Entry): boolean =>
        kept.includes(digest) || copies.some((copy) => copy.digest === digest && !isIdle(copy));
      const victim = chooseVictim(
        keys.filter((key) => !isNeeded(key)),
        keys,
        () => 1,
      );
      if (victim === undefined) return false;
      for (const host of this.#all) host.#drop(host.keys.get(victim.digest));
    }
  }

  /**
   * Starts loading a key if necessary, and keeps the key in memory until the caller releases the returned `KeyUse`.
   * Throws as `plan` does.
   */
  use(request: KeyRequest, runner: PrepareRunner, { onProgress, keyBytes, isBackground }: UseOptions = {}): KeyUse {
    const { digest } = request;
    this.#dropIfFileReplaced(request);
    const entry = this.keys.get(digest) ?? this.#startLoading(request, runner, keyBytes);
    const user: User = { onProgress, reject: () => {} };
    const ready = new Promise<LoadedKey>((resolve, reject) => {
      user.reject = reject;
      entry.ready.then((key) => (key.refusal ? reject(key.refusal) : resolve(key)), reject);
    });
    // Prevent an unhandled rejection if the caller releases the key without awaiting `ready`.
    ready.catch(() => {});
    entry.users.add(user);
    if (!isBackground) {
      entry.usedMs = performance.now();
      this.keys.delete(digest);
    }
    this.keys.set(digest, entry);
    const release = async (): Promise<void> => {
      entry.users.delete(user);
      if (entry.users.size === 0 && entry.loaded === undefined) this.#abandon(digest, entry);
      this.evictSurplus(this.#options.circuitsMax);
      if (entry.cancel.signal.aborted) await entry.ready.catch(() => {});
    };
    return { plan: entry.plan, ready, release };
  }

  /** Frees an idle key that was loaded from another copy of its file, because that copy may no longer exist. */
  #dropIfFileReplaced({ digest, key }: KeyRequest): void {
    const entry = this.keys.get(digest);
    if (entry && isIdle(entry) && entry.fileVersion !== fileVersionOf(key.file)) this.#drop(entry);
  }

  #drop(entry: Entry | undefined): void {
    if (entry === undefined) return;
    this.keys.delete(entry.digest);
    entry.loaded?.free();
  }

  #startLoading({ digest, owner, key, verificationKey }: KeyRequest, runner: PrepareRunner, keyBytes?: number): Entry {
    const plan = { ...this.plan(key), ...(keyBytes && { keyBytes }) };
    if (key.isFolded && !plan.key.isFolded) {
      const capacityMib = Math.floor(this.capacityBytes / 2 ** 20);
      this.#options.onWarning?.(
        `the key's folded points do not fit in the prover's memory of ${capacityMib} MiB, so proofs use its standard sections and are slower`,
      );
    }
    const users = new Set<User>();
    const cancel = new AbortController();
    const onProgress = (fraction: number): void => {
      for (const user of users) {
        try {
          user.onProgress?.(fraction);
        } catch (error) {
          user.reject(error);
        }
      }
    };
    const ready = LoadedKey.load(this.#environment(runner, cancel.signal), plan, verificationKey, {
      signal: cancel.signal,
      onProgress,
    });
    const fileVersion = fileVersionOf(key.file);
    const entry: Entry = { digest, owner, plan, ready, users, cancel, fileVersion, usedMs: -UNUSED_MS };
    ready.then(
      (loaded) => {
        if (cancel.signal.aborted) loaded.free();
        else entry.loaded = loaded;
      },
      () => this.#abandon(digest, entry),
    );
    return entry;
  }

  /**
   * Cancels and removes a load that has failed or is no longer needed, so that the next use of the key starts a new
   * load.
   */
  #abandon(digest: string, entry: Entry): void {
    entry.cancel.abort();
    if (this.keys.get(digest) === entry) this.keys.delete(digest);
  }

  #environment(runner: PrepareRunner, signal: AbortSignal): KeyEnvironment {
    const { tableBytesMax, memoryBytesMax } = this.#limits;
    return {
      concurrency: runner.concurrency,
      run: (call) => runner.run(call, signal),
      kernels: this.kernels,
      tableBytesMax,
      allocate: (bytes) => this.allocate(bytes),
      tryAllocate: (bytes) => this.tryAllocate(bytes),
      // Leave half of the memory for proofs and for other keys.
      allocateSpare: (bytes) => (this.usedBytes + bytes <= memoryBytesMax / 2 ? this.tryAllocate(bytes) : undefined),
      shrink: (region, bytes) => this.#regions.shrink(region, bytes),
      // A proving key is public, so its memory needs no wiping.
      free: (region) => this.free(region),
    };
  }

  #idleKeys(except: readonly string[] = []): Entry[] {
    return [...this.keys.values()].filter((entry) => isIdle(entry) && !except.includes(entry.digest));
  }
}
