/**
 * One forged key for each check of `verifyCeremony`. Unless a comment says otherwise, the key passes all other checks, so
 * the mutant that removes the check accepts it.
 */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { type ErrorCode, R } from '../../../src/common/index.ts';
import { Fr, G1, type G1Point, G2, rootOfUnity } from '../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery, ZKEY_SECTION_IDS } from '../../../src/prover/formats/index.ts';
import { verifyCeremony } from '../../../src/prover/setup/index.ts';
import { BEACON, type CeremonyInputs, ours, snarkjs, withPtau } from '../../support/ceremonies.ts';
import { chainCircuit, writeR1cs } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { withFolded } from '../../support/folded-points.ts';
import { scaled } from '../../support/scale.ts';
import { closeSnarkjs } from '../../support/snarkjs-oracle.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';
import {
  altered,
  beaconValues,
  concat,
  contribute,
  type Draft,
  divided,
  draftOf,
  type Forgery,
  g1At,
  g2At,
  mapPoints,
  sectionOf,
  withSection,
} from './forged-keys.ts';

after(closeSnarkjs);

const DOMAIN_SIZE = 8;
const inputs = await withPtau(chainCircuit(1).r1cs, { capacity: 2 * DOMAIN_SIZE });
const initial = await ours.init(inputs);
const key = altered(initial, contribute);
const folded = await ours.fold(key, inputs.r1cs);
const beacon = beaconValues(BEACON);
/** A point whose order divides the cofactor of G2. */
const TORSION = G2.multiply(twistPointOutsideG2(), R);

interface Expectation {
  readonly files?: CeremonyInputs;
  readonly code?: ErrorCode;
  readonly snarkjsAccepts?: boolean;
}

/** snarkjs is slow, so at the small size it judges only a sample of the forged keys. */
const SNARKJS_INTERVAL = scaled(20, 1);
let refusals = 0;

async function assertRefused(zkey: Uint8Array, message: RegExp, expectation: Expectation = {}): Promise<void> {
  const { files = inputs, code = 'key_refused', snarkjsAccepts = false } = expectation;
  await assert.rejects(ours.verify(zkey, files), isCodedError(code, message));
  refusals += 1;
  if (refusals % SNARKJS_INTERVAL !== 0) return;
  assert.equal(await snarkjs.verify(zkey, files).then(Boolean, () => false), snarkjsAccepts);
}

const withContribution = (forgery: Forgery, zkey = initial) => altered(zkey, (draft) => contribute(draft, forgery));
const withHeader = (change: Partial<Draft['header']>, zkey = key) =>
  altered(zkey, ({ header }) => Object.assign(header, change));
/** Adds the generator to the G1 point with the given index, which counts from the end if it is negative. */
const moved = (section: Uint8Array, index: number) =>
  mapPoints(section, (p, i) => (i === index || i - section.length / 64 === index ? G1.add(p, G1.generator) : p));
const withPtauSection = (id: number, change: (section: Uint8Array) => Uint8Array): CeremonyInputs => ({
  r1cs: inputs.r1cs,
  ptau: withSection(inputs.ptau, id, change),
});
/** Adds w^j * `point` to each H_j, which changes only the highest monomial. */
const withHShifted = (point: G1Point) =>
  withSection(key, ZKEY_SECTION_IDS.h, (h) =>
    mapPoints(h, (p, j) => G1.add(p, G1.multiply(point, Fr.pow(rootOfUnity(DOMAIN_SIZE), BigInt(j))))),
  );

it('the keys from which the forgeries start verify, with any value of the monomial of H that no proof uses', async () => {
  for (const zkey of [folded, withContribution(beacon, key), withHShifted(G1.generator)]) {
    const hashes = await ours.verify(zkey, inputs);
    assert.deepEqual(await snarkjs.verify(zkey, inputs), hashes);
  }
});

