/** The lists of an owner's tasks and submissions, with their filters and cursors. */

import { apiErrorResponses, successBody } from '../../api/common.ts';
import { submissionsQuery, submissionsResponse } from '../../api/monitoring.ts';
import * as schemas from '../../api/tasks.ts';
import type { Static } from '../../api/typebox.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { isUuid, ZkraftError } from '../../common/index.ts';
import type {
  ListQuery,
  MonitoringStore,
  SubmissionRow,
  TaskRow,
  TaskStore,
  TaskSummary,
  TreeStore,
} from '../../store/index.ts';
import type { Circuits } from '../circuits/cache.ts';
import { readCursor, writeCursor } from '../cursors.ts';
import { readTimeRange } from '../time-range.ts';
import { collectMetadata } from './metadata.ts';
import { accountOf, linkOf, type Reader, resultOf, summaryOf } from './response.ts';

interface ListDependencies {
  readonly tasks: TaskStore;
  readonly monitoring: MonitoringStore;
  readonly trees: Pick<TreeStore, 'idOf'>;
  readonly circuits: Circuits;
}

const NEXT_PAGE = 'If next_cursor is present, pass it as cursor with the same filters to get the next page.';

/**
 * Adds `GET /tasks` and `GET /submissions`. Keyset pagination on (created_at, id) keeps pages stable while tasks are
 * added. A forged cursor is harmless, because the query is always restricted to the caller's tasks.
 */
export function addListRoutes(api: HttpServer, deps: ListDependencies): void {
  const options = { config: { scope: 'read' }, preValidation: collectMetadata } as const;
  const tasksSchema = {
    operationId: 'listTasks',
    summary: 'List your tasks, newest first',
    description: `Batch items are listed individually. ${NEXT_PAGE}`,
    tags: ['tasks'],
    querystring: schemas.listQuery,
    response: { 200: schemas.tasksResponse, ...apiErrorResponses('tree_not_found') },
  };
  api.get('/tasks', { ...options, schema: tasksSchema }, async (request) => {
    const { status, batch_id: batchId, include_replaced: replaced, order, include } = request.query;
    const withResults = include === 'result';
    const { rows, next } = await deps.tasks.list(request.owner, {
      status,
      batchId,
      withReplaced: replaced === 'true',
      withResults,
      isOldestFirst: order === 'oldest',
      ...(await readFilters(request.query, request.owner, deps)),
    });
    const tasks = [];
    for (const row of rows) {
      const summary = summarize(row, request);
      tasks.push(withResults ? Object.assign(summary, await describeResult(row, deps)) : summary);
    }
    return successBody(request, { tasks, next_cursor: next && writeCursor(next) });
  });

  const submissionsSchema = {
    operationId: 'listSubmissions',
    summary: 'List your single tasks and batches, newest first',
    description: `A batch is one entry with its progress; GET /api/v1/tasks?batch_id=ID lists its items. ${NEXT_PAGE}`,
    tags: ['tasks'],
    querystring: submissionsQuery,
    response: { 200: submissionsResponse, ...apiErrorResponses('tree_not_found') },
  };
  api.get('/submissions', { ...options, schema: submissionsSchema }, async (request) => {
    const { rows, next } = await deps.monitoring.submissions(request.owner, {
      status: request.query.status,
      ...(await readFilters(request.query, request.owner, deps)),
    });
    return successBody(request, {
      submissions: rows.map((row) => describeSubmission(row, request)),
      next_cursor: next && writeCursor(next),
    });
  });
}

type Filters = Omit<Static<typeof submissionsQuery>, 'status'>;

/** Reads the parameters that both lists have. */
async function readFilters(query: Filters, owner: string, { trees }: ListDependencies): Promise<ListQuery> {
  const { createdAfter, createdBefore } = readTimeRange(query);
  const hasRange = (createdAfter ?? createdBefore) !== undefined;
  return {
    limit: Number(query.limit),
    after: query.cursor === undefined ? undefined : readCursor(query.cursor),
    createdAfter,
    createdBefore,
    circuitId: query.circuit_id,
    versionPrefix: query.circuit_version,
    treeId: query.tree_id && (await readTree(query.tree_id, hasRange, owner, trees)),
    metadata: query.metadata,
  };
}

/** Returns the ID of a tree. No index has the tasks of a deleted tree, so the search for them needs a time range. */
async function readTree(tree: string, hasRange: boolean, owner: string, trees: ListDependencies['trees']) {
  if (hasRange && isUuid(tree)) return tree.toLowerCase();
  return await trees.idOf(owner, tree).catch((cause: unknown) => {
    if (ZkraftError.from(cause).code !== 'tree_not_found') throw cause;
    throw new ZkraftError('tree_not_found', 'tree not found', {
      field: 'tree_id',
      remedy:
        'zkraft trees ls lists your trees; to find the tasks of a deleted tree, give its ID and a time range ' +
        '(created_after or created_before; --since or --until on the command line)',
    });
  });
}

const summarize = (row: TaskSummary, reader: Reader): schemas.TaskSummaryJson => ({
  priority: row.priority,
  ...summaryOf(row, reader),
});

/** Returns the fields that `include=result` adds. */
async function describeResult(row: TaskRow, { circuits }: ListDependencies) {
  const result = row.status === 'completed' ? resultOf(row, await circuits.pinnedBy(row)) : {};
  return Object.assign(result, linkOf(row), accountOf(row));
}

function describeSubmission(row: SubmissionRow, reader: Reader) {
  if (row.progress === undefined) return summarize(row, reader);
  const { external_hash: _firstItemOnly, ...shared } = summarize(row, reader);
  return { ...shared, progress: row.progress };
}
