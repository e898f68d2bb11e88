/** Tests that a leader, which applies some commands as it proposed them, gets the same state as a follower. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger as logger } from '../../src/common/logging/index.ts';
import { Replica } from '../../src/coordinator/replica.ts';
import { applyEntry, createState, STATE_VERSION, type StateEvent } from '../../src/coordinator/state/index.ts';
import type { StateMachine } from '../../src/raft/index.ts';
import { fc } from '../support/fast-check.ts';
import { commandOf, stepArbitrary } from './commands-arbitrary.ts';

test('a leader and a follower have the same events and state after every entry', async () => {
  const seen = new Set<StateEvent['kind']>();
  const steps = fc.array(stepArbitrary, { minLength: 150, maxLength: 200, size: 'max' });
  const property = fc.asyncProperty(steps, async (list) => {
    const follower = createState();
    let machine: StateMachine<readonly StateEvent[]> | undefined;
    let nowMs = 0;
    const log = {
      start: (started: typeof machine) => {
        machine = started;
      },
      propose: async (data: Uint8Array) => {
        const index = follower.index + 1;
        const result = machine?.apply({ index, term: 1, data });
        assert.deepEqual(result, applyEntry(follower, data, index));
        return { index, result };
      },
    };
    const leader = new Replica({ log: log as never, now: () => nowMs, logger });
    await leader.start();
    await leader.propose({ kind: 'version_raised', to: STATE_VERSION });
    for (const step of list) {
      nowMs = step.nowMs;
      const { events } = await leader.propose(commandOf(leader.state, step));
      for (const { kind } of events) seen.add(kind);
      assert.deepEqual(leader.state, follower);
    }
  });
  await fc.assert(property, { numRuns: 10, endOnFailure: true });
  assert.ok(seen.has('assigned') && seen.has('completed'));
});
