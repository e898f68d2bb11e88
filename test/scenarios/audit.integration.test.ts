/** Tests the scenario infrastructure: that the audit detects violations, and that fault plans are reproducible. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { COMPONENT_NAMES, COORDINATORS } from '../support/network/components.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import {
  auditEjections,
  auditRecords,
  auditWorkers,
  type EventRecord,
  type Expectation,
  type TaskRecord,
} from './audit.ts';
import { coverageGaps } from './chaos-report.ts';
import { FAULT_CYCLE_LENGTH, planFaults } from './fault-plan.ts';
import { auditNotifications, type Received } from './notification-audit.ts';
import { makeRequests } from './task-load.ts';

const requests = makeRequests(new SeededRandom(1), 2, [2]);
const submissions = requests.map((request, i) => ({ request, taskIds: new Set([`task-${i}`]) }));
const completed = (id: string, attempt = 1): TaskRecord => ({ id, status: 'completed', attempt, error_code: null });
const event = (task_id: string, kind: string, attempt = 1): EventRecord => ({
  task_id,
  kind,
  attempt,
  code: null,
  worker_id: 'a',
});
const tasks = [completed('task-0'), completed('task-1', 2)];
const history = [
  ...['assigned', 'started', 'completed'].map((kind) => event('task-0', kind)),
  ...['assigned', 'retry_scheduled'].map((kind) => event('task-1', kind)),
  ...['assigned', 'completed'].map((kind) => event('task-1', kind, 2)),
];
const violationsWith = (overrides: {
  tasks?: TaskRecord[];
  history?: EventRecord[];
  submissions?: Expectation[];
}): string =>
  [...auditRecords(overrides.tasks ?? tasks, overrides.history ?? history, overrides.submissions ?? submissions)].join(
    '\n',
  );

describe('scenario audit', () => {
  it('the scenario audit reports nothing when every task completed once, with or without retries', () => {
    assert.equal(violationsWith({}), '');
  });

  it('the scenario audit detects a lost task', () => {
    assert.match(violationsWith({ tasks: tasks.slice(1) }), /task-0 was accepted and is lost/);
  });

  it('the scenario audit detects a request that has no task, has two tasks or shares a task with another request', () => {
    const [first, second] = submissions;
    assert.ok(first && second);
    assert.match(
      violationsWith({ submissions: [{ ...first, taskIds: new Set() }, second] }),
      /request 0 was never accepted/,
    );
    const two = { ...first, taskIds: new Set(['task-0', 'task-9']) };
    assert.match(violationsWith({ submissions: [two, second] }), /request 0 became 2 tasks/);
    assert.match(
      violationsWith({ submissions: [first, { ...second, taskIds: new Set(['task-0']) }] }),
      /two different/,
    );
  });

  it('the notification audit accepts a repeated webhook, and detects lost, repeated, reordered and forged events', () => {
    const request = (event: string, id = event, isSigned = true) => ({ event, id, isSigned });
    const events = ['a', 'b'];
    const webhook = [request('b'), request('a'), request('b')];
    const audit = (overrides: Partial<Received>): string =>
      [...auditNotifications(events, { eventSource: events, sdk: events, replay: events, webhook, ...overrides })].join(
        '\n',
      );
    assert.equal(audit({}), '');
    assert.match(audit({ eventSource: ['a'] }), /EventSource received b 0 times/);
    assert.match(audit({ sdk: ['a', 'a', 'b'] }), /stream received a 2 times/);
    assert.match(audit({ sdk: ['a', 'b', 'c'] }), /c, which did not happen/);
    assert.match(audit({ sdk: ['b', 'a'] }), /streams differ/);
    assert.match(audit({ replay: ['a'] }), /changed when it was read again/);
    assert.match(audit({ webhook: [request('a')] }), /webhook received b 0 times/);
    assert.match(audit({ webhook: [...webhook, request('a', 'other')] }), /webhook received a 2 times/);
    assert.match(audit({ webhook: [...webhook, request('a', 'a', false)] }), /invalid signature/);
  });

  it('the scenario audit detects a task that was never submitted', () => {
    assert.match(violationsWith({ tasks: [...tasks, completed('task-9')] }), /task-9 was never submitted/);
  });

  it('the scenario audit detects a duplicate completion, a missing completion and an event after completion', () => {
    assert.match(violationsWith({ history: [...history, event('task-0', 'completed')] }), /task-0 ended 2 times/);
    assert.match(violationsWith({ history: history.filter(({ kind }) => kind !== 'completed') }), /ended 0 times/);
    assert.match(
      violationsWith({ history: [...history, event('task-0', 'retry_scheduled')] }),
      /task-0 is completed, but its last event is retry_scheduled/,
    );
  });

  it('the scenario audit detects a failed task', () => {
    const failed = { id: 'task-0', status: 'failed', attempt: 1, error_code: 'attempts_exhausted' };
    assert.match(violationsWith({ tasks: [failed, ...tasks.slice(1)] }), /task-0 is failed \(attempts_exhausted\)/);
  });

  it('the scenario audit accepts an expected failure or cancellation, and detects an invalid task that completed or has another error', () => {
    const audit = (status: string, code: string | null, kinds: string[], outcome: string): string =>
      violationsWith({
        tasks: [{ id: 'task', status, attempt: 1, error_code: code }],
        history: ['assigned', ...kinds, status].map((kind) => event('task', kind)),
        submissions: [{ taskIds: new Set(['task']), outcomes: [outcome] }],
      });
    assert.equal(audit('failed', 'invalid_input', [], 'invalid_input'), '');
    assert.equal(audit('cancelled', 'task_cancelled', [], 'cancelled'), '');
    assert.equal(audit('cancelled', 'task_cancelled', ['retry_scheduled'], 'cancelled'), '');
    assert.match(audit('completed', null, [], 'invalid_input'), /is completed .* expected invalid_input/);
    assert.match(audit('failed', 'attempts_exhausted', [], 'invalid_input'), /is failed .* expected invalid_input/);
    assert.match(audit('cancelled', 'task_cancelled', [], 'completed'), /is cancelled .* expected completed/);
    assert.match(audit('cancelled', 'task_cancelled', ['completed'], 'cancelled'), /ended 2 times/);
  });

  it('the worker audit detects an honest worker that is blocked, missing or blamed, and ignores other workers', () => {
    const active = { worker_id: 'worker-1', state: 'active', unschedulable_reason: null, bad_proofs: 0 } as const;
    const hostile = { ...active, worker_id: 'hostile', state: 'quarantined', bad_proofs: 3 } as const;
    const audit = (second: Partial<Parameters<typeof auditWorkers>[0][number]>): string =>
      [...auditWorkers([active, hostile, { ...active, worker_id: 'worker-2', ...second }])].join('\n');
    assert.equal(audit({}), '');
    assert.equal(audit({ state: 'quarantined' }), 'worker-2 is quarantined');
    assert.equal(audit({ unschedulable_reason: 'ejected' }), 'worker-2 receives no tasks: ejected');
    assert.equal(audit({ bad_proofs: 1 }), 'worker-2 is blamed for 1 invalid proofs');
    assert.equal(audit({ worker_id: 'other' }), 'worker-2 is unknown');
  });

  it('the worker audit detects an ejection after fewer than three failures of that worker since its release', () => {
    const audit = (...failures: [string, number][]): string[] => [
      ...auditEjections(
        [{ workerId: 'a', sinceMs: 10, atMs: 20 }],
        failures.map(([id, ms]) => ({ worker_id: id, at: new Date(ms) })),
      ),
    ];
    assert.deepEqual(audit(['a', 11], ['a', 12], ['a', 13]), []);
    assert.deepEqual(audit(['a', 9], ['a', 11], ['b', 12], ['a', 13], ['a', 21]), [
      'a was ejected after only 2 failures',
    ]);
  });

  it('the scenario audit detects a second live lease, and a proof from a worker without the lease', () => {
    assert.match(violationsWith({ history: [event('task-0', 'assigned'), ...history] }), /task-0 had two live leases/);
    const stolen = [...history.slice(0, -1), { ...event('task-1', 'completed', 2), worker_id: 'b' }];
    assert.equal(violationsWith({ history: stolen }), 'task task-1 was completed by b, which did not hold its lease');
  });

  it('the scenario audit does not count a preempted attempt', () => {
    assert.equal(
      violationsWith({ history: [event('task-0', 'assigned'), event('task-0', 'preempted'), ...history] }),
      '',
    );
  });

  it('a chaos run is inconclusive if it injected every fault but an attack never happened, or if workers were idle', () => {
    const workloads = new Map([['hostile worker', { counts: { stalls: 0, rejections: 1 }, remarks: { releases: 0 } }]]);
    const gaps = (faults: number, inFlight: number, hasOverlapped = true): string[] => {
      const injections = planFaults(new SeededRandom(1), faults).map((fault) => ({
        fault,
        inFlight,
        hasOverlapped,
        recoveryMs: 0,
      }));
      return coverageGaps({ injections, workloads });
    };
    assert.deepEqual(gaps(FAULT_CYCLE_LENGTH, 1), ['hostile worker: 0 stalls']);
    assert.equal(gaps(FAULT_CYCLE_LENGTH, 1, false)[0], 'no fault overlapped another');
    assert.deepEqual(gaps(3, 1), []);
    assert.deepEqual(gaps(3, 0), ['only 0 of 3 faults had proofs in flight']);
  });

  it('the scenario audit detects an attempt count that disagrees with the event history', () => {
    assert.match(
      violationsWith({ tasks: [completed('task-0', 2), ...tasks.slice(1)] }),
      /counts 2 attempts, but its event history has 1/,
    );
    assert.match(
      violationsWith({ history: [...history, event('task-1', 'retry_scheduled')] }),
      /sent back to the queue 2 times/,
    );
  });
});

describe('fault plan', () => {
  const plan = planFaults(new SeededRandom(7), 60);

  it('planFaults returns the same plan for the same seed, and a different plan for a different seed', () => {
    assert.deepEqual(planFaults(new SeededRandom(7), 60), plan);
    assert.notDeepEqual(planFaults(new SeededRandom(8), 60), plan);
  });

  it('every cycle of a long plan has each fault, two failovers, and both single and overlapping faults', () => {
    const expected = [
      'failover postgres',
      'failover postgres',
      ...['kill', 'pause', 'restart'].flatMap((kind) => COMPONENT_NAMES.map((component) => `${kind} ${component}`)),
      ...COORDINATORS.map((component) => `partition ${component}`),
    ].sort();
    const long = planFaults(new SeededRandom(7), 10 * FAULT_CYCLE_LENGTH);
    while (long.length > 0) {
      const cycle = long.splice(0, FAULT_CYCLE_LENGTH);
      assert.deepEqual(cycle.map(({ kind, component }) => `${kind} ${component}`).sort(), expected);
      assert.ok(cycle.some(({ overlaps }) => overlaps));
      assert.ok(cycle.some(({ overlaps }, i) => !overlaps && cycle[i + 1]?.overlaps === false));
    }
  });

  it('some planned faults overlap the preceding fault, and the two always affect different components', () => {
    const pairs = plan.flatMap((fault, i) => (fault.overlaps ? [[plan[i - 1], fault] as const] : []));
    assert.ok(pairs.length > 0);
    for (const [before, fault] of pairs) assert.ok(before && before.component !== fault.component && !before.overlaps);
  });
});
