/** A differential test of verification: alters each part of a finished key, and gives the result to both tools. */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { Q, R, readInteger, viewOf, writeInteger, ZkraftError } from '../../../src/common/index.ts';
import { G1, G2 } from '../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery, parseZkey, ZKEY_SECTION_IDS } from '../../../src/prover/formats/index.ts';
import { ours, snarkjs, withPtau } from '../../support/ceremonies.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { range } from '../../support/hand-built.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { closeSnarkjs } from '../../support/snarkjs-oracle.ts';
import { twistPointOutsideG2 } from '../../support/twist-point.ts';
import { altered, concat, contribute, draftOf, g1At, g2At, sectionOf, withSection } from './forged-keys.ts';

after(closeSnarkjs);

type Keys = Iterable<readonly [name: string, zkey: Uint8Array]>;

const random = new SeededRandom(54);
const inputs = await withPtau(chainCircuit(3).r1cs);
const first = await ours.contribute(await ours.init(inputs), 'one');
const second = await ours.beacon(first);
const key = await snarkjs.contribute(second, 'two');
const folded = await ours.fold(first, inputs.r1cs);
const { records } = draftOf(key);

const REJECTIONS = ['key_refused', 'zkey_invalid', 'zkey_curve_unsupported'];

/** Returns the names of the keys that zkraft accepts. Fails unless snarkjs accepts those too, with the same hashes. */
async function accepted(keys: Keys): Promise<string[]> {
  const names: string[] = [];
  for (const [name, zkey] of keys) {
    const hashes = await ours.verify(zkey, inputs).catch((error) => {
      assert.ok(error instanceof ZkraftError && REJECTIONS.includes(error.code), `${name}: ${error.stack}`);
    });
    if (hashes === undefined) continue;
    assert.deepEqual(await snarkjs.verify(zkey, inputs).catch(String), hashes, name);
    names.push(name);
  }
  return names;
}

/** A point whose order divides the cofactor of G2. */
const TORSION = G2.multiply(twistPointOutsideG2(), R);

/** Returns other encodings for the place of a point. */
function replacements(point: Uint8Array): Record<string, Uint8Array> {
  const unreduced = point.slice();
  writeInteger(viewOf(unreduced), 0, readInteger(viewOf(point), 0) + Q);
  const invalid = {
    garbage: random.bytes(point.length),
    'off the curve': point.with(0, (point[0] as number) ^ 1),
    'not reduced': unreduced,
    infinity: new Uint8Array(point.length),
  };
  if (point.length === 64) {
    const p = g1At(point, 0);
    return { ...invalid, negated: g1ToMontgomery([G1.neg(p)]), moved: g1ToMontgomery([G1.add(p, G1.generator)]) };
  }
  const p = g2At(point, 0);
  return {
    ...invalid,
    negated: g2ToMontgomery([G2.neg(p)]),
    moved: g2ToMontgomery([G2.add(p, G2.generator)]),
    'outside the subgroup': g2ToMontgomery([G2.add(p, TORSION)]),
  };
}

/** Yields the keys in which the point at a byte offset of a section is replaced. */
function* withPointReplaced(zkey: Uint8Array, id: number, at: number, length: number): Keys {
  const point = sectionOf(zkey, id).slice(at, at + length);
  for (const [name, bytes] of Object.entries(replacements(point))) {
    if (Buffer.compare(bytes, point) === 0) continue;
    const replace = (section: Uint8Array) => concat(section.subarray(0, at), bytes, section.subarray(at + length));
    yield [`section ${id}, byte ${at}: ${name}`, withSection(zkey, id, replace)];
  }
}

/** Yields the keys in which a section has another length, or its first two or last two entries have changed places. */
function* withEntriesMoved(zkey: Uint8Array, id: number, entryBytes: number, start = 0): Keys {
  const section = sectionOf(zkey, id);
  const variants = [
    section.subarray(0, 0),
    section.subarray(0, -1),
    section.subarray(0, -entryBytes),
    concat(section, Uint8Array.of(0)),
    concat(section, new Uint8Array(entryBytes)),
    concat(section, section.subarray(-entryBytes)),
  ];
  for (const at of section.length < start + 2 * entryBytes ? [] : [start, section.length - 2 * entryBytes]) {
    const [middle, end] = [at + entryBytes, at + 2 * entryBytes];
    const parts = [[0, at], [middle, end], [at, middle], [end]].map(([from, to]) => section.subarray(from, to));
    variants.push(concat(...parts));
  }
  for (const [i, variant] of variants.entries()) {
    if (Buffer.compare(variant, section) !== 0)
      yield [`section ${id}, variant ${i}`, withSection(zkey, id, () => variant)];
  }
}

/** Yields the keys in which one bit of a section is flipped, for each of the byte offsets. */
function* withBitFlipped(id: number, offsets: readonly number[]): Keys {
  for (const at of offsets) yield [`${at}`, withSection(key, id, (bytes) => bytes.with(at, (bytes[at] as number) ^ 1))];
}

it('both tools accept the unaltered keys', async () => {
  const keys = { first, second, key, folded, rewritten: altered(key, () => {}), forged: altered(key, contribute) };
  assert.deepEqual(await accepted(Object.entries(keys)), Object.keys(keys));
});

it('a key with any other protocol, modulus, size or header point is rejected', async () => {
  assert.deepEqual(await accepted(withBitFlipped(1, range(4))), []);
  assert.deepEqual(await accepted(withBitFlipped(2, range(84))), []);
  let at = 84;
  for (const length of [64, 64, 128, 128, 64, 128]) {
    assert.deepEqual(await accepted(withPointReplaced(key, 2, at, length)), []);
    at += length;
  }
  assert.equal(at, sectionOf(key, 2).length);
  for (const id of [1, 2]) assert.deepEqual(await accepted(withEntriesMoved(key, id, 64, Infinity)), []);
});

