/** Limits the disk space of a worker's circuit files by removing files that are not in use; see `chooseEviction`. */
import { EventEmitter, once } from 'node:events';
import { chooseEviction } from '../../common/index.ts';
import type { ManifestFile } from '../../prover/artifacts/types.ts';
import { CacheSpaceError } from '../../prover/internal.ts';

interface StoredFile extends ManifestFile {
  /** The owner of the circuit that last used the file. */
  readonly owner: string | undefined;
  readonly usedMs: number;
}

interface Reservation {
  readonly files: readonly ManifestFile[];
  /** The owner towards whose half of the cache the files count. */
  readonly owner: string | undefined;
}

export class DiskCache {
  readonly #bytesMax: number;
  readonly #remove: (digest: string) => Promise<void>;
  /** The files that are stored or have space reserved, from least to most recently used. */
  readonly #files = new Map<string, StoredFile>();
  readonly #reservations = new Set<Reservation>();
  readonly #events = new EventEmitter().setMaxListeners(0);
  #bytes = 0;
  #removals: Promise<void> = Promise.resolve();

  /** `remove` deletes a file and must not reject. */
  constructor(bytesMax: number, remove: (digest: string) => Promise<void>) {
    this.#bytesMax = bytesMax;
    this.#remove = remove;
  }

  /** Records files as the most recently used. */
  touch(files: readonly ManifestFile[], owner?: string): void {
    for (const { digest, bytes } of files) {
      this.#bytes += bytes - (this.#files.get(digest)?.bytes ?? 0);
      this.#files.delete(digest);
      this.#files.set(digest, { digest, bytes, owner, usedMs: performance.now() });
    }
  }

  /**
   * Makes room for all files of a circuit and protects them from removal until `signal` aborts. Waits while the files
   * in use leave too little room, or while several circuits of `owner` would take more than half of the cache.
   * Rejects with `artifact_too_large` or `signal.reason`.
   */
  async reserve(files: readonly ManifestFile[], signal: AbortSignal, owner?: string): Promise<void> {
    if (bytesOf(files) > this.#bytesMax)
      throw new CacheSpaceError('artifact_too_large', bytesOf(files), this.#bytesMax);
    while (!signal.aborted && !this.#hasRoom(files, owner)) {
      await once(this.#events, 'release', { signal }).catch(() => {});
    }
    await this.#hold({ files, owner }, signal, owner);
  }

  /**
   * Like `reserve`, for files that no task needs yet. It removes none of `kept`, and returns false instead of waiting. The
   * files do not count towards their owner's half, so that they cannot make the owner's tasks wait.
   */
  async reserveSpare(
    files: readonly ManifestFile[],
    kept: readonly ManifestFile[],
    signal: AbortSignal,
    owner?: string,
  ): Promise<boolean> {
    if (!this.#hasRoom([...files, ...kept], undefined)) return false;
    await this.#hold({ files, owner: undefined }, signal, owner, kept);
    return true;
  }

  async #hold(
    reservation: Reservation,
    signal: AbortSignal,
    owner: string | undefined,
    kept: readonly ManifestFile[] = [],
  ): Promise<void> {
    signal.throwIfAborted();
    this.#reservations.add(reservation);
    const release = (): void => {
      this.#reservations.delete(reservation);
      this.#events.emit('release');
    };
    signal.addEventListener('abort', release, { once: true });
    this.touch(reservation.files, owner);
    if (this.#bytes > this.#bytesMax) this.#evict(kept);
    // Also wait for removals that earlier calls queued, because such a removal may delete a reserved file.
    await this.#removals;
  }

  #hasRoom(files: readonly ManifestFile[], owner: string | undefined): boolean {
    const reservations = [...this.#reservations];
    if (bytesOf([...files, ...reservations.flatMap((each) => each.files)]) > this.#bytesMax) return false;
    const own = reservations.filter((each) => owner !== undefined && each.owner === owner);
    const held = own.flatMap((each) => each.files);
    return bytesOf([...files, ...held]) <= Math.max(this.#bytesMax / 2, bytesOf(files), bytesOf(held));
  }

  #evict(kept: readonly ManifestFile[]): void {
    const reserved = [...this.#reservations].flatMap(({ files }) => files);
    const inUse = new Set([...reserved, ...kept].map(({ digest }) => digest));
    const idle = new Set([...this.#files.values()].filter(({ digest }) => !inUse.has(digest)));
    const held = new Map<string | undefined, number>();
    const heldBy = ({ owner }: StoredFile): number => held.get(owner) ?? 0;
    for (const file of this.#files.values()) held.set(file.owner, heldBy(file) + file.bytes);
    while (this.#bytes > this.#bytesMax) {
      const file = chooseEviction(idle, performance.now(), heldBy);
      if (file === undefined) return;
      idle.delete(file);
      held.set(file.owner, heldBy(file) - file.bytes);
      this.#files.delete(file.digest);
      this.#bytes -= file.bytes;
      this.#removals = this.#removals.then(() => this.#remove(file.digest));
    }
  }
}

/** Adds up the sizes of the distinct files. */
const bytesOf = (files: readonly ManifestFile[]): number =>
  [...new Map(files.map(({ digest, bytes }) => [digest, bytes])).values()].reduce((sum, bytes) => sum + bytes, 0);
