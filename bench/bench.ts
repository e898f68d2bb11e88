/** The interface that each prover benchmark implements. */
import type { CaseParams, ContenderFactory, Side } from './harness/contender.ts';

export interface Bench {
  readonly name: string;
  /** Default for `--runs`: the number of samples taken from each contender each time its process is launched. */
  readonly runs: number;
  /** Minimum number of untimed warm-up operations. Default: 2. */
  readonly warmUp?: number;
  /** Whether the benchmark uses the Merkle circuit selected by `--depth`. Missing keys are generated first. */
  readonly needsCircuit: boolean;
  /** Selects another built-in circuit. `bench all` omits such benchmarks, because their keys take minutes to generate. */
  circuitId?(options: { depth: number; batch: number }): string;
  /** Whether the benchmark needs pregenerated proofs for the Merkle circuit. */
  readonly needsProofs?: true;
  /** Whether the benchmark requires a GPU. `bench all` omits such benchmarks. */
  readonly needsGpu?: true;
  /** Whether the report includes operations per second. */
  readonly perSecond?: true;
  /** Returns the parameter sets to measure. Each set produces one result. */
  cases(options: { depth: number; threads: number; batch: number; trees: readonly number[] }): readonly CaseParams[];
  /** Imports the implementation of one side of the comparison. Only that side's child process calls this method. */
  contender(side: Side): Promise<ContenderFactory>;
}
