/** Tests joining with a token against three coordinators with mutual TLS. The tests share one cluster. */
import assert from 'node:assert/strict';
import { generateKeyPairSync, randomBytes, sign, X509Certificate } from 'node:crypto';
import dns from 'node:dns/promises';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { connect, createSecureServer } from 'node:http2';
import { syncBuiltinESMExports } from 'node:module';
import { createConnection, type Socket } from 'node:net';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ChannelCredentials, Client, Metadata, status } from '@grpc/grpc-js';
import { encodeJoinToken, parseJoinToken, sha256Hex, type WorkerPool } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { UNAUTHENTICATED_MAX } from '../../src/common/rpc/connections.ts';
import {
  CoordinatorServiceClient,
  CoordinatorServiceService,
  fromServiceError,
  JoinServiceClient,
  JoinServiceService,
  type Lease,
  WORKER_KEY_HEADER,
} from '../../src/common/rpc/index.ts';
import { type CertificatePair, createCa, issueCertificate, keyFingerprint } from '../../src/common/x509/index.ts';
import { WorkerCa } from '../../src/coordinator/service/index.ts';
import { JoinedIdentity } from '../../src/worker/index.ts';
import { Connection } from '../../src/worker/link/connection.ts';
import { describeFault } from '../../src/worker/link/connection-faults.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { useEgressProxy } from '../support/egress-proxy.ts';
import { listen } from '../support/listen.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startTestWorker } from '../support/worker-fixtures.ts';
import { ClusterFixture, whenServing } from './cluster-fixture.ts';
import { FakeWorker } from './fake-worker.ts';
import { makeProofs, type Proofs } from './fixture.ts';

const WORKER_TOKEN = 'the-shared-worker-token';
const HOUR_MS = 3_600_000;
const LIFETIME_MS = 30 * HOUR_MS;
const validity = { now: new Date(), days: 7 };

const root = temporaryDirectory('joining');
const identities: JoinedIdentity[] = [];
let proofs: Proofs;
let cluster: ClusterFixture;
let grpcCa: CertificatePair;
let workerCa: CertificatePair;
let server: CertificatePair;
let operator: CertificatePair;

const ssl = (pair?: CertificatePair): ChannelCredentials =>
  ChannelCredentials.createSsl(Buffer.from(grpcCa.cert), pair && Buffer.from(pair.key), pair && Buffer.from(pair.cert));
const leaderAddress = async (): Promise<string> => `127.0.0.1:${(await cluster.leader()).coordinator.grpcPort}`;

/** Calls the current leader, and again if leadership changes before the call is accepted. */
const atLeader = <T>(work: (address: string) => Promise<T>): Promise<T> =>
  whenServing(async () => work(await leaderAddress()));
const admin: typeof cluster.store.workerRequests.send = (action, args) =>
  cluster.store.workerRequests.send(action, args);
const listWorkers = () => admin('list', { after: '', limit: 1_000 });

/** Creates an invitation and its token, as a gateway does. */
async function invite({
  uses = 1,
  ttlMs = HOUR_MS,
  addresses = [] as string[],
  limits = {},
  isEphemeral = false,
  pool = undefined as WorkerPool | undefined,
} = {}) {
  const secret = randomBytes(32).toString('base64url');
  const { invitation, ...endpoints } = await admin('invite', {
    secretHash: sha256Hex(secret),
    uses,
    ttlMs,
    addresses,
    limits,
    isEphemeral,
    pool,
  });
  const token = encodeJoinToken({ secret, ...endpoints });
  return { token, id: invitation.id, expiresAtMs: Date.parse(invitation.expires_at ?? '') };
}

const usesLeft = async (id: string): Promise<number | undefined> =>
  (await admin('invitations', {})).find((invitation) => invitation.id === id)?.uses_left;

const newDir = (): string => mkdtempSync(join(root, 'worker-'));

async function open(token: string, dir = newDir(), more = {}): Promise<JoinedIdentity> {
  const identity = await JoinedIdentity.open({ dir, token, name: 'gpu', logger: silentLogger, ...more });
  assert.ok(identity);
  identities.push(identity);
  return identity;
}

/** Registers a worker with the leader and opens its task stream. */
const registerAs = (id: string, credentials: ChannelCredentials | undefined, token?: string): Promise<FakeWorker> =>
  whenServing(async () => {
    const worker = new FakeWorker((await cluster.leader()).coordinator.grpcPort, id, token, undefined, credentials);
    cluster.workers.push(worker);
    return await worker.join(1, undefined, undefined, ['merkle', 'circuit']);
  });

