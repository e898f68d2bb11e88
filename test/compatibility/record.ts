/** `npm run gen:data`: records the data set of this version. See README.md. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, constants } from 'node:zlib';
import { VERSION } from '../../src/common/index.ts';
import { generateMasterKey } from '../../src/store/index.ts';
import { AREA_SOURCE } from '../support/area-circuit.ts';
import { until } from '../support/polling.ts';
import { execute, startDedicatedPostgres } from '../support/postgres.ts';
import { putBuiltInKeys, putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { type Answer, DATA, type Expected, JOB, LOG_FILE, NETWORK_FILE, type Request, Services } from './data-set.ts';
import { recordLogs } from './record-logs.ts';

/** A dump can be restored only to the same or a later major version. */
const OLDEST_POSTGRES = '14';
/** Fields that change with time, with the release or with its wording. */
const UNSTABLE =
  /^(request_id|message|error|warning|waiting_.*|.*_bytes|last_used_at|ceremony_ptau|calculator_rewrite)$/;

const out = join(DATA, VERSION);
assert.ok(!existsSync(out), `${VERSION} has a data set, which must never change; raise the version first`);
const dir = temporaryDirectory('data-set');
const write = (name: string, text: string): void => writeFileSync(join(dir, name), text);
const numbers = (count: number, from: number): string[] => Array.from({ length: count }, (_, i) => String(from + i));

const postgres = await startDedicatedPostgres();
const databaseUrl = await postgres.createDatabase();
const services = new Services(dir, databaseUrl);

async function send(...request: Request): Promise<Answer> {
  const answer = await services.send(request);
  assert.ok((answer.http_status as number) < 300, `${request[0]}: ${JSON.stringify(answer)}`);
  return answer;
}

const REMOVAL: Request = ['PATCH trees/rows/leaves', { remove: [{ row: ['1', '2'] }] }, 'removal'];

/** Creates each kind of tree, with each kind of change. */
async function createTrees(): Promise<void> {
  for (const tree of [
    { name: 'fixed', depth: 13, zero_value: '7' },
    { name: 'lean', kind: 'lean' },
  ]) {
    const { name } = await send('POST trees', tree);
    await send(`POST trees/${name}/leaves`, { leaves: numbers(70, 100), cursor: 'row 70' });
    await send(`PATCH trees/${name}/leaves`, { updates: [{ leaf_index: 65, leaf: '9' }] });
    await send(`POST trees/${name}/truncate`, { count: 8 });
    await send(`POST trees/${name}/rollback`, { to_version: 2 });
  }
  await send('POST trees', { name: 'sparse', kind: 'sparse', depth: 32 });
  await send('PATCH trees/sparse/entries', { set: numbers(200, 0).map((key) => ({ key, value: `1${key}` })) });
  await send('PATCH trees/sparse/entries', { set: [{ key: '3', value: '0' }], delete: ['4'] });
  await send('POST trees', { name: 'rows', depth: 2 });
  await send('POST trees/rows/leaves', { rows: ['1', '3', '1'].map((value) => [value, '2']) });
  await send(...REMOVAL);
  await send('POST trees', { name: 'members', depth: 1 });
  await send('POST trees/members/leaves', { leaves: ['5', '6'] });
  await send('POST trees', { name: 'ledger', depth: 1, prove_transitions: true });
}

/** One submission of each kind. `n` distinguishes them from earlier ones. */
const submissions = (n: string): Request[] => [
  ['POST tasks/merkle', { leaves: ['1', '2'], leaf_index: 1, depth: 1, external_hash: n, metadata: { order: n } }],
  ['POST tasks/merkle', { tree_id: 'members', leaf_indices: [0, 1], external_hash: n, priority: 3 }],
  ['POST tasks/prove', { circuit_id: 'area', input: { w: n, h: '7' }, expected_public_signals: [`${7 * +n}`] }],
  [
    'POST tasks/prove',
    { circuit_id: 'area', input: { w: n, h: '$p.leaf' }, paths: { p: { tree_id: 'lean', leaf: '9' } } },
  ],
];

async function submitEachKind(n: string): Promise<string[]> {
  const ids: string[] = [];
  for (const request of submissions(n)) ids.push((await send(...request)).task_id);
  return [...ids, (await send('POST trees/ledger/leaves', { leaves: [n] })).transition_task_id as string];
}

