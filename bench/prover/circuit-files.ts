/**
 * Writes a Merkle circuit, its keys and sample inputs to a temporary directory for the contender processes.
 *
 * The parent process validates the keys once. Consecutive inputs prove different leaves of one small tree, so a
 * contender cannot reuse the previous result.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { merkleInput } from '../../src/prover/circuits/merkle/index.ts';
import {
  type CircuitArtifacts,
  type CircuitInput,
  createProver,
  loadCircuit,
  MerkleTree,
  openDirectoryArtifacts,
  type ProofClaim,
  setUpCircuit,
  type VerificationKey,
  type WireMap,
} from '../../src/prover/internal.ts';
import type { BenchContext } from '../harness/benchmark.ts';

/** Maximum number of leaves, and therefore of distinct inputs. */
const LEAVES_MAX = 32;

const ZKEY = 'circuit.zkey';
const WASM = 'circuit.wasm';
const METADATA = 'circuit.json';
const PROOFS_FILE = 'proofs.json';

interface CircuitMetadata {
  readonly digest: string;
  readonly circuitId: string;
  readonly verificationKey: VerificationKey;
  /**
   * The circuit's `WireMap`, with its typed arrays converted to plain arrays so that it can be stored as JSON.
   */
  readonly wireMap?: {
    readonly depth: number;
    readonly sources: readonly number[];
    readonly packs: readonly number[];
  };
  readonly inputs: readonly CircuitInput[];
}

/**
 * Writes the circuit files, generating keys if necessary. Passes on the errors of `setUpCircuit` and
 * `loadCircuit`.
 */
export async function prepareCircuitFiles(
  { id: circuitId, depth }: { readonly id: string; readonly depth: number },
  { dataDir, workDir: directory, signal, onProgress }: BenchContext,
): Promise<void> {
  const artifacts = await openDirectoryArtifacts(join(dataDir, 'artifacts'));
  const pinned = await setUpCircuit({
    circuitId,
    artifacts,
    signal,
    onProgress: (_, fraction) => onProgress(fraction, `generating the keys of ${circuitId}`),
  });
  const circuit = await loadCircuit(artifacts, pinned, { signal });
  const metadata: CircuitMetadata = {
    digest: circuit.digest,
    circuitId: circuit.circuitId,
    verificationKey: circuit.verificationKey,
    ...(circuit.wireMap ? { wireMap: asLists(circuit.wireMap) } : {}),
    inputs: await inputsOf(depth),
  };
  await writeFile(zkeyPath(directory), await artifacts.blobs.get(pinned.manifest.files.zkey.digest));
  await writeFile(join(directory, WASM), circuit.wasm as Uint8Array);
  await writeFile(join(directory, METADATA), JSON.stringify(metadata));
}

const asLists = ({ depth, sources, packs }: WireMap): NonNullable<CircuitMetadata['wireMap']> => ({
  depth,
  sources: [...sources],
  packs: [...packs],
});

const fromLists = ({ depth, sources, packs }: NonNullable<CircuitMetadata['wireMap']>): WireMap => ({
  depth,
  sources: Uint32Array.from(sources),
  packs: Uint32Array.from(packs),
});

async function inputsOf(depth: number): Promise<CircuitInput[]> {
  const leaves = Array.from({ length: Math.min(LEAVES_MAX, 2 ** depth) }, (_, i) => BigInt(i + 1) ** 40n);
  const tree = await MerkleTree.build({ depth, leaves, threads: 0 });
  return leaves.map((leaf, leafIndex) =>
    merkleInput({ leaf, leafIndex, externalHash: 0n, path: tree.path(leafIndex) }),
  );
}

/** Number of pregenerated proofs. Proofs are randomized, so they are distinct even when inputs repeat. */
export const PROOFS = 64;

/** Adds `PROOFS` proofs to a directory written by `prepareCircuitFiles`. */
export async function prepareProofs(directory: string): Promise<void> {
  const { circuit, inputFor } = await readCircuitFiles(directory);
  const prover = await createProver();
  try {
    const runs = Array.from({ length: PROOFS }, (_, i) => prover.prove(circuit, inputFor(i)));
    const proofs = (await Promise.all(runs)).map(({ proof, publicSignals }): ProofClaim => ({ proof, publicSignals }));
    await writeFile(join(directory, PROOFS_FILE), JSON.stringify(proofs));
  } finally {
    await prover.close();
  }
}

/** Reads the circuit's verification key and the proofs that `prepareProofs` wrote. */
export async function readProofs(
  directory: string,
): Promise<{ readonly verificationKey: VerificationKey; readonly proofs: readonly ProofClaim[] }> {
  const [metadata, proofs] = await Promise.all(
    [METADATA, PROOFS_FILE].map((name) => readFile(join(directory, name), 'utf8')),
  );
  return {
    verificationKey: (JSON.parse(metadata ?? '') as CircuitMetadata).verificationKey,
    proofs: JSON.parse(proofs ?? '') as readonly ProofClaim[],
  };
}

const zkeyPath = (directory: string): string => join(directory, ZKEY);

export async function readZkey(directory: string): Promise<Uint8Array> {
  return new Uint8Array(await readFile(zkeyPath(directory)));
}

export interface BenchCircuit {
  readonly circuit: CircuitArtifacts & { readonly wasm: Uint8Array };
  /** Returns the input for a run, cycling through the stored inputs. */
  inputFor(run: number): CircuitInput;
}

/** Reads a directory written by `prepareCircuitFiles`. */
export async function readCircuitFiles(directory: string): Promise<BenchCircuit> {
  const { inputs, wireMap, ...metadata } = JSON.parse(
    await readFile(join(directory, METADATA), 'utf8'),
  ) as CircuitMetadata;
  const wasm = new Uint8Array(await readFile(join(directory, WASM)));
  return {
    circuit: {
      ...metadata,
      zkey: await readZkey(directory),
      wasm,
      ...(wireMap ? { wireMap: fromLists(wireMap) } : {}),
    },
    inputFor: (run) => inputs[run % inputs.length] as CircuitInput,
  };
}
