/** Runs `bench cluster --url` on a dev network. The tests check the reports and the clean-up, not the speed. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { cluster } from '../../bench/cluster/index.ts';
import type { BenchContext } from '../../bench/harness/benchmark.ts';
import { parseFlags } from '../../bench/harness/flags.ts';
import { type Report, reportLines } from '../../bench/index.ts';
import { OPTIONS } from '../../bench/options.ts';
import type { Client, Scope } from '../../src/client/node.ts';
import { devNetwork } from '../cli/dev-network.ts';
import { BENIGN_INPUT, hostileCircuit } from '../support/hostile-calculators.ts';
import { assertAbove, valuesOf } from './reports.ts';

const { dir, file, cli, startNetwork, stopNetwork } = devNetwork('bench-cluster');
let client: Client;

before(async () => {
  ({ client } = await startNetwork([4]));
  const { zkey, wasm } = await hostileCircuit('honest');
  await client.addCircuit({ circuit_id: 'product', zkey, wasm });
});
after(stopNetwork);

function bench(overrides: Partial<Client>, flags: object = {}, signal = new AbortController().signal) {
  const connect = async () => ({ ...client, ...overrides });
  const context: Partial<BenchContext> = { connect, signal, onProgress: () => {} };
  return cluster(parseFlags(OPTIONS.cluster, { url: 'url', runs: 1, seconds: 1, ...flags }), context as BenchContext);
}

const withScopes = (...scopes: Scope[]): Partial<Client> => ({
  identity: async () => ({ ...(await client.identity()), scopes, is_admin: false }),
});
const assertNoTree = async () => assert.deepEqual((await client.trees()).trees, []);

it('the default run measures random and adjacent leaves, names the worker, and deletes its tree', async () => {
  const report: Report = await cli('bench cluster --runs 1 --seconds 1');
  const rows = report.results[0]?.rows ?? [];
  assert.deepEqual(
    rows.map(({ name }) => name),
    ['random leaves', 'adjacent leaves'],
  );
  assert.deepEqual(valuesOf(rows, 'core_hours_per_million'), valuesOf(rows, 'hours_per_million'));
  const text = reportLines(report, true).join('\n');
  const [worker = assert.fail()] = (await client.workers()).workers;
  assert.equal(report.answers[2]?.figure, `${worker.worker_id} (1 thread, ${worker.kernel} kernel)`);
  assert.match(text, /^Cost of merkle-\d+ proofs \(leaves [\d,]+, runs 1\)$/m);
  assert.match(text, /^Storage per million: .*not measured/m);
  assert.match(text, /^Client only: /m);
  assert.match(text, new RegExp(`verified all ${(await client.usage()).proofs} proofs`));
  await assertNoTree();
});

it('a registered circuit needs no tree, and the report omits the core-hours without an admin key', async () => {
  const input = join(dir, file('different.json', JSON.stringify([BENIGN_INPUT, { ...BENIGN_INPUT, a: 5 }])));
  const { answers, results } = await bench(withScopes('submit', 'read', 'cancel'), { circuit: 'product', input });
  assert.match(answers[1]?.figure ?? '', /^\S+; .* need a key with the scope admin$/);
  const { proofs_per_s = 0, core_hours_per_million } = results[0]?.rows[0]?.figures ?? {};
  assert.deepEqual([proofs_per_s > 0, core_hours_per_million], [true, undefined]);
});

it('a rate is measured with real proofs, whose stages and circuit are in the report', async () => {
  const before = (await client.usage()).proofs;
  const report: Report = await cli('bench cluster --rate 2.5,5 --seconds 2');
  const [latencies = [], stages = []] = report.results.map(({ rows }) => rows);
  assert.deepEqual(valuesOf(latencies, 'tasks'), [5, 10]);
  assertAbove(latencies, 'p99_ms', 0);
  assertAbove(stages, 'proof_ms', 0);
  assert.match(report.notes.join(), new RegExp(`verified all ${(await client.usage()).proofs - before} proofs`));
  assert.equal(report.circuits?.[0]?.zkey_sha256, (await client.getCircuit('merkle-4')).files.zkey.digest);
  await assertNoTree();
});

it("a job's template and rows give the tasks, and need no scope for trees", async (t) => {
  const { tree_id } = await client.createTree({ depth: 4 });
  t.after(() => client.deleteTree(tree_id));
  await client.importLeaves(tree_id, [5n, 6n, 7n]);
  const paths = { member: { tree_id, leaf_index: '$row.place' } };
  const request = { paths, input: { ...BENIGN_INPUT, a: '$member.leaf' } };
  const template = join(dir, file('template.json', JSON.stringify(request)));
  const rows = join(dir, file('rows.csv', 'place\n0\n1\n2\n'));
  const flags = { circuit: 'product', template, rows, runs: undefined, rate: 6 };
  const { results, circuits } = await bench(withScopes('submit', 'read', 'cancel'), flags);
  assertAbove(results[0]?.rows ?? [], 'p95_ms', 0);
  assert.match(circuits?.[0]?.input_sha256 ?? '', /^[\da-f]{64}$/);
  const { tasks } = await client.tasks({ limit: 6, include: 'result' });
  assert.equal(new Set(tasks.map(({ public_signals }) => `${public_signals}`)).size, 3);
  const same = join(dir, file('same.csv', 'place\n1\n1\n'));
  await assert.rejects(bench({}, { ...flags, rows: same }), { code: 'usage', field: 'rows' });
});

it('a run that is interrupted at a rate leaves no unfinished task and no tree', async () => {
  const abort = new AbortController();
  let arrivals = 0;
  const fork = (): Client => {
    if (++arrivals === 100) abort.abort();
    return client.fork();
  };
  await assert.rejects(bench({ fork }, { runs: undefined, rate: 1_000 }, abort.signal), { name: 'AbortError' });
  for (const status of ['pending', 'assigned', 'in_progress'] as const)
    assert.deepEqual((await client.tasks({ status })).tasks, []);
  await assertNoTree();
});

it('a key that lacks a scope is rejected before the run', async () => {
  await assert.rejects(bench(withScopes('submit', 'read')), { code: 'forbidden', message: /needs: cancel,trees/ });
});

it('a repeated input is rejected', async () => {
  const input = join(dir, file('same.json', JSON.stringify([BENIGN_INPUT, BENIGN_INPUT])));
  await assert.rejects(bench({}, { circuit: 'product', input }), { field: 'input' });
});

it('an invalid proof fails the run, which deletes its tree', async () => {
  async function* batchResults(id: string) {
    for await (const item of client.batchResults(id))
      yield { ...item, public_signals: item.public_signals?.map(() => '1') } as never;
  }
  await assert.rejects(bench({ batchResults }), /has an invalid proof/);
  await assertNoTree();
});

it('an interrupted run cancels its tasks and deletes its tree', async () => {
  const abort = new AbortController();
  let batchId = '';
  const submitMerkleBatch: Client['submitMerkleBatch'] = async (request) => {
    const items = Array.from({ length: 500 }, (_, i) => ({ leaf_index: 0, external_hash: `${i + 1}` }));
    const batch = await client.submitMerkleBatch({ ...request, items } as never);
    batchId = batch.task_id;
    abort.abort();
    return batch;
  };
  await assert.rejects(bench({ submitMerkleBatch }, {}, abort.signal), { code: 'cancelled' });
  assert.equal((await client.getTask(batchId)).status, 'cancelled');
  await assertNoTree();
});
