/**
 * `bench tree`: time per hash when building a Merkle tree.
 *
 * zkraft builds a tree of 2^18 leaves, and its time includes leaf validation and thread start-up. The single-threaded
 * baseline would take too long for that tree, so it builds only the subtree over the first 2^11 leaves. The harness
 * checks that both sides compute the same root for that subtree.
 */
import type { Bench } from '../../bench.ts';
import { LEAVES } from './instance.ts';

export const treeBench: Bench = {
  name: 'tree',
  runs: 3,
  needsCircuit: false,
  cases: ({ threads }) => [{ leaves: LEAVES.ours, threads }],
  contender: async (side) =>
    side === 'ours' ? (await import('./ours.ts')).makeOurs : (await import('./baseline.ts')).makeBaseline,
};
