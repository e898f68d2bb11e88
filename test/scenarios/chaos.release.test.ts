/**
 * A short chaos run that fails the database over twice, kills, pauses and restarts each component once, and partitions each
 * coordinator once. Use `npm run chaos` for longer runs.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { after, describe, it } from 'node:test';
import { SEED } from '../support/scale.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { type ChaosResult, runChaos } from './chaos.ts';
import { coverageGaps, reportLines } from './chaos-report.ts';
import { FAULT_CYCLE_LENGTH } from './fault-plan.ts';

const FAULTS = FAULT_CYCLE_LENGTH;
const TASKS = 3 * FAULTS;
const TIMEOUT_MS = 15 * 60_000;
const WITHOUT_PROC = existsSync('/proc/self/stat') ? false : 'needs /proc to find the processes of PostgreSQL';

describe('network with killed, paused, restarted and partitioned components', { skip: WITHOUT_PROC }, () => {
  after(() => closeSnarkjs());

  it('no acknowledged result changes or disappears, and every task has its due outcome, despite faults and hostile participants', async (t) => {
    const interrupt = new AbortController();
    for (const name of ['SIGINT', 'SIGTERM'] as const) process.once(name, () => interrupt.abort(new Error(name)));
    const report = (line: string): void => t.diagnostic(line);
    const size = { seed: SEED, tasks: TASKS, faults: FAULTS };
    const result: ChaosResult = await runChaos({ ...size, report, timeoutMs: TIMEOUT_MS, signal: interrupt.signal });
    for (const line of reportLines(result)) t.diagnostic(line);
    assert.deepEqual(result.audit.violations, []);
    assert.deepEqual(result.loggedErrors, []);
    assert.deepEqual(coverageGaps(result), []);
    const { completed, failed, cancelled, verified } = result.audit;
    assert.ok(completed > TASKS);
    assert.equal(completed + failed + cancelled, result.tasks);
    assert.equal(verified, completed);
    assert.equal(result.injections.length, FAULTS);
    assert.ok(result.statesCompared > 0, 'no state was compared');
  });
});
