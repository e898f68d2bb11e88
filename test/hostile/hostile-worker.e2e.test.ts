/**
 * Attacks by a worker with access to the coordinator: invalid proofs, impersonation and false failure reports. Every
 * task must still complete correctly, and no honest worker may lose a lease.
 */
import assert from 'node:assert/strict';
import { after, afterEach, before, describe, it } from 'node:test';
import type { Lease, RemoteError } from '../../src/common/rpc/index.ts';
import type { SubmittedTask } from '../../src/store/index.ts';
import type { FakeWorker } from '../coordinator/fake-worker.ts';
import { BAD_PROOFS, negatedProof } from './bad-proofs.ts';
import { type CoordinatorFixture, type HonestWorker, newKey, startCoordinatorFixture } from './coordinator-fixture.ts';

const ATTEMPTS_MAX = 4;
const hasCode = (code: string) => (error: unknown) => {
  assert.equal((error as RemoteError).code, code, (error as Error).message);
  return true;
};
const UNKNOWN_LEASE: Omit<Lease, 'workerId'> = {
  taskId: '00000000-0000-4000-8000-000000000000',
  attempt: 1,
  epoch: 1n,
};

let fixture: CoordinatorFixture;
before(async () => {
  // The short task timeout affects only the test in which a worker never finishes its task. The timeout begins when the
  // coordinator accepts a worker's report that proving has started. The coordinator accepts no such report in the other
  // tests.
  fixture = await startCoordinatorFixture({ maxAttempts: ATTEMPTS_MAX, taskTimeoutMs: 2_000 });
});
after(() => fixture?.close());

/** Asserts that every type of report on `lease` is rejected with `code`. */
async function everyReport(worker: FakeWorker, lease: Lease, code: string): Promise<void> {
  const { proof, signals } = fixture.proofs.login;
  await assert.rejects(worker.acknowledge(lease), hasCode(code));
  await assert.rejects(worker.start(lease), hasCode(code));
  await assert.rejects(worker.complete(lease, proof, signals), hasCode(code));
  await assert.rejects(worker.complete(lease, new Uint8Array(256), signals), hasCode(code));
  await assert.rejects(worker.fail(lease, 'wrong_path'), hasCode(code));
  await assert.rejects(worker.fail(lease, 'internal'), hasCode(code));
}

const eventsOf = async ({ id }: SubmittedTask) => {
  const history = await fixture.store.tasks.taskHistory(id);
  return (history?.events ?? []).map(({ kind, attempt, workerId, code }) => [kind, attempt, workerId, code]);
};

