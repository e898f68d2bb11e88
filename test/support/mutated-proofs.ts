/** Modifies valid proofs and public signals. A verifier must reject a mutated proof but accept a rerandomized proof. */
import { type ErrorCode, packElements } from '../../src/common/index.ts';
import {
  Fq,
  Fr,
  G1,
  type G1Point,
  G2,
  type G2Point,
  g1ToJson,
  g2ToJson,
  verifyGroth16Reference,
} from '../../src/prover/bn254/index.ts';
import {
  type Groth16Proof,
  parseProof,
  parsePublicSignals,
  proofToBytes,
  type VerificationKey,
} from '../../src/prover/formats/index.ts';
import type { PackedClaim } from '../../src/prover/types.ts';
import { thrownCode } from './coded-errors.ts';
import type { SeededRandom } from './seeded-random.ts';
import { twistPointOutsideG2 } from './twist-point.ts';

export interface Claim {
  readonly proof: Groth16Proof;
  readonly publicSignals: readonly string[];
}

export const packClaim = ({ proof, publicSignals }: Claim): PackedClaim => ({
  proof: Buffer.from(proofToBytes(proof)).toString('base64'),
  publicSignals: Buffer.from(packElements(publicSignals.map(BigInt))).toString('base64'),
});

/** Returns whether the reference verifier accepts the proof, or an error code if the input is malformed. */
export function referenceOutcome(key: VerificationKey, { proof, publicSignals }: Claim): boolean | ErrorCode {
  let valid = false;
  const code = thrownCode(() => {
    valid = verifyGroth16Reference(key, parseProof(proof), parsePublicSignals(publicSignals, key.nPublic));
  });
  return code ?? valid;
}

/**
 * The G2 cofactor 2q - r = 10069 * 5864401 * 1875725156269 * (a 178-bit prime), where q and r are the moduli of the
 * base and scalar fields.
 */
export const COFACTOR = 2n * Fq.modulus - Fr.modulus;
export const SMALL_ORDERS = [10069n, 5864401n, 1875725156269n] as const;

export const finite = <T>(point: T | null): T => {
  if (point === null) throw new RangeError('unexpected point at infinity');
  return point;
};

export const pointG1 = ([x, y]: Groth16Proof['pi_a']): NonNullable<G1Point> => ({ x: BigInt(x), y: BigInt(y) });
export const pointG2 = ([x, y]: Groth16Proof['pi_b']): NonNullable<G2Point> => ({
  x: { c0: BigInt(x[0]), c1: BigInt(x[1]) },
  y: { c0: BigInt(y[0]), c1: BigInt(y[1]) },
});

/** Returns a point of the given order that is on the twist curve but outside G2. `order` must divide the cofactor. */
export function pointOfOrder(order: bigint): NonNullable<G2Point> {
  if (COFACTOR % order !== 0n) throw new RangeError(`${order} does not divide the cofactor`);
  return finite(G2.multiply(twistPointOutsideG2(), (Fr.modulus * COFACTOR) / order));
}

const OUTSIDE_G2 = [twistPointOutsideG2(), ...SMALL_ORDERS.map(pointOfOrder)];

type Mutation = (claim: Claim, random: SeededRandom, other: Claim) => unknown;

const withProof = ({ proof, publicSignals }: Claim, change: object) => ({
  proof: { ...proof, ...change },
  publicSignals,
});
const flip = (text: string, random: SeededRandom) => (BigInt(text) ^ (1n << BigInt(random.below(254)))).toString();
const plus = (text: string, k: bigint) => (BigInt(text) + k).toString();
const negated = ([x, y, z]: Groth16Proof['pi_a']) => [x, (Fq.modulus - BigInt(y)).toString(), z];
const signalAt = (claim: Claim, random: SeededRandom, change: (signal: string) => unknown) => {
  const at = random.below(claim.publicSignals.length);
  return { proof: claim.proof, publicSignals: claim.publicSignals.map((s, i) => (i === at ? change(s) : s)) };
};
const pick = <T>(list: readonly T[], random: SeededRandom): T => list[random.below(list.length)] as T;

/**
 * The mutations by name. Each takes a claim (a proof with at least one public signal) and returns an invalid copy.
 * `other` must be a different valid claim for the same key.
 */
