import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { multiplesOf } from '../../../../src/prover/backends/webgpu/groth16/known-answers.ts';
import type { GroupName } from '../../../../src/prover/backends/webgpu/wgsl/curve.ts';
import { Fr } from '../../../../src/prover/bn254/index.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import type { MsmRequest } from './msm-body.ts';

const BODY = new URL('./msm-body.js', import.meta.url);
const random = new SeededRandom(11);

/** The discrete logarithms of the points. Logarithm 0 denotes the point at infinity. */
const LOGS = [1n, 1n, -1n, 0n, 2n, 5n, 5n, 7n, -3n, 0n, 12n, 1n, 9n, -9n].map((log) => Fr.create(log));
/** Returns a scalar that repeats `digit` in as many `width`-bit windows as fit in 252 bits. */
const repeated = (width: number, digit: number): bigint =>
  Array.from({ length: Math.floor(252 / width) }, (_, i) => BigInt(digit) << BigInt(width * i)).reduce((a, b) => a + b);
/**
 * Two scalars for each MSM window width from 4 to 8 bits. One repeats the largest signed digit, and the other repeats
 * the smallest value that causes a carry into the next window.
 */
const BOUNDS = [4, 5, 6, 7, 8].flatMap((width) => [0, 1].map((more) => repeated(width, 2 ** (width - 1) + more)));
const PROOFS = [
  LOGS.map((_, i) => [0n, 1n, R - 1n, 2n][i % 4] as bigint),
  LOGS.map((_, i) => BOUNDS[i % BOUNDS.length] as bigint),
  LOGS.map(() => R - 2n),
  LOGS.map(() => R - 2n),
  LOGS.map(() => random.bigintBelow(R)),
  LOGS.map(() => 0n),
];
/** So many points that the bucket of the scalar 1 has blocks of parts on three levels. */
const MANY = Array.from({ length: 900 }, (_, i) => BigInt((i % 40) + 1));

function casesOf(group: GroupName): (MsmRequest & { readonly name: string; readonly logs: readonly bigint[] })[] {
  const arrayOf = (logs: readonly bigint[]) => ({ file: multiplesOf(group, logs), offset: 0, to: logs.length });
  const points = { group, arrays: [arrayOf(LOGS.slice(0, 9)), arrayOf(LOGS.slice(9))], tableBytesMax: 2 ** 29 };
  const small = { ...points, pointsMax: 5, tableBytesMax: 2 * 12 * (group === 'g1' ? 64 : 128) };
  const long = Array.from({ length: 70 }, (_, i) => LOGS.map((_, j) => BigInt((i * j) % 7)));
  return [
    { name: 'one table', logs: LOGS, points, scalars: PROOFS, chains: PROOFS.map(() => 1) },
    { name: 'chains', logs: LOGS, points, scalars: PROOFS, chains: [1, 5] },
    { name: 'several tables with several passes', logs: LOGS, points: small, scalars: PROOFS, chains: [4, 2] },
    { name: 'a chain that is cut', logs: LOGS, points, scalars: long, chains: [70] },
    {
      name: 'skewed buckets without multiples',
      logs: MANY,
      points: { group, arrays: [arrayOf(MANY)], tableBytesMax: 0 },
      scalars: [900, 700, 131].map((ones) => MANY.map((_, i) => (i < ones ? 1n : BigInt(i % 5)))),
      chains: [1, 1, 1],
    },
  ];
}

describe('GPU fixed-base MSM', () => {
  // forms.nightly.test.ts has whole proofs in every form.
  for (const [group, form] of [
    ['g1', 'interpreted'],
    ['g2', 'interpreted'],
    ['g1', 'wide'],
  ] as const) {
    onEachGpuAdapter(`MSMs in ${group} match the reference in the ${form} form`, async (run) => {
      const msms = casesOf(group);
      const results = await run<Uint8Array[][]>(BODY, { form, msms });
      for (const [i, { name, logs, scalars }] of msms.entries()) {
        const sums = scalars.map((each) =>
          logs.reduce((sum, log, j) => Fr.create(sum + log * (each[j] as bigint)), 0n),
        );
        assert.deepEqual(
          results[i]?.map(String),
          sums.map((sum) => String(multiplesOf(group, [sum]))),
          name,
        );
      }
    });
  }
});
