/** The cursors of lists. */
import { isLowerCaseUuid, ZkraftError } from '../common/index.ts';
import type { ListPosition } from '../store/index.ts';

/** Returns the cursor of the next page, if there is one. The query must have asked for one row more than `limit`. */
export const cursorAfter = <Row>(
  rows: readonly Row[],
  limit: number,
  cursorOf: (last: Row) => string,
): string | undefined => (rows.length > limit ? cursorOf(rows[limit - 1] as Row) : undefined);

/** Returns the opaque cursor of a list that is ordered by creation time and ID. */
export function writeCursor({ created_at, id }: ListPosition): string {
  return Buffer.from(`${created_at.getTime()} ${id}`).toString('base64url');
}

export function readCursor(cursor: string): ListPosition {
  const [, ms, id = ''] = /^(\d{1,15}) (.+)$/.exec(Buffer.from(cursor, 'base64url').toString('latin1')) ?? [];
  if (!isLowerCaseUuid(id)) {
    throw new ZkraftError('invalid_request', 'cursor is invalid', {
      field: 'cursor',
      remedy: 'use a next_cursor value from this route, or omit the cursor',
    });
  }
  return { created_at: new Date(Number(ms)), id };
}
