/**
 * A contender is one side of a comparison: zkraft or the baseline.
 *
 * Each contender runs in a separate child process, so its CPU time and peak memory can be measured in isolation.
 * `measureCase` (launch.ts) runs one contender at a time.
 */
import type { ErrorJson } from '../../src/common/index.ts';
import type { KernelChoice } from '../../src/prover/index.ts';

export type Side = 'ours' | 'baseline';

export type CaseParams = Readonly<Record<string, string | number>>;

/** The argument passed to a contender process at start-up. */
export interface ContenderSpec {
  readonly bench: string;
  readonly side: Side;
  readonly params: CaseParams;
  /** Maximum number of threads that the contender may use. */
  readonly threads: number;
  /** The WebAssembly kernel tier requested with `--kernel`. Only the benchmarks that generate proofs use this field. */
  readonly kernel?: KernelChoice;
  /** Directory written by `prepareCircuitFiles`, for benchmarks that need a circuit. */
  readonly circuitDir?: string;
}

/** Resource usage of work done in another process, which the contender's own counters do not include. */
export interface ExternalUsage {
  /** CPU time, or undefined if the platform does not report CPU time or the other process is not measured. */
  readonly cpuMs: number | undefined;
  readonly peakRssMb: number | undefined;
}

export interface Contender {
  /** Name of the implementation, as shown in the report. */
  readonly name: string;
  /** Kernel tier in use, if the implementation has several. */
  readonly tier?: string;
  /** True if zkraft fell back to the baseline implementation, which makes the comparison meaningless. */
  readonly standIn?: boolean;
  /**
   * Fixed number of operations per sample. If omitted, the harness uses trial runs to choose a multiple of `grain`
   * (default 1).
   */
  readonly operations?: number;
  readonly grain?: number;
  /**
   * Runs the timed work. If a benchmark varies its inputs, the sample number `sample` selects them. Resolves to
   * undefined unless the work ran in another process.
   */
  run(sample: number, operations: number): Promise<ExternalUsage | undefined>;
  /**
   * Returns the computed output in an encoding common to all sides, so that the harness can compare the outputs. The
   * call is not timed. Contenders that already verify their output in `run`, or have no comparable output, omit this
   * method.
   */
  result?(): Promise<string>;
  close(): Promise<void>;
}

export type ContenderFactory = (spec: ContenderSpec) => Promise<Contender>;

export interface Sample {
  /** Elapsed time per operation. */
  readonly wallMs: number;
  readonly cpuMs: number | undefined;
  /** Peak resident memory since the process started. */
  readonly peakRssMb: number | undefined;
}

export interface ReadyContender {
  readonly name: string;
  readonly tier?: string;
  readonly standIn: boolean;
  /** Node version, without the leading `v`. */
  readonly node: string;
  readonly operations: number;
}

export type ToContender =
  | { readonly kind: 'run'; readonly sample: number }
  | { readonly kind: 'result' }
  | { readonly kind: 'end' };

export type FromContender =
  | ({ readonly kind: 'ready' } & ReadyContender)
  | ({ readonly kind: 'sample' } & Sample)
  | { readonly kind: 'result'; readonly text: string | undefined }
  | { readonly kind: 'failed'; readonly error: ErrorJson };
