import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import type { ErrorCode } from '../../../src/common/index.ts';
import { viewOf } from '../../../src/common/index.ts';
import { Fq, Fr } from '../../../src/prover/bn254/index.ts';
import {
  parseR1cs,
  parseWtns,
  parseZkey,
  R1CS_FORMAT,
  readContainer,
  visitTerms,
  WTNS_FORMAT,
  witnessValue,
  writeContainer,
  writeZkey,
  ZKEY_FORMAT,
  ZKEY_SECTION_IDS,
} from '../../../src/prover/formats/index.ts';
import { chainCircuit, writeR1cs } from '../../support/chain-circuit.ts';
import { isCodedError, thrownCode } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { verificationKeyFromZkey } from '../../support/key-request.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { writeWtns } from '../../support/wtns.ts';
import { declaresBls12381 } from '../../support/zkey-curve.ts';

const circuit = chainCircuit(4);
const r1cs = circuit.r1cs;
const wtns = writeWtns(circuit.witness(5n, 6n));
let zkey: Uint8Array;

before(async () => {
  zkey = (await cachedSetup(r1cs)).zkey;
});

const changed = (bytes: Uint8Array, change: (copy: Uint8Array, view: DataView) => void): Uint8Array => {
  const copy = Uint8Array.from(bytes);
  change(copy, viewOf(copy));
  return copy;
};

/** Returns the offset and size of each section's payload. */
function offsets(bytes: Uint8Array): Map<number, { at: number; size: number }> {
  const view = viewOf(bytes);
  const sections = new Map<number, { at: number; size: number }>();
  for (let at = 12, i = 0; i < view.getUint32(8, true); i++) {
    const size = Number(view.getBigUint64(at + 4, true));
    sections.set(view.getUint32(at, true), { at: at + 12, size });
    at += 12 + size;
  }
  return sections;
}

const at = (bytes: Uint8Array, section: number, offset = 0): number => (offsets(bytes).get(section)?.at ?? 0) + offset;

