/**
 * Checks that corrupt keys, witnesses and witness calculators never crash the prover, and that `Prover.prove` never
 * returns an invalid proof for a corrupt key or calculator.
 */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { sha256Hex, ZkraftError } from '../../../../src/common/index.ts';
import { Fr, verifyGroth16Reference } from '../../../../src/prover/bn254/index.ts';
import {
  encodeWtns,
  foldedPointsOf,
  parseR1cs,
  parseWtns,
  parseZkey,
  type VerificationKey,
  visitTerms,
  type Witness,
  witnessValue,
} from '../../../../src/prover/formats/index.ts';
import { type CircuitArtifacts, createProver, type ProveResult, type Prover } from '../../../../src/prover/index.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { cachedCompile, cachedSetup } from '../../../support/compiled-circuits.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { NATIVE_TIER_NAMES } from '../../../support/kernels.ts';
import { SEED } from '../../../support/scale.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { uncheckedProver } from '../../../support/unchecked-prover.ts';

/**
 * A small circuit with two public signals. Input b is zero in these tests, so the proving key's points for that wire do
 * not affect the proof.
 */
const SOURCE = `pragma circom 2.1.6;
template Main() { signal input a; signal input b; signal input tag; signal output out; signal y[4];
  y[0] <== a * a; for (var i = 1; i < 4; i++) { y[i] <== (y[i-1] + i) * (a + 2 * tag); } out <== y[3] + tag + a * b; }
component main {public [tag]} = Main();`;
const INPUT = { a: '5', b: '0', tag: '77' };
const ATTEMPTS = 200;
const ATTEMPT_TIMEOUT_MS = 3_600_000;
/**
 * Timeout for proving with a corrupt witness calculator. Such a calculator may loop forever, so the tests accept a
 * timeout as an outcome.
 */
const ENDLESS_TIMEOUT_MS = 3_000;

type Corruption = (bytes: Uint8Array) => Uint8Array;

/** The acceptable outcomes of proving with a corrupt file. */
type Outcome = 'rejected' | 'proved';

const random = new SeededRandom(SEED);

const copyOf = (bytes: Uint8Array): Uint8Array => Uint8Array.from(bytes);

/** Kinds of file corruption, each applied at a random offset. */
const CORRUPTIONS: readonly (readonly [name: string, change: Corruption])[] = [
  [
    'a flipped bit',
    (bytes) => {
      const copy = copyOf(bytes);
      const at = random.below(copy.length);
      copy[at] = (copy[at] ?? 0) ^ (1 << random.below(8));
      return copy;
    },
  ],
  [
    'random bytes',
    (bytes) => {
      const copy = copyOf(bytes);
      copy.set(random.bytes(1 + random.below(40)).subarray(0, copy.length), random.below(copy.length - 40));
      return copy;
    },
  ],
  ['truncation', (bytes) => bytes.subarray(0, random.below(bytes.length))],
  [
    'a run of zeros',
    (bytes) => {
      const at = random.below(bytes.length);
      return copyOf(bytes).fill(0, at, at + 64);
    },
  ],
  [
    'a run of ones',
    (bytes) => {
      const at = random.below(bytes.length);
      return copyOf(bytes).fill(0xff, at, at + 32);
    },
  ],
  [
    'a misplaced block',
    (bytes) => {
      const copy = copyOf(bytes);
      // Copy 64 bytes, the size of a G1 point, between 4-byte-aligned offsets.
      const offset = (): number => random.below(Math.floor(bytes.length / 4) - 16) * 4;
      copy.set(bytes.subarray(offset()).subarray(0, 64), offset());
      return copy;
    },
  ],
];

