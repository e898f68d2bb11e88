/** Makes a network with the program of any release, stops it with work in progress, and records what it must still do. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { chmodSync, cpSync, existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { isRecord, tryReadFile } from '../../src/common/index.ts';
import { AREA_SOURCE } from '../support/area-circuit.ts';
import { freePorts } from '../support/free-port.ts';
import { until } from '../support/polling.ts';
import { startWebhookReceiver } from '../support/webhook-receiver.ts';
import {
  type Answer,
  calldataCommand,
  type Exchange,
  type Expected,
  INIT_COMMANDS,
  JOB,
  KILLED_JOB,
  type Kind,
  type Request,
  SAVED_PROOFS,
  STEPS_SINCE_RC5,
} from './data-set.ts';
import { Network, PORTS, type Site, WEBHOOK_HOST } from './network.ts';

export interface Release {
  readonly version: string;
  /** The root of its built package. */
  readonly root: string;
}

/** Fields that change with time, with the release or with its wording. */
const UNSTABLE =
  /^(request_id|message|error|warning|waiting_.*|assigned|in_progress|.*_bytes|last_used_at|ceremony_ptau|calculator_rewrite)$/;
const CHANGE = ['root', 'size', 'version'];
const BUILT_IN = '--circuit merkle-1,merkle-append-1-1';
/** A key that could collide with another in a sparse tree of depth 64. */
const LONG_KEY = 2n ** 160n;
const RAFT_DIRS = { server: 'network/raft', embedded: 'network/raft', cluster: 'network/coordinator-1/raft' };

const numbers = (count: number, from: number): string[] => Array.from({ length: count }, (_, i) => String(from + i));

/** Removes the unstable fields of an answer and, if `fields` is given, those that it does not list. */
const stable = (answer: Answer, fields?: string[]): unknown =>
  JSON.parse(JSON.stringify(answer, fields), (key, value) => (UNSTABLE.test(key) ? undefined : value));

