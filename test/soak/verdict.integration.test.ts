import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { evaluate, median, type Sample, THRESHOLDS, type Window } from './verdict.ts';

const WINDOW: Window = {
  readyPages: 60,
  readyRows: 32,
  readyScans: 10,
  projectPages: 120,
  indexHeight: 2,
};

function sample(tasks: number, fields: Partial<Sample> = {}, window: Partial<Window> = {}): Sample {
  return {
    tasks,
    snapshotBytes: 50_000,
    rssBytes: 260_000_000,
    heapBytes: 25_000_000,
    logBytes: 5_000_000,
    windows: [1, 2, 3].map(() => ({ ...WINDOW, ...window })),
    ...fields,
  };
}

const failed = (...samples: readonly Sample[]): string[] =>
  evaluate(samples, THRESHOLDS)
    .filter(({ pass }) => !pass)
    .map(({ name }) => name);

describe('soak evaluation', () => {
  test('the soak evaluation passes when costs stay constant or decrease', () => {
    assert.deepEqual(failed(sample(1_000), sample(5_000), sample(10_000)), []);
    assert.deepEqual(failed(sample(1_000), sample(10_000, {}, { projectPages: 60 })), []);
  });

  test('the soak evaluation fails if the pages accessed by database writes grow by more than 20%', () => {
    const grows = (window: Partial<Window>) => failed(sample(1_000), sample(5_000), sample(10_000, {}, window));
    assert.deepEqual(grows({ projectPages: 143 }), []);
    assert.deepEqual(grows({ projectPages: 145 }), ['projection write']);
  });

  test('the soak evaluation allows the pages accessed by database writes to grow in proportion to the B-tree index height, but no faster', () => {
    const withPages = (projectPages: number) =>
      failed(sample(10_000), sample(100_000, {}, { projectPages, indexHeight: 3 }));
    assert.deepEqual(withPages(179), []);
    assert.deepEqual(withPages(181), ['projection write']);
  });

  test('the soak evaluation fails if the ready-task query exceeds its page budget in any sample', () => {
    const once = (window: Partial<Window>) => failed(sample(1_000), sample(5_000, {}, window), sample(10_000));
    assert.deepEqual(once({ readyPages: 83 }), []);
    assert.deepEqual(once({ readyPages: 84 }), ['ready-task query']);
    assert.deepEqual(once({ readyPages: 84, readyRows: 33 }), []);
    assert.deepEqual(once({ readyPages: Number.NaN }), ['ready-task query']);
  });

  test('the soak evaluation ignores an outlier in a single measurement window', () => {
    const windows = [WINDOW, { ...WINDOW, projectPages: 900 }, WINDOW];
    assert.deepEqual(failed(sample(1_000), sample(10_000, { windows })), []);
  });

  test('the soak evaluation fails if the snapshot or log directory exceeds its limit in any sample', () => {
    const once = (fields: Partial<Sample>) => failed(sample(1_000), sample(5_000, fields), sample(10_000));
    assert.deepEqual(once({ snapshotBytes: 1_000_001 }), ['state snapshot']);
    assert.deepEqual(once({ logBytes: 64_000_001 }), ['log directory']);
  });

  test('the soak evaluation ignores memory growth in the first 20% of a run, but fails on later growth of more than 10%', () => {
    for (const [field, name] of [
      ['rssBytes', 'RSS'],
      ['heapBytes', 'heap in use'],
    ] as const) {
      const run = (early: number, settled: number, late: number) =>
        failed(
          sample(1_000, { [field]: early }),
          sample(2_000, { [field]: settled }),
          sample(9_000, { [field]: late }),
          sample(10_000, { [field]: settled }),
        );
      assert.deepEqual(run(100, 200, 219), []);
      assert.deepEqual(run(100, 200, 221), [name]);
    }
  });

  test('the soak evaluation treats a missing measurement as a failure', () => {
    assert.deepEqual(failed(...[1_000, 10_000].map((tasks) => sample(tasks, { snapshotBytes: 0 }))), [
      'state snapshot',
    ]);
    assert.deepEqual(failed(sample(1_000), sample(10_000, {}, { projectPages: Number.NaN })), ['projection write']);
    assert.throws(() => evaluate([sample(1_000)], THRESHOLDS), /two samples/);
  });
});

test('median returns the middle value, the lower middle value of an even-length list, or NaN for an empty list', () => {
  assert.equal(median([9, 1, 5]), 5);
  assert.equal(median([4, 1, 3, 2]), 2);
  assert.ok(Number.isNaN(median([])));
});
