/**
 * Tests administration through the gateway, with the SDK and the CLI: scopes, API keys, requests to the leader and the
 * publication of keys. The tests act as the leader; test/coordinator covers its side.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { Client as Pg } from 'pg';
import { type AuditPage, type AuditQuery, type Client, createClient } from '../../src/client/index.ts';
import { DEFAULT_SCOPES, parseJoinToken, sha256Hex } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { launchGateway } from '../../src/launch/gateway.ts';
import {
  type CircuitManifest,
  encodeManifest,
  openDirectoryArtifacts,
  publishCircuit,
} from '../../src/prover/internal.ts';
import type { Store, WorkerRequest, WorkerResponse } from '../../src/store/index.ts';
import { createApiKey, openTestStore } from '../store/support.ts';
import { callCli, zkraft } from '../support/cli.ts';
import { until } from '../support/polling.ts';
import { auditRows, startTestPostgres } from '../support/postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { sampleWorker } from '../support/store-samples.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { damageBlob } from '../support/uploads.ts';
import { parseRaw, raw } from './support.ts';

const CLUSTER_ID = 'cluster-1';
const TERM = 2;
const STATIC_KEY = 'a-static-key';
const root = temporaryDirectory('administration');
const cleanUps: (() => Promise<unknown>)[] = [];
let connectionString: string;
let store: Store;
let pg: Pg;
let url: string;
let operatorKey: string;
let operator: Client;

async function startGateway(env: Record<string, string>): Promise<string> {
  const config = loadConfig({
    env: { ZKRAFT_SERVER_HOST: '127.0.0.1', ZKRAFT_SERVER_PORT: '0', ZKRAFT_RATE_LIMIT_ENABLED: 'false', ...env },
  });
  const gateway = await launchGateway(config, { store, logger: silentLogger });
  cleanUps.unshift(() => gateway.close());
  return gateway.addresses.http as string;
}

const clientOf = (apiKey: string): Client => createClient({ url, apiKey });
const cli = (args: string[], apiKey = operatorKey) => zkraft([...args, '--url', url], { ZKRAFT_API_KEY: apiKey });

before(async () => {
  const postgres = await startTestPostgres();
  connectionString = await postgres.createDatabase();
  store = await openTestStore({ connectionString });
  pg = new Pg({ connectionString });
  await pg.connect();
  cleanUps.push(
    () => store.close(),
    () => pg.end(),
    postgres.stop,
  );
  await store.scheduling.claimCluster(CLUSTER_ID);
  await store.monitoring.publishStatus(CLUSTER_ID, {
    leader: 'c1',
    term: TERM,
    members: [],
    workers: [],
    worker_count: 0,
    ended_count: 0,
    steady_ms: 0,
    symptoms: {},
    backend_problems: [],
  });
  url = await startGateway({ ZKRAFT_AUTH_MODE: 'keys', ZKRAFT_AUTH_KEYS: `static:${sha256Hex(STATIC_KEY)}` });
  operatorKey = await createApiKey(store, 'operator', ['admin', 'access']);
  operator = clientOf(operatorKey);
});

after(async () => {
  for (const cleanUp of cleanUps) await cleanUp();
});

describe('scopes', () => {
  test('only access creates keys and invitations, and only admin reaches the other routes', async () => {
    const needAccess = (client: Client) => [() => client.createKey({ name: 'acme' }), () => client.createInvitation()];
    const needAdmin = (client: Client) => [
      () => client.keys(),
      () => client.revokeKey('0000'),
      () => client.auditLog(),
      () => client.workers(),
      () => client.invitations(),
      () => client.cancelInvitation('0'.repeat(12)),
      ...(['get', 'drain', 'quarantine', 'release', 'revoke'] as const).map(
        (verb) => () => client[`${verb}Worker`]('w1'),
      ),
    ];
    const users = [clientOf(await createApiKey(store, 'user', DEFAULT_SCOPES)), clientOf(STATIC_KEY)];
    for (const call of [...users, clientOf(await createApiKey(store, 'root', ['admin']))].flatMap(needAccess)) {
      await assert.rejects(call, { code: 'forbidden', message: /lacks the scope access/ });
    }
    for (const call of [...users, clientOf(await createApiKey(store, 'issuer', ['access']))].flatMap(needAdmin)) {
      await assert.rejects(call, { code: 'forbidden', message: /lacks the scope admin/ });
    }
  });

  test('a key with only the access scope creates default keys, but no administrator', async () => {
    const issuer = clientOf(await createApiKey(store, 'issuer', ['access']));
    assert.deepEqual((await issuer.createKey({ name: 'acme' })).scopes, DEFAULT_SCOPES);
    await assert.rejects(issuer.createKey({ name: 'acme', scopes: ['admin'] }), { code: 'forbidden', field: 'scopes' });
    assert.deepEqual((await operator.createKey({ name: 'acme', scopes: ['admin'] })).scopes, ['admin']);
  });

  test('without authentication, access is granted to local clients, but not to other pages, hosts or proxies', async () => {
    const open = await startGateway({
      ZKRAFT_AUTH_MODE: 'none',
      ZKRAFT_CORS_ENABLED: 'true',
      ZKRAFT_CORS_ALLOWED_ORIGINS: '*',
    });
    const create = async (headers: Record<string, string>) => {
      const init = { method: 'POST', headers: { 'content-type': 'application/json', ...headers } };
      return (await fetch(`${open}/api/v1/keys`, { ...init, body: '{"name":"local"}' })).status;
    };
    assert.deepEqual([await create({}), await create({ origin: open })], [201, 201]);
    assert.equal(await create({ origin: 'https://attacker.example' }), 403);
    assert.equal(await create({ 'x-forwarded-for': '203.0.113.9' }), 403);
    const rebound = 'POST /api/v1/keys HTTP/1.1\r\nHost: attacker.example\r\nConnection: close\r\n\r\n';
    assert.equal(parseRaw(await raw(Number(new URL(open).port), [rebound])).json.code, 'host_not_allowed');
  });
});

describe('API keys', () => {
  test('the CLI creates, lists and revokes a key through the gateway, and the audit log names the caller', async () => {
    const created = await cli(['admin', 'keys', 'create', '--name', 'team', '--expires', '90d', '--json']);
    const { key, id, created_at, expires_at } = created.json() as Record<
      'key' | 'id' | `${'created' | 'expires'}_at`,
      string
    >;
    assert.equal(Date.parse(expires_at) - Date.parse(created_at), 90 * 86_400_000);
    assert.equal((await clientOf(key).identity()).owner, 'team');
    const refused = await cli(['admin', 'keys', 'ls'], key);
    assert.deepEqual([refused.code, /lacks the scope admin/.test(refused.stderr)], [2, true]);
    assert.equal((await cli(['admin', 'keys', 'revoke', id.slice(0, 8)])).code, 0);
    const { stdout } = await cli(['admin', 'keys', 'ls']);
    assert.match(stdout, new RegExp(`${id} +team +revoked`));
    assert.ok(!stdout.includes(key));
    const audit = await auditRows(connectionString, { target: id });
    assert.deepEqual(
      audit.map(({ actor, action }) => `${actor} ${action}`),
      ['operator key.create', 'operator key.revoke'],
    );
  });

  test('pages of keys add up to the whole list', async () => {
    await Promise.all(['a', 'b', 'c'].map((name) => createApiKey(store, name, ['read'])));
    const ids = ({ keys }: { keys: readonly { id: string }[] }) => keys.map(({ id }) => id);
    const first = await operator.keys({ limit: 2 });
    const rest = await operator.keys({ cursor: first.next_cursor });
    assert.deepEqual([...ids(first), ...ids(rest)], ids(await operator.keys()));
    assert.deepEqual([first.keys.length, rest.next_cursor], [2, undefined]);
  });
});

describe('the audit log', () => {
  test("the CLI shows another owner's entries only from the database", async () => {
    await clientOf(STATIC_KEY).createTree({ name: 'theirs', depth: 4 });
    const { tree_id: treeId } = await operator.createTree({ name: 'mine', depth: 4 });
    const args = ['admin', 'audit', '--action', 'tree', '--since', '1h'];
    const { stdout } = await cli(args);
    assert.match(stdout, new RegExp(`^TIME.*\\n\\S+ +operator +tree.create +${treeId} +succeeded .*name=mine\\n$`));
    const direct = (...flags: string[]) => callCli([...args, '--json', ...flags], { DATABASE_URL: connectionString });
    const first = (await direct('--limit', '1')).json() as unknown as AuditPage;
    const second = (await direct('--cursor', String(first.next_cursor))).json() as unknown as AuditPage;
    assert.deepEqual(first.entries, (await operator.auditLog({ action: 'tree' })).entries);
    assert.deepEqual(
      second.entries.map(({ actor }) => actor),
      ['static'],
    );
    for (const flag of ['--cursor=x', '--limit=0', '--until=x']) assert.equal((await direct(flag)).code, 2, flag);
  });

  test('the route selects by time, and refuses a malformed filter', async () => {
    const { id } = await operator.createKey({ name: 'audited' });
    const [entry = assert.fail('no entry')] = (await operator.auditLog({ limit: 1 })).entries;
    const own = (await operator.keys()).keys.find(({ name }) => name === 'operator');
    assert.deepEqual([entry.action, entry.target, entry.key_id], ['key.create', id, own?.id]);
    const hasEntry = async (query: AuditQuery) => (await operator.auditLog(query)).entries[0]?.id === entry.id;
    const [at, later] = [entry.created_at, new Date(Date.parse(entry.created_at) + 1).toISOString()];
    const queries = [
      { created_after: at },
      { created_after: later },
      { created_before: at },
      { created_before: later },
    ];
    assert.deepEqual(await Promise.all(queries.map(hasEntry)), [true, false, false, true]);
    for (const [field, value] of Object.entries({ created_after: 'x', cursor: '1', action: 'a%', actor: '\0' })) {
      await assert.rejects(operator.auditLog({ [field]: value }), { code: 'invalid_request', field });
    }
  });
});

describe('requests to the leader', () => {
  const claim = () => store.workerRequests.claim(CLUSTER_ID, TERM);
  const isStored = async () => (await pg.query('SELECT FROM worker_requests')).rowCount === 1;

  /** Waits for one request, responds to it, and returns it. */
  async function respond(response: WorkerResponse): Promise<WorkerRequest> {
    await until(isStored);
    const [request = assert.fail('no request')] = await claim();
    await store.workerRequests.respond(request.id, response);
    await until(async () => (await pg.query('SELECT FROM worker_requests WHERE id = $1', [request.id])).rowCount === 0);
    return request;
  }

  test("a change returns the leader's result or rejection, and is audited", async () => {
    const details = { ...sampleWorker('w1'), remedy: null, command: null, memory_bytes: 1, usage: null, leases: [] };
    const draining = cli(['admin', 'workers', 'drain', 'w1']);
    await respond({ result: details });
    const { action, args } = await respond({ result: details });
    assert.deepEqual([action, args], ['drain', { workerId: 'w1' }]);
    assert.match((await draining).stdout, /State +drained/);
    const rejected = assert.rejects(operator.revokeWorker('w1'), { code: 'worker_not_found', message: 'not joined' });
    await respond({ error: { code: 'worker_not_found', message: 'not joined' } });
    await rejected;
    const { entries } = await operator.auditLog({ action: 'worker' });
    assert.deepEqual(
      entries.map(({ actor, action, target, outcome, code }) => [actor, action, target, outcome, code]),
      [
        ['operator', 'worker.revoke', 'w1', 'failed', 'worker_not_found'],
        ['operator', 'worker.drain', 'w1', 'succeeded', null],
      ],
    );
    await assert.rejects(operator.quarantineWorker('no name'), { code: 'invalid_worker_id' });
    const headers = { authorization: `Bearer ${operatorKey}` };
    const releasing = fetch(`${url}/api/v1/cluster/workers/w1/release`, { method: 'POST', headers });
    await respond({ result: details });
    assert.equal(((await (await releasing).json()) as { worker_id?: string }).worker_id, 'w1');
  });

  test('the CLI completes an abbreviated worker ID before it changes the worker', async () => {
    const workerId = 'vm-cc79f00d';
    const details = {
      ...sampleWorker(workerId),
      remedy: null,
      command: null,
      memory_bytes: 1,
      usage: null,
      leases: [],
    };
    for (const action of ['drain', 'quarantine', 'release', 'revoke']) {
      const running = cli(['admin', 'workers', action, 'vm-cc79']);
      await respond({ error: { code: 'worker_not_found', message: 'not registered' } });
      await respond({ result: [sampleWorker(workerId)] });
      await respond({ result: details });
      const request = await respond({ result: { ...details, cancelledInvitationId: null, revoked: 1 } });
      assert.deepEqual([request.action, request.args, (await running).code], [action, { workerId }, 0]);
    }
    assert.deepEqual(await auditRows(connectionString, { target: 'vm-cc79' }), []);
  });

  test('the CLI quarantines an ID that no worker has only with --force', async () => {
    const refused = cli(['admin', 'workers', 'quarantine', 'vm-cc7']);
    await respond({ error: { code: 'worker_not_found', message: 'not registered' } });
    await respond({ result: [sampleWorker('vm-cc79f00d')] });
    const { code, stderr } = await refused;
    assert.equal(code, 2);
    assert.match(stderr, /vm-cc79f00d.*--force/);
    const forced = cli(['admin', 'workers', 'quarantine', 'vm-cc7', '--force']);
    const details = { remedy: null, command: null, memory_bytes: 1, usage: null, leases: [] };
    const request = await respond({ result: { ...sampleWorker('vm-cc7'), ...details } });
    assert.deepEqual([request.action, request.args, (await forced).code], ['quarantine', { workerId: 'vm-cc7' }, 0]);
  });

  test('the CLI lists a fleet that is larger than one page', async () => {
    const fleet = Array.from({ length: 1_001 }, (_, i) => sampleWorker(`w${1_000 + i}`));
    const listing = cli(['admin', 'workers', 'ls']);
    await respond({ result: fleet });
    assert.deepEqual((await respond({ result: fleet.slice(1_000) })).args, { after: 'w1999', limit: 1_001 });
    assert.equal((await listing).stdout.match(/^w\d+ +drained /gm)?.length, 1_001);
  });

  test("the leader receives only the hash of an invitation's secret", async () => {
    const limits = { owners: ['acme'], slots: 4 };
    const inviting = operator.createInvitation({ uses: 2, ttl: '2h', ...limits });
    const invitation = {
      id: 'id',
      uses_left: 2,
      pool: null,
      pool_only: false,
      from_chart: false,
      ephemeral: false,
      workers: null,
      quarantined: false,
      ...limits,
      expires_at: new Date().toISOString(),
    };
    const endpoints = { caFingerprint: 'f'.repeat(64), addresses: ['c1:9090'], serverNames: [] };
    const { args } = await respond({ result: { invitation, ...endpoints } });
    const { secret, ...rest } = parseJoinToken((await inviting).token);
    assert.deepEqual(rest, endpoints);
    assert.deepEqual(args, { secretHash: sha256Hex(secret), uses: 2, ttlMs: 7_200_000, addresses: [], limits });
    for (const [ttl, ttlMs] of [
      [undefined, null],
      ['1s', 1_000],
    ] as const) {
      const created = operator.createInvitation({ ephemeral: true, ttl });
      const request = await respond({ result: { invitation: { ...invitation, expires_at: null }, ...endpoints } });
      assert.deepEqual(request.args, { ...request.args, isEphemeral: true, ttlMs });
      assert.equal((await created).invitation.expires_at, null);
    }
    await assert.rejects(operator.createInvitation({ ttl: '366d' }), { code: 'invalid_request', field: 'ttl' });
  });

  test('a request that no leader claims in time fails with no_leader, and cannot be claimed afterwards', async () => {
    const rejected = assert.rejects(operator.drainWorker('w1', { retriesMax: 0 }), { code: 'no_leader' });
    await until(isStored);
    await pg.query('UPDATE worker_requests SET expires_at = now()');
    await rejected;
    // This row is what a gateway leaves behind if it crashes while it waits.
    await pg.query(
      "INSERT INTO worker_requests (action, args, expires_at) VALUES ('drain', '{}', now() - interval '1 s')",
    );
    assert.deepEqual(await claim(), []);
    await pg.query('DELETE FROM worker_requests');
  });

  test('only the current leader claims a request, once, and a missing response is reported as outcome_unknown', async (t) => {
    const rejected = assert.rejects(operator.drainWorker('w1'), { code: 'outcome_unknown' });
    await until(isStored);
    assert.deepEqual(await store.workerRequests.claim(CLUSTER_ID, TERM - 1), []);
    assert.deepEqual(await store.workerRequests.claim('another-cluster', TERM), []);
    assert.deepEqual([(await claim()).length, (await claim()).length], [1, 0]);
    await pg.query('UPDATE worker_requests SET expires_at = now()');
    const now = performance.now.bind(performance);
    t.mock.method(performance, 'now', () => now() + 60_000);
    await rejected;
  });
});

