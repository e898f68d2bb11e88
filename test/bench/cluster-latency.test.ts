/** Tests the generator, the search and the report of `bench cluster --rate` and `--p95`, in virtual time. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Backlogs } from '../../bench/cluster/backlogs.ts';
import { planOf } from '../../bench/cluster/latency.ts';
import { latencyFindings, type Measured } from '../../bench/cluster/latency-report.ts';
import {
  type Ending,
  meets,
  type Plan,
  runAtRate,
  type Summary,
  summaryOf,
  UNFINISHED_MAX,
  type World,
} from '../../bench/cluster/open-loop.ts';
import { bracketOf, nextRate, SEARCH_STEPS } from '../../bench/cluster/rate-search.ts';
import { registeredSubject } from '../../bench/cluster/workloads.ts';
import { createClient } from '../../src/client/index.ts';
import { VirtualClock } from '../coordinator/simulation/clock.ts';
import { virtualWorld } from './virtual-world.ts';

const SERVICE_MS = 20;
const CAPACITY = 1_000 / SERVICE_MS;
const TIMINGS = { queue: 1, download: 0, load: 0, witness: 2, proof: 9, verification: 3, other: 1, total: 16 };

/** Runs a plan on one server. `change` returns what is different about the world. */
function run(plan: Pick<Plan, 'rate'> & Partial<Plan>, change?: (world: World, clock: VirtualClock) => Partial<World>) {
  const clock = new VirtualClock();
  let freeMs = 0;
  const world = virtualWorld(clock, async () => {
    freeMs = Math.max(freeMs, clock.nowMs) + SERVICE_MS;
    await clock.sleep(freeMs - clock.nowMs);
    return { kind: 'proved', timings: TIMINGS };
  });
  const whole = { tasks: Math.ceil(20 * plan.rate), patienceMs: 60_000, ...plan };
  return clock.run(async () => summaryOf(await runAtRate(whole, { ...world, ...change?.(world, clock) }), CAPACITY));
}

const findingsOf = (runs: readonly Summary[], rest: Partial<Measured> = {}) => {
  const rates = runs.map(({ rate }) => rate);
  const fixed = { targetMs: undefined, idleMs: SERVICE_MS, capacity: CAPACITY, workers: 2, params: {} };
  return latencyFindings({ runs, rates, ...fixed, ...rest });
};

const STALL = { fromMs: 5_000, toMs: 7_000 };
const isStalled = (ms: number): boolean => STALL.fromMs <= ms && ms < STALL.toMs;

function assertStallCounts({ arrivals }: Summary): void {
  const due = arrivals.filter(({ plannedMs }) => isStalled(plannedMs));
  assert.ok(due.length > 25, `${due.length}`);
  for (const { plannedMs, latencyMs } of due) assert.ok(plannedMs + latencyMs > STALL.toMs && latencyMs < 3_000);
}

it('each task that is due during a stall of the gateway starts on time, and counts its wait until the end', async () => {
  const summary = await run({ rate: 20 }, (world, clock) => ({
    async prove(signal) {
      if (isStalled(clock.nowMs)) await clock.sleep(STALL.toMs - clock.nowMs);
      return await world.prove(signal);
    },
  }));
  assertStallCounts(summary);
  assert.ok(summary.arrivals.every(({ lateMs }) => lateMs <= 1));
  assert.ok(Number(summary.percentiles.p95_ms?.value) > 1_000);
  assert.deepEqual([summary.queueGrew, findingsOf([summary]).warnings], [false, []]);
});

it('a stall of the generator counts in the latencies too, and the report says that it fell behind', async () => {
  const summary = await run({ rate: 20 }, (world, clock) => ({
    sleep: (ms, signal) => world.sleep(isStalled(clock.nowMs + ms) ? STALL.toMs - clock.nowMs : ms, signal),
  }));
  assertStallCounts(summary);
  assert.match(`${findingsOf([summary]).warnings}`, /generator fell behind at 20 tasks/);
});

it('the gaps between arrivals are exponential, also at a fraction of a task per second', async () => {
  const { arrivals } = await run({ rate: 0.5, tasks: 2_000 });
  const gapsMs = arrivals.slice(1).map(({ plannedMs }, i) => plannedMs - Number(arrivals[i]?.plannedMs));
  for (const ms of [500, 2_000, 6_000]) {
    const share = gapsMs.filter((gapMs) => gapMs > ms).length / gapsMs.length;
    assert.ok(Math.abs(share - Math.exp(-ms / 2_000)) < 0.03, `${ms}: ${share}`);
  }
});

