/** Property tests of the state machine over random command sequences. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  applyEntry,
  type CoordinatorState,
  createState,
  decodeState,
  encodeCommand,
  encodeState,
  leasedTasks,
  loadOf,
  STATE_VERSION,
  type StateEvent,
  tasksOf,
} from '../../src/coordinator/state/index.ts';
import { fc } from '../support/fast-check.ts';
import { scaled } from '../support/scale.ts';
import { commandOf, type Step, stepArbitrary } from './commands-arbitrary.ts';
import { checkInvariants } from './state-invariants.ts';

/** fast-check options. Shrinking is disabled because it takes minutes; use the printed seed to reproduce a failure. */
const RUNS = { numRuns: scaled(30, 120), endOnFailure: true };
const steps = fc.array(stepArbitrary, { minLength: 20, maxLength: 220, size: 'max' });
const TERMINAL = ['completed', 'failed', 'cancelled'];

interface Run {
  readonly state: CoordinatorState;
  readonly entries: readonly Uint8Array[];
}

/** Applies the steps. A few of them raise the state version instead, so that a run covers the first and the latest rules. */
function play(list: readonly Step[], see?: (state: CoordinatorState, events: StateEvent[], kind: string) => void): Run {
  const state = createState();
  const entries: Uint8Array[] = [];
  list.forEach((step, i) => {
    const isUpgrade = step.action === 15 && step.pick < 4;
    const command = isUpgrade ? ({ kind: 'version_raised', to: STATE_VERSION } as const) : commandOf(state, step);
    const entry = encodeCommand(command, step.nowMs);
    entries.push(entry);
    const events = applyEntry(state, entry, i + 1);
    see?.(state, events, command.kind);
  });
  return { state, entries };
}

test("the state machine's invariants hold after every log entry", () => {
  let live = 0;
  let completions = 0;
  let quarantines = 0;
  let shared = 0;
  let spares = 0;
  let returns = 0;
  let expiries = 0;
  fc.assert(
    fc.property(steps, (list) => {
      play(list, (state, events) => {
        checkInvariants(state);
        live = Math.max(live, leasedTasks(state).length);
        for (const id of state.leases.keys()) if (loadOf(state, id) < tasksOf(state, id).length) shared += 1;
        for (const { id, slots } of state.workers.values()) if (loadOf(state, id) > slots) spares += 1;
        returns += events.filter((event) => event.kind === 'lease_ended' && event.code === 'shutting_down').length;
        expiries += events.filter((event) => event.kind === 'failed' && event.code === 'deadline_exceeded').length;
        completions += events.filter((event) => event.kind === 'completed').length;
        quarantines += events.filter((event) => event.kind === 'worker_changed' && event.to === 'quarantined').length;
      });
    }),
    { ...RUNS, numRuns: 120 },
  );
  // Check that the generated sequences cover concurrent leases, completions, quarantines and chunks.
  assert.ok(live >= 4 && completions > 120 && quarantines > 20, `${live} ${completions} ${quarantines}`);
  assert.ok(expiries > 10, `${expiries} tasks expired`);
  assert.ok(shared > 500, `${shared} times a worker held a chunk`);
  assert.ok(
    spares > 100 && returns > 10,
    `${spares} times a spare slot was in use, and ${returns} tasks were returned`,
  );
});

test('applying the same log entries to two state machines produces byte-identical states and equal events', () => {
  fc.assert(
    fc.property(steps, (list) => {
      const seen: StateEvent[] = [];
      const { state, entries } = play(list, (_, events) => seen.push(...events));
      const other = createState();
      const events = entries.flatMap((entry, i) => applyEntry(other, entry, i + 1));
      assert.deepEqual(encodeState(other), encodeState(state));
      assert.deepEqual(events, seen);
    }),
    RUNS,
  );
});

test('restoring a snapshot and applying the later log entries gives the same state as applying the whole log', () => {
  fc.assert(
    fc.property(steps, fc.nat(219), (list, cut) => {
      const { state, entries } = play(list);
      const first = createState();
      const at = Math.min(cut, entries.length);
      entries.slice(0, at).forEach((entry, i) => {
        applyEntry(first, entry, i + 1);
      });
      const second = decodeState(encodeState(first));
      checkInvariants(second);
      entries.slice(at).forEach((entry, i) => {
        applyEntry(second, entry, at + i + 1);
      });
      assert.deepEqual(encodeState(second), encodeState(state));
    }),
    RUNS,
  );
});

test('a terminal task never changes or completes again while it is in the state', () => {
  fc.assert(
    fc.property(steps, (list) => {
      const ended = new Map<string, string>();
      play(list, (state, events) => {
        for (const [id, frozen] of ended) {
          const task = state.tasks.get(id);
          if (task === undefined) ended.delete(id);
          else assert.equal(JSON.stringify(task), frozen);
        }
        for (const event of events) {
          if (event.kind === 'completed') assert.ok(!ended.has(event.lease.taskId));
        }
        for (const [id, task] of state.tasks) if (TERMINAL.includes(task.phase)) ended.set(id, JSON.stringify(task));
      });
    }),
    RUNS,
  );
});

test("a stale or rejected command changes only the state's time and index", () => {
  fc.assert(
    fc.property(steps, (list) => {
      const strip = (state: CoordinatorState) => {
        const json = JSON.parse(new TextDecoder().decode(encodeState(state))) as Record<string, unknown>;
        return JSON.stringify({ ...json, index: 0, nowMs: 0 });
      };
      let before = strip(createState());
      play(list, (state, events, command) => {
        const now = strip(state);
        const kinds = events.map(({ kind }) => kind);
        // In a command for several tasks, a stale one does not affect the others.
        const isPartial =
          ['task_completed', 'chunk_expired', 'tasks_expired'].includes(command) &&
          kinds.some((kind) => kind !== 'stale');
        if (kinds.includes('rejected') || (kinds.includes('stale') && !isPartial)) assert.equal(now, before);
        before = now;
      });
    }),
    RUNS,
  );
});

test('the state machine throws upgrade_needed for a malformed log entry and changes nothing [mutant:unknown-command-ignored]', () => {
  const state = createState();
  const feed = (bytes: Uint8Array) => {
    assert.throws(() => applyEntry(state, bytes, 1), { code: 'upgrade_needed' });
    assert.deepEqual(state, createState());
  };
  feed(Buffer.from(JSON.stringify({ v: 2, nowMs: 9, kind: 'projected', upto: 1 })));
  fc.assert(fc.property(fc.uint8Array({ minLength: 1, maxLength: 200 }), feed), RUNS);
  const objects = fc.object({ maxDepth: 2 });
  fc.assert(
    fc.property(objects, fc.constantFrom('chunk_assigned', 'projected', 'worker_added', 'toString'), (fields, kind) =>
      feed(new TextEncoder().encode(JSON.stringify({ v: 1, nowMs: 1, kind, ...fields }))),
    ),
    RUNS,
  );
});
