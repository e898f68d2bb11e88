/** Tests `zkraft tasks export` and the filters of `tasks ls`, and that `verify` and `calldata` read an export. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, beforeEach, type TestContext, test } from 'node:test';
import { parse } from 'csv-parse/sync';
import { csvOf } from '../../src/cli/commands/tasks/csv.ts';
import { createClient, type ListedTask } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import type { TaskProjection } from '../../src/store/index.ts';
import { DEPTH, LEAVES } from '../coordinator/fixture.ts';
import { gatewayOn } from '../gateway/support.ts';
import { addFinishedTasks, FIRST_TIME_MS } from '../store/finished-tasks.ts';
import { createApiKey } from '../store/support.ts';
import { callCli, succeeded } from '../support/cli.ts';
import { completed, failed, pending } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { CIRCUIT, exportFixture } from './export-fixture.ts';

const dir = temporaryDirectory('export');
const { store, pg, proofs, proved } = await exportFixture();
const gateway = await gatewayOn(store, { artifacts: store.artifacts });
after(() => gateway.close());
beforeEach(() => pg.query('DELETE FROM batches; DELETE FROM tasks; DELETE FROM deleted_tasks'));

const client = createClient({ url: gateway.url });
const cli = (line: string, env = {}) => callCli(line.split(' '), { ZKRAFT_URL: gateway.url, ...env }, dir);
const at = (ms: number): string => new Date(FIRST_TIME_MS + ms).toISOString();
const linesOf = (text: string): ListedTask[] => text.match(/.+/g)?.map((line) => JSON.parse(line)) ?? [];
const rowsOf = (text: string): Record<string, string>[] => parse(text, { columns: true, bom: true });

async function project(rowOf: typeof pending, id: string | undefined, fields: Partial<TaskProjection>) {
  const cluster = await store.scheduling.claimCluster('cluster');
  const index = cluster.cursor + 1;
  await store.scheduling.project(cluster, cluster.cursor, index, [rowOf(id as string, index, fields)]);
}

test('JSON Lines has the proofs of all pages, oldest first, and verify and calldata read it under any name', async () => {
  await addFinishedTasks(
    pg,
    { to: 1_200 },
    { ...proved, status: `CASE WHEN n = 7 THEN 'failed' ELSE 'completed' END` },
  );
  const { stdout, stderr } = succeeded(await cli('tasks export'));
  const { rows } = await pg.query(`SELECT id FROM tasks WHERE status = 'completed' ORDER BY created_at, id`);
  assert.deepEqual(
    linesOf(stdout).map(({ task_id }) => task_id),
    rows.map(({ id }) => id),
  );
  assert.match(stderr, /1,199 proofs.*\n.*1 failed/);

  const range = '--since 2026-01-01T00:00:00.005Z --until 2026-01-01T00:00:00.010Z';
  assert.equal(succeeded(await cli(`tasks export ${range} --out saved --json`)).json().exported, 4);
  const [{ merkle_root: root }] = linesOf(readFileSync(join(dir, 'saved'), 'utf8')) as [ListedTask];
  assert.equal(succeeded(await cli(`verify saved --circuit ${CIRCUIT} --root ${root} --json`)).json().proofs, 4);
  assert.equal(succeeded(await cli('calldata saved')).stdout.match(/.+/g)?.length, 4);
  const listed = succeeded(await cli(`tasks ls ${range} --circuit-version ${proofs.circuitDigest.slice(0, 8)} --json`));
  assert.equal((listed.json().submissions as unknown[]).length, 5);
  assert.match((await cli('tasks ls --tree missing')).stderr, /tree_not_found/);
});

test('verify refuses an export with the proofs of another circuit, and says how to separate them', async () => {
  await addFinishedTasks(pg, { to: 1 }, proved);
  const other = { ...proved, circuit_id: `'other'` };
  await addFinishedTasks(pg, { from: 1, to: 2 }, { ...other, public_signals: `decode(repeat('00', 64), 'hex')` });
  await addFinishedTasks(pg, { from: 2, to: 3 }, { ...other, public_signals: `decode(repeat('00', 32), 'hex')` });
  for (const [name, filter, code] of [
    ['mixed.jsonl', '--until 2100-01-01', 3],
    ['shorter.jsonl', '--since 2026-01-01T00:00:00.002Z', 2],
  ] as const) {
    succeeded(await cli(`tasks export ${filter} --out ${name}`));
    const result = await cli(`verify ${name} --circuit ${CIRCUIT}`);
    assert.equal(result.code, code, result.stderr);
    assert.match(result.stderr, /several circuits/);
  }
  succeeded(await cli(`tasks export --circuit ${CIRCUIT} --out one.jsonl`));
  succeeded(await cli(`verify one.jsonl --circuit ${CIRCUIT}`));
});

test('the costs in the CSV add up to the usage, with failed, cancelled and replaced items', async () => {
  const batch = await client.submitMerkleBatch({ leaves: LEAVES, depth: DEPTH, leaf_indices: [2, 1, 0] });
  const [first, second, third] = (await client.tasks({ batch_id: batch.task_id })).tasks.map(({ task_id }) => task_id);
  await project(failed, first, { provingMs: 1_001 });
  await project(completed, second, { provingMs: 20 });
  await project(pending, third, { status: 'cancelled', provingMs: 300 });
  const { task_id: successor } = await client.resubmitTask(first as string);
  const command = `tasks export ${batch.task_id.slice(0, 8)}`;
  const early = await cli(`${command} --format csv`);
  assert.deepEqual([early.code, rowsOf(early.stdout).length], [1, 3]);
  assert.match(early.stderr, /1 unfinished task/);

  await project(completed, successor, { provingMs: 4_000 });
  assert.equal(succeeded(await cli(`${command} --out batch.csv --json`)).json().proving_seconds, 5.321);
  const rows = rowsOf(readFileSync(join(dir, 'batch.csv'), 'utf8'));
  assert.deepEqual(
    rows.map((row) => [row.task_id, row.status, row.proving_seconds, row.resubmitted_as]),
    [
      [first, 'failed', '1.001', successor],
      [successor, 'completed', '4', ''],
      [second, 'completed', '0.02', ''],
      [third, 'cancelled', '0.3', ''],
    ],
  );
  assert.equal((await client.usage()).proving_seconds, 5.321);
  assert.equal(rows[1]?.['signal.root'], `0x9${'09'.repeat(31)}`);
  const lines = await cli(command);
  assert.deepEqual([lines.code, linesOf(lines.stdout).map(({ task_id }) => task_id)], [1, [successor, second]]);
  assert.match((await cli(`tasks export ${successor}`)).stderr, /not a batch/);
});

test('both formats name the worker of a task', async () => {
  const { task_id: taskId } = await client.submitMerkleTask({ leaves: LEAVES, depth: DEPTH, leaf_index: 2 });
  await project(completed, taskId, { workerId: 'gpu-1' });
  assert.equal(linesOf(succeeded(await cli('tasks export')).stdout)[0]?.worker_id, 'gpu-1');
  assert.equal(rowsOf(succeeded(await cli('tasks export --format csv')).stdout)[0]?.worker_id, 'gpu-1');
});

test('an export that fails after its first page leaves no file', async (t) => {
  await addFinishedTasks(pg, { to: 1_200 }, proved);
  const list = store.tasks.list.bind(store.tasks);
  const failing: typeof list = (owner, query) =>
    query.after ? Promise.reject(new ZkraftError('forbidden', 'the key was revoked')) : list(owner, query);
  t.mock.method(store.tasks, 'list', failing);
  const before = readdirSync(dir);
  for (const name of ['cut.jsonl', 'cut.csv'])
    assert.match((await cli(`tasks export --out ${name}`)).stderr, /\[forbidden\]/);
  assert.deepEqual(readdirSync(dir), before);
});

test('an export names members only if it is asked to, and then needs the scope for it', async (t) => {
  const { task_id: taskId } = await client.submitMerkleTask({ leaves: LEAVES, depth: DEPTH, leaf_index: 2 });
  await project(completed, taskId, {});
  const exported = async (flags: string) => succeeded(await cli(`tasks export --format ${flags}`)).stdout;
  for (const format of ['jsonl', 'csv']) assert.doesNotMatch(await exported(format), /leaf_index/);
  assert.equal(linesOf(await exported('jsonl --with-members'))[0]?.leaf_index, 2);
  assert.equal(rowsOf(await exported('csv --with-members'))[0]?.leaf_index, '2');

  await pg.query('DELETE FROM task_inputs');
  assert.equal(succeeded(await cli('tasks export --with-members --out erased --json')).json().without_member, 1);
  const guarded = await gatewayOn(store, { authentication: { mode: 'keys', keys: [], lookup: store.keys } });
  t.after(() => guarded.close());
  const env = { ZKRAFT_URL: guarded.url, ZKRAFT_API_KEY: await createApiKey(store, 'ann', ['read']) };
  assert.match((await cli('tasks export --with-members', env)).stderr, /\[forbidden\]/);
  succeeded(await cli('tasks export', env));
});

test('a start that reaches back to expired tasks fails, and the start that the error names works', async () => {
  await addFinishedTasks(pg, { to: 5 }, proved);
  assert.ok(succeeded(await cli('tasks export')).stderr.includes(`complete from its first task, at ${at(0)}`));
  await pg.query(`BEGIN; SET LOCAL session_replication_role = replica;
    UPDATE tasks SET completed_at = created_at WHERE created_at < '${at(2)}'; COMMIT`);
  await store.tasks.pruneFinished(3_600_000);

  for (const output of ['--out month.csv', '--format jsonl']) {
    const { code, stdout, stderr } = await cli(`tasks export --since ${at(1)} ${output}`);
    assert.deepEqual([code, stdout, /--since (\S+Z)/.exec(stderr)?.[1]], [2, '', at(2)]);
  }
  assert.ok(!readdirSync(dir).includes('month.csv'));
  const expired = await cli(`tasks export --since ${at(0)} --until ${at(2)}`);
  assert.deepEqual([expired.code, expired.stderr.includes('--since')], [2, false]);
  assert.equal(linesOf(succeeded(await cli(`tasks export --since ${at(2)}`)).stdout).length, 3);
  const allowed = succeeded(await cli(`tasks export --since ${at(0)} --allow-incomplete --out rest --json`)).json();
  assert.deepEqual([allowed.exported, allowed.complete_from], [3, at(2)]);
  assert.ok(succeeded(await cli('tasks export')).stderr.includes(`complete from ${at(2)}`));
});

/** Runs a statement before the second page of each export is read. */
function betweenPages(t: TestContext, statement: () => string): void {
  const list = store.tasks.list.bind(store.tasks);
  const interrupted: typeof list = async (owner, query) => {
    if (query.after) await pg.query(statement());
    return await list(owner, query);
  };
  t.mock.method(store.tasks, 'list', interrupted);
}