it('a key with the H points of a larger domain is refused [mutant:ceremony-sizes]', async () => {
  const larger = await withPtau(chainCircuit(9).r1cs);
  const { h } = draftOf(await ours.init(larger)).sections;
  const zkey = altered(initial, ({ header, sections }) => {
    header.domainSize *= 2;
    sections.h = h;
  });
  const files = withPtauSection(2, () => sectionOf(larger.ptau, 2));
  await assertRefused(zkey, /a domain of 16 rows, but the circuit has .* 8 rows/, { files });
});

it('a key with another alpha is refused [mutant:ceremony-alpha1]', () =>
  assertRefused(withHeader({ alpha1: G1.generator }), /alpha1 differs/));

it('a key with another gamma is refused [mutant:ceremony-gamma2]', () =>
  assertRefused(withHeader({ gamma2: draftOf(key).header.delta2 }), /gamma2 differs/));

// If the two betas of the ptau file match, any two of the next three checks imply the third.
const otherBeta1 = withPtauSection(5, (section) => moved(section, 0));
const otherBeta2 = withPtauSection(6, () => g2ToMontgomery([G2.double(G2.generator)]));

it('a key with another beta in G1 than the ptau file is refused [mutant:ceremony-beta1]', async () => {
  const { beta1 } = draftOf(key).header;
  await assertRefused(withHeader({ beta1 }, await ours.init(otherBeta1)), /beta1 differs/, { files: otherBeta1 });
});

it('a key with another beta in G2 than the ptau file is refused [mutant:ceremony-beta2]', async () => {
  const { beta2 } = draftOf(key).header;
  await assertRefused(withHeader({ beta2 }, await ours.init(otherBeta2)), /beta2 differs/, { files: otherBeta2 });
});

it('a key from a ptau file with two different betas is refused [mutant:ceremony-beta-ratio]', async () => {
  const zkey = await ours.init(otherBeta2);
  await assertRefused(zkey, /beta2 does not match beta1/, { files: otherBeta2, snarkjsAccepts: true });
});

it('a key with a secret that no contribution records is refused [mutant:ceremony-last-delta]', () =>
  assertRefused(
    altered(withContribution({}, key), ({ records }) => records.pop()),
    /delta does not result from its contributions/,
  ));

it('a key that has the recorded delta only in G1 is refused [mutant:ceremony-delta-ratio]', () => {
  const zkey = altered(key, ({ header, sections }) => {
    header.delta2 = G2.double(header.delta2);
    Object.assign(sections, { c: divided(sections.c, 2n), h: divided(sections.h, 2n) });
  });
  return assertRefused(zkey, /delta2 does not match delta1/);
});

// The pairing also fails for this key, and for the next.
it('a key whose delta is outside G2 is refused [mutant:ceremony-header-points]', () =>
  assertRefused(withHeader({ delta2: G2.add(draftOf(key).header.delta2, TORSION) }), /delta2 is outside the subgroup/));

it('a contribution with a point outside G2 is refused [mutant:ceremony-proof-in-g2]', () =>
  assertRefused(
    withContribution({ spx: G2.add(draftOf(key).records[0]?.spx ?? null, TORSION) }),
    /contribution 1 has a point that is not in G2/,
  ));

it('a contribution with points off the curve, whose pairings are 1, is refused [mutant:ceremony-proof-in-g1]', () =>
  assertRefused(withContribution({ s: { x: 1n, y: 0n }, sx: { x: 2n, y: 0n } }), /has a point that is not in G1/, {
    snarkjsAccepts: true,
  }));

it('a contribution with points at infinity is refused [mutant:ceremony-proof-at-infinity]', () =>
  assertRefused(withContribution({ s: null }), /contribution 1 has a point that is not in G1/));

it('a contribution that answers the challenge of an earlier one is refused [mutant:ceremony-challenge]', () =>
  assertRefused(
    withContribution({ transcript: draftOf(key).records[0]?.transcript ?? assert.fail() }, key),
    /contribution 2 was not made for this circuit and these earlier contributions/,
  ));

