/**
 * Precomputes one real proof per Merkle tree, and builds any number of distinct tasks that these proofs satisfy.
 *
 * The leaf index is private, so one proof satisfies a task for any leaf of the same tree. Tasks with different owners
 * or leaf indices are not deduplicated, so varying these two fields gives distinct tasks without more proofs.
 */
import { randomUUID } from 'node:crypto';
import { toBytesBE } from '../../src/common/index.ts';
import { contentHash } from '../../src/gateway/tasks/submission.ts';
import {
  type ArtifactStore,
  createProver,
  loadCircuit,
  MerkleTree,
  merkleCircuitId,
  proofToBytes,
  setUpCircuit,
} from '../../src/prover/index.ts';
import type { NewTask } from '../../src/store/index.ts';
import { merkleTask } from '../../src/tasks/index.ts';

const DEPTH = 4;
export const LEAVES_PER_TREE = 2 ** DEPTH;
const EXTERNAL_HASH = 0n;
const LANES = 2;

/** A tree with a valid membership proof. */
export interface Statement {
  readonly tree: MerkleTree;
  readonly root: Uint8Array;
  /** The proof in its 256-byte wire format. */
  readonly proof: Uint8Array;
  readonly publicSignals: Uint8Array[];
}

export interface Statements {
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly all: readonly Statement[];
}

/**
 * Generates keys for the Merkle circuit, registers the circuit in `artifacts`, and computes one membership proof per
 * tree. `trees` is the number of trees.
 */
export async function proveStatements(artifacts: ArtifactStore, trees: number): Promise<Statements> {
  const circuit = await loadCircuit(artifacts, await setUpCircuit({ circuitId: merkleCircuitId(DEPTH), artifacts }));
  const prover = await createProver({ backend: 'wasm', threads: LANES });
  const all: Statement[] = [];
  const lane = async (first: number): Promise<void> => {
    for (let tree = first; tree < trees; tree += LANES) {
      const leaves = Array.from({ length: LEAVES_PER_TREE }, (_, i) => BigInt(1 + tree * LEAVES_PER_TREE + i));
      const statement = { leaves, leafIndex: 0, depth: DEPTH, externalHash: EXTERNAL_HASH };
      const { proof, publicSignals } = await prover.proveMerkle(circuit, statement);
      const signals = publicSignals.map((signal) => toBytesBE(BigInt(signal)));
      const [root] = signals;
      if (root === undefined) throw new Error('the proof has no public signals');
      all[tree] = {
        tree: await MerkleTree.build({ leaves, depth: DEPTH, threads: 0 }),
        root,
        proof: proofToBytes(proof),
        publicSignals: signals,
      };
    }
  };
  try {
    await Promise.all(Array.from({ length: LANES }, (_, first) => lane(first)));
    return { circuitId: circuit.circuitId, circuitDigest: circuit.digest, all };
  } finally {
    await prover.close();
  }
}

/**
 * Builds task number `n` as the gateway would. As `n` increases, the leaf index changes fastest, then the tree, then
 * the owner.
 */
export function nthTask(statements: Statements, n: number, priority: number): NewTask {
  const { circuitId, circuitDigest, all } = statements;
  const statement = all[Math.floor(n / LEAVES_PER_TREE) % all.length];
  if (statement === undefined) throw new Error('at least one statement is required');
  const leafIndex = n % LEAVES_PER_TREE;
  const content = merkleTask(statement.tree.path(leafIndex), EXTERNAL_HASH);
  return {
    owner: `owner-${Math.floor(n / (LEAVES_PER_TREE * all.length))}`,
    contentHash: contentHash({
      circuit: { circuitId, digest: circuitDigest },
      content: { kind: 'task', task: content },
    }),
    circuitId,
    circuitDigest,
    ...content,
    group: content.payload.root,
    priority,
    requestId: randomUUID(),
    fresh: false,
  };
}
