/** Prepares the tasks that `zkraft bench worker` proves. */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { serialize } from 'node:v8';
import type { MerklePath } from '../../src/common/index.ts';
import {
  loadCircuit,
  MerkleTree,
  openDirectoryArtifacts,
  setUpCircuit,
  type WitnessLimits,
  witnessBytesMax,
} from '../../src/prover/internal.ts';
import { WitnessCalculator } from '../../src/prover/witness/index.ts';
import { element } from '../circuits/fixtures.ts';
import { prepareCircuit, type SelectedCircuit } from '../circuits/selection.ts';
import type { CircuitIdentity, Params } from '../harness/report.ts';

/** The paths of the leaves that Merkle tasks prove, by the order of those leaves. */
export type LeafPaths = Readonly<Record<'random' | 'adjacent', readonly MerklePath[]>>;

/** The tasks of one circuit, in a form that can be sent to a prover's process. */
export type Tasks = { readonly verificationKey: string } & (
  | {
      readonly kind: 'merkle';
      readonly circuitId: string;
      readonly artifactsDir: string;
      /** A file with `LeafPaths`, in V8's serialization format. */
      readonly leafPaths: string;
    }
  | {
      readonly kind: 'registered';
      readonly zkey: string;
      readonly wasm: string;
      readonly input: string;
      readonly witnessLimits: WitnessLimits | undefined;
    }
);

export interface PreparedTasks {
  readonly tasks: Tasks;
  readonly workloads: readonly string[];
  readonly facts: Params & { readonly circuit: string };
  readonly identity: CircuitIdentity;
}

/** Proofs share the levels that their paths have in common, so a small tree would make random leaves too cheap. */
const LEAVES = 2 ** 16;
/** The size of a job's batch. The tasks repeat these paths with new external hashes. */
const PATHS = 500;
/** The length of the deadline does not affect the cost of enforcing it. */
const WITNESS_TIMEOUT_MS = 10 * 60_000;

export async function prepareTasks(circuit: SelectedCircuit): Promise<PreparedTasks> {
  const depth = typeof circuit.source === 'string' && /^merkle-(\d+)$/.exec(circuit.source)?.[1];
  return await (depth ? merkleTasks(Number(depth), circuit) : registeredTasks(circuit));
}

async function merkleTasks(depth: number, { name, cacheDir, part }: SelectedCircuit): Promise<PreparedTasks> {
  const { signal, workDir, onProgress } = part;
  const artifactsDir = join(cacheDir, 'artifacts');
  const artifacts = await openDirectoryArtifacts(artifactsDir);
  const onKeyProgress = (): void => onProgress(0, 'generating the keys');
  const pinned = await setUpCircuit({ circuitId: name, artifacts, signal, onProgress: onKeyProgress });
  const verificationKey = join(workDir, 'verification_key.json');
  await writeFile(verificationKey, JSON.stringify((await loadCircuit(artifacts, pinned, { signal })).verificationKey));

  onProgress(0, 'building the tree');
  const leaves = Array.from({ length: Math.min(LEAVES, 2 ** depth) }, (_, i) => element(`leaf ${i}`));
  const tree = await MerkleTree.build({ depth, leaves, signal });
  // Ascending order shares as much work as the order that the gateway chooses for a batch.
  const pathsOf = (indexOf: (i: number) => number): MerklePath[] =>
    Array.from(Uint32Array.from({ length: PATHS }, (_, i) => indexOf(i) % leaves.length).sort(), (index) =>
      tree.path(index),
    );
  const leafPaths = join(workDir, 'leaf-paths');
  const random = pathsOf((i) => Number(element(`index ${i}`) % BigInt(LEAVES)));
  await writeFile(leafPaths, serialize({ random, adjacent: pathsOf((i) => i) } satisfies LeafPaths));
  const {
    constraints,
    files: { zkey, wasm },
  } = pinned.manifest;
  return {
    tasks: { kind: 'merkle', circuitId: name, artifactsDir, leafPaths, verificationKey },
    workloads: ['random leaves', 'adjacent leaves'],
    facts: { circuit: name, leaves: leaves.length },
    identity: { name, constraints, zkey_bytes: zkey.bytes, zkey_sha256: zkey.digest, wasm_sha256: wasm?.digest },
  };
}

/** The calculator gets the limits that it would have if the circuit were registered with this input as its sample. */
async function registeredTasks(circuit: SelectedCircuit): Promise<PreparedTasks> {
  const { paths, facts, identity } = await prepareCircuit(circuit);
  const wasm = await readFile(paths.wasm);
  const calculator = new WitnessCalculator(wasm, undefined, {
    rewrite: circuit.part.config.get('zkp.rewrite_calculators'),
  });
  calculator.run(JSON.parse(await readFile(paths.input, 'utf8')));
  const cost = { witnessBytes: calculator.memoryBytes, measured: true };
  const memoryBytes = witnessBytesMax({ circuitType: 'custom', files: { wasm } }, cost);
  const witnessLimits = memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: WITNESS_TIMEOUT_MS };
  return { tasks: { kind: 'registered', ...paths, witnessLimits }, workloads: ['tasks'], facts, identity };
}
