/** Tests the ceilings that the `job` measure reports. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { it } from 'node:test';
import { ceilingsOf, withBackendCpu } from '../../bench/internal/cluster/ceilings.ts';

const COSTS = {
  rows: 1_000,
  leader: { allMs: 500, mainThreadMs: 100 },
  verifierThreads: 8,
  projectionMs: 200,
  gatewayMs: 125,
  clientMs: 50,
  eventsPerSecond: 30_000,
};

it('names the lowest ceiling, and counts all verifier threads together', () => {
  const { ceilings, lowest } = ceilingsOf(COSTS);
  assert.deepEqual(
    ceilings.map(({ figures }) => figures.rows_per_s),
    [10_000, 20_000, 5_000, 8_000, 30_000, 20_000],
  );
  assert.equal(lowest?.name, "the projection's connection");
  assert.equal(ceilingsOf({ ...COSTS, verifierThreads: 1 }).lowest?.name, "the verifier's threads");
});

it("after an election, omits the leader's ceilings and names no lowest one", () => {
  const { ceilings, lowest } = ceilingsOf({ ...COSTS, leader: undefined });
  assert.deepEqual(
    ceilings.map(({ figures }) => figures.rows_per_s),
    [5_000, 8_000, 30_000, 20_000],
  );
  assert.equal(lowest, undefined);
});

it('adds up the CPU time of a connection and of its replacement', { skip: process.platform !== 'linux' }, async (t) => {
  const script = 'while (process.cpuUsage().user < 200_000); console.log(); process.stdin.resume()';
  async function startBackend() {
    const child = spawn(process.execPath, ['-e', script]);
    t.after(() => child.kill());
    await once(child.stdout, 'data');
    return child;
  }
  const [first, second] = await Promise.all([startBackend(), startBackend()]);
  let rows: { pid: number | undefined }[] = [];
  let onQuery = (): void => {};
  async function query() {
    onQuery();
    return { rows };
  }
  const { cpuMs } = await withBackendCpu({ query } as never, 'name', async () => {
    rows = [{ pid: first.pid }];
    await new Promise<void>((resolve) => {
      onQuery = resolve;
    });
    await new Promise(setImmediate);
    first.kill();
    await once(first, 'exit');
    rows = [{ pid: second.pid }];
  });
  assert.ok(cpuMs >= 380, `${cpuMs} ms`);
});