const bearer = (secret: string): Metadata => Metadata.fromHttp2Headers({ authorization: `Bearer ${secret}` });

/** Sends a Join request for `keys` without the worker's client, and returns the worker ID. */
function rawJoin(token: string, keys = generateKeyPairSync('ec', { namedCurve: 'P-256' })): Promise<string> {
  const { secret } = parseJoinToken(token);
  const publicKey = keys.publicKey.export({ type: 'spki', format: 'der' });
  const request = { name: 'gpu', publicKey, signature: sign('sha256', Buffer.from(secret), keys.privateKey) };
  return atLeader((address) => {
    const client = new JoinServiceClient(address, ssl());
    return new Promise<string>((resolve, reject) =>
      client.join(request, bearer(secret), (error, response) =>
        error === null ? resolve(response.certificate?.workerId ?? '') : reject(fromServiceError(error)),
      ),
    ).finally(() => client.close());
  });
}

/** Starts a call with valid tokens but never sends a message. Rejects with the error that ends the call. */
function startCall(path: string, credentials: ChannelCredentials, token: string): Promise<never> {
  const metadata = bearer(token);
  metadata.set(WORKER_KEY_HEADER, sha256Hex('key'));
  const same = (bytes: Buffer): Buffer => bytes;
  return atLeader(async (address) => {
    const client = new Client(address, credentials);
    const call = client.makeBidiStreamRequest(path, same, same, metadata, { deadline: Date.now() + 60_000 });
    const [error] = await once(call.resume(), 'error').finally(() => client.close());
    throw fromServiceError(error);
  });
}

before(async () => {
  proofs = await makeProofs();
  grpcCa = await createCa('gRPC', validity);
  workerCa = await createCa('workers', validity);
  server = await issueCertificate(grpcCa, 'coordinator', ['127.0.0.1'], validity);
  operator = await issueCertificate(grpcCa, 'operator', [], validity);
  cluster = await ClusterFixture.start(
    proofs,
    {
      grpcTls: { ...server, clientCa: grpcCa.cert },
      workerCa: { ...workerCa, lifetimeMs: LIFETIME_MS },
      'worker.token': WORKER_TOKEN,
    },
    // With long timeouts, the leader changes only when a test transfers leadership.
    { heartbeatTimeoutMs: 5_000, electionTimeoutMs: 5_000 },
  );
});
after(async () => {
  await Promise.all(identities.map((identity) => identity.close()));
  await cluster?.close();
  await proofs?.close();
  assert.deepEqual(cluster.differences, []);
});

