/** Simulates fleets of 2 to 1,000 workers with proofs of 0.1 s to 10 minutes. `--verbose` prints the figures. */

import { SEED, scaled } from '../support/scale.ts';
import { MINUTE, SECOND } from './simulation/network.ts';
import { testWorkload, type Workload } from './simulation/workload.ts';

const [SHORT, MEDIUM, LONG] = [100, 30 * SECOND, 10 * MINUTE];

type Row = [
  proofsMs: number[],
  Workload['circuits'],
  workers: number,
  slots: number,
  invitations: number,
  minutes: number,
];

const SMALL: readonly Row[] = [
  [[SHORT], 'registered', 2, 1, 2, 2],
  [[MEDIUM], 'built-in', 2, 1, 1, 20],
  [[MEDIUM], 'registered', 2, 8, 1, 20],
  [[MEDIUM, MEDIUM], 'registered', 12, 1, 3, 20],
  [[SHORT, 3 * SECOND, MEDIUM], 'registered', 2, 1, 1, 20],
  [[SHORT, 3 * SECOND, MEDIUM], 'registered', 3, 4, 2, 20],
  [[SHORT, MEDIUM], 'registered', 3, 4, 2, 20],
];

const LARGE: readonly Row[] = [
  [[SHORT], 'built-in', 10, 4, 1, 1],
  [[MEDIUM], 'built-in', 10, 32, 1, 10],
  [[SHORT, MEDIUM], 'mixed', 100, 1, 3, 10],
  [[LONG], 'built-in', 2, 1, 1, 300],
  [[LONG], 'registered', 50, 1, 3, 100],
  [[SHORT, MEDIUM, LONG], 'mixed', 3, 4, 2, 200],
  [[SHORT], 'registered', 1_000, 1, 3, 0.35],
  [[MEDIUM], 'registered', 1_000, 1, 1, 3],
  [[LONG], 'registered', 1_000, 1, 3, 30],
];

function testRows(rows: readonly Row[], seed: number, isLimited = false): void {
  for (const [proofsMs, circuits, workers, slots, invitations, minutes] of rows)
    testWorkload({ proofsMs, circuits, workers, slots, invitations, durationMs: minutes * MINUTE, seed, isLimited });
}

/** Fleets whose invitations have `--slots`, so that only preemption can make room for another owner. */
const WITHOUT_SPARE_SLOTS: readonly Row[] = [
  [[SHORT, MEDIUM], 'registered', 3, 4, 2, 20],
  [[SHORT, MEDIUM, LONG], 'mixed', 2, 1, 1, 300],
  [[SHORT, LONG], 'mixed', 12, 4, 2, 100],
];

for (let i = 0; i < scaled(1, 3); i++) testRows(SMALL, SEED + i);
testRows(scaled(WITHOUT_SPARE_SLOTS.slice(0, 1), WITHOUT_SPARE_SLOTS), SEED, true);
testRows(scaled(LARGE.slice(0, 2), LARGE), SEED);
