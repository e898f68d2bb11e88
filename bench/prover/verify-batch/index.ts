/**
 * `bench verify-batch`: time per proof when verifying a batch of proofs that share a verification key.
 *
 * zkraft uses one thread. snarkjs, the baseline, uses `--threads` threads and verifies the proofs individually, because
 * it has no batch verification.
 */
import type { Bench } from '../../bench.ts';
import { PROOFS } from '../circuit-files.ts';

export const verifyBatchBench: Bench = {
  name: 'verify-batch',
  runs: 10,
  warmUp: 4 * PROOFS,
  needsCircuit: true,
  needsProofs: true,
  perSecond: true,
  cases: ({ depth, threads }) => [{ depth, threads, proofs: PROOFS }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('../verify/snarkjs.ts')).makeSnarkjs,
};
