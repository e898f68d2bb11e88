/** The IDs and public signals of the transition circuits. Unlike family.ts, this module is browser-safe. */
import { MERKLE_DEPTH_MAX } from '../../trees/shape.ts';
import { type CircuitIds, parseCircuitId, signalArray } from '../ids.ts';

/** The compiler needs about 3 MB per leaf, and its WebAssembly build is limited to 4 GiB. */
const APPEND_CAPACITY_MAX = 512;
const UPDATE_CAPACITY_MAX = 16;

export const APPEND_IDS: CircuitIds<'depth' | 'n'> = {
  type: 'merkle-append',
  parameters: ['depth', 'n'],
  limits: `DEPTH from 1 to ${MERKLE_DEPTH_MAX}; N a power of two, at most ${APPEND_CAPACITY_MAX} and 2^DEPTH`,
  accepts: ({ depth, n }) =>
    depth <= MERKLE_DEPTH_MAX && (n & (n - 1)) === 0 && n <= Math.min(APPEND_CAPACITY_MAX, 2 ** depth),
};

export const UPDATE_IDS: CircuitIds<'depth' | 'n'> = {
  type: 'merkle-update',
  parameters: ['depth', 'n'],
  limits: `DEPTH from 1 to ${MERKLE_DEPTH_MAX}; N from 1 to ${UPDATE_CAPACITY_MAX}`,
  accepts: ({ depth, n }) => depth <= MERKLE_DEPTH_MAX && n <= UPDATE_CAPACITY_MAX,
};

export const APPEND_PUBLIC_SIGNALS = ['oldRoot', 'newRoot', 'start', 'count', 'challenge', 'evaluation'];
export const updatePublicSignals = (n: number): string[] => [
  'oldRoot',
  'newRoot',
  ...signalArray('indices', n),
  ...signalArray('newLeaves', n),
];

export interface TransitionCircuit {
  readonly circuitId: string;
  readonly type: 'append' | 'update';
  readonly depth: number;
  /** Maximum number of leaves that one proof covers: the n of the ID. */
  readonly capacity: number;
}

/** Parses `merkle-append-<depth>-<n>` or `merkle-update-<depth>-<n>`. Returns undefined for any other ID. */
export function transitionCircuit(circuitId: string): TransitionCircuit | undefined {
  const append = parseCircuitId(APPEND_IDS, circuitId);
  const parameters = append ?? parseCircuitId(UPDATE_IDS, circuitId);
  return (
    parameters && { circuitId, type: append ? 'append' : 'update', depth: parameters.depth, capacity: parameters.n }
  );
}

/** Returns the ID of a transition circuit, without checking the limits of its family. */
export const transitionCircuitId = (type: TransitionCircuit['type'], depth: number, capacity: number): string =>
  `${(type === 'append' ? APPEND_IDS : UPDATE_IDS).type}-${depth}-${capacity}`;
