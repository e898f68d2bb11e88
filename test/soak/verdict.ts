/**
 * Evaluates the soak test's samples against thresholds.
 *
 * Most costs are compared between the first and the last sample. To reduce noise, a sample's cost is the median of
 * several measurements (`Window`). Only an increase can fail the test; a cost may decrease as the JIT compiler warms up
 * or the machine becomes idle.
 */
export interface Sample {
  /** Number of tasks completed when the sample was taken. */
  readonly tasks: number;
  readonly elapsedMs: number;
  readonly snapshotBytes: number;
  readonly snapshotBytesMax: number;
  /**
   * RSS before garbage collection. This value is stable, because V8 normally retains the memory that it has allocated.
   */
  readonly rssBytes: number;
  /**
   * RSS after garbage collection. No threshold applies to this value, because V8 returns memory to the system
   * unpredictably.
   */
  readonly rssCollectedBytes: number;
  /** Heap in use after garbage collection. */
  readonly heapBytes: number;
  readonly outbox: number;
  readonly logBytes: number;
  /** Time from insert to assignment for each top-priority task since the previous sample. */
  readonly latenciesMs: readonly number[];
  /** Cost measurements since the previous sample. */
  readonly windows: readonly Window[];
}

/** Average costs over a run of consecutive tasks. */
export interface Window {
  /** Coordinator CPU time per task, over all threads. */
  readonly cpuMs: number;
  /** Mean time that PostgreSQL spends on one query for ready tasks. */
  readonly readyMs: number;
  /** Mean number of page accesses for one query for ready tasks. */
  readonly readyPages: number;
  /** Mean number of rows that one query for ready tasks returns. */
  readonly readyRows: number;
  /** Mean number of index scans in one query for ready tasks. */
  readonly readyScans: number;
  /** Mean time that PostgreSQL spends writing one task's state changes. */
  readonly projectMs: number;
  /** Mean number of page accesses for writing one task's state changes. */
  readonly projectPages: number;
  /** Mean B-tree height of the task and event indexes at the end of the window. */
  readonly indexHeight: number;
}

export interface Thresholds {
  readonly snapshotBytesMax: number;
  /** Size limit of the Raft directory, which holds two snapshots, recent entries and uncompacted LevelDB files. */
  readonly logBytesMax: number;
  /** Maximum ratio of later memory use to the baseline, which is sampled once 20% of the tasks have completed. */
  readonly memoryGrowthMax: number;
  /** Maximum cost growth factor from the first sample to the last. */
  readonly costGrowthMax: number;
  /** Page budget of one ready-task query: a fixed part, plus parts for each scan and row. README.md derives them. */
  readonly readyPagesMax: { readonly perQuery: number; readonly perScan: number; readonly perRow: number };
}

export const THRESHOLDS: Thresholds = {
  snapshotBytesMax: 1_000_000,
  logBytesMax: 64_000_000,
  memoryGrowthMax: 1.1,
  costGrowthMax: 1.2,
  readyPagesMax: { perQuery: 5, perScan: 3, perRow: 1.5 },
};

export interface Finding {
  readonly name: string;
  readonly pass: boolean;
  readonly text: string;
  /**
   * True if the measurement is a duration (CPU time or elapsed time). Durations are meaningful only on an otherwise
   * idle machine.
   */
  readonly isTimed?: boolean;
}

