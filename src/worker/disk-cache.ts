/** Limits the disk space of a worker's circuit files by removing the least recently used files that are not in use. */
import { EventEmitter, once } from 'node:events';
import { ZkraftError } from '../common/index.ts';
import type { ManifestFile } from '../prover/artifacts/types.ts';

export class DiskCache {
  readonly #bytesMax: number;
  readonly #remove: (digest: string) => Promise<void>;
  /** Sizes of the files that are stored or have space reserved, from least to most recently used. */
  readonly #sizes = new Map<string, number>();
  readonly #reservations = new Set<{ readonly files: readonly ManifestFile[]; readonly owner: string | undefined }>();
  readonly #events = new EventEmitter().setMaxListeners(0);
  #bytes = 0;
  #removals: Promise<void> = Promise.resolve();

  /** `remove` deletes a file and must not reject. */
  constructor(bytesMax: number, remove: (digest: string) => Promise<void>) {
    this.#bytesMax = bytesMax;
    this.#remove = remove;
  }

  /** Records files as the most recently used. */
  touch(files: readonly ManifestFile[]): void {
    for (const { digest, bytes } of files) {
      this.#bytes += bytes - (this.#sizes.get(digest) ?? 0);
      this.#sizes.delete(digest);
      this.#sizes.set(digest, bytes);
    }
  }

  /**
   * Makes room for all files of a circuit and protects them from removal until `signal` aborts. Waits while the files
   * in use leave too little room, or while several circuits of `owner` would take more than half of the cache.
   * Rejects with `artifact_too_large` or `signal.reason`.
   */
  async reserve(files: readonly ManifestFile[], signal: AbortSignal, owner?: string): Promise<void> {
    if (bytesOf(files) > this.#bytesMax) {
      throw new ZkraftError(
        'artifact_too_large',
        `the circuit's files take ${bytesOf(files)} bytes, but the worker's cache is limited to ${this.#bytesMax}; raise worker.cache_bytes_max`,
        { field: 'worker.cache_bytes_max' },
      );
    }
    while (!signal.aborted && !this.#hasRoom(files, owner)) {
      await once(this.#events, 'release', { signal }).catch(() => {});
    }
    signal.throwIfAborted();
    const reservation = { files, owner };
    this.#reservations.add(reservation);
    const release = (): void => {
      this.#reservations.delete(reservation);
      this.#events.emit('release');
    };
    signal.addEventListener('abort', release, { once: true });
    this.touch(files);
    if (this.#bytes > this.#bytesMax) this.#evict();
    // Also wait for removals that earlier calls queued, because such a removal may delete a file in `files`.
    await this.#removals;
  }

  #hasRoom(files: readonly ManifestFile[], owner: string | undefined): boolean {
    const reservations = [...this.#reservations];
    if (bytesOf([...files, ...reservations.flatMap((each) => each.files)]) > this.#bytesMax) return false;
    const held = reservations.flatMap((each) => (owner !== undefined && each.owner === owner ? each.files : []));
    return bytesOf([...files, ...held]) <= Math.max(this.#bytesMax / 2, bytesOf(files), bytesOf(held));
  }

  #evict(): void {
    const inUse = new Set([...this.#reservations].flatMap(({ files }) => files.map(({ digest }) => digest)));
    for (const [digest, bytes] of this.#sizes) {
      if (this.#bytes <= this.#bytesMax) return;
      if (inUse.has(digest)) continue;
      this.#sizes.delete(digest);
      this.#bytes -= bytes;
      this.#removals = this.#removals.then(() => this.#remove(digest));
    }
  }
}

/** Adds up the sizes of the distinct files. */
const bytesOf = (files: readonly ManifestFile[]): number =>
  [...new Map(files.map(({ digest, bytes }) => [digest, bytes])).values()].reduce((sum, bytes) => sum + bytes, 0);
