/** Tests fault attribution and scheduling by cost, with scripted workers and an in-memory store. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fromBytesBE, fromHex, R, sha256Hex, toBytesBE } from '../../src/common/index.ts';
import type { RegisterWorkerRequest } from '../../src/common/rpc/index.ts';
import { RESULT_BYTES_MAX } from '../../src/coordinator/scheduler/index.ts';
import { describeClaim, evaluateClaim } from '../../src/coordinator/service/faults.ts';
import { EXCUSED_ATTEMPTS_MAX } from '../../src/coordinator/state/index.ts';
import type { CircuitCost } from '../../src/prover/internal.ts';
import type { ScheduledVersion } from '../../src/store/index.ts';
import type { Fault } from '../../src/tasks/index.ts';
import type { FakeRow } from './fake-store.ts';
import type { CoordinatorFixture } from './fixture.ts';
import { coordinatorTest, proofs } from './fixture-tests.ts';

const COST: CircuitCost = {
  rewrite: 'applied',
  measured: true,
  witnessMs: 0,
  proveMs: 100,
  loadMs: 0,
  keyBytes: 10,
  proofBytes: 10,
  witnessBytes: 1,
};
const UNBOUND = { kind: 'circuit', bound: '0', digest: sha256Hex('') } as const;
const MIB = 2 ** 20;

/** Registers a circuit that has the key of the fixture's Merkle circuit, and therefore accepts the fixture's proof. */
async function addCircuit(fixture: CoordinatorFixture, cost: Partial<CircuitCost> = {}) {
  const [pinned = assert.fail('no circuit is pinned')] = await proofs.artifacts.circuits.list();
  const digest = sha256Hex(randomUUID());
  const manifest = { ...pinned.manifest, circuitType: 'custom' };
  const version = { ...pinned, manifest, digest, owner: 'alice', cost: { ...COST, ...cost }, isSuspended: false };
  const { versions, rows } = fixture.store;
  versions.set(digest, version);
  return {
    ...version,
    update: (fields: Partial<ScheduledVersion>) => versions.set(digest, { ...version, ...fields }),
    isSuspended: () => versions.get(digest)?.isSuspended,
    submit: (fields: Partial<FakeRow> = {}) =>
      fixture.submit({ circuitDigest: digest, payload: UNBOUND, createdAt: new Date(1 + rows.size), ...fields }),
  };
}

/** Connects a worker with one slot and 100 bytes of memory, and waits until the worker's task stream is open. */
async function addWorker(fixture: CoordinatorFixture, id: string, fields: Partial<RegisterWorkerRequest> = {}) {
  const client = fixture.client(id);
  await client.register({ slots: 1, memoryBytes: 100n, taskKinds: ['circuit'], ...fields });
  const opened = async () => /^.*method="ReceiveTasks".*$/m.exec((await fixture.http('/metrics')).text)?.[0];
  const before = await opened();
  client.receive();
  while ((await opened()) === before);
  let taken = 0;
  const next = () => client.assignment(taken++);
  return {
    client,
    next,
    /** Reports the next assigned task as failed, and returns whether the leader will retry the task. */
    fail: async (code: string) => (await client.fail((await next()).lease, code)).willRetry,
    prove: async (signals = proofs.signals) => client.complete((await next()).lease, proofs.proof, signals),
  };
}

/** Adds a worker that has sent a proof for another owner and circuit, and therefore receives chunks. */
async function addProvenWorker(fixture: CoordinatorFixture, id: string, slots = 1) {
  const worker = await addWorker(fixture, id, { slots, chunkMax: 128 });
  const row = (await addCircuit(fixture)).submit({ owner: 'first' });
  await worker.prove();
  await fixture.until(() => row.status === 'completed');
  return worker;
}

/** Waits until a whole scheduling pass has run. At least one worker must have a free slot. */
async function fullPass(fixture: CoordinatorFixture): Promise<void> {
  const { reads } = fixture.store;
  await fixture.until(() => fixture.store.reads >= reads + 5);
}

