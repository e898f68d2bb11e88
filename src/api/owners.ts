/** Request and response schemas of /api/v1/usage and /api/v1/owners. */

import { closed, nextCursor, pageCursor, pageLimit, successResponse } from './common.ts';
import { type Static, type TObject, Type } from './typebox.ts';

export const OWNER = '^[A-Za-z0-9._-]{1,64}$';
const PROOFS_MAX = 1_000_000_000;

const day = (description: string) =>
  Type.Optional(Type.String({ pattern: '^2\\d{3}-\\d{2}-\\d{2}$', description, examples: ['2026-01-31'] }));

const periodFields = {
  from: day('the first UTC day, as YYYY-MM-DD (default: the first day of the month of "to")'),
  to: day('the last UTC day, as YYYY-MM-DD (default: today)'),
};

const limit = (description: string) =>
  Type.Unsafe<number | null>({ type: ['integer', 'null'], minimum: 0, maximum: PROOFS_MAX, description });

const settingsFields = {
  dedicated_workers: Type.Boolean({
    description: "whether the owner's tasks go only to workers whose invitation names the owner (default false)",
  }),
  weight: Type.Integer({
    minimum: 1,
    maximum: 1_000,
    description: 'an integer from 1 (default) to 1000; owners with pending tasks share proving time in this proportion',
  }),
  pending_proofs_max: limit(`the limit on pending proofs, 0 to ${PROOFS_MAX}, or null for server.pending_tasks_max`),
  daily_proofs_max: limit(`the limit on proofs per UTC day, 0 to ${PROOFS_MAX}, or null for server.daily_proofs_max`),
};

const totalsFields = {
  proofs: Type.Integer({ description: 'accepted proofs; each item of a batch counts' }),
  failed: Type.Integer({ description: 'failed tasks' }),
  cancelled: Type.Integer({ description: 'cancelled tasks' }),
  proving_seconds: Type.Number({
    description: 'time for which the tasks occupied worker slots, including attempts without a proof',
  }),
};

const usageFields = {
  owner: Type.String(),
  ...settingsFields,
  ...totalsFields,
  tree_bytes: Type.Integer({ description: 'current size of the stored trees, with their retained versions' }),
  file_bytes: Type.Integer({ description: 'current size of the uploads and circuit files' }),
  task_bytes: Type.Integer({
    description: 'current size of the tasks, with their inputs, results and idempotency keys',
  }),
  log_bytes: Type.Integer({
    description: 'current size of the audit rows, events, webhook deliveries and registrations',
  }),
};

export type OwnerSettings = Static<TObject<typeof settingsFields>>;
export type UsageTotals = Static<TObject<typeof totalsFields>>;
export type OwnerUsage = Static<TObject<typeof usageFields>>;

const periodResponseFields = { from: Type.String(), to: Type.String() };

export const usageQuery = Type.Object(periodFields, { title: 'UsageQuery', ...closed });

export const usageResponse = successResponse(
  'The totals for the period and for each day.',
  {
    ...periodResponseFields,
    ...usageFields,
    storage_bytes_max: Type.Integer({ description: 'the limit on the sum of the four sizes' }),
    days: Type.Array(Type.Object({ day: Type.String(), ...totalsFields }), {
      description: 'the days on which a task finished, oldest first',
    }),
  },
  { title: 'Usage' },
);

export const listQuery = Type.Object(
  {
    ...periodFields,
    limit: pageLimit('owners', 20),
    cursor: pageCursor(OWNER),
  },
  { title: 'OwnersQuery', ...closed },
);

export const listResponse = successResponse(
  'A page of owners.',
  {
    ...periodResponseFields,
    owners: Type.Array(
      Type.Object(usageFields, {
        title: 'OwnerUsage',
        description: "an owner's settings, its totals for a period, and its current storage",
      }),
    ),
    next_cursor: nextCursor,
  },
  { title: 'OwnerPage' },
);

export const params = Type.Object({
  name: Type.String({
    pattern: OWNER,
    description: "the name of the owner's API keys: 1 to 64 letters, digits, dots, underscores or hyphens",
  }),
});

export const updateBody = Type.Partial(Type.Object(settingsFields), {
  title: 'OwnerChanges',
  ...closed,
  examples: [{ weight: 2 }],
});

export const updateResponse = successResponse(
  "The owner's settings after the change.",
  { owner: Type.String(), ...settingsFields },
  { title: 'OwnerSettings' },
);
