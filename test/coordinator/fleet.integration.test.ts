/** The circuit breaker, deadlines, confirmations and spare slots, on a simulated network. All times are virtual. */
import assert from 'node:assert/strict';
import { describe } from 'node:test';
import type { ScheduledVersion } from '../../src/store/index.ts';
import { scaled } from '../support/scale.ts';
import { always, KEY_BYTES, MINUTE, type Network, PROOF_BYTES, SECOND, scenario, times } from './simulation/network.ts';
import type { SimulatedTask } from './simulation/store.ts';
import type { Misbehaviour, SimulatedWorker, WorkerSpec } from './simulation/worker.ts';
import { testWorkload } from './simulation/workload.ts';

const longestMs = (tasks: readonly SimulatedTask[]): number => Math.max(...tasks.map((task) => task.latencyMs ?? NaN));

/** Submits `count` tasks now and every `intervalMs`. The returned function stops that, and waits for their proofs. */
function trickle(network: Network, owner: string, circuit: ScheduledVersion, intervalMs: number, count = 1) {
  const tasks = network.submit(owner, circuit, count);
  const timer = network.clock.every(intervalMs, () => tasks.push(...network.submit(owner, circuit, count)));
  return async (): Promise<SimulatedTask[]> => {
    timer.cancel();
    await network.finish(tasks, 10 * MINUTE);
    return tasks;
  };
}

/** Starts a healthy worker and one that declines every task, with a backlog, and waits for the ejection. */
async function ejectDecliner(network: Network) {
  const [healthy, decliner] = await network.join({}, { slots: 4, ...always('overloaded') });
  const tasks = network.submit('alice', network.circuit(MINUTE), 40);
  await network.until(() => network.isEjected(decliner), 5 * SECOND);
  await network.clock.sleep(100);
  return { healthy, decliner, tasks };
}

describe('honest fleets', () => {
  const small = { workers: 2, slots: 1, invitations: 1, seed: 1 };
  testWorkload({ ...small, proofsMs: [100], circuits: 'registered', durationMs: 40 * SECOND });
  testWorkload({ ...small, proofsMs: [30 * SECOND, 30 * SECOND], circuits: 'mixed', durationMs: 20 * MINUTE });

  scenario('32 new workers prove 64 tasks in one round', async (network) => {
    const workers = await network.join(...times(32, { slots: 2 }));
    await network.finish(network.submit('alice', network.circuit(30 * SECOND), 64), 35 * SECOND);
    assert.deepEqual(new Set(workers.map(({ proofs }) => proofs)), new Set([2]));
  });

  scenario('a new worker gets one task for each slot, and chunks after its first proof', async (network) => {
    const [worker] = await network.join({ slots: 3 });
    await network.finish(network.submit('alice', network.circuit(100), 30), MINUTE);
    assert.deepEqual(
      worker.assignments.slice(0, 4).map(({ tasks }) => tasks > 1),
      [false, false, false, true],
    );
  });

  scenario('graceful stops cost no attempt, and do not hold back later workers', async (network) => {
    const tasks = network.submit('alice', network.circuit(30 * SECOND), 8);
    for (let i = 0; i < 8; i++) {
      const [worker] = await network.join({ slots: 8 });
      await network.until(() => worker.assignments.length === 8, 5 * SECOND);
      await network.clock.sleep(i * SECOND);
      worker.stop(SECOND);
    }
    await network.join(...times(8));
    await network.finish(tasks, 36 * SECOND);
    assert.deepEqual(new Set(tasks.map(({ written }) => written?.attempt)), new Set([1]));
  });
});

scenario('an ephemeral worker that loses its task after a short silence keeps its certificate', async (network) => {
  const [silent, other] = await network.join({ isEphemeral: true }, { isEphemeral: true });
  const tasks = network.submit('alice', network.circuit(MINUTE), 1);
  await network.until(() => silent.assignments.length === 1, SECOND);
  silent.crash();
  await network.until(() => other.assignments.length === 1, 15 * SECOND);
  silent.start();
  tasks.push(...network.submit('alice', network.circuit(SECOND), 1));
  await network.until(() => silent.proofs === 1, 5 * SECOND);
  await network.finish(tasks, 2 * MINUTE);
});