it('a run of the default length tells a rate above capacity from one below it', async () => {
  const runs = [await run({ rate: 0.85 * CAPACITY }), await run({ rate: 1.1 * CAPACITY })];
  const [below, above] = findingsOf(runs).answers.map(({ figure }) => figure);
  assert.match(`${below}`, /^p50 .*, p95 .*, p99 .* of 850 tasks$/);
  assert.match(`${above}`, /the queue grew/);
});

it("a rate above that of a backlog meets no target, also in a run that is too short to show the queue's growth", async () => {
  const summary = await run({ rate: 1.02 * CAPACITY, tasks: 20 });
  assert.deepEqual([summary.queueGrew, meets(summary, 60_000)], [false, false]);
  assert.equal(findingsOf([summary]).results[0]?.rows[0]?.figures.overloaded, 1);
});

it('a rate whose tasks are refused fails the benchmark, and gives no estimate of workers', async () => {
  const refused = await run({ rate: 20 }, () => ({ prove: async () => ({ kind: 'refused', code: 'the_code' }) }));
  const { results, failures } = findingsOf([await run({ rate: 10 }), refused], { targetMs: 1_000 });
  assert.deepEqual(results[2]?.rows.at(-1), { name: '20 tasks/s', figures: {} });
  assert.match(`${failures}`, /20 tasks\/s.*the_code/);
});

it('a task without a proof is slower than every other, and its rate meets no target', async () => {
  for (const kind of ['refused', 'failed'] as const) {
    let tasks = 0;
    const summary = await run({ rate: 10 }, (world) => ({
      prove: async (signal) => (++tasks % 25 === 0 ? { kind, code: 'the_code' } : world.prove(signal)),
    }));
    const { results, answers } = findingsOf([summary]);
    const figures = results[0]?.rows[0]?.figures ?? {};
    assert.deepEqual([figures.tasks, figures[kind], figures.p99_ms], [200, 8, undefined]);
    assert.deepEqual([Number(figures.p95_ms) < 1_000, meets(summary, 1_000)], [true, false]);
    assert.match(`${answers[0]?.figure}`, new RegExp(`8 ${kind} \\(the_code\\)`));
  }
});

it('a run far above capacity stops early, and does not wait for its backlog', async () => {
  const { stoppedBy, queueGrew, counts, percentiles } = await run({ rate: 1_000, patienceMs: 1_000 });
  assert.deepEqual([stoppedBy, queueGrew, percentiles.p50_ms], ['backlog', true, undefined]);
  assert.equal(counts.unfinished, UNFINISHED_MAX - CAPACITY);
});

it('a run stops early only if it must miss its target', async () => {
  const p95Ms = Number((await run({ rate: 40 })).percentiles.p95_ms?.value);
  assert.ok(meets(await run({ rate: 40, targetMs: p95Ms + 0.1 }), p95Ms + 0.1));
  const missed = await run({ rate: 40, targetMs: p95Ms / 2 });
  assert.deepEqual([missed.stoppedBy, meets(missed, p95Ms / 2)], ['target', false]);
});

it('an interrupted run starts no more tasks', async () => {
  const abort = new AbortController();
  let tasks = 0;
  const running = run({ rate: 10 }, (world) => ({
    signal: abort.signal,
    prove(signal) {
      if (++tasks === 5) abort.abort();
      return world.prove(signal);
    },
  }));
  await assert.rejects(running, { name: 'AbortError' });
  assert.equal(tasks, 5);
});

it('the stages add up to the mean latency', async () => {
  const summary = await run({ rate: 10 });
  const stages = findingsOf([summary]).results[1]?.rows[0]?.figures ?? {};
  const totalMs = Object.values(stages).reduce((sum: number, ms = 0) => sum + ms, 0);
  const meanMs = summary.arrivals.reduce((sum, { latencyMs }) => sum + latencyMs, 0) / 200;
  assert.deepEqual([stages.proof_ms, totalMs.toFixed(1)], [9, meanMs.toFixed(1)]);
});

async function search(targetMs: number): Promise<Summary[]> {
  const runs: Summary[] = [];
  while (runs.length < SEARCH_STEPS) {
    const rate = nextRate(runs, targetMs, CAPACITY);
    if (rate === undefined) break;
    const plan = planOf(rate, { rate: undefined, p95: targetMs, seconds: undefined }, SERVICE_MS);
    runs.push(await run({ ...plan, targetMs }));
  }
  return runs.sort((a, b) => a.rate - b.rate);
}

