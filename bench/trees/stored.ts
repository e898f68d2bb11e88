/**
 * The measures of `bench trees` that import trees of several sizes into a local cluster, and then use them.
 *
 * The gateway, PostgreSQL, three coordinators and each measured command are separate processes.
 */
import { createHash, randomBytes, randomInt } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Client, createClient } from '../../src/client/index.ts';
import { ELEMENT_BYTES, formatBytes } from '../../src/common/index.ts';
import { type BenchCluster, type DiskBytes, withCluster } from '../cluster/launch.ts';
import { type BenchContext, failure, partOf } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { usage } from '../harness/flags.ts';
import { type Answer, estimateIn, type Findings, formatNumber, type Result, type Row } from '../harness/report.ts';
import { interleave, type Sample, significant, speedupText } from '../harness/statistics.ts';
import { importSeconds, needsTrees, type Step, type TreesOptions } from './plan.ts';
import { comparedRows, installedName, timeText } from './report.ts';

/** Consecutive requests are not independent, so a sample is the mean time of this many. */
const REQUESTS_PER_SAMPLE = { path: 25, update: 10 } as const;
const SAMPLES_PER_RUN = 4;
const WARM_UP_SAMPLES = 2;
const KINDS = {
  fixed: { one: 'leaf', many: 'leaves' },
  sparse: { one: 'entry', many: 'entries' },
} as const;
const LIBRARY = '@iden3/js-merkletree';
/** Most entries that `LIBRARY` gets, because it takes milliseconds for each, and longer in a larger tree. */
const LIBRARY_ENTRIES = 2 ** 12;
/** Number of updates over which disk usage is averaged. */
const DISK_UPDATES = 200;
const LINES_PER_WRITE = 4_096;

/** Returns undefined, without starting a cluster, if no measure needs imported trees. */
export async function measureStored(
  options: TreesOptions,
  contextOf: (step: Step) => BenchContext,
): Promise<Findings | undefined> {
  if (!needsTrees(options)) return undefined;
  if (options.measures.includes('library') && !installedName(LIBRARY))
    throw usage('measures', `library needs ${LIBRARY}`, `run npm install ${LIBRARY} beside zkraft`);
  return await withCluster({ depths: [] }, contextOf('cluster'), (cluster) =>
    new TreesBench(cluster, options, contextOf).run(),
  );
}

class TreesBench {
  readonly #cluster: BenchCluster;
  readonly #treeBytes: () => Promise<DiskBytes>;
  readonly #options: TreesOptions;
  readonly #context: BenchContext;
  readonly #contextOf: (step: Step) => BenchContext;
  readonly #client: Client;
  readonly #isSparse: boolean;
  readonly #answers: Answer[] = [];
  readonly #results: Result[] = [];
  /** The time of each kind of request for each size. */
  readonly #requestRows: Row[] = [];
  /** The growth of the database for each import and update. */
  readonly #diskRows: Row[] = [];

  constructor(cluster: BenchCluster, options: TreesOptions, contextOf: (step: Step) => BenchContext) {
    this.#cluster = cluster;
    this.#treeBytes = () => cluster.diskBytes('tree');
    this.#options = options;
    this.#contextOf = contextOf;
    this.#context = contextOf('cluster');
    this.#isSparse = options.kind === 'sparse';
    // Disable retries, so that an error fails the benchmark instead of distorting a sample.
    this.#client = createClient({ url: cluster.gatewayUrl, retry: { retriesMax: 0 } });
  }

