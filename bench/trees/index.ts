/**
 * `zkraft bench trees`: the import time, latency, memory and disk usage of stored trees of several sizes.
 *
 * The gateway, PostgreSQL, three coordinators, one worker and each measured command are separate processes. The worker
 * generates real proofs, and the leader verifies them. docs/guides/bench.md describes the measures.
 */
import { randomBytes, randomInt } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import {
  type CircuitBatchRequest,
  type Client,
  createClient,
  ref,
  type SignalValue,
  type TreePath,
} from '../../src/client/index.ts';
import { ELEMENT_BYTES } from '../../src/common/index.ts';
import { builtInSource, compileCircuit, singlePartySetup } from '../../src/prover/setup/index.ts';
import type { BenchDatabase, DiskBytes } from '../cluster/database.ts';
import { type BenchCluster, withCluster } from '../cluster/launch.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { usage } from '../harness/flags.ts';
import { duration, type Findings, formatNumber, type Result, type Row } from '../harness/report.ts';
import { interleave, type Sample, significant, timingOf } from '../harness/statistics.ts';
import type { Options } from '../options.ts';

/** The flags, with `sizes` as leaf counts. */
type TreesOptions = Options<'trees'> & { readonly depth: number };

/** Number of latency samples per tree and per run (`--runs`). */
const SAMPLES = { path: 100, update: 50, rollback: 20, task: 10 } as const;
const TITLES = {
  path: 'reading one path',
  update: 'updating one leaf',
  rollback: 'rolling back ten changes',
  task: 'proving one leaf',
} as const;
const DEPTH = 20;
/** Number of updates over which disk usage is averaged. */
const DISK_UPDATES = 200;
const ROLLBACK_CHANGES = 10;
const CONNECTIONS = 16;
const PROVING_MS_MAX = 30 * 60_000;
const LINES_PER_WRITE = 4_096;

export async function trees(options: Options<'trees'>, context: BenchContext): Promise<Findings> {
  const depthMin = Math.max(...options.sizes);
  const { depth = Math.max(DEPTH, depthMin), threads } = options;
  if (depth < depthMin) throw usage('depth', `must be at least ${depthMin}, the largest of --sizes; received ${depth}`);
  const resolved = { ...options, depth, sizes: options.sizes.map((log) => 2 ** log) };
  return await withCluster({ workerThreads: threads, depths: [depth] }, context, (cluster) =>
    new TreesBench(cluster, resolved, context).run(),
  );
}

class TreesBench {
  readonly #cluster: BenchCluster;
  readonly #database: BenchDatabase;
  readonly #options: TreesOptions;
  readonly #context: BenchContext;
  readonly #client: Client;
  readonly #results: Result[] = [];
  /** The growth of the database for each import and update. */
  readonly #diskRows: Row[] = [];
  #stepsDone = 0;

  constructor(cluster: BenchCluster, options: TreesOptions, context: BenchContext) {
    this.#cluster = cluster;
    this.#database = cluster.database;
    this.#options = options;
    this.#context = context;
    // Disable retries, so that an error fails the benchmark instead of distorting a sample.
    this.#client = createClient({ url: cluster.gatewayUrl, retry: { retriesMax: 0 } });
  }