describe('ejection', () => {
  for (const fault of ['unsatisfied_constraint', 'prover_crashed'] as const) {
    scenario(`an ejected worker proves the tasks that the only other worker fails with ${fault}`, async (network) => {
      const { healthy, decliner } = await ejectDecliner(network);
      decliner.misbehave = undefined;
      healthy.misbehave = () => fault;
      const tasks = network.submit('bob', network.circuit(SECOND, 'bob'), 5);
      await network.finish(tasks, 30 * MINUTE);
      assert.deepEqual(new Set(tasks.map(({ written }) => written?.status)), new Set(['completed']));
    });
  }

  const BROKEN: readonly [how: string, fault: Misbehaviour, delayMs: number, mutant?: string][] = [
    ['declines its tasks', 'overloaded', 15 * SECOND, ' [mutant:never-ejected]'],
    ['cannot download the circuit', 'download_failed', 15 * SECOND],
    ['calls valid inputs bad', 'unsatisfied_constraint', 15 * SECOND],
    ['crashes on every task', 'crash', 15 * SECOND],
    ['stalls after its start report', 'stall', 250 * SECOND, ' [mutant:stall-unbounded]'],
    ['stalls without a start report', 'stall_unstarted', 310 * SECOND],
  ];
  for (const [how, fault, delayMs, mutant = ''] of BROKEN) {
    scenario(`a worker that ${how} is ejected after three tasks, which others prove${mutant}`, async (network) => {
      const [broken] = await network.join(always(fault), {});
      const circuit = network.circuit(SECOND, fault === 'unsatisfied_constraint' ? 'alice' : undefined);
      const finish = trickle(network, 'alice', circuit, delayMs / 3, 2);
      await network.until(() => network.isEjected(broken), 5 * delayMs);
      await network.clock.sleep(25 * SECOND);
      assert.equal(broken.assignments.length, 3);
      assert.ok(longestMs(await finish()) <= delayMs);
      assert.equal(await network.count('ejections'), 1);
    });
  }

  scenario('an ejection doubles up to 8 minutes, and ends with a proof of the one trial task', async (network) => {
    const { decliner } = await ejectDecliner(network);
    const before = decliner.assignments.length;
    await network.until(() => decliner.assignments.length === before + 5, 20 * MINUTE);
    decliner.misbehave = undefined;
    await network.until(() => decliner.assignments.length >= before + 10, 10 * MINUTE);
    const timesMs = decliner.assignments.slice(before - 1).map(({ atMs }) => atMs);
    const gaps = timesMs.slice(1).map((atMs, i) => 10 * Math.round((atMs - (timesMs[i] as number)) / (10 * SECOND)));
    assert.deepEqual(gaps, [30, 60, 120, 240, 480, 480, 70, 0, 0, 0]);
  });

  scenario('ten older workers that are still ejected do not delay the trial task of another', async (network) => {
    const [, ...older] = await network.join({}, ...times(10, always('internal')));
    const quick = network.circuit(100);
    const eject = async (workers: readonly SimulatedWorker[]): Promise<void> => {
      for (let round = 0; !workers.every((worker) => network.isEjected(worker)); round++) {
        assert.ok(round < 5, 'a broken worker was not ejected');
        network.submit('alice', quick, workers.length + 1);
        await network.clock.sleep(200);
        for (const task of network.store.unfinished) network.store.cancel(task);
      }
    };
    await eject(older);
    await network.clock.sleep(10 * SECOND);
    const [repaired] = await network.join(always('internal'));
    await network.clock.sleep(SECOND);
    await eject([repaired]);
    repaired.misbehave = undefined;
    await network.until(() => older.every((worker) => !network.isEjected(worker)), 30 * SECOND);
    await eject(older);
    await network.until(() => !network.isEjected(repaired), 30 * SECOND);
    await network.finish(network.submit('alice', network.circuit(5 * SECOND), 2), 15 * SECOND);
    assert.equal(repaired.proofs, 1);
  });

  scenario('an ejection outlasts a restart, and ends with a release', async (network) => {
    const { decliner } = await ejectDecliner(network);
    const before = decliner.assignments.length;
    decliner.misbehave = undefined;
    decliner.restart();
    await network.clock.sleep(10 * SECOND);
    assert.deepEqual([network.isEjected(decliner), decliner.assignments.length], [true, before]);
    void network.store.workerRequests.send('release', { workerId: decliner.id });
    await network.clock.sleep(SECOND);
    assert.deepEqual([network.isEjected(decliner), decliner.assignments.length], [false, before + 4]);
  });

  scenario("shutting_down ends a session's assignments, and counts if it is repeated", async (network) => {
    const [worker] = await network.join(always('shutting_down'), {});
    const tasks = network.submit('alice', network.circuit(5 * SECOND), 10);
    for (const assignments of [1, 2, 3, 3]) {
      await network.clock.sleep(7 * SECOND);
      assert.equal(worker.assignments.length, assignments);
      worker.reconnect();
    }
    await network.until(() => network.isEjected(worker), SECOND);
    await network.finish(tasks, MINUTE);
    assert.ok(tasks.every(({ written }) => written?.attempt === 1));
  });

  scenario('leases that are lost together count once', async (network) => {
    const [worker] = await network.join({ slots: 8 }, {});
    network.submit('alice', network.circuit(MINUTE), 40);
    for (const ejections of [0, 0, 1]) {
      await network.clock.sleep(SECOND);
      worker.restart();
      await network.clock.sleep(5 * SECOND);
      assert.equal(await network.count('ejections'), ejections);
    }
  });

  scenario('leases that miss their deadlines together count once', async (network) => {
    const [worker] = await network.join({ slots: 8, ...always('stall') }, {});
    await network.finish(network.submit('alice', network.circuit(SECOND), 9), 2 * MINUTE);
    assert.deepEqual([worker.assignments.length, await network.count('ejections')], [8, 0]);
  });

  scenario('cancellations and confirmed bad inputs do not count', async (network) => {
    const [worker] = await network.join({}, {});
    const circuit = network.circuit(10 * SECOND, 'alice');
    for (let i = 0; i < 5; i++) {
      const [task] = network.submit('alice', circuit, 1);
      await network.clock.sleep(3 * SECOND);
      network.store.cancel(task as SimulatedTask);
      await network.until(() => task?.written?.status === 'cancelled', 5 * SECOND);
    }
    assert.equal(worker.assignments.length, 5);
    await network.join({});
    for (let i = 0; i < 5; i++) await network.finish(network.submit('alice', circuit, 1, 100), MINUTE);
    assert.equal(await network.count('ejections'), 0);
  });

  scenario('preemptions do not count', async (network) => {
    const workers = await network.join(...times(2, { limits: { slots: 1 } }));
    const circuit = network.circuit(10 * MINUTE);
    for (let i = 0; i < 4; i++) {
      const tasks = network.submit(`owner-${i}`, circuit, 2);
      await network.clock.sleep(5 * SECOND);
      const [task] = network.submit('bob', circuit, 1) as [SimulatedTask];
      await network.until(() => task.written?.status === 'assigned', MINUTE);
      for (const other of [...tasks, task]) network.store.cancel(other);
      await network.until(() => network.store.unfinished.size === 0, 5 * SECOND);
    }
    assert.ok(workers.some(({ assignments }) => assignments.filter(({ owner }) => owner === 'bob').length === 4));
    assert.deepEqual([await network.count('preemptions'), await network.count('ejections')], [4, 0]);
  });

  scenario('the last eligible worker is not ejected', async (network) => {
    const [last] = await network.join(
      always('overloaded'),
      { memoryBytes: KEY_BYTES },
      { invitation: 'bob', limits: { owners: ['bob'] } },
    );
    const tasks = network.submit('alice', network.circuit(SECOND), 5);
    await network.until(() => last.assignments.length >= 10, 10 * SECOND);
    last.misbehave = undefined;
    await network.finish(tasks, 15 * SECOND);
    assert.equal(await network.count('ejections'), 0);
  });

  scenario('an ejected worker gets tasks once the healthy one has stopped', async (network) => {
    const { healthy, decliner } = await ejectDecliner(network);
    const before = decliner.assignments.length;
    decliner.misbehave = undefined;
    healthy.stop(0);
    await network.until(() => decliner.assignments.length === before + 4, 3 * SECOND);
  });

  for (const owner of [undefined, 'alice']) {
    scenario(
      `14 workers that are ejected for ${owner ?? 'all owners'} neither hide two healthy ones nor fail a task`,
      async (network) => {
        const broken = await network.join(...times(14, always('internal')));
        await network.join({}, {});
        const circuit = network.circuit(100, owner);
        await network.finish(network.submit('alice', circuit, 50), 25 * SECOND);
        assert.ok(broken.filter((worker) => network.isEjected(worker)).length > 10);
        await network.finish(network.submit('alice', circuit, 20), 5 * SECOND);
      },
    );
  }

  for (const owner of [undefined, 'alice']) {
    const kind = owner === undefined ? 'built-in' : 'registered';
    scenario(`14 broken workers fail no ${kind} task while no worker has sent a proof`, async (network) => {
      await network.join(...times(14, always('internal')));
      await network.join({}, {});
      await network.finish(network.submit('alice', network.circuit(2 * MINUTE, owner), 20), 40 * MINUTE);
    });
  }

  scenario('a worker that crashes and returns under a new ID each time fails no task', async (network) => {
    await network.join({}, {});
    const tasks = network.submit('alice', network.circuit(10 * MINUTE), 4);
    for (let i = 0; i < 12; i++) {
      const [worker] = await network.join({ slots: 2 });
      await network.clock.sleep(40 * SECOND);
      worker.crash();
    }
    await network.finish(tasks, 15 * MINUTE);
  });

  scenario(
    'tasks that lost their workers three times spread over a new fleet beside a proven worker',
    async (network) => {
      const circuit = network.circuit(MINUTE);
      await network.join({});
      await network.finish(network.submit('alice', circuit, 1), 2 * MINUTE);
      const tasks = network.submit('alice', circuit, 20);
      for (let i = 0; i < 3; i++) {
        const workers = await network.join(...times(20));
        await network.clock.sleep(10 * SECOND);
        for (const worker of workers) worker.crash();
        await network.clock.sleep(40 * SECOND);
      }
      await network.join(...times(20));
      await network.finish(tasks, 70 * SECOND);
    },
  );

  scenario('ejected workers do not use up the attempts of tasks that the only healthy worker lost', async (network) => {
    const [healthy, ...broken] = await network.join({ slots: 4 }, ...times(4, always('internal')));
    const circuit = network.circuit(5 * SECOND);
    for (let i = 0; i < 10 && !broken.every((worker) => network.isEjected(worker)); i++)
      await network.finish(network.submit('alice', circuit, 12), 5 * MINUTE);
    assert.ok(broken.every((worker) => network.isEjected(worker)));
    const tasks = network.submit('alice', circuit, 4);
    await network.clock.sleep(SECOND);
    healthy.restart();
    await network.finish(tasks, 10 * MINUTE);
  });

  scenario('faults that a worker reported together count once when they are refuted', async (network) => {
    const [worker] = await network.join({ slots: 8, ...always('witness_timeout') }, {});
    await network.finish(network.submit('alice', network.circuit(SECOND, 'alice'), 8), MINUTE);
    assert.deepEqual([worker.assignments.length, await network.count('ejections')], [7, 0]);
  });

  scenario("a failed trial with an owner's circuit renews the ejection only for that owner", async (network) => {
    const { decliner, tasks } = await ejectDecliner(network);
    for (const task of tasks.slice(1)) network.store.cancel(task);
    decliner.misbehave = ({ row }) => (row.owner === 'eve' ? 'prover_crashed' : undefined);
    const before = decliner.assignments.length;
    network.submit('eve', network.circuit(MINUTE, 'eve'), 10);
    await network.until(() => decliner.assignments.length > before, MINUTE);
    await network.finish(network.submit('bob', network.circuit(SECOND), 1), 5 * SECOND);
    assert.deepEqual(
      decliner.assignments.slice(before).map(({ owner }) => owner),
      ['eve', 'bob'],
    );
  });

  scenario('after a storage outage for all workers, the whole fleet resumes and no task fails', async (network) => {
    const workers = await network.join(...times(8, always('storage_unavailable')));
    const tasks = network.submit('alice', network.circuit(30 * SECOND), 24);
    await network.clock.sleep(2 * MINUTE);
    for (const worker of workers) worker.misbehave = undefined;
    await network.finish(tasks, 3 * MINUTE);
    assert.ok(workers.every(({ proofs }) => proofs > 0));
  });

  for (const fault of ['crash', 'prover_crashed', 'witness_timeout'] as const) {
    scenario(`an owner's circuit that ends in ${fault} ejects a worker only for that owner`, async (network) => {
      const misbehave = ({ row }: SimulatedTask) => (row.owner === 'eve' ? fault : undefined);
      const [victim] = await network.join({ slots: 2, misbehave }, {});
      const circuit = network.circuit(10 * SECOND);
      const tasks = [
        ...network.submit('eve', network.circuit(5 * SECOND, 'eve'), 12),
        ...network.submit('bob', circuit, 2),
      ];
      await network.until(() => network.isEjected(victim), 2 * MINUTE);
      const before = victim.assignments.length;
      tasks.push(...network.submit('bob', circuit, 6));
      await network.clock.sleep(15 * SECOND);
      assert.deepEqual(new Set(victim.assignments.slice(before).map(({ owner }) => owner)), new Set(['bob']));
      await network.finish(tasks, 5 * MINUTE);
    });
  }

  scenario(
    "a circuit that crashes every worker is suspended, and another owner's tasks are proved",
    async (network) => {
      await network.join(
        ...times(4, { slots: 2, misbehave: ({ row }) => (row.owner === 'eve' ? 'crash' : undefined) }),
      );
      const circuit = network.circuit(SECOND, 'eve');
      network.submit('eve', circuit, 10);
      await network.finish(network.submit('bob', network.circuit(5 * SECOND), 20), 10 * MINUTE);
      await network.until(() => network.store.versions.get(circuit.digest)?.isSuspended === true, 10 * MINUTE);
    },
  );
});

