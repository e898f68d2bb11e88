/** Request and response schemas of /api/v1/usage and /api/v1/owners. */
import Type from 'typebox';
import { closed, requestId } from './common.ts';

const OWNER = '^[A-Za-z0-9._-]{1,64}$';
const PROOFS_MAX = 1_000_000_000;
export const LIST_LIMIT_DEFAULT = 20;

const day = (description: string) =>
  Type.Optional(Type.String({ pattern: '^2\\d{3}-\\d{2}-\\d{2}$', description, examples: ['2026-01-31'] }));

const periodFields = {
  from: day('the first UTC day, as YYYY-MM-DD (default: the first day of the month of "to")'),
  to: day('the last UTC day, as YYYY-MM-DD (default: today)'),
};

const limit = (description: string) =>
  Type.Unsafe<number | null>({ type: ['integer', 'null'], minimum: 0, maximum: PROOFS_MAX, description });

const settingsFields = {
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
  proving_seconds: Type.Number({ description: 'time for which the accepted proofs occupied worker slots' }),
};

const usageFields = {
  owner: Type.String(),
  ...settingsFields,
  ...totalsFields,
  tree_bytes: Type.Integer({ description: 'current size of the stored trees, with their retained versions' }),
  file_bytes: Type.Integer({ description: 'current size of the uploads and circuit files' }),
};

const periodResponseFields = { success: Type.Literal(true), from: Type.String(), to: Type.String() };

export const usageQuery = Type.Object(periodFields, closed);

export const usageResponse = Type.Object(
  {
    ...periodResponseFields,
    ...usageFields,
    days: Type.Array(Type.Object({ day: Type.String(), ...totalsFields }), {
      description: 'the days on which a task completed or failed, oldest first',
    }),
    request_id: requestId,
  },
  { description: 'The totals for the period and for each day.' },
);

export const listQuery = Type.Object(
  {
    ...periodFields,
    limit: Type.Optional(
      Type.String({
        pattern: '^([1-9][0-9]?|100)$',
        description: `maximum number of owners per page, 1 to 100 (default ${LIST_LIMIT_DEFAULT})`,
      }),
    ),
    cursor: Type.Optional(
      Type.String({
        pattern: OWNER,
        description: 'the next_cursor value of the previous page; omit for the first page',
      }),
    ),
  },
  closed,
);

export const listResponse = Type.Object(
  {
    ...periodResponseFields,
    owners: Type.Array(Type.Object(usageFields)),
    next_cursor: Type.Optional(Type.String()),
    request_id: requestId,
  },
  { description: 'A page of owners.' },
);

export const params = Type.Object({
  name: Type.String({
    pattern: OWNER,
    description: "the name of the owner's API keys: 1 to 64 letters, digits, dots, underscores or hyphens",
  }),
});

export const updateBody = Type.Partial(Type.Object(settingsFields), { ...closed, examples: [{ weight: 2 }] });

export const updateResponse = Type.Object(
  { success: Type.Literal(true), owner: Type.String(), ...settingsFields, request_id: requestId },
  { description: "The owner's settings after the change." },
);