  async run(): Promise<Findings> {
    const { sizes, measures } = this.#options;
    const { signal } = this.#context;
    const services = this.#cluster.processes.map(({ name }) => ({ name, pid: this.#cluster.pidOf(name) }));
    const imports: Row[] = [];
    for (const leaves of sizes) imports.push(...(await this.#import(leaves)));
    this.#record('importing a file of leaves', imports);
    await this.#latency('path', (leaves) => this.#client.treePath(treeName(leaves), randomInt(leaves), { signal }));
    await this.#latency('update', (leaves) => this.#update(leaves));
    for (const leaves of measures.includes('update') ? sizes : []) {
      const before = await this.#database.treeBytes();
      for (let i = 0; i < DISK_UPDATES; i++) await this.#update(leaves);
      await this.#recordDisk(`one update, ${sizeName(leaves)}`, before, DISK_UPDATES);
    }
    await this.#latency('rollback', (leaves) => this.#rollback(leaves));
    await this.#latency('task', async (leaves) => {
      const { task_id: taskId } = await this.#client.submitMerkleTask({
        tree_id: treeName(leaves),
        ...randomItem(leaves),
      });
      await this.#client.waitForTask(taskId, { timeoutMs: PROVING_MS_MAX, signal });
    });
    if (measures.includes('queue')) await this.#queue();
    if (measures.includes('references')) await this.#references();
    await this.#database.assertNoFailures();
    this.#record('growth of the database', this.#diskRows);
    const usages = this.#cluster.usage();
    const peaks = services.flatMap(({ name, pid }) => {
      if (pid === undefined || this.#cluster.pidOf(name) !== pid) throw failure(`${name} exited during the benchmark`);
      const used = usages.get(name);
      return used ? { name, figures: { peak_rss_mb: Math.ceil(used.peakRssMb) } } : [];
    });
    if (peaks.length > 0) this.#record('memory of the services', peaks);
    const largest = imports.findLast(({ baseline }) => !baseline);
    return {
      headline: {
        subject: `importing ${sizeName(Math.max(...sizes))}`,
        figure: duration(largest?.figures.wall_ms ?? 0),
      },
      results: this.#results,
      notes: ["An import's ratio is to the local root of the same file. Other ratios are to the first row."],
    };
  }

  #record(title: string, rows: readonly Row[]): void {
    const { depth, threads, runs } = this.#options;
    this.#results.push({ title, params: { depth, threads, runs }, rows });
  }

  /**
   * Imports one file into a new tree for each run. No tree is deleted, because reused disk space would be missing from
   * the disk usage measurement.
   */
  async #import(leaves: number): Promise<Row[]> {
    this.#step(`importing ${sizeName(leaves)}`);
    const { depth, runs, measures } = this.#options;
    const { main, signal } = this.#context;
    const file = join(this.#cluster.dir, 'leaves.txt');
    await writeFile(file, randomLines(leaves), { signal });
    const zkraft = (...args: string[]) =>
      runMeasured(main.command, [...main.args, ...args, '--leaves', file, '--json'], signal);
    const imports: Sample[] = [];
    const locals: Sample[] = [];
    for (let run = 0; run < runs; run++) {
      const { tree_id: treeId } = await this.#client.createTree({ name: treeName(leaves, run), depth });
      const before = await this.#database.treeBytes();
      imports.push(await zkraft('trees', 'import', treeId, '--url', this.#cluster.gatewayUrl));
      if (run === 0) await this.#recordDisk(`one imported leaf, ${sizeName(leaves)}`, before, leaves);
      const { size, root } = await this.#client.getTree(treeId);
      if (size !== leaves) throw failure(`the imported tree has ${size} leaves instead of ${leaves}`);
      if (!measures.includes('local')) continue;
      const sample = await zkraft('trees', 'root', '--depth', String(depth));
      if (BigInt(JSON.parse(sample.stdout).root) !== BigInt(root ?? 0))
        throw failure(`the stored and local trees of ${leaves} leaves have different roots`);
      locals.push(sample);
    }
    const name = `import, ${sizeName(leaves)}`;
    if (locals.length === 0) return [{ name, figures: timingOf(imports) }];
    return [
      { name: `local root, ${sizeName(leaves)}`, baseline: true, figures: timingOf(locals) },
      { name, figures: timingOf(imports, locals) },
    ];
  }

  /**
   * Times `operation` on one tree of each size, if `measure` is selected. An operation that needs untimed
   * preparation returns its own time in milliseconds.
   */
  async #latency(measure: keyof typeof SAMPLES, operation: (leaves: number) => Promise<unknown>): Promise<void> {
    if (!this.#options.measures.includes(measure)) return;
    this.#step(TITLES[measure]);
    const { sizes } = this.#options;
    const operations = sizes.map((leaves) => () => operation(leaves));
    const series = await interleave(operations, SAMPLES[measure] / 2, SAMPLES[measure] * this.#options.runs);
    const samples = series.map((own) =>
      own.map(({ wallMs, value }) => ({ wallMs: typeof value === 'number' ? value : wallMs })),
    );
    const rows = samples.map((own, i) => ({
      name: sizeName(sizes[i] ?? 0),
      figures: timingOf(own, i === 0 ? undefined : samples[0]),
    }));
    this.#record(TITLES[measure], rows);
  }

  #update(leaves: number): Promise<unknown> {
    const updates = [{ leaf_index: randomInt(leaves), leaf: randomElement() }];
    return this.#client.updateLeaves(treeName(leaves), updates, { signal: this.#context.signal });
  }

  /** Updates random leaves, one in each version, and returns the time of the rollback that undoes them. */
  async #rollback(leaves: number): Promise<number> {
    const { signal } = this.#context;
    const { tree_id: treeId, version, root } = await this.#client.getTree(treeName(leaves), { signal });
    for (let i = 0; i < ROLLBACK_CHANGES; i++) await this.#update(leaves);
    const startMs = performance.now();
    await this.#client.rollbackTree(treeId, version, { resulting_root: root ?? undefined, signal });
    return performance.now() - startMs;
  }

  async #queue(): Promise<void> {
    this.#step('proving a queue of single tasks and a batch');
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
    this.#record(`proving ${count} leaves`, [
      { name: 'one batch', figures: timingOf(batches) },
      { name: 'single tasks', figures: timingOf(singles, batches) },
    ]);
  }

  /**
   * Times one batch of a registered circuit with literal paths and with references. The leaves are in ascending order,
   * so that the literal batch shares as much work as the others.
   */
  async #references(): Promise<void> {
    this.#step('proving a batch with literal paths and with references');
    const { sizes, batch: count, runs, depth, threads } = this.#options;
    const { signal } = this.#context;
    const { r1cs, wasm } = await compileCircuit(builtInSource(`merkle-${depth}`), { signal });
    const { zkey } = await singlePartySetup(r1cs, { threads, signal });
    const { circuit_id } = await this.#client.addCircuit({ circuit_id: 'membership', zkey, wasm }, { signal });
    const leaves = Math.max(...sizes);
    const items: { path: TreePath; externalHash: bigint }[] = [];
    for (const leafIndex of Uint32Array.from({ length: count }, () => randomInt(leaves)).sort()) {
      const path = await this.#client.treePath(treeName(leaves), leafIndex, { signal });
      items.push({ path, externalHash: randomElement() });
    }
    const inputsWith = (read: (path: TreePath, field: 'root' | 'leaf' | 'siblings' | 'path_indices') => SignalValue) =>
      items.map(({ path, externalHash }) => ({
        root: read(path, 'root'),
        leaf: read(path, 'leaf'),
        siblings: read(path, 'siblings'),
        pathBits: read(path, 'path_indices'),
        externalHash,
      }));
    const selectedBy = (field: 'leaf_index' | 'leaf') => ({
      paths: items.map(({ path }) => ({ member: { tree_id: path.tree_id, [field]: path[field] } })),
      inputs: inputsWith((_path, name) => ref('member', name)),
    });
    const requests = {
      'literal inputs': { inputs: inputsWith((path, field) => path[field]) },
      'references, by index': selectedBy('leaf_index'),
      'references, by leaf': selectedBy('leaf'),
    };
    const prove = async (request: Omit<CircuitBatchRequest, 'circuit_id'>): Promise<string> => {
      const { task_id: taskId } = await this.#client.submitProof({ circuit_id, fresh: true, ...request }, { signal });
      await this.#client.waitForTask(taskId, { timeoutMs: PROVING_MS_MAX, signal });
      return taskId;
    };
    const operations = Object.values(requests).map((request) => () => prove(request));
    const samples = await interleave(operations, 1, runs);
    for (const { value: taskId } of samples.flat()) {
      for await (const { position, public_signals: signals } of this.#client.batchResults(taskId, { signal })) {
        const expected = [items[position]?.path.root, String(items[position]?.externalHash)];
        if (!isDeepStrictEqual(signals, expected)) throw failure(`item ${position} has no proof of its statement`);
      }
    }
    const rows = Object.keys(requests).map((name, i) => ({
      name,
      figures: timingOf(samples[i] ?? [], i === 0 ? undefined : samples[0]),
    }));
    this.#record(`proving ${count} inputs of a registered circuit`, rows);
  }

  /** Records the growth of the database since `before`, divided by `units`. */
  async #recordDisk(name: string, before: DiskBytes, units: number): Promise<void> {
    const after = await this.#database.treeBytes();
    const growth = (part: keyof DiskBytes): number => significant((after[part] - before[part]) / units);
    this.#diskRows.push({ name, figures: { tables_bytes: growth('tables'), wal_bytes: growth('wal') } });
  }

  #step(stage: string): void {
    const { sizes, measures } = this.#options;
    const steps = sizes.length + measures.filter((measure) => measure !== 'local').length;
    this.#context.onProgress(this.#stepsDone++ / steps, stage);
  }
}

/** Returns the name of the tree that a run imports. The latency measures use the trees of the first run. */
const treeName = (leaves: number, run = 0): string => `leaves-${leaves}-run-${run}`;

const sizeName = (leaves: number): string => `${formatNumber(leaves)} leaves`;

/** Returns a random integer below 2^253, and therefore below the field modulus. */
const randomElement = (): bigint => BigInt(`0x${randomBytes(ELEMENT_BYTES).toString('hex')}`) >> 3n;

const randomItem = (leaves: number) => ({ leaf_index: randomInt(leaves), external_hash: randomElement() });

function* randomLines(count: number): Generator<string> {
  for (let done = 0; done < count; done += LINES_PER_WRITE) {
    yield `${Array.from({ length: Math.min(LINES_PER_WRITE, count - done) }, randomElement).join('\n')}\n`;
  }
}
