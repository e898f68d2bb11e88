/**
 * A contender is one side of a comparison: zkraft or the baseline.
 *
 * Each contender runs in a separate child process, so its CPU time and peak memory can be measured in isolation.
 * `compare` runs one contender at a time.
 */
import type { KernelChoice } from '../../src/prover/internal.ts';
import type { Params } from '../harness/report.ts';

/** What a contender needs to prepare itself. */
export interface ContenderSpec {
  readonly params: Params;
  /** Maximum number of threads that the contender may use. */
  readonly threads: number;
  /** One of the kernel tiers requested with `--kernel`. Only contenders that generate proofs use this field. */
  readonly kernel: KernelChoice;
  /** Directory of a built-in circuit, for contenders that need one. */
  readonly circuitDir: string;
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
