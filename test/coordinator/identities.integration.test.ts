/** Worker identities, ejections and call limits, over gRPC. */
import assert from 'node:assert/strict';
import { before, describe, type TestContext, test } from 'node:test';
import { ChannelCredentials, Client, Metadata } from '@grpc/grpc-js';
import { CoordinatorServiceService, fromServiceError } from '../../src/common/rpc/index.ts';
import { type CertificatePair, createCa, issueCertificate } from '../../src/common/x509/index.ts';
import type { CoordinatorOptions } from '../../src/coordinator/index.ts';
import { FakeWorker, leasesOf } from './fake-worker.ts';
import { CoordinatorFixture, digestBytes } from './fixture.ts';
import { proofs } from './fixture-tests.ts';

async function start(t: TestContext, options: Partial<CoordinatorOptions> = {}): Promise<CoordinatorFixture> {
  const fixture = await CoordinatorFixture.start(proofs, options);
  t.after(() => fixture.close());
  return fixture;
}

const admin = (fixture: CoordinatorFixture, action: 'show' | 'quarantine' | 'drain' | 'release', workerId: string) =>
  fixture.store.workerRequests.send(action, { workerId });

test('an ejection is reported, outlasts a registration, and ends with a release', async (t) => {
  const fixture = await start(t, { maxAttempts: 1 });
  const honest = await fixture.worker('honest', 1);
  fixture.submit();
  const { lease } = await honest.assignment();
  const broken = await fixture.worker('broken', 1);
  for (let i = 0; i < 3; i++) {
    assert.equal((await admin(fixture, 'show', 'broken')).state, 'active');
    fixture.submit();
    await broken.fail((await broken.assignment(i)).lease, 'prover_crashed');
  }
  await broken.join(1);
  assert.equal((await broken.heartbeat()).condition?.state, 'ejected');
  const { state, unschedulable_reason: reason } = await admin(fixture, 'show', 'broken');
  assert.match(`${state}: ${reason}`, /^ejected: ejected after repeated failures, for another [\d.]+ (s|min)$/);
  const metrics = async () => (await fixture.http('/metrics')).text.match(/^coordinator_\w*eject.*/gm)?.sort();
  assert.deepEqual(await metrics(), ['coordinator_ejections_total 1', 'coordinator_workers_ejected 1']);

  // The pass that gives the second task to the honest worker also considers the first.
  const rows = [8, 9].map((priority) => fixture.submit({ priority }));
  await honest.complete(lease, proofs.proof, proofs.signals);
  await fixture.until(() => rows[1]?.status === 'assigned');
  assert.deepEqual(
    rows.map(({ workerId }) => workerId),
    [null, 'honest'],
  );
  assert.equal((await admin(fixture, 'release', 'broken')).state, 'active');
  assert.equal((await broken.assignment(3)).lease.taskId, rows[0]?.id);
  assert.deepEqual(await metrics(), ['coordinator_ejections_total 1', 'coordinator_workers_ejected 0']);
});

