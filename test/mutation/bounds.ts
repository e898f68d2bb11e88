/** Mutants that each remove one bound of the resource tables in SECURITY.md, in the order of the tables. */
import type { Mutant } from './checkout.ts';

const GATEWAY: readonly Mutant[] = [];

// Validators check the files of registered circuits.
const VALIDATOR: readonly Mutant[] = [
  {
    id: 'validations-per-owner-unbounded',
    description: "An owner's registrations are validated concurrently.",
    edits: [
      {
        file: 'src/store/circuits/registrations.ts',
        find: 'AND finished_at IS NULL AND seq < r.seq',
        replace: 'AND false',
      },
    ],
  },
  {
    id: 'single-validator',
    description: 'One validation occupies all validators of a gateway.',
    edits: [{ file: 'src/gateway/options.ts', find: 'validators: 2,', replace: 'validators: 1,' }],
  },
  {
    id: 'validations-in-arrival-order',
    description: "An owner's queued registrations precede the later registrations of other owners.",
    edits: [
      {
        file: 'src/store/circuits/registrations.ts',
        find: 'greatest(created_at, (SELECT max(finished_at) FROM circuit_registrations WHERE owner = r.owner)), seq',
        replace: 'seq',
      },
    ],
  },
  {
    id: 'registrations-unbounded',
    description: 'An owner can queue any number of registrations.',
    edits: [
      { file: 'src/store/circuits/registrations.ts', find: 'quota.ownerRegistrationsMax,', replace: 'Infinity,' },
    ],
  },
  {
    id: 'validator-memory-unbounded',
    description: 'A validator can use any amount of memory.',
    edits: [
      {
        file: 'src/prover/validation/watchdog-thread.ts',
        find: 'rss() > memoryBytesMax',
        replace: 'rss() > memoryBytesMax * Infinity',
      },
    ],
  },
  {
    id: 'validator-time-unbounded',
    description: 'A validation has no deadline.',
    edits: [
      {
        file: 'src/prover/validation/index.ts',
        find: 'timeoutMs, timeoutRemedy:',
        replace: 'timeoutMs: timeoutMs * Infinity, timeoutRemedy:',
      },
    ],
  },
];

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
