/**
 * A temporary file, in /dev/shm where available, for passing tree nodes to and from the GPU process. Passing the nodes
 * through Node.js IPC is about ten times slower.
 *
 * For a batch of n leaves, the file holds 2n nodes of 32 bytes: the leaves, then the higher levels in ascending order.
 */
import { existsSync, readdirSync, readSync, rmSync, statSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { TemporaryFile } from '../../../../common/node/index.ts';
import { WORDS_BYTES } from '../../../kernels/index.ts';

const IN_MEMORY = '/dev/shm';
const PREFIX = 'zkraft-tree-';
/** Time since the last write after which an exchange file is assumed to be left over from a killed process. */
const STALE_AFTER_MS = 3_600_000;

/** Returns the offset, in nodes, of the tree level at `height` for a batch of `count` leaves. */
export const levelAt = (count: number, height: number): number => 2 * count - (2 * count) / 2 ** height;

export class ExchangeFile extends TemporaryFile {
  /** Creates the file. Throws file system errors unchanged. */
  constructor() {
    const directory = existsSync(IN_MEMORY) ? IN_MEMORY : tmpdir();
    removeStaleFiles(directory);
    super(directory, PREFIX);
  }

  /** Writes `nodes` to the file at offset `at`, which is counted in 32-byte nodes. */
  write(nodes: Uint8Array, at: number): void {
    writeNodes(this.descriptor, nodes, at);
  }

  read(nodes: Uint8Array, at: number): void {
    readNodes(this.descriptor, nodes, at);
  }
}

function removeStaleFiles(directory: string): void {
  for (const name of readdirSync(directory)) {
    if (!name.startsWith(PREFIX)) continue;
    const path = join(directory, name);
    try {
      const changedMs = statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? Date.now();
      if (Date.now() - changedMs > STALE_AFTER_MS) rmSync(path, { force: true });
    } catch {
      // Skip a file that cannot be removed, for example because it belongs to another user.
    }
  }
}

/** Fills `nodes` from the file, starting at offset `at` (in 32-byte nodes). Throws if the file is too short. */
export function readNodes(descriptor: number, nodes: Uint8Array, at: number): void {
  for (let done = 0; done < nodes.length; ) {
    const bytes = readSync(descriptor, nodes, done, nodes.length - done, at * WORDS_BYTES + done);
    if (bytes === 0) throw new Error('the file used to exchange Merkle tree nodes with the GPU process is truncated');
    done += bytes;
  }
}

export function writeNodes(descriptor: number, nodes: Uint8Array, at: number): void {
  for (let done = 0; done < nodes.length; ) {
    done += writeSync(descriptor, nodes, done, nodes.length - done, at * WORDS_BYTES + done);
  }
}
