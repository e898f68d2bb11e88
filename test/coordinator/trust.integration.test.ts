/** Worker identities, allowances, pauses and call limits, over gRPC. */
import assert from 'node:assert/strict';
import { before, describe, type TestContext, test } from 'node:test';
import { ChannelCredentials, Client, Metadata } from '@grpc/grpc-js';
import { CoordinatorServiceService, fromServiceError } from '../../src/common/rpc/index.ts';
import { type CertificatePair, createCa, issueCertificate } from '../../src/common/x509/index.ts';
import type { CoordinatorOptions } from '../../src/coordinator/index.ts';
import { FakeWorker, leasesOf } from './fake-worker.ts';
import { CoordinatorFixture, digestBytes } from './fixture.ts';
import { proofs } from './fixture-tests.ts';
import { addHonest, addHostile, EARNED_TRUST, harvest, inputsOf } from './harvest.ts';

async function start(t: TestContext, options: Partial<CoordinatorOptions> = {}): Promise<CoordinatorFixture> {
  const fixture = await CoordinatorFixture.start(proofs, { ...EARNED_TRUST, ...options });
  t.after(() => fixture.close());
  return fixture;
}

const admin = (fixture: CoordinatorFixture, action: 'show' | 'quarantine' | 'drain' | 'release', workerId: string) =>
  fixture.store.workerRequests.send(action, { workerId });

/** Waits until a whole scheduling pass has had the chance to run. */
async function fullPass(fixture: CoordinatorFixture): Promise<void> {
  const { reads } = fixture.store;
  const untilMs = Date.now() + 400;
  await fixture.until(() => fixture.store.reads >= reads + 5 || Date.now() > untilMs);
}

/** A short recall time, with a sweep that is frequent enough for it. */
const QUICK_RECALL = { recallTimeoutMs: 2_000, 'coordinator.heartbeat_timeout': 5_000 };

describe('a worker that proves nothing', () => {
  const cases = [
    ['rejects', ''],
    ['registers again', ''],
    ['stalls', ' [mutant:allowance-unlimited]'],
  ] as const;
  for (const [how, mutant] of cases) {
    test(`a worker that ${how} receives at most 8 of 200 inputs${mutant}`, async (t) => {
      const fixture = await start(t, how === 'stalls' ? QUICK_RECALL : {});
      const hostile = await addHostile(fixture, 'a', how);
      const { inputs } = await harvest(fixture, [hostile]);
      t.diagnostic(`a worker that ${how} received ${inputs} of 200 inputs`);
      assert.ok(inputs <= 8, `${inputs} inputs`);
    });
  }

  test('50 workers with one token hold no more inputs than one [mutant:allowance-not-shared]', async (t) => {
    const fixture = await start(t);
    const hostile = await Promise.all(Array.from({ length: 50 }, (_, i) => addHostile(fixture, `a${i}`, 'stalls')));
    for (let i = 0; i < 200; i++) fixture.submit();
    await fixture.until(() => inputsOf(hostile).size >= 4);
    await fullPass(fixture);
    assert.equal(inputsOf(hostile).size, 4);
  });

  test('a pause is reported, outlasts a registration and a restart, and ends with a release [mutant:never-paused]', async (t) => {
    const fixture = await start(t);
    await harvest(fixture, [await addHostile(fixture, 'a', 'rejects')]);
    assert.match((await fixture.http('/metrics')).text, /^coordinator_workers_paused 1$/m);
    await fixture.restart();
    const [honest, paused] = [await fixture.worker('honest-1', 1), await fixture.worker('a')];
    assert.match((await admin(fixture, 'show', 'a')).unschedulable_reason ?? '', /^paused after .*, until 2/);
    for (let i = 0; i < 3; i++) fixture.submit();
    await honest.assignment();
    await fullPass(fixture);
    assert.equal(paused.assignments.length, 0);
    assert.equal((await admin(fixture, 'release', 'a')).state, 'active');
    await paused.assignment(1);
  });

  test('a paused worker gets tasks while no other worker is available', async (t) => {
    const fixture = await start(t);
    const hostile = await addHostile(fixture, 'a', 'rejects');
    await harvest(fixture, [hostile]);
    hostile.onAssignment = undefined;
    for (const id of ['honest-1', 'honest-2']) await admin(fixture, 'drain', id);
    const row = fixture.submit();
    await fixture.until(() => row.workerId === 'a');
    assert.equal((await admin(fixture, 'show', 'a')).state, 'paused');
  });

  test('a lease is recalled only once another identity can run the task [mutant:stall-unbounded]', async (t) => {
    const fixture = await start(t, QUICK_RECALL);
    const slow = await addHostile(fixture, 'a', 'stalls');
    const row = fixture.submit();
    await fixture.until(() => row.status === 'in_progress');
    const untilMs = Date.now() + 4_000;
    await fixture.until(() => Date.now() > untilMs);
    assert.deepEqual([slow.cancellations, row.attempt], [[], 1]);
    await addHonest(fixture, 'b');
    await fixture.until(() => row.status === 'completed', 20_000);
    await slow.until(() => slow.cancellations.length === 1, 20_000);
  });

  test("a slow circuit does not postpone the recall, and the slower worker's proof still earns trust", async (t) => {
    const fixture = await start(t, QUICK_RECALL);
    const [version = assert.fail()] = (await fixture.store.circuitVersions([proofs.circuitDigest])).values();
    fixture.store.versions.set(version.digest, { ...version, cost: { ...version.cost, proveMs: 3_600_000 } });
    const slow = await addHostile(fixture, 'a', 'stalls');
    const row = fixture.submit();
    const { lease } = await slow.assignment();
    await addHonest(fixture, 'b');
    await fixture.until(() => row.status === 'completed', 20_000);
    await slow.complete(lease, proofs.proof, proofs.signals);
    assert.deepEqual([row.workerId, (await admin(fixture, 'show', 'a')).allowance], ['b', 5]);
  });

  test('an owner that cancels its tasks does not get the worker more than 8 inputs [mutant:unproved-unbounded]', async (t) => {
    const fixture = await start(t);
    const honest = await fixture.client('honest').join(1, 500);
    fixture.submit();
    await honest.complete((await honest.assignment()).lease, proofs.proof, proofs.signals);
    fixture.submit();
    await honest.assignment(1);
    const hostile = await addHostile(fixture, 'a', 'stalls');
    const rows = [];
    for (let round = 0; round < 5; round++) {
      const decoy = fixture.submit({ owner: 'eve' });
      await fullPass(fixture);
      rows.push(...['alice', 'bob', 'carol'].map((owner) => fixture.submit({ owner })));
      await fullPass(fixture);
      // The lost leases share a doubt, which the cancellation then drops.
      hostile.held.length = 0;
      await hostile.join(256, 500, 128);
      fixture.store.requestCancel(decoy.id);
      await fixture.until(() => decoy.status === 'cancelled');
    }
    const inputs = inputsOf([hostile]).size;
    t.diagnostic(`beside a hostile owner, the worker received ${inputs} inputs`);
    assert.ok(inputs > 4 && inputs <= 8, `${inputs} inputs`);
  });

  test("a new worker's claim to have the key does not attract tasks", async (t) => {
    const fixture = await start(t);
    const honest = await fixture.worker('z');
    await honest.heartbeat();
    await addHostile(fixture, 'a', 'stalls');
    await fullPass(fixture);
    const row = fixture.submit();
    await fixture.until(() => row.workerId !== null);
    assert.equal(row.workerId, 'z');
  });
});