it('a contribution whose proof has two different factors is refused [mutant:ceremony-knowledge]', () =>
  assertRefused(withContribution({ provedInG1: 5n }), /contribution 1 does not prove that its contributor knew/));

it('a contribution that discards the earlier secrets is refused [mutant:ceremony-delta-chain]', () =>
  assertRefused(
    altered(initial, (draft) => {
      draft.records = draftOf(key).records;
      contribute(draft, { secret: 5n });
    }),
    /contribution 2 did not multiply the previous delta/,
  ));

it('a long ceremony verifies, and the error for a damaged contribution names it and not its successor', async () => {
  const count = scaled(5, 300);
  const long = altered(initial, (draft) => {
    for (let i = 0; i < count; i++) contribute(draft, { secret: BigInt(i + 2) });
  });
  assert.equal((await ours.verify(long, inputs)).length, count + 1);
  for (const number of [1, Math.ceil(count / 2), count]) {
    for (const [change, problem] of [
      [{ deltaAfter: G1.generator }, 'did not multiply the previous delta'],
      [{ spx: G2.generator }, 'does not prove that its contributor knew'],
      [{ spx: TORSION }, 'has a point that is not in G2'],
      [{ sx: G1.generator }, 'was not made for this circuit'],
    ] as const) {
      const zkey = altered(long, ({ records }) => Object.assign(records[number - 1] ?? assert.fail(), change));
      await assert.rejects(
        ours.verify(zkey, inputs),
        isCodedError('key_refused', new RegExp(`contribution ${number} ${problem}`)),
      );
    }
  }
});

it('a key from a ptau file that its domain fills verifies against a larger file of the same powers', async () => {
  const smaller = await ours.init(await withPtau(inputs.r1cs));
  assert.equal((await ours.verify(altered(smaller, contribute), inputs)).length, 2);
});

it('a beacon with a chosen factor is refused [mutant:ceremony-beacon-factor]', () =>
  assertRefused(withContribution({ ...beacon, secret: 5n }), /contribution 1 does not result from its beacon/));

it('a beacon with a chosen point s is refused, although its multiple is right [mutant:ceremony-beacon-point]', () =>
  assertRefused(
    withContribution({ ...beacon, s: G1.double(beacon.s), secret: Fr.mul(beacon.secret, Fr.inverse(2n)) }),
    /contribution 1 does not result from its beacon/,
  ));

const MALFORMED = { code: 'zkey_invalid' } as const;

it('a beacon without parameters is refused [mutant:ceremony-record-type]', () =>
  assertRefused(withContribution({ type: 1 }), /invalid type or parameter in contribution 1/, MALFORMED));

it('a contribution with an unknown parameter is refused [mutant:ceremony-record-parameters]', () =>
  assertRefused(withContribution({ parameters: Uint8Array.of(4) }), /invalid type or parameter/, MALFORMED));

it('a key with bytes after its last contribution is refused [mutant:ceremony-records-end]', () =>
  assertRefused(
    withSection(key, ZKEY_SECTION_IDS.contributions, (section) => concat(section, Uint8Array.of(0))),
    /trailing bytes/,
    MALFORMED,
  ));

it('a ceremony that started from another circuit hash is refused [mutant:ceremony-circuit-hash]', () =>
  assertRefused(
    altered(initial, (draft) => {
      draft.circuitHash.fill(1);
      contribute(draft);
    }),
    /circuit hash differs/,
  ));