describe('join tokens', () => {
  it('a token names every coordinator and the CA, and yields a client-only certificate from the worker CA', async () => {
    const { token } = await invite();
    const { addresses, caFingerprint } = parseJoinToken(token);
    const ports = [...cluster.members.values()].map(({ coordinator }) => `127.0.0.1:${coordinator.grpcPort}`);
    assert.deepEqual([...addresses].sort(), ports.sort());
    assert.equal(caFingerprint, keyFingerprint(new X509Certificate(grpcCa.cert).publicKey));
    const dir = newDir();
    const identity = await open(token, dir);
    const certificate = new X509Certificate(identity.access().certificate ?? '');
    assert.match(identity.workerId, /^gpu-[0-9a-f]{12}$/);
    assert.deepEqual(
      [certificate.subject, certificate.keyUsage, certificate.subjectAltName, certificate.ca],
      [`CN=${identity.workerId}`, ['1.3.6.1.5.5.7.3.2'], undefined, false],
    );
    assert.ok(certificate.verify(new X509Certificate(workerCa.cert).publicKey));
    assert.ok(Date.parse(certificate.validTo) <= Date.now() + LIFETIME_MS);
    assert.equal(statSync(join(dir, 'identity.json')).mode & 0o777, 0o600);
    // The certificate replaces the shared worker token.
    (await registerAs(identity.workerId, identity.access().credentials)).disconnect();
  });

  it('a worker joins, renews and calls the leader through a proxy, and its errors name the proxy', async (t) => {
    const proxy = await useEgressProxy(t, 'HTTPS_PROXY');
    const address = (await leaderAddress()).replace('127.0.0.1', 'zk.invalid');
    const { token } = await invite({ addresses: [address] });
    const identity = await open(token, newDir(), { timeoutMs: 0 });
    await identity.renew();
    const call = (credentials = identity.access().credentials): Promise<string> => {
      const { workerId } = identity;
      const connection = new Connection({
        address,
        workerId,
        workerToken: undefined,
        workerKey: sha256Hex('key'),
        credentials,
      });
      t.after(() => connection.end(fromServiceError('done')));
      return connection.listCircuits().then(
        () => 'ok',
        (error) => describeFault(address, error).problem,
      );
    };
    assert.equal(await call(), 'ok');
    assert.deepEqual(proxy.tunnels, Array(4).fill(address));
    // The coordinator's certificate lists the address of the proxy, which must not count.
    assert.match(await call(ssl(operator)), /\(HTTPS_PROXY\), has a certificate for another host name/);
    for (const [proxyAddress, problem] of [
      [proxy.address, 'requires valid credentials (HTTP 407)'],
      ['127.0.0.1:1', 'cannot be reached (ECONNREFUSED)'],
    ]) {
      process.env.HTTPS_PROXY = `http://user:wrong@${proxyAddress}`;
      const expected = `${address} is behind the proxy ${proxyAddress} (HTTPS_PROXY), which ${problem}`;
      assert.equal(await call(), expected);
      await assert.rejects(open(token, newDir(), { timeoutMs: 0 }), (error: Error) =>
        error.message.startsWith(expected),
      );
    }
  });

  it('expired, used-up, cancelled and invented tokens are rejected', async () => {
    const [used, cancelled] = [await invite(), await invite()];
    await open(used.token);
    await admin('uninvite', { invitationId: cancelled.id });
    const invented = encodeJoinToken({ ...parseJoinToken(used.token), secret: 'A'.repeat(43) });
    const expired = await invite({ ttlMs: 1 });
    while (Date.now() <= expired.expiresAtMs) await sleep(1);
    for (const [token, message] of [
      [expired.token, /token has expired/],
      [used.token, /used up/],
      [cancelled.token, /not known/],
      [invented, /not known/],
    ] as const) {
      await assert.rejects(open(token), { code: 'join_token_rejected', message });
    }
    await assert.rejects(open(used.token.slice(0, -9)), { code: 'config_invalid', message: /malformed/ });
  });

  it('concurrent joins cannot exceed the number of uses [mutant:join-use-not-counted]', async () => {
    const { token } = await invite({ uses: 2 });
    const results = await Promise.allSettled(Array.from({ length: 5 }, () => open(token)));
    assert.deepEqual(results.map((result) => (result.status === 'fulfilled' ? 'ok' : result.reason.code)).sort(), [
      ...Array(3).fill('join_token_rejected'),
      'ok',
      'ok',
    ]);
  });

  it('a worker whose response was lost gets the same ID from the next leader, and nobody else can use the token', async () => {
    const { token, id } = await invite();
    const keys = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const dir = newDir();
    writeFileSync(join(dir, 'joining.key'), keys.privateKey.export({ type: 'pkcs8', format: 'pem' }));
    const workerId = await rawJoin(token, keys);
    await cluster.handOver(await cluster.leader());
    await assert.rejects(open(token), { code: 'join_token_rejected', message: /used up/ });
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    await assert.rejects(rawJoin(token, { ...keys, privateKey }), { code: 'invalid_request', field: 'public_key' });
    assert.equal((await open(token, dir)).workerId, workerId);
    assert.equal(await usesLeft(id), 0);
  });

  it('a restarted worker keeps its identity, with the same token, no token or a rejected new token', async () => {
    const { token, id } = await invite();
    const dir = newDir();
    const first = await open(token, dir);
    await assert.rejects(open('', dir), { code: 'already_running' });
    await first.close();
    await admin('uninvite', { invitationId: id });
    const other = encodeJoinToken({ ...parseJoinToken(token), secret: 'B'.repeat(43) });
    await assert.rejects(open(other, dir), { code: 'join_token_rejected' });
    for (const again of [token, '']) {
      const identity = await open(again, dir);
      assert.equal(identity.workerId, first.workerId);
      await identity.close();
    }
  });

  it("a worker accepts the coordinator's advertised name at another address of the token", async () => {
    const addresses = [...cluster.members.values()].map(({ coordinator }) => `localhost:${coordinator.grpcPort}`);
    const { token } = await invite({ addresses });
    assert.deepEqual((await open(token)).addresses, addresses);
  });

  it('a joined worker that is offline can be drained', async () => {
    const { workerId } = await open((await invite()).token);
    await admin('drain', { workerId });
    assert.equal((await listWorkers()).find((listed) => listed.worker_id === workerId)?.state, 'drained');
  });

  it('the replicated state contains the hash of a secret but not the secret', async () => {
    const { secret } = parseJoinToken((await invite()).token);
    const stored = cluster.latestState((await cluster.leader()).name);
    assert.deepEqual([stored.includes(sha256Hex(secret)), stored.includes(secret)], [true, false]);
  });
});

