/** Tests the scenario infrastructure: that the audit detects violations, and that fault plans are reproducible. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { COMPONENT_NAMES, COORDINATORS } from '../support/network/components.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { auditRecords, type EventRecord, type TaskRecord } from './audit.ts';
import { FAULT_CYCLE_LENGTH, FAULT_KINDS, planFaults } from './fault-plan.ts';
import { auditNotifications, type Received } from './notification-audit.ts';
import { makeRequests } from './task-load.ts';

const requests = makeRequests(new SeededRandom(1), 2, [2]);
const submissions = requests.map((request, i) => ({ request, taskIds: new Set([`task-${i}`]) }));
const completed = (id: string, attempt = 1): TaskRecord => ({ id, status: 'completed', attempt, error_code: null });
const event = (task_id: string, kind: string, attempt = 1): EventRecord => ({ task_id, kind, attempt, code: null });
const tasks = [completed('task-0'), completed('task-1', 2)];
const history = [
  ...['assigned', 'started', 'completed'].map((kind) => event('task-0', kind)),
  ...['assigned', 'retry_scheduled'].map((kind) => event('task-1', kind)),
  ...['assigned', 'completed'].map((kind) => event('task-1', kind, 2)),
];
const violationsWith = (overrides: {
  tasks?: TaskRecord[];
  history?: EventRecord[];
  submissions?: typeof submissions;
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
      [...auditNotifications(events, { eventSource: events, sdk: events, webhook, ...overrides })].join('\n');
    assert.equal(audit({}), '');
    assert.match(audit({ eventSource: ['a'] }), /EventSource received b 0 times/);
    assert.match(audit({ sdk: ['a', 'a', 'b'] }), /stream received a 2 times/);
    assert.match(audit({ sdk: ['a', 'b', 'c'] }), /c, which did not happen/);
    assert.match(audit({ sdk: ['b', 'a'] }), /streams differ/);
    assert.match(audit({ webhook: [request('a')] }), /webhook received b 0 times/);
    assert.match(audit({ webhook: [...webhook, request('a', 'other')] }), /webhook received a 2 times/);
    assert.match(audit({ webhook: [...webhook, request('a', 'a', false)] }), /invalid signature/);
  });

  it('the scenario audit detects a task that was never submitted', () => {
    assert.match(violationsWith({ tasks: [...tasks, completed('task-9')] }), /task-9 was never submitted/);
  });

  it('the scenario audit detects a duplicate completion, a missing completion and an event after completion', () => {
    assert.match(
      violationsWith({ history: [...history, event('task-0', 'completed')] }),
      /task-0 was completed 2 times/,
    );
    assert.match(violationsWith({ history: history.filter(({ kind }) => kind !== 'completed') }), /completed 0 times/);
    assert.match(
      violationsWith({ history: [...history, event('task-0', 'retry_scheduled')] }),
      /last event of task task-0 is not a completion/,
    );
  });

  it('the scenario audit detects a failed task', () => {
    const failed = { id: 'task-0', status: 'failed', attempt: 1, error_code: 'attempts_exhausted' };
    assert.match(violationsWith({ tasks: [failed, ...tasks.slice(1)] }), /task-0 is failed \(attempts_exhausted\)/);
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

  it('the first half of a fault plan cycles through the fault kinds and components in order, but the second half does not', () => {
    const turn = FAULT_KINDS.flatMap((kind) =>
      (kind === 'partition' ? COORDINATORS : COMPONENT_NAMES).map((component) => `${kind} ${component}`),
    );
    assert.equal(turn.length, FAULT_CYCLE_LENGTH);
    const names = plan.map(({ kind, component }) => `${kind} ${component}`);
    assert.deepEqual(names.slice(0, 30), [...turn, ...turn].slice(0, 30));
    assert.notDeepEqual(names.slice(30, 54), [...turn, ...turn].slice(6, 30));
  });

  it('some planned faults overlap the preceding fault, and the two always affect different components', () => {
    const pairs = plan.flatMap((fault, i) => (fault.overlaps ? [[plan[i - 1], fault] as const] : []));
    assert.ok(pairs.length > 0);
    for (const [before, fault] of pairs) assert.ok(before && before.component !== fault.component && !before.overlaps);
  });
});