describe('deadlines', () => {
  scenario('a proof may take almost a minute, however fast the worker was before', async (network) => {
    const [worker] = await network.join({});
    const circuit = network.circuit(100);
    await network.finish(network.submit('alice', circuit, 1), MINUTE);
    worker.slowdown = 590;
    await network.finish(network.submit('alice', circuit, 1), MINUTE);
  });

  scenario("two workers that are 100 times slower do not confirm each other's witness timeouts", async (network) => {
    await network.join(...times(2, { slowdown: 100 }));
    await network.finish(network.submit('alice', network.circuit(2 * SECOND, 'alice'), 1), 15 * MINUTE);
  });

  for (const proofMs of scaled([2 * SECOND], [2 * SECOND, 30 * SECOND])) {
    for (const owner of [undefined, 'alice']) {
      const kind = owner === undefined ? 'built-in' : 'registered';
      scenario(
        `a worker that is 100 times slower stays useful for ${kind} proofs of ${proofMs / SECOND} s`,
        async (network) => {
          const [slow] = await network.join({ slowdown: 100 }, {});
          trickle(network, 'alice', network.circuit(proofMs, owner), 20 * proofMs, 2);
          await network.until(() => slow.proofs === 2, 600 * proofMs);
          assert.equal(await network.count('ejections'), 0);
        },
      );
    }
  }
});

