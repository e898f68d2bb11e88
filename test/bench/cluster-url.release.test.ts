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
import { valuesOf } from './reports.ts';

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
