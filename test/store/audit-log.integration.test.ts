/** Tests which rows of the audit log make an entry, who sees it, and how much a page reads. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Client } from 'pg';
import { ZkraftError } from '../../src/common/index.ts';
import { type AuditFilter, AuditLog } from '../../src/store/admin/audit-log.ts';
import { withOutcome, writeAudit } from '../../src/store/audit.ts';
import { prune, type Store } from '../../src/store/index.ts';
import { compile, runOn, type Sql } from '../../src/store/sql.ts';
import { sampleBatch, sampleTask } from '../support/store-samples.ts';
import { databasePerTest } from './support.ts';

const BY = { actor: 'ann', requestId: 'r', keyId: 'k' };

describe('the audit log', () => {
  let url: string;
  let store: Store;
  let client: Client;
  databasePerTest((database) => {
    ({ url, store, client } = database);
  });

  const write = (actor: string, action: string, target: string, detail?: object) =>
    writeAudit(runOn(client), { actor, requestId: 'r' }, action, target, detail);
  const entriesOf = async (reader: string | undefined, filter: Partial<AuditFilter> = {}) =>
    (await store.audit.list(reader, { limit: 100, ...filter })).entries.reverse();
  const outcomes = async () =>
    (await entriesOf(undefined)).map(({ action, target, outcome, code }) => [action, target, outcome, code]);

  test('an attempt and its later outcome are one entry, which is unknown without the second row', async () => {
    const run = runOn(client);
    for (const code of [undefined, 'worker_not_found', 'outcome_unknown'] as const) {
      const attempt = await writeAudit(run, BY, 'worker.drain', 'w');
      const work = code ? Promise.reject(new ZkraftError(code, 'scripted')) : Promise.resolve('result');
      assert.equal(await withOutcome(run, attempt, work).catch((error) => error.code), code ?? 'result');
    }
    // Releases before rc.5 wrote only this row.
    await write('ann', 'worker.revoke', 'w');
    const unrecorded = await writeAudit(run, BY, 'worker.release', 'w');
    assert.equal(await withOutcome(() => Promise.reject(new Error('down')), unrecorded, Promise.resolve(1)), 1);
    assert.deepEqual(await outcomes(), [
      ['worker.drain', 'w', 'succeeded', null],
      ['worker.drain', 'w', 'failed', 'worker_not_found'],
      ['worker.drain', 'w', 'unknown', null],
      ['worker.revoke', 'w', 'unknown', null],
      ['worker.release', 'w', 'unknown', null],
    ]);
    const [first] = await entriesOf('ann');
    assert.deepEqual([first?.key_id, first?.request_id, first?.detail], ['k', 'r', {}]);
    // Pruning deletes the earlier row first.
    await client.query(`DELETE FROM audit WHERE action <> 'worker.outcome'`);
    assert.deepEqual(await outcomes(), []);
  });

  test('a registration has the outcome of its later row, also if it expires or its circuit is removed', async () => {
    const later = {
      add: { circuit_version: 'v' },
      set_key: {},
      reject: { code: 'zkey_invalid' },
      cancel_registration: {},
    };
    for (const [verb, detail] of Object.entries(later)) {
      await write('ann', 'circuit.register', 'ann/c', { registration_id: verb });
      await write('ann', `circuit.${verb}`, 'ann/c', { registration_id: verb, ...detail });
    }
    const circuitOf = (circuitId: string) => ({ owner: 'ann', circuitId });
    for (const id of ['removed', 'expired']) {
      const registration = {
        request: { circuit: circuitOf(id), files: { zkey: 'a'.repeat(64) }, isStaged: false },
        identity: id,
        by: BY,
      };
      const quota = { ownerCircuitsMax: 10, ownerVersionsMax: 10, ownerRegistrationsMax: 10 };
      await store.artifacts.registrations.submit(registration, quota, async () => {});
    }
    await store.artifacts.circuits.remove(circuitOf('removed'), BY);
    assert.deepEqual((await outcomes()).at(-1), ['circuit.register', 'ann/expired', 'unknown', null]);
    await store.artifacts.registrations.prune(-1_000);
    assert.deepEqual(await outcomes(), [
      ['circuit.register', 'ann/c', 'succeeded', null],
      ['circuit.register', 'ann/c', 'succeeded', null],
      ['circuit.register', 'ann/c', 'failed', 'zkey_invalid'],
      ['circuit.register', 'ann/c', 'cancelled', 'cancelled'],
      ['circuit.cancel_registration', 'ann/c', 'succeeded', null],
      ['circuit.register', 'ann/removed', 'cancelled', 'cancelled'],
      ['circuit.register', 'ann/expired', 'failed', 'validation_failed'],
    ]);
    assert.deepEqual(
      (await entriesOf('ann')).slice(0, 2).map(({ detail }) => detail),
      [
        { registration_id: 'add', circuit_version: 'v' },
        { registration_id: 'set_key', replaces_key: true },
      ],
    );
  });

  test("cancellations and the operators' commands each make one entry", async () => {
    const { task } = await store.tasks.insert(sampleTask('a', { owner: 'ann' }));
    const { batch } = await store.batches.insertBatch(sampleBatch('b', [0, 1], { owner: 'ann' }));
    for (const _ of ['first', 'repeated']) {
      await store.tasks.requestCancel('ann', task.id, 'r', 'k');
      await store.batches.cancelBatch('ann', batch.id, 'r', 'k');
    }
    const operator = { actor: 'operator root', requestId: 'r' };
    const signal = AbortSignal.abort(new ZkraftError('cancelled', 'interrupted'));
    await assert.rejects(store.encryption.rotate(operator, signal));
    await store.encryption.rotate(operator);
    await store.scheduling.claimCluster('b0a9c1de-0000-4000-8000-000000000001');
    await store.scheduling.releaseCluster(operator);
    const [masterKey] = await store.encryption.status();
    assert.deepEqual((await outcomes()).slice(2), [
      ['task.cancel', task.id, 'succeeded', null],
      ['task.cancel', batch.id, 'succeeded', null],
      ['encryption.rotate', masterKey?.id, 'cancelled', 'cancelled'],
      ['encryption.rotate', masterKey?.id, 'succeeded', null],
      ['cluster.release', 'database', 'succeeded', null],
    ]);
    const cancellations = await entriesOf('ann', { action: 'task.cancel' });
    assert.deepEqual(
      cancellations.map(({ key_id }) => key_id),
      ['k', 'k'],
    );
    await assert.rejects(prune({ connectionString: url }, { ...operator, retentionMs: 0, signal }));
    assert.deepEqual((await outcomes()).at(-1), ['task.prune', 'all', 'cancelled', 'cancelled']);
  });

  test("a reader sees administrative entries and their own, but nothing of another owner's data", async () => {
    const visible = [
      ['ann', 'task.submit', 't'],
      ['ann', 'tree.append', 't'],
      ['coordinator', 'circuit.suspend', 'ann/c'],
      ['bob', 'key.create', 'k'],
      ['bob', 'owner.update', 'bob'],
      ['bob', 'circuit.activate', 'merkle-4'],
      ['operator root', 'task.submit', 't'],
    ] as const;
    const hidden = [
      ['bob', 'task.submit', 't'],
      ['bob', 'tree.append', 't'],
      ['bob', 'webhook.create', 'w'],
      ['bob', 'circuit.activate', 'bob/c'],
      ['coordinator', 'circuit.suspend', 'bob/c'],
    ] as const;
    for (const [actor, action, target] of [...visible, ...hidden])
      await write(actor, action, target, { circuit_id: 'c' });
    const seenBy = async (reader: string | undefined, filter?: Partial<AuditFilter>) =>
      (await entriesOf(reader, filter)).map(({ actor, action, target }) => [actor, action, target]);
    assert.deepEqual(await seenBy('ann'), visible);
    assert.deepEqual(await seenBy(undefined), [...visible, ...hidden]);
    assert.deepEqual(await seenBy('coordinator'), visible.slice(3));
    assert.deepEqual(await seenBy('ann', { actor: 'bob' }), visible.slice(3, 6));
    assert.deepEqual(await seenBy(undefined, { actor: 'coordinator' }), [visible[2], hidden[4]]);
    const requeued = async (reader?: string) => (await entriesOf(reader, { actor: 'operator root' }))[0]?.detail;
    assert.deepEqual([await requeued('ann'), await requeued()], [{}, { circuit_id: 'c' }]);
  });

  test('the pages of each filter add up to its entries, also if many have the same time', async () => {
    await client.query(`INSERT INTO audit (at, actor, action, target, request_id)
      SELECT to_timestamp(n * 7 % 10), 'o' || n % 5, (ARRAY['task.submit', 'task.delete', 'tree.append'])[1 + n % 3], n, 'r'
      FROM generate_series(1, 60) AS n`);
    for (const [filter, condition] of [
      [{}, 'true'],
      [{ action: 'task' }, `action LIKE 'task.%'`],
      [{ action: 'task.delete', actor: 'o1' }, `action = 'task.delete' AND actor = 'o1'`],
      [
        { createdAfter: new Date(3_000), createdBefore: new Date(6_000) },
        'at >= to_timestamp(3) AND at < to_timestamp(6)',
      ],
    ] as const) {
      const ids: string[] = [];
      let cursor: string | undefined;
      do {
        const page = await store.audit.list(undefined, { ...filter, cursor, limit: 4 });
        assert.ok(page.entries.length > 0, 'the last page has no cursor');
        ids.push(...page.entries.map(({ id }) => id));
        cursor = page.next_cursor;
      } while (cursor !== undefined);
      const { rows } = await client.query(`SELECT id FROM audit WHERE ${condition} ORDER BY at DESC, id DESC`);
      assert.deepEqual(
        ids,
        rows.map(({ id }) => id),
      );
    }
  });

  test('a page does not read the submissions that it leaves out, with or without statistics', async () => {
    await client.query('ALTER TABLE audit SET (autovacuum_enabled = false)');
    await write('ann', 'worker.drain', 'w');
    await write('bob', 'task.delete', 't');
    await client.query(`INSERT INTO audit (actor, action, target, request_id)
      SELECT 'bob', 'task.submit', gen_random_uuid(), gen_random_uuid() FROM generate_series(1, 30000)`);
    let buffers = 0;
    const query = async (_operation: string, statement: Sql) => {
      const { text, values } = compile(statement);
      const { rows } = await client.query(`EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) ${text}`, values);
      const { Plan: plan } = rows[0]['QUERY PLAN'][0];
      buffers = plan['Shared Hit Blocks'] + plan['Shared Read Blocks'];
      return [];
    };
    const log = new AuditLog({ query } as never);
    await client.query('SET jit = off');
    for (const preparation of ['SELECT', 'ANALYZE audit']) {
      await client.query(preparation);
      for (const reader of ['ann', 'bob', undefined]) {
        for (const filter of [{}, { action: 'task.delete' }, { actor: 'ann' }, { createdBefore: new Date(0) }]) {
          await log.list(reader, { ...filter, limit: 20 });
          // The table has 600 pages.
          assert.ok(buffers < 150, `${buffers} buffers for ${JSON.stringify({ reader, filter, preparation })}`);
        }
      }
    }
  });
});
