/**
 * Checks that every kernel module produces the same proof as the reference prover, given the same blinding factors r
 * and s, regardless of how the key's points are stored and how the MSMs are split.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { MSM_NAMES, type MsmPart } from '../../../../src/prover/backends/wasm/index.ts';
import { parseWtns, parseZkey } from '../../../../src/prover/formats/index.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { TIER_NAMES } from '../../../support/kernels.ts';
import {
  ceremonyCase,
  chainCase,
  merkleCase,
  noPublicSignalsCase,
  type ProofCase,
  repeatsCase,
} from '../../../support/proof-cases.ts';
import { type Blinding, proveGroth16Reference } from '../../../support/reference-prover.ts';
import { SEED, scaled } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { snarkjsProveWith } from '../../../support/snarkjs-blinding.ts';
import { closeSnarkjs } from '../../../support/snarkjs-oracle.ts';
import { ProofHarness, type TableKind } from '../../../support/wasm-proofs.ts';

const random = new SeededRandom(SEED);
const scalar = (): bigint => random.bigintBelow(R);

const BLINDINGS: readonly Blinding[] = [
  { r: 2n, s: 0n },
  { r: 1n, s: 1n },
  { r: 1n, s: 0n },
  { r: R - 1n, s: 1n },
  { r: 1n, s: R - 1n },
  { r: R - 1n, s: R - 1n },
  { r: scalar(), s: 0n },
  { r: scalar(), s: scalar() },
  { r: scalar(), s: scalar() },
];

interface Expected {
  readonly proofCase: ProofCase;
  readonly blindings: readonly Blinding[];
  /** The reference proof for each pair of blinding factors, as JSON. */
  readonly proofs: readonly string[];
}

/** Removes the folded points from a case's key, so that the prover uses the standard H points. */
const withStandardPoints = (proofCase: ProofCase): ProofCase => ({
  ...proofCase,
  name: `${proofCase.name} without folded points`,
  zkey: withoutFolded(proofCase.zkey),
});

const json = (proof: unknown): string => JSON.stringify(proof);

let cases: readonly Expected[];

before(async () => {
  const all = [
    withStandardPoints(await chainCase(9, 7n)),
    await chainCase(20, 7n),
    await chainCase(4, R - 1n),
    ...(await Promise.all(scaled([], [2]).map((depth) => merkleCase(depth)))),
    await ceremonyCase(),
    await noPublicSignalsCase(),
  ];
  cases = all.map((proofCase, i) => {
    const [zkey, witness] = [parseZkey(proofCase.zkey), parseWtns(proofCase.wtns)];
    // The reference prover is slow, so by default only the first key uses every pair of blinding factors.
    const blindings = i < scaled(1, all.length) && witness.wires < 100 ? BLINDINGS : BLINDINGS.slice(-1);
    return {
      proofCase,
      blindings,
      proofs: blindings.map((each) => json(proveGroth16Reference(zkey, witness, each).proof)),
    };
  });
});
after(closeSnarkjs);

/** Splits every table at random positions into separate MSM parts, some of which may be empty. */
function randomParts(harness: ProofHarness): MsmPart[] {
  return MSM_NAMES.flatMap((name) => {
    const { points } = harness.circuit.tables[name];
    const cuts = [0, random.below(points + 1), random.below(points + 1), points].sort((a, b) => a - b);
    return cuts.slice(1).map((to, i) => ({ name, from: cuts[i] as number, to }));
  });
}

describe('expected proofs', () => {
  it('the reference proofs are byte-identical to those of snarkjs', async () => {
    for (const { proofCase, blindings, proofs } of cases) {
      for (const i of new Set([0, blindings.length >> 1, blindings.length - 1])) {
        const { proof } = await snarkjsProveWith(proofCase.zkey, proofCase.wtns, blindings[i] as Blinding);
        assert.equal(json(proof), proofs[i], proofCase.name);
      }
    }
  });

  it('each pair of blinding factors gives a different reference proof', () => {
    for (const { proofCase, blindings, proofs } of cases)
      assert.equal(new Set(proofs).size, blindings.length, proofCase.name);
  });
});