describe('zkraft setup --publish', () => {
  const setUp = (name: string, apiKey?: string) =>
    cli(['setup', '--depth', '4', '--publish', '--data-dir', join(root, name), '--json'], apiKey);
  const localKeys = async (name: string) => {
    const local = await putMerkleKeys(join(root, name, 'artifacts'), [4]);
    return { local, circuit: (await local.circuits.find('merkle-4')) ?? assert.fail('no keys') };
  };

  test('the gateway rejects a false manifest, and an administrator without the access scope', async () => {
    const { local, circuit } = await localKeys('forged');
    const { manifest } = circuit;
    const entries = Object.entries(manifest.files).map(async ([name, file]) => [
      name,
      await local.blobs.get(file.digest),
    ]);
    const files = Object.fromEntries(await Promise.all(entries));
    const publish = (circuitId: string, changes: Partial<CircuitManifest>) =>
      operator.publishCircuit({ circuit_id: circuitId, manifest: encodeManifest({ ...manifest, ...changes }), files });
    const withZkey = (changes: object) => ({
      files: { ...manifest.files, zkey: { ...manifest.files.zkey, ...changes } },
    });
    await assert.rejects(publish('merkle-4', { trustedSetup: 'ceremony' }), { message: /set-key/ });
    await assert.rejects(publish('merkle-5', {}), { message: /does not describe a built-in circuit merkle-5/ });
    await assert.rejects(publish('merkle-4', withZkey({ bytes: 1 })), { message: /wrong size/ });
    await assert.rejects(publish('merkle-4', withZkey({ digest: 'a'.repeat(64) })), { code: 'upload_not_found' });
    const administrator = clientOf(await createApiKey(store, 'root', ['admin']));
    await assert.rejects(
      administrator.publishCircuit({ circuit_id: 'merkle-4', manifest: encodeManifest(manifest), files }),
      { code: 'forbidden', message: /scopes admin and access/ },
    );
    assert.deepEqual(await operator.circuits(), []);
  });

  test('an administrator publishes keys through the gateway, and another machine then downloads them', async () => {
    const { circuit } = await localKeys('first');
    assert.match(
      (await setUp('first', await createApiKey(store, 'user', DEFAULT_SCOPES))).stdout,
      /forbidden.*scopes admin/s,
    );
    for (const name of ['first', 'second']) {
      const { code, stdout, stderr, json } = await setUp(name);
      assert.equal(code, 0, stdout);
      assert.match(stderr, /rejects their tasks with single_party_key.*zkraft circuits set-key merkle-4/);
      const [{ digest, made, published }] = json().circuits as [Record<string, unknown>];
      assert.deepEqual([digest, made, published], [circuit.digest, false, true], name);
    }
    assert.equal((await operator.getCircuit('merkle-4')).circuit_version, circuit.digest);
    const downloaded = await openDirectoryArtifacts(join(root, 'second', 'artifacts'));
    for (const { digest } of Object.values(circuit.manifest.files)) assert.ok(await downloaded.blobs.has(digest));
  });

  test('publishing the same keys again repairs reported files, through the gateway and through the database', async () => {
    const { local, circuit } = await localKeys('first');
    const publishers = [
      async () => assert.equal((await setUp('first')).code, 0),
      () => publishCircuit(local, store.artifacts, 'merkle-4'),
    ];
    await publishers[0]?.();
    const digests = [circuit, ...Object.values(circuit.manifest.files)].map(({ digest }) => digest);
    // The database makes the files permanent, so the gateway gets a second turn.
    for (const publish of [...publishers, ...publishers]) {
      for (const digest of digests) await damageBlob(pg, digest);
      await store.artifacts.circuits.suspectFiles(circuit.digest);
      await publish();
      for (const digest of digests) await store.artifacts.blobs.get(digest);
    }
  });
});
