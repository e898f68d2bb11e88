/**
 * Generates a reproducible sequence of faults from a seed. The seed does not control process scheduling.
 *
 * A plan repeats a cycle, each time in a new order, so a run has the same mix of faults wherever it ends. A cycle has every
 * fault kind for every component once, and two evenly spaced failovers. About every fourth fault overlaps the previous one.
 */

import { COMPONENT_NAMES, COORDINATORS, type ComponentName } from '../support/network/components.ts';
import type { SeededRandom } from '../support/seeded-random.ts';

export const FAULT_KINDS = ['failover', 'kill', 'pause', 'restart', 'partition'] as const;
/**
 * Fault kinds:
 * - `failover`: SIGKILL of the PostgreSQL primary, then promotion of its synchronous standby and a new standby.
 * - `kill`: SIGKILL, then a restart.
 * - `pause`: SIGSTOP, then SIGCONT.
 * - `restart`: SIGTERM, a graceful exit, then a restart.
 * - `partition`: a coordinator is disconnected from its peers, then reconnected.
 */
export type FaultKind = (typeof FAULT_KINDS)[number];

export interface Fault {
  readonly kind: FaultKind;
  readonly component: ComponentName;
  /** Additional delay just before the fault is injected, so that faults occur at different stages of a proof. */
  readonly delayMs: number;
  /** Time for which the component stays paused, stopped or partitioned. */
  readonly durationMs: number;
  /** Whether the fault is injected without waiting for recovery from the previous one. */
  readonly overlaps: boolean;
}

const DELAY_MS_MAX = 1_200;
const DOWNTIME_MS_MAX = 2_500;
/** Range of pause and partition durations. It includes values below and above the worker heartbeat timeout. */
const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 7_500;

type Target = Pick<Fault, 'kind' | 'component'>;
const FAILOVER: Target = { kind: 'failover', component: 'postgres' };
const SHUFFLED: readonly Target[] = [
  ...(['kill', 'pause', 'restart'] as const).flatMap((kind) =>
    COMPONENT_NAMES.map((component) => ({ kind, component })),
  ),
  ...COORDINATORS.map((component) => ({ kind: 'partition' as const, component })),
];
export const FAULT_CYCLE_LENGTH = SHUFFLED.length + 2;

export function planFaults(random: SeededRandom, count: number): Fault[] {
  const plan: Fault[] = [];
  while (plan.length < count) {
    const left = [...SHUFFLED];
    for (let turn = 0; turn < FAULT_CYCLE_LENGTH; turn += 1) {
      const isFailover = turn === 0 || turn === Math.floor(FAULT_CYCLE_LENGTH / 2);
      const [{ kind, component } = FAILOVER] = isFailover ? [] : left.splice(random.below(left.length), 1);
      const before = plan.at(-1);
      const overlaps = before?.overlaps === false && before.component !== component && random.below(5) < 2;
      // An overlapping fault must start before the previous one ends.
      const delayMs = random.below(overlaps ? Math.min(DELAY_MS_MAX, before.durationMs + 1) : DELAY_MS_MAX);
      const durationMs =
        kind === 'pause' || kind === 'partition'
          ? PAUSE_MS_MIN + random.below(PAUSE_MS_MAX - PAUSE_MS_MIN)
          : random.below(DOWNTIME_MS_MAX);
      plan.push({ kind, component, delayMs, durationMs, overlaps });
    }
  }
  return plan.slice(0, count);
}

export function pick<T>(random: SeededRandom, from: readonly T[]): T {
  const chosen = from[random.below(from.length)];
  if (chosen === undefined) throw new Error('cannot pick from an empty list');
  return chosen;
}
