/**
 * Filters the lists of tasks and submissions, at a cost that does not depend on the number of tasks.
 *
 * Each filter that has an index proposes a limited number of candidates, in the order of the list. A search takes those
 * of the rarest filter, and checks all filters on their rows. See "Filters" in docs/design/store.md.
 */
import { fromHex } from '../../common/index.ts';
import { joinSql, onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import {
  FIRST_ID,
  type ListPosition,
  type PageBounds,
  type PageQuery,
  pageBounds,
  pageOf,
  tasksByTime,
} from './lists.ts';
import { itemsOf } from './rows.ts';
import type { Metadata } from './submission-types.ts';

/** The filters of both lists. An entry must match all of them. */
export interface ListQuery extends PageQuery {
  /** The earliest creation time. */
  readonly createdAfter?: Date | undefined;
  /** The first creation time that is too late. */
  readonly createdBefore?: Date | undefined;
  readonly circuitId?: string | undefined;
  /** The first hexadecimal digits of the circuit version. */
  readonly versionPrefix?: string | undefined;
  readonly treeId?: string | undefined;
  readonly metadata?: Metadata | undefined;
}

export interface ListPage<Row> {
  readonly rows: readonly Row[];
  /** The position that the next page follows. Absent if the list has ended. */
  readonly next?: ListPosition | undefined;
}

/** One of an owner's lists. */
export interface List<Row> {
  /** `tasks` are single tasks and the items of batches. `submissions` are single tasks and whole batches. */
  readonly name: 'tasks' | 'submissions';
  readonly owner: string;
  /** Returns a query for the `id` and `created_at` of at least the entries of a page, by the list's own filters. */
  entries(page: PageQuery): Sql;
  /** Reads the rows that match all filters, among `ids` or else among `entries`. The result has `next` if it is full. */
  read(page: PageQuery, ids?: readonly string[]): Promise<ListPage<Row>>;
}

/** Maximum number of candidates that one filter proposes at a time. */
const SEARCH_ROWS_MAX = 1_000;
/** Maximum number of times that the filters propose candidates for one page. */
const SEARCH_STEPS_MAX = 20;

/** The predicate and the last column of `tasks_version_idx`. */
const IS_INDEXED = sql`(batch_id IS NULL OR position = 0 OR resubmitted_from IS NOT NULL OR link IS NOT NULL)`;
const SUBMISSION_ID = sql`coalesce(CASE WHEN resubmitted_from IS NULL THEN batch_id END, id)`;

function hasVersion(prefix: string): Sql {
  const [lowest, highest] = ['0', 'f'].map((digit) => fromHex(prefix.padEnd(64, digit)));
  return sql`circuit_digest BETWEEN ${lowest} AND ${highest}`;
}

export const isInRange = ({ createdAfter, createdBefore }: ListQuery): Sql =>
  sql`created_at >= ${createdAfter ?? '-infinity'} AND created_at < ${createdBefore ?? 'infinity'}`;

/** Returns a condition on a row of `tasks` or `batches`. `columns` has expressions for values that the row lacks. */
export function matches(owner: string, query: ListQuery, columns: { metadata?: Sql; trees?: Sql } = {}): Sql {
  const { circuitId, versionPrefix, treeId, metadata } = query;
  const conditions = [sql`owner = ${owner}`, isInRange(query)];
  if (circuitId) conditions.push(sql`circuit_id = ${circuitId}`);
  if (versionPrefix) conditions.push(hasVersion(versionPrefix));
  if (treeId) conditions.push(sql`${columns.trees ?? sql`trees`} @> ${JSON.stringify([{ id: treeId }])}`);
  if (metadata) conditions.push(sql`${columns.metadata ?? sql`metadata`} @> ${JSON.stringify(metadata)}`);
  return joinSql(conditions, ' AND ');
}

/** Reads a page and one more entry, so that a list which ends with a full page has no `next`. */
export async function lookAhead<Row extends ListPosition>(
  query: ListQuery,
  read: (query: ListQuery) => Promise<ListPage<Row>>,
): Promise<ListPage<Row>> {
  const { limit } = query;
  const page = await read({ ...query, limit: limit + 1 });
  return page.rows.length > limit ? { rows: page.rows.slice(0, limit), next: page.rows[limit - 1] } : page;
}

/** Reads a page of a list. If the search has stopped at its limit, the page has `next` although it is not full. */
export const readPage = <Row extends ListPosition>(
  run: Run,
  list: List<Row>,
  query: ListQuery,
): Promise<ListPage<Row>> => lookAhead(query, (longer) => search(run, list, longer));

async function search<Row>(run: Run, list: List<Row>, query: ListQuery): Promise<ListPage<Row>> {
  const { isOldestFirst, limit, treeId, metadata } = query;
  let after = startOf(query);
  const needsSearch = (treeId ?? metadata) !== undefined || usesVersionIndex(list, query);
  if (!needsSearch) return await list.read({ after, isOldestFirst, limit });
  const ofTree = treeId === undefined ? undefined : await allOfTree(run, list, treeId);
  if (ofTree) return await list.read({ after, isOldestFirst, limit }, ofTree);
  const rows: Row[] = [];
  for (let step = 0; step < SEARCH_STEPS_MAX; step++) {
    const candidates = await rarestCandidates(run, list, { ...query, after, limit: SEARCH_ROWS_MAX });
    const found = await list.read({ after, isOldestFirst, limit: limit - rows.length }, candidates.rows);
    rows.push(...found.rows);
    after = found.next ?? candidates.next;
    if (found.next || after === undefined) break;
  }
  return { rows, next: after };
}

/** Returns whether `a` comes after `b` in the list. */
function follows(a: ListPosition, b: ListPosition, { isOldestFirst }: PageQuery): boolean {
  const order = Number(a.created_at) - Number(b.created_at) || Number(a.id > b.id) - Number(a.id < b.id);
  return isOldestFirst ? order > 0 : order < 0;
}

/** Returns the position just before the entries that were created at `time`, in the order of time. */
const positionAt = (time: Date | undefined): ListPosition | undefined => time && { created_at: time, id: FIRST_ID };

/** Returns the cursor or the start of the time range, whichever comes later in the list. */
function startOf(query: ListQuery): ListPosition | undefined {
  const start = positionAt(query.isOldestFirst ? query.createdAfter : query.createdBefore);
  const { after = start } = query;
  return start && after && follows(start, after, query) ? start : after;
}

/** The list of submissions has its own indexes by circuit. */
const usesVersionIndex = ({ name }: List<unknown>, { circuitId, versionPrefix }: ListQuery): boolean =>
  versionPrefix !== undefined || (circuitId !== undefined && name === 'tasks');

/**
 * Returns the IDs of all entries that use a tree. `task_trees` is not ordered by time, so the result is undefined if the
 * tree has too many tasks. It is also undefined for a deleted tree, whose rows are removed from that table.
 */
async function allOfTree(run: Run, { name, owner }: List<unknown>, treeId: string): Promise<string[] | undefined> {
  // A row of `task_trees` belongs to a task, or to a batch whose items inherit its trees.
  const ids =
    name === 'tasks'
      ? sql`task_ids || ARRAY(SELECT id FROM unnest(task_ids) AS holder, ${itemsOf(sql`holder`)} LIMIT ${raw(SEARCH_ROWS_MAX + 1)})`
      : sql`ARRAY(SELECT DISTINCT coalesce((SELECT ${SUBMISSION_ID} FROM tasks WHERE id = holder), holder) FROM unnest(task_ids) AS holder)`;
  // The order selects `task_trees_tree_idx`.
  const [tree] = await run(sql<{ ids: string[] }>`
    SELECT ids::text[] FROM (
      SELECT ${ids} AS ids FROM (
        SELECT ARRAY(
          SELECT task_id FROM task_trees WHERE tree_id = trees.id
          ORDER BY retained_version LIMIT (SELECT ${raw(SEARCH_ROWS_MAX + 1)})) AS task_ids
        FROM trees WHERE id = ${treeId} AND owner = ${owner} AND deleted_at IS NULL OFFSET 0) AS tree
      WHERE cardinality(task_ids) <= ${raw(SEARCH_ROWS_MAX)} OFFSET 0) AS found
    WHERE cardinality(ids) <= ${raw(SEARCH_ROWS_MAX)}`);
  return tree?.ids;
}

/** Returns the IDs of the first filter that has no further candidates, or else of the one that reaches furthest. */
async function rarestCandidates(run: Run, list: List<unknown>, query: ListQuery): Promise<ListPage<string>> {
  const bounds = pageBounds(query);
  const end = positionAt(query.isOldestFirst ? query.createdBefore : query.createdAfter);
  const sources = [
    ...Object.entries(query.metadata ?? {}).map((pair) => withPair(list, pair, bounds)),
    ...(usesVersionIndex(list, query) ? [withCircuit(list, query, bounds)] : []),
    list.entries(query),
  ];
  const order = sql`ORDER BY created_at ${bounds.direction}, id ${bounds.direction}`;
  let rarest: ListPage<string> = { rows: [] };
  for (const source of sources) {
    const candidates = sql<{ ids: string[]; last_time: Date | null }>`
      SELECT coalesce(array_agg(id ${order}), '{}')::text[] AS ids, (array_agg(created_at ${order}))[count(*)] AS last_time
      FROM (SELECT id, created_at FROM (${source}) AS source ${order} LIMIT ${bounds.limit}) AS candidates`;
    const { ids, last_time } = onlyRow(await run(candidates));
    const id = ids[query.limit - 1];
    const next = id && last_time && { created_at: last_time, id };
    if (!next || (end && follows(next, end, query))) return { rows: ids };
    if (!rarest.next || follows(next, rarest.next, query)) rarest = { rows: ids, next };
  }
  return rarest;
}

/** Proposes the entries that have a pair of metadata. */
function withPair({ name, owner }: List<unknown>, [key, value]: [string, string], bounds: PageBounds): Sql {
  const id = name === 'tasks' ? sql`task_id` : sql`submission_id`;
  return sql`
    SELECT ${id} AS id, created_at FROM metadata_index
    WHERE tag = zkraft_metadata_tag(${owner}, ${key}, ${value}) AND ${id} IS NOT NULL AND ${pageOf(bounds, id)}`;
}

/**
 * Proposes the entries of a circuit or a version. The index has only the first item of a batch, but the others were
 * created at the same time. For the list of tasks, it therefore gives times, and the candidates are the tasks of those.
 */
function withCircuit({ name, owner }: List<unknown>, { circuitId, versionPrefix }: ListQuery, bounds: PageBounds): Sql {
  const { time, limit, follows, direction } = bounds;
  const ofOwner = sql`FROM tasks WHERE ${IS_INDEXED} AND owner COLLATE "C" = ${param(owner)}`;
  const ofCircuit = circuitId === undefined ? ofOwner : sql`${ofOwner} AND circuit_id = ${param(circuitId)}`;
  const key = circuitId === undefined ? sql`(circuit_id, circuit_digest)` : sql`circuit_digest`;
  const lastKey = circuitId === undefined ? sql`(versions.circuit, versions.digest)` : sql`versions.digest`;
  const firstVersion = (condition: Sql) =>
    sql`(SELECT circuit_id, circuit_digest ${ofCircuit} AND ${condition} ORDER BY 1, 2 LIMIT 1)`;
  // The recursion skips from each version in the index to the next.
  const eachVersion = (columns: Sql, rest: Sql) => sql`
    WITH RECURSIVE versions (circuit, digest) AS (
      ${firstVersion(sql`true`)}
      UNION ALL SELECT later.* FROM versions, LATERAL ${firstVersion(sql`${key} > ${lastKey}`)} AS later)
    SELECT found.* FROM (
      SELECT * FROM versions AS wanted (circuit, circuit_digest) WHERE ${hasVersion(versionPrefix ?? '')}
    ) AS wanted, LATERAL (
      SELECT ${columns} ${ofOwner} AND circuit_id = wanted.circuit AND circuit_digest = wanted.circuit_digest AND ${rest}
    ) AS found`;
  if (name === 'submissions')
    return eachVersion(sql`${SUBMISSION_ID} AS id, created_at`, pageOf(bounds, SUBMISSION_ID));
  // The tasks of the first time can all precede the page, so take one time more than the limit.
  const firstTimes = sql`ORDER BY created_at ${direction} LIMIT ${limit} + 1`;
  const times = eachVersion(sql`DISTINCT created_at`, sql`created_at ${follows}= ${time} ${firstTimes}`);
  // A lateral join keeps the order of the array, and stops at the limit. A sort would read the tasks of all times.
  return sql`
    SELECT found.* FROM unnest(ARRAY(SELECT DISTINCT created_at FROM (${times}) AS times ${firstTimes})) AS at, LATERAL (
      SELECT id, created_at FROM (${tasksByTime(bounds, sql`owner = ${param(owner)} AND created_at = at`)}) AS tasks
      ORDER BY id ${direction} LIMIT ${limit}) AS found
    LIMIT ${limit}`;
}
