/** Mutants that each remove one bound of the resource tables in SECURITY.md, in the order of the tables. */
import type { Mutant } from './checkout.ts';

const GATEWAY: readonly Mutant[] = [];

// Validators check the files of registered circuits.
const VALIDATOR: readonly Mutant[] = [];

// Rows and disk space.
const POSTGRESQL: readonly Mutant[] = [
  {
    id: 'daily-quota-ignores-cancelled',
    description: 'Failed and cancelled tasks do not count towards the daily quota.',
    edits: [{ file: 'src/store/admin/owners.ts', find: 'proofs + failed + cancelled', replace: 'proofs' }],
  },
];

// What one owner can use of the coordinators and the fleet.
const COORDINATOR_PER_OWNER: readonly Mutant[] = [];

// What one worker can use of the coordinators and the queue.
const COORDINATOR_PER_WORKER: readonly Mutant[] = [];

// What one owner can use of a worker.
const WORKER: readonly Mutant[] = [];

export const BOUND_MUTANTS = [
  ...GATEWAY,
  ...VALIDATOR,
  ...POSTGRESQL,
  ...COORDINATOR_PER_OWNER,
  ...COORDINATOR_PER_WORKER,
  ...WORKER,
];
