import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ReadBatcher } from '../../src/store/read-batcher.ts';

describe('ReadBatcher', () => {
  const reads: (readonly string[])[] = [];
  const batcher = new ReadBatcher(async (ids) => {
    reads.push(ids);
    if (ids.includes('broken') || (ids.includes('flaky') && reads.length === 1))
      throw new Error('database unavailable');
    return new Map(ids.filter((id) => id !== 'unknown').map((id) => [id, `row ${id}`]));
  }, 3);
  const get = async (...ids: string[]): Promise<unknown[]> => {
    reads.length = 0;
    return await Promise.all(ids.map((id) => batcher.get(id).catch((error: Error) => error.message)));
  };

  it('ReadBatcher serves concurrent lookups with one query and returns the requested row to each caller', async () => {
    assert.deepEqual(await get('a', 'b', 'a', 'unknown'), ['row a', 'row b', 'row a', undefined]);
    assert.deepEqual(reads, [['a', 'b', 'unknown']]);
  });

  it('ReadBatcher runs a new query when an ID is looked up again later', async () => {
    assert.deepEqual(await get('a'), ['row a']);
    assert.deepEqual(reads, [['a']]);
  });

  it('ReadBatcher retries a query for several IDs if the first attempt fails immediately', async (t) => {
    t.mock.method(performance, 'now', () => 0);
    assert.deepEqual(await get('a', 'flaky'), ['row a', 'row flaky']);
    assert.deepEqual(reads, [
      ['a', 'flaky'],
      ['a', 'flaky'],
    ]);
  });

  it('ReadBatcher uses a separate query for lookups beyond the query size limit', async () => {
    assert.deepEqual(await get('a', 'b', 'c', 'broken'), ['row a', 'row b', 'row c', 'database unavailable']);
    assert.deepEqual(reads, [['a', 'b', 'c'], ['broken']]);
  });
});