test('a deletion during an export fails it only if the task has not been read yet', async (t) => {
  await addFinishedTasks(pg, { to: 1_200, run: 2_000 }, proved);
  let deletedMs = 0;
  betweenPages(t, () => `DELETE FROM tasks WHERE created_at = '${at(deletedMs)}'`);
  assert.equal(succeeded(await cli(`tasks export --since ${at(0)} --out whole --json`)).json().exported, 1_200);
  deletedMs = 1_100;
  assert.match((await cli(`tasks export --since ${at(1)} --out holed`)).stderr, /\[tasks_deleted\]/);
  assert.ok(!readdirSync(dir).includes('holed'));
});

test("a batch's export fails if a filter or a deletion leaves out items, but not for other deleted tasks", async (t) => {
  await addFinishedTasks(pg, { from: 1_100, to: 2_400, run: 1_200 }, proved);
  await pg.query('DELETE FROM tasks WHERE batch_id IS NULL');
  const command = `tasks export ${(await pg.query('SELECT id FROM batches')).rows[0].id} --json`;
  const outcomeOf = async (flags: string) => {
    const { code, json } = await cli(`${command} ${flags}`);
    return [code, json().missing_items];
  };
  assert.deepEqual(await outcomeOf(`--since ${at(0)} --out all-items`), [0, 0]);
  assert.deepEqual(await outcomeOf('--metadata order=17 --out filtered.csv'), [1, 1_200]);
  betweenPages(t, () => 'DELETE FROM batches');
  assert.deepEqual(await outcomeOf('--out vanished'), [1, 200]);
});

