/** The tests of a network that an earlier release has recorded and that this build opens. They depend on their order. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, it } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { type Groth16Proof, isRecord } from '../../src/common/index.ts';
import type { VerificationKey } from '../../src/prover/formats/index.ts';
import type { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { isSignedWith, startWebhookReceiver } from '../support/webhook-receiver.ts';
import { withoutCounts } from '../support/worker-counts.ts';
import {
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
import { Network, type Site, WEBHOOK_HOST } from './network.ts';

/** The network under test. The fields are set before the first test. */
export interface Opened {
  network: Network;
  expected: Required<Expected>;
  /** The process that `Network.start` has started. */
  service: TestProcess;
  postgres: TestPostgres;
}

/** Removes the fields that `model` lacks, which a later release may have added. */
function restrict(value: unknown, model: unknown): unknown {
  if (Array.isArray(value) && Array.isArray(model)) return value.map((item, i) => restrict(item, model[i]));
  if (!isRecord(value) || !isRecord(model)) return value;
  return Object.fromEntries(Object.keys(model).map((key) => [key, restrict(value[key], model[key])]));
}

/** Applies the changelog's step to a recorded request that needs one, after checking that this build refuses it without. */
async function upgraded(network: Network, request: Request): Promise<Request> {
  const [line, body] = request;
  const step = STEPS_SINCE_RC5.find((it) => it.request[0] === line && isDeepStrictEqual(it.request[1], body));
  if (step === undefined) return request;
  assert.equal((await network.send(request)).code, step.refusal);
  return [line, { ...body, ...step.fields }];
}

async function assertAnswers(network: Network, exchanges: readonly Exchange[]): Promise<void> {
  assert.notEqual(exchanges.length, 0);
  for (const [original, recorded] of exchanges) {
    const request = await upgraded(network, original);
    const answer = withoutCounts(recorded);
    assert.deepEqual([request, restrict(await network.call(...request), answer)], [request, answer]);
  }
}

const read = (network: Network, name: string): string => readFileSync(network.path(name), 'utf8');

/** Defines the tests of the network that `prepare` provides, in the current suite. The caller must call `closeSnarkjs`. */
export function checkNetwork(kind: Kind, prepare: () => Promise<Site>): Opened {
  const opened = {} as Opened;
  before(async () => {
    const network = new Network(await prepare());
    opened.network = network;
    opened.expected = JSON.parse(read(network, 'expected.json'));
    opened.postgres = await startTestPostgres();
    network.apiKey = opened.expected.apiKey;
    if (kind === 'backup') {
      const url = await opened.postgres.createDatabase({ migrated: false });
      network.databaseEnv = { DATABASE_URL: url, ZKRAFT_ENCRYPTION_KEY_FILE: network.path('encryption.key') };
      await network.run('admin restore --from backup --raft-dir raft', network.databaseEnv);
      await network.run('admin migrate up', network.databaseEnv);
    }
    opened.service = await network.start();
  });
  after(async () => {
    await opened.network?.stop();
    await opened.postgres?.stop();
  });
  checkStoredData(opened);
  if (kind !== 'backup') checkLocalNetwork(opened);
  if (kind === 'cluster') checkClusterFiles(opened);
  return opened;
}

