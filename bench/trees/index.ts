/**
 * `zkraft bench trees`: the import time, latency, memory and disk usage of stored trees of several sizes.
 *
 * The gateway, PostgreSQL, three coordinators, one worker and each measured command are separate processes. The worker
 * generates real proofs, and the leader verifies them. bench/results/README.md describes the method.
 */
import { createHash, randomBytes, randomInt } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { isDeepStrictEqual } from 'node:util';
import {
  type CircuitBatchRequest,
  type Client,
  createClient,
  ref,
  type SignalValue,
  type TreePath,
} from '../../src/client/index.ts';
import { ELEMENT_BYTES, SPARSE_DEPTH_DEFAULT, SPARSE_ENTRIES_MAX } from '../../src/common/index.ts';
import { setUpCircuit } from '../../src/prover/internal.ts';
import { builtInSource, compileCircuit, singlePartySetup } from '../../src/prover/setup/index.ts';
import { openStore } from '../../src/store/index.ts';
import type { BenchDatabase, DiskBytes } from '../cluster/database.ts';
import { type BenchCluster, withCluster } from '../cluster/launch.ts';
import { childrenOf, usageOf } from '../cluster/usage.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { count as countFlag, usage } from '../harness/flags.ts';
import { duration, type Findings, formatNumber, type Result, type Row } from '../harness/report.ts';
import { interleave, type Sample, significant, timingOf } from '../harness/statistics.ts';
import { type Options, TREE_MEASURES } from '../options.ts';
import { versionOf } from '../prover/snarkjs-curve.ts';
import { measureBlocks } from './blocks.ts';
import { measureFollowing } from './follow.ts';

/** The flags with their defaults, and with `sizes` as numbers of leaves or entries. */
type TreesOptions = Options<'trees'> & {
  readonly depth: number;
  readonly measures: NonNullable<Options<'trees'>['measures']>;
};

/** Number of latency samples per tree and per run (`--runs`). */
const SAMPLES = { path: 100, update: 50, rollback: 20, task: 10 } as const;
const KINDS = {
  fixed: { one: 'leaf', many: 'leaves', lacks: ['library'] },
  sparse: { one: 'entry', many: 'entries', lacks: ['references', 'follow'] },
} as const;
const LIBRARY = '@iden3/js-merkletree';
/** Largest tree that the library builds. Its time per entry grows with the size. */
const LIBRARY_ENTRIES = 2 ** 12;
const DEPTH = 20;
/** Number of updates over which disk usage is averaged. */
const DISK_UPDATES = 200;
const ROLLBACK_CHANGES = 10;
const CONNECTIONS = 16;
const PROVING_MS_MAX = 30 * 60_000;
const LINES_PER_WRITE = 4_096;

export async function trees(options: Options<'trees'>, context: BenchContext): Promise<Findings> {
  const { kind, threads } = options;
  const isSparse = kind === 'sparse';
  const sizes = options.sizes.map((log) => 2 ** log);
  if (options.measures?.includes('blocks')) {
    if (options.measures.length === 1 && !isSparse && options.depth === undefined)
      return await measureBlocks({ ...options, sizes }, context);
    throw usage('measures', 'blocks uses a lean tree', 'omit the other measures, --kind and --depth');
  }
  const largest = Math.max(...options.sizes);
  if (isSparse) countFlag(Math.log2(SPARSE_ENTRIES_MAX))(String(largest), 'sizes');
  // At the least depth of a sparse tree, the probability that two random keys collide is 2^-20.
  const depthMin = isSparse ? 2 * largest + 20 : largest;
  const { depth = isSparse ? SPARSE_DEPTH_DEFAULT : Math.max(DEPTH, depthMin) } = options;
  if (depth < depthMin) throw usage('depth', `must be at least ${depthMin} for these --sizes; received ${depth}`);
  if (!isSparse) countFlag(32, 'invalid_depth')(String(depth), 'depth');
  const lacks: readonly string[] = KINDS[kind].lacks;
  const { measures = TREE_MEASURES.filter((measure) => !lacks.includes(measure)) } = options;
  const unfit = measures.find((measure) => lacks.includes(measure));
  if (unfit) throw usage('measures', `cannot include ${unfit} with --kind ${kind}`);
  const resolved = { ...options, depth, measures, sizes };
  const findings = await withCluster({ workerThreads: threads, depths: isSparse ? [] : [depth] }, context, (cluster) =>
    new TreesBench(cluster, resolved, context).run(),
  );
  if (!measures.includes('follow')) return findings;
  const following = await measureFollowing({ ...resolved, events: Math.min(options.events, 2 ** depth) }, context);
  return { ...findings, results: [...findings.results, following] };
}