describe('proofs from a hostile worker', () => {
  let honest: HonestWorker;
  const operate = (action: 'drain' | 'release') =>
    fixture.store.workerRequests.send(action, { workerId: honest.client.id });
  before(async () => {
    honest = await fixture.honest('honest-after-lies');
    // An accepted proof makes the worker proven, and so the first choice for a retry.
    await fixture.ended(await fixture.submit());
    await operate('drain');
  });
  after(() => honest?.leave());

  for (const [n, { name, make }] of BAD_PROOFS.entries()) {
    it(`submitting ${name} returns proof_invalid, and another worker completes the task`, async (t) => {
      const { login: own, vote: other } = fixture.proofs;
      const attacker = await fixture.worker(`liar-${n}`, newKey()).join(1);
      const task = await fixture.submit();
      const { lease } = await attacker.assignment();
      assert.equal(lease.taskId, task.id);
      // Drain the hostile worker, so that it does not receive the retry.
      await attacker.drain();
      const { proof, signals } = make({ own, other });
      await assert.rejects(attacker.complete(lease, proof, signals), hasCode('proof_invalid'));
      // The invalid proof ended the lease, so even a valid proof is now rejected.
      await assert.rejects(attacker.complete(lease, own.proof, own.signals), hasCode('stale_lease'));
      attacker.disconnect();
      const row = await fixture.row(task);
      assert.deepEqual([row.completed_at, row.proof], [null, null]);
      const successor = await fixture.honest(`honest-after-liar-${n}`);
      t.after(() => successor.leave());
      const ended = await fixture.ended(task);
      assert.deepEqual([ended.status, ended.worker_id, ended.attempt], ['completed', successor.client.id, 2]);
      assert.deepEqual(Buffer.from(ended.proof ?? []), Buffer.from(own.proof));
    });
  }

  it('an attacker with six worker IDs wastes at most two attempts of each task', async () => {
    const names = await Promise.all(
      Array.from({ length: 6 }, (_, n) => fixture.worker(`-many-${n}`, newKey()).join(4)),
    );
    // The honest worker is still drained. The scheduler would otherwise prefer it, since it is known to have the key.
    const tasks = await Promise.all(Array.from({ length: 6 }, () => fixture.submit()));
    await names[0]?.until(() => names.flatMap(({ assignments }) => assignments).length === tasks.length);
    await operate('release');
    let submitted = 0;
    const timer = setInterval(() => {
      for (const worker of names) {
        for (const { lease } of worker.assignments.splice(0)) {
          submitted += 1;
          if (lease) worker.complete(lease, new Uint8Array(256), []).catch(() => {});
        }
      }
    }, 10);
    try {
      for (const task of tasks) {
        const row = await fixture.ended(task);
        assert.deepEqual([row.status, row.worker_id], ['completed', 'honest-after-lies']);
        assert.ok(row.attempt <= 3, `${row.attempt} attempts`);
      }
    } finally {
      clearInterval(timer);
    }
    assert.ok(submitted > 0, 'the attacker submitted at least one proof');
    await Promise.allSettled(names.map((worker) => worker.drain()));
    for (const worker of names) worker.disconnect();
    assert.deepEqual(honest.rejections, []);
  });

  it('a valid proof is still accepted with its points A and B negated, and a second proof for the task does not replace the stored proof', async () => {
    await operate('drain');
    const worker = await fixture.worker('mauler', newKey()).join(1);
    const task = await fixture.submit();
    const { lease } = await worker.assignment();
    const { proof, signals } = negatedProof(fixture);
    await worker.complete(lease, proof, signals);
    const row = await fixture.ended(task);
    assert.deepEqual(Buffer.from(row.proof ?? []), Buffer.from(proof));
    // A second completion report succeeds while the task is still in the replicated state, and gets stale_lease after
    // the task has been removed from that state. In both cases the stored proof must not change.
    await worker.complete(lease, fixture.proofs.login.proof, signals).catch((error: unknown) => {
      assert.ok(hasCode('stale_lease')(error));
    });
    assert.deepEqual(Buffer.from((await fixture.row(task)).proof ?? []), Buffer.from(proof));
    await worker.drain();
    worker.disconnect();
  });

  it('a worker that sends a burst of invalid proofs is quarantined after the third and loses its other leases', async () => {
    const attacker = await fixture.worker('liar-at-once', newKey()).join(8);
    const tasks = await Promise.all(Array.from({ length: 8 }, () => fixture.submit()));
    await attacker.assignment(7);
    const leases = attacker.assignments.map(({ lease }) => lease as Lease);
    const { signals } = fixture.proofs.login;
    const wrong = fixture.proofs.vote.proof;
    const responses = await Promise.allSettled(leases.map((lease) => attacker.complete(lease, wrong, signals)));
    const codes = responses.map((response) =>
      response.status === 'rejected' ? (response.reason as RemoteError).code : 'accepted',
    );
    assert.equal(codes.filter((code) => code === 'proof_invalid').length, 3, String(codes));
    assert.equal(codes.filter((code) => code === 'stale_lease').length, 5, String(codes));
    await attacker.until(() => attacker.streamEnd !== undefined);
    assert.equal((attacker.streamEnd as RemoteError).code, 'worker_quarantined');
    await assert.rejects(attacker.heartbeat(), hasCode('worker_quarantined'));
    await assert.rejects(attacker.register(), hasCode('worker_quarantined'));
    attacker.disconnect();
    await operate('release');
    for (const task of tasks) assert.equal((await fixture.ended(task)).status, 'completed');
  });
});