const TABLE_KINDS = ['plain', 'precomputed', 'streamed'] as const;

for (const [m, name] of TIER_NAMES.entries()) {
  for (const [k, tables] of TABLE_KINDS.entries()) {
    describe(`proofs with ${name} kernels, ${tables} tables and fixed blinding`, () => {
      let subjects: readonly (Expected & { readonly harness: ProofHarness })[];
      before(async () => {
        // By default, each kernel module is tested with only one kind of table per key. The kind varies by module.
        const selected = scaled<readonly Expected[]>(
          cases.filter((_, c) => (c + m) % TABLE_KINDS.length === k),
          cases,
        );
        subjects = await Promise.all(
          selected.map(async (expected) => {
            const harness = await ProofHarness.create(name, expected.proofCase.zkey, expected.proofCase.wtns, tables);
            assert.equal(harness.circuit.isStreamed, tables === 'streamed');
            assert.equal(harness.circuit.tables.h.stored > 1, tables === 'precomputed');
            return { ...expected, harness };
          }),
        );
      });

      /**
       * Compares the proofs from `make` with the reference proofs, for the last pair of blinding factors of each key.
       */
      const compare = (make: (harness: ProofHarness, blinding: Blinding) => unknown): void => {
        for (const { harness, proofCase, blindings, proofs } of subjects)
          assert.equal(json(make(harness, blindings.at(-1) as Blinding)), proofs.at(-1), proofCase.name);
      };

      it('a single-threaded proof is byte-identical to the reference proof', () => {
        for (const { harness, proofCase, blindings, proofs } of subjects)
          assert.deepEqual(
            blindings.map((blinding) => json(harness.prove(blinding))),
            proofs,
            proofCase.name,
          );
      });

      it('a proof whose MSMs are partitioned among threads is byte-identical to the reference proof', () => {
        const counts = [16, 3, 2, 1];
        for (const threads of scaled([counts[m % counts.length] as number], counts))
          compare((harness, blinding) => harness.proveInParts(blinding, threads));
      });

      it('a proof from randomly split MSMs that are processed in small chunks is byte-identical to the reference proof', () => {
        compare((harness, blinding) =>
          harness.withPartPoints(Math.ceil(harness.circuit.wires / 4)).proveInParts(blinding, randomParts(harness)),
        );
      });
    });
  }
}

describe('proofs of a witness with repeated values', () => {
  const blinding = { r: scalar(), s: scalar() };
  let folded: ProofCase;
  let expected: string;
  before(async () => {
    folded = await repeatsCase();
    expected = json((await snarkjsProveWith(folded.zkey, folded.wtns, blinding)).proof);
  });

  for (const [m, name] of TIER_NAMES.entries()) {
    for (const tables of scaled<readonly TableKind[]>(
      [TABLE_KINDS[m % TABLE_KINDS.length] as TableKind],
      TABLE_KINDS,
    )) {
      it(`with ${name} kernels and ${tables} tables, the proof is byte-identical to that of snarkjs, for either kind of key and 1, 2 or 8 threads`, async () => {
        for (const { zkey, wtns } of [folded, withStandardPoints(folded)]) {
          const harness = await ProofHarness.create(name, zkey, wtns, tables);
          for (const threads of [1, 2, 8]) assert.equal(json(harness.proveInParts(blinding, threads)), expected);
          const prover = harness.incremental();
          const { proof, sharing } = prover.prove(wtns, blinding);
          prover.end();
          assert.equal(json(proof), expected);
          // Without groups, each of the three MSMs over the witness takes about twenty additions per wire.
          assert.ok(
            sharing.additions < 4 * sharing.wires && sharing.additionsAlone < 35 * sharing.wires,
            json(sharing),
          );
        }
      });
    }
  }
});