describe('the iden3 file parsers', () => {
  const { folded: FOLDED } = ZKEY_SECTION_IDS;
  const kinds = (): readonly (readonly [string, Uint8Array, (bytes: Uint8Array) => unknown, ErrorCode])[] => [
    ['r1cs', r1cs, parseR1cs, 'r1cs_invalid'],
    ['wtns', wtns, parseWtns, 'wtns_invalid'],
    ['zkey', zkey, (bytes) => parseZkey(bytes), 'zkey_invalid'],
    ['zkey (verification key only)', zkey, verificationKeyFromZkey, 'zkey_invalid'],
  ];

  it('the r1cs, wtns and zkey parsers reject truncated files and trailing bytes', () => {
    for (const [name, bytes, parse, code] of kinds()) {
      const cuts = new Set([0, 1, 3, 4, 7, 8, 11, 12, 13, 23, 24, bytes.length - 1]);
      for (const { at: begin, size } of offsets(bytes).values()) {
        for (const cut of [begin - 12, begin - 1, begin, begin + 1, begin + size - 1]) cuts.add(cut);
      }
      for (const cut of cuts) {
        assert.equal(
          thrownCode(() => parse(bytes.subarray(0, cut))),
          code,
          `${name} truncated at ${cut}`,
        );
      }
      assert.equal(
        thrownCode(() => parse(Buffer.concat([bytes, new Uint8Array(1)]))),
        code,
        `${name} with a trailing byte`,
      );
    }
  });

  it('the r1cs, wtns and zkey parsers reject inflated length fields without large allocations', () => {
    const before = process.memoryUsage();
    for (const [name, bytes, parse, code] of kinds()) {
      const fields = [8, 12];
      for (const { at: begin, size } of offsets(bytes).values()) {
        fields.push(begin - 8, begin - 4);
        if (size >= 4) fields.push(begin);
      }
      for (const field of fields) {
        for (const value of scaled([0x10000000], [0xffffffff, 0x7fffffff, 0x10000000, 1000])) {
          const bad = changed(bytes, (_, view) => view.setUint32(field, value, true));
          // The modified field may be section data rather than a length. A parser that does not validate that section
          // may accept the file.
          const errorCode = thrownCode(() => parse(bad));
          if (errorCode === undefined)
            assert.ok(isPayload(name, bytes, field), `${name} accepted ${value} at offset ${field}`);
          else assert.equal(errorCode, code);
        }
      }
    }
    const after = process.memoryUsage();
    assert.ok(after.arrayBuffers - before.arrayBuffers < 32 * 2 ** 20);
  });

  /** Returns true if the offset is in a section whose contents the parser `name` does not validate. */
  function isPayload(name: string, bytes: Uint8Array, offset: number): boolean {
    const unread: Readonly<Record<string, readonly number[]>> = {
      r1cs: [3],
      wtns: [],
      zkey: [10],
      'zkey (verification key only)': [4, 5, 6, 7, 8, 9, 10, FOLDED],
    };
    return [...offsets(bytes)].some(
      ([id, { at: begin, size }]) => unread[name]?.includes(id) && offset >= begin && offset < begin + size,
    );
  }

  it('each parser either accepts a randomly mutated file or throws the error code for its file format', () => {
    const random = new SeededRandom(SEED);
    const rejectedShares = new Map<string, number>();
    for (const [name, bytes, parse, code] of kinds()) {
      // With these counts, each share is at least five standard deviations above its minimum at full size.
      const mutations = bytes === zkey ? scaled(25, 120) : 1_000;
      let rejections = 0;
      for (let i = 0; i < mutations; i++) {
        const bad = changed(bytes, (copy) => {
          const where = random.below(copy.length);
          if (i % 4 === 0) copy.fill(random.below(256), where, where + 1 + random.below(64));
          else if (i % 4 === 1) copy.copyWithin(where, random.below(copy.length), random.below(copy.length));
          else copy[where] = (copy[where] ?? 0) ^ (1 << random.below(8));
        });
        const errorCode = thrownCode(() => parse(bad));
        if (bytes === zkey && declaresBls12381(zkey, bad)) assert.equal(errorCode, 'zkey_curve_unsupported');
        else if (errorCode === undefined) continue;
        else assert.equal(errorCode, code);
        rejections += 1;
      }
      rejectedShares.set(name, rejections / mutations);
    }
    for (const [name, shareMin] of Object.entries({ zkey: 0.6, r1cs: 0.3, wtns: 0.2 }))
      assert.ok((rejectedShares.get(name) ?? 0) > shareMin, `${name}: ${rejectedShares.get(name)}`);
  });

  it('the r1cs, wtns and zkey parsers reject a wrong magic string or version, and duplicate or missing sections', () => {
    for (const [name, bytes, parse, code] of kinds()) {
      assert.equal(
        thrownCode(() => parse(changed(bytes, (copy) => copy.set([0x78])))),
        code,
        `${name} magic`,
      );
      assert.equal(
        thrownCode(() => parse(changed(bytes, (_, view) => view.setUint32(4, 9, true)))),
        code,
        `${name} version`,
      );
      const format = [R1CS_FORMAT, WTNS_FORMAT, ZKEY_FORMAT].find((f) => f.code === code) ?? R1CS_FORMAT;
      const sections = [...readContainer(bytes, format)];
      const [first] = sections;
      assert.ok(first);
      assert.equal(
        thrownCode(() => parse(writeContainer(format, [...sections, first]))),
        code,
        `${name} with a duplicate section`,
      );
      for (const [id] of sections) {
        const without = writeContainer(
          format,
          sections.filter(([other]) => other !== id),
        );
        const optional =
          (code === 'r1cs_invalid' && id === 3) || (code === 'zkey_invalid' && (id === 10 || id === FOLDED));
        assert.equal(
          thrownCode(() => parse(without)),
          optional ? undefined : code,
          `${name} without ${id}`,
        );
      }
      for (const [other, otherBytes] of kinds()) {
        if (otherBytes !== bytes)
          assert.equal(
            thrownCode(() => parse(otherBytes)),
            code,
            `${other} read as ${name}`,
          );
      }
    }
  });

  it('the r1cs parser ignores unknown sections, and the wtns and zkey parsers reject them', () => {
    const unknown = [100, Uint8Array.of(1, 2, 3)] as const;
    for (const [name, bytes, parse, code] of kinds()) {
      const format = [R1CS_FORMAT, WTNS_FORMAT, ZKEY_FORMAT].find((f) => f.code === code) ?? R1CS_FORMAT;
      const parseExtended = () => parse(writeContainer(format, [unknown, ...readContainer(bytes, format), unknown]));
      if (code === 'r1cs_invalid') assert.deepEqual(parseExtended(), parse(new Uint8Array(bytes)));
      else assert.equal(thrownCode(parseExtended), code, name);
    }
  });

  it('the r1cs, wtns and zkey parsers reject a section of the wrong length in a well-formed container', () => {
    for (const [name, bytes, parse, code] of kinds()) {
      const format = [R1CS_FORMAT, WTNS_FORMAT, ZKEY_FORMAT].find((f) => f.code === code) ?? R1CS_FORMAT;
      const sections = [...readContainer(bytes, format)];
      for (const [id, payload] of sections) {
        if (code === 'zkey_invalid' && id === 10) continue;
        for (const resized of [
          new Uint8Array(),
          payload.subarray(0, 3),
          payload.subarray(0, payload.length - 1),
          payload.subarray(0, payload.length - 4),
          Buffer.concat([payload, new Uint8Array(4)]),
        ]) {
          const bad = sections.map(([other, original]) => [other, other === id ? resized : original] as const);
          assert.equal(
            thrownCode(() => parse(writeContainer(format, bad))),
            code,
            `${name}, section ${id}`,
          );
        }
      }
    }
    const cut = zkey.subarray(0, zkey.length - 100);
    assert.throws(() => parseZkey(cut), isCodedError('zkey_invalid', /only \d+ follow/));
  });

  it('verificationKeyFromZkey returns the same key if the zkey sections are in reverse order', () => {
    const sections = [...readContainer(zkey, ZKEY_FORMAT)].reverse();
    assert.deepEqual(verificationKeyFromZkey(writeContainer(ZKEY_FORMAT, sections)), verificationKeyFromZkey(zkey));
  });

  it('parseWtns accepts an unaligned view into a larger buffer', () => {
    const larger = Buffer.concat([new Uint8Array(3), wtns, new Uint8Array(5)]);
    assert.equal(witnessValue(parseWtns(larger.subarray(3, 3 + wtns.length)), 3), 5n);
  });
});