function checkStoredData(opened: Opened): void {
  it('gives the answers that the release gave', async () => {
    const { network, expected } = opened;
    await assertAnswers(network, expected.exchanges);
    assert.equal((await network.send(['GET identity'], expected.revokedKey)).http_status, 401);
  });

  it('counts the members of every retained version', async () => {
    const { network } = opened;
    const trees = (await network.list('GET trees', 'trees')).filter(({ kind }) => kind !== 'sparse');
    assert.notEqual(trees.length, 0);
    for (const { name, zero_value: zero, version: latest } of trees) {
      const versions = () => network.list(`GET trees/${name}/versions`, 'versions');
      // A gateway counts the members of rc.3's trees after it has started.
      await until(async () => (await versions()).every((version) => 'member_count' in version));
      for (const { version, member_count: count } of [await network.call(`GET trees/${name}`), ...(await versions())]) {
        const { text } = await network.call(`GET trees/${name}/leaves?version=${version}`);
        const members = (text as string).split('\n').filter((leaf) => leaf !== '' && leaf !== zero);
        assert.equal(count, members.length, `version ${version} of the ${latest} of ${name}`);
      }
    }
  });

  it('proves the unfinished tasks with the stored keys, and snarkjs accepts the proofs', async () => {
    const { network, expected } = opened;
    if (network.site.kind === 'backup') await network.startProving();
    if (network.site.kind === 'cluster') await network.startJoinedWorker();
    assert.notDeepEqual(expected.unfinished, {});
    for (const [id, signals] of Object.entries(expected.unfinished)) {
      const tasks = await network.proofs(id);
      assert.deepEqual(
        tasks.map((task) => task.public_signals),
        signals,
      );
      for (const { circuit_id: circuit = (await network.finished(id)).circuit_id, proof, public_signals } of tasks) {
        const key: unknown = await network.call(`GET circuits/${circuit}/verification-key`);
        assert.ok(await snarkjsVerify(key as VerificationKey, public_signals as string[], proof as Groth16Proof));
      }
    }
  });

  it('keeps the results of the finished job', async () => {
    const pins = () => Object.keys(JSON.parse(read(opened.network, 'job/job.json')));
    const recorded = pins();
    assert.match(await opened.network.run(JOB), /0 proved now, 2 kept/);
    // A renamed field would be added as a new one, and the recorded value would no longer be checked.
    assert.deepEqual(pins(), recorded);
  });

  it('signs for the webhook with its secret', async () => {
    const { network, expected } = opened;
    await using receiver = await startWebhookReceiver(undefined, WEBHOOK_HOST);
    const { id, secret } = expected.webhook;
    await network.call(`PATCH webhooks/${id}`, { url: receiver.url, headers: {}, enabled: true });
    await network.call(`POST webhooks/${id}/test`);
    await until(() => receiver.requests.length > 0);
    await network.call(`PATCH webhooks/${id}`, { enabled: false });
    for (const request of receiver.requests) assert.ok(isSignedWith(secret, request));
  });
}

function checkLocalNetwork(opened: Opened): void {
  it('answers each repeated idempotency key as it did first, and changes nothing', async () => {
    const { network, expected } = opened;
    const state = async (): Promise<unknown> => [
      (await network.list('GET trees', 'trees')).map(({ tree_id, version }) => [tree_id, version]),
      (await network.list('GET webhooks', 'webhooks')).map(({ webhook_id }) => webhook_id),
      (await network.list('GET submissions', 'submissions')).map(({ task_id }) => task_id),
    ];
    const earlier = await state();
    await assertAnswers(network, expected.retries);
    assert.deepEqual(await state(), earlier);
  });

  it('finishes the killed job with the batches that it had submitted', async () => {
    const { network, expected } = opened;
    const batches = async () => (await network.list(KILLED_JOB.batches, 'submissions')).map(({ task_id: id }) => id);
    const [submitted, written] = [await batches(), read(network, KILLED_JOB.results)];
    assert.ok(submitted.some((id) => id in expected.unfinished));
    await network.run(KILLED_JOB.command);
    assert.deepEqual(await batches(), submitted);
    const results = read(network, KILLED_JOB.results);
    assert.ok(written !== '' && results.startsWith(written));
    assert.deepEqual(
      results.match(/.+/g)?.map((line) => JSON.parse(line).public_signals),
      KILLED_JOB.widths.map((width) => [String(2 * width)]),
    );
  });

  it('is found through the saved login', async () => {
    const { network } = opened;
    assert.match(await network.run('trees ls', { XDG_CONFIG_HOME: network.path('home') }), /ledger/);
  });

  it("is found through the release's dev.json or cluster.json", async () => {
    const { network, service } = opened;
    const isCluster = network.site.kind === 'cluster';
    // The file counts only while the process that it names holds the directory's lock.
    const record = read(network, 'running.json').replace(/(?<="pid": )\d+/, String(service.pid));
    writeFileSync(network.path(`network/${isCluster ? 'cluster' : 'dev'}.json`), record);
    assert.match(await network.run('trees ls --dir network', { ZKRAFT_API_KEY: network.apiKey }), /ledger/);
    assert.match(await network.run('admin keys ls --dir network', {}), /acme/);
    if (isCluster)
      assert.equal(JSON.parse(await network.run('cluster status --dir network --json')).leader, 'coordinator-1');
  });
}

