/** What the measuring code in a page is asked for, and what it returns. Both Node and the pages load this module. */
import { median } from '../harness/statistics.ts';

export interface TimingRequest {
  /** A key of `PROVERS`. */
  readonly prover: string;
  readonly zkey: string | Blob;
  readonly wasm: string | Blob;
  readonly input: unknown;
  /** Prepares the prover before the first proof is timed. */
  readonly warms?: boolean;
  /** The most proofs after the first. Slow proofs are repeated less often. */
  readonly laterProofs: number;
  /** Default: each prover's own choice. */
  readonly threads?: number | undefined;
}

export interface TimedProof {
  readonly wallMs: number;
  readonly proof: unknown;
  readonly publicSignals: unknown;
}

export interface Timings {
  readonly threads: number;
  /** The arithmetic that the prover chose, if it has a choice. */
  readonly tier?: string | undefined;
  /** Without `warms`, the first includes loading the library and the files. */
  readonly proofs: readonly TimedProof[];
  /** The longest delay of a timer on the main thread. */
  readonly stallMs: number;
  /** The number of main-thread tasks of 50 ms or more, if the browser reports them. */
  readonly longTasks: number | undefined;
}

export const LATER_PROOFS = 4;

/** Returns the one sample that a page gives: the time of its first proof, or the median of its later proofs. */
export const proofMs = ({ proofs }: Timings, which: 'first' | 'later'): number =>
  median((which === 'later' ? proofs.slice(1) : proofs.slice(0, 1)).map(({ wallMs }) => wallMs));

/** Returns the time after which a measurement counts as hung. snarkjs needs about 0.1 s per proof and MB of the key. */
export const timeLimitMs = (zkeyBytes: number): number => 120_000 + Math.round(zkeyBytes / 200);
