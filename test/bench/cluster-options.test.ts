import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { parseClusterBenchOptions } from '../../bench/cluster/options.ts';

describe('parseClusterBenchOptions', () => {
  it('by default, the cluster benchmark uses 15-second steps with 1, 8 and 64 workers and skips the --history and --tasks steps', () => {
    assert.deepEqual(parseClusterBenchOptions({}), {
      seconds: 15,
      workers: [1, 8, 64],
      rate: undefined,
      history: [],
      tasks: 0,
    });
  });

  it('parseClusterBenchOptions parses integers and comma-separated lists', () => {
    assert.deepEqual(
      parseClusterBenchOptions({
        seconds: '3',
        workers: '2, 4',
        rate: '200',
        history: '1000,1000000',
        tasks: '1000000',
      }),
      { seconds: 3, workers: [2, 4], rate: 200, history: [1_000, 1_000_000], tasks: 1_000_000 },
    );
  });

  for (const flags of [
    { seconds: '0' },
    { seconds: '1.5' },
    { workers: '4,2' },
    { workers: '1,,2' },
    { workers: '65' },
    { workers: '1,2,3,4,5,6,7,8,9' },
    { history: '99999999' },
    { rate: '0' },
    { tasks: 'many' },
  ]) {
    it(`parseClusterBenchOptions rejects ${JSON.stringify(flags)} with an error that names the flag`, () => {
      assert.throws(() => parseClusterBenchOptions(flags), { code: 'usage', field: Object.keys(flags)[0] });
    });
  }
});
