/**
 * Manages, on the main thread, the shared memory that holds the loaded keys and the working memory (area) of each call.
 *
 * A key is loaded on first use. The host evicts keys that no caller is using, in the order of `chooseEviction`, when too
 * many keys are loaded or when an allocation needs more memory.
 */
import { totalmem } from 'node:os';
import { chooseEviction, readCgroupLimits, ZkraftError } from '../../../common/index.ts';
import { fileVersionOf, type VerificationKey, type ZkeyFile } from '../../formats/index.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type Kernels,
  RESERVED_BYTES,
  type SelectedKernels,
} from '../../kernels/index.ts';
import type { MemoryBudget } from '../memory-budget.ts';
import { type KeyPlan, type MemoryLimits, planKey } from './groth16/index.ts';
import { type KeyEnvironment, LoadedKey, type PrepareRunner } from './loaded-key.ts';
import { MemoryRegions, type Region } from './memory-regions.ts';
import type { WasmThreadData } from './thread.ts';

/** The part of WebAssembly's 4 GiB address space that can be allocated, in bytes. */
const ADDRESS_SPACE_BYTES = 2 ** 32 - 2 * RESERVED_BYTES;
/** Default of `MemoryLimits.tableBytesMax`. */
export const TABLE_BYTES_MAX = 2 ** 30;

export interface HostOptions extends Pick<MemoryLimits, 'isLoadOnly'> {
  readonly selected: SelectedKernels;
  readonly circuitsMax: number;
  readonly tableBytesMax?: number | undefined;
  /**
   * Memory limit in bytes. Defaults to the memory of the machine or container. The effective limit never exceeds 4 GiB.
   */
  readonly memoryBytesMax?: number | undefined;
  readonly budget?: MemoryBudget | undefined;
  readonly cacheDir?: string | undefined;
  readonly onWarning?: ((message: string) => void) | undefined;
}

/** A proving key to load. Requests with equal digests must refer to the same key. */
export interface KeyRequest {
  readonly digest: string;
  readonly owner?: string | undefined;
  readonly key: ZkeyFile;
  readonly verificationKey: VerificationKey;
}

/** A reference that keeps a key in memory until `release` is called. */
export interface KeyUse {
  readonly plan: KeyPlan;
  /** Resolves when the key is loaded. Rejects if `LoadedKey.load` fails or the `onProgress` passed to `use` throws. */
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

export class WasmHost {
  readonly kernels: Kernels;
  readonly #options: HostOptions;
  readonly #limits: MemoryLimits;
  readonly #regions: MemoryRegions;
  /** Loaded and loading keys by digest, from least to most recently used. */
  readonly #keys = new Map<string, Entry>();

  /** Creates a host that allocates from `memory`. Nothing else may allocate from that memory. */
  static async create(options: HostOptions, memory = createKernelMemory()): Promise<WasmHost> {
    return new WasmHost(options, await instantiateKernels(options.selected.kernel, memory));
  }

  constructor(options: HostOptions, kernels: Kernels) {
    const { tableBytesMax = TABLE_BYTES_MAX, memoryBytesMax = Math.min(totalmem(), readCgroupLimits().memoryBytes) } =
      options;
    this.kernels = kernels;
    this.#options = options;
    this.#limits = {
      tableBytesMax,
      memoryBytesMax: Math.min(memoryBytesMax, ADDRESS_SPACE_BYTES),
      isLoadOnly: options.isLoadOnly,
    };
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, this.#limits.memoryBytesMax);
  }

  get threadData(): WasmThreadData {
    const { selected } = this.#options;
    return { kernel: selected.kernel, verifying: selected.verifying, memory: this.kernels.memory };
  }

