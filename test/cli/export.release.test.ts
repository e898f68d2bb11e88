/** Measures the CPU time and the memory of a large export, with the gateway and the command in their own processes. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { addFinishedTasks, FIRST_TIME_MS } from '../store/finished-tasks.ts';
import { LOCAL_GATEWAY, startService, succeeded, zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { CIRCUIT, exportFixture } from './export-fixture.ts';

const TASKS = 100_000;
const CPU_SECONDS_MAX = 15;
/** Makes a process end its standard error with its resource usage. */
const REPORT = `process.on('exit', () => console.error(JSON.stringify(process.resourceUsage())))`;
const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(REPORT)}`;

const dir = temporaryDirectory('large-export');
const { connectionString, pg, proved } = await exportFixture();

/** Returns the CPU time of a running process. Linux counts it in hundredths of a second. */
function cpuSecondsOf(pid: number | undefined): number {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
    .slice(11);
  return (Number(user) + Number(system)) / 100;
}

const skip = process.platform !== 'linux' && 'needs /proc';
test(`${TASKS} tasks take at most ${CPU_SECONDS_MAX} s of CPU time, and the memory of a tenth`, { skip }, async (t) => {
  await addFinishedTasks(pg, { to: TASKS }, { ...proved, metadata: `jsonb_build_object('order', first::text)` });
  const gateway = await startService('gateway', LOCAL_GATEWAY, { DATABASE_URL: connectionString });
  t.after(() => gateway.stop());
  const env = { ZKRAFT_URL: gateway.ready.http as string };

  async function measure(count: number, format: string) {
    const until = new Date(FIRST_TIME_MS + count).toISOString();
    const startSeconds = cpuSecondsOf(gateway.child.pid);
    const args = ['tasks', 'export', '--until', until, '--out', join(dir, `${count}.${format}`), '--json'];
    const { json, stderr } = succeeded(await zkraft(args, { ...env, NODE_OPTIONS }));
    assert.equal(json().exported, count);
    const usage: NodeJS.ResourceUsage = JSON.parse(stderr.trim().split('\n').at(-1) as string);
    const seconds = {
      gateway: cpuSecondsOf(gateway.child.pid) - startSeconds,
      client: (usage.userCPUTime + usage.systemCPUTime) / 1e6,
    };
    const cpu = `gateway ${seconds.gateway.toFixed(1)} s, client ${seconds.client.toFixed(1)} s`;
    t.diagnostic(`${count} tasks as ${format}: ${cpu}, client's peak ${Math.round(usage.maxRSS / 1_024)} MiB`);
    return { seconds: seconds.gateway + seconds.client, peak: usage.maxRSS };
  }
  const results = [];
  for (const format of ['jsonl', 'csv'])
    results.push({ format, small: await measure(TASKS / 10, format), large: await measure(TASKS, format) });
  for (const { format, small, large } of results) {
    assert.ok(large.seconds <= CPU_SECONDS_MAX, `${format}: ${large.seconds} s`);
    assert.ok(large.peak <= 1.3 * small.peak, `${format}: ${large.peak} KiB against ${small.peak} KiB`);
  }
  const verified = await zkraft(['verify', join(dir, `${TASKS / 10}.jsonl`), '--circuit', CIRCUIT, '--json'], env);
  assert.equal(succeeded(verified).json().proofs, TASKS / 10);
});
