/**
 * A differential fuzzer for zkraft's WebAssembly verifier and snarkjs. A claim is a proof with its public signals. The
 * fuzzer checks that:
 * - both verifiers accept all valid claims;
 * - zkraft accepts nothing that snarkjs rejects;
 * - a documented stricter check explains every claim that only zkraft rejects;
 * - batch verification identifies exactly the invalid items.
 */

import { Fr } from '../../../src/prover/bn254/index.ts';
import type { Groth16Proof } from '../../../src/prover/formats/index.ts';
import { type Claim, MUTATIONS, rerandomised } from '../../support/mutated-proofs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';
import { snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { verificationBench } from '../../support/verification-bench.ts';

export interface FuzzOptions {
  readonly valid: number;
  readonly mutated: number;
  readonly seed: number;
}

export interface FuzzReport {
  /** Descriptions of all violated properties. */
  readonly failures: readonly string[];
  /** Number of mutated claims that both verifiers rejected. */
  readonly rejectedByBoth: number;
  readonly acceptedByBoth: number;
  /** Number of claims that only zkraft rejected, by the name of the stricter check. */
  readonly stricter: Readonly<Record<string, number>>;
  readonly batches: number;
}

type Mutate = (claim: Claim, random: SeededRandom, other: Claim) => unknown;

/** Additional mutations. They require a claim with three public signals, of which only the last may be zero. */
const EXTRA_MUTATIONS: Readonly<Record<string, Mutate>> = {
  'two signals swapped': ({ proof, publicSignals: [a, b, c] }) => ({ proof, publicSignals: [b, a, c] }),
  'the last signal missing': ({ proof, publicSignals }) => ({ proof, publicSignals: publicSignals.slice(0, -1) }),
  'ten extra signals': ({ proof, publicSignals }) => ({
    proof,
    publicSignals: [...publicSignals, ...new Array<string>(10).fill('0')],
  }),
  'no signals': ({ proof }) => ({ proof, publicSignals: [] }),
  'a signal negated': ({ proof, publicSignals: [a, ...rest] }) => ({
    proof,
    publicSignals: [(Fr.modulus - BigInt(a as string)).toString(), ...rest],
  }),
};
const ALL: readonly (readonly [string, Mutate])[] = [...Object.entries(MUTATIONS), ...Object.entries(EXTRA_MUTATIONS)];

/** Mutations that snarkjs can accept, each mapped to the name of the stricter zkraft check that rejects it. */
const STRICTER_CHECKS: Readonly<Record<string, string>> = {
  'A.x + q': 'a coordinate plus q',
  'B.y + q': 'a coordinate plus q',
  'C.y + q': 'a coordinate plus q',
  'another protocol': 'a proof with a wrong protocol',
  'the last signal missing': 'omitted trailing zero signals',
};

/** Number of claims after which the fuzzer switches to a new key. */
const CLAIMS_PER_KEY = 1_000;
const BATCH = 64;

interface CheckedClaim {
  readonly claim: Claim;
  readonly good: boolean;
}

export async function fuzzVerification({ valid, mutated, seed }: FuzzOptions): Promise<FuzzReport> {
  const random = new SeededRandom(seed);
  const failures: string[] = [];
  const stricter: Record<string, number> = {};
  let [rejectedByBoth, acceptedByBoth, batches, mutations] = [0, 0, 0, 0];
  const keys = Math.ceil((valid + mutated) / CLAIMS_PER_KEY);
  const share = (total: number, i: number): number =>
    Math.floor(((i + 1) * total) / keys) - Math.floor((i * total) / keys);

  for (let k = 0; k < keys; k++) {
    const { key, prove } = simulatedKey(random, 3);
    const bench = await verificationBench(key, BATCH);
    const snarkjs = async ({ proof, publicSignals }: Claim): Promise<boolean> =>
      await snarkjsVerify(key, publicSignals, proof as Groth16Proof).catch(() => false);
    const signals = () => [random, random].map((r) => r.bigintBelow(Fr.modulus - 1n) + 1n);
    const checked: CheckedClaim[] = [];

    for (let i = 0; i < share(valid, k); i++) {
      const drawn = i % 2 === 0 ? prove(random, [...signals(), BigInt(random.below(2))]) : undefined;
      const claim = drawn ?? rerandomised((checked.at(-1) as CheckedClaim).claim, key.vk_delta_2, random);
      const label = `key ${k}, valid ${i}`;
      const outcome = bench.outcome(claim);
      if (outcome !== true)
        failures.push(`${label}: the kernel verifier returned ${outcome}: ${JSON.stringify(claim)}`);
      if (!(await snarkjs(claim))) failures.push(`${label}: rejected by snarkjs: ${JSON.stringify(claim)}`);
      checked.push({ claim, good: true });
    }
    const good = checked.map(({ claim }) => claim);
    const any = (): Claim => good[random.below(good.length)] as Claim;

    for (let i = 0; i < share(mutated, k); i++) {
      const [name, mutate] = ALL[mutations++ % ALL.length] as (typeof ALL)[number];
      const claim = mutate(any(), random, any()) as Claim;
      const ours = bench.outcome(claim) === true;
      const theirs = await snarkjs(claim);
      if (ours && !theirs)
        failures.push(`key ${k}, ${name}: accepted by the kernels but not by snarkjs: ${JSON.stringify(claim)}`);
      else if (ours) acceptedByBoth += 1;
      else if (!theirs) rejectedByBoth += 1;
      else if (STRICTER_CHECKS[name] === undefined)
        failures.push(`key ${k}, ${name}: rejected by an undocumented check`);
      else stricter[STRICTER_CHECKS[name]] = (stricter[STRICTER_CHECKS[name]] ?? 0) + 1;
      checked.push({ claim, good: ours });
    }

    const bad = checked.filter((item) => !item.good);
    const accepted = checked.filter((item) => item.good);
    // Put every invalid claim in a batch, varying the number of invalid items per batch from 1 to `BATCH`.
    for (let at = 0; at < bad.length; batches++) {
      const count = [1, 2, BATCH, 1 + random.below(BATCH)][batches % 4] as number;
      const items = bad.slice(at, at + count);
      at += count;
      while (items.length < BATCH) items.splice(random.below(items.length + 1), 0, pick(accepted, random));
      const expected = items.flatMap((item, index) => (item.good ? [] : [index]));
      const reported = bench.batch(items.map(({ claim }) => claim)).map(({ index }) => index);
      if (reported.join() !== expected.join())
        failures.push(`key ${k}, batch ${batches}: reported items ${reported}, expected ${expected}`);
    }
  }
  return { failures, rejectedByBoth, acceptedByBoth, stricter, batches };
}

const pick = <T>(list: readonly T[], random: SeededRandom): T => list[random.below(list.length)] as T;