  async run(): Promise<Findings> {
    const { measures } = this.#options;
    const { signal } = this.#context;
    await this.#imports();
    if (this.#isSparse) {
      await this.#latency('path', 'looking up a present key', (size) => this.#lookUp(size, true), 0, 2);
      await this.#latency('path', 'looking up an absent key', (size) => this.#lookUp(size, false), 1, 2);
    } else {
      const read = (size: number) => this.#client.treePath(treeName(size), randomInt(size), { signal });
      await this.#latency('path', 'reading one path', read);
    }
    if (measures.includes('update')) await this.#updates();
    this.#record('growth of the database', this.#diskRows);
    if (this.#requestRows.length > 0)
      this.#results.unshift(this.#resultOf('requests to a stored tree', this.#requestRows));
    const notes = [
      "A request's ratio is to the same request in the smallest tree. The ratio of another way to compute a root is to the import of the same file.",
      'The gateway has no rate limit, and serves one request at a time.',
    ];
    return { answers: this.#answers, results: this.#results, notes };
  }

  #resultOf(title: string, rows: readonly Row[]): Result {
    const { kind, depth, runs } = this.#options;
    return { title, params: { kind, depth, runs }, rows };
  }

  #record(title: string, rows: readonly Row[]): void {
    this.#results.push(this.#resultOf(title, rows));
  }

