/**
 * A deterministic in-memory `Disk` with fault injection.
 *
 * Unless `autoSync` is set, a write stays pending until the test calls `sync`. Batches are atomic, as in LevelDB, so a
 * crash preserves a prefix of the pending batches and loses the rest.
 */
import { ZkraftError } from '../../../src/common/index.ts';
import type { Disk, DiskPut, KeyRange } from '../../../src/raft/storage/disk.ts';
import { MARK_BYTES } from '../../../src/raft/storage/end-mark.ts';

export interface SimulatedDiskOptions {
  readonly location?: string;
  /** If true, writes complete without a call to `sync`. */
  readonly autoSync?: boolean;
}

export interface CrashOptions {
  /** Number of unsynced writes, oldest first, that survive the crash. */
  readonly kept?: number;
  /**
   * True if unsynced writes to the end mark (the record of the log's last batch) survive, as after `kill -9`. False
   * simulates a power failure, which loses them.
   */
  readonly keepsMark?: boolean;
}

interface PendingWrite {
  readonly apply: () => void;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

type Marks = readonly [Uint8Array, Uint8Array];
/** Maximum number of batches that `loseSynced` can undo. */
const UNDO_KEPT = 64;

export class SimulatedDisk implements Disk {
  readonly location: string;
  autoSync: boolean;
  readonly #values = new Map<string, Uint8Array>();
  readonly #files = new Map<string, Uint8Array>();
  #durableMarks: Marks | undefined;
  #marks: Marks | undefined;
  #pending: PendingWrite[] = [];
  #undo: DiskPut[][] = [];
  #isOpen = false;
  #failure: Error | undefined;
  #syncs = 0;

  constructor(options: SimulatedDiskOptions = {}) {
    this.location = options.location ?? 'the simulated disk';
    this.autoSync = options.autoSync ?? false;
  }

  /** Number of writes waiting for `sync`. */
  get pendingWrites(): number {
    return this.#pending.length;
  }

  /** Number of successfully synced writes. */
  get syncs(): number {
    return this.#syncs;
  }

  /** Completes up to `count` pending writes, oldest first, and returns the number completed. */
  sync(count = Number.POSITIVE_INFINITY): number {
    let done = 0;
    for (; done < count; done += 1) {
      const write = this.#pending.shift();
      if (write === undefined) break;
      const failure = this.#failure;
      this.#failure = undefined;
      if (failure === undefined) {
        write.apply();
        this.#syncs += 1;
        write.resolve();
      } else {
        write.reject(failure);
      }
    }
    return done;
  }

  /** Makes the next synced write fail with `error` and have no effect. `undefined` cancels the fault. */
  failNext(error: Error | undefined): void {
    this.#failure = error;
  }

  /**
   * Simulates a crash. The promises of pending writes never settle, and the disk can be reopened. The caller must stop
   * using the `LogStorage` that had the disk open.
   */
  crash({ kept = 0, keepsMark = false }: CrashOptions = {}): void {
    for (const write of this.#pending.splice(0).slice(0, kept)) write.apply();
    if (keepsMark) this.#durableMarks = this.#marks;
    else this.#marks = this.#durableMarks;
    this.#failure = undefined;
    this.#isOpen = false;
  }

  /** Undoes the last `count` synced batches, to simulate the loss of acknowledged data. */
  loseSynced(count: number): void {
    for (const undo of this.#undo.splice(-count).reverse()) this.#put(undo);
  }

  /** Replaces the value or file named `key` with the result of `change`. A result of `undefined` deletes it. */
  damage(key: string, change: (bytes: Uint8Array) => Uint8Array | undefined): void {
    const store = this.#files.has(key) ? this.#files : this.#values;
    const changed = change(Uint8Array.from(store.get(key) ?? new Uint8Array(0)));
    if (changed === undefined) store.delete(key);
    else store.set(key, changed);
  }

  /** Returns a new disk with the data that would survive a power failure. */
  clone(): SimulatedDisk {
    const copy = new SimulatedDisk({ location: this.location, autoSync: this.autoSync });
    for (const [key, value] of this.#values) copy.#values.set(key, value);
    for (const [name, bytes] of this.#files) copy.#files.set(name, bytes);
    copy.#durableMarks = this.#durableMarks;
    copy.#marks = this.#durableMarks;
    return copy;
  }

  async isEmpty(): Promise<boolean> {
    return this.#values.size === 0 && this.#marks === undefined;
  }

  async open(mayCreate: boolean): Promise<void> {
    if (this.#isOpen) {
      throw new ZkraftError('already_running', `${this.location} is in use by another log`, { field: 'raft_dir' });
    }
    if (!mayCreate && this.#values.size === 0) throw new ZkraftError('log_corrupt', 'the database is missing');
    this.#isOpen = true;
  }

  async readFile(name: string): Promise<Uint8Array | undefined> {
    return this.#files.get(name);
  }

  writeFile(name: string, bytes: Uint8Array): Promise<void> {
    return this.#wait(() => {
      this.#files.set(name, Uint8Array.from(bytes));
    });
  }

  get(key: string): Uint8Array | undefined {
    return this.#values.get(key);
  }

  async *scan({ gte, lt }: KeyRange): AsyncIterable<readonly [string, Uint8Array]> {
    const keys = [...this.#values.keys()].filter((key) => key >= gte && key < lt).sort();
    for (const key of keys) {
      const value = this.#values.get(key);
      if (value !== undefined) yield [key, value];
    }
  }

  write(puts: readonly DiskPut[]): Promise<void> {
    return this.#wait(() => {
      this.#undo.push(puts.map(({ key }) => ({ key, value: this.#values.get(key) })));
      if (this.#undo.length > UNDO_KEPT) this.#undo.shift();
      this.#put(puts);
    });
  }

  async clear({ gte, lt }: KeyRange): Promise<void> {
    for (const key of this.#values.keys()) if (key >= gte && key < lt) this.#values.delete(key);
  }

  async readMarks(): Promise<Marks | undefined> {
    return this.#marks;
  }

  writeMark(slot: 0 | 1, bytes: Uint8Array, sync: boolean): Promise<void> {
    const other = this.#marks?.[slot === 0 ? 1 : 0] ?? new Uint8Array(MARK_BYTES);
    this.#marks = slot === 0 ? [bytes, other] : [other, bytes];
    if (!sync) return Promise.resolve();
    return this.#wait(() => {
      this.#durableMarks = this.#marks;
    });
  }

  async close(): Promise<void> {
    this.#isOpen = false;
  }

  #put(puts: readonly DiskPut[]): void {
    for (const { key, value } of puts) {
      if (value === undefined) this.#values.delete(key);
      else this.#values.set(key, value);
    }
  }

  #wait(apply: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#pending.push({ apply, resolve, reject });
      if (this.autoSync) this.sync();
    });
  }
}