try {
  const [server] = await execute<{ server_version: string }>(databaseUrl, 'SHOW server_version');
  assert.equal(server?.server_version.split('.')[0], OLDEST_POSTGRES, 'put the oldest supported PostgreSQL on PATH');
  write('encryption.key', generateMasterKey());
  write('area.circom', AREA_SOURCE);
  write('sample.json', JSON.stringify({ w: '2', h: '3' }));
  write('template.json', JSON.stringify({ input: { w: '$row.w', h: '2' } }));
  write('rows.csv', 'w\n20\n21\n');
  await putBuiltInKeys(await putMerkleKeys(join(dir, 'artifacts'), [1]), 'merkle-append-1-1');
  await services.run('setup --circuit merkle-1,merkle-append-1-1 --data-dir . --publish');
  const scopes = 'submit,read,cancel,trees,leaves,circuits,webhooks,admin,access';
  services.apiKey = JSON.parse(await services.run(`admin keys create --owner acme --scopes ${scopes} --json`)).key;
  await services.startGateway();
  const revoked = await send('POST keys', { name: 'acme', scopes: ['read'] });
  await send(`DELETE keys/${revoked.id}`);
  await send('PATCH owners/acme', { weight: 3, pending_proofs_max: 500 });
  await services.run('circuits add area --circom area.circom --sample-input sample.json', 'gateway');
  const webhook = await send('POST webhooks', { url: 'http://127.0.0.1:9/', headers: { 'x-tenant': 'acme' } });
  await createTrees();

  // The Raft directory gets a snapshot, and later entries with leases.
  const snapshots = '--coordinator-raft-snapshot-threshold 16 --coordinator-raft-snapshot-interval 1s';
  const { coordinator, worker } = await services.startProving(snapshots);
  const finished = await submitEachKind('1');
  const wrong = { circuit_id: 'area', input: { w: '2', h: '2' }, expected_public_signals: ['5'] };
  finished.push((await send('POST tasks/prove', wrong)).task_id);
  for (const id of finished) await services.finished(id);
  await services.run(JOB, 'gateway');
  worker.signal('SIGSTOP');
  const unfinished = await submitEachKind('2');
  await until(async () => (await send(`GET tasks/${unfinished[0]}`)).status === 'assigned');
  const { task_id: cancelled } = await send('POST tasks/prove', { circuit_id: 'area', input: { w: '3', h: '3' } });
  await send(`POST tasks/${cancelled}/cancel`);
  finished.push((await services.finished(cancelled)).task_id);
  await Promise.all([coordinator.stop(), worker.stop('SIGKILL')]);
  await services.run('admin backup --to backup --raft-dir raft');

  const reads = [
    ...['keys', 'trees', 'circuits', 'circuits/area', 'circuits/merkle-1', 'webhooks', 'submissions'],
    ...['tasks?metadata.order=1', `tasks/${finished[0]}/calldata`],
    ...[...finished, ...unfinished].map((id) => `tasks/${id}`),
    ...[finished[0], ...finished.slice(-2)].map((id) => `tasks/${id}/history`),
    ...[finished[1], finished[4]].map((id) => `tasks/${id}/results`),
    ...['fixed', 'lean', 'sparse', 'rows', 'ledger'].map((name) => `trees/${name}/versions`),
    ...['fixed', 'lean'].flatMap((name) => [`trees/${name}/leaves`, `trees/${name}/path?leaf_index=65&version=1`]),
    ...['trees/sparse/entries', 'trees/fixed/versions/2', 'trees/sparse/versions/2'],
  ];
  const exchanges: [Request, unknown][] = [];
  const exchange = async (request: Request, fields?: string[]): Promise<void> => {
    const text = JSON.stringify(await services.send(request), fields);
    exchanges.push([request, JSON.parse(text, (key, value) => (UNSTABLE.test(key) ? undefined : value))]);
  };
  for (const path of reads) await exchange([`GET ${path}`]);
  for (const key of ['3', '4', '199']) await exchange(['POST trees/sparse/lookup', { key }]);
  const { root } = await send('GET trees/lean/versions/1');
  await exchange(['POST trees/lean/lookup', { leaf: '165', root }]);
  await exchange(['POST trees/fixed/lookup', { leaf: '9' }]);
  // An identical submission finds its task by a keyed hash of its content.
  for (const request of submissions('1')) await exchange(request, ['http_status', 'task_id']);
  const change = ['http_status', 'root', 'size', 'version'];
  // A retry finds its change by a keyed hash of the request.
  await exchange(REMOVAL, [...change, 'removed_indices']);
  for (const name of ['fixed', 'lean']) await exchange([`POST trees/${name}/leaves`, { leaves: ['8'] }], change);
  await exchange(['PATCH trees/sparse/entries', { set: [{ key: '4', value: '1' }], delete: ['5'] }], change);

  await services.startProving();
  const signals: Record<string, string[][]> = {};
  for (const id of unfinished) signals[id] = (await services.proofs(id)).map((task) => task.public_signals as string[]);
  const expected: Expected = {
    apiKey: services.apiKey,
    revokedKey: revoked.key as string,
    webhook: { id: webhook.webhook_id as string, secret: webhook.secret as string },
    exchanges,
    unfinished: signals,
  };
  write('expected.json', JSON.stringify(expected, null, 2));
} finally {
  await services.kill();
  await postgres.stop();
}
const logs = brotliCompressSync(JSON.stringify(recordLogs()), { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } });
mkdirSync(out, { recursive: true });
writeFileSync(join(out, LOG_FILE), logs);
const files = ['backup', 'job', 'worker/worker.key', 'encryption.key', 'expected.json', 'template.json', 'rows.csv'];
execFileSync('tar', ['-czf', join(out, NETWORK_FILE), '-C', dir, ...files]);
console.log(`Wrote ${out}`);
