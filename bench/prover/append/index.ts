/**
 * `bench append`: appended leaves per second with the circuit `merkle-append-<depth>-<batch>`.
 *
 * Both sides plan the links, generate the witnesses, prove and verify. zkraft proves a single link, and then a chain
 * with several links per thread. snarkjs has no batch mode, so it always proves a single link with all its threads.
 */

import { ZkraftError } from '../../../src/common/index.ts';
import { builtInCircuit } from '../../../src/prover/index.ts';
import type { Bench } from '../../bench.ts';

const LINKS_PER_THREAD = 4;

export const appendBench: Bench = {
  name: 'append',
  runs: 2,
  needsCircuit: true,
  perSecond: true,
  circuitId: ({ depth, batch }) => {
    const circuit = builtInCircuit(`merkle-append-${depth}-${batch}`);
    if (circuit) return circuit.circuitId;
    const message = `--batch must be a power of two that a tree of depth ${depth} can hold; received ${batch}`;
    throw new ZkraftError('usage', message, { field: 'batch' });
  },
  cases: ({ depth, threads, batch }) => {
    const chain = Math.min(threads * LINKS_PER_THREAD, 2 ** depth / batch);
    return [...new Set([1, chain])].map((links) => ({ depth, threads, batch, links }));
  },
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./snarkjs.ts')).makeSnarkjsAppend,
};