  get loadedDigests(): string[] {
    return [...this.#keys].flatMap(([digest, { loaded }]) => (loaded === undefined ? [] : [digest]));
  }

  /** Total size in bytes of the loaded keys and allocated areas. */
  get usedBytes(): number {
    return this.#regions.usedBytes;
  }

  /**
   * Allocates working memory for a call. Evicts idle keys to make room, and throws `overloaded` if
   * there is still not enough memory.
   */
  allocateArea(bytes: number): Region {
    const { budget } = this.#options;
    while (this.#wouldGrowBeyond(budget?.cacheBytesMax, bytes) && this.#evict(bytesOf));
    if (this.#wouldGrowBeyond(budget?.kernelBytesMax, bytes)) {
      const message = `prover memory limit reached: the running witness calculators leave no room for ${bytes} more bytes; run fewer proofs at once`;
      throw new ZkraftError('overloaded', message);
    }
    for (;;) {
      try {
        return this.#regions.allocate(bytes);
      } catch (error) {
        const idleBytes = this.#idleKeys().reduce((sum, entry) => sum + bytesOf(entry), 0);
        if (idleBytes + this.#regions.freeBytes < bytes || !this.#evict(bytesOf)) throw error;
      }
    }
  }

  /** Allocates optional working memory without evicting any key. Returns undefined if not enough memory is free. */
  tryAllocateArea(bytes: number): Region | undefined {
    if (this.#wouldGrowBeyond(this.#options.budget?.cacheBytesMax, bytes)) return undefined;
    try {
      return this.#regions.allocate(bytes);
    } catch {
      return undefined;
    }
  }

  #wouldGrowBeyond(sizeMax: number | undefined, bytes: number): boolean {
    return (
      sizeMax !== undefined && this.#regions.endOfNext(bytes) > Math.max(sizeMax, this.kernels.memory.buffer.byteLength)
    );
  }

  /** Wipes and frees a call's working memory. Call this method only when no thread can still write to the region. */
  freeArea(region: Region): void {
    this.#regions.free(region, { wipe: true });
  }

  /**
   * Starts loading a key if necessary, and keeps the key in memory until the caller releases the returned `KeyUse`.
   * `onProgress` receives the completed fraction of the load. If the key cannot fit in the memory limit, throws
   * `circuit_too_large` before loading starts.
   */
  use(request: KeyRequest, runner: PrepareRunner, onProgress?: (fraction: number) => void): KeyUse {
    const { digest } = request;
    this.#dropIfFileReplaced(request);
    const entry = this.#keys.get(digest) ?? this.#startLoading(request, runner);
    const user: User = { onProgress, reject: () => {} };
    const ready = new Promise<LoadedKey>((resolve, reject) => {
      user.reject = reject;
      entry.ready.then(resolve, reject);
    });
    // Prevent an unhandled rejection if the caller releases the key without awaiting `ready`.
    ready.catch(() => {});
    entry.users.add(user);
    entry.usedMs = performance.now();
    this.#keys.delete(digest);
    this.#keys.set(digest, entry);
    const release = async (): Promise<void> => {
      entry.users.delete(user);
      if (entry.users.size === 0 && entry.loaded === undefined) this.#abandon(digest, entry);
      while (this.#keys.size > this.#options.circuitsMax && this.#evict(() => 1));
      if (entry.cancel.signal.aborted) await entry.ready.catch(() => {});
    };
    return { plan: entry.plan, ready, release };
  }

  /** Frees an idle key that was loaded from another copy of its file, because that copy may no longer exist. */
  #dropIfFileReplaced({ digest, key }: KeyRequest): void {
    const entry = this.#keys.get(digest);
    if (entry === undefined || entry.users.size > 0 || entry.fileVersion === fileVersionOf(key.file)) return;
    this.#keys.delete(digest);
    entry.loaded?.free();
  }

  #startLoading({ digest, owner, key, verificationKey }: KeyRequest, runner: PrepareRunner): Entry {
    const plan = planKey(this.kernels, key, this.#limits);
    const [users, cancel] = [new Set<User>(), new AbortController()];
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
    const entry: Entry = { digest, owner, plan, ready, users, cancel, fileVersion: fileVersionOf(key.file), usedMs: 0 };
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
    if (this.#keys.get(digest) === entry) this.#keys.delete(digest);
  }

  #environment(runner: PrepareRunner, signal: AbortSignal): KeyEnvironment {
    const { tableBytesMax, memoryBytesMax } = this.#limits;
    return {
      concurrency: runner.concurrency,
      run: (call) => runner.run(call, signal),
      kernels: this.kernels,
      tableBytesMax,
      cacheDir: this.#options.cacheDir,
      onWarning: this.#options.onWarning,
      allocate: (bytes) => this.allocateArea(bytes),
      // Leave half of the memory for proofs and for other keys.
      allocateSpare: (bytes) =>
        this.usedBytes + bytes <= memoryBytesMax / 2 ? this.tryAllocateArea(bytes) : undefined,
      // A proving key is public, so its memory needs no wiping.
      free: (region) => this.#regions.free(region, { wipe: false }),
    };
  }

  #idleKeys(): Entry[] {
    return [...this.#keys.values()].filter(({ users }) => users.size === 0);
  }

  /** Frees an idle key of the owner whose keys have the largest total `sizeOf`. Returns false if no key is idle. */
  #evict(sizeOf: (entry: Entry) => number): boolean {
    const heldBy = ({ owner }: Entry): number =>
      [...this.#keys.values()].reduce((sum, entry) => sum + (entry.owner === owner ? sizeOf(entry) : 0), 0);
    const entry = chooseEviction(this.#idleKeys(), performance.now(), heldBy);
    if (entry === undefined) return false;
    this.#keys.delete(entry.digest);
    entry.loaded?.free();
    return true;
  }
}