describe('authentication of the coordinator', () => {
  it('a token with the fingerprint of another CA is rejected without being used', async () => {
    const { token, id } = await invite();
    const caFingerprint = keyFingerprint(new X509Certificate(workerCa.cert).publicKey);
    await assert.rejects(open(encodeJoinToken({ ...parseJoinToken(token), caFingerprint })), {
      code: 'join_ca_mismatch',
    });
    assert.equal(await usesLeft(id), 1);
  });

  it('an impostor receives no request, even if it presents the real CA or holds a certificate for another host', async () => {
    const token = parseJoinToken((await invite()).token);
    const forged = await issueCertificate(await createCa('gRPC', validity), 'coordinator', ['127.0.0.1'], validity);
    for (const { cert, key } of [forged, operator]) {
      let requests = 0;
      const impostor = createSecureServer({ cert: cert + grpcCa.cert, key }, (_request, response) => {
        requests += 1;
        response.end();
      });
      const { address } = await listen(impostor);
      const addresses = [address];
      const joining = open(encodeJoinToken({ ...token, addresses }), newDir(), { timeoutMs: 0 });
      await assert
        .rejects(joining, { code: /^(join_ca_mismatch|coordinator_unavailable)$/ })
        .finally(() => impostor.close());
      assert.equal(requests, 0);
    }
  });
});

describe('authorization on a port with a worker CA', () => {
  it('a peer without a trusted certificate is rejected from every call before it sends a message [mutant:anonymous-peer-admitted]', async () => {
    const untrusted = await issueCertificate(await createCa('other', validity), 'operator', [], validity);
    const pathsOf = (service: object): string[] => Object.values(service).map(({ path }) => path);
    for (const credentials of [ssl(), ssl(untrusted)]) {
      for (const [token, paths] of [
        [WORKER_TOKEN, pathsOf(CoordinatorServiceService)],
        [WORKER_TOKEN, [JoinServiceService.renewCertificate.path, '/grpc.health.v1.Health/Check']],
      ] as const) {
        const rejected = (path: string) =>
          assert.rejects(
            startCall(path, credentials, token),
            { code: 'unauthenticated', message: /certificate/ },
            path,
          );
        await Promise.all(paths.map(rejected));
      }
    }
    await assert.rejects(startCall(JoinServiceService.join.path, ssl(), WORKER_TOKEN), { code: 'join_token_rejected' });
  });

  it('a certificate from the existing CA still needs the worker token, and cannot take the ID of a joined worker', async () => {
    const { workerId } = await open((await invite()).token);
    const credentials = ssl(await issueCertificate(grpcCa, 'gpu', [], validity));
    await assert.rejects(registerAs('gpu-1', credentials), { code: 'unauthenticated' });
    (await registerAs('gpu-1', credentials, WORKER_TOKEN)).disconnect();
    await assert.rejects(registerAs(workerId, credentials, WORKER_TOKEN), { code: 'forbidden' });
  });

  it('a joined worker can use only its own ID, and its ID is useless with another key', async () => {
    const identity = await open((await invite()).token);
    for (const id of ['gpu-2', `${identity.workerId}-2`]) {
      await assert.rejects(registerAs(id, identity.access().credentials), { code: 'forbidden' }, id);
    }
    const otherKey = await issueCertificate(workerCa, identity.workerId, [], validity);
    await assert.rejects(registerAs(identity.workerId, ssl(otherKey)), { code: 'worker_revoked' });
  });

  it('a worker CA must be separate from the other CAs, and the root of the server certificate must be known', () => {
    const create = (ca: CertificatePair, clientCa: string, raftCa?: string) => () =>
      new WorkerCa({ ...ca, lifetimeMs: HOUR_MS, raftCa }, { ...server, clientCa });
    const field = 'coordinator.worker_ca_cert_file';
    assert.throws(create(grpcCa, grpcCa.cert), { field });
    assert.throws(create(operator, grpcCa.cert), { field });
    assert.throws(create(workerCa, grpcCa.cert + workerCa.cert), { field });
    assert.throws(create(workerCa, grpcCa.cert, workerCa.cert), { field });
    assert.throws(create(workerCa, ''), { field: 'tls.cert_file' });
  });
});

