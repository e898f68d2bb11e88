/** Runs many tasks through the network of `npm run bench:internal -- cluster`. See README.md for the measurements and thresholds. */

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { type BenchCluster, withCluster } from '../../bench/cluster/launch.ts';
import { Load } from '../../bench/internal/cluster/load.ts';
import { DEPTH } from '../../bench/internal/cluster/tree-shape.ts';
import { settingsFile } from '../../src/dev/local-network.ts';
import { MAIN } from '../support/cli.ts';
import { COORDINATORS } from '../support/network/components.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { countStatements, DatabaseCosts } from './database-costs.ts';
import type { Reading } from './probe.ts';
import { evaluate, type Sample, THRESHOLDS, type Window } from './verdict.ts';

const SAMPLES = 10;
const WINDOWS_PER_SAMPLE = 5;
const WINDOW_TASKS = Math.ceil(Number(process.env.ZKRAFT_SOAK_TASKS ?? 100_000) / SAMPLES / WINDOWS_PER_SAMPLE);
/** Number of tasks that complete before the first measurement. */
const WARM_UP_TASKS = 2_000;
const WORKERS = 4;
/** Time after which the submission of one window's tasks is considered stuck. */
const SUBMIT_SECONDS_MAX = 600;

test("the coordinators' state size, memory and database cost per task stay bounded as tasks accumulate", async (t) => {
  const workDir = mkdtempSync(join(tmpdir(), 'zkraft-soak-'));
  let clusterDir = workDir;
  t.after(async () => {
    await removePrivatePostgres(join(clusterDir, 'postgres'));
    rmSync(workDir, { recursive: true, force: true });
  });
  const prepare = async (dir: string): Promise<void> => {
    clusterDir = dir;
    await putMerkleKeys(join(dir, 'artifacts'), [DEPTH]);
    await countStatements(join(dir, 'postgres'));
  };
  const probe = new URL('./probe.js', import.meta.url).href;
  const main = { command: process.execPath, args: ['--expose-gc', '--import', probe, MAIN] };
  const context = { workDir, main, signal: t.signal, onProgress: () => {} };

  const samples = await withCluster({ depths: [DEPTH], prepare }, context, async (cluster) => {
    const costs = await DatabaseCosts.open(cluster.databaseUrl);
    const load = new Load(cluster, t.signal);
    try {
      await load.prepare(WORKERS);
      await load.addWorkers(WORKERS);
      const measured = await measure(cluster, load, costs);
      const tasks = WARM_UP_TASKS + SAMPLES * WINDOWS_PER_SAMPLE * WINDOW_TASKS;
      assert.deepEqual(await costs.totals(), { byStatus: { completed: tasks }, attemptsMax: 1, events: 2 * tasks });
      return measured;
    } finally {
      await load.close();
      await costs.close();
    }
  });

  for (const { windows, ...sizes } of samples) t.diagnostic(JSON.stringify({ ...sizes, ...windows.at(-1) }));
  const findings = evaluate(samples, THRESHOLDS);
  for (const { name, text } of findings) t.diagnostic(`${name}: ${text}`);
  assert.deepEqual(
    findings.filter(({ pass }) => !pass),
    [],
  );
});

async function measure(cluster: BenchCluster, load: Load, costs: DatabaseCosts): Promise<Sample[]> {
  /** Runs tasks until they have completed, and returns the coordinators' readings and the database's costs. */
  const run = async (tasksMax: number) => {
    await load.submit({ seconds: SUBMIT_SECONDS_MAX, tasksMax });
    await load.drain();
    const sockets = COORDINATORS.map((name) => connect(`${settingsFile(cluster.dir, name)}.sock`));
    const readings = (await Promise.all(sockets.map(json))) as Reading[];
    const readyScans = readings.reduce((sum, reading) => sum + reading.readyScans, 0);
    return { readings, readyScans, ...(await costs.take()) };
  };
  const samples: Sample[] = [];
  let last = await run(WARM_UP_TASKS);
  while (samples.length < SAMPLES) {
    const windows: Window[] = [];
    while (windows.length < WINDOWS_PER_SAMPLE) {
      const scansBefore = last.readyScans;
      last = await run(WINDOW_TASKS);
      const { ready, project, readyScans } = last;
      windows.push({
        readyPages: ready.pages / ready.calls,
        readyRows: ready.rows / ready.calls,
        readyScans: (readyScans - scansBefore) / ready.calls,
        projectPages: project.pages / WINDOW_TASKS,
        indexHeight: await costs.indexHeight(),
      });
    }
    const largest = (field: keyof Reading): number => Math.max(...last.readings.map((reading) => reading[field]));
    samples.push({
      tasks: (samples.length + 1) * WINDOWS_PER_SAMPLE * WINDOW_TASKS,
      snapshotBytes: largest('snapshotBytes'),
      rssBytes: largest('rssBytes'),
      heapBytes: largest('heapBytes'),
      logBytes: Math.max(...COORDINATORS.map((name) => bytesUnder(join(cluster.dir, name, 'raft')))),
      windows,
    });
  }
  return samples;
}

/** Counts a missing file as empty, because LevelDB compaction can delete a file after it was listed. */
const bytesUnder = (dir: string): number =>
  readdirSync(dir, { recursive: true, encoding: 'utf8' }).reduce(
    (bytes, file) => bytes + (statSync(join(dir, file), { throwIfNoEntry: false })?.size ?? 0),
    0,
  );
