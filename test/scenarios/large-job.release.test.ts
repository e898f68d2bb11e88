/**
 * One job with simulated proving and default settings, while each kind of process is killed in turn. ZKRAFT_JOB_ROWS and
 * ZKRAFT_JOB_KILLS set its size. The kills are spread over the first half of the rows, so that the second half shows
 * whether the memory of a process grows. That is reported and not asserted, because a short run only warms up.
 */
import assert from 'node:assert/strict';
import { appendFileSync, createReadStream, statSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { parentOf, usageOf, usageWithChildren } from '../../bench/cluster/usage.ts';
import { checkResults, prepareJob } from '../../bench/internal/cluster/simulated-job.ts';
import { MAIN } from '../support/cli.ts';
import { COORDINATORS, type ComponentName } from '../support/network/components.ts';
import { type Network, withNetwork } from '../support/network/network.ts';
import { scaled } from '../support/scale.ts';

const ROWS = Number(process.env.ZKRAFT_JOB_ROWS ?? scaled(15_000, 40_000));
const KILLS = Number(process.env.ZKRAFT_JOB_KILLS ?? scaled(5, 10));
/** One host has a process of its own, which is killed. */
const KILLED_HOST = 'host-1';
const OTHER_HOSTS = Array.from({ length: 7 }, (_, i) => `host-${i + 2}`);
const MEMORY_SAMPLES = 10;
const STALL_MS_MAX = 300_000;
const POLL_MS = 100;
/** More than one line of results.jsonl. */
const TAIL_BYTES = 16_384;

async function rowsIn(file: string): Promise<number> {
  const size = statSync(file, { throwIfNoEntry: false })?.size;
  const tail = size ? await text(createReadStream(file, { start: Math.max(0, size - TAIL_BYTES) })) : '';
  return 1 + Number([...tail.matchAll(/"row":(\d+),/g)].at(-1)?.[1] ?? -1);
}

async function leaderOf(network: Network): Promise<ComponentName> {
  for (;;) {
    const leader = COORDINATORS[(await network.health()).findIndex((node) => node?.raft.is_leader)];
    if (leader) return leader;
    await network.untilFormed();
  }
}

async function runJob(network: Network, signal: AbortSignal, report: (line: string) => void): Promise<void> {
  const { dir, gatewayUrl } = network;
  const coordinators = COORDINATORS.map((name) => network.grpcAddress(name));
  const main = { command: process.execPath, args: [MAIN] };
  report(`importing ${ROWS} rows`);
  const job = await prepareJob({ dir, gatewayUrl, coordinators }, ROWS, { main, signal });
  let [host, otherHosts] = await Promise.all([job.startHosts([KILLED_HOST]), job.startHosts(OTHER_HOSTS)]);
  const startClient = () => {
    const running = job.submit();
    return { child: running.child, output: running.catch((error) => error).then((end) => end.stdout + end.stderr) };
  };
  let client = startClient();

  async function untilRows(count: number): Promise<number> {
    for (let [last, endMs] = [-1, 0]; ; await sleep(POLL_MS)) {
      const hasExited = (client.child.exitCode ?? client.child.signalCode) !== null;
      const rows = await rowsIn(job.resultsFile);
      if (rows >= count) return rows;
      if (hasExited) assert.fail(`the client exited after ${rows} rows: ${await client.output}`);
      if (rows > last) [last, endMs] = [rows, performance.now() + STALL_MS_MAX];
      assert.ok(performance.now() < endMs, `the job hangs after ${rows} rows`);
    }
  }
  async function crash(name: ComponentName): Promise<void> {
    await network.component(name).kill();
    await network.component(name).start();
  }
  const faults = Object.entries({
    leader: async () => crash(await leaderOf(network)),
    gateway: () => crash('gateway'),
    postgres: () => crash('postgres'),
    async worker() {
      process.kill(host.pid, 'SIGKILL');
      await host.close();
      host = await job.startHosts([KILLED_HOST]);
    },
    async client() {
      client.child.kill('SIGKILL');
      await client.output;
      client = startClient();
    },
  });
  for (let i = 0; i < KILLS; i++) {
    const [name, inject] = faults[i % faults.length] ?? assert.fail();
    // A further row shows that the client is at work again, even if the kills are behind their schedule.
    const rows = await untilRows(Math.max((ROWS * (i + 1)) / (2 * KILLS), 1 + (await rowsIn(job.resultsFile))));
    assert.ok(rows < ROWS, 'the job ended before the last kill; raise ZKRAFT_JOB_ROWS');
    report(`${rows} rows: kill ${i + 1} of ${KILLS}, ${name}`);
    await inject();
  }

  const [checkpointer] = await network.query<{ pid: number }>(
    `SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'`,
  );
  const services = (['gateway', ...COORDINATORS] as const).map((name) => [name, network.command(name).pid] as const);
  const pids = { client: client.child.pid, ...Object.fromEntries(services), worker: host.pid, others: otherHosts.pid };
  for (let i = 0; i < MEMORY_SAMPLES; i++) {
    const rows = await untilRows((ROWS / 2) * (1 + (i + 0.5) / MEMORY_SAMPLES));
    const usages = Object.entries(pids).map(([name, pid]) => [name, usageOf(pid ?? 0)] as const);
    usages.push(['postgres', usageWithChildren(parentOf(checkpointer?.pid ?? 0) ?? -1)]);
    const sizes = usages.map(([name, usage]) => `${name} ${usage?.rssMb.toFixed(0) ?? '-'}`);
    report(`${rows} rows: ${await leaderOf(network)} leads; resident MiB: ${sizes.join(', ')}`);
  }
  await untilRows(ROWS);
  const output = await client.output;
  assert.equal(client.child.exitCode, 0, output);
  report(`${ROWS} rows: the worker has made ${await host.call('proved')} proofs since it was last killed`);
  await Promise.all([host.close(), otherHosts.close()]);
  await checkResults(job.resultsFile, ROWS);
}

it(`a job of ${ROWS} rows has one task and one result for each row after ${KILLS} kills`, async (t) => {
  const options = { depths: [], production: true, report: (line: string) => t.diagnostic(line) };
  const { loggedErrors } = await withNetwork(options, async (network) => {
    await runJob(network, t.signal, (message) => {
      const line = `${Math.round(process.uptime())} s, ${message}`;
      appendFileSync(join(network.dir, 'progress.txt'), `${line}\n`);
      t.diagnostic(line);
    });
    const tasks = await network.query('SELECT status, count(*)::int FROM tasks GROUP BY status');
    assert.deepEqual(tasks, [{ status: 'completed', count: ROWS }]);
    const batches = await network.query('SELECT sum(size)::int AS size, sum(completed)::int AS completed FROM batches');
    assert.deepEqual(batches, [{ size: ROWS, completed: ROWS }]);
    return {};
  });
  assert.deepEqual(loggedErrors, []);
});
