/**
 * Loads circuits by digest from the local cache, and downloads missing files.
 *
 * A worker never generates or chooses a proving key. The assignment identifies a manifest by digest, the manifest
 * identifies each file by digest, and every file is verified before use. Tasks that need the same circuit share one
 * load operation, and each owner's circuits are loaded one at a time. If its tasks are cancelled, a load continues for
 * later tasks, but only until a task waits for another circuit. A preload continues until a task needs a download.
 */
import { setMaxListeners } from 'node:events';
import { buffer } from 'node:stream/consumers';
import {
  type AbortScope,
  type BackoffOptions,
  diskFailure,
  FairCache,
  fromHex,
  type Logger,
  UNUSED_MS,
  untilAborted,
  ZkraftError,
} from '../../common/index.ts';
import type { CircuitRef } from '../../common/rpc/index.ts';
import type { ArtifactStore, LocalArtifactStore, ManifestFile, PinnedCircuit } from '../../prover/artifacts/types.ts';
import {
  CacheSpaceError,
  collectChunks,
  estimateCost,
  hasKeyChanged,
  MANIFEST_BYTES_MAX,
  parseManifest,
  provingFiles,
  verifyBlob,
} from '../../prover/internal.ts';
import type { BackgroundLoad, CircuitArtifacts } from '../../prover/types.ts';
import type { Clock } from '../clock.ts';
import type { CircuitName } from '../link/assignment.ts';
import type { Connection } from '../link/connection.ts';
import type { LoadCircuit } from '../options.ts';
import { DiskCache } from './disk-cache.ts';
import { download } from './download.ts';

/**
 * Maximum total size of the loaded circuits' witness calculators. A circuit whose calculator exceeds this limit is
 * loaded again for each assignment.
 */
const LOADED_BYTES_MAX = 64 * 2 ** 20;
/** Maximum number of cached circuits that the worker advertises when it registers with the leader. */
const ADVERTISED_MAX = 256;
/**
 * Maximum size of a file that `scanCache` tries to parse as a manifest. A circuit with a larger manifest is advertised
 * only after the worker has loaded that circuit.
 */
const SCANNED_BYTES_MAX = 64 * 1024;
/** Size up to which a file is kept in memory if it cannot be written to the cache. */
const UNCACHED_BYTES_MAX = 32 * 2 ** 20;

/** Size from which the download of a registered circuit's key waits for `afterPreload`. */
const LARGE_BYTES = 64 * 2 ** 20;

/** Load errors that a corrupt cache can cause, and that a new download may therefore fix. */
const CACHE_ERROR_CODES: ReadonlySet<string> = new Set(['artifact_corrupt', 'artifact_not_found']);

export interface CircuitsOptions {
  readonly artifacts: LocalArtifactStore;
  readonly cacheBytesMax: number;
  /**
   * Maximum number of loaded circuits. Every loaded circuit holds its witness calculator in memory. A Merkle circuit
   * also holds its proving key.
   */
  readonly loadedMax: number;
  readonly loadCircuit: LoadCircuit;
  readonly connected: (signal: AbortSignal) => Promise<Pick<Connection, 'fetchArtifact'>>;
  readonly backoff: BackoffOptions;
  readonly clock: Clock;
  readonly random: () => number;
  readonly logger: Logger;
  readonly onFetched: (bytes: number) => void;
  /** Resolves when large downloads may start. They would slow the preloading for which small tasks wait. */
  readonly afterPreload?: Promise<unknown>;
}

interface Description extends PinnedCircuit {
  readonly manifestBytes: Uint8Array;
  /** The manifest and the files that are needed for proving. */
  readonly files: readonly ManifestFile[];
}

interface Load {
  readonly digest: string;
  readonly stop: AbortController;
  /** Digests of the files that the load already has. */
  readonly fetched: Set<string>;
  /** Set if a preload started the load. It holds the disk space, and pauses the download with this function. */
  readonly giveWay: BackgroundLoad['giveWay'] | undefined;
}

