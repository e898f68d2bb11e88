/**
 * `zkraft bench trees`: the import time, latency, memory and disk usage of stored trees of several sizes.
 *
 * The gateway, PostgreSQL, three coordinators, one worker and each measured command are separate processes. The worker
 * generates real proofs, and the leader verifies them. docs/guides/bench.md describes the measures.
 */
import { randomBytes, randomInt } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Client, createClient } from '../../src/client/index.ts';
import { ELEMENT_BYTES, ZkraftError } from '../../src/common/index.ts';
import type { BenchDatabase, DiskBytes } from '../cluster/database.ts';
import type { ClusterBenchContext } from '../cluster/throughput.ts';
import { type BenchCluster, withProvingCluster } from '../cluster/launch.ts';
import { usageOf } from '../cluster/usage.ts';
import { runMeasured } from '../harness/external-process.ts';
import { interleave } from '../harness/interleave.ts';
import { describeMachine } from '../harness/machine.ts';
import { significant } from '../harness/statistics.ts';
import type { TreesOptions } from './options.ts';
import { type SizeResult, type TimedSample, type TreesReport, timingOf } from './report.ts';

export { parseTreesOptions } from './options.ts';
export { type TreesReport, treesReportLines } from './report.ts';

/** Number of latency samples per tree and per run (`--runs`). */
const SAMPLES = { path: 100, update: 50, task: 10 } as const;
/** Number of updates over which disk usage is averaged. */
const DISK_UPDATES = 200;
const CONNECTIONS = 16;
const PROVING_MS_MAX = 30 * 60_000;
const LINES_PER_WRITE = 4_096;

/** Runs the benchmark. Rejects with `bench_failed`, `cancelled`, a gateway error or an error of `zkraft cluster up`. */
export async function runTreesBench(options: TreesOptions, context: ClusterBenchContext): Promise<TreesReport> {
  return await withProvingCluster({ threads: options.threads, depths: [options.depth] }, context, (cluster, database) =>
    new TreesBench(cluster, database, options, context).run(),
  );
}

class TreesBench {
  readonly #cluster: BenchCluster;
  readonly #database: BenchDatabase;
  readonly #options: TreesOptions;
  readonly #context: ClusterBenchContext;
  readonly #client: Client;
  #stepsDone = 0;

  constructor(cluster: BenchCluster, database: BenchDatabase, options: TreesOptions, context: ClusterBenchContext) {
    this.#cluster = cluster;
    this.#database = database;
    this.#options = options;
    this.#context = context;
    // Disable retries, so that an error fails the benchmark instead of distorting a sample.
    this.#client = createClient({ url: cluster.gatewayUrl, retry: { retriesMax: 0 } });
  }