for (const name of ['ic', 'a', 'b1', 'b2', 'c', 'h', 'folded'] as const) {
  it(`a key in which any point of the section ${name} is replaced, moved, added or removed is rejected`, async () => {
    const [id, pointBytes, zkey] = [
      ZKEY_SECTION_IDS[name],
      name === 'b2' ? 128 : 64,
      name === 'folded' ? folded : first,
    ];
    const count = sectionOf(zkey, id).length / pointBytes;
    for (const i of range(count)) {
      // The points between the first and the last are only replaced by a valid one.
      const keys = [...withPointReplaced(zkey, id, i * pointBytes, pointBytes)];
      const isInner = i > 0 && i < count - 1;
      assert.deepEqual(await accepted(keys.filter(([kind]) => !isInner || kind.endsWith('moved'))), []);
    }
    assert.deepEqual(await accepted(withEntriesMoved(zkey, id, pointBytes)), []);
  });
}

it('a key with another count, matrix, row, wire, value or order of coefficients is rejected', async () => {
  const entries = [0, (sectionOf(key, 4).length - 4) / 44 - 1];
  const offsets = entries.flatMap((i) => [0, 4, 8, 12, 43].map((field) => 4 + 44 * i + field));
  assert.deepEqual(await accepted(withBitFlipped(4, [0, ...offsets])), []);
  assert.deepEqual(await accepted(withEntriesMoved(key, 4, 44, 4)), []);
});

it('a key with a missing, repeated or unknown section, or another container header, is rejected', async () => {
  const withCount = (count: number, ...parts: Uint8Array[]) => concat(...parts).with(8, count);
  const keys = range(10).flatMap((i) => {
    const { byteOffset, length } = sectionOf(key, i + 1);
    const [from, to] = [byteOffset - 12, byteOffset + length];
    return [
      withCount(9, key.subarray(0, from), key.subarray(to)),
      withCount(11, key, key.subarray(from, to)),
      key.with(from, 11),
      key.subarray(0, to - 1),
    ];
  });
  keys.push(...range(12).map((at) => key.with(at, (key[at] as number) ^ 1)));
  assert.deepEqual(await accepted(keys.map((zkey, i) => [`${i}`, zkey])), []);
});

/** The byte offset of each contribution in its section. */
const starts = records.map((_, i) =>
  records.slice(0, i).reduce((at, { parameters }) => at + 392 + parameters.length, 68),
);

it('a key in which any point of a contribution is replaced is rejected', async () => {
  for (const start of starts) {
    for (const at of [0, 64, 128, 192]) {
      assert.deepEqual(await accepted(withPointReplaced(key, 10, start + at, at === 192 ? 128 : 64)), []);
    }
  }
});

it('a key with another circuit hash, number of contributions or transcript hash is rejected', async () => {
  const transcripts = starts.flatMap((start) => [320, 351, 352, 383].map((at) => start + at));
  assert.deepEqual(await accepted(withBitFlipped(10, [0, 63, 64, 65, 66, 67, ...transcripts])), []);
  assert.deepEqual(await accepted(withEntriesMoved(key, 10, 392, Infinity)), []);
});

it('a bit of the type and parameters of a contribution can change only in the name, which no hash covers', async () => {
  for (const [i, { parameters }] of records.entries()) {
    const start = (starts[i] as number) + 384;
    const offsets = range(8 + parameters.length).map((at) => start + at);
    const nameOffsets = offsets.slice(10, 10 + (parameters[1] as number));
    assert.deepEqual(await accepted(withBitFlipped(10, offsets)), nameOffsets.map(String));
  }
});

it('both tools accept a beacon that is relabelled as a secret contribution, because no hash covers the type', async () => {
  const relabelled = altered(second, (draft) =>
    Object.assign(draft.records[1] ?? {}, { type: 0, parameters: concat() }),
  );
  assert.deepEqual(await accepted([['relabelled', relabelled]]), ['relabelled']);
});

it('a key with the contributions in another order, or with any dropped or replayed, is rejected', async () => {
  const sequences = (length: number): number[][] =>
    length === 0 ? [[]] : sequences(length - 1).flatMap((start) => range(3).map((i) => [...start, i]));
  const keys = range(5)
    .flatMap(sequences)
    .map((order) => {
      const reordered = order.map((i) => records[i] ?? assert.fail());
      return [order.join(), altered(key, (draft) => Object.assign(draft, { records: reordered }))] as const;
    });
  assert.deepEqual(await accepted(keys), ['0,1,2']);
});

it('a key with any field or section from another state or branch of the ceremony is rejected', async () => {
  const keys: [string, Uint8Array][] = [];
  for (const other of [second, await ours.contribute(second, 'two')]) {
    for (const id of [2, 8, 9, 10]) keys.push([`section ${id}`, withSection(key, id, () => sectionOf(other, id))]);
    const last = draftOf(other).records.at(-1) ?? assert.fail();
    for (const field of ['deltaAfter', 's', 'sx', 'spx', 'transcript'] as const) {
      keys.push([field, altered(key, (draft) => Object.assign(draft.records[2] ?? {}, { [field]: last[field] }))]);
    }
    const points = parseZkey(await ours.fold(other, inputs.r1cs)).sections.folded ?? assert.fail();
    keys.push(['folded', withSection(folded, ZKEY_SECTION_IDS.folded, () => points)]);
  }
  assert.deepEqual(await accepted(keys), []);
});
