/**
 * Evaluates the soak test's samples against thresholds.
 *
 * To reduce noise, a sample's database cost is the median of several measurements (`Window`). Sizes are those of the
 * coordinator with the largest value.
 */
export interface Sample {
  /** Number of tasks completed when the sample was taken. */
  readonly tasks: number;
  /** The largest snapshot of the replicated state so far. */
  readonly snapshotBytes: number;
  readonly rssBytes: number;
  /** Heap in use after garbage collection. */
  readonly heapBytes: number;
  /** Size of the Raft directory. */
  readonly logBytes: number;
  /** Cost measurements since the previous sample. */
  readonly windows: readonly Window[];
}

/** Average costs over a run of consecutive tasks. */
export interface Window {
  /** Mean number of page accesses for one query for ready tasks. */
  readonly readyPages: number;
  /** Mean number of rows that one query for ready tasks returns. */
  readonly readyRows: number;
  /** Mean number of index scans in one query for ready tasks. */
  readonly readyScans: number;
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
  const atMost = (name: string, value: number, limit: number): Finding => ({
    name,
    pass: value > 0 && value <= limit,
    text: `${megabytes(value)}; limit ${megabytes(limit)}`,
  });
  return [
    atMost('state snapshot', Math.max(...samples.map((s) => s.snapshotBytes)), thresholds.snapshotBytesMax),
    atMost('log directory', Math.max(...samples.map((s) => s.logBytes)), thresholds.logBytesMax),
    memory('RSS', (sample) => sample.rssBytes),
    memory('heap in use', (sample) => sample.heapBytes),
    evaluateReadyPages(samples, thresholds),
    evaluateProjectionPages(first, last, thresholds),
  ];
}

/**
 * Checks the growth of the page accesses for writing a task's state. Such a write mostly searches B-tree indexes, and
 * each search accesses one page per level. Page accesses may therefore grow in proportion to the index height.
 */
function evaluateProjectionPages(first: Sample, last: Sample, { costGrowthMax }: Thresholds): Finding {
  const limit = Math.max(costGrowthMax, medianOf('indexHeight', last) / medianOf('indexHeight', first));
  const [before, after] = [medianOf('projectPages', first), medianOf('projectPages', last)];
  const growth = growthOf(before, after);
  const text = `${before.toFixed(2)} -> ${after.toFixed(2)} pages, ${percent(growth)}; limit ${percent(limit)}`;
  return { name: 'projection write', pass: growth <= limit, text };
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
const medianOf = (name: keyof Window, sample: Sample): number => median(sample.windows.map((window) => window[name]));

/** Returns the median, or NaN for an empty list. If the length is even, returns the lower of the two middle values. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? Number.NaN;
}

/** Returns `after / before`, or infinity if a measurement is missing, so that the threshold check fails. */
const growthOf = (before: number, after: number): number =>
  before > 0 && Number.isFinite(after) ? after / before : Number.POSITIVE_INFINITY;

const megabytes = (bytes: number): string => `${(bytes / 1_000_000).toFixed(2)} MB`;

const percent = (factor: number): string => `${factor >= 1 ? '+' : ''}${((factor - 1) * 100).toFixed(0)} %`;