describe('worker impersonation', () => {
  let victim: FakeWorker;
  let task: SubmittedTask;
  let lease: Lease;
  let attacker: FakeWorker;

  before(async () => {
    victim = await fixture.worker('victim', newKey()).join(1);
    task = await fixture.submit();
    ({ lease } = await victim.assignment());
    victim.held = [lease];
    await victim.acknowledge(lease);
    attacker = await fixture.worker('thief', newKey()).join(1);
  });

  it("reports that use another worker's valid lease get stale_lease", async () => {
    await everyReport(attacker, lease, 'stale_lease');
    await everyReport(fixture.worker('unregistered'), lease, 'stale_lease');
  });

  it('reports on a lease with a forged worker, epoch, attempt or task get stale_lease', async () => {
    for (const change of [{ workerId: 'thief' }, { epoch: lease.epoch - 1n }, { epoch: 2n ** 40n }, { attempt: 2 }]) {
      await everyReport(attacker, { ...lease, ...change }, 'stale_lease');
    }
    await everyReport(attacker, { ...UNKNOWN_LEASE, workerId: 'thief' }, 'stale_lease');
  });

  it("calls with a registered worker's ID but a different key get worker_id_taken", async () => {
    const imposter = fixture.worker('victim', newKey());
    await assert.rejects(imposter.register(), hasCode('worker_id_taken'));
    await assert.rejects(imposter.register({ heldLeases: [lease], slots: 256 }), hasCode('worker_id_taken'));
    imposter.sessionId = victim.sessionId;
    await assert.rejects(imposter.heartbeat([lease]), hasCode('worker_id_taken'));
    await assert.rejects(imposter.heartbeat([], true), hasCode('worker_id_taken'));
    await assert.rejects(imposter.fetch(Buffer.from(fixture.zkeyDigest, 'hex')), hasCode('worker_id_taken'));
    imposter.receive();
    await imposter.until(() => imposter.streamEnd !== undefined);
    assert.equal((imposter.streamEnd as RemoteError).code, 'worker_id_taken');
    assert.equal(victim.streamEnd, undefined, "the real worker's stream stays open");
  });

  it('a malformed worker key gets invalid_request', async () => {
    for (const key of ['', 'short', 'Z'.repeat(64), 'a'.repeat(2_000)]) {
      await assert.rejects(fixture.worker('victim', key).heartbeat(), hasCode('invalid_request'));
    }
  });

  it("a heartbeat that lists another worker's lease gets invalid_request", async () => {
    await assert.rejects(attacker.heartbeat([lease]), hasCode('invalid_request'));
  });

  it('when twenty workers with different keys register concurrently under one ID, exactly one succeeds', async () => {
    const contenders = Array.from({ length: 20 }, () => fixture.worker('crowd', newKey()));
    const responses = await Promise.allSettled(contenders.map((item) => item.register()));
    assert.equal(responses.filter(({ status }) => status === 'fulfilled').length, 1);
    for (const response of responses) if (response.status === 'rejected') hasCode('worker_id_taken')(response.reason);
  });

  it('after the impersonation attempts, the real worker still completes its task on the first attempt', async () => {
    await attacker.drain();
    attacker.disconnect();
    assert.deepEqual(victim.cancellations, []);
    await victim.complete(lease, fixture.proofs.login.proof, fixture.proofs.login.signals);
    const row = await fixture.ended(task);
    assert.deepEqual([row.status, row.worker_id, row.attempt], ['completed', 'victim', 1]);
    assert.deepEqual((await eventsOf(task)).at(-1), ['completed', 1, 'victim', null]);
    await victim.drain();
    victim.disconnect();
  });
});

