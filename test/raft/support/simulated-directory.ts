/**
 * An in-memory `SnapshotDirectory` that loses unsynced data and directory entries on `crash`. Unless `autoSync` is set,
 * each sync waits until the test calls `complete`.
 */
import type { FileReader, FileWriter, SnapshotDirectory } from '../../../src/raft/storage/snapshot-directory.ts';

interface SimulatedFile {
  bytes: Uint8Array;
  syncedBytes: number;
}

interface PendingSync {
  readonly apply: () => void;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

const enoent = (name: string): Error => Object.assign(new Error(`ENOENT: ${name}`), { code: 'ENOENT' });

export class SimulatedDirectory implements SnapshotDirectory {
  readonly location: string;
  autoSync: boolean;
  #names = new Map<string, SimulatedFile>();
  #durableNames = new Map<string, SimulatedFile>();
  #pending: PendingSync[] = [];
  #failure: Error | undefined;

  constructor(options: { readonly location?: string; readonly autoSync?: boolean } = {}) {
    this.location = options.location ?? 'the simulated directory';
    this.autoSync = options.autoSync ?? false;
  }

  get pendingSyncs(): number {
    return this.#pending.length;
  }

  sync(): Promise<void> {
    return this.#wait(() => {
      this.#durableNames = new Map(this.#names);
    });
  }

  /** Completes up to `count` pending syncs and returns the number completed. */
  complete(count = Number.POSITIVE_INFINITY): number {
    let done = 0;
    for (; done < count; done += 1) {
      const sync = this.#pending.shift();
      if (sync === undefined) break;
      const failure = this.#failure;
      this.#failure = undefined;
      if (failure !== undefined) {
        sync.reject(failure);
      } else {
        sync.apply();
        sync.resolve();
      }
    }
    return done;
  }

  failNext(error: Error): void {
    this.#failure = error;
  }

  /**
   * Simulates a crash, which discards unsynced file data. Unsynced file creations, renames and removals are also undone
   * unless `keepsNames` is true.
   */
  crash({ keepsNames = false }: { readonly keepsNames?: boolean } = {}): void {
    this.#pending = [];
    this.#failure = undefined;
    if (keepsNames) this.#durableNames = this.#names;
    this.#names = new Map(
      [...this.#durableNames].map(([name, file]) => {
        const bytes = file.bytes.slice(0, file.syncedBytes);
        return [name, { bytes, syncedBytes: bytes.length }];
      }),
    );
    this.#durableNames = new Map(this.#names);
  }

  /** Corrupts a file with `change`, or deletes it if `change` returns `undefined`. */
  damage(name: string, change: (bytes: Uint8Array) => Uint8Array | undefined): void {
    const file = this.#names.get(name);
    if (file === undefined) throw enoent(name);
    const bytes = change(Uint8Array.from(file.bytes));
    if (bytes === undefined) this.#names.delete(name);
    else this.#names.set(name, { bytes, syncedBytes: bytes.length });
    this.#durableNames = new Map(this.#names);
  }

  async open(): Promise<void> {}

  async list(): Promise<string[]> {
    return [...this.#names.keys()].sort();
  }

  async create(name: string): Promise<FileWriter> {
    const file: SimulatedFile = { bytes: new Uint8Array(0), syncedBytes: 0 };
    this.#names.set(name, file);
    return {
      append: async (bytes) => {
        file.bytes = Buffer.concat([file.bytes, bytes]);
      },
      sync: () =>
        this.#wait(() => {
          file.syncedBytes = file.bytes.length;
        }),
      close: async () => {},
    };
  }

  async read(name: string): Promise<FileReader> {
    const { bytes } = this.#file(name);
    return {
      sizeBytes: bytes.length,
      read: async (offset, lengthBytes) => bytes.slice(offset, offset + lengthBytes),
      close: async () => {},
    };
  }

  async rename(from: string, to: string): Promise<void> {
    this.#names.set(to, this.#file(from));
    this.#names.delete(from);
  }

  async remove(name: string): Promise<void> {
    this.#names.delete(name);
  }

  #file(name: string): SimulatedFile {
    const file = this.#names.get(name);
    if (file === undefined) throw enoent(name);
    return file;
  }

  #wait(apply: () => void): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#pending.push({ apply, resolve, reject });
      if (this.autoSync) this.complete();
    });
  }
}