function checkClusterFiles(opened: Opened): void {
  it('has the joined worker, under its ID, as the prover of the unfinished tasks', async () => {
    const { network, expected } = opened;
    const workers = await network.list('GET cluster/workers', 'workers');
    assert.deepEqual(
      workers.map(({ worker_id: id }) => id),
      [expected.workerId],
    );
    const [id = ''] = Object.keys(expected.unfinished);
    assert.equal((await network.finished(id)).worker_id, expected.workerId);
  });

  it('verifies the saved proofs, and gives their calldata', async () => {
    const { network, expected } = opened;
    const { proofs: verified } = JSON.parse(
      await network.run(`verify ${SAVED_PROOFS.map(([dir]) => dir).join(' ')} --saved-keys --json`),
    );
    assert.equal(
      verified,
      SAVED_PROOFS.reduce((sum, [, , proofs]) => sum + proofs, 0),
    );
    assert.notDeepEqual(expected.calldata, {});
    for (const [dir, calldata] of Object.entries(expected.calldata)) {
      assert.deepEqual(restrict(JSON.parse(await network.run(calldataCommand(dir))), calldata), calldata);
    }
  });

  it('verifies the saved transition chain', async () => {
    const { network } = opened;
    const { root } = await network.call('GET trees/ledger/versions/1');
    const output = await network.run('trees verify --chain chain.jsonl --depth 1 --data-dir network --json');
    assert.match(output, new RegExp(`"${root}"`));
  });

  it('registers the exported circuit with the same key', async () => {
    const { network } = opened;
    await network.run('circuits add copy --from export');
    const keyOf = (id: string) => network.call(`GET circuits/${id}/verification-key`);
    assert.deepEqual(await keyOf('copy'), await keyOf('area'));
  });

  it('runs a host from the folder of cluster init, for the operator of that folder', async () => {
    const { network, postgres } = opened;
    await network.stop();
    const env = { DATABASE_URL: await postgres.createDatabase() };
    const host = 'hosts/127.0.0.1';
    const own = `--tls-cert-file ${host}/grpc.crt --tls-key-file ${host}/grpc.key --coordinator-raft-raft-dir host-raft`;
    const [gateway] = await Promise.all([
      network.serve(`gateway --config ${host}/settings.yaml`, env),
      network.serve(`coordinator --config ${host}/settings.yaml ${own}`, env),
    ]);
    const operator = {
      XDG_CONFIG_HOME: network.path('operator'),
      ZKRAFT_API_KEY: read(network, 'hosts/operator/api-key').trim(),
    };
    assert.match(
      await network.run(`login ${gateway.ready.http} --ca-file hosts/operator/ca.crt`, operator),
      /Logged in to https/,
    );
    assert.match(await network.run('admin raft list-peers --config hosts/operator/settings.yaml', {}), /voter/);
  });

  it('keeps the secrets and the certificates when cluster init is repeated', async () => {
    const { network } = opened;
    for (const [dir, command] of Object.entries(INIT_COMMANDS)) {
      const entries = readdirSync(network.path(dir), { recursive: true, encoding: 'utf8' });
      const kept = entries.filter((path) => /key|crt|token|password/.test(path)).map((path) => join(dir, path));
      assert.notEqual(kept.length, 0);
      const texts = () => kept.map((path) => [path, read(network, path)]);
      const recorded = texts();
      await network.run(command, {});
      assert.deepEqual(texts(), recorded);
    }
  });
}
