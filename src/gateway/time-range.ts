/** Reads the parameters by which a list is limited to a range of time. */
import { parseTime, ZkraftError } from '../common/index.ts';

type TimeQuery = { readonly [Field in 'created_after' | 'created_before']?: string };

/** Throws `invalid_request` for a malformed time, or for a range that ends before it starts. */
export function readTimeRange(query: TimeQuery): Record<'createdAfter' | 'createdBefore', Date | undefined> {
  const createdAfter = readTime(query, 'created_after');
  const createdBefore = readTime(query, 'created_before');
  if (createdAfter && createdBefore && createdAfter > createdBefore) {
    const remedy = 'exchange the two times';
    throw new ZkraftError('invalid_request', 'the time range ends before it starts', {
      field: 'created_before',
      remedy,
    });
  }
  return { createdAfter, createdBefore };
}

/** Returns the time in a field of a query, if it is given. Throws `invalid_request` if it is malformed. */
export function readTime<Field extends string>(
  query: { readonly [Name in Field]?: string },
  field: Field,
): Date | undefined {
  const text = query[field];
  if (text === undefined) return undefined;
  const time = parseTime(text);
  if (time) return time;
  throw new ZkraftError('invalid_request', `${field} is not a date or a time with its zone`, {
    field,
    remedy: 'write it as 2026-03-01 or 2026-03-01T14:00Z; in a URL, a + must be written as %2B',
  });
}
