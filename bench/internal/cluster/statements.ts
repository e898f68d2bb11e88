/**
 * Precomputes one valid proof for each benchmark tree. The root is a public signal and the leaf is not, so one proof is
 * valid for every task on its tree, whichever leaf the task names. The clients submit tasks for these trees, and the
 * workers return the precomputed proofs.
 */
import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { ZkraftError } from '../../../src/common/index.ts';
import {
  createProver,
  loadCircuit,
  merkleCircuitId,
  openDirectoryArtifacts,
  type ProveResult,
  setUpCircuit,
} from '../../../src/prover/internal.ts';
import { DEPTH, LEAVES_PER_TREE } from './tree-shape.ts';

const TREES = 64;

/** A tree and its proof, in a form that can be passed between processes as JSON. */
export interface Statement {
  /** Leaves as decimal strings. */
  readonly leaves: readonly string[];
  /** Root as a decimal string. */
  readonly root: string;
  readonly result: ProveResult;
}

/**
 * Generates one proof per tree, using the keys in `artifactsDir`. Rejects with `bench_failed` if that directory is
 * missing.
 */
export async function proveStatements(artifactsDir: string, signal?: AbortSignal): Promise<Statement[]> {
  if (!existsSync(artifactsDir))
    throw new ZkraftError('bench_failed', `the circuit key directory ${artifactsDir} does not exist`);
  const artifacts = await openDirectoryArtifacts(artifactsDir);
  const circuit = await loadCircuit(artifacts, await setUpCircuit({ circuitId: merkleCircuitId(DEPTH), artifacts }));
  await using prover = await createProver({ backend: 'auto', threads: availableParallelism() });
  return await Promise.all(
    Array.from({ length: TREES }, async (_, tree): Promise<Statement> => {
      const leaves = Array.from({ length: LEAVES_PER_TREE }, (_, i) => BigInt(1 + tree * LEAVES_PER_TREE + i));
      const result = await prover.proveMerkle(
        circuit,
        { leaves, leafIndex: 0, depth: DEPTH, externalHash: 0n },
        signal === undefined ? {} : { signal },
      );
      const [root] = result.publicSignals;
      if (root === undefined) throw new ZkraftError('bench_failed', 'the proof has no root among its public signals');
      return { leaves: leaves.map(String), root, result };
    }),
  );
}
