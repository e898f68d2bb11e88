/** The IDs of the built-in circuits, and what each ID determines. This module is browser-safe. */
import { ZkraftError } from '../../common/core.ts';
import { MERKLE_DEPTH_MAX } from '../trees/shape.ts';

export const BUILT_IN_TYPES = ['merkle', 'merkle-append', 'merkle-update'] as const;
export type BuiltInType = (typeof BUILT_IN_TYPES)[number];

/** Names of the public signals of the inclusion circuit, in circuit order. */
export const MERKLE_PUBLIC_SIGNALS: readonly string[] = ['root', 'externalHash'];
const APPEND_PUBLIC_SIGNALS = ['oldRoot', 'newRoot', 'start', 'count', 'challenge', 'evaluation'];
/** The compiler needs about 3 MB per leaf, and its WebAssembly build is limited to 4 GiB. */
const APPEND_CAPACITY_MAX = 512;
const UPDATE_CAPACITY_MAX = 16;

export interface BuiltInCircuit {
  readonly circuitId: string;
  readonly type: BuiltInType;
  readonly depth: number;
  /** Maximum number of leaves that one proof covers: the n of a transition circuit, or 1 for `merkle-<depth>`. */
  readonly capacity: number;
  /** Names of the public signals, in circuit order. */
  readonly publicSignals: readonly string[];
}

/** Parses `merkle-<depth>`, `merkle-append-<depth>-<n>` or `merkle-update-<depth>-<n>`. Returns undefined otherwise. */
export function builtInCircuit(circuitId: string): BuiltInCircuit | undefined {
  const match = /^(merkle)-([1-9]\d?)$|^(merkle-append|merkle-update)-([1-9]\d?)-([1-9]\d{0,2})$/.exec(circuitId);
  if (match === null) return undefined;
  const type = (match[1] ?? match[3]) as BuiltInType;
  const [depth, capacity] = [Number(match[2] ?? match[4]), Number(match[5] ?? 1)];
  if (depth > MERKLE_DEPTH_MAX) return undefined;
  const circuit = { circuitId, type, depth, capacity };
  if (type === 'merkle') return { ...circuit, publicSignals: MERKLE_PUBLIC_SIGNALS };
  if (type === 'merkle-append') {
    const isValid = (capacity & (capacity - 1)) === 0 && capacity <= Math.min(APPEND_CAPACITY_MAX, 2 ** depth);
    return isValid ? { ...circuit, publicSignals: APPEND_PUBLIC_SIGNALS } : undefined;
  }
  if (capacity > UPDATE_CAPACITY_MAX) return undefined;
  const array = (name: string): string[] => Array.from({ length: capacity }, (_, i) => `${name}[${i}]`);
  return { ...circuit, publicSignals: ['oldRoot', 'newRoot', ...array('indices'), ...array('newLeaves')] };
}

/** Parses an ID as `builtInCircuit` does, but throws `invalid_request`, naming `field`, for any other ID. */
export function requireBuiltInCircuit(circuitId: string, field: string): BuiltInCircuit {
  const circuit = builtInCircuit(circuitId);
  if (circuit !== undefined) return circuit;
  throw new ZkraftError(
    'invalid_request',
    `${field}: "${String(circuitId).slice(0, 80)}" is not a built-in circuit; use merkle-DEPTH, merkle-append-DEPTH-N ` +
      `(N a power of two, at most ${APPEND_CAPACITY_MAX} and 2^DEPTH) or merkle-update-DEPTH-N (N from 1 to ` +
      `${UPDATE_CAPACITY_MAX}), with a depth from 1 to ${MERKLE_DEPTH_MAX}`,
    { field },
  );
}