class TreesBench {
  readonly #cluster: BenchCluster;
  readonly #database: BenchDatabase;
  readonly #options: TreesOptions;
  readonly #context: BenchContext;
  readonly #client: Client;
  readonly #isSparse: boolean;
  readonly #results: Result[] = [];
  /** The growth of the database for each import and update. */
  readonly #diskRows: Row[] = [];
  readonly #notes = [
    "An import's ratio is to the local root of the same file. Other ratios are to the first row.",
    'The gateway has no rate limit, except that a follower meets the default one.',
  ];
  /** The largest peak memory of a PostgreSQL process so far. It is sampled after each import, because backends exit. */
  #postgresPeakMb = 0;
  #stepsDone = 0;

  constructor(cluster: BenchCluster, options: TreesOptions, context: BenchContext) {
    this.#cluster = cluster;
    this.#database = cluster.database;
    this.#options = options;
    this.#context = context;
    this.#isSparse = options.kind === 'sparse';
    // Disable retries, so that an error fails the benchmark instead of distorting a sample.
    this.#client = createClient({ url: cluster.gatewayUrl, retry: { retriesMax: 0 } });
  }

  async run(): Promise<Findings> {
    const { kind, sizes, measures } = this.#options;
    const { one } = KINDS[kind];
    const { signal } = this.#context;
    const services = this.#cluster.processes.map(({ name }) => ({ name, pid: this.#cluster.pidOf(name) }));
    const figure = await this.#imports();
    if (this.#isSparse) {
      await this.#latency('path', 'looking up a present key', (size) => this.#lookUp(size, true));
      await this.#latency('path', 'looking up an absent key', (size) => this.#lookUp(size, false));
    } else {
      const read = (size: number) => this.#client.treePath(treeName(size), randomInt(size), { signal });
      await this.#latency('path', 'reading one path', read);
    }
    await this.#latency('update', `updating one ${one}`, (size) => this.#update(size));
    for (const size of measures.includes('update') ? sizes : []) {
      const before = await this.#database.treeBytes();
      for (let i = 0; i < DISK_UPDATES; i++) await this.#update(size);
      await this.#recordDisk(`one update, ${this.#sizeName(size)}`, before, DISK_UPDATES);
    }
    await this.#latency('rollback', 'rolling back ten changes', (size) => this.#rollback(size));
    if (this.#isSparse && (measures.includes('task') || measures.includes('queue'))) await this.#publishSparseKeys();
    await this.#latency('task', `proving one ${one}`, async (size) => {
      const task = await this.#client.submitMerkleTask({ tree_id: treeName(size), ...this.#randomItem(size) });
      await this.#client.waitForTask(task.task_id, { timeoutMs: PROVING_MS_MAX, signal });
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
    const postgres = { name: 'postgres, largest process', figures: { peak_rss_mb: await this.#samplePostgres() } };
    if (peaks.length > 0) this.#record('memory of the services', [...peaks, postgres]);
    const subject = `importing ${this.#sizeName(Math.max(...sizes))}`;
    return { headline: { subject, figure }, results: this.#results, notes: this.#notes };
  }

  #record(title: string, rows: readonly Row[]): void {
    const { kind, depth, threads, runs } = this.#options;
    this.#results.push({ title, params: { kind, depth, threads, runs }, rows });
  }

  #sizeName(size: number): string {
    return `${formatNumber(size)} ${KINDS[this.#options.kind].many}`;
  }

  /** Imports trees of all sizes, records their timings, and returns the headline figure. */
  async #imports(): Promise<string> {
    const { kind, sizes } = this.#options;
    const library = this.#libraryName();
    const librarySize = library === undefined ? undefined : Math.min(LIBRARY_ENTRIES, Math.max(...sizes));
    const measured = [];
    for (const size of Uint32Array.from(new Set([...sizes, librarySize ?? sizes].flat())).sort()) {
      measured.push({ size, ...(await this.#import(size, size === librarySize)) });
    }
    const rows = measured.flatMap(({ size, imports, locals }): Row[] => {
      const name = this.#sizeName(size);
      const own = { name: `import, ${name}`, figures: timingOf(imports, locals.length > 0 ? locals : undefined) };
      return locals.length > 0
        ? [{ name: `local root, ${name}`, baseline: true, figures: timingOf(locals) }, own]
        : [own];
    });
    this.#record(`importing a file of ${KINDS[kind].many}`, rows);
    const time = duration(rows.at(-1)?.figures.wall_ms ?? 0);
    if (!this.#isSparse) return time;

    const each = (samples: readonly Sample[], size: number) => significant(timingOf(samples).wall_ms / size);
    const built = measured.find(({ size }) => size === librarySize);
    const libraryMs = built && each(built.libraries, built.size);
    const perEntry: Row[] = measured.map(({ size, imports }) => ({
      name: `import, ${this.#sizeName(size)}`,
      figures: { wall_ms: each(imports, size), speedup: libraryMs && significant(libraryMs / each(imports, size), 4) },
    }));
    const speedup = perEntry.at(-1)?.figures.speedup;
    const name = built && `${library}, ${this.#sizeName(built.size)}`;
    if (name) perEntry.unshift({ name, baseline: true, figures: { wall_ms: libraryMs } });
    this.#record('time per entry', perEntry);
    return speedup ? `${time}, ${formatNumber(speedup)} times as fast per entry as ${library}` : time;
  }

  /** Returns the name and version of the library, if it is to be measured and is installed. */
  #libraryName(): string | undefined {
    if (!this.#options.measures.includes('library')) return undefined;
    try {
      return `${LIBRARY} ${versionOf(createRequire(import.meta.url).resolve(LIBRARY))}`;
    } catch {
      this.#notes.push(`${LIBRARY} is not installed, so it was not measured. Install it beside zkraft with npm.`);
      return undefined;
    }
  }

  /**
   * Imports one file into a new tree for each run. No tree is deleted, because reused disk space would be missing from
   * the disk usage measurement.
   */
  async #import(size: number, withLibrary: boolean) {
    const { kind, depth, runs, measures, sizes } = this.#options;
    const { one, many } = KINDS[kind];
    const sizeName = this.#sizeName(size);
    if (sizes.includes(size)) this.#step(`importing ${sizeName}`);
    const { main, signal } = this.#context;
    const file = join(this.#cluster.dir, `${many}.txt`);
    const line = (index: number) => `${this.#isSparse ? `${keyAt(index)},` : ''}${randomElement()}\n`;
    await writeFile(file, linesOf(size, line), { signal });
    const zkraft = (...args: string[]) =>
      runMeasured(main.command, [...main.args, ...args, `--${many}`, file, '--json'], signal);
    const [imports, locals, libraries]: [Sample[], Sample[], Sample[]] = [[], [], []];
    for (let run = 0; run < runs; run++) {
      const { tree_id: treeId } = await this.#client.createTree({ name: treeName(size, run), kind, depth });
      const before = await this.#database.treeBytes();
      imports.push(await zkraft('trees', 'import', treeId, '--url', this.#cluster.gatewayUrl));
      await this.#samplePostgres();
      if (run === 0) await this.#recordDisk(`one imported ${one}, ${sizeName}`, before, size);
      const tree = await this.#client.getTree(treeId);
      if (tree.size !== size) throw failure(`the imported tree has ${tree.size} ${many} instead of ${size}`);
      const checked = ({ stdout }: { stdout: string }, source: string) => {
        const output = JSON.parse(stdout);
        if (BigInt(output.root) === BigInt(tree.root ?? 0)) return output;
        throw failure(`the stored tree of ${sizeName} and that of ${source} have different roots`);
      };
      if (measures.includes('local')) {
        const sample = await zkraft('trees', 'root', '--kind', kind, '--depth', String(depth));
        checked(sample, 'trees root');
        locals.push(sample);
      }
      if (withLibrary) {
        const script = fileURLToPath(new URL('./library-process.js', import.meta.url));
        const { wallMs } = checked(await runMeasured(process.execPath, [script, file, String(depth)], signal), LIBRARY);
        libraries.push({ wallMs });
      }
    }
    return { imports, locals, libraries };
  }

  async #samplePostgres(): Promise<number> {
    const pid = (await this.#database.serverPid()) ?? 0;
    const peaks = [pid, ...childrenOf(pid)].map((each) => usageOf(each)?.peakRssMb || 0);
    this.#postgresPeakMb = Math.ceil(Math.max(this.#postgresPeakMb, ...peaks));
    return this.#postgresPeakMb;
  }

  /**
   * Times `operation` on one tree of each size, if `measure` is selected. An operation that needs untimed
   * preparation returns its own time in milliseconds.
   */
  async #latency(
    measure: keyof typeof SAMPLES,
    title: string,
    operation: (size: number) => Promise<unknown>,
  ): Promise<void> {
    if (!this.#options.measures.includes(measure)) return;
    this.#step(title);
    const { sizes } = this.#options;
    const operations = sizes.map((size) => () => operation(size));
    const series = await interleave(operations, SAMPLES[measure] / 2, SAMPLES[measure] * this.#options.runs);
    const samples = series.map((own) =>
      own.map(({ wallMs, value }) => ({ wallMs: typeof value === 'number' ? value : wallMs })),
    );
    const rows = samples.map((own, i) => ({
      name: this.#sizeName(sizes[i] ?? 0),
      figures: timingOf(own, i === 0 ? undefined : samples[0]),
    }));
    this.#record(title, rows);
  }

  async #lookUp(size: number, isPresent: boolean): Promise<void> {
    const key = isPresent ? keyAt(randomInt(size)) : randomElement();
    const { exists } = await this.#client.lookupKey(treeName(size), key, { signal: this.#context.signal });
    if (exists !== isPresent) throw failure(`a lookup in the tree of ${this.#sizeName(size)} gave a wrong answer`);
  }

  #update(size: number): Promise<unknown> {
    const [tree, index, value, { signal }] = [treeName(size), randomInt(size), randomElement(), this.#context];
    return this.#isSparse
      ? this.#client.changeEntries(tree, { set: [{ key: keyAt(index), value }] }, { signal })
      : this.#client.updateLeaves(tree, [{ leaf_index: index, leaf: value }], { signal });
  }

  /** Makes random updates, one in each version, and returns the time of the rollback that undoes them. */
  async #rollback(size: number): Promise<number> {
    const { signal } = this.#context;
    const { tree_id: treeId, version, root } = await this.#client.getTree(treeName(size), { signal });
    for (let i = 0; i < ROLLBACK_CHANGES; i++) await this.#update(size);
    const startMs = performance.now();
    await this.#client.rollbackTree(treeId, version, { resulting_root: root ?? undefined, signal });
    return performance.now() - startMs;
  }

  /** A cluster starts with only the keys of fixed trees. */
  async #publishSparseKeys(): Promise<void> {
    const store = await openStore({ connectionString: this.#cluster.databaseUrl });
    const circuitId = `merkle-sparse-${this.#options.depth}`;
    await setUpCircuit({ circuitId, artifacts: store.artifacts, signal: this.#context.signal }).finally(() =>
      store.close(),
    );
  }

  #randomItem(size: number) {
    const index = randomInt(size);
    return { ...(this.#isSparse ? { key: keyAt(index) } : { leaf_index: index }), external_hash: randomElement() };
  }

  async #queue(): Promise<void> {
    this.#step('proving a queue of single tasks and a batch');
    const { sizes, batch: count, runs } = this.#options;
    const size = Math.max(...sizes);
    const source = { tree_id: treeName(size), fresh: true };
    const items = Array.from({ length: count }, () => this.#randomItem(size));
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
    this.#record(`proving ${this.#sizeName(count)}`, [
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
    const lookups = this.#isSparse && measures.includes('path') ? 1 : 0;
    const steps = sizes.length + lookups + measures.filter((name) => name !== 'local' && name !== 'library').length;
    this.#context.onProgress(this.#stepsDone++ / steps, stage);
  }
}

/** Returns the name of the tree that a run imports. The latency measures use the trees of the first run. */
const treeName = (size: number, run = 0): string => `size-${size}-run-${run}`;

/** Returns an integer below 2^253, and therefore below the field modulus. */
const elementOf = (bytes: Buffer): bigint => BigInt(`0x${bytes.toString('hex')}`) >> 3n;
const randomElement = (): bigint => elementOf(randomBytes(ELEMENT_BYTES));
/** Returns the pseudorandom key in line `index` of a file of entries, so that the keys need not stay in memory. */
const keyAt = (index: number): bigint => elementOf(createHash('sha256').update(String(index)).digest());

function* linesOf(count: number, line: (index: number) => string): Generator<string> {
  for (let done = 0; done < count; done += LINES_PER_WRITE) {
    yield Array.from({ length: Math.min(LINES_PER_WRITE, count - done) }, (_, i) => line(done + i)).join('');
  }
}
