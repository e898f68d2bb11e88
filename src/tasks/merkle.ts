/**
 * The `merkle` task kind: a proof that some leaf belongs to the tree with a given root.
 *
 * The private input is a sequence of 32-byte big-endian elements: the leaf index, the leaf, and the siblings from the
 * leaf level up. The length of the input therefore reveals only the tree depth.
 */
import { ELEMENT_BYTES, fromBytesBE, packElements, R, unpackElements, ZkraftError } from '../common/index.ts';
import { merkleCircuitDepth } from '../prover/internal.ts';
import type { MerklePath, PathStatement } from '../prover/types.ts';
import { checkedTaskFault } from './faults.ts';
import type { TaskContent, TaskOperations } from './operations.ts';

/** The public part of a Merkle task. `root` and `externalHash` are field elements in canonical decimal form. */
export interface MerklePayload {
  readonly kind: 'merkle';
  readonly root: string;
  readonly externalHash: string;
}

export interface MerkleDescription {
  readonly circuit_type: 'merkle';
  /** The root in decimal. */
  readonly merkle_root: string;
  /** The external hash in decimal. */
  readonly external_hash: string;
  readonly leaf_index?: number;
}

/** Builds the payload and input of a Merkle task. The caller must have checked that the path leads to `path.root`. */
export function merkleTask(path: MerklePath, externalHash: bigint): TaskContent<MerklePayload> {
  return {
    payload: { kind: 'merkle', root: path.root.toString(), externalHash: externalHash.toString() },
    input: packElements([BigInt(path.leafIndex), path.leaf, ...path.siblings]),
  };
}

/** Decodes a task that `merkleTask` built. Throws `invalid_input` if the input is malformed. */
export function readMerkleTask(task: TaskContent<MerklePayload>): PathStatement {
  const [index, leaf, ...siblings] = readElements(task.input);
  if (index === undefined || leaf === undefined) throw invalidInput('must start with a leaf index and a leaf');
  const isInTree = index >> BigInt(siblings.length) === 0n;
  if (!isInTree) throw invalidInput(`must have a leaf index below 2^${siblings.length}`);
  const { root, externalHash } = task.payload;
  return { path: { root: BigInt(root), leaf, leafIndex: Number(index), siblings }, externalHash: BigInt(externalHash) };
}

function readElements(input: Uint8Array): readonly bigint[] {
  try {
    return unpackElements(input, 'input');
  } catch {
    throw invalidInput(`must consist of ${ELEMENT_BYTES}-byte field elements`);
  }
}

const invalidInput = (rule: string): ZkraftError =>
  new ZkraftError('invalid_input', `the input of a Merkle task ${rule}`, { field: 'input' });

const R_DECIMAL = R.toString();

/** Canonical decimals of equal length compare as their strings do. */
const isElement = (value: unknown): boolean =>
  typeof value === 'string' &&
  /^(?:0|[1-9]\d{0,76})$/.test(value) &&
  (value.length < R_DECIMAL.length || value < R_DECIMAL);

export const merkleOperations: TaskOperations<MerklePayload, MerkleDescription> = {
  isPayload: (fields) => Object.keys(fields).length === 3 && isElement(fields.root) && isElement(fields.externalHash),

  checkInput(task, circuitId) {
    const depth = readMerkleTask(task).path.siblings.length;
    if (depth !== merkleCircuitDepth(circuitId)) {
      throw invalidInput(`has ${depth} siblings, but the task's circuit is not the Merkle circuit of depth ${depth}`);
    }
  },

  matchesSignals: ({ root, externalHash }, signals, names) =>
    signals.length === names.length &&
    names.every((name, i) => {
      if (name === 'root') return signals[i] === BigInt(root);
      if (name === 'externalHash' || name === 'external_hash') return signals[i] === BigInt(externalHash);
      throw new ZkraftError(
        'circuit_unavailable',
        `the circuit has the unsupported public signal "${name}"; expected root or externalHash`,
      );
    }),

  // The gateway stores only paths that lead to their root, so every Merkle task is provable. A worker that reports
  // otherwise is faulty or malicious, and another worker may succeed.
  faultOf: checkedTaskFault,

  async *prove(tasks, { prover, circuit, signal, owner, onItemStart }) {
    const paths = tasks.map(readMerkleTask);
    const only = paths.length === 1 ? paths[0] : undefined;
    const onStage = () => onItemStart?.(0);
    if (only === undefined) {
      yield* prover.proveMerkleBatch(circuit, { paths }, { signal, owner, onItemStart });
      return;
    }
    // Unlike a batch item, a single proof can be split across idle threads.
    const result = await prover.proveMerkle(circuit, only, { signal, owner, onStage });
    yield { position: 0, result };
  },

  remainderBytes: ELEMENT_BYTES,

  describe: (payload, input) => ({
    circuit_type: 'merkle',
    merkle_root: payload.root,
    external_hash: payload.externalHash,
    ...(input === undefined ? {} : { leaf_index: Number(fromBytesBE(input.subarray(0, ELEMENT_BYTES))) }),
  }),
};