export class Circuits {
  readonly #options: CircuitsOptions;
  readonly #disk: DiskCache;
  readonly #described: FairCache<Description>;
  /** Reads of manifests in progress, whose owners are not yet known. */
  readonly #describing = new Map<string, Promise<Description>>();
  readonly #loaded: FairCache<Promise<CircuitArtifacts>>;
  readonly #cached = new FairCache<Pick<Description, 'circuitId' | 'files'>>({ max: ADVERTISED_MAX });
  /** Downloads in progress, by file digest. Circuits that need the same file share one download. */
  readonly #downloads = new Map<string, Promise<Uint8Array | undefined>>();
  /** The offset that each download in progress has reached, by file digest. */
  readonly #received = new Map<string, number>();
  readonly #downloadedAtMs = new WeakMap<CircuitArtifacts, number>();
  readonly #loads = new Set<Load>();
  /** For each owner with a load in progress, a promise that resolves when all of its loads have ended. */
  readonly #ownerLoads = new Map<string, Promise<void>>();
  /** The circuit of each pending call to `get`. */
  readonly #wanted = new Set<{ readonly digest: string }>();
  /** The circuits that `get` has been asked for recently. */
  readonly #used: FairCache<true>;
  #preload: { readonly digest: string; readonly stop: AbortScope } | undefined;
  readonly #stop = new AbortController();

