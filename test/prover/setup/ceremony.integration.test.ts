/** Compares the keys of a ceremony with those of snarkjs, and tests bad input and cancellation. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import type { ErrorCode } from '../../../src/common/index.ts';
import { parseZkey } from '../../../src/prover/formats/index.ts';
import {
  applyBeacon,
  type CeremonyOptions,
  contributeToKey,
  foldKey,
  initCeremony,
  type KeyOutput,
  verifyCeremony,
} from '../../../src/prover/setup/index.ts';
import { assertSameBytes, BEACON, ours, snarkjs, withPtau, written, zkraftWith } from '../../support/ceremonies.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { closeSnarkjs, inMemory } from '../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { sectionOf, withSection } from './forged-keys.ts';
import { ALL_CIRCUITS, FEW_CIRCUITS, randomCircuit } from './odd-circuits.ts';
import { testSameKeys } from './same-keys.ts';

after(closeSnarkjs);

const inputs = await withPtau(chainCircuit(9).r1cs);
const initial = await ours.init(inputs);

describe('the same bytes as snarkjs', () => {
  for (const [name, r1cs] of Object.entries(scaled(FEW_CIRCUITS, ALL_CIRCUITS)))
    testSameKeys(name, () => withPtau(r1cs()));

  it('beacons of every length and with any name give the same keys as snarkjs', async () => {
    for (const beacon of [
      { hash: Uint8Array.of(0), iterationsExp: 11 },
      { name: '€'.repeat(64), hash: new Uint8Array(255).fill(0xfe), iterationsExp: 10 },
    ]) {
      assertSameBytes(await ours.beacon(initial, beacon), await snarkjs.beacon(initial, beacon));
    }
  });

  it('the generated ptau files have the Lagrange bases that snarkjs derives from their powers', async () => {
    for (const capacity of [4, 8]) {
      const { ptau } = await withPtau(randomCircuit(2), { capacity });
      const prepared = await written((to, { powersOfTau }) => powersOfTau.preparePhase2(inMemory(ptau), to));
      const bases = (file: Uint8Array) => sectionOf(file, 12).subarray(3 * 64, 15 * 64);
      assertSameBytes(bases(ptau), bases(prepared));
    }
  });
});

describe('ceremonies of both tools', () => {
  for (const [threads, tool] of scaled([0], [0, 2]).map((n) => [n, zkraftWith({ threads: n })] as const)) {
    it(`a ceremony that alternates between the tools has the same hashes in both, with ${threads} threads`, async () => {
      let zkey = initial;
      for (const step of [
        (key: Uint8Array) => tool.contribute(key, 'Zoë'),
        (key: Uint8Array) => snarkjs.contribute(key, 'second'),
        tool.beacon,
        snarkjs.contributeAsBellman,
        tool.contribute,
        snarkjs.beacon,
      ]) {
        zkey = await step(zkey);
      }
      const hashes = await tool.verify(zkey, inputs);
      assert.equal(new Set(hashes).size, 7);
      assert.deepEqual(hashes, await snarkjs.verify(zkey, inputs));
      const { contributions } = await verifyCeremony({ zkey, ptau: inputs.ptau, initial }, { threads });
      assert.deepEqual(
        contributions.map(({ name, beacon }) => [name, beacon?.iterationsExp]),
        [['Zoë'], ['second'], ['beacon', 10], ['bellman'], [], ['beacon', 10]].map(([name, exp]) => [name, exp]),
      );
    });
  }

  it('each contribution has a new secret, even with the same entropy, and returns the hashes that verify lists', async () => {
    const out = join(temporaryDirectory('ceremony'), 'next.zkey');
    const deltas = new Set<bigint | undefined>();
    for (let i = 0; i < 2; i++) {
      const result = await contributeToKey(
        { zkey: initial, out: { replace: out }, entropy: 'the same' },
        { threads: 0 },
      );
      const transcript = await verifyCeremony({ zkey: out, ...inputs }, { threads: 0 });
      assert.deepEqual({ ...result, isFolded: false, hasLegacyHash: false }, { ...transcript, isFromCeremony: true });
      deltas.add(parseZkey(readFileSync(out)).header.delta1?.x);
    }
    assert.equal(deltas.size, 2);
  });

  it('a contribution to a development key is not from a ceremony, and does not verify', async () => {
    const out = join(temporaryDirectory('ceremony'), 'next.zkey');
    const { zkey } = await cachedSetup(inputs.r1cs);
    assert.equal((await contributeToKey({ zkey, out }, { threads: 0 })).isFromCeremony, false);
    await assert.rejects(verifyCeremony({ zkey: out, ...inputs }, { threads: 0 }), isCodedError('key_refused'));
  });
});

describe('bad input', () => {
  const { r1cs, ptau } = inputs;
  /** Flips a bit of the point with the given index in a section of the ptau file. */
  const offCurve = (id: number, index: number, pointBytes = 64) =>
    withSection(ptau, id, (section) => section.with(index * pointBytes, (section[index * pointBytes] ?? 0) ^ 1));
  const fresh = (prepare: boolean) =>
    written(async (to, { powersOfTau, curves }) => {
      const first = prepare ? inMemory() : to;
      await powersOfTau.newAccumulator(await curves.getCurveFromName('bn128'), 4, first);
      if (prepare) await powersOfTau.preparePhase2(first, to);
    });

  const BAD_PTAUS: [name: string, file: () => Uint8Array | Promise<Uint8Array>, message: RegExp, code?: ErrorCode][] = [
    ['is empty', () => new Uint8Array(), /too short/],
    ['is an r1cs file', () => r1cs, /is actually a constraint system/],
    ['is truncated', () => ptau.subarray(0, -1000), /truncated/],
    ['has a short section', () => withSection(ptau, 13, (section) => section.subarray(0, 20 * 128)), /section/],
    ['is for another curve', () => withSection(ptau, 1, (section) => section.with(5, 0)), /BN254/, 'ptau_unsuitable'],
    ['is not prepared', () => fresh(false), /prepare/, 'ptau_unsuitable'],
    ['is too small', async () => (await withPtau(randomCircuit(4))).ptau, /2\^3.*2\^4/, 'ptau_unsuitable'],
    ['has no contribution', () => fresh(true), /contribution/],
    ['has a power of tau that is not on the curve', () => offCurve(2, 20), /curve/],
    ['has an alpha that is not on the curve', () => offCurve(4, 0), /alphaTauG1\[0\] is invalid/],
    ['has a beta in G2 that is not on the curve', () => offCurve(6, 0, 128), /betaG2 is invalid/],
    ['has a basis point that is not on the curve', () => offCurve(14, 16), /curve/],
    ['has a basis point in G2 that is not on the curve', () => offCurve(13, 16, 128), /curve/],
    ['has a point for H that is not on the curve', () => offCurve(12, 32), /curve/],
  ];
  for (const [name, file, message, code = 'ptau_invalid'] of BAD_PTAUS) {
    it(`init writes nothing if the ptau file ${name}`, async () => {
      const directory = temporaryDirectory('ceremony');
      const running = initCeremony({ r1cs, ptau: await file(), out: join(directory, 'key') }, { threads: 0 });
      await assert.rejects(running, isCodedError(code, message));
      assert.deepEqual(readdirSync(directory), []);
    });
  }

  it('a beacon needs a hash of 1 to 255 bytes, an exponent from 10 to 63 and a name of at most 64 characters', async () => {
    for (const [field, value] of [
      ['hash', new Uint8Array()],
      ['hash', new Uint8Array(256)],
      ['iterationsExp', 9],
      ['iterationsExp', 10.5],
      ['iterationsExp', 64],
      ['hash', '0102'],
      ['name', 7],
      ['name', 'x'.repeat(65)],
    ] as const) {
      await assert.rejects(ours.beacon(initial, { ...BEACON, [field]: value }), { code: 'invalid_input', field });
    }
  });
});