test('a circuit, a version or a tree that never existed fails, but retired and deleted ones and any metadata are valid', async (t) => {
  const { tree_id: treeId } = await client.createTree({ depth: DEPTH });
  await client.deleteTree(treeId);
  await pg.query('UPDATE circuit_versions SET retired_at = now(), is_default = false');
  t.after(() => pg.query('UPDATE circuit_versions SET retired_at = NULL, is_default = true'));
  const version = proofs.circuitDigest.slice(0, 8);
  for (const filter of [`circuit ${CIRCUIT}`, `circuit-version ${version}`, `tree ${treeId}`, 'metadata no=match'])
    assert.equal(succeeded(await cli(`tasks export --${filter}`)).stdout, '');
  for (const [filter, error] of [
    ['circuit merkel-4', /\[circuit_not_found\]/],
    [`circuit-version ${'0'.repeat(64)}`, /\[circuit_not_found\]/],
    [`tree ${randomUUID()} --since 1d`, /\[tree_not_found\]/],
  ] as const)
    assert.match((await cli(`tasks export --${filter} --out never`)).stderr, error);
  assert.ok(!readdirSync(dir).includes('never'));
});

async function csvText(tasks: readonly Partial<ListedTask>[]): Promise<string> {
  async function* groups() {
    for (const task of tasks) yield [task as ListedTask];
  }
  let text = '';
  for await (const part of csvOf(groups(), () => {})) text += part;
  return text;
}