it('the search finds the rate of a target, and labels a number of workers beyond the measured ones as an estimate', async () => {
  // The p95 of an M/D/1 queue is four service times at a load of 0.62.
  const runs = await search(4 * SERVICE_MS);
  const rate = Number(bracketOf(runs, 4 * SERVICE_MS).met?.rate);
  assert.ok(Math.abs(rate / (0.62 * CAPACITY) - 1) < 0.15, `${rate}`);
  const { answers, results, failures } = findingsOf(runs, { targetMs: 4 * SERVICE_MS, rates: [1, 3.2 * rate] });
  assert.deepEqual(
    results[2]?.rows.map(({ figures }) => figures),
    [{ rate_per_s: rate, workers: 2 }, { workers: 2 }, { estimated_workers: 7 }],
  );
  assert.deepEqual([/estimated/.test(`${answers[1]?.figure}`), failures], [false, undefined]);
  assert.match(`${answers[2]?.figure}`, /estimated 7/);
});

it('a generous target gives no rate above capacity, and an impossible one fails', async () => {
  const rate = Number(bracketOf(await search(60_000), 60_000).met?.rate);
  assert.ok(0.85 * CAPACITY < rate && rate < CAPACITY, `${rate}`);
  assert.match(`${findingsOf([], { targetMs: 10 }).failures}`, /no rate met a p95 of 10 ms: a task takes 20 ms/);
});

/** Starts tasks at once through the SDK, on a gateway that `respond` stands for. */
async function arrive(tasks: number, respond: (url: URL, init: RequestInit) => Promise<Response>): Promise<Ending[]> {
  const fetch = (url: unknown, init: RequestInit = {}) => respond(url as URL, init);
  const client = createClient({ url: 'https://gateway.test', fetch });
  const { signal } = new AbortController();
  await using backlogs = new Backlogs(client, {} as never, signal);
  const [workload] = registeredSubject(client, 'c', { items: [{ input: {} }], name: 'input', digest: '' }).workloads;
  return await Promise.all(Array.from({ length: tasks }, () => backlogs.arrive(workload, signal)));
}

const PROVED = { task_id: 't', status: 'completed', circuit_id: 'c', attempt: 1, created_at: '' };

it("the SDK's limit on requests in progress delays no arrival, and each asks for a new proof", async () => {
  const clock = new VirtualClock();
  const sent = new Set<string>();
  const endings = await clock.run(() =>
    arrive(300, async (url, { body }) => {
      sent.add(`at ${clock.nowMs}, fresh ${JSON.parse(String(body)).fresh}, waits ${url.searchParams.has('wait')}`);
      await clock.sleep(2_000);
      return Response.json(PROVED, { status: 202 });
    }),
  );
  assert.deepEqual([...sent], ['at 0, fresh true, waits true']);
  assert.ok(endings.every(({ kind }) => kind === 'proved'));
});

it('a refused submission is not repeated', async () => {
  for (const [code, status] of Object.entries({ rate_limited: 429, backlog_full: 429, overloaded: 503 })) {
    let requests = 0;
    const endings = await arrive(1, async () => {
      requests += 1;
      return Response.json({ success: false, code, error: 'refused' }, { status });
    });
    assert.deepEqual([endings, requests], [[{ kind: 'refused', code }], 1]);
  }
});

it('a task that the gateway deduplicated fails the run', async () => {
  await assert.rejects(
    arrive(1, async () => Response.json(PROVED)),
    { code: 'bench_failed' },
  );
});

it('a task that the clean-up cannot cancel is reported', async () => {
  const respond = async ({ pathname }: URL) =>
    pathname.endsWith('/prove')
      ? Response.json({ ...PROVED, status: 'pending' }, { status: 202 })
      : Response.json({ success: false, code: 'forbidden', error: 'no' }, { status: 403 });
  await assert.rejects(arrive(1, respond), /could not cancel 1 task/);
});

it('a task whose response was lost counts as failed, and the clean-up finds and cancels it', async () => {
  const submissions: string[] = [];
  let isCancelled = false;
  const endings = await arrive(1, async ({ pathname }, { headers, body }) => {
    if (pathname.endsWith('/prove')) submissions.push(`${new Headers(headers).get('idempotency-key')} ${body}`);
    if (submissions.length === 1) throw new TypeError('fetch failed');
    isCancelled ||= pathname.endsWith('/t/cancel');
    return Response.json({ ...PROVED, status: isCancelled ? 'cancelled' : 'pending' });
  });
  assert.deepEqual([endings[0]?.kind, isCancelled, submissions.length], ['failed', true, 2]);
  assert.equal(submissions[0], submissions[1]);
});