describe('unauthenticated connections', () => {
  /** Opens one connection more than the limit. Checks that the oldest is closed, and that the workers are unaffected. */
  async function exceedLimit(port: number, workers: readonly FakeWorker[]): Promise<void> {
    const oldest = connect(`https://127.0.0.1:${port}`, { ca: grpcCa.cert }).on('error', () => {});
    // The idle timeout would also close the connection, but with a GOAWAY frame.
    const ending = new Promise((resolve) => {
      for (const event of ['goaway', 'close']) oldest.once(event, () => resolve(event));
    });
    const headers = { ':method': 'POST', 'content-type': 'application/grpc', authorization: 'Bearer wrong' };
    await once(oldest.request({ ...headers, ':path': CoordinatorServiceService.listCircuits.path }).end(), 'response');
    const sockets: Socket[] = [];
    try {
      while (sockets.length < UNAUTHENTICATED_MAX) {
        const socket = createConnection(port, '127.0.0.1').on('error', () => {});
        sockets.push(socket);
        await once(socket, 'connect');
      }
      assert.equal(await ending, 'close');
      for (const worker of workers) {
        await worker.heartbeat();
        assert.equal(worker.streamEnd, undefined, worker.id);
        worker.disconnect();
      }
    } finally {
      for (const socket of [oldest, ...sockets]) socket.destroy();
    }
  }

  it('the limit closes the oldest unauthenticated connection, but not those of workers with a certificate', async () => {
    const identity = await open((await invite()).token);
    const workers = [
      await registerAs(identity.workerId, identity.access().credentials),
      await registerAs('operator-1', ssl(operator), WORKER_TOKEN),
    ];
    await exceedLimit((await cluster.leader()).coordinator.grpcPort, workers);
  });

  it('without a client CA, the worker token exempts a connection from the limit', async (t) => {
    const single = new ClusterFixture(proofs, {
      grpcTls: { ...server, cert: server.cert + grpcCa.cert },
      workerCa: { ...workerCa, lifetimeMs: LIFETIME_MS },
      'worker.token': WORKER_TOKEN,
    });
    t.after(() => single.close());
    const { grpcPort } = (await single.run('c1', { peers: [{ name: 'c1', raftAddress: 'c1' }] })).coordinator;
    const worker = new FakeWorker(grpcPort, 'w1', WORKER_TOKEN, undefined, ssl());
    single.workers.push(worker);
    await exceedLimit(grpcPort, [await whenServing(() => worker.join(1))]);
  });
});

it('a port with a worker CA listens on every local address of its host name', async (t) => {
  const lookup = t.mock.method(dns, 'lookup', async () =>
    // The first address cannot be bound, like ::1 on a host without IPv6.
    ['192.0.2.1', '127.0.0.1', '127.0.0.77'].map((address) => ({ address, family: 4 })),
  );
  syncBuiltinESMExports();
  const single = new ClusterFixture(proofs, {
    'coordinator.grpc_host': 'localhost',
    grpcTls: { ...server, cert: server.cert + grpcCa.cert },
    workerCa: { ...workerCa, lifetimeMs: LIFETIME_MS },
  });
  t.after(async () => {
    lookup.mock.restore();
    syncBuiltinESMExports();
    await single.close();
  });
  const { grpcPort } = (await single.run('c1', { peers: [{ name: 'c1', raftAddress: 'c1' }] })).coordinator;
  for (const host of ['127.0.0.1', '127.0.0.77']) {
    const socket = createConnection(grpcPort, host);
    await once(socket, 'connect');
    socket.destroy();
  }
});