const csvRows = async (tasks: readonly Partial<ListedTask>[]) => rowsOf(await csvText(tasks));

test('the CSV keeps every digit, runs no formula, and has the columns of its last task', async () => {
  const kept = ['17', '0', '1.5', '999999999999999', '0xab', 'a,"b";c\nd', 'Zoë', ''];
  const marked = ['=1+1', '+1', '-1', '@A1', ' =1', '007', '1e5', '1.50', '1234567890123456', '1,234,567,890,123,456'];
  marked.push('$12345678901234567890', '(12345678901234567890)', '12345678901234567890%');
  const rows = await csvRows([
    ...[...kept, ...marked].map((value) => ({ metadata: { status: value }, error: value })),
    { named_public_signals: { small: '999999999999999', 'out[0]': '1000000000000000' }, metadata: { '-1': 'x' } },
  ]);
  const last = rows.pop() as Record<string, string>;
  const expected = [...kept, ...marked.map((value) => `'${value}`)];
  for (const column of ['metadata.status', 'error']) {
    assert.deepEqual(
      rows.map((row) => row[column]),
      expected,
    );
  }
  assert.deepEqual(Object.entries(last).slice(-5, -1), [
    ['signal.small', '999999999999999'],
    ['signal.out[0]', '0x38d7ea4c68000'],
    ['metadata.-1', 'x'],
    ['metadata.status', ''],
  ]);
});

test('text that a spreadsheet takes for a date, time, amount, truth value or error is marked, and names are not', async () => {
  const kept = 'ORD-17|merkle-20|v1.2.3|market 5|May|5 apples|not true|#general|{"a":1}|0x00|1e2e3'.split('|');
  const marked = [
    ...'3/4|1-2|12-3456|1.2.3|MAR1|Sept 2|1 March 2026|Mon, 2 Mar 2026|2026-03-01T12:00:00Z|12:30|5 pm|5p'.split('|'),
    ..."50%|(5)|$5|5 €|USD 5|1,000|1 1/2|1e+21|1E5%|５|17 |true|FALSE|#N/A|#DIV/0!|'quoted".split('|'),
  ];
  const rows = await csvRows([...kept, ...marked].map((value) => ({ metadata: { value } })));
  assert.deepEqual(
    rows.map((row) => row['metadata.value']),
    [...kept, ...marked.map((value) => `'${value}`)],
  );
});

test("the worker's column moves no signal or metadata column, and holds text", async () => {
  const rows = await csvRows([
    { worker_id: '1e5', named_public_signals: { out: '1' }, metadata: { worker_id: 'mine' } },
    { status: 'cancelled' },
  ]);
  assert.deepEqual(Object.keys(rows[0] ?? {}).slice(-4), ['total_ms', 'signal.out', 'metadata.worker_id', 'worker_id']);
  assert.deepEqual(
    rows.map((row) => row.worker_id),
    ["'1e5", ''],
  );
});

test("a task's times and UUIDs are never marked", async () => {
  const task = { task_id: '12345678-1234-4234-8234-123456789e12', created_at: at(0), completed_at: at(1) };
  const [row] = await csvRows([task]);
  assert.deepEqual([row?.task_id, row?.created_at, row?.completed_at], Object.values(task));
});

test('the CSV begins with a byte order mark, and the reader of rows reads it back', async () => {
  const large = 2n ** 253n + 1n;
  const text = await csvText([
    { task_id: 't', named_public_signals: { out: String(large) }, metadata: { name: 'Zoë; "Z", Jr.' } },
  ]);
  assert.ok(text.startsWith('\ufefftask_id,'));
  writeFileSync(join(dir, 'rows.csv'), text);
  const root = async (flags: string) => succeeded(await cli(`trees root --depth 2 --json ${flags}`)).json().root;
  writeFileSync(join(dir, 'leaves.txt'), `${large}\n`);
  assert.equal(await root('--leaves rows.csv --column signal.out'), await root('--leaves leaves.txt'));
});

test('a formula after a semicolon is marked too, because Excel can split the cell there', async () => {
  const [row] = await csvRows([{ metadata: { note: 'x;=1+1; @y' } }]);
  assert.equal(row?.['metadata.note'], "x;'=1+1;' @y");
});

test('a CSV with more columns than a spreadsheet has is refused', async () => {
  const metadata = Object.fromEntries(Array.from({ length: 16_384 }, (_, i) => [`k${i}`, '']));
  await assert.rejects(csvRows([{ metadata }]), { code: 'usage', field: 'format' });
});
