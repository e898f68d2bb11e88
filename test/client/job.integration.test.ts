/** Tests item files and resumable proving jobs against a fake gateway. */
import assert from 'node:assert/strict';
import { appendFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { createClient, JobDirectory, type JobOptions, proveItems, readItems } from '../../src/client/node.ts';
import { zkraft } from '../support/cli.ts';
import { FULL_SIZE } from '../support/scale.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startFakeGateway } from './fake-gateway.ts';

const itemsOf = (length: number) =>
  Array.from({ length }, (_, i) => ({ leaf_index: i, external_hash: BigInt(100 + i) }));
const signalsOf = (length: number) => itemsOf(length).map(({ external_hash }) => ['3', String(external_hash)]);

async function setUp(t: TestContext) {
  const out = temporaryDirectory('job');
  const gateway = await startFakeGateway(t);
  const client = createClient({ url: gateway.url, retry: { initialMs: 1, capMs: 1 } });
  const resultsPath = join(out, 'results.jsonl');
  const results = () =>
    readFileSync(resultsPath, 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line));
  const run = (options: JobOptions = {}, request = {}) =>
    proveItems(
      client,
      { tree_id: 't', items: itemsOf(20), out, ...request },
      { batchItems: 3, batchesMax: 2, ...options },
    );
  /** Runs the job and makes it stop, without cancelling its batches, as soon as `count` items are proved. */
  const crashAt = (count: number) =>
    assert.rejects(run({ onProgress: ({ proved }) => assert.ok(proved < count, 'crash') }), /crash/);
  const submitted = () => gateway.batches.flatMap(({ items }) => items.map((item) => item.leaf_index));
  const signals = () => results().map((result) => result.public_signals);
  return { out, gateway, resultsPath, results, run, crashAt, submitted, signals };
}

test('readItems reads JSON, JSON lines and CSV, and reports the position of an invalid item but not its content', async (t) => {
  const path = join((await setUp(t)).out, 'items');
  const read = (text: string) => {
    writeFileSync(path, text);
    return readItems(path);
  };
  const [a, b] = ['{"leaf_index":0,"external_hash":"100"}', '{"leaf_index":1,"external_hash":"0x65"}'];
  const csv = '\uFEFFnote,external_hash,leaf_index\r\n"a,b",100,0\r\n';
  for (const text of [`[${a},${b}]`, `${a}\n\n${b}`, `${csv}c,"101",1`]) assert.deepEqual(await read(text), itemsOf(2));
  for (const [text, expected] of [
    [`[${a},null]`, /leaf_index of item 1 /],
    [`${a}\n{"leaf_index":1}`, /external_hash of line 2 /],
    [`${a}\n{secret}`, /not valid JSON at line 2/],
    [`${csv}c,1,secret`, /leaf_index of line 3 /],
    [`${csv}c,secret"1,1`, /not valid CSV at line 3/],
    ['1,secret', /header leaf_index,external_hash/],
    ['[]', /no items/],
  ] as const) {
    await assert.rejects(read(text), ({ message }: Error) => expected.test(message) && !message.includes('secret'));
  }
});

test('a job retries after backlog_full and rate_limited, and keeps batchesMax batches in progress', async (t) => {
  const { gateway, run, signals } = await setUp(t);
  gateway.rejections = [...Array(8).fill('backlog_full'), ...Array(8).fill('rate_limited')];
  gateway.holdUntilBatches = 2;
  assert.equal((await run()).proved, 20);
  assert.deepEqual(signals(), signalsOf(20));
  assert.equal(gateway.unreadMax, 2);
});

test('a resumed job discards an incomplete result line, keeps its tree version and batch size, and submits no item twice', async (t) => {
  const { gateway, run, crashAt, signals, submitted, resultsPath } = await setUp(t);
  await crashAt(7);
  appendFileSync(resultsPath, '{"position":7,"sta');
  gateway.version = 4;
  for (let i = 0; i < 2; i++) {
    const { version, proved } = await run({ batchItems: 5 });
    assert.deepEqual({ version, proved }, { version: 3, proved: 20 });
  }
  assert.deepEqual(signals(), signalsOf(20));
  assert.deepEqual(submitted(), [...Array(20).keys()]);
});