it('a step writes through a symbolic link, and refuses an output before it computes', async () => {
  const directory = temporaryDirectory('ceremony');
  const [link, target] = [join(directory, 'link'), join(directory, 'target')];
  writeFileSync(target, 'previous');
  symlinkSync(target, link);
  symlinkSync(join(directory, 'unmounted'), join(directory, 'dangling'));
  const options = { threads: 0, onProgress: () => assert.fail('the step has started') };
  for (const [out, code] of [
    [link, 'file_exists'],
    [join(directory, 'dangling'), 'file_exists'],
    [{ replace: directory }, 'file_invalid'],
    [join(directory, 'missing/key'), 'file_invalid'],
    [`${directory}/missing/`, 'file_invalid'],
    [join(target, 'key'), 'file_invalid'],
    ['', 'invalid_input'],
  ] as const) {
    await assert.rejects(applyBeacon({ zkey: initial, out, ...BEACON }, options), { code, field: 'out' });
  }
  await assert.rejects(initCeremony({ ...inputs, out: join(directory, 'missing/key') }, options), {
    message: /missing\/key cannot be written \(ENOENT[^)]*missing\/'\); create the directory/,
  });
  await initCeremony({ ...inputs, out: { replace: link } }, { threads: 0 });
  assertSameBytes(readFileSync(target), initial);
});

describe('cancellation', () => {
  const OPERATIONS: Record<string, (out: KeyOutput, options: CeremonyOptions) => Promise<unknown>> = {
    init: (out, options) => initCeremony({ ...inputs, out }, options),
    contribute: (out, options) => contributeToKey({ zkey: initial, out }, options),
    beacon: (out, options) => applyBeacon({ zkey: initial, out, ...BEACON }, options),
    verify: (_, options) => verifyCeremony({ zkey: initial, ...inputs }, options),
    fold: (out, options) => foldKey({ zkey: initial, r1cs: inputs.r1cs, out }, options),
  };
  for (const [name, operation] of Object.entries(OPERATIONS)) {
    for (const threads of scaled([0], [0, 2])) {
      it(`${name} with ${threads} threads reports progress, and keeps the previous output unless it is told to replace it and is not cancelled`, async () => {
        const directory = temporaryDirectory('ceremony');
        const out = join(directory, 'key');
        const fractions: number[] = [];
        await operation(out, { threads, onProgress: (_, fraction) => fractions.push(fraction) });
        assert.deepEqual(
          fractions,
          fractions.toSorted((a, b) => a - b),
        );
        assert.ok(fractions.length > 1 && fractions.every((fraction) => fraction >= 0 && fraction <= 1));

        writeFileSync(out, 'previous');
        if (name !== 'verify') await assert.rejects(operation(out, { threads }), isCodedError('file_exists'));
        for (const reports of [0, 1, fractions.length >> 1]) {
          const controller = new AbortController();
          let left = reports;
          if (left === 0) controller.abort();
          const onProgress = () => --left === 0 && controller.abort();
          const running = operation({ replace: out }, { threads, signal: controller.signal, onProgress });
          await assert.rejects(running, isCodedError('cancelled'));
          assert.deepEqual([readdirSync(directory), readFileSync(out, 'utf8')], [['key'], 'previous']);
        }
      });
    }
  }

  it('a beacon can be cancelled while it is hashed', async () => {
    const tool = zkraftWith({ threads: 0, signal: AbortSignal.timeout(200) });
    await assert.rejects(tool.beacon(initial, { ...BEACON, iterationsExp: 63 }), isCodedError('cancelled'));
  });
});
