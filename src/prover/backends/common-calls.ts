/** The calls that a proving thread serves with every backend: warming up and verifying. */
import { type ErrorJson, unpackElements } from '../../common/core/index.ts';
import { verifyGroth16Reference } from '../bn254/index.ts';
import {
  parseProof,
  parsePublicSignals,
  parseVerificationKey,
  readProofCoordinates,
  type VerificationKey,
} from '../formats/index.ts';
import type { BadProof, PackedClaim, ProofClaim, UncheckedClaim } from '../types.ts';
import type { WitnessProvider } from '../witness/provider.ts';
import { type OnStage, selfCheck, type ThreadVerifier } from './proof-steps.ts';
import type { SharedCircuit } from './shared-circuits.ts';

/** A circuit to prove with, or only a key to verify with. */
export interface WarmTarget {
  readonly verificationKey: VerificationKey;
  readonly circuit?: SharedCircuit;
}

export interface WithKey {
  readonly verificationKey: VerificationKey;
}

export interface BatchCall<Item> extends WithKey {
  readonly items: readonly Item[];
}

/** Keeps the numbers as BigInts, which every verifier accepts, to save a conversion to decimal and back. */
function unpack({ proof, publicSignals }: PackedClaim): UncheckedClaim {
  const [ax, ay, bx0, bx1, by0, by1, cx, cy] = readProofCoordinates(Buffer.from(proof, 'base64'));
  const b = [
    [bx0, bx1],
    [by0, by1],
  ];
  return {
    proof: { pi_a: [ax, ay], pi_b: b, pi_c: [cx, cy] },
    publicSignals: unpackElements(Buffer.from(publicSignals, 'base64'), 'publicSignals'),
  };
}

/** Maximum number of rechecks per call, which limits the CPU time that invalid proofs can consume. */
export const RECHECKS_MAX = 4;

/**
 * Returns the rejected items, except those that the BigInt verifier accepts. Malformed items are not rechecked. Of the
 * others, those after the first RECHECKS_MAX are returned as unconfirmed.
 */
function recheck({ verificationKey, items }: BatchCall<UncheckedClaim>, rejected: readonly BadProof[]): BadProof[] {
  let rechecks = 0;
  const bad: BadProof[] = [];
  for (const item of rejected) {
    const isMalformed = item.error !== undefined;
    if (isMalformed) {
      bad.push(item);
    } else if (rechecks >= RECHECKS_MAX) {
      bad.push({ index: item.index, confirmed: false });
    } else {
      rechecks += 1;
      const { proof, publicSignals } = items[item.index] as UncheckedClaim;
      const key = parseVerificationKey(verificationKey);
      const isValid = verifyGroth16Reference(key, parseProof(proof), parsePublicSignals(publicSignals, key.nPublic));
      if (!isValid) bad.push(item);
    }
  }
  return bad;
}

/** A `BadProof` that can be sent between threads. */
export interface BadProofJson extends Omit<BadProof, 'error'> {
  readonly error: ErrorJson | undefined;
}

const serialize = ({ index, confirmed, error }: BadProof): BadProofJson => ({
  index,
  confirmed,
  error: error?.toJSON(),
});

/** Returns the handlers, each named after the `kind` of its call. */
export const commonCalls = (verifier: ThreadVerifier, witnesses: WitnessProvider) => ({
  async warm({ verificationKey, circuit }: WarmTarget) {
    await verifier.warm(verificationKey);
    if (circuit) await witnesses.warm(circuit);
  },

  verify: (call: WithKey & UncheckedClaim) => verifier.verify(call.verificationKey, call.proof, call.publicSignals),

  /** Returns the items that failed verification. */
  'verify-batch': async (call: BatchCall<UncheckedClaim>) =>
    (await verifier.verifyBatch(call.verificationKey, call.items)).map(serialize),

  /**
   * Like `verify-batch`, but decodes the items first, and rechecks those that failed. The result returns to
   * `PooledProver.verifyPacked` in src/prover/prover.ts.
   */
  async 'verify-packed'({ verificationKey, items: packed }: BatchCall<PackedClaim>) {
    const items = packed.map(unpack);
    const rejected = await verifier.verifyBatch(verificationKey, items);
    return recheck({ verificationKey, items }, rejected).map(serialize);
  },

  'self-check': (call: WithKey & ProofClaim & { readonly circuitId: string }, onStage: OnStage) =>
    selfCheck(verifier, call, call, onStage),
});

export type CommonCalls = ReturnType<typeof commonCalls>;
