/**
 * Generates a reproducible sequence of faults from a seed. The seed does not control process scheduling.
 *
 * The first part of a plan cycles through every fault kind and component. This part is half of the plan (rounded up) or
 * one full cycle, whichever is longer. The remaining faults are random, and some start before the previous fault has
 * ended.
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

export function planFaults(random: SeededRandom, count: number): Fault[] {
  const cycle = FAULT_KINDS.flatMap((kind) => targetsFor(kind).map((component) => ({ kind, component })));
  const half = Math.max(Math.ceil(count / 2), Math.min(count, cycle.length));
  const plan: Fault[] = [];
  while (plan.length < count) {
    const turn = plan.length < half ? cycle[plan.length % cycle.length] : undefined;
    const kind = turn?.kind ?? pick(random, FAULT_KINDS);
    const component = turn?.component ?? pick(random, targetsFor(kind));
    const before = plan.at(-1);
    const overlaps =
      turn === undefined && before?.overlaps === false && before.component !== component && random.below(3) === 0;
    const delayMs = random.below(DELAY_MS_MAX);
    const durationMs =
      kind === 'pause' || kind === 'partition'
        ? PAUSE_MS_MIN + random.below(PAUSE_MS_MAX - PAUSE_MS_MIN)
        : random.below(DOWNTIME_MS_MAX);
    plan.push({ kind, component, delayMs, durationMs, overlaps });
  }
  return plan;
}

const targetsFor = (kind: FaultKind): readonly ComponentName[] =>
  kind === 'failover' ? ['postgres'] : kind === 'partition' ? COORDINATORS : COMPONENT_NAMES;

/** Number of faults needed to apply each kind to each eligible component once. */
export const FAULT_CYCLE_LENGTH = FAULT_KINDS.reduce((sum, kind) => sum + targetsFor(kind).length, 0);

export function pick<T>(random: SeededRandom, from: readonly T[]): T {
  const chosen = from[random.below(from.length)];
  if (chosen === undefined) throw new Error('cannot pick from an empty list');
  return chosen;
}
