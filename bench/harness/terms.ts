/** Explains the terms of row names and column titles. A report lists those that its tables use. */
import { columnsOf, type Findings } from './report.ts';
import { METHOD } from './statistics.ts';

/** Each entry is a pattern for a row's name or a figure's key, and the explanation. */
const TERMS: readonly (readonly [RegExp, string])[] = [
  [
    /\((fma|int)\d/,
    'fma2, int2: the WebAssembly arithmetic that zkraft used: fused multiply-add, or portable integers. A suffix names a variant.',
  ],
  [/\(avx\d/, 'avx2, avx512: zkraft proved with its optional native addon, and verified with WebAssembly.'],
  [/rewritten\)/, "rewritten: zkraft replaced the witness calculator's field routines with faster ones."],
  [/^original calculator$/, 'original calculator: the .wasm file as circom compiled it.'],
  [/^cpu_ms$/, 'CPU time: the sum over all threads. Other times are elapsed times.'],
  [/^peak_rss_mb$/, 'Peak memory: the largest resident size of the process.'],
  [/^ratio_/, "Ratio: the row's time over that of the row without a ratio. Above 1, it is the slower of the two."],
  [/^(later|first|warmed)_speedup$/, "Speedup: snarkjs's time divided by zkraft's."],
  [/^code_kb$/, "Code: the gzipped size of the library's files that the page downloaded."],
  [
    /^longest_stall_ms$/,
    "Longest stall: the longest delay of a timer on the page's main thread, as a median of the runs.",
  ],
  [/^long_tasks$/, 'Long tasks: the main-thread tasks of 50 ms or more, in all timed runs together.'],
  [/^key_load_ms$/, 'Key load: the part of a call until the proving key is read and checked.'],
  [/^ready_ms$/, 'Ready: the time to start a prover, load the key and build its tables.'],
  [/_p\d\d_ms$/, 'p50, p99: the time within which 50% and 99% of the samples ended.'],
  [
    /^p95_ms$/,
    'P50, P95, P99: the time within which that percentage of all tasks had a proof. It is missing if too few got one.',
  ],
  [
    /^refused$/,
    'Refused, Failed, Unfinished: the tasks that the gateway had no room for, that ended with an error, and that the run stopped waiting for. No submission is repeated.',
  ],
  [
    /^generator_ms$/,
    "Generator: the benchmark's own delay in starting a task. Requests: the submission and the delivery of the proof. The other stages are the task's timings_ms.",
  ],
  [
    /^estimated_workers$/,
    'Estimated workers: the measured workers, multiplied by the ratio of the rates. That many were not measured.',
  ],
  [
    /^submit_p50_ms$/,
    "Submit, Assign, Total: the time from submission until the gateway's response, the assignment to a worker, and the accepted proof.",
  ],
  [/^longest_gap_ms$/, 'Longest gap: the longest time in which no proof was accepted.'],
  [/^longest_delay_ms$/, 'Longest delay: the slowest sample, less the usual time on the idle cluster (Idle).'],
  [/^documented_mb$/, 'Documented: the memory that the capacity guide allows for the process.'],
  [/^wal_bytes$/, "Tables, WAL: the growth of PostgreSQL's tables and of its write-ahead log."],
];

const PERCENTILE_METHOD = "In parentheses: 95% confidence intervals (Student's t, from five sections of each run).";

/** Names the statistical method, if the report has an interval. statistics.ts describes it. */
export function methodOf({ results }: Findings): string[] {
  const hasInterval = results.some(({ rows }) =>
    rows.some(({ figures }) => Object.keys(figures).some((key) => figures[`${key}_low`] !== undefined)),
  );
  const hasPercentiles = results.some(({ rows }) => rows.some(({ figures }) => 'p95_ms' in figures));
  return hasInterval ? [hasPercentiles ? PERCENTILE_METHOD : METHOD] : [];
}

/** Returns the method and the notes of a report, followed by the explanations of its terms. */
export function explanationsOf(findings: Findings): string[] {
  const used = findings.results.flatMap((result) => [
    ...result.rows.map(({ name }) => name),
    ...columnsOf(result).map(({ key }) => key),
  ]);
  const terms = TERMS.filter(([pattern]) => used.some((word) => pattern.test(word))).map(([, text]) => text);
  return [...methodOf(findings), ...findings.notes, ...terms];
}