describe('limited invitations and dedicated workers', () => {
  const rowsOf = (owner: string) => [...cluster.store.rows.values()].filter((row) => row.owner === owner);
  const ownersSeenBy = ({ assignments }: FakeWorker) => [
    ...new Set(assignments.flatMap(({ items }) => items.map(({ taskId }) => cluster.store.row(taskId).owner))),
  ];
  const prove = (worker: FakeWorker, lease: Lease) => worker.complete(lease, proofs.proof, proofs.signals);
  /** Only the tasks of registered circuits can have input faults. */
  const submitCircuitTask = (owner: string) =>
    cluster.submit({ owner, payload: { kind: 'circuit', bound: '0', digest: sha256Hex('') } });
  const registerShared = (id: string) => registerAs(id, ssl(operator), WORKER_TOKEN);
  const registerJoined = (identity: JoinedIdentity) => registerAs(identity.workerId, identity.access().credentials);
  /** Drains the workers of earlier tests, which would otherwise be eligible until their heartbeats time out. */
  async function drainAll(): Promise<void> {
    for (const { worker_id: workerId, session_id: session, drained } of await listWorkers())
      if (session !== null && !drained) await admin('drain', { workerId });
  }

  it('retries and fault confirmations of a dedicated owner stay on its workers, also after a renewal and an election', async () => {
    await drainAll();
    const { token, id } = await invite({ uses: 2, limits: { owners: ['team'], slots: 1 } });
    const [first, second] = [await open(token), await open(token)];
    await admin('uninvite', { invitationId: id });
    await first.renew();
    await cluster.handOver(await cluster.leader());
    const listed = (await listWorkers()).find(({ worker_id: workerId }) => workerId === first.workerId);
    assert.deepEqual([listed?.owners, listed?.slots_max], [['team'], 1]);

    cluster.store.dedicated.add('team');
    const shared = await registerShared('operator-shared');
    const retried = submitCircuitTask('team');
    // The task has no worker yet, and does not hold up a later task of the same circuit.
    cluster.submit({ owner: 'other' });
    const sharedLease = (await shared.assignment()).lease;
    const a = await registerJoined(first);
    cluster.submit({ owner: 'other' });
    await a.fail((await a.assignment(0)).lease, 'overloaded');
    const { lease } = await a.assignment(1);
    assert.equal(lease.taskId, retried.id);
    await prove(shared, sharedLease);
    await prove(shared, (await shared.assignment(1)).lease);
    assert.deepEqual(await a.fail(lease, 'invalid_input'), { willRetry: false }, 'no other worker may confirm');

    submitCircuitTask('team');
    const claimed = (await a.assignment(2)).lease;
    const b = await registerJoined(second);
    await b.heartbeat();
    assert.deepEqual(await a.fail(claimed, 'invalid_input'), { willRetry: true });
    assert.deepEqual(await b.fail((await b.assignment()).lease, 'invalid_input'), { willRetry: false });
    await eventually(() => rowsOf('team').every(({ status }) => status === 'failed'));
    assert.deepEqual([a, b, shared].map(ownersSeenBy), [['team'], ['team'], ['other']]);
  });

  it('a task that was leased just before its owner was given dedicated workers is not sent [mutant:dedicated-input-sent]', async (t) => {
    await drainAll();
    const shared = await registerShared('operator-late');
    const { store } = cluster;
    const inputs = store.inputs.bind(store);
    t.mock.method(store, 'inputs', (...args: Parameters<typeof inputs>) => {
      store.dedicated.add('late');
      return inputs(...args);
    });
    const row = cluster.submit({ owner: 'late' });
    await eventually(() => shared.assignments.length > 0 || row.errorCode !== null);
    assert.deepEqual(shared.assignments, []);
    const own = await registerJoined(await open((await invite({ limits: { owners: ['late'] } })).token));
    await prove(own, (await own.assignment()).lease);
    assert.deepEqual([own, shared].map(ownersSeenBy), [['late'], []]);
  });
});