export function evaluate(samples: readonly Sample[], thresholds: Thresholds): Finding[] {
  const [first] = samples;
  const last = samples.at(-1);
  if (first === undefined || last === undefined || samples.length < 2) {
    throw new Error(`evaluation needs at least two samples, got ${samples.length}`);
  }
  const settled = samples.filter(({ tasks }) => tasks >= last.tasks * 0.2);
  const memory = (name: string, read: (sample: Sample) => number): Finding => {
    const before = read(settled[0] ?? last);
    const largest = Math.max(...settled.map(read));
    const growth = growthOf(before, largest);
    const limit = thresholds.memoryGrowthMax;
    const text = `${megabytes(before)} at 20 % of the run, peak ${megabytes(largest)}, ${percent(growth)}; limit ${percent(limit)}`;
    return { name, pass: growth <= limit, text };
  };
  const grown = (
    name: string,
    before: number,
    after: number,
    unit: string,
    limit = thresholds.costGrowthMax,
  ): Finding => {
    const growth = growthOf(before, after);
    const text = `${before.toFixed(2)} -> ${after.toFixed(2)} ${unit}, ${percent(growth)}; limit ${percent(limit)}`;
    return { name, pass: growth <= limit, text };
  };
  const atMost = (name: string, value: number, limit: number): Finding => ({
    name,
    pass: value <= limit,
    text: `${megabytes(value)}; limit ${megabytes(limit)}`,
  });
  const timed = (name: string, before: number, after: number): Finding => ({
    ...grown(name, before, after, 'ms'),
    isTimed: true,
  });
  // Writing a task's state mostly searches B-tree indexes, and each search accesses one page per level. Page accesses
  // are therefore allowed to grow in proportion to the index height.
  const writePagesGrowthMax = Math.max(
    thresholds.costGrowthMax,
    medianOf('indexHeight', last) / medianOf('indexHeight', first),
  );
  return [
    atMost('state snapshot', Math.max(...samples.map((s) => s.snapshotBytesMax)), thresholds.snapshotBytesMax),
    atMost('log directory', Math.max(...samples.map((s) => s.logBytes)), thresholds.logBytesMax),
    memory('RSS', (sample) => sample.rssBytes),
    memory('heap in use', (sample) => sample.heapBytes),
    timed('CPU per task', medianOf('cpuMs', first), medianOf('cpuMs', last)),
    timed('latency', lowerQuartile(first.latenciesMs), lowerQuartile(last.latenciesMs)),
    timed('ready-task query', medianOf('readyMs', first), medianOf('readyMs', last)),
    evaluateReadyPages(samples, thresholds),
    timed('projection write', medianOf('projectMs', first), medianOf('projectMs', last)),
    grown(
      'projection write',
      medianOf('projectPages', first),
      medianOf('projectPages', last),
      'pages',
      writePagesGrowthMax,
    ),
  ];
}

/** Checks that the ready-task query stays within its page budget in every sample. */
function evaluateReadyPages(samples: readonly Sample[], { readyPagesMax }: Thresholds): Finding {
  const { perQuery, perScan, perRow } = readyPagesMax;
  const shareOfBudget = ({ readyPages, readyScans, readyRows }: Window) =>
    readyPages / (perQuery + perScan * readyScans + perRow * readyRows);
  const peak = Math.max(...samples.map(({ windows }) => median(windows.map(shareOfBudget))));
  const text = `peak ${(peak * 100).toFixed(0)} % of the limit of ${perQuery} pages plus ${perScan} per index scan and ${perRow} per returned row`;
  return { name: 'ready-task query', pass: peak <= 1, text };
}

/** Returns the median of one cost over a sample's windows. */
export const medianOf = (name: keyof Window, sample: Sample): number =>
  median(sample.windows.map((window) => window[name]));

/** Returns the median, or NaN for an empty list. If the length is even, returns the lower of the two middle values. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? Number.NaN;
}

/**
 * Returns the lower quartile, or NaN for an empty list. Latencies are compared at this quartile, because machine load
 * affects the fastest tasks least, whereas a real regression slows all tasks.
 */
function lowerQuartile(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor((sorted.length - 1) / 4)] ?? Number.NaN;
}

/** Returns `after / before`, or infinity if a measurement is missing, so that the threshold check fails. */
const growthOf = (before: number, after: number): number =>
  before > 0 && Number.isFinite(after) ? after / before : Number.POSITIVE_INFINITY;

export const megabytes = (bytes: number): string => `${(bytes / 1_000_000).toFixed(2)} MB`;

const percent = (factor: number): string => `${factor >= 1 ? '+' : ''}${((factor - 1) * 100).toFixed(0)} %`;