  /** Adds the answer that gives the time of `own`, and compares it with each of `others`, which have ratios to it. */
  #answer(subject: string, own: Row | undefined, others: readonly Row[] = []): void {
    const speedups = others.flatMap(({ name, figures }) => {
      const speedup = estimateIn(figures, 'ratio_wall');
      return speedup ? speedupText(speedup, name) : [];
    });
    this.#answers.push({ subject, figure: [timeText(own), ...speedups].join(', ') });
  }

  #sizeName(size: number): string {
    return `${formatNumber(size)} ${KINDS[this.#options.kind].many}`;
  }

  /** Imports trees of all sizes, and records their timings. */
  async #imports(): Promise<void> {
    const { kind, sizes, measures } = this.#options;
    const largest = Math.max(...sizes);
    const librarySize = measures.includes('library') ? Math.min(LIBRARY_ENTRIES, largest) : undefined;
    const allSizes = [...Uint32Array.from(new Set([...sizes, librarySize ?? largest])).sort()];
    const weights = allSizes.map((size) => importSeconds(size, this.#options));
    const table: Row[] = [];
    for (const [i, size] of allSizes.entries()) {
      const rows = await this.#import(size, size === librarySize, partOf(this.#contextOf('import'), i, weights));
      const sizeName = this.#sizeName(size);
      if (size === largest || size === librarySize) this.#answer(`importing ${sizeName}`, rows[0], rows.slice(1));
      table.push(...rows.map((row) => ({ ...row, name: `${row.name}, ${sizeName}` })));
    }
    this.#record(`importing a file of ${KINDS[kind].many}`, table);
    const { tables_bytes: tables = 0, wal_bytes: wal = 0 } = this.#diskRows.at(-1)?.figures ?? {};
    const figure = `${formatBytes(tables)} in PostgreSQL's tables, and ${formatBytes(wal)} of write-ahead log`;
    this.#answers.push({ subject: `storage per imported ${KINDS[kind].one}`, figure });
  }

  /**
   * Imports one file into a new tree for each run, in turns with the other programs that compute its root. No tree is
   * deleted, because reused disk space would be missing from the disk usage measurement.
   */
  async #import(size: number, withLibrary: boolean, context: BenchContext): Promise<Row[]> {
    const { kind, depth, runs, measures } = this.#options;
    const { one, many } = KINDS[kind];
    const sizeName = this.#sizeName(size);
    const { main, signal, onProgress } = context;
    const file = join(this.#cluster.dir, `${many}.txt`);
    const line = (index: number) => `${this.#isSparse ? `${keyAt(index)},` : ''}${randomElement()}\n`;
    await writeFile(file, linesOf(size, line), { signal });
    const zkraft = (...args: string[]) =>
      runMeasured(main.command, [...main.args, ...args, `--${many}`, file, '--json'], signal);
    const roots = new Set<bigint>();
    const keepRoot = ({ stdout, ...sample }: Sample & { stdout: string }): Sample => {
      roots.add(BigInt(JSON.parse(stdout).root));
      return sample;
    };
    let run = 0;
    const importOnce = async (): Promise<Sample> => {
      const { tree_id: treeId } = await this.#client.createTree({ name: treeName(size, run), kind, depth });
      const before = await this.#treeBytes();
      const sample = await zkraft('trees', 'import', treeId, '--url', this.#cluster.gatewayUrl);
      if (run === 0) await this.#recordDisk(`one imported ${one}, ${sizeName}`, before, size);
      run += 1;
      const tree = await this.#client.getTree(treeId);
      if (tree.size !== size) throw failure(`the imported tree has ${tree.size} ${many} instead of ${size}`);
      roots.add(BigInt(tree.root ?? 0));
      return sample;
    };
    const sides = new Map([['import', importOnce]]);
    if (measures.includes('local'))
      sides.set('a local root', () => zkraft('trees', 'root', '--kind', kind, '--depth', `${depth}`).then(keepRoot));
    if (withLibrary) {
      const args = [fileURLToPath(new URL('./library-process.js', import.meta.url)), file, `${depth}`];
      sides.set(`${installedName(LIBRARY)}`, () => runMeasured(process.execPath, args, signal).then(keepRoot));
    }
    const onTurn = (fraction: number): void => onProgress(fraction, `importing ${sizeName}`);
    const series = await interleave([...sides.values()], 0, runs, onTurn);
    if (roots.size > 1) throw failure(`the trees of the same ${sizeName} have different roots`);
    const samples = series.map((own) => own.map(({ value }) => value));
    return comparedRows([...sides.keys()], samples).map((row, i) => ({ ...row, baseline: i > 0 }));
  }

  /**
   * Times `request` on one tree of each size, if `measure` is selected. This is
   * `part` of the `parts` equal parts of the measure.
   */
  async #latency(
    measure: keyof typeof REQUESTS_PER_SAMPLE,
    title: string,
    request: (size: number) => Promise<unknown>,
    part = 0,
    parts = 1,
  ): Promise<void> {
    const { measures, sizes, runs } = this.#options;
    if (!measures.includes(measure)) return;
    const { onProgress } = partOf(this.#contextOf(measure), part, parts);
    const sampleOf = async (size: number): Promise<Sample> => {
      const startMs = performance.now();
      for (let i = 0; i < REQUESTS_PER_SAMPLE[measure]; i++) await request(size);
      return { wallMs: (performance.now() - startMs) / REQUESTS_PER_SAMPLE[measure] };
    };
    const operations = sizes.map((size) => () => sampleOf(size));
    const onTurn = (fraction: number): void => onProgress(fraction, title);
    const series = await interleave(operations, WARM_UP_SAMPLES, SAMPLES_PER_RUN * runs, onTurn);
    const rows = comparedRows(
      sizes.map((size) => `${title}, ${this.#sizeName(size)}`),
      series.map((own) => own.map(({ value }) => value)),
    );
    this.#requestRows.push(...rows);
    this.#answer(`${title} in a tree of ${this.#sizeName(Math.max(...sizes))}`, rows.at(-1));
  }

  /** Times single updates, and then measures their disk usage in one tree at a time. */
  async #updates(): Promise<void> {
    const { kind, sizes } = this.#options;
    await this.#latency('update', `updating one ${KINDS[kind].one}`, (size) => this.#update(size), 0, 2);
    const { onProgress } = partOf(this.#contextOf('update'), 1, 2);
    for (const [done, size] of sizes.entries()) {
      onProgress(done / sizes.length, 'measuring the storage per update');
      const before = await this.#treeBytes();
      for (let i = 0; i < DISK_UPDATES; i++) await this.#update(size);
      await this.#recordDisk(`one update, ${this.#sizeName(size)}`, before, DISK_UPDATES);
    }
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

  /** Records the growth of the database since `before`, divided by `units`. */
  async #recordDisk(name: string, before: DiskBytes, units: number): Promise<void> {
    const after = await this.#treeBytes();
    const growth = (part: keyof DiskBytes): number => significant((after[part] - before[part]) / units);
    this.#diskRows.push({ name, figures: { tables_bytes: growth('tables'), wal_bytes: growth('wal') } });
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
