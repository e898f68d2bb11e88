/** Invalid proofs and public signals that a coordinator must reject. Most cases are derived from a valid proof. */
import { randomBytes } from 'node:crypto';
import { fromBytesBE, Q, R, toBytesBE } from '../../src/common/index.ts';
import { twistPointOutsideG2 } from '../support/twist-point.ts';
import type { CoordinatorFixture, ProofData } from './coordinator-fixture.ts';

export interface BadProof {
  readonly name: string;
  readonly make: (of: { readonly own: ProofData; readonly other: ProofData }) => ProofData;
}

const word = (bytes: Uint8Array, i: number): bigint => fromBytesBE(bytes.subarray(32 * i, 32 * (i + 1)));

/**
 * Copies a proof and replaces the coordinates whose indices are the keys of `words`:
 *
 * - 0 and 1: A.x, A.y
 * - 2 to 5: B.x.c0, B.x.c1, B.y.c0, B.y.c1
 * - 6 and 7: C.x, C.y
 */
function withWords(proof: Uint8Array, words: Readonly<Record<number, bigint>>): Uint8Array {
  const copy = Uint8Array.from(proof);
  for (const [i, value] of Object.entries(words)) copy.set(toBytesBE(value), 32 * Number(i));
  return copy;
}

const proofOnly = (name: string, make: (proof: Uint8Array) => Uint8Array): BadProof => ({
  name,
  make: ({ own }) => ({ proof: make(own.proof), signals: own.signals }),
});
const signalsOnly = (name: string, make: (root: Uint8Array, hash: Uint8Array) => Uint8Array[]): BadProof => ({
  name,
  make: ({ own: { proof, signals } }) => ({
    proof,
    signals: make(signals[0] ?? new Uint8Array(), signals[1] ?? new Uint8Array()),
  }),
});

export const BAD_PROOFS: readonly BadProof[] = [
  proofOnly('256 random bytes', () => randomBytes(256)),
  proofOnly('an empty proof', () => new Uint8Array()),
  proofOnly('a 150 KB proof', () => new Uint8Array(150_000).fill(7)),
  proofOnly('points at infinity', () => new Uint8Array(256)),
  proofOnly('a point off the curve', (proof) => withWords(proof, { 0: word(proof, 0) + 1n })),
  proofOnly('a coordinate that is not below the base field modulus', (proof) =>
    withWords(proof, { 0: word(proof, 0) + Q }),
  ),
  proofOnly('a B point that is on the twist curve but outside the G2 subgroup', (proof) => {
    const { x, y } = twistPointOutsideG2();
    return withWords(proof, { 2: x.c0, 3: x.c1, 4: y.c0, 5: y.c1 });
  }),
  proofOnly('a valid proof with A negated', (proof) => withWords(proof, { 1: Q - word(proof, 1) })),
  proofOnly('a valid proof with A and C swapped', (proof) =>
    withWords(proof, { 0: word(proof, 6), 1: word(proof, 7), 6: word(proof, 0), 7: word(proof, 1) }),
  ),
  {
    name: "another task's proof with this task's signals",
    make: ({ own, other }) => ({ proof: other.proof, signals: own.signals }),
  },
  { name: "another task's proof and signals", make: ({ other }) => other },
  signalsOnly('swapped public signals', (root, hash) => [hash, root]),
  signalsOnly('a public signal that is not below the scalar field modulus', (root, hash) => [
    toBytesBE(fromBytesBE(root) + R),
    hash,
  ]),
  signalsOnly('too few public signals', (root) => [root]),
  signalsOnly('1,000 signals', (root) => Array.from({ length: 1_000 }, () => root)),
];

/**
 * Returns the fixture's `login` proof (A, B, C) as (-A, -B, C). Groth16 proofs are malleable, so the result is also a
 * valid proof of the same statement.
 */
export function negatedProof({ proofs }: CoordinatorFixture): ProofData {
  const { proof, signals } = proofs.login;
  const negated = { 1: Q - word(proof, 1), 4: Q - word(proof, 4), 5: Q - word(proof, 5) };
  return { proof: withWords(proof, negated), signals };
}