describe('confirmation', () => {
  const count = scaled(140, 4_200);
  scenario(`${count} faults that wait for a busy worker block no other task`, async (network) => {
    const [busy] = await network.join({ invitation: 'busy', limits: { slots: 1 } });
    const long = network.submit('carol', network.circuit(count * 100), 1);
    await network.until(() => busy.assignments.length === 1, SECOND);
    await network.join({});
    const circuit = network.circuit(100, 'alice');
    await network.finish(network.submit('alice', circuit, 1), SECOND);
    const bad = network.submit('alice', circuit, count, 100);
    await network.until(() => bad.every(({ row }) => row.attempt === 1), count * 50);
    await network.finish(
      [...network.submit('alice', circuit, 5), ...network.submit('bob', network.circuit(100), 5)],
      3 * SECOND,
    );
    assert.ok(bad.every(({ written }) => written?.status === 'pending'));
    await network.finish([...long, ...bad], count * 200);
  });
});

describe('small tasks beside long proofs', () => {
  /** Runs six long proofs on two slots, beside a task of 0.5 s every 13 s. Returns the long proofs' time in rounds. */
  async function compete(network: Network, proofMs: number, spec: WorkerSpec) {
    await network.join({ slots: 2, ...spec });
    const long = network.submit('alice', network.circuit(proofMs, 'alice'), 6);
    await network.clock.sleep(5 * SECOND);
    const finish = trickle(network, 'bob', network.circuit(500), 13 * SECOND);
    await network.finish(long, 10 * proofMs);
    return { rounds: longestMs(long) / proofMs, waitMs: longestMs(await finish()) };
  }

  for (const proofMs of scaled([30 * SECOND], [30 * SECOND, 10 * MINUTE])) {
    scenario(`small tasks run beside proofs of ${proofMs / SECOND} s, and preempt none`, async (network) => {
      const { rounds, waitMs } = await compete(network, proofMs, {});
      assert.equal(await network.count('preemptions'), 0);
      assert.ok(rounds < 3.3 && waitMs < 5 * SECOND, `${rounds} rounds, ${waitMs} ms`);
    });

    const LIMITED = { memory: { memoryBytes: 2 * (KEY_BYTES + PROOF_BYTES) }, '--slots': { limits: { slots: 2 } } };
    for (const [limit, spec] of Object.entries(LIMITED)) {
      scenario(
        `if ${limit} leaves no spare slot, small tasks rarely restart a proof of ${proofMs / SECOND} s`,
        async (network) => {
          const { rounds, waitMs } = await compete(network, proofMs, spec);
          const preemptions = await network.count('preemptions');
          const lost = (network.slotMs.get('preempted') ?? 0) / (2 * rounds * proofMs);
          const figures = `${preemptions} preemptions lost ${lost}; ${rounds} rounds, ${waitMs} ms`;
          // A small task can wait for a whole long proof, which includes loading the key.
          assert.ok(preemptions > 0 && preemptions <= 3 && lost < 0.1 && waitMs < 1.1 * proofMs, figures);
        },
      );
    }
  }
});

