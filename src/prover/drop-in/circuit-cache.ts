/** Reuses a loaded circuit for as long as its files are unchanged. */

import { LRUCache } from 'lru-cache';
import { circuitFromFiles } from '../artifacts/index.ts';
import { type BinaryFile, type FileSource, isOnDisk, sharedCopy } from '../formats/binary-file.ts';
import { openFile } from '../node/index.ts';
import type { CircuitArtifacts } from '../types.ts';
import { DEFAULT_CIRCUITS_MAX } from '../types.ts';
import { toFileSource, type ZKArtifact } from './arguments.ts';

interface CircuitFiles {
  readonly zkey: BinaryFile;
  readonly wasm: BinaryFile | undefined;
}

const circuits = new LRUCache<CircuitFiles, Promise<CircuitArtifacts>>({ max: DEFAULT_CIRCUITS_MAX });

/**
 * Returns the circuit for the current contents of the files. Concurrent calls share one load, and a failed load is not
 * cached. The caller must decide whether to accept a key without a phase 2 contribution.
 */
export function cachedCircuit(zkeyFile: ZKArtifact, wasmFile?: ZKArtifact): Promise<CircuitArtifacts> {
  const zkey = openFile(toFileSource(zkeyFile), 'zkey');
  const wasm = wasmFile === undefined ? undefined : openFile(toFileSource(wasmFile), 'wasm');
  const cached = circuits.find((_, files) => isSameFile(files.wasm, wasm) && isSameFile(files.zkey, zkey));
  if (cached) return cached;
  const files = { zkey: snapshot(zkey), wasm: wasm && snapshot(wasm) };
  const circuit = circuitFromFiles({
    zkey: sourceOf(files.zkey),
    wasm: files.wasm && sourceOf(files.wasm),
    allowInsecureKey: true,
  });
  circuits.set(files, circuit);
  circuit.catch(() => circuits.delete(files));
  return circuit;
}

const sourceOf = (file: BinaryFile): FileSource => (isOnDisk(file) ? file.path : file);

/**
 * Copies an in-memory file, because the caller may modify it later. The copy is in shared memory, so that the proving
 * threads can read it.
 */
const snapshot = (file: BinaryFile): BinaryFile => (isOnDisk(file) ? file : sharedCopy(file));

function isSameFile(a: BinaryFile | undefined, b: BinaryFile | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  if (isOnDisk(a)) return isOnDisk(b) && a.path === b.path && a.version === b.version;
  return !isOnDisk(b) && Buffer.compare(a, b) === 0;
}
