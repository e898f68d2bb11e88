/**
 * The storage backend of the durable log. The backend provides an ordered key-value store with atomic, synced batches,
 * a few small files, and the `end.mark` file (see `end-mark.ts`). `LevelDisk` is the production implementation. Tests
 * use a simulated disk that can crash.
 */
export interface DiskPut {
  readonly key: string;
  /** The new value, or `undefined` to delete the key. */
  readonly value: Uint8Array | undefined;
}

/** The half-open key range [gte, lt). */
export interface KeyRange {
  readonly gte: string;
  readonly lt: string;
}

export interface Disk {
  /** Directory path, for error messages. */
  readonly location: string;
  /** Opens and locks the key-value store. Rejects with `already_running` if the store is in use. */
  open(mayCreate: boolean): Promise<void>;
  /** Returns true if neither the key-value store nor the `end.mark` file exists. May be called before `open`. */
  isEmpty(): Promise<boolean>;
  readFile(name: string): Promise<Uint8Array | undefined>;
  /** Replaces a file atomically and durably. */
  writeFile(name: string, bytes: Uint8Array): Promise<void>;
  get(key: string): Uint8Array | undefined;
  /** Iterates over a range in ascending key order. */
  scan(range: KeyRange): AsyncIterable<readonly [key: string, value: Uint8Array]>;
  /** Writes a batch atomically and resolves after the fsync. Calls must not overlap. */
  write(puts: readonly DiskPut[]): Promise<void>;
  /** Deletes a range. The deletion need not be durable, because startup removes leftover keys. */
  clear(range: KeyRange): Promise<void>;
  /** Reads both slots of the `end.mark` file (see `end-mark.ts`). Returns `undefined` if the file does not exist. */
  readMarks(): Promise<readonly [Uint8Array, Uint8Array] | undefined>;
  /**
   * Writes one slot of `end.mark`. Without `sync`, the write survives a process crash but may be lost in a power
   * failure.
   */
  writeMark(slot: 0 | 1, bytes: Uint8Array, sync: boolean): Promise<void>;
  close(): Promise<void>;
}