  constructor(options: CircuitsOptions) {
    this.#options = options;
    this.#described = new FairCache({ max: options.loadedMax });
    this.#loaded = new FairCache({ max: options.loadedMax, sizeMax: LOADED_BYTES_MAX });
    this.#used = new FairCache({ max: ADVERTISED_MAX, ttlMs: UNUSED_MS, now: () => options.clock.nowMs() });
    this.#disk = new DiskCache(options.cacheBytesMax, (digest) => this.#remove(digest));
    setMaxListeners(0, this.#stop.signal);
  }

  /**
   * Records which files are on disk and which circuits are fully cached. The worker advertises those circuits when it
   * registers. Never rejects.
   */
  async scanCache(): Promise<void> {
    const { artifacts, logger } = this.#options;
    try {
      const stored = (await artifacts.blobs.list()).sort((a, b) => a.writtenAtMs - b.writtenAtMs);
      this.#disk.touch(stored);
      const digests = new Set(stored.filter(({ isPartial }) => !isPartial).map(({ digest }) => digest));
      for (const { digest } of stored.filter(({ bytes }) => bytes <= SCANNED_BYTES_MAX)) {
        // Skip every file that is not an intact manifest.
        const found = await artifacts.blobs
          .get(digest)
          .then((bytes) => describe(digest, bytes))
          .catch(() => undefined);
        if (found?.files.every((file) => digests.has(file.digest))) this.#markCached(found);
      }
    } catch (error) {
      logger.warn({ err: error }, 'could not scan the circuit cache; missing files will be downloaded when needed');
    }
  }

  /** Returns the circuits whose files are all on disk, newest first. */
  cachedCircuits(): CircuitRef[] {
    return this.#cached
      .entries()
      .reverse()
      .map(([digest, { circuitId }]) => ({ circuitId, manifestDigest: fromHex(digest) }));
  }

  /** Returns the digests of the circuits that are in use: those that `get` was asked for in the last `UNUSED_MS`. */
  usedCircuits(): string[] {
    return this.#used.keys();
  }

  /** Returns how many bytes of its proving files the worker has, for a circuit that a caller has asked to `get`. */
  downloadedBytes(digest: string): number {
    const manifest = this.#described.get(digest)?.manifest;
    if (manifest === undefined) return 0;
    const isPending = [...this.#wanted].some((wanted) => wanted.digest === digest);
    const fetched = [...this.#loads].findLast((load) => load.digest === digest)?.fetched;
    const bytesOf = (file: ManifestFile): number => {
      const isComplete = !isPending || fetched?.has(file.digest);
      return isComplete ? file.bytes : (this.#received.get(file.digest) ?? 0);
    };
    return provingFiles(manifest).reduce((sum, file) => sum + bytesOf(file), 0);
  }

  /** Returns the time at which the worker had all the files of a circuit that `get` has returned. */
  downloadedAtMs(circuit: CircuitArtifacts): number {
    return this.#downloadedAtMs.get(circuit) ?? 0;
  }

  /** Returns the memory that the leader sets aside for concurrent proofs of a built-in circuit, and 0 for another circuit. */
  estimatedBytes(digest: string, proofs: number): number {
    const manifest = this.#described.get(digest)?.manifest;
    if (manifest === undefined || manifest.circuitType === 'custom') return 0;
    const { keyBytes, proofBytes } = estimateCost(manifest);
    return keyBytes + proofs * proofBytes;
  }

  /** Returns a circuit's manifest without downloading its other files. */
  async manifest(digest: string, signal: AbortSignal): Promise<PinnedCircuit['manifest']> {
    return (await this.#description(digest, signal)).manifest;
  }

  /**
   * Returns the verified circuit. Its files stay on disk until `signal` aborts, so the caller must abort the signal
   * after use. Rejects with a `ZkraftError`, or with `signal.reason`.
   */
  async get({ circuitId, manifestDigest: digest }: CircuitName, signal: AbortSignal): Promise<CircuitArtifacts> {
    const description = await this.#description(digest, signal);
    if (description.circuitId !== circuitId) {
      throw new ZkraftError(
        'invalid_request',
        `manifest ${digest} describes circuit ${description.circuitId}, but the task is for ${circuitId}`,
        { field: 'circuit.manifest_digest' },
      );
    }
    const wanted = { digest };
    this.#wanted.add(wanted);
    this.#used.set(digest, true, description.manifest.owner);
    try {
      await this.#yieldToPreload(description, signal);
      this.#stopUnwantedLoads();
      await this.#disk.reserve(description.files, signal, description.manifest.owner);
      signal.throwIfAborted();
      const load = () => this.#loadShared(description);
      const loading = load();
      const circuit = await untilAborted(loading, signal);
      if (!hasKeyChanged(circuit)) return circuit;
      // An operator or another process has removed or replaced the key file.
      if (this.#loaded.get(digest) === loading) this.#loaded.delete(digest);
      return await untilAborted(load(), signal);
    } finally {
      this.#wanted.delete(wanted);
      this.#stopUnwantedLoads();
    }
  }

  /**
   * Like `get`, for a circuit that no task needs yet. It evicts none of the `kept` circuits, and returns undefined if the
   * disk cache has no room beside them. If a task needs another download, `stop` is aborted with `cancelled`. The
   * caller must abort it after use, and before the next preload.
   */
  async preload(
    digest: string,
    { kept, giveWay }: Pick<BackgroundLoad, 'kept' | 'giveWay'>,
    stop: AbortScope,
  ): Promise<CircuitArtifacts | undefined> {
    const { signal } = stop;
    const description = this.#described.get(digest) ?? (await this.#describe(digest, signal));
    const end = (): void => {
      this.#preload = undefined;
      for (const load of this.#loads) if (load.giveWay) this.#stopIfUnwanted(load);
    };
    signal.throwIfAborted();
    signal.addEventListener('abort', end, { once: true });
    this.#preload = { digest, stop };
    this.#stopUnwantedLoads();
    const keptFiles = this.#cached.entries().flatMap(([version, { files }]) => (kept.has(version) ? files : []));
    if (!(await this.#disk.reserveSpare(description.files, keptFiles, signal, description.manifest.owner)))
      return undefined;
    signal.throwIfAborted();
    const canStay = this.#loaded.get(digest) !== undefined || this.#loaded.makeRoom(loadedSize(description), kept);
    const loading = canStay ? this.#loadShared(description, giveWay) : this.#loadInTurn(description, giveWay);
    return await untilAborted(loading, signal);
  }

  close(): void {
    this.#stop.abort(new ZkraftError('shutting_down', 'the worker is stopping'));
    for (const { stop } of this.#loads) stop.abort(this.#stop.signal.reason);
  }

  async #yieldToPreload({ manifest: { owner, files } }: Description, signal: AbortSignal): Promise<void> {
    const { afterPreload, artifacts } = this.#options;
    const isLargeRegisteredKey = owner !== undefined && files.zkey.bytes >= LARGE_BYTES;
    if (afterPreload === undefined || !isLargeRegisteredKey) return;
    const isCached = await artifacts.blobs.has(files.zkey.digest);
    if (!isCached) await untilAborted(afterPreload, signal);
  }

  /** Stops the loads that no task waits for, if they could take bandwidth or disk space from one that a task needs. */
  #stopUnwantedLoads(): void {
    if (this.#loads.size === 0 && this.#preload === undefined) return;
    const wanted = new Set([...this.#wanted].map(({ digest }) => digest));
    const loading = new Set([...this.#loads].map(({ digest }) => digest));
    const isLoaded = (digest: string): boolean => !loading.has(digest) && this.#loaded.get(digest) !== undefined;
    if ([...wanted].every(isLoaded)) return;
    const preload = this.#preload;
    for (const load of this.#loads) if (load.digest !== preload?.digest) this.#stopIfUnwanted(load);
    const onDisk = [...this.#cached.keys(), preload?.digest];
    if ([...wanted].some((digest) => !onDisk.includes(digest))) preload?.stop.abort(unwantedError());
  }

  #stopIfUnwanted({ digest, stop }: Load): void {
    if ([...this.#wanted].some((wanted) => wanted.digest === digest)) return;
    this.#loaded.delete(digest);
    stop.abort(unwantedError());
  }

  #description(digest: string, signal: AbortSignal): Promise<Description> {
    const cached = this.#described.get(digest);
    if (cached !== undefined) return untilAborted(Promise.resolve(cached), signal);
    const read = () => this.#describe(digest).finally(() => this.#describing.delete(digest));
    return untilAborted(shared(this.#describing, digest, read), signal);
  }

  async #describe(digest: string, signal = this.#stop.signal): Promise<Description> {
    const bytes = await this.#options.artifacts.blobs
      .get(digest)
      .catch(() => this.#downloadToMemory(digest, MANIFEST_BYTES_MAX, signal));
    const description = describe(digest, bytes);
    this.#described.set(digest, description, description.manifest.owner);
    return description;
  }

  /** Returns the loaded circuit, or joins or starts its load. */
  #loadShared(description: Description, giveWay?: Load['giveWay']): Promise<CircuitArtifacts> {
    const { digest, manifest } = description;
    const start = () => this.#loadInTurn(description, giveWay);
    return shared(this.#loaded, digest, start, manifest.owner, loadedSize(description));
  }

  /** Loads a circuit after the earlier circuits of its owner, because the leader limits a worker's downloads. No load waits for a preload. */
  #loadInTurn(description: Description, giveWay: Load['giveWay']): Promise<CircuitArtifacts> {
    const { digest, manifest } = description;
    const load = { digest, stop: new AbortController(), fetched: new Set<string>(), giveWay };
    this.#loads.add(load);
    const queue = giveWay || manifest.owner === undefined ? `version ${digest}` : manifest.owner;
    const earlier = this.#ownerLoads.get(queue) ?? Promise.resolve();
    const loading = earlier.then(() => this.#load(description, load));
    const end = (): void => {
      this.#loads.delete(load);
      const isTooLargeToKeep = (manifest.files.wasm?.bytes ?? 0) >= LOADED_BYTES_MAX;
      if (isTooLargeToKeep) this.#loaded.delete(digest);
      if (this.#ownerLoads.get(queue) === ended) this.#ownerLoads.delete(queue);
    };
    const ended: Promise<void> = loading.then(end, end);
    this.#ownerLoads.set(queue, ended);
    return loading;
  }

  async #load(description: Description, load: Load): Promise<CircuitArtifacts> {
    const { signal } = load.stop;
    signal.throwIfAborted();
    const { artifacts, loadCircuit, clock } = this.#options;
    const { blobs } = artifacts;
    const { digest, manifest, manifestBytes } = description;
    const uncached = new Map([[digest, manifestBytes]]);
    const fetchAndLoad = async (): Promise<CircuitArtifacts> => {
      // A download verifies the key, so only a key that was already in the cache has to be hashed by the load.
      const isKeyVerified = !(await blobs.has(manifest.files.zkey.digest));
      for (const file of provingFiles(manifest)) {
        const content = await this.#fetchShared(file, load);
        load.fetched.add(file.digest);
        if (content) uncached.set(file.digest, content);
      }
      const downloadedAtMs = clock.nowMs();
      const circuit = await loadCircuit(withUncachedBlobs(artifacts, uncached), description, { isKeyVerified });
      this.#downloadedAtMs.set(circuit, downloadedAtMs);
      return circuit;
    };
    // The load operation reserves the files separately, because loading continues if the waiting tasks are cancelled.
    const reservation = new AbortController();
    try {
      if (load.giveWay === undefined)
        await untilAborted(this.#disk.reserve(description.files, reservation.signal, manifest.owner), signal);
      // Ignore a failure, because the manifest is also in memory.
      await blobs.put(manifestBytes).catch(() => {});
      const circuit = await fetchAndLoad().catch(async (thrown) => {
        if (!CACHE_ERROR_CODES.has(ZkraftError.from(thrown).code)) throw thrown;
        for (const file of provingFiles(manifest)) await verifyBlob(blobs, file).catch(() => this.#remove(file.digest));
        return fetchAndLoad();
      });
      this.#markCached(description);
      return circuit;
    } finally {
      reservation.abort();
    }
  }

  async #fetchShared(file: ManifestFile, load: Load): Promise<Uint8Array | undefined> {
    const { signal } = load.stop;
    const fetch = () =>
      this.#fetchFile(file, load).finally(() => {
        this.#downloads.delete(file.digest);
        this.#received.delete(file.digest);
      });
    for (;;) {
      signal.throwIfAborted();
      try {
        return await untilAborted(shared(this.#downloads, file.digest, fetch), signal);
      } catch (thrown) {
        // If the load that started the download was stopped, this load starts it again.
        if (ZkraftError.from(thrown).code !== 'cancelled') throw thrown;
      }
    }
  }

  /** Downloads a file unless it is cached. Returns the content only if the file could not be written to the cache. */
  async #fetchFile(file: ManifestFile, { stop: { signal }, giveWay }: Load): Promise<Uint8Array | undefined> {
    const { artifacts, clock, logger, onFetched } = this.#options;
    if (await artifacts.blobs.has(file.digest)) return undefined;
    const received = this.#received;
    let startOffset = 0;
    const counting = async function* (from: (offset: number) => AsyncIterable<Uint8Array>, offset: number) {
      startOffset = offset;
      received.set(file.digest, offset);
      if (offset > 0) logger.info({ digest: file.digest, offset }, 'resuming the download of a circuit file');
      let bytes = offset;
      let resumedMs = clock.nowMs();
      for await (const chunk of from(offset)) {
        bytes += chunk.length;
        received.set(file.digest, bytes);
        yield chunk;
        await giveWay?.(clock.nowMs() - resumedMs);
        resumedMs = clock.nowMs();
      }
    };
    try {
      await this.#download(file.digest, file.bytes, signal, (from) =>
        artifacts.blobs.resume(file, (offset) => counting(from, offset)),
      );
    } catch (thrown) {
      const error = diskFailure(thrown, 'the circuit cache', 'storage_unavailable');
      const isCacheFault = thrown instanceof CacheSpaceError || !(thrown instanceof ZkraftError);
      if (!isCacheFault || file.bytes > UNCACHED_BYTES_MAX) throw error;
      logger.error(
        { digest: file.digest, code: error.code },
        `could not cache a circuit file; it will be downloaded again when needed: ${error.message}`,
      );
      return this.#downloadToMemory(file.digest, file.bytes, signal);
    }
    onFetched(file.bytes - startOffset);
    logger.info({ digest: file.digest, bytes: file.bytes }, 'fetched a circuit file');
    return undefined;
  }

  #downloadToMemory(digest: string, bytesMax: number, signal: AbortSignal): Promise<Uint8Array> {
    return this.#download(digest, bytesMax, signal, async (from) => {
      const content = await buffer(from(0));
      this.#options.onFetched(content.length);
      return collectChunks({ digest, bytes: content.length }, [content]);
    });
  }

  #download<T>(
    digest: string,
    bytesMax: number,
    signal: AbortSignal,
    consume: (from: (offset: number) => AsyncIterable<Uint8Array>) => Promise<T>,
  ): Promise<T> {
    const { connected, logger, backoff, clock, random } = this.#options;
    const open = async function* (offset: number) {
      const connection = await connected(signal);
      yield* connection.fetchArtifact(digest, offset);
    };
    const onResume = (offset: number, { code, message }: ZkraftError): void =>
      logger.warn(
        { digest, offset, code, reason: message },
        'the download of a circuit file was interrupted or corrupt; retrying',
      );
    return download({ digest, bytesMax, open, signal, backoff, clock, random, onResume }, consume);
  }

  #markCached({ digest, circuitId, manifest, files }: Description): void {
    this.#cached.set(digest, { circuitId, files }, manifest.owner);
  }

  async #remove(digest: string): Promise<void> {
    const { artifacts, logger } = this.#options;
    for (const [version, { files }] of this.#cached.entries()) {
      if (!files.some((file) => file.digest === digest)) continue;
      this.#cached.delete(version);
      this.#loaded.delete(version);
    }
    await artifacts.blobs
      .remove(digest)
      .catch((error) => logger.warn({ digest, err: error }, 'could not remove a file from the circuit cache'));
  }
}

interface PromiseCache<T> {
  get(key: string): Promise<T> | undefined;
  set(key: string, value: Promise<T>, owner: string | undefined, size?: number): unknown;
  delete(key: string): unknown;
}

/** Returns the cached promise, or starts the operation. A failure is not cached, so that the next caller tries again. */
function shared<T>(
  cache: PromiseCache<T>,
  key: string,
  start: () => Promise<T>,
  owner?: string,
  size?: number,
): Promise<T> {
  let result = cache.get(key);
  if (result === undefined) {
    result = start();
    cache.set(key, result, owner, size);
    result.catch(() => {
      if (cache.get(key) === result) cache.delete(key);
    });
  }
  return result;
}

const unwantedError = (): ZkraftError => new ZkraftError('cancelled', 'no task needs the circuit');

/** Returns the part of `LOADED_BYTES_MAX` that a loaded circuit takes. */
const loadedSize = ({ manifest }: Description): number =>
  Math.min(LOADED_BYTES_MAX, (manifest.files.wasm?.bytes ?? 0) + 1);

function describe(digest: string, manifestBytes: Uint8Array): Description {
  const manifest = parseManifest(manifestBytes);
  const files = [...provingFiles(manifest), { digest, bytes: manifestBytes.length }];
  return { circuitId: manifest.circuitId, digest, manifest, manifestBytes, files };
}

/** Returns a view of the store that also contains the blobs that are only in memory. */
function withUncachedBlobs(
  { circuits, blobs }: ArtifactStore,
  uncached: ReadonlyMap<string, Uint8Array>,
): ArtifactStore {
  return {
    circuits,
    blobs: {
      put: (content) => blobs.put(content),
      write: (file, chunks) => blobs.write(file, chunks),
      has: async (digest) => uncached.has(digest) || blobs.has(digest),
      size: async (digest) => uncached.get(digest)?.length ?? blobs.size(digest),
      get: async (digest) => uncached.get(digest) ?? blobs.get(digest),
      read: (digest, offset) => blobs.read(digest, offset),
      pathOf: (digest) => (uncached.has(digest) ? undefined : blobs.pathOf?.(digest)),
    },
  };
}
