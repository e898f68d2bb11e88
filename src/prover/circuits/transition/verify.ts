/** Verifies a chain of links with the same checks as circuits/transition/TransitionTree.sol. Browser-safe. */
import { parseElement, ZkraftError } from '../../../common/core/index.ts';
import { poseidon2Reference } from '../../bn254/poseidon.ts';
import type { ProofLike, VerificationKeyLike } from '../../claims.ts';
import { checkDepth } from '../../trees/shape.ts';
import { parseLink, signalsOf, type TransitionLink } from './link.ts';

/** Everything that a verifier stores about a tree. The state is plain JSON. */
export interface TransitionState {
  readonly depth: number;
  /** The root, as a decimal or `0x` string. */
  readonly root: string;
  /** Number of leaves, including removed leaves. */
  readonly size: number;
  /** Sequence number that the next link must have. */
  readonly sequence: number;
}

/** A link and its Groth16 proof, in snarkjs's JSON encoding. */
export interface LinkClaim {
  readonly link: TransitionLink;
  readonly proof: ProofLike;
}

/** Returns the state of an empty tree. Throws `invalid_depth` unless the depth is 1 to 32. */
export function emptyTransitionState(depth: number): TransitionState {
  checkDepth(depth);
  let root = 0n;
  for (let level = 0; level < depth; level++) root = poseidon2Reference(root, root);
  return { depth, root: String(root), size: 0, sequence: 0 };
}

/**
 * Verifies a chain of links in order, starting from `state`, and returns the state after the last link.
 *
 * `verifier` is the result of `createVerifier` or `createProver`. `keys` maps each accepted circuit ID to its
 * verification key. Both `keys` and `state` must be trusted: start from `emptyTransitionState`, or from an earlier
 * result. The public signals are derived from each link, so the proof is checked against the published leaves.
 *
 * A proof shows that a change was applied correctly, not that it was authorised, and it does not cover the link's
 * sequence number. Accept links only from a source that is allowed to change the tree.
 *
 * Rejects with `transition_invalid` at the first link that is malformed, does not continue the state or has an invalid
 * proof. The error's `field` starts with `chain[i]`, the position of that link. Rejects with `invalid_request` for a
 * malformed state, and with `vkey_invalid` or `key_refused` for an unusable key.
 */
export async function verifyTransition(
  verifier: { verify(key: VerificationKeyLike, proof: ProofLike, publicSignals: readonly string[]): Promise<boolean> },
  keys: Readonly<Record<string, VerificationKeyLike>>,
  state: TransitionState,
  chain: Iterable<LinkClaim> | AsyncIterable<LinkClaim>,
): Promise<TransitionState> {
  for (const name of ['depth', 'size', 'sequence'] as const) {
    if (Number.isSafeInteger(state?.[name]) && state[name] >= 0) continue;
    const field = `state.${name}`;
    throw new ZkraftError('invalid_request', `${field} must be a non-negative integer`, { field });
  }
  const { depth } = state;
  let { size, sequence } = state;
  let root = parseElement(state.root, 'state.root', 'invalid_request');
  let position = 0;
  for await (const claim of chain) {
    const at = `chain[${position}]`;
    position += 1;
    const invalid = (name: string, problem: string, cause?: unknown): ZkraftError =>
      new ZkraftError('transition_invalid', `${at}.${name} ${problem}`, { field: `${at}.${name}`, cause });
    const link = parseLink(claim?.link, `${at}.link`);
    const { circuitId } = link.circuit;
    const key = keys[circuitId];
    if (link.circuit.depth !== depth) throw invalid('link.circuit_id', `is ${circuitId}, but the depth is ${depth}`);
    if (key === undefined) throw invalid('link.circuit_id', `is ${circuitId}, which has no verification key`);
    if (link.sequence !== sequence) {
      throw invalid('link.sequence', `is ${link.sequence} instead of ${sequence}; apply each link once, in order`);
    }
    if (link.oldRoot !== root) throw invalid('link.old_root', `is not the current root, ${root}`);
    if (link.type === 'append' && link.start !== size) {
      throw invalid('link.start', `is ${link.start}, but the tree has ${size} leaves`);
    }
    const outside = link.type === 'update' ? link.indices.findIndex((index) => index >= size) : -1;
    if (outside >= 0) throw invalid(`link.updates[${outside}].leaf_index`, `is not below the tree's size, ${size}`);

    const isValid = await verifier.verify(key, claim.proof, signalsOf(link)).catch((thrown: unknown) => {
      const { code, message } = ZkraftError.from(thrown);
      throw code === 'proof_malformed' ? invalid('proof', `is malformed: ${message}`, thrown) : thrown;
    });
    if (!isValid) throw invalid('proof', `does not verify for this link with the key of ${circuitId}`);
    root = link.newRoot;
    sequence += link.leaves.length;
    if (link.type === 'append') size += link.leaves.length;
  }
  return { depth, root: String(root), size, sequence };
}