describe('corrupt circuit artifacts', () => {
  let r1cs: Uint8Array;
  let wasm: Uint8Array;
  let zkey: Uint8Array;
  let originalKey: VerificationKey;

  before(async () => {
    const compiled = await cachedCompile({ text: SOURCE });
    const key = await cachedSetup(compiled.r1cs);
    ({ r1cs, wasm } = compiled);
    ({ zkey, verificationKey: originalKey } = key);
  });

  const artifacts = (files: { zkey?: Uint8Array; wasm?: Uint8Array }): CircuitArtifacts => {
    const changed = { zkey: files.zkey ?? zkey, wasm: files.wasm ?? wasm };
    const digest = sha256Hex(changed.zkey, changed.wasm);
    return { digest, circuitId: 'custom', ...changed, verificationKey: originalKey };
  };

  /** Returns whether the witness satisfies every constraint. */
  const satisfies = (witness: Witness): boolean => {
    const rows = new Map<number, [bigint, bigint, bigint]>();
    visitTerms(parseR1cs(r1cs), (matrix, row, wire, coefficient) => {
      const sums = rows.get(row) ?? [0n, 0n, 0n];
      sums[matrix] = Fr.add(sums[matrix] as bigint, Fr.mul(coefficient, witnessValue(witness, wire)));
      rows.set(row, sums);
    });
    return [...rows.values()].every(([a, b, c]) => Fr.mul(a, b) === c);
  };

  for (const kernel of ['auto', ...NATIVE_TIER_NAMES] as const) {
    describe(`the wasm backend with the kernel ${kernel}`, () => {
      let prover: Prover;
      before(async () => {
        prover = await createProver({ kernel, threads: 1, circuitsMax: 2 });
      });
      after(() => prover.close());

      /** Proves without validating the files, as if they had been corrupted after validation. */
      const attempt = async (circuit: CircuitArtifacts, label: string, mayTimeOut = false): Promise<Outcome> => {
        let result: ProveResult;
        try {
          const timeoutMs = mayTimeOut ? ENDLESS_TIMEOUT_MS : ATTEMPT_TIMEOUT_MS;
          result = await prover.prove(circuit, INPUT, { timeoutMs });
        } catch (thrown) {
          assert.ok(thrown instanceof ZkraftError, `${label}: ${thrown}`);
          // These codes indicate a crash, a hang or an unhandled error.
          const bugs = ['prover_crashed', 'internal', ...(mayTimeOut ? [] : ['prover_timeout'])];
          assert.ok(!bugs.includes(thrown.code), `${label}: ${thrown.stack}`);
          assert.ok(thrown.message.length > 10, label);
          return 'rejected';
        }
        const { proof, publicSignals } = result;
        assert.ok(
          verifyGroth16Reference(originalKey, proof, publicSignals),
          `${label}: the prover returned an invalid proof`,
        );
        return 'proved';
      };

      /** Proves with ATTEMPTS corrupt copies of a file, cycling through the kinds of corruption. */
      const attempts = async (
        bytes: Uint8Array,
        change: (bytes: Uint8Array) => CircuitArtifacts,
        mayTimeOut = false,
      ): Promise<Record<Outcome, number>> => {
        const counts = { rejected: 0, proved: 0 };
        for (let i = 0; i < ATTEMPTS; i++) {
          const [name, mutate] = CORRUPTIONS[i % CORRUPTIONS.length] as (typeof CORRUPTIONS)[number];
          counts[await attempt(change(mutate(bytes)), `attempt ${i}, ${name}`, mayTimeOut)]++;
        }
        return counts;
      };

      it('the prover produces a valid proof from the uncorrupted circuit files', async () => {
        assert.equal(await attempt(artifacts({}), 'untouched'), 'proved');
      });

      it(`for each of ${ATTEMPTS} corrupt proving keys, the prover either throws a ZkraftError or returns a valid proof`, async (t) => {
        const counts = await attempts(zkey, (changed) => artifacts({ zkey: changed }));
        t.diagnostic(`proving keys: ${counts.rejected} rejected, ${counts.proved} proved`);
        assert.ok(counts.rejected > ATTEMPTS / 2, `${counts.rejected} rejected`);
        assert.equal(await attempt(artifacts({}), 'untouched, afterwards'), 'proved');
      });

      it('if one C point of the proving key is replaced, the prover either returns a valid proof or fails, depending on the point', async () => {
        // Cover both the standard C points and the folded C points.
        const plain = withoutFolded(zkey);
        for (const [key, points] of [
          [plain, parseZkey(plain).sections.c],
          [zkey, foldedPointsOf(parseZkey(zkey))?.c as Uint8Array],
        ] as const) {
          const outcomes: Outcome[] = [];
          for (let at = 0; at < points.length; at += 64) {
            const changed = copyOf(key);
            // Substitute another valid curve point.
            changed.set(parseZkey(key).sections.h.subarray(0, 64), points.byteOffset - key.byteOffset + at);
            outcomes.push(await attempt(artifacts({ zkey: changed }), `C[${at / 64}]`));
          }
          const proved = outcomes.filter((outcome) => outcome === 'proved').length;
          assert.ok(proved >= 1 && proved < outcomes.length, `${proved} of ${outcomes.length} proved`);
        }
      });

      it(`${ATTEMPTS} corrupt witnesses are each rejected, or give a proof that verifies if and only if the constraints hold`, async (t) => {
        const { prove, verify } = await uncheckedProver(kernel);
        const wtns = encodeWtns(new WitnessCalculator(wasm).run(INPUT));
        const honest = parseWtns(wtns);
        const key = { digest: sha256Hex(zkey), zkey };
        const counts = { rejected: 0, 'not verified': 0, verified: 0 };
        const tryOne = async (bytes: Uint8Array, label: string): Promise<void> => {
          let witness: Witness;
          try {
            witness = parseWtns(bytes);
          } catch (thrown) {
            assert.ok(thrown instanceof ZkraftError && thrown.code === 'wtns_invalid', `${label}: ${thrown}`);
            counts.rejected++;
            return;
          }
          const satisfied = satisfies(witness);
          const { proof, publicSignals } = await prove(key, witness).catch((thrown: unknown) => {
            // After parsing succeeds, a wrong wire count is the only valid reason to reject a witness.
            assert.ok(thrown instanceof ZkraftError && witness.wires !== honest.wires, `${label}: ${thrown}`);
            return { proof: undefined, publicSignals: [] };
          });
          if (proof === undefined) {
            counts.rejected++;
            return;
          }
          const verified = await verify(originalKey, proof, publicSignals);
          assert.equal(verified, satisfied, label);
          counts[verified ? 'verified' : 'not verified']++;
        };
        await tryOne(wtns, 'untouched');
        for (let i = 0; i < ATTEMPTS; i++) {
          const [name, mutate] = CORRUPTIONS[i % CORRUPTIONS.length] as (typeof CORRUPTIONS)[number];
          await tryOne(mutate(wtns), `witness ${i}, ${name}`);
        }
        // Change each wire except the constant wire to another canonical value. The parser cannot detect this change.
        for (let wire = 1; wire < honest.wires; wire++) {
          const changed = copyOf(wtns);
          const at = wtns.length - honest.values.length + wire * 32;
          changed[at] = (changed[at] ?? 0) ^ 1;
          await tryOne(changed, `wire ${wire}`);
        }
        t.diagnostic(
          `witnesses: ${Object.entries(counts)
            .map(([label, count]) => `${count} ${label}`)
            .join(', ')}`,
        );
        assert.ok(counts.rejected > 20 && counts['not verified'] > 20 && counts.verified > 0);
      });

      it(`for each of ${ATTEMPTS} corrupt witness calculators, the prover either throws a ZkraftError or returns a valid proof`, async (t) => {
        const counts = await attempts(wasm, (changed) => artifacts({ wasm: changed }), true);
        t.diagnostic(`witness calculators: ${counts.rejected} rejected, ${counts.proved} proved`);
        assert.ok(counts.rejected > 0 && counts.rejected + counts.proved === ATTEMPTS);
        assert.equal(await attempt(artifacts({}), 'untouched, afterwards'), 'proved');
      });
    });
  }
});