describe('parseR1cs', () => {
  it('parseR1cs returns the wire, signal and constraint counts and the constraint terms of a circuit', () => {
    const parsed = parseR1cs(r1cs);
    assert.deepEqual(
      [parsed.wires, parsed.outputs, parsed.publicInputs, parsed.privateInputs, parsed.publics, parsed.constraints],
      [9, 1, 1, 2, 2, 5],
    );
    const seen: string[] = [];
    visitTerms(parsed, (matrix, row, wire, coefficient) => {
      if (row === 1) seen.push(`${'ABC'[matrix]} ${wire} ${coefficient}`);
    });
    assert.deepEqual(seen, ['A 5 1', 'A 0 1', 'B 5 1', 'B 2 1', 'B 2 1', 'C 6 1']);
    assert.deepEqual(parsed.terms, [9, 12, 5]);
  });

  it('parseR1cs rejects a wrong prime, invalid wires, non-canonical coefficients and custom gates', () => {
    const plain = { wires: 3, outputs: 1, publicInputs: 0, privateInputs: 1, rows: [] };
    const bls = 0x73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001n;
    assert.throws(() => parseR1cs(writeR1cs({ ...plain, prime: bls })), isCodedError('r1cs_invalid', /--prime bn128/));
    assert.equal(parseR1cs(writeR1cs({ ...plain, wires: 2 })).wires, 2, 'circom can eliminate a private input');
    assert.throws(
      () => parseR1cs(writeR1cs({ ...plain, wires: 2, publicInputs: 1 })),
      isCodedError('r1cs_invalid', /2 wires/),
    );
    const row = (wire: number, value: bigint) => parseR1cs(writeR1cs({ ...plain, rows: [[[[wire, value]], [], []]] }));
    assert.throws(() => row(3, 1n), isCodedError('r1cs_invalid', /wire 3 in row 0/));
    assert.throws(() => row(0, Fr.modulus), isCodedError('r1cs_invalid', /not below r/));
    assert.equal(row(2, Fr.modulus - 1n).constraints, 1);
    const gates = writeContainer(R1CS_FORMAT, [...readContainer(r1cs, R1CS_FORMAT), [4, Uint8Array.of(1, 0, 0, 0)]]);
    assert.throws(() => parseR1cs(gates), isCodedError('r1cs_invalid', /custom gates/));
  });
});

describe('parseWtns', () => {
  it('parseWtns returns the value of every wire', () => {
    const witness = parseWtns(wtns);
    assert.equal(witness.wires, 9);
    circuit.witness(5n, 6n).forEach((value, wire) => {
      assert.equal(witnessValue(witness, wire), value);
    });
  });

  it('parseWtns reports errors without quoting witness values', () => {
    assert.throws(
      () => parseWtns(writeWtns([1n, 4711n, Fr.modulus])),
      (thrown) => {
        isCodedError('wtns_invalid', /wire 2/)(thrown);
        assert.doesNotMatch(String(thrown), /4711|2188824/);
        return true;
      },
    );
    assert.throws(() => parseWtns(writeWtns([2n])), isCodedError('wtns_invalid', /constant one/));
    assert.throws(() => parseWtns(writeWtns([])), isCodedError('wtns_invalid', /no wires/));
  });
});

