import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { formatEstimate } from '../../bench/harness/report.ts';
import {
  estimateOf,
  interleave,
  quantile,
  type Rounds,
  ratioOf,
  speedupText,
  timingOf,
} from '../../bench/harness/statistics.ts';
import { fc } from '../support/fast-check.ts';

describe('intervals', () => {
  const logsOf = ({ value, low = 0, high = 0 }: ReturnType<typeof estimateOf>) =>
    [low, value, high].map((each) => Number(Math.log(each).toFixed(3)));

  it("the interval of a ratio is that of R's paired t.test on Student's sleep data", () => {
    const first = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0, 2];
    const second = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4];
    assert.deepEqual(logsOf(ratioOf(first.map(Math.exp), second.map(Math.exp))), [-2.46, -1.58, -0.7]);
  });

  it('the margin uses the published quantiles of t', () => {
    for (const [count, t, alpha] of [
      [2, 63.657, 0.01],
      [4, 12.924, 0.001],
      [30, 3.038, 0.005],
      [2, 12.706],
      [4, 3.182],
      [12, 2.201],
      [30, 2.045],
      [120, 1.98],
    ] as const) {
      // The logarithms are 1 and -1 in turn, so their standard error is 1 / sqrt(count - 1).
      const { high = 0 } = estimateOf(
        Array.from({ length: count }, (_, i) => Math.exp((-1) ** i)),
        alpha,
      );
      assert.ok(Math.abs(Math.log(high) * Math.sqrt(count - 1) - t) < 0.003, `${count} samples`);
    }
  });

  it('a load that slows both sides of a round does not widen the interval of their ratio', () => {
    assert.deepEqual(ratioOf([30, 90, 45], [10, 30, 15]), { value: 3, low: 3, high: 3 });
  });

  it('timingOf omits a figure that any sample lacks, and one sample gives no interval', () => {
    const { cpu_ms, peak_rss_mb } = timingOf([
      { wallMs: 1, cpuMs: 1, peakRssMb: 9 },
      { wallMs: 1, peakRssMb: 7 },
    ]);
    assert.deepEqual([cpu_ms, peak_rss_mb], [undefined, 9]);
    assert.deepEqual(estimateOf([0.0000743219]), { value: 0.000074322 });
  });
});

it('a figure has no more digits than its interval supports, and the bounds are rounded outwards', () => {
  for (const [key, value, low, high, text] of [
    ['speedup', 7.82, 2.9, 21.1, '8 (2 to 22)'],
    ['speedup', 9.63, 8.91, 10.41, '9.6 (8.9 to 10.5)'],
    ['speedup', 1.004, 0.971, 1.038, '1.00 (0.97 to 1.04)'],
    ['speedup', 1.3, 1.064, 1.59, '1.3 (1.06 to 1.6)'],
    ['speedup', 3.4, 1.92, 6.1, '3 (1.9 to 7)'],
    ['speedup', 3, 0.036, 250, '3 (0.03 to 250)'],
    ['speedup', 1.1, 1.1, 1.1, '1.10 (1.10 to 1.10)'],
    ['speedup', 7.82, undefined, undefined, 'about 8'],
    ['wall_ms', 1_234, 987, 1_543, '1.2 s (0.9 to 1.6)'],
    ['hours_per_million', 12_345, 11_100, 13_730, '12,000 (11,000 to 14,000)'],
  ] as const) {
    assert.equal(formatEstimate(key, { value, low, high }), text);
  }
});

it('a speedup is called faster or slower only if its interval excludes 1', () => {
  const speedups = [
    { value: 2, low: 1.6, high: 2.5 },
    { value: 0.5, low: 0.4, high: 0.625 },
    { value: 1.2, low: 0.9, high: 1.6 },
    { value: 2.3 },
  ];
  assert.deepEqual(
    speedups.map((speedup) => speedupText(speedup, 'B')),
    [
      '2.0 (1.6 to 2.5) times as fast as B',
      '2.0 (1.6 to 2.5) times as slow as B',
      '1.2 (0.9 to 1.6) times as fast as B (inconclusive)',
      'about 2 times as fast as B in a single run',
    ],
  );
});

it('operations take turns in alternating order, for as many rounds from 3 to 10 as fit in the budget', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const run = async (rounds: Rounds) => {
    const [order, fractions]: [number[], number[]] = [[], []];
    const operations = [1_000, 9_000].map((ms) => async () => {
      nowMs += ms;
    });
    const series = await interleave(operations, 0, rounds, (fraction, index) => {
      order.push(index);
      fractions.push(fraction);
    });
    assert.deepEqual(
      fractions,
      fractions.toSorted((a, b) => a - b),
    );
    assert.ok(fractions[0] === 0 && Number(fractions.at(-1)) > 0.7 && Number(fractions.at(-1)) < 1);
    return { order: order.join(''), counts: series.map(({ length }) => length) };
  };
  assert.deepEqual(await run({ budgetMs: 49_000 }), { order: '01100110', counts: [4, 4] });
  assert.deepEqual((await run({ budgetMs: 1 })).counts, [3, 3]);
  assert.deepEqual((await run({ budgetMs: 1e9 })).counts, [10, 10]);
  assert.deepEqual((await run(12)).counts, [12, 12]);
});

describe('quantile', () => {
  const quartiles = (samples: readonly number[]) => [0, 0.25, 0.5, 0.75, 1].map((part) => quantile(samples, part));

  it('quantile sorts numerically, interpolates between samples and does not modify its input', () => {
    const samples = [10, 30, 20, 100];
    assert.deepEqual(quartiles(samples), [10, 17.5, 25, 47.5, 100]);
    assert.deepEqual(samples, [10, 30, 20, 100]);
    assert.deepEqual(quartiles([7]), [7, 7, 7, 7, 7]);
  });

  it('quantiles ascend, and at most half of the samples are on either side of the median', () => {
    const lists = fc.array(fc.double({ min: 0, max: 1e6, noNaN: true }), { minLength: 1, maxLength: 30 });
    fc.assert(
      fc.property(lists, (samples) => {
        assert.deepEqual(
          quartiles(samples),
          quartiles(samples).sort((a, b) => a - b),
        );
        const median = quantile(samples, 0.5);
        assert.ok(samples.filter((s) => s < median).length <= samples.length / 2);
        assert.ok(samples.filter((s) => s > median).length <= samples.length / 2);
      }),
    );
  });

  it('quantile throws for an empty list or a non-finite sample', () => {
    for (const samples of [[], [1, Number.NaN]]) assert.throws(() => quantile(samples, 0.5), { code: 'internal' });
  });
});
