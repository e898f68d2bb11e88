/**
 * The interface of circuits/merkle/merkle-inclusion.circom: circuit IDs, depth selection, inputs and wire positions.
 */

import { ZkraftError } from '../../../common/core/index.ts';
import { indexBits } from '../../trees/path.ts';
import { checkDepth, MERKLE_DEPTH_MAX } from '../../trees/shape.ts';
import type { CircuitInput, MerklePath } from '../../types.ts';
import { DEFAULT_DEPTH } from '../../types.ts';
import { readSignals } from '../../witness/input.ts';
import { type CircuitIds, parseCircuitId } from '../ids.ts';

export const MERKLE_IDS: CircuitIds<'depth'> = {
  type: 'merkle',
  parameters: ['depth'],
  limits: `DEPTH from 1 to ${MERKLE_DEPTH_MAX}`,
  accepts: ({ depth }) => depth <= MERKLE_DEPTH_MAX,
};

/** Names of the public signals of the inclusion circuit, in circuit order. */
export const MERKLE_PUBLIC_SIGNALS: readonly string[] = ['root', 'externalHash'];

/** Returns `merkle-<depth>`. Throws `invalid_depth` unless the depth is 1 to 32. */
export function merkleCircuitId(depth: number): string {
  checkDepth(depth);
  return `merkle-${depth}`;
}

/** Returns the depth in `merkle-<depth>`, or undefined for any other ID. */
export function merkleCircuitDepth(circuitId: string): number | undefined {
  return parseCircuitId(MERKLE_IDS, circuitId)?.depth;
}

export interface MerkleWitnessParts {
  readonly leaf: bigint;
  readonly leafIndex: number;
  readonly externalHash: bigint;
  readonly path: Pick<MerklePath, 'root' | 'siblings'>;
}

/** Builds the input for the Merkle circuit of depth `path.siblings.length`. */
export function merkleInput({ leaf, leafIndex, externalHash, path }: MerkleWitnessParts): CircuitInput {
  return {
    root: path.root.toString(),
    externalHash: externalHash.toString(),
    leaf: leaf.toString(),
    siblings: path.siblings.map(String),
    pathBits: indexBits(leafIndex, path.siblings.length).map(String),
  };
}

export interface MerkleWires {
  readonly root: number;
  readonly externalHash: number;
  readonly leaf: number;
  readonly siblings: readonly number[];
  readonly pathBits: readonly number[];
}

/**
 * Returns the wire indices of the inputs. In circom's wire order, the constant 1 comes first, then the public inputs,
 * then the private inputs.
 */
export function merkleWires(depth: number): MerkleWires {
  checkDepth(depth);
  const run = (first: number): number[] => Array.from({ length: depth }, (_, level) => first + level);
  return { root: 1, externalHash: 2, leaf: 3, siblings: run(4), pathBits: run(4 + depth) };
}

/** Returns a `wrong_path` error if the failed constraint is the check of the Merkle root, otherwise undefined. */
export function explainMerkleFailure(failed: { readonly template: string }): ZkraftError | undefined {
  if (failed.template !== 'TopIsRoot') return undefined;
  return new ZkraftError('wrong_path', 'the leaf and its path do not lead to the root', {
    field: 'root',
    remedy: 'check that the leaves, the leaf index and the root belong to the same tree',
  });
}

/** Standard depths in ascending order. Choosing from this list limits the number of keys that a network needs. */
export const STANDARD_DEPTHS: readonly number[] = [8, 16, 20, 32];

/**
 * Chooses a tree depth: `requested` if given, otherwise `defaultDepth` if the leaves fit, otherwise the smallest
 * standard depth that holds all leaves. Throws `invalid_depth` if the depth is outside 1 to 32 or too small for
 * `leafCount`.
 */
export function depthFor(leafCount: number, requested?: number, defaultDepth: number = DEFAULT_DEPTH): number {
  const fits = (depth: number): boolean => leafCount <= 2 ** depth;
  if (requested !== undefined) {
    checkDepth(requested);
    if (fits(requested)) return requested;
    throw new ZkraftError(
      'invalid_depth',
      `a tree of depth ${requested} holds at most ${2 ** requested} leaves, but ${leafCount} were given`,
      { field: 'depth', remedy: 'omit the depth or increase it' },
    );
  }
  checkDepth(defaultDepth);
  const depth = [defaultDepth, ...STANDARD_DEPTHS].find(fits);
  if (depth === undefined) {
    throw new ZkraftError(
      'invalid_depth',
      `${leafCount} leaves exceed the capacity of the deepest supported tree (depth 32)`,
      {
        field: 'depth',
      },
    );
  }
  return depth;
}

export interface MerkleInputs {
  readonly root: bigint;
  readonly externalHash: bigint;
  readonly leaf: bigint;
  /** Sibling nodes from the leaf level up. */
  readonly siblings: readonly bigint[];
  /** Bits of the leaf index, least significant first. */
  readonly pathBits: readonly bigint[];
}

const INPUT_NAMES = ['root', 'externalHash', 'leaf', 'siblings', 'pathBits'] as const;

/**
 * Parses the Merkle circuit's input. The input must have exactly the signals in `INPUT_NAMES`, with canonical field
 * elements as values, and `siblings` and `pathBits` must be flat arrays of length `depth`. Returns undefined for any
 * other input, in which case the caller passes the input to circom's witness calculator instead.
 */
export function readMerkleInputs(input: CircuitInput, depth: number): MerkleInputs | undefined {
  try {
    const signals = readSignals(input);
    if (signals.size !== INPUT_NAMES.length) return undefined;
    const array = (name: string, length = depth): bigint[] => {
      const values = signals.get(name);
      if (values?.length !== length) throw new ZkraftError('invalid_input', name);
      return values;
    };
    const scalar = (name: string): bigint => array(name, 1)[0] as bigint;
    return {
      root: scalar('root'),
      externalHash: scalar('externalHash'),
      leaf: scalar('leaf'),
      siblings: array('siblings'),
      pathBits: array('pathBits'),
    };
  } catch (error) {
    if (error instanceof ZkraftError) return undefined;
    throw error;
  }
}