describe('wrong clocks', () => {
  const JUMP_MS = 100 * 24 * HOUR_MS;

  for (const [title, jumpMs] of [
    ['forward', JUMP_MS],
    ['backward', -JUMP_MS],
  ] as const) {
    it(`during a ${title} jump, the leader issues nothing, keeps its workers and dates results by the database's clock`, async (t) => {
      const identity = await open((await invite({ limits: { owners: [title] } })).token);
      const worker = await registerAs(identity.workerId, identity.access().credentials);
      const { token, id } = await invite();
      cluster.store.dedicated.add(title);
      const row = cluster.submit({ owner: title });
      const { lease } = await worker.assignment();
      const { now } = Date;
      const clock = t.mock.method(Date, 'now', () => now() + jumpMs);
      await assert.rejects(invite(), { code: 'clock_skew' });
      await assert.rejects(rawJoin(token), { code: 'clock_skew', retryable: true });
      await assert.rejects(identity.renew(), { code: 'coordinator_unavailable', message: /database's clock/ });
      await worker.complete(lease, proofs.proof, proofs.signals);
      clock.mock.restore();
      await eventually(() => row.status === 'completed');
      assert.ok(Math.abs((row.startedAtMs ?? 0) - Date.now()) < HOUR_MS);
      assert.ok(Math.abs((cluster.store.eventsOf(row.id).at(-1)?.atMs ?? 0) - Date.now()) < HOUR_MS);
      assert.equal(await usesLeft(id), 1);
      await identity.renew();
    });
  }

  it("a jump of the leader's and the database's clocks together neither removes a worker nor prolongs later invitations [mutant:replicated-time-never-decreases]", async (t) => {
    const identity = await open((await invite()).token);
    const { now } = Date;
    // The worker's certificate expires after `LIFETIME_MS`, and the CA later.
    cluster.store.clockAheadMs = 2 * LIFETIME_MS;
    const clock = t.mock.method(Date, 'now', () => now() + cluster.store.clockAheadMs);
    const postdated = await open((await invite()).token);
    await assert.rejects(registerAs(identity.workerId, identity.access().credentials), { code: 'unauthenticated' });
    cluster.store.clockAheadMs = 0;
    clock.mock.restore();
    const { token, expiresAtMs } = await invite();
    assert.ok(expiresAtMs <= Date.now() + HOUR_MS);
    await open(token);
    for (const joined of [identity, postdated])
      (await registerAs(joined.workerId, joined.access().credentials)).disconnect();
  });

  it('a certificate that a worker receives while its clock is ahead is still renewed before it expires', async (t) => {
    const dir = newDir();
    const identity = await open((await invite()).token, dir);
    const { now } = Date;
    // The coordinators run in this process, so shift the clock only for the worker's code.
    t.mock.method(Date, 'now', () => now() + (new Error().stack?.includes('storedFields') ? JUMP_MS : 0));
    await identity.renew();
    const { renewAtMs } = JSON.parse(readFileSync(join(dir, 'identity.json'), 'utf8'));
    assert.ok(renewAtMs > now() + LIFETIME_MS / 2 && renewAtMs < now() + LIFETIME_MS);
  });
});

describe('ephemeral invitations', () => {
  it('a replacement waits and says why until a worker leaves, whose certificate is then refused', async (t) => {
    const { token } = await invite({ isEphemeral: true });
    const first = await open(token);
    await registerAs(first.workerId, first.access().credentials);
    const logger = silentLogger.child({});
    const warn = t.mock.method(logger, 'warn');
    const replacing = open(token, newDir(), { logger, timeoutMs: 0 });
    await until(() => warn.mock.callCount() > 0);
    assert.match(String(warn.mock.calls[0]?.arguments[1]), /has no free place/);
    await first.close();
    const { ends, ...others } = JSON.parse(cluster.latestState((await cluster.leader()).name));
    assert.ok(!JSON.stringify(others).includes(first.workerId));
    assert.equal(ends.find(({ id }: { id: string }) => id === first.workerId)?.state, 'stopped');
    await assert.rejects(registerAs(first.workerId, first.access().credentials), { code: 'worker_revoked' });
    await replacing;
  });

  it('the record of a worker that leaves says that its backend failed a test', async () => {
    const identity = await open((await invite({ isEphemeral: true })).token);
    const worker = await registerAs(identity.workerId, identity.access().credentials);
    worker.stopHeartbeats();
    await worker.heartbeat([], true, 0, 'test_failed');
    await identity.close();
    const { state, unschedulable_reason: reason } = await admin('show', { workerId: identity.workerId });
    assert.deepEqual([state, reason], ['stopped', 'its backend failed a test proof']);
  });

  it("the autoscaling metric has a series for an empty pool, from the pool's newest invitation", async () => {
    const pool = { name: 'gpu', slots: 8, memoryBytes: 2 ** 34, workersMax: 5 };
    for (const owner of ['earlier', 'pooled'])
      await invite({ isEphemeral: true, pool, limits: { pool: 'gpu', owners: [owner] } });
    // Otherwise a shared worker of an earlier test leases the task.
    cluster.store.dedicated.add('pooled');
    cluster.submit({ owner: 'pooled' });
    await until(async () => {
      const response = await fetch(`http://127.0.0.1:${(await cluster.leader()).coordinator.httpPort}/metrics`);
      return /^coordinator_workers_wanted\{pool="gpu"\} 1$/m.test(await response.text());
    });
  });

  it('a worker that waits for a place changes to a new token, and remembers that one', async () => {
    const [full, other] = [await invite({ isEphemeral: true }), await invite({ isEphemeral: true })];
    await open(full.token);
    const dir = newDir();
    await open(full.token, dir, { latestToken: () => other.token, signal: AbortSignal.timeout(60_000) });
    const { ephemeral } = JSON.parse(readFileSync(join(dir, 'identity.json'), 'utf8'));
    assert.deepEqual(ephemeral.token, parseJoinToken(other.token));
  });

  it('a forgotten worker joins again without being given the token, until the invitation is cancelled', async (t) => {
    // The token lists only a follower, as if the leader had been added later. Followers do not redirect a cancelled token.
    const leader = await cluster.leader();
    const follower = [...cluster.members.values()].find(({ name }) => name !== leader.name);
    const addresses = [`127.0.0.1:${follower?.coordinator.grpcPort}`];
    const { token, id } = await invite({ isEphemeral: true, addresses, limits: { owners: ['nobody'] } });
    const dir = newDir();
    await (await open(token, dir)).close();
    await admin('quarantine', { workerId: `invitation.${id}` });
    const identity = await open('', dir, { name: 'renamed' });
    const worker = await startTestWorker({
      id: identity.workerId,
      coordinatorAddresses: identity.addresses,
      access: () => identity.access(),
      rejoin: (address, signal) => identity.rejoin(address, signal),
    });
    t.after(() => worker.abort());
    const nameToRelease = () => /is quarantined.* release (\S+)\.$/.exec(worker.state().reason ?? '')?.[1] ?? '';
    await Promise.race([until(() => nameToRelease() !== ''), worker.done]);
    await admin('release', { workerId: nameToRelease() });
    await until(() => worker.state().connected);
    assert.equal(await usesLeft(id), 0);
    await admin('uninvite', { invitationId: id });
    const ended = Promise.race([worker.done, sleep(60_000, undefined, { ref: false })]);
    await assert.rejects(ended, { code: 'worker_revoked', message: /was cancelled/ });
  });
});

describe('renewal and revocation', () => {
  it("revocation ends a worker's WatchLeader call to a follower, and the follower rejects the next call", async () => {
    const identity = await open((await invite()).token);
    const leader = await cluster.leader();
    const { coordinator, name } = [...cluster.members.values()].find((member) => member !== leader) ?? assert.fail();
    await eventually(() => cluster.latestState(name).includes(identity.workerId));
    const worker = new FakeWorker(
      coordinator.grpcPort,
      identity.workerId,
      undefined,
      undefined,
      identity.access().credentials,
    );
    cluster.workers.push(worker);
    const { clusterId } = coordinator.status().raft;
    const ended = assert.rejects(worker.watchLeader(clusterId, 1_000_000n), { code: 'worker_revoked' });
    // The response to this later call on the same connection shows that the first call is open.
    await worker.watchLeader(clusterId, 0n);
    await admin('revoke', { workerId: identity.workerId });
    await ended;
    await assert.rejects(worker.watchLeader(clusterId, 0n), { code: 'not_leader' });
  });

  it('a worker renews a certificate that is due, stores it and can register with it', async () => {
    const dir = newDir();
    const file = join(dir, 'identity.json');
    await (await open((await invite()).token, dir)).close();
    const stored = JSON.parse(readFileSync(file, 'utf8'));
    assert.ok(stored.renewAtMs > Date.now() + LIFETIME_MS / 4 && stored.renewAtMs <= Date.now() + LIFETIME_MS / 3);
    writeFileSync(file, JSON.stringify({ ...stored, renewAtMs: 0 }));
    const identity = await open('', dir);
    const renewed = await new Promise<string>((resolve) => identity.startRenewing(resolve));
    assert.notEqual(new X509Certificate(renewed).serialNumber, new X509Certificate(stored.certificate).serialNumber);
    assert.equal(JSON.parse(readFileSync(file, 'utf8')).certificate, renewed);
    (await registerAs(identity.workerId, identity.access().credentials)).disconnect();
  });

  it("revocation closes a worker's streams, and blocks registration, renewal and its token under the next leader", async () => {
    const { token } = await invite({ uses: 2 });
    const identity = await open(token);
    const { workerId } = identity;
    const { credentials } = identity.access();
    const worker = await registerAs(workerId, credentials);
    const client = new CoordinatorServiceClient(await leaderAddress(), credentials as ChannelCredentials);
    const reports = client.sendReports(Metadata.fromHttp2Headers({ [WORKER_KEY_HEADER]: sha256Hex(workerId) }));
    // The response to an empty report shows that the stream is open.
    reports.write({ number: 1n, report: undefined });
    await once(reports, 'data');
    const reportsEnd = once(reports.resume(), 'error').finally(() => client.close());

    await admin('revoke', { workerId });
    assert.equal((await reportsEnd)[0].code, status.PERMISSION_DENIED);
    await eventually(() => worker.streamEnd !== undefined);
    assert.ok(!(await listWorkers()).some((listed) => listed.worker_id === workerId));

    await cluster.handOver(await cluster.leader());
    await assert.rejects(registerAs(workerId, credentials), { code: 'worker_revoked' });
    const renewal = async (): Promise<string> => await identity.renew().then(String, (error) => error.code);
    let code = await renewal();
    while (code === 'coordinator_unavailable') code = await renewal();
    assert.equal(code, 'worker_revoked');
    await assert.rejects(open(token), { code: 'join_token_rejected' });
  });
});
