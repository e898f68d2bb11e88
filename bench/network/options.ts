/** Validates the flags of `zkraft bench network`. */
import { type CircuitsFlags, type OwnCircuit, parseOwnCircuit } from '../circuits/options.ts';
import { parseCount, parseRuns, parseThreads, usage } from '../options.ts';

export interface NetworkOptions {
  /** The user's circuit files, or undefined to use Semaphore. The `input` file contains an array of inputs. */
  readonly circuit: OwnCircuit | undefined;
  /** Number of proofs in each batch. */
  readonly batch: number;
  readonly runs: number;
  /** Number of threads that the worker and the local prover each use. */
  readonly threads: number;
}

const DEFAULTS = { batch: 100, runs: 3 } as const;
const BATCH_MAX = 1_000;
const OTHER_FLAGS = ['circuits', 'depth', 'kernel', 'launches', 'measures', 'node'] as const;

/**
 * Validates the flags and applies defaults. Throws `file_not_found` for a missing file and `usage` for other errors.
 */
export function parseNetworkOptions(flags: CircuitsFlags): NetworkOptions {
  for (const flag of OTHER_FLAGS) {
    if (flags[flag] !== undefined) throw usage(flag, 'does not apply to bench network; remove the flag');
  }
  return {
    circuit: parseOwnCircuit(flags),
    batch: parseCount('batch', flags.batch, BATCH_MAX) ?? DEFAULTS.batch,
    runs: parseRuns(flags.runs) ?? DEFAULTS.runs,
    threads: parseThreads(flags.threads),
  };
}