describe('fault attribution', () => {
  test('evaluateClaim confirms a fault only if a second identity reports the same fault class [mutant:fault-self-confirmed]', () => {
    // The workers `a` and `a2` share an invitation.
    const named = (identity: string) => ({ identity, invitation: identity.charAt(0), backends: ['wasm'] });
    const by = (identity: string, fault: Fault) => ({ ...named(identity), workerId: `${identity}-1`, fault, code: '' });
    const report = by('a', 'circuit');
    const verdict = (earlier: (typeof report)[], ...able: string[]) => evaluateClaim(report, earlier, able.map(named));
    assert.equal(verdict([], 'a', 'a'), 'unconfirmed');
    assert.equal(verdict([{ ...report, workerId: 'a-2' }], 'a'), 'unconfirmed');
    assert.equal(verdict([{ ...report, workerId: 'a-2' }], 'a', 'b'), 'retry');
    assert.equal(verdict([by('b', 'worker')], 'a', 'b'), 'retry');
    assert.equal(verdict([by('b', 'input')], 'a', 'b', 'c'), 'retry');
    assert.equal(verdict([by('b', 'input')], 'a', 'b'), 'unconfirmed');
    assert.equal(verdict([by('b', 'circuit')], 'a', 'b', 'c'), 'confirmed');
    assert.equal(verdict([by('a2', 'circuit')], 'a', 'a2', 'b'), 'retry');
    assert.equal(verdict([by('a2', 'circuit')], 'a', 'a2', 'a3'), 'confirmed');
  });

  test('describeClaim omits reported template and signal names that are not short identifiers', () => {
    assert.match(describeClaim('invalid_input', { field: 'points[1].x' }), /field points\[1\]\.x/);
    for (const name of ['the secret is 5', '12345', 'a'.repeat(97), 'a\n']) {
      assert.doesNotMatch(describeClaim('invalid_input', { template: name, line: 1, field: name }), /Location/);
    }
  });

  coordinatorTest(
    'an input fault waits for a busy second worker, without backoff or polling [mutant:fault-unconfirmed]',
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      const [busy, first] = [await addWorker(fixture, 'a'), await addWorker(fixture, 'b')];
      circuit.submit();
      const row = circuit.submit();
      assert.equal(await first.fail('unsatisfied_constraint'), true);
      await fixture.until(() => row.errorCode !== null);
      await busy.prove();
      assert.equal(await busy.fail('unsatisfied_constraint'), false);
      await fixture.until(() => row.status === 'failed');
      assert.deepEqual([row.errorCode, row.attempt], ['unsatisfied_constraint', 2]);
    },
    { maxAttempts: 1, backoffBaseMs: 3_600_000, backoffCapMs: 3_600_000, 'coordinator.poll_interval': 3_600_000 },
  );

  coordinatorTest('a new leader remembers a fault and waits for the second worker to reconnect', async (fixture) => {
    const circuit = await addCircuit(fixture);
    await fixture.client('b').register({ taskKinds: ['circuit'] });
    circuit.submit();
    assert.equal(await (await addWorker(fixture, 'a')).fail('invalid_input'), true);
    await fixture.restart();
    const first = await addWorker(fixture, 'a');
    await fullPass(fixture);
    assert.equal(first.client.assignments.length, 0);
    assert.equal(await (await addWorker(fixture, 'b')).fail('invalid_input'), false);
  });

  for (const [title, code, isRefuted, isEjected] of [
    ['confirmed input faults eject no worker [mutant:input-fault-blamed]', 'invalid_input', false, false],
    ['refuted input faults eject their reporter, only for that owner', 'invalid_input', true, true],
    ['crashes in a registered circuit eject the worker, only for that owner', 'prover_crashed', true, true],
    ['a circuit that crashes two workers ejects only the first, and only for its owner', 'prover_crashed', false, true],
  ] as const) {
    coordinatorTest(
      title,
      async (fixture) => {
        const circuit = await addCircuit(fixture);
        const [first, second] = [await addProvenWorker(fixture, 'a'), await addWorker(fixture, 'b')];
        first.client.loadedCircuits = [fromHex(circuit.digest)];
        await first.client.heartbeat();
        for (let i = 0; i < 3; i++) {
          circuit.submit();
          await first.fail(code);
          await (isRefuted ? second.prove() : second.fail(code));
        }
        const show = (workerId: string) => fixture.store.workerRequests.send('show', { workerId });
        assert.match((await show('a')).unschedulable_reason ?? '', isEjected ? /^ejected .* of owner alice,/ : /^$/);
        assert.equal((await show('b')).state, 'active');
        const other = (await addCircuit(fixture)).submit({ owner: 'bob' });
        assert.equal((await first.next()).lease.taskId, other.id);
      },
      { maxAttempts: 2 },
    );
  }

  coordinatorTest(
    'only consecutive circuit faults suspend a version, whose tasks run after it is resumed [mutant:input-fault-suspends]',
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      const worker = await addWorker(fixture, 'a', { backends: [{ name: 'command', device: '' }] });
      const [input, broken] = ['invalid_input', 'witness_timeout'];
      const unknown = 'witness_or_prover_failed';
      for (const code of [
        input,
        input,
        input,
        unknown,
        unknown,
        unknown,
        broken,
        broken,
        undefined,
        broken,
        broken,
        broken,
      ]) {
        assert.equal(circuit.isSuspended(), false);
        circuit.submit();
        await (code === undefined ? worker.prove() : worker.fail(code));
      }
      assert.equal(circuit.isSuspended(), true);
      const row = circuit.submit();
      await fullPass(fixture);
      assert.equal(row.status, 'pending');
      circuit.update({ isSuspended: false });
      await worker.fail(broken);
      assert.equal(circuit.isSuspended(), false);
    },
  );

  for (const code of ['self_check_failed', 'circuit_wasm_invalid']) {
    coordinatorTest(
      `${code} suspends only a version that has never proved an input, also under a new leader`,
      async (fixture) => {
        const [proved, unproved] = [await addCircuit(fixture), await addCircuit(fixture)];
        let worker = await addWorker(fixture, 'a');
        const failThree = async (circuit: typeof proved) => {
          const rows = [0, 1, 2].map(() => circuit.submit());
          for (const _ of rows) await worker.fail(code);
          await fixture.until(() => rows.every(({ status }) => status === 'failed'));
          return [...new Set(rows.map(({ errorCode }) => errorCode)), circuit.isSuspended()];
        };
        proved.submit();
        await worker.prove();
        // No bound signal, and a signal without a name, which is a witness.
        unproved.submit({ input: new Uint8Array(8) });
        await worker.prove();
        assert.deepEqual(await failThree(proved), ['unsatisfied_constraint', false]);
        await fixture.restart();
        worker = await addWorker(fixture, 'a');
        assert.deepEqual(await failThree(proved), ['unsatisfied_constraint', false]);
        assert.deepEqual(await failThree(unproved), [code, true]);
      },
    );
  }

  coordinatorTest("one worker's invalid proof of a proved version does not fail the task", async (fixture) => {
    const circuit = await addCircuit(fixture);
    circuit.update({ hasProved: true });
    const faulty = await addWorker(fixture, 'a');
    const row = circuit.submit();
    await faulty.client.assignment(0);
    const healthy = await addWorker(fixture, 'b');
    assert.equal(await faulty.fail('self_check_failed'), true);
    await healthy.prove();
    await fixture.until(() => row.status === 'completed');
  });

  coordinatorTest(
    "an external prover's invalid proof may be the input's fault once the version has proved",
    async (fixture) => {
      const worker = await addWorker(fixture, 'a', { slots: 3, backends: [{ name: 'command', device: '' }] });
      const [proved, unproved] = [await addCircuit(fixture), await addCircuit(fixture)];
      proved.update({ hasProved: true });
      for (const [circuit, reason, expected] of [
        [proved, 'invalid_proof', 'witness_or_prover_failed'],
        [proved, undefined, 'external_prover_failed'],
        [unproved, 'invalid_proof', 'external_prover_failed'],
      ] as const) {
        const row = circuit.submit();
        await worker.client.fail((await worker.next()).lease, 'external_prover_failed', { reason, callers: [] });
        await fixture.until(() => row.errorCode !== null);
        assert.equal(row.errorCode, expected);
      }
    },
    { backoffBaseMs: 3_600_000, backoffCapMs: 3_600_000 },
  );

  coordinatorTest(
    "one worker's reports suspend a circuit only if no other worker is eligible [mutant:one-worker-suspends]",
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      await addWorker(fixture, 'small', { memoryBytes: 19n });
      const busy = await addWorker(fixture, 'busy');
      circuit.submit();
      await busy.next();
      const worker = await addWorker(fixture, 'large');
      for (let i = 0; i < 3; i++) {
        circuit.submit();
        assert.equal(await worker.fail('witness_timeout'), true);
      }
      assert.equal(circuit.isSuspended(), false);
      await busy.client.drain();
      for (let i = 0; i < 3; i++) assert.equal(await worker.fail('witness_timeout'), false);
      assert.equal(circuit.isSuspended(), true);
    },
  );

  coordinatorTest(
    'a registered circuit is suspended after three tasks have each killed two worker processes',
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      const rows = [0, 1, 2].map(() => circuit.submit());
      for (const id of ['a', 'b']) {
        assert.equal(circuit.isSuspended(), false);
        const { client } = await addWorker(fixture, id, { slots: 3 });
        await client.assignment(2);
        // A restarted worker registers without its leases. This one supports no tasks, so the retries go elsewhere.
        await client.register({ taskKinds: ['merkle'] });
      }
      await fixture.until(() => circuit.isSuspended() === true && rows.every(({ status }) => status === 'failed'));
    },
    { maxAttempts: 2 },
  );

  for (const [code, isSuspended] of [
    ['prover_crashed', true],
    ['external_prover_failed', false],
  ] as const) {
    coordinatorTest(
      `three tasks that fail with ${code} on two workers ${isSuspended ? 'suspend' : 'do not suspend'} their circuit`,
      async (fixture) => {
        const circuit = await addCircuit(fixture);
        const rows = [0, 1, 2].map(() => circuit.submit());
        for (const id of ['a', 'b']) {
          const worker = await addWorker(fixture, id, { slots: 3 });
          await worker.client.assignment(2);
          await worker.client.drain();
          for (const _ of rows) await worker.fail(code);
        }
        await fixture.until(() => rows.every(({ status }) => status === 'failed'));
        // The leader stores a suspension independently of the results.
        await addWorker(fixture, 'idle');
        await fullPass(fixture);
        assert.equal(circuit.isSuspended(), isSuspended);
      },
      { maxAttempts: 2 },
    );
  }

  coordinatorTest('the leader never suspends a built-in circuit [mutant:built-in-suspended]', async (fixture) => {
    const worker = await addWorker(fixture, 'a', { memoryBytes: 2n ** 40n });
    for (let i = 0; i < 3; i++) {
      fixture.submit({ payload: UNBOUND });
      await worker.fail('witness_timeout');
    }
    assert.equal(fixture.store.versions.get(proofs.circuitDigest)?.isSuspended, undefined);
  });

  coordinatorTest(
    'infrastructure faults have a separate, finite allowance of attempts',
    async (fixture) => {
      (await addCircuit(fixture)).submit();
      const worker = await addWorker(fixture, 'a');
      for (let i = 0; i < EXCUSED_ATTEMPTS_MAX; i++) assert.equal(await worker.fail('download_failed'), true);
      assert.equal(await worker.fail('download_failed'), false);
    },
    { maxAttempts: 1, backoffBaseMs: 1, backoffCapMs: 1 },
  );

  coordinatorTest(
    'unbound signals must be canonical and must verify, also during a database outage',
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      const worker = await addWorker(fixture, 'a', { slots: 3 });
      for (let i = 0; i < 3; i++) circuit.submit();
      await worker.client.assignment(2);
      fixture.store.unavailable = true;
      const shifted = (by: bigint) => proofs.signals.map((signal) => toBytesBE(fromBytesBE(signal) + by));
      await assert.rejects(worker.prove(shifted(R)), /not a canonical/);
      await assert.rejects(worker.prove(shifted(1n)), { code: 'proof_invalid' });
      await worker.prove();
    },
  );
});

