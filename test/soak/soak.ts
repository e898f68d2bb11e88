/**
 * Runs a soak test: starts PostgreSQL, a coordinator process and workers that return precomputed proofs, then submits
 * the tasks and samples resource usage. verdict.ts evaluates the samples. All resources are released even if the run
 * fails.
 */
import { mkdtemp, readdir, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { openStore } from '../../src/store/index.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { startDedicatedPostgres } from '../support/postgres.ts';
import { type CoordinatorProcess, startCoordinatorProcess } from './coordinator.ts';
import { countStatements, DatabaseCosts } from './database-costs.ts';
import { InstantWorker } from './instant-worker.ts';
import { Load } from './load.ts';
import { LEAVES_PER_TREE, proveStatements } from './statements.ts';
import type { Sample, Window } from './verdict.ts';

export interface SoakOptions {
  readonly tasks: number;
  /** Number of tasks to complete before measuring. */
  readonly warmUp: number;
  /** Number of tasks between samples. */
  readonly sampleInterval: number;
  /**
   * Number of tasks in a measurement window. CPU and database costs are averaged over each window, and a sample covers
   * several windows.
   */
  readonly window: number;
  readonly nodeFlags?: readonly string[];
  /** Abort signal. It takes effect only after the proofs have been precomputed. */
  readonly signal?: AbortSignal;
  readonly emit: (line: string) => void;
  readonly onSample: (sample: Sample) => void;
}

/** Maximum number of distinct trees. Each tree needs one precomputed proof. */
const TREES_MAX = 16;
const TASKS_PER_TREE = 320;
const WORKERS = 2;
const SLOTS = 32;
const SETTLE_MS = 20_000;

export interface SoakResult {
  readonly samples: readonly Sample[];
  readonly tasksPerSecond: number;
}

export async function soak(options: SoakOptions): Promise<SoakResult> {
  const { emit } = options;
  const cleanUps: (() => unknown)[] = [];
  try {
    emit('starting PostgreSQL');
    const postgres = await startDedicatedPostgres({ durable: true });
    cleanUps.push(() => postgres.stop());
    await countStatements(postgres);
    const connectionString = await postgres.createDatabase();
    const store = await openStore({ encryptionKeys, connectionString, applicationName: 'soak-gateway' });
    cleanUps.push(() => store.close());
    const costs = await DatabaseCosts.open(connectionString);
    cleanUps.push(() => costs.close());
    const trees = Math.min(TREES_MAX, Math.ceil(options.tasks / TASKS_PER_TREE));
    emit(`precomputing one proof for each of ${trees} trees of ${LEAVES_PER_TREE} leaves`);
    const statements = await proveStatements(store.artifacts, trees);
    const logDir = await mkdtemp(join(tmpdir(), 'zkraft-soak-log-'));
    cleanUps.push(() => rm(logDir, { recursive: true, force: true }));
    const coordinator = await startCoordinatorProcess({ connectionString, logDir }, options.nodeFlags);
    cleanUps.push(() => coordinator.stop());
    const load = new Load({ store: store.tasks, statements, tasks: options.tasks });
    const interrupt = (): void => load.fail(new Error('the soak was interrupted'));
    options.signal?.addEventListener('abort', interrupt, { once: true });
    if (options.signal?.aborted) interrupt();
    for (let n = 1; n <= WORKERS; n++) {
      const worker = new InstantWorker({
        port: coordinator.port,
        id: `ready-${n}`,
        slots: SLOTS,
        statements,
        assigned: (taskId) => load.assigned(taskId),
        completed: () => load.done(),
        failed: (error) => load.fail(error),
      });
      cleanUps.push(() => worker.close());
      await worker.join();
    }
    const fed = load.feed();
    // If inserting tasks fails, make `waitForCompleted` reject with that error.
    fed.catch((error: Error) => load.fail(error));
    const result = await measure(options, { coordinator, load, costs, logDir });
    await fed;
    await checkDatabase(costs, options.tasks);
    if (coordinator.log() !== '') emit(`coordinator log:\n${coordinator.log()}`);
    return result;
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}

interface Parts {
  readonly coordinator: CoordinatorProcess;
  readonly load: Load;
  readonly costs: DatabaseCosts;
  readonly logDir: string;
}

async function measure(options: SoakOptions, parts: Parts): Promise<SoakResult> {
  const { coordinator, load, costs, logDir } = parts;
  const samples: Sample[] = [];
  await load.waitForCompleted(options.warmUp);
  let { collected: before, readyScans } = await coordinator.measure(true);
  await costs.take();
  load.takeLatencies();
  const startedMs = performance.now();
  let from = load.completed;
  const initialCount = from;
  for (let next = options.sampleInterval; next <= options.tasks; next += options.sampleInterval) {
    const windows: Window[] = [];
    let used = before.cpuMs;
    while (from < next) {
      await load.waitForCompleted(Math.min(next, from + options.window));
      const now = await coordinator.measure();
      const tasks = load.completed - from;
      const { ready, project } = await costs.take();
      windows.push({
        cpuMs: (now.cpuMs - used) / tasks,
        readyMs: ready.ms / ready.calls,
        readyPages: ready.pages / ready.calls,
        readyRows: ready.rows / ready.calls,
        readyScans: (now.readyScans - readyScans) / ready.calls,
        projectMs: project.ms / tasks,
        projectPages: project.pages / tasks,
        indexHeight: await costs.indexHeight(),
      });
      used = now.cpuMs;
      readyScans = now.readyScans;
      from += tasks;
    }
    const { collected, rssBytes } = await coordinator.measure(true);
    before = collected;
    const sample: Sample = {
      tasks: from,
      elapsedMs: performance.now() - startedMs,
      snapshotBytes: collected.snapshotBytes,
      snapshotBytesMax: collected.snapshotBytesMax,
      rssBytes,
      rssCollectedBytes: collected.rssBytes,
      heapBytes: collected.heapBytes,
      outbox: collected.outbox,
      logBytes: await bytesUnder(logDir),
      latenciesMs: load.takeLatencies(),
      windows,
    };
    samples.push(sample);
    options.onSample(sample);
  }
  return { samples, tasksPerSecond: ((load.completed - initialCount) * 1_000) / (performance.now() - startedMs) };
}

/** Waits until the database shows every task as completed in one attempt, with three event rows per task. */
async function checkDatabase(costs: DatabaseCosts, tasks: number): Promise<void> {
  const deadline = performance.now() + SETTLE_MS;
  for (;;) {
    const { byStatus, attemptsMax, events } = await costs.totals();
    if (byStatus.completed === tasks && events === 3 * tasks && attemptsMax === 1) return;
    if (performance.now() > deadline) {
      throw new Error(
        `expected ${tasks} completed tasks, found ${JSON.stringify(byStatus)} with up to ${attemptsMax} attempts and ${events} events`,
      );
    }
    await sleep(100);
  }
}

async function bytesUnder(dir: string): Promise<number> {
  let bytes = 0;
  for (const entry of await readdir(dir, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue;
    // Count a missing file as empty, because LevelDB compaction can delete a file between `readdir` and `stat`.
    bytes += await stat(join(entry.parentPath, entry.name)).then(
      ({ size }) => size,
      () => 0,
    );
  }
  return bytes;
}
