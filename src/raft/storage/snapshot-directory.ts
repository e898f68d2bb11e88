/** The file operations that the snapshot store needs, and their implementation on the local file system. */
import { type FileHandle, mkdir, open, readdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDir } from './durable-files.ts';

export interface FileWriter {
  append(bytes: Uint8Array): Promise<void>;
  sync(): Promise<void>;
  close(): Promise<void>;
}

export interface FileReader {
  readonly sizeBytes: number;
  /** Reads a byte range. Returns fewer bytes than requested only at the end of the file. */
  read(offset: number, lengthBytes: number): Promise<Uint8Array>;
  close(): Promise<void>;
}

export interface SnapshotDirectory {
  /** Directory path, for error messages. */
  readonly location: string;
  /** Creates the directory if it does not exist. */
  open(): Promise<void>;
  list(): Promise<string[]>;
  create(name: string): Promise<FileWriter>;
  read(name: string): Promise<FileReader>;
  rename(from: string, to: string): Promise<void>;
  remove(name: string): Promise<void>;
  /** Makes renames and removals durable. */
  sync(): Promise<void>;
}

export class FileSnapshotDirectory implements SnapshotDirectory {
  readonly location: string;

  constructor(dir: string) {
    this.location = dir;
  }

  async open(): Promise<void> {
    await mkdir(this.location, { recursive: true, mode: 0o700 });
  }

  list(): Promise<string[]> {
    return readdir(this.location);
  }

  async create(name: string): Promise<FileWriter> {
    const file = await open(join(this.location, name), 'wx', 0o600);
    return {
      append: (bytes) => file.appendFile(bytes),
      sync: () => file.sync(),
      close: () => file.close(),
    };
  }

  async read(name: string): Promise<FileReader> {
    const file = await open(join(this.location, name), 'r');
    const { size } = await file.stat();
    return {
      sizeBytes: size,
      read: (offset, lengthBytes) => readFully(file, offset, Math.min(lengthBytes, Math.max(0, size - offset))),
      close: () => file.close(),
    };
  }

  rename(from: string, to: string): Promise<void> {
    return rename(join(this.location, from), join(this.location, to));
  }

  remove(name: string): Promise<void> {
    return rm(join(this.location, name), { force: true });
  }

  sync(): Promise<void> {
    return syncDir(this.location);
  }
}

/** Reads repeatedly until `lengthBytes` bytes have been read or the file ends. */
async function readFully(file: FileHandle, offset: number, lengthBytes: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(lengthBytes);
  let filled = 0;
  while (filled < lengthBytes) {
    const { bytesRead } = await file.read(bytes, filled, lengthBytes - filled, offset + filled);
    if (bytesRead === 0) break;
    filled += bytesRead;
  }
  return bytes.subarray(0, filled);
}
