/** Stops PostgreSQL for one minute under load. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { COORDINATORS } from '../support/network/components.ts';
import type { Network } from '../support/network/network.ts';
import { DEPTH, withNetwork } from '../support/network/network.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { auditScenario } from './audit.ts';
import {
  acceptedProofs,
  holdProofs,
  type ProbeResult,
  releaseProofs,
  submitOnce,
  until,
  workersWarm,
} from './probes.ts';
import { makeRequests, TaskLoad } from './task-load.ts';

const OUTAGE_MS = 60_000;
const TASKS = 24;
const SUBMIT_INTERVAL_MS = 250;

describe('database outage', () => {
  it('submissions get 503 during a database outage, and proofs that the leader accepts meanwhile are stored afterwards', async (t) => {
    const report = (line: string): void => t.diagnostic(line);
    const observed = await withNetwork({ report }, (network) => runOutage(network, report));
    assert.deepEqual(
      observed.responses.filter(({ status, retryAfter }) => status !== 503 || retryAfter === null),
      [],
      'every submission during the outage must get 503 with Retry-After',
    );
    assert.ok(observed.responses.length > 0, 'no submission was attempted during the outage');
    const longestMs = Math.round(Math.max(...observed.responses.map(({ elapsedMs }) => elapsedMs)));
    assert.ok(observed.outboxMax > 0, 'the outbox stayed empty during the outage');
    assert.deepEqual(observed.audit.violations, []);
    assert.equal(observed.audit.verified, TASKS);
    assert.deepEqual(observed.states.violations, []);
    assert.deepEqual(observed.loggedErrors, []);
    report(
      `${OUTAGE_MS / 1_000} s outage: ${observed.responses.length} submissions rejected, the slowest after ${longestMs} ms`,
    );
    report(
      `${observed.provedMeanwhile.length} proofs accepted during the outage were written ${observed.servedAfterMs} ms after it`,
    );
    report(`${observed.audit.completed} tasks completed, ${observed.audit.verified} proofs verified`);
  });
});

async function runOutage(network: Network, report: (line: string) => void) {
  const random = new SeededRandom(1);
  const requests = makeRequests(random, TASKS, [DEPTH]);
  const load = new TaskLoad({
    requests,
    random,
    url: network.gatewayUrl,
    signal: AbortSignal.timeout(OUTAGE_MS + 300_000),
  });
  const submitting = load.run();
  submitting.catch(() => {});
  load.releaseUpTo(TASKS / 4);
  await workersWarm(network);
  load.releaseUpTo(TASKS / 2);
  await holdProofs(network);
  await network.component('postgres').stop();
  const stoppedAt = Date.now();
  load.releaseUpTo(TASKS);
  releaseProofs(network);
  report('PostgreSQL is stopped');
  const { responses, outboxMax } = await submitDuringOutage(network, OUTAGE_MS);
  const provedMeanwhile = acceptedProofs(network, stoppedAt);
  assert.ok(provedMeanwhile.length > 0, 'no proof was accepted during the outage');
  await network.component('postgres').start();
  const backMs = performance.now();
  const written = `SELECT id FROM tasks WHERE id = ANY($1::uuid[]) AND status = 'completed'`;
  await until('the proofs accepted during the outage are in the database', async () => {
    const rows = await network.query(written, [provedMeanwhile]).catch(() => []);
    return rows.length === provedMeanwhile.length;
  });
  const servedAfterMs = Math.round(performance.now() - backMs);
  await submitting;
  await until('all tasks have finished', async () => (await network.unfinishedTasks()) === 0);
  const audit = await auditScenario(network, load.submissions);
  return { responses, outboxMax, provedMeanwhile, servedAfterMs, audit };
}

async function submitDuringOutage(
  network: Network,
  forMs: number,
): Promise<{ responses: ProbeResult[]; outboxMax: number }> {
  const deadlineMs = performance.now() + forMs;
  const responses: ProbeResult[] = [];
  let outboxMax = 0;
  while (performance.now() < deadlineMs) {
    responses.push(await submitOnce(network));
    const healths = await Promise.all(COORDINATORS.map((name) => network.healthOf(name)));
    outboxMax = Math.max(outboxMax, ...healths.map((health) => health?.outbox ?? 0));
    await sleep(SUBMIT_INTERVAL_MS);
  }
  return { responses, outboxMax };
}