describe('task sabotage by a hostile worker', () => {
  let honest: HonestWorker;
  let hostile: FakeWorker;
  afterEach(async () => {
    // Drain both workers first. Otherwise the coordinator could keep assigning tasks to these workers after they
    // disconnect.
    await Promise.allSettled([honest?.client.drain(), hostile?.heartbeat([], true)]);
    hostile?.disconnect();
    honest?.stop();
  });

  /** Leases a task to a hostile worker, then starts an honest worker. */
  async function hostileFirst(id: string, slots = 1): Promise<{ task: SubmittedTask; lease: Lease }> {
    hostile = fixture.worker(`-${id}`, newKey());
    await hostile.register({ slots });
    hostile.receive();
    const task = await fixture.submit();
    const { lease } = await hostile.assignment();
    await hostile.acknowledge(lease);
    honest = await fixture.honest(`honest-beside-${id}`, 1);
    return { task, lease };
  }

  for (const code of ['wrong_path', 'data_corrupt', 'unsatisfied_constraint', 'attempts_exhausted', 'task_cancelled']) {
    it(`a false ${code} report does not fail the task, and another worker completes the task`, async () => {
      const { task, lease } = await hostileFirst(`says-${code}`);
      assert.deepEqual(await hostile.fail(lease, code), { willRetry: true });
      const row = await fixture.ended(task);
      assert.deepEqual([row.status, row.worker_id, row.attempt], ['completed', honest.client.id, 2]);
    });
  }

  it('while an honest worker is available, a worker that fails every task does not receive the same task twice', async () => {
    const { task, lease } = await hostileFirst('fails-all', 256);
    await hostile.fail(lease, 'prover_crashed');
    assert.equal((await fixture.ended(task)).attempt, 2);
    const more = await Promise.all(Array.from({ length: 12 }, () => fixture.submit()));
    let failed = 1;
    const failing = setInterval(() => {
      for (const { lease: next } of hostile.assignments.slice(failed)) {
        failed += 1;
        if (next !== undefined) hostile.fail(next, 'prover_crashed').catch(() => {});
      }
    }, 10);
    try {
      for (const item of more) {
        const row = await fixture.ended(item);
        assert.deepEqual([row.status, row.worker_id], ['completed', honest.client.id]);
        assert.ok(row.attempt <= 2, `${row.attempt} attempts`);
      }
    } finally {
      clearInterval(failing);
    }
    const given = hostile.assignments.map((item) => item.lease?.taskId);
    assert.equal(new Set(given).size, given.length);
  });

  it('a task times out and is reassigned if its worker keeps renewing the lease but never finishes', async () => {
    const { task, lease } = await hostileFirst('holds-for-ever', 256);
    hostile.held = [lease];
    const beats = setInterval(() => void hostile.heartbeat(hostile.held).catch(() => {}), 200);
    try {
      await hostile.start(lease);
      const row = await fixture.ended(task);
      assert.deepEqual([row.status, row.worker_id, row.attempt], ['completed', honest.client.id, 2]);
      assert.deepEqual(await eventsOf(task).then((history) => history[2]), [
        'retry_scheduled',
        1,
        hostile.id,
        'prover_timeout',
      ]);
      await hostile.until(() => hostile.cancellations.length > 0);
    } finally {
      clearInterval(beats);
    }
  });

  it('an unknown failure code is recorded as internal, and its text is not stored', async () => {
    const { task, lease } = await hostileFirst('talks', 1);
    await hostile.fail(lease, `; DROP TABLE tasks\u001b[2J\u0000\ud800${'x'.repeat(10_000)}`);
    await fixture.ended(task);
    const history = await fixture.store.tasks.taskHistory(task.id);
    const observed = history?.events.find(({ kind }) => kind === 'retry_scheduled');
    assert.equal(observed?.code, 'internal');
    assert.doesNotMatch(observed?.message ?? '', /DROP|xxx/);
  });
});

describe('hostile registrations', () => {
  it('a registration with an out-of-range value or a control character is rejected with an error that names the field', async () => {
    const client = fixture.worker('boaster', newKey());
    const backend = { name: 'snarkjs', device: '' };
    const circuit = { circuitId: 'merkle-3', manifestDigest: new Uint8Array(32) };
    for (const [fields, field] of [
      [{ slots: 4_294_967_295 }, 'slots'],
      [{ slots: 0 }, 'slots'],
      [{ backends: Array.from({ length: 5_000 }, () => backend) }, 'backends'],
      [{ backends: [{ name: '\u001b]0;owned\u0007', device: '' }] }, 'backends[0].name'],
      [{ cachedCircuits: Array.from({ length: 5_000 }, () => circuit) }, 'cached_circuits'],
      [{ softwareVersion: '9'.repeat(100_000) }, 'software_version'],
      [{ host: '\u001b[2J\u001b[H' }, 'host'],
      [{ host: 'a\u202egnp.exe' }, 'host'],
    ] as const) {
      await assert.rejects(
        client.register({
          ...fields,
          backends: [...('backends' in fields ? fields.backends : [backend])],
          cachedCircuits: [...('cachedCircuits' in fields ? fields.cachedCircuits : [])],
        }),
        (error: unknown) => {
          assert.deepEqual([(error as RemoteError).code, (error as RemoteError).field], ['invalid_request', field]);
          return true;
        },
      );
    }
  });

  it('a worker can register under an ID such as __proto__ without disrupting scheduling, but not under a malformed ID', async () => {
    for (const id of ['__proto__', 'constructor', 'toString']) {
      const worker = fixture.worker(id, newKey());
      await worker.register();
      await worker.heartbeat();
      worker.disconnect();
    }
    for (const id of [
      '',
      '.',
      '..',
      'a b',
      'a/b',
      '\u0000',
      'ü',
      'x'.repeat(129),
      'x'.repeat(500_000),
      "'; DROP TABLE tasks;--",
    ]) {
      await assert.rejects(fixture.worker(id, newKey()).register(), hasCode('invalid_worker_id'));
    }
    const honest = await fixture.honest('honest-among-names');
    assert.equal((await fixture.ended(await fixture.submit())).worker_id, 'honest-among-names');
    honest.stop();
  });
});
