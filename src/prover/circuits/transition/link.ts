/**
 * A link is one step of a tree transition: the public statement of one append or update proof. This module validates
 * links and derives their public signals and calldata. It is browser-safe. See docs/design/trees.md.
 */
import { keccakOfHex, parseElement, R, selectorOf, toCalldata, ZkraftError } from '../../../common/core/index.ts';
import type { ProofLike } from '../../claims.ts';
import { type TransitionCircuit, transitionCircuit } from './ids.ts';

/** A link as JSON. Field elements are decimal or `0x` strings. */
export type TransitionLink = {
  /** `merkle-append-<depth>-<n>` or `merkle-update-<depth>-<n>`. */
  readonly circuit_id: string;
  /** Number of leaves appended plus number of updates applied before this link, counted from the empty tree. */
  readonly sequence: number;
  readonly old_root: string;
  readonly new_root: string;
} & (
  | {
      readonly type: 'append';
      /** Index of the first appended leaf, which is the size of the tree before this link. */
      readonly start: number;
      readonly leaves: readonly string[];
    }
  | {
      readonly type: 'update';
      /** The updates in order, without padding, so the last two differ. The leaf "0" is a removal. */
      readonly updates: readonly { readonly leaf_index: number; readonly leaf: string }[];
    }
);

/** A validated link. An update sets position `indices[i]` to `leaves[i]`. */
export type ParsedLink = {
  readonly circuit: TransitionCircuit;
  readonly sequence: number;
  readonly oldRoot: bigint;
  readonly newRoot: bigint;
  readonly leaves: readonly bigint[];
} & ({ readonly type: 'append'; readonly start: number } | { readonly type: 'update'; readonly indices: number[] });

/**
 * Validates a link from an untrusted source, and ignores unknown properties. Throws `transition_invalid`, naming a part
 * of `field`, if the link is malformed or does not fit its circuit.
 */
export function parseLink(link: TransitionLink, field = 'link'): ParsedLink {
  const invalid = (name: string, rule: string, remedy?: string): ZkraftError =>
    new ZkraftError('transition_invalid', `${field}.${name} must be ${rule}`, { field: `${field}.${name}`, remedy });
  const element = (text: unknown, name: string): bigint => parseElement(text, `${field}.${name}`, 'transition_invalid');
  const integer = (value: number, name: string, end: number): number => {
    if (Number.isInteger(value) && value >= 0 && value < end) return value;
    throw invalid(name, `an integer from 0 to ${end - 1}`);
  };
  const list = <T>(values: readonly T[], name: string, max: number, reason = ''): T[] => {
    if (Array.isArray(values) && values.length >= 1 && values.length <= max) return Array.from(values);
    throw invalid(name, `an array of 1 to ${max} entries${reason}`);
  };

  if (link?.type !== 'append' && link?.type !== 'update') throw invalid('type', '"append" or "update"');
  const circuit = typeof link.circuit_id === 'string' ? transitionCircuit(link.circuit_id) : undefined;
  if (circuit?.type !== link.type) throw invalid('circuit_id', `a merkle-${link.type}-DEPTH-N circuit`);
  const { depth, capacity } = circuit;
  const common = {
    circuit,
    sequence: integer(link.sequence, 'sequence', Number.MAX_SAFE_INTEGER),
    oldRoot: element(link.old_root, 'old_root'),
    newRoot: element(link.new_root, 'new_root'),
  };
  if (link.type === 'append') {
    const start = integer(link.start, 'start', 2 ** depth);
    const reason = `, because a link cannot cross the end of a subtree of ${capacity} leaves`;
    const leaves = list(link.leaves, 'leaves', capacity - (start % capacity), reason);
    return { ...common, type: 'append', start, leaves: leaves.map((leaf, i) => element(leaf, `leaves[${i}]`)) };
  }
  const updates = list(link.updates, 'updates', capacity);
  const indices = updates.map((update, i) => integer(update?.leaf_index, `updates[${i}].leaf_index`, 2 ** depth));
  const leaves = updates.map((update, i) => element(update.leaf, `updates[${i}].leaf`));
  // A repeated last update has the public signals of the padding, so one proof would fit links of several lengths.
  if (indices.at(-1) === indices.at(-2) && leaves.at(-1) === leaves.at(-2)) {
    throw invalid(`updates[${updates.length - 1}]`, 'different from the previous update', 'start a new link with it');
  }
  return { ...common, type: 'update', indices, leaves };
}

/** Extends a non-empty list to `length` entries by repeating its last entry. */
export const padWithLast = <T>(values: readonly T[], length: number): T[] =>
  Array.from({ length }, (_, i) => values[Math.min(i, values.length - 1)] as T);

/** Encodes each value as a uint256, in hexadecimal. */
const words = (values: readonly (bigint | number)[]): string =>
  values.map((value) => value.toString(16).padStart(64, '0')).join('');

/** Returns the public signals of a validated link as decimal strings, in circuit order. */
export function signalsOf(link: ParsedLink): string[] {
  const { oldRoot, newRoot, leaves } = link;
  if (link.type === 'update') {
    const { capacity } = link.circuit;
    return [oldRoot, newRoot, ...padWithLast(link.indices, capacity), ...padWithLast(leaves, capacity)].map(String);
  }
  const head = [oldRoot, newRoot, link.start, leaves.length];
  const challenge = BigInt(`0x${keccakOfHex(words([...head, ...leaves]))}`) % R;
  const evaluation = leaves.reduce((sum, leaf) => (sum * challenge + leaf) % R, 0n);
  return [...head, challenge, evaluation].map(String);
}

/**
 * Returns all public signals of the link's proof as decimal strings, in circuit order. Throws `transition_invalid` for a
 * malformed link.
 *
 * - Append: `oldRoot, newRoot, start, count, challenge, evaluation`. The challenge is
 *   `keccak256(abi.encodePacked(oldRoot, newRoot, start, count, leaves)) mod r`, and the evaluation is Horner's rule
 *   over the leaves at the challenge, with the first leaf as the highest coefficient.
 * - Update: `oldRoot, newRoot`, n indices and n leaves. A short list repeats its last update.
 */
export const linkPublicSignals = (link: TransitionLink): string[] => signalsOf(parseLink(link));

const APPEND = 'append(uint256,uint256,uint256,uint256,uint256,uint256[],uint256[8])';
const UPDATE = 'update(uint256,uint256,uint256,uint256,uint256[],uint256[],uint256[8])';
/** Size in words of the fixed part of both functions' arguments: six values or array offsets, and the proof. */
const HEAD_WORDS = 6 + 8;

/**
 * Returns the data of the transaction that applies a link to circuits/transition/TransitionTree.sol: the selector of
 * `append` or `update`, and the ABI-encoded arguments. Throws `transition_invalid` or `proof_malformed`.
 */
export function transitionCalldata(link: TransitionLink, proof: ProofLike): `0x${string}` {
  const parsed = parseLink(link);
  const { sequence, circuit, oldRoot, newRoot, leaves } = parsed;
  const head = [sequence, circuit.capacity, oldRoot, newRoot];
  const points = toCalldata(proof, []).flat(2);
  const arrayAt = 32 * HEAD_WORDS;
  const count = leaves.length;
  if (parsed.type === 'append') {
    return `0x${selectorOf(APPEND)}${words([...head, parsed.start, arrayAt, ...points, count, ...leaves])}`;
  }
  const offsets = [arrayAt, arrayAt + 32 * (1 + count)];
  const arrays = [count, ...parsed.indices, count, ...leaves];
  return `0x${selectorOf(UPDATE)}${words([...head, ...offsets, ...points, ...arrays])}`;
}
