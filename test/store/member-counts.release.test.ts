/** Tests counting the members of a tree with a million leaves, as a gateway does after an upgrade. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { testGateway } from '../gateway/support.ts';
import { execute } from '../support/postgres.ts';

const SIZE = 2 ** 20;

test('counting a million leaves reports its progress, can be cancelled, and reads each leaf once', async (t) => {
  const { gateway, store, connectionString } = await testGateway();
  t.after(() => gateway.close());
  const client = createClient({ url: gateway.url });
  const leaves = Array.from({ length: SIZE }, (_, i) => BigInt(i + 1));
  const id = 'large';
  await client.importLeaves({ name: id, depth: 20 }, leaves);
  await client.removeMembers(id, [{ leaf: 7n }]);
  const counts = () =>
    execute(connectionString, 'SELECT member_count, removed_count FROM tree_versions ORDER BY version');
  const expected = await counts();
  await execute(connectionString, 'UPDATE tree_versions SET member_count = NULL, removed_count = NULL');

  const logger = silentLogger.child({});
  const cancellation = new AbortController();
  t.mock.method(logger, 'info', () => cancellation.abort(), { times: 1 });
  await assert.rejects(store.trees.countMembers({ logger, signal: cancellation.signal }), { name: 'AbortError' });
  assert.equal((await client.getTree(id)).member_count, undefined);

  await execute(connectionString, 'UPDATE tree_versions SET member_count = NULL');
  const progress: unknown[] = [];
  t.mock.method(logger, 'info', ({ leaves_read }: { leaves_read?: number }) => progress.push(leaves_read));
  while (await store.trees.countMembers({ logger, signal: new AbortController().signal }));
  assert.deepEqual(await counts(), expected);
  assert.equal((await client.getTree(id)).member_count, SIZE - 1);
  assert.deepEqual(progress, [SIZE / 4, SIZE / 2, (3 * SIZE) / 4, SIZE, undefined]);
});