describe('a certificate', () => {
  const validity = { now: new Date(), days: 1 };
  let ca: CertificatePair;
  let tls: Partial<CoordinatorOptions>;
  let credentials: ChannelCredentials;
  before(async () => {
    ca = await createCa('gRPC', validity);
    const server = await issueCertificate(ca, 'coordinator', ['127.0.0.1'], validity);
    tls = {
      grpcTls: { ...server, clientCa: ca.cert },
      workerCa: { ...(await createCa('workers', validity)), lifetimeMs: 3_600_000 },
    };
    const { key, cert } = await issueCertificate(ca, 'gpu', [], validity);
    credentials = ChannelCredentials.createSsl(Buffer.from(ca.cert), Buffer.from(key), Buffer.from(cert));
  });

  function client(fixture: CoordinatorFixture, id: string): FakeWorker {
    const worker = new FakeWorker(fixture.coordinator.grpcPort, id, undefined, undefined, credentials);
    fixture.workers.push(worker);
    return worker;
  }

  /** Repeats a call until it is rejected with `overloaded`, and returns the error's message. */
  async function limitOf(call: (i: number) => Promise<unknown>, times: number): Promise<string> {
    for (let i = 0; i < times; i++) {
      const error = await call(i).then(
        () => undefined,
        (thrown) => thrown,
      );
      if (error?.code === 'overloaded') return error.message;
    }
    return 'no limit';
  }

  test('that is drained shows the tasks of its workers', async (t) => {
    const fixture = await start(t, tls);
    const worker = client(fixture, 'gpu-1');
    await worker.join(1);
    const { id } = fixture.submit();
    await worker.assignment();
    assert.equal((await admin(fixture, 'drain', 'gpu')).leases[0]?.task_id, id);
  });

  test('quarantine applies to every ID of the certificate, and drain to one [mutant:identity-is-id]', async (t) => {
    const fixture = await start(t, tls);
    const [a, b] = [await client(fixture, 'gpu-a').join(1), await client(fixture, 'gpu-b').join(1)];
    await admin(fixture, 'drain', 'gpu-a');
    fixture.submit();
    await b.assignment();
    await admin(fixture, 'quarantine', 'gpu-a');
    await b.until(() => b.streamEnd !== undefined, 10_000);
    assert.equal(fixture.coordinator.status().capacity.used, 0);
    await assert.rejects(client(fixture, 'gpu-c').register(), { code: 'worker_quarantined', message: /release gpu$/ });
    await assert.rejects(a.fetch(digestBytes(proofs.circuitDigest)), { code: 'worker_quarantined' });
    await admin(fixture, 'release', 'gpu');
    await client(fixture, 'gpu-c').register();
  });

  test('the IDs of a certificate share one count of invalid proofs', async (t) => {
    const fixture = await start(t, tls);
    const workers = await Promise.all([1, 2, 3].map((i) => client(fixture, `gpu-${i}`).join(1, 500)));
    for (let i = 0; i < 20; i++) fixture.submit();
    for (const worker of workers) {
      const [lease = assert.fail()] = leasesOf(await worker.assignment());
      await assert.rejects(worker.complete(lease, new Uint8Array(256), proofs.signals), { code: 'proof_invalid' });
    }
    await assert.rejects(client(fixture, 'gpu-4').register(), { code: 'worker_quarantined' });
  });

  test('a certificate can register a limited number of IDs [mutant:identity-workers-unbounded]', async (t) => {
    const fixture = await start(t, { ...tls, identityWorkersMax: 3 });
    assert.match(await limitOf((i) => client(fixture, `gpu-${i}`).register(), 4), /limit of 3 registered workers/);
    await client(fixture, 'gpu-0').register();
  });

  test('registrations and changes of state cause a limited number of Raft entries [mutant:worker-entries-unbounded]', async (t) => {
    const worker = client(await start(t, tls), 'gpu');
    assert.match(await limitOf(() => worker.register(), 100), /limit of 32 Raft entries in 10 s/);
    // A session changes its state only once, so each try needs a registration.
    const stop = () =>
      worker
        .register()
        .catch(() => {})
        .then(() => worker.heartbeat([], true));
    assert.match(await limitOf(stop, 100), /Raft entries/);
  });

  test('a certificate can keep a limited number of calls open [mutant:worker-streams-unbounded]', async (t) => {
    const fixture = await start(t, tls);
    const raw = new Client(`127.0.0.1:${fixture.coordinator.grpcPort}`, credentials);
    const same = (bytes: Buffer): Buffer => bytes;
    const messages: string[] = [];
    const calls = Array.from({ length: 65 }, () =>
      raw
        .makeBidiStreamRequest(CoordinatorServiceService.sendHeartbeat.path, same, same, new Metadata())
        .on('error', (error) => messages.push(fromServiceError(error).message))
        .resume(),
    );
    try {
      await fixture.until(() => messages.length > 0, 10_000);
      assert.match(messages.join(), /^this worker reached its limit of 64 open calls; retry later$/);
    } finally {
      for (const call of calls) call.cancel();
      raw.close();
    }
  });

  test("a certificate's connections beyond its limit close its oldest one [mutant:worker-connections-unbounded]", async (t) => {
    const fixture = await start(t, tls);
    const oldest = await client(fixture, 'gpu').join(1, 3_600_000);
    for (let i = 1; i < 68; i++) await assert.rejects(client(fixture, 'gpu').heartbeat(), { code: 'unknown_worker' });
    assert.equal(oldest.streamEnd, undefined);
    await assert.rejects(client(fixture, 'gpu').heartbeat());
    await oldest.until(() => oldest.streamEnd !== undefined, 10_000);
  });

  test('calls are limited in rate, for each worker [mutant:worker-calls-unbounded]', async (t) => {
    const fixture = await start(t);
    const [flooder, other] = [fixture.client('a'), await fixture.worker('b')];
    const nowMs = performance.now();
    t.mock.method(performance, 'now', () => nowMs);
    const burst = () => Promise.all(Array.from({ length: 100 }, () => flooder.heartbeat().catch(rethrowOverloaded)));
    assert.match(await limitOf(burst, 11), /limit of 1000 calls in 10 s/);
    t.mock.restoreAll();
    await other.heartbeat();
  });
});

function rethrowOverloaded(error: { code: string }): void {
  if (error.code === 'overloaded') throw error;
}
