/**
 * Tests the f64 NTT butterflies with limbs at their bounds. Rounding errors are most likely at those bounds, which
 * random field elements almost never reach.
 *
 * A twiddle factor is stored as five rows, one precomputed multiple per limb. Kernels that propagate carries before
 * multiplying are given the rows of an actual factor. Kernels that multiply the limbs unchanged are given arbitrary
 * rows.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { type KernelExports, type Kernels, RESERVED_BYTES, TWIDDLE_BYTES } from '../../../src/prover/kernels/index.ts';
import { TIER_NAMES, testKernels } from '../../support/kernels.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

const HALF = 2n ** 50n;
const LIMB = HALF + 64n;
const BOUNDS = {
  reduced: [LIMB, (HALF * 379n) / 1000n],
  wide: [2n * LIMB, (HALF * 16n) / 10n],
} as const;
type Size = keyof typeof BOUNDS;

const random = new SeededRandom(SEED);

/** Returns five random limbs. Most have a magnitude at or near their limit in `BOUNDS[size]`. */
function limbs(size: Size): bigint[] {
  return Array.from({ length: 5 }, (_, i) => {
    const max = BOUNDS[size][i === 4 ? 1 : 0];
    const kind = random.below(4);
    const value = kind === 0 ? random.bigintBelow(max) : max - BigInt(random.below(kind === 1 ? 100 : 1));
    return random.below(2) === 0 ? value : -value;
  });
}

function rowsOfFactor(factor: bigint): bigint[][] {
  return Array.from({ length: 5 }, (_, i) => {
    let rest = Fr.mul(factor, 2n ** BigInt(51 * (i + 1)));
    if (rest > Fr.modulus / 2n) rest -= Fr.modulus;
    return Array.from({ length: 5 }, (_, j) => {
      const digit = j === 4 ? rest : BigInt.asIntN(51, rest);
      rest = (rest - digit) / 2n ** 51n;
      return digit;
    });
  });
}

const numberOf = (element: readonly bigint[]): bigint =>
  element.reduce((sum, limb, i) => sum + limb * 2n ** BigInt(51 * i), 0n);

/** An element of the array under test: the index of its pack, and its lane. */
type Position = readonly [pack: number, lane: number];

/** One call of a kernel, and the butterflies that it must apply: two elements and the index of a twiddle factor. */
interface Call {
  readonly name: keyof KernelExports;
  readonly args: readonly number[];
  readonly butterflies: readonly (readonly [Position, Position, number])[];
}

const PACK_BYTES = 80;
const [PACKS, TWIDDLES] = [43, 14];
const X = RESERVED_BYTES;
const W = X + PACKS * PACK_BYTES;
const WORK = W + TWIDDLES * TWIDDLE_BYTES;

/** The native tiers take two or four packs, tiles or blocks at a time. This many leave a remainder in both. */
const COUNT = 7;

const range = (n: number): number[] => Array.from({ length: n }, (_, i) => i);

/** Returns the butterflies on both lanes of the packs x and y. */
const inLanes = (x: number, y: number, twiddle: number): Call['butterflies'] =>
  range(2).map((lane) => [[x, lane], [y, lane], twiddle]);

/** Returns calls of every kernel. */
function callsOf(form: 'loose' | 'tight'): Call[] {
  const y = X + COUNT * PACK_BYTES;
  const row = range(COUNT).flatMap((i) => inLanes(i, COUNT + i, 0));
  const stage = range(3 * COUNT).flatMap((i) =>
    inLanes(i + 3 * Math.floor(i / 3), i + 3 * Math.floor(i / 3) + 3, i % 3),
  );
  const cross = range(2 * COUNT).map((i) => [[i, 0], [i, 1], i] as const);
  return [
    { name: `fr_ntt_sum_row_${form}`, args: [X, y, COUNT], butterflies: row },
    ...(['dif', 'dit'] as const).flatMap((kind): Call[] => [
      { name: `fr_ntt_${kind}_row_${form}`, args: [X, y, W, COUNT], butterflies: row },
      { name: `fr_ntt_${kind}_stage_${form}`, args: [X, W, 3, COUNT], butterflies: stage },
      ...(form === 'tight'
        ? [{ name: `fr_ntt_${kind}_cross` as const, args: [X, W, COUNT, WORK], butterflies: cross }]
        : []),
    ]),
  ];
}

const DIGIT_INVERSE = Fr.inverse(2n ** 51n);

function check({ memory, exports }: Kernels, { name, args, butterflies }: Call, form: 'loose' | 'tight'): void {
  const [inputSize, outputSize] = form === 'loose' ? (['reduced', 'wide'] as const) : (['wide', 'reduced'] as const);
  const floats = new Float64Array(memory.buffer);
  const indexOf = ([pack, lane]: Position, limb: number): number => (X + pack * PACK_BYTES) / 8 + 2 * limb + lane;
  const read = (at: Position): bigint[] => range(5).map((limb) => BigInt(floats[indexOf(at, limb)] as number));
  const positions = range(2 * PACKS).map((i): Position => [i >> 1, i & 1]);
  for (const at of positions) for (const [i, limb] of limbs(inputSize).entries()) floats[indexOf(at, i)] = Number(limb);
  const twiddles = range(TWIDDLES).map((i) => {
    if (/_sum_/.test(name) || (/dif_stage/.test(name) && i === 0)) return rowsOfFactor(1n);
    if (/dit_.*loose/.test(name)) return range(5).map(() => limbs('reduced'));
    return rowsOfFactor(random.bigintBelow(Fr.modulus));
  });
  for (const [i, rows] of twiddles.entries()) floats.set(rows.flat().map(Number), (W + i * TWIDDLE_BYTES) / 8);

  const expected = new Map(positions.map((at) => [`${at}`, numberOf(read(at))]));
  for (const [first, second, twiddle] of butterflies) {
    const [x, y, rows] = [read(first), read(second), twiddles[twiddle] as bigint[][]];
    const times = (element: readonly bigint[]): bigint =>
      element.reduce((sum, limb, i) => sum + limb * numberOf(rows[i] as bigint[]), 0n) * DIGIT_INVERSE;
    const isDif = /_dif_/.test(name);
    expected.set(`${first}`, numberOf(x) + (isDif ? numberOf(y) : times(y)));
    expected.set(`${second}`, isDif ? times(x) - times(y) : numberOf(x) - times(y));
  }
  (exports[name] as (...args: number[]) => void)(...args);
  assert.deepEqual(
    positions.map((at) => Fr.create(numberOf(read(at)))),
    [...expected.values()].map((value) => Fr.create(value)),
    name,
  );
  for (const at of butterflies.flatMap((butterfly) => [butterfly[0], butterfly[1]])) {
    for (const [i, limb] of read(at).entries()) {
      const max = BOUNDS[outputSize][i === 4 ? 1 : 0];
      assert.ok(limb <= max && -limb <= max, `${name}: limb ${i} is ${limb}, which exceeds the bound ${max}`);
    }
  }
}

// The elements of `int2` all have the same limb bounds, and the NTT tests cover its butterflies.
const tiers = TIER_NAMES.filter((name) => name !== 'int2');
if (tiers.length === 0) it.skip('this CPU has only the int2 tier');
for (const tier of tiers) {
  it(`the NTT kernels of ${tier} give exact results within their output bounds when input limbs have extreme values`, async () => {
    const kernels = await testKernels(tier, 1 << 20);
    for (let round = 0; round < scaled(25, 2000); round++)
      for (const form of ['loose', 'tight'] as const) for (const call of callsOf(form)) check(kernels, call, form);
  });
}