describe('honest workers', () => {
  test("neither a recall nor a preemption stops an owner's oldest task on a new worker [mutant:recall-stops-worker]", async (t) => {
    const fixture = await start(t, QUICK_RECALL);
    const first = await addHostile(fixture, 'a', 'stalls');
    await first.join(1, 500);
    const row = fixture.submit({ owner: 'eve' });
    const { lease } = await first.assignment();
    const second = await fixture.client('b').join(1, 500);
    assert.equal((await second.assignment()).lease.taskId, row.id);
    const waiting = fixture.submit({ owner: 'bob' });
    await second.until(() => second.assignments.length > 1 || first.cancellations.length > 0, 20_000);
    assert.deepEqual(first.cancellations, []);
    await second.complete((await second.assignment(1)).lease, proofs.proof, proofs.signals);
    const again = (await second.assignment(2)).lease;
    await first.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed' && second.cancellations.length === 2);
    assert.deepEqual(
      [waiting.status, row.workerId, row.attempt, second.cancellations[1]],
      ['completed', 'a', 2, again],
    );
  });

  test('a worker that fails the second run does not use up the attempts of a task with a recalled lease', async (t) => {
    const fixture = await start(t, { ...QUICK_RECALL, backoffBaseMs: 0 });
    const slow = await addHostile(fixture, 'a', 'stalls');
    const row = fixture.submit();
    const { lease } = await slow.assignment();
    const second = await fixture.client('b').join(1, 500);
    await second.fail((await second.assignment()).lease, 'overloaded');
    await fixture.until(() => row.status === 'pending' && row.attempt === 2);
    await fullPass(fixture);
    await slow.complete(lease, proofs.proof, proofs.signals);
    await fixture.until(() => row.status === 'completed');
    assert.deepEqual([row.workerId, row.attempt, second.assignments.length], ['a', 2, 1]);
  });

  test('first attempts do not join the retry of a worker whose doubts keep them out', async (t) => {
    const fixture = await start(t, { initialAllowance: 2, backoffBaseMs: 0 });
    const worker = await fixture.client('a').join(1, 500, 128);
    fixture.submit();
    await worker.complete((await worker.assignment()).lease, proofs.proof, proofs.signals);
    const failed = [0, 1].map(() => fixture.submit({ groupKey: 'g', createdAt: new Date(1) }));
    const leases = leasesOf(await worker.assignment(1));
    for (const lease of leases.slice(1)) await worker.fail(lease, 'overloaded');
    for (let i = 0; i < 4; i++) fixture.submit({ groupKey: 'g' });
    await worker.fail(leases[0] ?? assert.fail(), 'overloaded');
    await worker.assignment(2);
    assert.equal(inputsOf([worker]).size, 1 + failed.length);
  });

  test('a new worker reaches its 256 slots within 20 proofs', async (t) => {
    const fixture = await start(t);
    const worker = await fixture.client('a').join(256, 500);
    for (let i = 0; i < 300; i++) fixture.submit();
    const held = () => fixture.coordinator.status().capacity.used;
    let proved = 0;
    for (; proved < 20 && (await admin(fixture, 'show', 'a')).allowance !== null; proved++) {
      assert.ok(held() <= 128);
      await worker.complete((await worker.assignment(proved)).lease, proofs.proof, proofs.signals);
    }
    await fixture.until(() => held() === 256);
    t.diagnostic(`a new worker filled its 256 slots after ${proved} proofs`);
  });

  test('200 new workers with one token are all proven within 8 rounds of proofs', async (t) => {
    const fixture = await start(t);
    const workers = await Promise.all(Array.from({ length: 200 }, (_, i) => fixture.client(`w${i}`).join(1, 5_000)));
    const proven = new Set<FakeWorker>();
    for (let i = 0; i < 500; i++) fixture.submit();
    let rounds = 0;
    for (; proven.size < workers.length; rounds++) {
      const due = () => workers.filter((worker) => !proven.has(worker) && worker.assignments.length > 0);
      await fixture.until(() => due().length >= Math.min(4 + proven.size, workers.length - proven.size));
      const round = due();
      await Promise.all(round.map(async (w) => w.complete((await w.assignment()).lease, proofs.proof, proofs.signals)));
      for (const worker of round) proven.add(worker);
    }
    t.diagnostic(`200 workers with one token were proven after ${rounds} rounds`);
    assert.ok(rounds <= 8);
  });

  test("one owner's failing and endless tasks do not keep another owner off new workers", async (t) => {
    const fixture = await start(t);
    const workers = await Promise.all(['a', 'b'].map((id) => fixture.client(id).join(4, 500)));
    const rows = [1, 2].map(() => fixture.submit({ owner: 'eve' }));
    await fixture.until(() => inputsOf(workers).size === 2);
    const held = workers.flatMap((worker) => worker.assignments.flatMap(leasesOf).map((lease) => ({ worker, lease })));
    for (const { worker, lease } of held) await worker.fail(lease, 'prover_timeout');
    await fixture.until(() => rows.every(({ attempt }) => attempt === 2), 10_000);
    const other = fixture.submit({ owner: 'bob' });
    await fixture.until(() => other.status === 'assigned', 10_000);
  });

  test('tasks that every worker fails neither pause nor block new workers', async (t) => {
    const fixture = await start(t, { maxAttempts: 2 });
    for (const id of ['a', 'b']) {
      const worker = await fixture.client(id).join(4, 500);
      worker.onAssignment = (assignment) => void worker.fail(assignment.lease, 'prover_crashed');
    }
    const rows = Array.from({ length: 20 }, () => fixture.submit());
    await fixture.until(() => rows.every(({ status }) => status === 'failed'));
    for (const id of ['a', 'b']) {
      const { state, allowance } = await admin(fixture, 'show', id);
      assert.deepEqual([state, allowance], ['active', 4]);
    }
  });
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

  test('the IDs of a certificate share one allowance and one count of invalid proofs', async (t) => {
    const fixture = await start(t, tls);
    const workers = await Promise.all([1, 2, 3, 4, 5, 6].map((i) => client(fixture, `gpu-${i}`).join(1, 500)));
    for (let i = 0; i < 20; i++) fixture.submit();
    await fixture.until(() => inputsOf(workers).size >= 4);
    await fullPass(fixture);
    assert.equal(inputsOf(workers).size, 4);
    for (const worker of workers.filter(({ assignments }) => assignments.length > 0).slice(0, 3)) {
      const [lease = assert.fail()] = leasesOf(await worker.assignment());
      await assert.rejects(worker.complete(lease, new Uint8Array(256), proofs.signals), { code: 'proof_invalid' });
    }
    await assert.rejects(client(fixture, 'gpu-7').register(), { code: 'worker_quarantined' });
  });

  test('a certificate can register a limited number of IDs [mutant:identity-workers-unbounded]', async (t) => {
    const fixture = await start(t, { ...tls, identityWorkersMax: 3 });
    assert.match(await limitOf((i) => client(fixture, `gpu-${i}`).register(), 4), /limit of 3 registered workers/);
    await client(fixture, 'gpu-0').register();
  });

  test('registrations and changes of state cause a limited number of Raft entries [mutant:worker-entries-unbounded]', async (t) => {
    const worker = client(await start(t, tls), 'gpu');
    assert.match(await limitOf(() => worker.register(), 100), /limit of 32 Raft entries in 10 s/);
    assert.match(await limitOf((i) => worker.heartbeat([], i % 2 === 0), 100), /Raft entries/);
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