it('a key with another value in a section that no contribution changes is refused [mutant:ceremony-sections] [mutant:ceremony-b1]', async () => {
  const { ic, coefficients, a, b1, b2 } = ZKEY_SECTION_IDS;
  for (const [id, change, message] of [
    [coefficients, (bytes) => bytes.fill(0, -32), /its coefficients do not match/],
    [ic, (bytes) => moved(bytes, -1), /its IC points do not match/],
    [a, (bytes) => moved(bytes, -1), /its A points do not match/],
    [b1, (bytes) => moved(bytes, -1), /its B1 points do not match/],
    [b2, (bytes) => concat(bytes.subarray(0, -128), g2ToMontgomery([G2.generator])), /its B2 points do not match/],
  ] satisfies [number, (bytes: Uint8Array) => Uint8Array, RegExp][]) {
    await assertRefused(withSection(key, id, change), message);
  }
});

/** Moves the last two points in opposite directions, which a sum with equal weights would not detect. */
const withSameSum = (section: Uint8Array) =>
  mapPoints(moved(section, -1), (p, i) => (i === section.length / 64 - 2 ? G1.add(p, G1.neg(G1.generator)) : p));

it('a key with other C points of the same sum is refused [mutant:ceremony-c] [mutant:ceremony-weights]', () =>
  assertRefused(withSection(key, ZKEY_SECTION_IDS.c, withSameSum), /its C points do not match/));

it('a key with other H points of the same sum is refused [mutant:ceremony-h]', () =>
  assertRefused(withSection(key, ZKEY_SECTION_IDS.h, withSameSum), /its H points do not match/));

it('a key with an H point at infinity, which no prover loads, is refused [mutant:ceremony-h-infinity]', () =>
  assertRefused(withHShifted(G1.neg(g1At(sectionOf(key, ZKEY_SECTION_IDS.h), 0))), /H\[0\] is the point at infinity/, {
    snarkjsAccepts: true,
  }));

// Whether snarkjs rejects this key depends on its random weights.
it('a key whose C points are all at infinity is refused [mutant:ceremony-c-infinity]', async () => {
  const files = await withPtau(writeR1cs({ wires: 3, outputs: 1, publicInputs: 0, privateInputs: 1, rows: [] }));
  const verifying = ours.verify(await ours.init(files), files);
  await assert.rejects(verifying, isCodedError('key_refused', /no constraint uses a private wire/));
});

it('a key from a ptau file with a point outside G2 is refused [mutant:ceremony-b2-subgroup]', async () => {
  const at = (DOMAIN_SIZE - 1) * 128;
  const files = withPtauSection(13, (basis) => {
    basis.set(g2ToMontgomery([G2.add(g2At(basis, at), TORSION)]), at);
    return basis;
  });
  await assertRefused(await ours.init(files), /B2 points are not all in the subgroup/, { files, snarkjsAccepts: true });
});

// snarkjs ignores folded points.
const UNSEEN = { snarkjsAccepts: true };

it('a key with a wrong folded point for a public wire, a private wire or a row is refused [mutant:ceremony-folded]', async () => {
  for (const index of [1, draftOf(key).header.wires, -1]) {
    const zkey = withFolded(folded, (points) => moved(points, index));
    await assertRefused(zkey, /folded points do not match/, UNSEEN);
  }
});

it('a key with a folded point for an unused row is refused [mutant:ceremony-folded-rows]', () =>
  assertRefused(
    withFolded(folded, (points) => concat(points, g1ToMontgomery([G1.generator]))),
    /folded points do not match/,
    UNSEEN,
  ));

it('a key whose folded points name another delta is refused [mutant:ceremony-folded-delta]', () =>
  assertRefused(
    withFolded(folded, (points) => moved(points, 0)),
    /folded points belong to another delta/,
    UNSEEN,
  ));

it('verification against an initial key compares the sections, and does not vouch for folded points', async () => {
  const verify = (zkey: Uint8Array) => verifyCeremony({ zkey, ptau: inputs.ptau, initial }, { threads: 0 });
  assert.equal((await verify(folded)).isFolded, false);
  for (const id of [ZKEY_SECTION_IDS.b1, ZKEY_SECTION_IDS.c]) {
    await assert.rejects(verify(withSection(key, id, withSameSum)), isCodedError('key_refused', /points do not match/));
  }
});