  async run(): Promise<TreesReport> {
    const { depth, threads, measures } = this.#options;
    const { signal } = this.#context;
    const services = this.#cluster.processes.map(({ name }) => ({ name, pid: this.#cluster.pidOf(name) }));
    const sizes: SizeResult[] = [];
    for (const leaves of this.#options.sizes) sizes.push(await this.#import(leaves));
    await this.#latency('path', sizes, (leaves) =>
      this.#client.treePath(treeName(leaves), randomInt(leaves), { signal }),
    );
    await this.#latency('update', sizes, (leaves) => this.#update(leaves));
    for (const size of measures.includes('update') ? sizes : []) {
      const before = await this.#database.treeBytes();
      for (let i = 0; i < DISK_UPDATES; i++) await this.#update(size.leaves);
      size.bytes_per_update = await this.#bytesSince(before, DISK_UPDATES);
    }
    await this.#latency('task', sizes, async (leaves) => {
      const { task_id: taskId } = await this.#client.submitMerkleTask({
        tree_id: treeName(leaves),
        ...randomItem(leaves),
      });
      await this.#client.waitForTask(taskId, { timeoutMs: PROVING_MS_MAX, signal });
    });
    const queue = measures.includes('queue') ? await this.#queue() : undefined;
    const unsuccessful = await this.#database.unsuccessful();
    if (unsuccessful > 0) throw failure(`${unsuccessful} tasks failed or were cancelled`);
    const peak_rss_mb: Record<string, number> = {};
    for (const { name, pid } of services) {
      if (pid === undefined || this.#cluster.pidOf(name) !== pid) throw failure(`${name} exited during the benchmark`);
      const usage = usageOf(pid);
      if (usage !== undefined) peak_rss_mb[name] = Math.ceil(usage.peakRssMb);
    }
    return {
      bench: 'trees',
      machine: describeMachine(),
      node: process.versions.node,
      depth,
      threads,
      sizes,
      queue,
      peak_rss_mb,
    };
  }

  /**
   * Imports one file into a new tree for each run. No tree is deleted, because reused disk space would be missing from
   * the disk usage measurement.
   */
  async #import(leaves: number): Promise<SizeResult> {
    this.#step(`importing ${leaves} leaves`);
    const { depth, runs, measures } = this.#options;
    const { main, signal } = this.#context;
    const file = join(this.#cluster.dir, 'leaves.txt');
    await writeFile(file, randomLines(leaves), { signal });
    const zkraft = (...args: string[]) =>
      runMeasured(main.command, [...main.args, ...args, '--leaves', file, '--json'], signal);
    const imports: TimedSample[] = [];
    const locals: TimedSample[] = [];
    let bytes_per_leaf: DiskBytes | undefined;
    for (let run = 0; run < runs; run++) {
      const { tree_id: treeId } = await this.#client.createTree({ name: treeName(leaves, run), depth });
      const before = await this.#database.treeBytes();
      imports.push(await zkraft('trees', 'import', treeId, '--url', this.#cluster.gatewayUrl));
      bytes_per_leaf ??= await this.#bytesSince(before, leaves);
      const { size, root } = await this.#client.getTree(treeId);
      if (size !== leaves) throw failure(`the imported tree has ${size} leaves instead of ${leaves}`);
      if (!measures.includes('local')) continue;
      const sample = await zkraft('trees', 'root', '--depth', String(depth));
      if (BigInt(JSON.parse(sample.stdout).root) !== BigInt(root ?? 0))
        throw failure(`the stored and local trees of ${leaves} leaves have different roots`);
      locals.push(sample);
    }
    const local = locals.length === 0 ? undefined : timingOf(locals);
    return { leaves, import: timingOf(imports, local), local, bytes_per_leaf };
  }

  /** Times `operation` on one tree of each size and stores the timings in `sizes`, if `measure` is selected. */
  async #latency(
    measure: keyof typeof SAMPLES,
    sizes: readonly SizeResult[],
    operation: (leaves: number) => Promise<unknown>,
  ): Promise<void> {
    if (!this.#options.measures.includes(measure)) return;
    this.#step(`${measure} latency`);
    const operations = sizes.map(
      ({ leaves }) =>
        () =>
          operation(leaves),
    );
    const samples = await interleave(operations, SAMPLES[measure] / 2, SAMPLES[measure] * this.#options.runs);
    for (const [i, size] of sizes.entries()) size[measure] = timingOf(samples[i] ?? [], sizes[0]?.[measure]);
  }

  #update(leaves: number): Promise<unknown> {
    const updates = [{ leaf_index: randomInt(leaves), leaf: randomElement() }];
    return this.#client.updateLeaves(treeName(leaves), updates, { signal: this.#context.signal });
  }

  async #queue(): Promise<TreesReport['queue']> {
    this.#step('single tasks and batches');
    const { sizes, batch: count, runs } = this.#options;
    const leaves = Math.max(...sizes);
    const source = { tree_id: treeName(leaves), fresh: true };
    const items = Array.from({ length: count }, () => randomItem(leaves));
    const asBatch = async (): Promise<void> => {
      await this.#client.submitMerkleBatch({ ...source, items });
      await this.#database.drain(PROVING_MS_MAX, this.#context.signal);
    };
    const asSingles = async (): Promise<void> => {
      const remaining = items.values();
      const submitRemaining = async (): Promise<void> => {
        for (const item of remaining) await this.#client.submitMerkleTask({ ...source, ...item });
      };
      await Promise.all(Array.from({ length: CONNECTIONS }, submitRemaining));
      await this.#database.drain(PROVING_MS_MAX, this.#context.signal);
    };
    const before = await this.#database.count();
    const [batches = [], singles = []] = await interleave([asBatch, asSingles], 1, runs);
    const created = (await this.#database.count()) - before;
    const submitted = 2 * (1 + runs) * count;
    if (created !== submitted) throw failure(`${submitted} submitted items created ${created} tasks`);
    const batch = timingOf(batches);
    return { items: count, singles: timingOf(singles, batch), batch };
  }

  async #bytesSince(before: DiskBytes, units: number): Promise<DiskBytes> {
    const { tables, wal } = await this.#database.treeBytes();
    return { tables: significant((tables - before.tables) / units), wal: significant((wal - before.wal) / units) };
  }

  #step(stage: string): void {
    const { sizes, measures } = this.#options;
    const steps = sizes.length + measures.filter((measure) => measure !== 'local').length;
    this.#context.onProgress?.(this.#stepsDone++ / steps, stage);
  }
}

/** Returns the name of the tree that a run imports. The latency measures use the trees of the first run. */
const treeName = (leaves: number, run = 0): string => `leaves-${leaves}-run-${run}`;

const failure = (message: string): ZkraftError => new ZkraftError('bench_failed', message);

/** Returns a random integer below 2^253, and therefore below the field modulus. */
const randomElement = (): bigint => BigInt(`0x${randomBytes(ELEMENT_BYTES).toString('hex')}`) >> 3n;

const randomItem = (leaves: number) => ({ leaf_index: randomInt(leaves), external_hash: randomElement() });

function* randomLines(count: number): Generator<string> {
  for (let done = 0; done < count; done += LINES_PER_WRITE) {
    yield `${Array.from({ length: Math.min(LINES_PER_WRITE, count - done) }, randomElement).join('\n')}\n`;
  }
}