describe('workers that share a failing external prover, beside one with a built-in prover', () => {
  const external = (fault: Misbehaviour): WorkerSpec => ({ backend: 'command', ...always(fault) });

  for (const fault of ['witness_or_prover_failed', 'external_prover_failed'] as const)
    for (const invitations of ['aaa', 'abc', 'aab', 'aba', 'abb'])
      for (const position of [0, 1, 2])
        for (const badPercent of [0, 100]) {
          const outcome = badPercent === 0 ? 'is proved' : 'ends with the definite error';
          scenario(
            `a task ${outcome} after ${fault} (invitations ${invitations}, wasm at ${position})`,
            async (network) => {
              const specs = [...invitations].map((invitation, i) => ({
                invitation,
                ...(i !== position && external(fault)),
              }));
              const workers = await network.join(...specs);
              // Of equal workers, the scheduler prefers the one that registered first.
              await network.clock.sleep(SECOND);
              const tasks = network.submit('alice', network.circuit(SECOND, 'alice'), 1, badPercent);
              await network.finish(tasks, MINUTE);
              assert.ok(workers[0]?.assignments.length);
              if (badPercent > 0) assert.equal(tasks[0]?.written?.failures?.recent.at(-1)?.fault, 'input');
            },
          );
        }

  scenario("one worker's claim does not replace the crashes of built-in provers", async (network) => {
    await network.join({ invitation: 'hostile', ...always('unsatisfied_constraint') });
    await network.join(...times(2, always('prover_crashed')));
    await network.clock.sleep(SECOND);
    const [task] = network.submit('alice', network.circuit(SECOND, 'alice'), 1);
    await network.until(() => task?.written?.status === 'failed', 5 * MINUTE);
    const faults = task?.written?.failures?.recent.map(({ fault }) => fault);
    assert.deepEqual([task?.written?.errorCode, faults], ['attempts_exhausted', ['input', 'worker', 'worker']]);
  });

  scenario(
    'a worker cannot attract retries with a built-in prover, and then confirm an unknown fault',
    async (network) => {
      await network.join({ invitation: 'eve', ...external('witness_or_prover_failed') });
      await network.join(...times(10, { backend: 'command' }));
      await network.join({ invitation: 'mallory', ...always('witness_or_prover_failed') });
      await network.clock.sleep(SECOND);
      await network.finish(network.submit('alice', network.circuit(SECOND, 'alice'), 1), MINUTE);
      assert.ok(network.workers.at(-1)?.assignments.length);
    },
  );

  for (const hasOwnInvitations of [false, true])
    scenario(
      `a retry waits for the busy built-in prover among 50 ${hasOwnInvitations ? 'un' : ''}related workers`,
      async (network) => {
        const circuit = network.circuit(MINUTE, 'alice');
        await network.join({ memoryBytes: KEY_BYTES + PROOF_BYTES });
        network.submit('alice', circuit, 1);
        await network.clock.sleep(SECOND);
        const specs = times(50, external('witness_or_prover_failed'));
        await network.join(...specs.map((spec, i) => ({ ...spec, ...(hasOwnInvitations && { invitation: `${i}` }) })));
        const tasks = network.submit('alice', circuit, 1);
        await network.finish(tasks, 3 * MINUTE);
        assert.equal(tasks[0]?.written?.attempt, 2);
      },
    );
});
