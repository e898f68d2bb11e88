/** Request and response schemas of /api/v1/cluster/usage. */
import { closed, count, successResponse, text, time } from './common.ts';
import { type Static, Type } from './typebox.ts';

const group = Type.Enum(['worker', 'pool', 'circuit'], {
  description: 'what a row stands for: worker (default), pool or circuit',
});
export type UsageGroup = Static<typeof group>;

const bound = (description: string) => Type.Optional(Type.String({ maxLength: 64, description }));

export const usageQuery = Type.Object(
  {
    group_by: Type.Optional(group),
    since: bound(
      "a date or an RFC 3339 time, rounded down to a UTC day; by default, the start of the last day's month",
    ),
    until: bound('the exclusive end, rounded up to a UTC day; by default, the end of today'),
  },
  { title: 'NetworkUsageQuery', ...closed },
);

const row = Type.Object(
  {
    name: text(
      "a worker's ID, a pool, a built-in circuit or OWNER/ID; or (none) for workers without a pool, (merged) for the least busy beyond the limits, and (earlier) for usage from before these accounts",
    ),
    proofs: count('accepted proofs'),
    failed_attempts: count('attempts that ended in an error, including those with a wrong input'),
    proving_seconds: Type.Number({ description: "as in the owners' usage, so including attempts without a proof" }),
    connected_seconds: Type.Optional(
      Type.Number({ description: 'time for which the workers were connected to a leader; absent for a circuit' }),
    ),
  },
  { title: 'NetworkUsageRow' },
);
export type UsageRow = Static<typeof row>;

export const usageResponse = successResponse(
  "The totals of the period, most proving time first. They add up to the owners' usage.",
  {
    group_by: group,
    since: time('start of the first day'),
    until: time('end of the last day'),
    rows: Type.Array(row),
  },
  { title: 'NetworkUsage' },
);