export const MUTATIONS: Readonly<Record<string, Mutation>> = {
  'a bit flipped in A': (c, random) => withProof(c, { pi_a: [flip(c.proof.pi_a[0], random), c.proof.pi_a[1], '1'] }),
  'a bit flipped in B': (c, random) => {
    const [[x0, x1], y, z] = c.proof.pi_b;
    return withProof(c, { pi_b: [[x0, flip(x1, random)], y, z] });
  },
  'a bit flipped in C': (c, random) => withProof(c, { pi_c: [c.proof.pi_c[0], flip(c.proof.pi_c[1], random), '1'] }),
  // The reduction keeps the signal well-formed. The next mutation gives one that is out of range.
  'a bit flipped in a signal': (c, random) => signalAt(c, random, (s) => `${Fr.create(BigInt(flip(s, random)))}`),
  'a signal + r': (c, random) => signalAt(c, random, (s) => plus(s, Fr.modulus)),
  'a signal that is an unsafe number': (c, random) => signalAt(c, random, (s) => Number(s) + 2 ** 53),
  'a missing signal': (c) => ({ proof: c.proof, publicSignals: c.publicSignals.slice(1) }),
  'an extra signal': (c) => ({ proof: c.proof, publicSignals: [...c.publicSignals, '0'] }),
  'signals from another proof': (c, _, other) => ({ proof: c.proof, publicSignals: other.publicSignals }),
  'all signals zero': (c) => ({ proof: c.proof, publicSignals: c.publicSignals.map(() => '0') }),
  'A.x + q': (c) => withProof(c, { pi_a: [plus(c.proof.pi_a[0], Fq.modulus), c.proof.pi_a[1], '1'] }),
  'C.y + q': (c) => withProof(c, { pi_c: [c.proof.pi_c[0], plus(c.proof.pi_c[1], Fq.modulus), '1'] }),
  'B.y + q': (c) => {
    const [x, [y0, y1], z] = c.proof.pi_b;
    return withProof(c, { pi_b: [x, [plus(y0, Fq.modulus), y1], z] });
  },
  'A negated': (c) => withProof(c, { pi_a: negated(c.proof.pi_a) }),
  'C negated': (c) => withProof(c, { pi_c: negated(c.proof.pi_c) }),
  'B negated': (c) => withProof(c, { pi_b: g2ToJson(finite(G2.neg(pointG2(c.proof.pi_b)))) }),
  'A and C swapped': (c) => withProof(c, { pi_a: c.proof.pi_c, pi_c: c.proof.pi_a }),
  'A from another proof': (c, _, other) => withProof(c, { pi_a: other.proof.pi_a }),
  'B from another proof': (c, _, other) => withProof(c, { pi_b: other.proof.pi_b }),
  'C from another proof': (c, _, other) => withProof(c, { pi_c: other.proof.pi_c }),
  'B with real and imaginary parts swapped': (c) => {
    const [[x0, x1], [y0, y1], z] = c.proof.pi_b;
    return withProof(c, { pi_b: [[x1, x0], [y1, y0], z] });
  },
  'A at infinity': (c) => withProof(c, { pi_a: ['0', '1', '0'] }),
  'A all zeros': (c) => withProof(c, { pi_a: ['0', '0', '1'] }),
  'B at infinity': (c) =>
    withProof(c, {
      pi_b: [
        ['0', '0'],
        ['1', '0'],
        ['0', '0'],
      ],
    }),
  'B all zeros': (c) =>
    withProof(c, {
      pi_b: [
        ['0', '0'],
        ['0', '0'],
        ['1', '0'],
      ],
    }),
  'A and B at infinity': (c) =>
    withProof(c, {
      pi_a: ['0', '1', '0'],
      pi_b: [
        ['0', '0'],
        ['1', '0'],
        ['0', '0'],
      ],
    }),
  'C at infinity': (c) => withProof(c, { pi_c: ['0', '1', '0'] }),
  'B outside G2': (c, random) => withProof(c, { pi_b: g2ToJson(pick(OUTSIDE_G2, random)) }),
  'B plus a point of small order': (c, random) =>
    withProof(c, { pi_b: g2ToJson(finite(G2.add(pointG2(c.proof.pi_b), pick(OUTSIDE_G2, random)))) }),
  'A.z = 2': (c) => withProof(c, { pi_a: [c.proof.pi_a[0], c.proof.pi_a[1], '2'] }),
  'a sparse array': (c) => {
    const pi_a = [...c.proof.pi_a];
    delete pi_a[1];
    return withProof(c, { pi_a });
  },
  'another protocol': (c) => withProof(c, { protocol: 'plonk' }),
  'no proof': (c) => ({ proof: null, publicSignals: c.publicSignals }),
};

/** Rerandomizes a proof without its witness: returns (A / k, k * (B + s * delta), C + s * A) for random k and s. */
export function rerandomised(claim: Claim, delta: Groth16Proof['pi_b'], random: SeededRandom): Claim {
  const [k, s] = [random, random].map((r) => r.bigintBelow(Fr.modulus - 1n) + 1n) as [bigint, bigint];
  const a = pointG1(claim.proof.pi_a);
  const b = G2.add(pointG2(claim.proof.pi_b), G2.multiply(pointG2(delta), s));
  return {
    proof: {
      ...claim.proof,
      pi_a: g1ToJson(finite(G1.multiply(a, Fr.inverse(k)))),
      pi_b: g2ToJson(finite(G2.multiply(b, k))),
      pi_c: g1ToJson(finite(G1.add(pointG1(claim.proof.pi_c), G1.multiply(a, s)))),
    },
    publicSignals: claim.publicSignals,
  };
}