describe('scheduling by cost', () => {
  coordinatorTest('a worker is charged once for a key and once for each running proof', async (fixture) => {
    const circuit = await addCircuit(fixture, { keyBytes: 60, proofBytes: 20 });
    const worker = await addProvenWorker(fixture, 'a', 4);
    const rows = [0, 1, 2].map(() => circuit.submit({ groupKey: 'g' }));
    assert.equal((await worker.client.assignment(1)).items.length, 2);
    await fullPass(fixture);
    assert.equal(rows[2]?.status, 'pending');
    await worker.prove();
    assert.equal((await worker.next()).lease.taskId, rows[2]?.id);
  });

  coordinatorTest(
    'a large task reserves a worker while small tasks use the others [mutant:large-task-starved]',
    async (fixture) => {
      const [small, large] = [await addCircuit(fixture), await addCircuit(fixture, { proofBytes: 90 })];
      const [, waiting, later] = [small.submit(), large.submit(), small.submit()];
      const worker = await addWorker(fixture, 'a', { slots: 4 });
      await addWorker(fixture, 'b', { memoryBytes: 20n });
      await fixture.until(() => later.workerId !== null);
      assert.equal(later.workerId, 'b');
      await worker.prove();
      assert.equal((await worker.next()).lease.taskId, waiting.id);
    },
  );

  coordinatorTest(
    "another owner's task does not take a reserved worker, until the reservation is cancelled",
    async (fixture) => {
      const [small, large] = [await addCircuit(fixture), await addCircuit(fixture, { proofBytes: 90 })];
      const [, waiting] = [small.submit(), large.submit()];
      const worker = await addWorker(fixture, 'a', { slots: 4 });
      await worker.next();
      await addWorker(fixture, 'b', { memoryBytes: 1n });
      await fullPass(fixture);
      const other = small.submit({ owner: 'bob' });
      await fullPass(fixture);
      assert.equal(other.status, 'pending');
      fixture.store.requestCancel(waiting.id);
      assert.equal((await worker.next()).lease.taskId, other.id);
    },
  );

  coordinatorTest(
    'the leader charges an owner the measured time, and records that time with the proof',
    async (fixture) => {
      const [honest, overstated] = [
        await addCircuit(fixture, { proveMs: 1 }),
        await addCircuit(fixture, { proveMs: 1e9 }),
      ];
      const row = overstated.submit();
      const worker = await addWorker(fixture, 'a');
      await worker.client.assignment();
      const [next] = [overstated.submit(), honest.submit({ owner: 'bob' }), honest.submit({ owner: 'bob' })];
      // A worker's first proof of a circuit pays a third of its time, and leaves the rest to its owner's next task.
      await sleep(60);
      await worker.prove();
      await fixture.until(() => row.status === 'completed');
      const { provingMs = 0 } = row;
      assert.ok(provingMs >= 10 && provingMs < 1e9, `${provingMs} ms`);
      // Bob's first task now takes longer than Alice's did, so the turn passes back to Alice.
      await worker.client.assignment(1);
      await sleep(3 * (provingMs + 20));
      await worker.prove();
      assert.equal((await worker.next()).lease.taskId, next.id);
    },
  );

  coordinatorTest('the autoscaling signal follows the proving time of the pending tasks', async (fixture) => {
    const [fast, slow] = [await addCircuit(fixture), await addCircuit(fixture, { proveMs: 100_000 })];
    const suspended = await addCircuit(fixture, { proveMs: 1_000_000 });
    suspended.update({ isSuspended: true });
    for (const circuit of [fast, fast, slow, slow, suspended]) circuit.submit();
    let text = '';
    while (!/^coordinator_queue_depth\S* 5$/m.test(text)) ({ text } = await fixture.http('/metrics'));
    assert.match(text, /^coordinator_queue_seconds\S* 200.2$/m);
    assert.match(text, /^coordinator_workers_wanted\S* 3$/m);
  });

  coordinatorTest('the autoscaling signal omits tasks that are too large for every worker', async (fixture) => {
    const large = await addCircuit(fixture, { proofBytes: 101, proveMs: 100_000 });
    await addWorker(fixture, 'a');
    await fullPass(fixture);
    large.submit();
    let text = '';
    while (!/^coordinator_queue_depth\S* 1$/m.test(text)) ({ text } = await fixture.http('/metrics'));
    assert.match(text, /^coordinator_workers_wanted\S* 0$/m);
  });

  coordinatorTest('the scheduler prefers a loaded key, then a key on disk', async (fixture) => {
    const circuit = await addCircuit(fixture);
    const manifestDigest = fromHex(circuit.digest);
    await addWorker(fixture, 'a');
    await addWorker(fixture, 'b', { cachedCircuits: [{ circuitId: circuit.circuitId, manifestDigest }] });
    const { client } = await addWorker(fixture, 'c');
    client.loadedCircuits = [manifestDigest];
    await client.heartbeat();
    const rows = [0, 1, 2].map(() => circuit.submit());
    await fixture.until(() => rows.every(({ workerId }) => workerId !== null));
    assert.deepEqual(
      rows.map(({ workerId }) => workerId),
      ['c', 'b', 'a'],
    );
  });

  coordinatorTest(
    "a heartbeat changes a worker's slots, and assignments tell owners apart without naming them [mutant:worker-resizes-unbounded]",
    async (fixture) => {
      const circuit = await addCircuit(fixture);
      const { client, next } = await addWorker(fixture, 'a');
      const rows = ['alice', 'alice', 'bob'].map((owner) => circuit.submit({ owner }));
      await next();
      await client.heartbeat([], false, 3);
      const assignments = [await client.assignment(0), await next(), await next()];
      const [a, b, c] = rows.map(({ id }) => assignments.find(({ lease }) => lease.taskId === id)?.ownerTag);
      assert.ok(a === b && a !== c && !/alice|bob/.test(`${a}${c}`), `${[a, b, c]}`);
      await assert.rejects(client.heartbeat([], false, 513), /slots/);

      // Changes beyond the rate limit are ignored, and do not fail the heartbeat.
      for (let slots = 4; slots < 40; slots++) await client.heartbeat([], false, slots);
      const { slots } = await fixture.store.workerRequests.send('show', { workerId: 'a' });
      assert.ok(slots > 3 && slots < 39, `${slots}`);
    },
  );

  coordinatorTest('the scheduler does not read through a backlog that no worker can run', async (fixture) => {
    const [suspended, huge] = [await addCircuit(fixture), await addCircuit(fixture, { keyBytes: 500 })];
    suspended.update({ isSuspended: true });
    for (let i = 0; i < 500; i++) for (const circuit of [suspended, huge]) circuit.submit();
    const row = (await addCircuit(fixture)).submit();
    assert.equal((await (await addWorker(fixture, 'a')).next()).lease.taskId, row.id);
    assert.ok(fixture.store.rowsRead < 50, `${fixture.store.rowsRead} rows`);
    const { lease } = await (await addWorker(fixture, 'b', { memoryBytes: 510n })).next();
    assert.equal(fixture.store.row(lease.taskId).circuitDigest, huge.digest);
  });

  const skipped = { excused: 1, recent: [{ workerId: 'b', fault: 'infrastructure', code: 'task_skipped' }] } as const;
  for (const [title, size, cost, fields] of [
    ['a first chunk holds two seconds of measured work', 20, {}, {}],
    ['a first chunk is small if the cost is only estimated', 4, { measured: false }, {}],
    ['a chunk holds at most 1 MiB of inputs', 2, {}, { inputBytes: 400_000 }],
    ['a task is retried alone after its chunk timed out', 1, {}, { attempt: 1, failures: skipped }],
  ] as const) {
    coordinatorTest(title, async (fixture) => {
      const circuit = await addCircuit(fixture, cost);
      const worker = await addProvenWorker(fixture, 'a');
      for (let i = 0; i < 30; i++) circuit.submit({ groupKey: 'g', ...fields });
      assert.equal((await worker.next()).items.length, size);
    });
  }

  coordinatorTest('the scheduler limits the total size of the results that it awaits', async (fixture) => {
    const circuit = await addCircuit(fixture, { proofBytes: 0 });
    circuit.update({ manifest: { ...circuit.manifest, publicSignals: new Array(1_024).fill('out') } });
    const workers = [await addProvenWorker(fixture, 'a', 32)];
    const rows = Array.from({ length: 500 }, () => circuit.submit({ groupKey: 'g' }));
    const leased = (): number => {
      const sent = new Set(
        workers.flatMap(({ client }) => client.assignments.flatMap(({ items }) => items.map(({ taskId }) => taskId))),
      );
      return rows.filter(({ id }) => sent.has(id)).length;
    };
    const expected = Math.ceil(RESULT_BYTES_MAX / 2 / (43 * 1_024));
    await fixture.until(() => leased() >= expected);
    workers.push(await addWorker(fixture, 'b'));
    await sleep(300);
    assert.equal(leased(), expected);
  });

  coordinatorTest(
    "deadlines and calculator limits follow the circuit's cost or its registered timeout",
    async (fixture) => {
      const cost = { witnessMs: 5_000, proveMs: 95_000, loadMs: 100_000, witnessBytes: 100 * MIB };
      const [slow, timed] = [await addCircuit(fixture, cost), await addCircuit(fixture, cost)];
      timed.update({ timeoutMs: 5_500_000 });
      const worker = await addWorker(fixture, 'a', { slots: 2, memoryBytes: 40n });
      for (const [circuit, attemptMs, witnessMs] of [
        [slow, 5_000_000n, 250_000n],
        [timed, 5_530_000n, 5_500_000n],
      ] as const) {
        circuit.submit();
        const { lease, timeoutMs, preparationMs, witnessLimits } = await worker.next();
        assert.deepEqual(
          [timeoutMs, witnessLimits],
          [attemptMs, { timeoutMs: witnessMs, memoryBytes: BigInt(164 * MIB) }],
        );
        assert.ok(preparationMs > 4_500_000n);
        await worker.client.start(lease);
      }
    },
  );
});