describe('parseZkey', () => {
  it('a zkey round-trips through parseZkey and writeZkey', () => {
    assert.deepEqual(writeZkey(parseZkey(zkey)), zkey);
  });

  const coordinate = (bytes: Uint8Array, offset: number, value: bigint) =>
    changed(bytes, (_, view) => {
      for (let i = 0; i < 4; i++) view.setBigUint64(offset + 8 * i, (value >> BigInt(64 * i)) & (2n ** 64n - 1n), true);
    });

  it('parseZkey rejects and identifies a point that is non-canonical, off the curve, or at infinity where that is not allowed', () => {
    const cases: readonly (readonly [number, number, RegExp])[] = [
      [2, 84, /header/],
      [3, 64, /IC\[1\]/],
      [5, 0, /A\[0\]/],
      [6, 64 * 3, /B1\[3\]/],
      [7, 128 * 3, /B2\[3\]/],
      [8, 64, /C\[1\]/],
      [9, 64 * 7, /H\[7\]/],
    ];
    for (const [section, offset, name] of cases) {
      const where = at(zkey, section, offset);
      assert.throws(() => parseZkey(coordinate(zkey, where, Fq.modulus)), isCodedError('zkey_invalid', name));
      if (section !== 2) {
        assert.throws(() => parseZkey(coordinate(zkey, where, 5n)), isCodedError('zkey_invalid', name));
        assert.throws(() => parseZkey(coordinate(zkey, where, 5n)), isCodedError('zkey_invalid', /not on the/));
      }
    }
    for (const [section, offset, name] of [
      [2, 84, /alpha1/],
      [3, 0, /IC\[0\]/],
      [9, 0, /H\[0\]/],
    ] as const) {
      const infinite = changed(zkey, (copy) => copy.fill(0, at(zkey, section, offset), at(zkey, section, offset) + 64));
      assert.throws(() => parseZkey(infinite), isCodedError('zkey_invalid', name));
      assert.throws(() => parseZkey(infinite), isCodedError('zkey_invalid', /infinity/));
    }
  });

  it('parseZkey accepts the point at infinity for an unconstrained wire', () => {
    const unused = at(zkey, 5, 64 * 4);
    assert.ok(zkey.subarray(unused, unused + 64).every((byte) => byte === 0));
    assert.doesNotThrow(() => parseZkey(zkey));
  });

  it('parseZkey rejects coefficients with an out-of-range matrix, row, wire or value', () => {
    const entry = at(zkey, 4, 4);
    for (const [offset, value, reason] of [
      [0, 2, /matrix/],
      [4, 8, /row/],
      [8, 9, /wire/],
    ] as const) {
      const bad = changed(zkey, (_, view) => view.setUint32(entry + offset, value, true));
      assert.throws(() => parseZkey(bad, { level: 'coefficients' }), isCodedError('zkey_invalid', reason));
      assert.doesNotThrow(() => parseZkey(bad, { level: 'header' }));
    }
    assert.throws(
      () => parseZkey(coordinate(zkey, entry + 12, Fr.modulus)),
      isCodedError('zkey_invalid', /not below r/),
    );
  });

  it('parseZkey rejects an unsupported protocol, modulus, domain size or public signal count', () => {
    const u32 = (offset: number, value: number) => changed(zkey, (_, view) => view.setUint32(offset, value, true));
    assert.throws(() => parseZkey(u32(at(zkey, 1), 2)), isCodedError('zkey_invalid', /Groth16/));
    assert.throws(() => parseZkey(u32(at(zkey, 2), 48)), isCodedError('zkey_curve_unsupported', /BLS12-381/));
    assert.throws(() => parseZkey(u32(at(zkey, 2), 40)), isCodedError('zkey_invalid', /40 bytes/));
    assert.throws(() => parseZkey(u32(at(zkey, 2, 4), 1)), isCodedError('zkey_invalid', /modulus q/));
    assert.throws(() => parseZkey(u32(at(zkey, 2, 40), 1)), isCodedError('zkey_invalid', /modulus r/));
    for (const size of [0, 1, 7, 2 ** 29]) {
      assert.throws(() => parseZkey(u32(at(zkey, 2, 80), size)), isCodedError('zkey_invalid', /domain/));
    }
    assert.throws(() => parseZkey(u32(at(zkey, 2, 76), 9)), isCodedError('zkey_invalid', /public/));
  });
});