test('each rerun of a job retries only the failed items, even after a crash during the retry', async (t) => {
  const { out, gateway, run, crashAt, signals, submitted, results } = await setUp(t);
  gateway.failing = [1, 8, 19];
  assert.deepEqual((await run()).failed, [1, 8, 19]);
  assert.deepEqual((await run()).failed, [1, 8, 19]);
  gateway.failing = [8];
  await crashAt(18);
  assert.deepEqual((await run()).failed, [8]);
  assert.equal(results()[8].error, 'le processus a été arrêté');
  gateway.failing = [];
  assert.equal((await run()).proved, 20);
  assert.deepEqual(submitted().slice(20), [1, 8, 19, 1, 8, 19, 8]);
  assert.deepEqual(signals(), signalsOf(20));
  assert.deepEqual(readdirSync(out), ['job.json', 'results.jsonl', 'verification_key.json']);
});

test('a job keeps the circuit version and verification key of its first batch across a key rotation', async (t) => {
  const { out, gateway, run, crashAt } = await setUp(t);
  gateway.nextCircuitVersion = 'b';
  await crashAt(1);
  assert.equal((await run()).proved, 20);
  assert.equal(gateway.batches.map(({ circuitVersion }) => circuitVersion).join(''), 'aaaaaaa');
  assert.equal(JSON.parse(readFileSync(join(out, 'verification_key.json'), 'utf8')).version, 'a');
});

test("a job identifies a rejected item by the error's field, and proves the other items of the batch", async (t) => {
  const { gateway, run, signals } = await setUp(t);
  gateway.removed = [4, 6, 7, 8];
  assert.deepEqual((await run()).failed, gateway.removed);
  const expected = signalsOf(20).map((values, i) => (gateway.removed.includes(i) ? undefined : values));
  assert.deepEqual(signals(), expected);
});

test('an aborted job cancels the batches whose results are unread, and submits no further batches', async (t) => {
  const { gateway, run } = await setUp(t);
  gateway.holdUntilBatches = 3;
  const abort = new AbortController();
  const job = run({ batchesMax: 3, signal: abort.signal, onProgress: ({ proved }) => proved > 0 && abort.abort() });
  await assert.rejects(job, { code: 'cancelled' });
  assert.deepEqual(gateway.cancelled.sort(), [1, 2]);
  assert.equal(gateway.batches.length, 3);
});

test('a job does not resume if the items, tree, tree version or key differ, or if its directory is locked or corrupt', async (t) => {
  const { out, run, crashAt, resultsPath } = await setUp(t);
  await crashAt(2);
  for (const request of [{ items: itemsOf(20).reverse() }, { tree_id: 'other' }, { version: 2 }]) {
    await assert.rejects(run({}, request), { code: 'file_exists' });
  }
  await assert.rejects(run({}, { circuit_version: 'b' }), { code: 'file_exists', message: /"key"/ });
  const holder = await JobDirectory.open(out, itemsOf(20));
  await assert.rejects(run(), { code: 'already_running' });
  holder.close();
  writeFileSync(resultsPath, readFileSync(resultsPath, 'utf8').replace('"position":1,', '"position":2,'));
  await assert.rejects(run(), { code: 'file_invalid', message: /line 2 of/ });
});

if (FULL_SIZE) {
  test('zkraft submit writes the results of 100,000 items with a heap that is smaller than those results', async (t) => {
    const { out, gateway, signals, submitted } = await setUp(t);
    const file = join(out, 'items.csv');
    const rows = itemsOf(100_000).map(({ leaf_index, external_hash }) => `${leaf_index},${external_hash}\n`);
    writeFileSync(file, `leaf_index,external_hash\n${rows.join('')}`);
    const args = ['submit', '--url', gateway.url, '--tree', 't', '--items', file, '--out', out];
    const { code, stderr } = await zkraft(args, { NODE_OPTIONS: '--max-old-space-size=64' });
    assert.equal(code, 0, stderr);
    assert.equal(submitted().length, 100_000);
    assert.ok(gateway.unreadMax <= 8);
    assert.ok(signals().join() === signalsOf(100_000).join(), 'the results must match the items in order');
  });
}
