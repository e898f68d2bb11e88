/** Tests which versions and members of a stored tree a job selects, against a real gateway that proves nothing. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import {
  type Client,
  createClient,
  hashLeaf,
  type JobOptions,
  proveItems,
  proveRows,
  rowRef,
  type Template,
} from '../../src/client/node.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

let fixture: TestGateway;
let client: Client;
before(async () => {
  fixture = await testGateway();
  client = createClient({ url: fixture.gateway.url });
});
after(() => fixture.gateway.close());

const rowsOf = (...ids: number[]) => ids.map((id) => ({ amount: 7, note: 'text', id }));
const leafOf = (id: number): bigint => (id === 0 ? 0n : hashLeaf([id, 7]));

/** Creates a tree of hashed rows. The ID 0 stands for a removed member. */
async function create(name: string, ...ids: number[]): Promise<void> {
  await client.createTree({ name, depth: 8 });
  await client.appendLeaves(name, ids.map(leafOf), { row_length: 2 });
}

/** Runs a job until it submits its first batch, and returns that request. */
async function firstBatch(run: (client: Client, options: JobOptions) => Promise<unknown>) {
  const stop = new AbortController();
  let request:
    | { version?: number; tree_tag?: string; paths?: { m: { version: number; tree_tag?: string } }[] }
    | undefined;
  async function intercept(batch: object): Promise<never> {
    request = batch;
    stop.abort();
    throw new Error('stopped');
  }
  const spied = { ...client, submitProof: intercept, submitMerkleBatch: intercept };
  await run(spied, { signal: stop.signal }).catch((error) => {
    if (request === undefined) throw error;
  });
  return request;
}

const rowsJob = (template: Template, rows: object[], out = temporaryDirectory('job')) =>
  firstBatch((spied, options) => proveRows(spied, { circuit_id: 'merkle-8', template, rows, out }, options));
const byNumber = (tree: string): Template => ({ paths: { m: { tree_id: tree, leaf_index: rowRef('#') } }, input: {} });

