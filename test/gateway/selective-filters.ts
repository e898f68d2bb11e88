/** The check that a filter does not read the tasks that it excludes, which two tiers run at different sizes. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Client as Pg } from 'pg';
import { createClient, type SubmissionsQuery } from '../../src/client/index.ts';
import { sha256Hex } from '../../src/common/index.ts';
import { Database } from '../../src/store/database.ts';
import { compile } from '../../src/store/sql.ts';
import { addFinishedTasks, FIRST_TIME_MS } from '../store/finished-tasks.ts';
import { testGateway } from './support.ts';

/** A page reads up to its limit of 20 from each of 10 ranges of an index. */
const ROWS_MAX = 250;

/** Checks filters that match 10 of `count` tasks, by PostgreSQL's counts of the rows and index entries that it reads. */
export async function checkSelectiveFilters(t: TestContext, count: number): Promise<void> {
  // The entries of an earlier test's tasks would be counted for as long as any transaction on the server might see them.
  const { gateway, connectionString } = await testGateway({}, { isNew: true });
  const pg = await new Pg({ connectionString }).connect();
  t.after(() => pg.end().then(() => gateway.close()));
  const client = createClient({ url: gateway.url });
  const [common, rare] = [await client.createTree({ depth: 8 }), await client.createTree({ depth: 8 })];
  const usual = { tree_id: `'${common.tree_id}'` };
  await addFinishedTasks(pg, { to: count }, { ...usual, ms: '2 * first' });
  await pg.query('ANALYZE');
  // Each group has five single tasks and a batch of five, among the others in time. The statistics do not show them.
  const middleMs = 400 * Math.round(count / 400) + 300;
  const groups: [Parameters<typeof addFinishedTasks>[2], SubmissionsQuery][] = [
    [{ circuit_id: `'rare'` }, { circuit_id: 'rare' }],
    [{ circuit_digest: `sha256('rare')` }, { circuit_version: sha256Hex('rare').slice(0, 8) }],
    [{ tree_id: `'${rare.tree_id}'` }, { tree_id: rare.tree_id }],
    [{ metadata: `'{"order": "17"}'` }, { metadata: { order: '17' } }],
    [
      { ms: String(middleMs) },
      { created_after: new Date(FIRST_TIME_MS + middleMs), created_before: new Date(FIRST_TIME_MS + middleMs + 1) },
    ],
  ];
  for (const [i, [columns]] of groups.entries()) {
    const from = 2 * count + 10 * i;
    await addFinishedTasks(pg, { from, to: from + 10, run: 5 }, { ...usual, ms: `${count} + first % 10`, ...columns });
  }

  const rowsRead = async (): Promise<number> => {
    const { rows } = await pg.query(`
      WITH tables AS (SELECT unnest('{tasks,batches,task_trees,metadata_index}'::regclass[])::oid AS id)
      SELECT sum(pg_stat_get_xact_tuples_returned(id))::int AS rows FROM (
        SELECT indexrelid AS id FROM pg_index WHERE indrelid IN (TABLE tables) UNION TABLE tables) AS relations`);
    return rows[0].rows;
  };
  async function check(name: string, expected: number, list: () => Promise<[readonly unknown[], string | undefined]>) {
    const query = t.mock.method(Database.prototype, 'query');
    const [entries, cursor] = await list();
    const statements = query.mock.calls.map(({ arguments: [, statement] }) => compile(statement));
    query.mock.restore();
    assert.deepEqual([entries.length, cursor], [expected, undefined], name);
    await pg.query('BEGIN');
    const start = await rowsRead();
    for (const { text, values } of statements) await pg.query(text, values);
    const rows = (await rowsRead()) - start;
    await pg.query('COMMIT');
    t.diagnostic(`${rows} rows for ${name}`);
    assert.ok(rows >= expected && rows <= ROWS_MAX, `${rows} rows for ${name}`);
  }
  for (const [, { status: _status, ...filter }] of groups) {
    for (const order of ['newest', 'oldest'] as const) {
      await check(`the ${order} tasks by ${Object.keys(filter)}`, 10, async () => {
        const page = await client.tasks({ ...filter, order, include: 'result' });
        return [page.tasks, page.next_cursor];
      });
    }
    await check(`submissions by ${Object.keys(filter)}`, 6, async () => {
      const page = await client.submissions(filter);
      return [page.submissions, page.next_cursor];
    });
  }
}