/** Returns the fields in which two answers agree. */
function common(a: unknown, b: unknown): unknown {
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length ? a.map((x, i) => common(x, b[i])) : undefined;
  if (isRecord(a) && isRecord(b)) return Object.fromEntries(Object.keys(a).map((key) => [key, common(a[key], b[key])]));
  return a === b ? a : undefined;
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

class Recorder {
  readonly retries: Exchange[] = [];
  readonly #network: Network;
  readonly #release: Release;

  constructor(network: Network, release: Release) {
    this.#network = network;
    this.#release = release;
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(this.#network.path(name)), { recursive: true });
    writeFileSync(this.#network.path(name), text);
  }

  /** Sends a request with an idempotency key. A retry must give the same `fields`. */
  async keyed([line, body]: Request, fields: string[]): Promise<Answer> {
    const request: Request = [line, body ?? {}, `key-${this.retries.length}`];
    const answer = await this.#network.call(...request);
    this.retries.push([request, stable(answer, fields)]);
    return answer;
  }

  /** Creates each kind of tree, with each kind of change. */
  async createTrees(): Promise<void> {
    const create = (tree: object) => this.keyed(['POST trees', tree], ['tree_id']);
    const change = (...request: Request) => this.keyed(request, [...CHANGE, 'removed_indices']);
    // Earlier releases need none of these fields, and reject some of them.
    const hasTags = !['1.0.0-rc.3', '1.0.0-rc.4'].includes(this.#release.version);
    const sinceTags = (fields: object) => (hasTags ? fields : {});
    const repeats = sinceTags({ allow_duplicates: true });
    for (const [tree, zero] of [
      [{ name: 'fixed', depth: 13, zero_value: '7' }, '7'],
      [{ name: 'lean', kind: 'lean' }, '0'],
    ] as const) {
      const { name } = await create(tree);
      await change(`POST trees/${name}/leaves`, { leaves: numbers(70, 100), cursor: 'row 70' });
      // Two leaves are removed, one of which the truncation then drops.
      const removals = [3, 68].map((index) => ({ leaf_index: index, leaf: zero }));
      await change(`PATCH trees/${name}/leaves`, { updates: [{ leaf_index: 65, leaf: '9' }, ...removals] });
      await change(`POST trees/${name}/truncate`, { count: 8 });
      await change(`POST trees/${name}/rollback`, { to_version: 2, ...sinceTags({ restore_members: true }) });
      if (hasTags) await this.#network.call(`PUT trees/${name}/tags/live`, { version: 1 });
    }
    await create({ name: 'sparse', kind: 'sparse', depth: 32 });
    await change('PATCH trees/sparse/entries', { set: numbers(200, 0).map((key) => ({ key, value: `1${key}` })) });
    await change('PATCH trees/sparse/entries', { set: [{ key: '3', value: '0' }], delete: ['4'] });
    await create({ name: 'rows', depth: 2 });
    await change('POST trees/rows/leaves', { rows: ['1', '3', '1'].map((value) => [value, '2']), ...repeats });
    const removesByValue = this.#release.version !== '1.0.0-rc.3';
    if (removesByValue) await change('PATCH trees/rows/leaves', { remove: [{ row: ['1', '2'] }] });
    await create({ name: 'deep', kind: 'sparse', ...sinceTags({ depth: 64 }) });
    await change('PATCH trees/deep/entries', { set: [{ key: `${LONG_KEY + 1n}`, value: '1' }] });
    await create({ name: 'repeats', depth: 3 });
    await change('POST trees/repeats/leaves', { leaves: ['5', '6', '5'], ...repeats });
    await change('POST trees/repeats/leaves', { leaves: ['7'], syncing: true });
    await create({ name: 'members', depth: 1 });
    await change('POST trees/members/leaves', { leaves: ['5', '6'] });
    await create({ name: 'ledger', depth: 1, prove_transitions: true });
  }

  async submitEachKind(n: string): Promise<string[]> {
    const ids: string[] = [];
    for (const request of submissions(n)) ids.push((await this.keyed(request, ['task_id'])).task_id);
    const append = await this.keyed(['POST trees/ledger/leaves', { leaves: [n] }], [...CHANGE, 'transition_task_id']);
    return [...ids, append.transition_task_id as string];
  }

  /** Proves the first batch of the killed job. Only the SDK can choose the size of the batches, which the job then keeps. */
  async beginJob(): Promise<void> {
    const { url, apiKey } = this.#network;
    const sdk: typeof import('../../src/client/node.ts') = await import(
      pathToFileURL(join(this.#release.root, 'dist/src/client/node.js')).href
    );
    const [rows, out] = [this.#network.path('widths.csv'), this.#network.path('killed-job')];
    const template = await sdk.readTemplate(this.#network.path('template.json'));
    const interruption = new Error('the first batch is proved');
    const job = sdk.proveRows(
      sdk.createClient({ url, apiKey }),
      { circuit_id: 'area', template, rows, out, metadata: { job: 'killed' } },
      {
        batchRows: KILLED_JOB.batchRows,
        batchesMax: 1,
        onProgress: ({ proved }) => {
          if (proved >= KILLED_JOB.batchRows) throw interruption;
        },
      },
    );
    await assert.rejects(job, { message: interruption.message });
  }

  /** Resumes the job while no worker proves, kills it when all its batches exist, and returns the IDs of the pending ones. */
  async killJob(): Promise<string[]> {
    const { command, widths, batchRows, results } = KILLED_JOB;
    const job = this.#network.spawn(command);
    const batches = () => this.#network.list(KILLED_JOB.batches, 'submissions');
    await until(async () => {
      if (job.hasExited) throw job.failure('ended');
      const lines = tryReadFile(this.#network.path(results))?.match(/\n/g)?.length;
      return lines === batchRows && (await batches()).length === widths.length / batchRows;
    });
    await job.kill();
    return (await batches()).filter(({ status }) => status !== 'completed').map(({ task_id: id }) => id);
  }

  /** Writes the files of `zkraft cluster init` and of a client, and returns the calldata of the saved proofs. */
  async writeFiles(): Promise<Record<string, unknown>> {
    const network = this.#network;
    const port = network.site.firstPort + PORTS - 4;
    const coordinator = { grpc_port: port + 1, http_port: port + 2, raft: { raft_port: port + 3 } };
    this.write('hosts/operator/host-settings.yaml', JSON.stringify({ server: { port }, coordinator }));
    for (const command of Object.values(INIT_COMMANDS)) await network.run(command, {});
    this.write('leaves.txt', '5\n6\n');
    for (const [dir, command] of SAVED_PROOFS) await network.run(`${command} --out ${dir}`);
    await network.run('trees prove ledger --from 0 --out chain.jsonl');
    await network.run('circuits export area --out export');
    const calldata: Record<string, unknown> = {};
    for (const file of readdirSync(network.path('proofs'), { recursive: true, encoding: 'utf8' })) {
      const dir = join('proofs', dirname(file));
      if (file.endsWith('/proof.json')) calldata[dir] = JSON.parse(await network.run(calldataCommand(dir)));
    }
    return calldata;
  }
}

/** The requests that read what the network has stored. */
function readsOf(finished: readonly string[], unfinished: readonly string[]): Request[] {
  const paths = [
    ...['keys', 'trees', 'circuits', 'circuits/area', 'circuits/merkle-1', 'webhooks', 'submissions'],
    ...['tasks?metadata.order=1', `tasks/${finished[0]}/calldata`],
    ...[...finished, ...unfinished].map((id) => `tasks/${id}`),
    ...[finished[0], ...finished.slice(-2)].map((id) => `tasks/${id}/history`),
    ...[finished[1], finished[4]].map((id) => `tasks/${id}/results`),
    ...['fixed', 'lean', 'sparse', 'rows', 'ledger'].map((name) => `trees/${name}/versions`),
    ...['fixed', 'lean'].flatMap((name) => [
      ...numbers(4, 1).map((version) => `trees/${name}/leaves?version=${version}`),
      `trees/${name}/path?leaf_index=65&version=1`,
    ]),
    ...['trees/sparse/entries', 'trees/fixed/versions/2', 'trees/sparse/versions/2'],
  ];
  return [
    ...paths.map((path): Request => [`GET ${path}`]),
    ...['3', '4', '199'].map((key): Request => ['POST trees/sparse/lookup', { key }]),
    ['POST trees/fixed/lookup', { leaf: '9' }],
  ];
}

/** Gives the network its data, and stops it. Returns its last answers, and the IDs of the tasks that it leaves unfinished. */
async function fill(network: Network, release: Release) {
  const { kind } = network.site;
  const recorder = new Recorder(network, release);
  recorder.write('area.circom', AREA_SOURCE);
  recorder.write('sample.json', JSON.stringify({ w: '2', h: '3' }));
  recorder.write('template.json', JSON.stringify({ input: { w: '$row.w', h: '2' } }));
  recorder.write('rows.csv', 'w\n20\n21\n');
  recorder.write('widths.csv', `w\n${KILLED_JOB.widths.join('\n')}\n`);
  // The networks of a release share their keys, which makes the archive smaller.
  await network.run(`setup ${BUILT_IN} --data-dir ../keys`, {});
  cpSync(network.path('../keys/artifacts'), network.path('network/artifacts'), { recursive: true });

  // Only a cluster's Raft directory gets a snapshot. The worker of `zkraft dev` has another ID after this run, so it is not drained then.
  await network.start(
    kind === 'cluster'
      ? { ZKRAFT_COORDINATOR_RAFT_SNAPSHOT_THRESHOLD: '16' }
      : { ZKRAFT_COORDINATOR_RAFT_SNAPSHOT_INTERVAL: '1h', ZKRAFT_WORKER_ID: 'first' },
  );
  await network.run(`setup ${BUILT_IN} --data-dir network --publish --dir network`, {});
  const scopes = 'submit,read,cancel,trees,leaves,circuits,webhooks,admin,access';
  const created = await network.run(`admin keys create --dir network --owner acme --scopes ${scopes} --json`, {});
  network.apiKey = JSON.parse(created).key;
  await network.run(`login ${network.url}`, { XDG_CONFIG_HOME: network.path('home'), ZKRAFT_API_KEY: network.apiKey });
  if (kind === 'cluster') await network.run('admin workers invite --out join-token');
  const worker =
    kind === 'cluster' ? await network.startJoinedWorker('--join-file join-token --worker-id joined') : undefined;
  const workerId = (await network.list('GET cluster/workers', 'workers'))[0]?.worker_id as string;

  const revoked = await network.call('POST keys', { name: 'acme', scopes: ['read'] });
  await network.call(`DELETE keys/${revoked.id}`);
  await network.call('PATCH owners/acme', { weight: 3, pending_proofs_max: 500 });
  await network.run('circuits add area --circom area.circom --sample-input sample.json');
  await using receiver = await startWebhookReceiver(undefined, WEBHOOK_HOST);
  const endpoint = { url: receiver.url, headers: { 'x-tenant': 'acme' } };
  const webhook = await recorder.keyed(['POST webhooks', endpoint], ['webhook_id']);
  await recorder.createTrees();

  const finished = await recorder.submitEachKind('1');
  const wrong = { circuit_id: 'area', input: { w: '2', h: '2' }, expected_public_signals: ['5'] };
  finished.push((await network.call('POST tasks/prove', wrong)).task_id);
  for (const id of finished) await network.finished(id);
  await network.run(JOB);
  const calldata = worker && (await recorder.writeFiles());
  await recorder.beginJob();
  // Later runs must send nothing to the receiver's port.
  await network.call(`PATCH webhooks/${webhook.webhook_id}`, { enabled: false });

  await network.run(`admin workers drain ${workerId} --wait`);
  const unfinished = [...(await recorder.submitEachKind('2')), ...(await recorder.killJob())];
  const { task_id: cancelled } = await network.call('POST tasks/prove', {
    circuit_id: 'area',
    input: { w: '3', h: '3' },
  });
  await network.call(`POST tasks/${cancelled}/cancel`);
  finished.push((await network.finished(cancelled)).task_id);
  const exchanges: Exchange[] = [];
  for (const request of readsOf(finished, unfinished))
    exchanges.push([request, stable(await network.call(...request))]);
  if (worker) {
    // The cluster also has leased tasks.
    worker.signal('SIGSTOP');
    await network.run(`admin workers release ${workerId}`);
    await until(async () => (await network.list('GET tasks?status=assigned', 'tasks')).length > 0);
    await worker.kill();
  }
  // This file exists only while the network runs.
  cpSync(network.path(`network/${worker ? 'cluster' : 'dev'}.json`), network.path('running.json'));
  await network.stop();
  return {
    apiKey: network.apiKey,
    revokedKey: revoked.key as string,
    webhook: { id: webhook.webhook_id as string, secret: webhook.secret as string },
    retries: recorder.retries,
    ...(worker && calldata && { workerId, calldata }),
    exchanges,
    unfinished,
  };
}

/** Starts the network again, and records how the release itself continues from the stored data. */
async function resume(network: Network, release: Release, before: readonly Exchange[], ids: readonly string[]) {
  await network.start();
  if (network.site.kind === 'cluster') await network.startJoinedWorker();
  const unfinished: Record<string, string[][]> = {};
  for (const id of ids) unfinished[id] = (await network.proofs(id)).map((task) => task.public_signals as string[]);
  // A test asks while the tasks are being proved, so it can compare only the fields that their proofs do not change.
  const exchanges: Exchange[] = [];
  for (const [request, answer] of before) exchanges.push([request, common(answer, await network.call(...request))]);
  const exchange = async (request: Request, fields?: string[]): Promise<void> => {
    exchanges.push([request, stable(await network.call(...request), fields)]);
  };
  const { root } = await network.call('GET trees/lean/versions/1');
  await exchange(['POST trees/lean/lookup', { leaf: '165', root }]);
  // An identical submission finds its task by a keyed hash of its content.
  for (const request of submissions('1')) await exchange(request, ['http_status', 'task_id']);
  for (const name of ['fixed', 'lean']) await exchange([`POST trees/${name}/leaves`, { leaves: ['8'] }], CHANGE);
  await exchange(['PATCH trees/deep/entries', { set: [{ key: `${LONG_KEY + 2n}`, value: '1' }] }], CHANGE);
  const hasRecords = !['1.0.0-rc.3', '1.0.0-rc.4', '1.0.0-rc.5'].includes(release.version);
  for (const { request, fields } of STEPS_SINCE_RC5)
    await exchange([request[0], { ...request[1], ...(hasRecords && fields) }], CHANGE);
  await exchange(['POST trees/repeats/lookup', { leaf: '5' }]);
  await network.stop();
  return { exchanges, unfinished };
}

/** Records a network in the new directory `parent/KIND`. Unless its database is embedded, it also gets a backup. */
export async function recordNetwork(release: Release, kind: Exclude<Kind, 'backup'>, parent: string): Promise<Site> {
  const site = { kind, dir: join(parent, kind), firstPort: await freePorts(PORTS) };
  const network = new Network({ ...site, root: release.root });
  const origin = { dir: site.dir, firstPort: site.firstPort, atMs: Date.now() };
  // Under root, PostgreSQL runs as another user, and keeps its files elsewhere unless it can reach this directory.
  chmodSync(parent, 0o755);
  mkdirSync(network.path('network/postgres'), { recursive: true });
  try {
    const filled = await fill(network, release);
    const snapshots = network.path(`${RAFT_DIRS[kind]}/snapshots`);
    assert.equal(existsSync(snapshots) && readdirSync(snapshots).length > 0, kind === 'cluster', 'has a snapshot');
    if (kind !== 'embedded') {
      assert.ok(existsSync(network.path('network/postgres/server')), `PostgreSQL cannot reach ${parent}`);
      await network.run(`admin backup --dir network --raft-dir ${RAFT_DIRS[kind]} --to backup`, {});
      cpSync(network.path('network/encryption.key'), network.path('encryption.key'));
    }
    const stopped = join(parent, 'stopped');
    execFileSync('cp', ['-a', site.dir, stopped]);
    const expected: Expected = {
      ...filled,
      ...(await resume(network, release, filled.exchanges, filled.unfinished)),
      origin,
    };
    rmSync(site.dir, { recursive: true });
    renameSync(stopped, site.dir);
    writeFileSync(network.path('expected.json'), JSON.stringify(expected, null, 2));
    return site;
  } finally {
    await network.stop();
  }
}
