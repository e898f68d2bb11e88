/** The calls that a proving thread serves with every backend: warming up and verifying. */
import type { VerificationKey } from '../formats/index.ts';
import type { ProofClaim, UncheckedClaim } from '../types.ts';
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

export const commonCalls = (verifier: ThreadVerifier, witnesses: WitnessProvider) => ({
  async warm({ verificationKey, circuit }: WarmTarget) {
    await verifier.warm(verificationKey);
    if (circuit) await witnesses.warm(circuit);
  },

  verify: (call: WithKey & UncheckedClaim) => verifier.verify(call.verificationKey, call.proof, call.publicSignals),

  /** Returns the items that failed verification, with serialized errors. */
  async 'verify-batch'({ verificationKey, items }: WithKey & { readonly items: readonly UncheckedClaim[] }) {
    const bad = await verifier.verifyBatch(verificationKey, items);
    return bad.map(({ index, confirmed, error }) => ({ index, confirmed, error: error?.toJSON() }));
  },

  'self-check': (call: WithKey & ProofClaim & { readonly circuitId: string }, onStage: OnStage) =>
    selfCheck(verifier, call, call, onStage),
});

export type CommonCalls = ReturnType<typeof commonCalls>;