it('a job refuses a row number as an index if a member is elsewhere, and says what to use', async () => {
  await create('kept', 1, 0, 3, 4);
  await create('grown', 1, 3, 2, 4);
  await create('prepended', 2, 3, 1);
  for (const [tree, ids, place] of [
    ['kept', [1, 3, 4], /row 1 .* at index 2 /],
    ['grown', [1, 2, 3, 4], /row 2 .* at index 1 /],
    ['prepended', [1, 2, 3], /row 1 .* at index 0 /],
  ] as const) {
    const out = temporaryDirectory('job');
    const refused = { code: 'invalid_input', field: 'paths.m.leaf_index', message: place, remedy: /"row": \[/ };
    await assert.rejects(rowsJob(byNumber(tree), rowsOf(...ids), out), refused);
    assert.ok(!existsSync(join(out, 'job.json')));
  }
  const paths = { m: { tree_id: 'kept', row: [rowRef('id'), rowRef('amount')] } };
  await assert.rejects(rowsJob({ paths, input: { index: rowRef('#') } }, rowsOf(1, 3, 4)), {
    remedy: /\$m.leaf_index/,
  });
  await rowsJob({ paths, input: { salt: rowRef('#') } }, rowsOf(1, 3, 4));
});

it('a job checks row numbers whatever the first rows hold', async () => {
  await create('later', 2, 3, 4, 5);
  await create('equal', 7, 3, 2);
  const ids = (length: number, from: number) => Array.from({ length }, (_, i) => from + i);
  for (const [tree, rows, message] of [
    ['later', rowsOf(1, 2, 3, 4), /row 1 .* at index 0 /],
    ['later', rowsOf(...ids(3_000, 100), 5), /row 3000 .* at index 3 /],
    ['later', [{ note: 'total' }, ...rowsOf(2, 3)], /row 1 .* at index 0 /],
    // Both orders of the first row's values give its leaf.
    ['equal', rowsOf(7, 2, 3), /row 2 .* at index 1 /],
  ] as const) {
    await assert.rejects(rowsJob(byNumber(tree), [...rows]), { code: 'invalid_input', message });
  }
  assert.ok(await rowsJob(byNumber('equal'), rowsOf(7, 3, 2)));
});

it('a job refuses a row that is no member if its number is the index of a member', async () => {
  await create('others', 0, 2, 3);
  await assert.rejects(rowsJob(byNumber('others'), rowsOf(1, 2, 9)), /row 2 .* is not in the tree/);
  assert.ok(await rowsJob(byNumber('others'), rowsOf(1, 2, 3, 9)));
  assert.ok(await rowsJob(byNumber('others'), [...rowsOf(1, 2), { id: 3, amount: 7 }]));
});

it('row numbers are indices in a file with a row for each position, and in the start of such a file', async () => {
  await create('whole', 1, 0, 3, 4);
  for (const ids of [[1, 2, 3, 4], [1, 2, 3], [1]]) await rowsJob(byNumber('whole'), rowsOf(...ids));
});

it('rows that do not show their leaves are refused only if a removed position lacks a row', async () => {
  await create('secret', 1, 0, 3);
  const secrets = (length: number) => Array.from({ length }, (_, i) => ({ secret: 100 + i }));
  await assert.rejects(rowsJob(byNumber('secret'), secrets(2)), /index 1 was removed/);
  for (const length of [1, 3]) await rowsJob(byNumber('secret'), secrets(length));
});

it('a job keeps the version that its tag had at the start, after the tag has moved or was deleted', async () => {
  await create('tagged', 1, 2);
  await client.tagTree('tagged', 'live');
  await client.appendLeaves('tagged', [leafOf(3)], { row_length: 2 });
  const [rowsOut, itemsOut] = [temporaryDirectory('job'), temporaryDirectory('job')];
  const template = { paths: { m: { tree_id: 'tagged', tree_tag: 'live', leaf: leafOf(1) } }, input: {} };
  const items = { tree_id: 'tagged', items: [{ leaf_index: 0, external_hash: 1n }], out: itemsOut };
  const itemsJob = (tag: string, restart = false) =>
    firstBatch((spied, options) => proveItems(spied, { ...items, tree_tag: tag, restart }, options));
  await assert.rejects(itemsJob('mistyped'), { code: 'tree_version_not_found' });
  for (const change of [
    async () => {},
    () => client.tagTree('tagged', 'live'),
    () => client.untagTree('tagged', 'live'),
  ]) {
    await change();
    for (const at of [(await rowsJob(template, rowsOf(1), rowsOut))?.paths?.[0]?.m, await itemsJob('live')]) {
      assert.deepEqual([at?.version, at?.tree_tag], [1, undefined]);
    }
  }
  await client.tagTree('tagged', 'next');
  await assert.rejects(itemsJob('next'), { code: 'file_exists' });
  assert.equal((await itemsJob('next', true))?.version, 2);
});

it('a job finds the members of a corrected list by their rows, and warns if its tag has moved when it resumes', async () => {
  await create('corrected', 1, 0, 3, 2);
  await client.tagTree('corrected', 'live');
  const out = temporaryDirectory('job');
  const items = join(temporaryDirectory('items'), 'list.csv');
  writeFileSync(items, 'id,amount\n1,7\n2,7\n3,7\n');
  const request = { tree_id: 'corrected', tree_tag: 'live', items, hashColumns: ['id', 'amount'], out };
  const first = new AbortController();
  const failed: unknown[] = [];
  const running = proveItems(client, request, { signal: first.signal, onRowFailed: (row) => failed.push(row) });
  const pins = join(out, 'job.json');
  await until(() => existsSync(pins) && readFileSync(pins, 'utf8').includes('circuit_id'));
  assert.deepEqual(failed, []);
  first.abort();
  await assert.rejects(running, { code: 'cancelled' });
  await client.removeLeaves('corrected', [0]);
  await client.tagTree('corrected', 'live');
  const second = new AbortController();
  await assert.rejects(
    proveItems(client, request, { signal: second.signal, onWarning: (message) => second.abort(message) }),
  );
  assert.match(second.signal.reason, /keeps the versions.*tag live of tree corrected has moved from version 1 to 2/);
});
