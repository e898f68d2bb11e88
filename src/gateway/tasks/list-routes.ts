/** The lists of an owner's tasks and submissions, with their filters and cursors. */

import { apiErrorResponses, successBody } from '../../api/common.ts';
import { submissionsQuery, submissionsResponse } from '../../api/monitoring.ts';
import * as schemas from '../../api/tasks.ts';
import type { Static } from '../../api/typebox.ts';
import type { HttpServer } from '../../common/http/index.ts';
import { ZkraftError } from '../../common/index.ts';
import type {
  ListQuery,
  MonitoringStore,
  NetworkArtifacts,
  SubmissionRow,
  TaskRow,
  TaskStore,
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
  readonly artifacts: NetworkArtifacts;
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
    response: { 200: schemas.tasksResponse, ...apiErrorResponses('circuit_not_found', 'tree_not_found') },
  };
  api.get('/tasks', { ...options, schema: tasksSchema }, async (request) => {
    const { status, batch_id: batchId, include_replaced: replaced, order, include } = request.query;
    const withResults = include === 'result';
    const query = {
      status,
      batchId,
      withReplaced: replaced === 'true',
      withResults,
      isOldestFirst: order === 'oldest',
      ...(await readFilters(request.query, request.owner, deps)),
    };
    const { rows, next } = await deps.tasks.list(request.owner, query);
    if (rows.length === 0) await checkCircuitFilter(request, deps.artifacts);
    const completeFrom = await deps.tasks.completeFrom(request.owner, query);
    const tasks = [];
    for (const row of rows) {
      const summary = summaryOf(row, request);
      tasks.push(withResults ? Object.assign(summary, await describeResult(row, deps)) : summary);
    }
    return successBody(request, {
      tasks,
      next_cursor: next && writeCursor(next),
      complete_from: completeFrom?.toISOString(),
    });
  });

  const submissionsSchema = {
    operationId: 'listSubmissions',
    summary: 'List your single tasks and batches, newest first',
    description: `A batch is one entry with its progress; GET /api/v1/tasks?batch_id=ID lists its items. ${NEXT_PAGE}`,
    tags: ['tasks'],
    querystring: submissionsQuery,
    response: { 200: submissionsResponse, ...apiErrorResponses('circuit_not_found', 'tree_not_found') },
  };
  api.get('/submissions', { ...options, schema: submissionsSchema }, async (request) => {
    const { rows, next } = await deps.monitoring.submissions(request.owner, {
      status: request.query.status,
      ...(await readFilters(request.query, request.owner, deps)),
    });
    if (rows.length === 0) await checkCircuitFilter(request, deps.artifacts);
    return successBody(request, {
      submissions: rows.map((row) => describeSubmission(row, request)),
      next_cursor: next && writeCursor(next),
    });
  });
}

type Filters = Omit<Static<typeof submissionsQuery>, 'status'>;

/** Reads the parameters that both lists have. */
async function readFilters(query: Filters, owner: string, deps: ListDependencies): Promise<ListQuery> {
  const { createdAfter, createdBefore } = readTimeRange(query);
  return {
    limit: Number(query.limit),
    after: query.cursor === undefined ? undefined : readCursor(query.cursor),
    createdAfter,
    createdBefore,
    circuitId: query.circuit_id,
    versionPrefix: query.circuit_version,
    treeId: query.tree_id && (await readTree(query.tree_id, owner, deps)),
    metadata: query.metadata,
  };
}

/** Returns the ID of a tree that exists or has been deleted. */
async function readTree(tree: string, owner: string, { trees, tasks }: ListDependencies): Promise<string> {
  try {
    return await trees.idOf(owner, tree);
  } catch (thrown) {
    if (ZkraftError.from(thrown).code !== 'tree_not_found') throw thrown;
  }
  if (await tasks.isDeletedTree(owner, tree)) return tree.toLowerCase();
  throw new ZkraftError('tree_not_found', 'tree not found', {
    field: 'tree_id',
    remedy: 'zkraft trees ls lists your trees; to find the tasks of a deleted tree, give its ID',
  });
}

/** Rejects a filter by a circuit or a version that has never existed for the owner. A filter that matches a task needs no check. */
export async function checkCircuitFilter(
  { owner, query }: { owner: string; query: Pick<Filters, 'circuit_id' | 'circuit_version' | 'cursor'> },
  { circuits }: NetworkArtifacts,
): Promise<void> {
  const { circuit_id: circuitId, circuit_version: version, cursor } = query;
  // The first page has had the same filter.
  if (cursor !== undefined) return;
  if (circuitId !== undefined && !(await circuits.hasExisted(owner, circuitId))) {
    throw new ZkraftError('circuit_not_found', `this API key's owner has never had the circuit ${circuitId}`, {
      field: 'circuit_id',
      remedy: 'zkraft circuits ls lists your circuits',
    });
  }
  if (version !== undefined && !(await circuits.hasExisted(owner, circuitId, version))) {
    const subject = circuitId ?? "a circuit of this API key's owner";
    throw new ZkraftError('circuit_not_found', `${version} has never been a version of ${subject}`, {
      field: 'circuit_version',
      remedy: circuitId
        ? `zkraft circuits show ${circuitId} lists its versions`
        : 'zkraft circuits ls lists your circuits',
    });
  }
}

/** Returns the fields that `include=result` adds. */
async function describeResult(row: TaskRow, { circuits }: ListDependencies) {
  const result = row.status === 'completed' ? resultOf(row, await circuits.pinnedBy(row)) : {};
  return Object.assign(result, linkOf(row), accountOf(row));
}

function describeSubmission(row: SubmissionRow, reader: Reader) {
  if (row.progress === undefined) return summaryOf(row, reader);
  const { external_hash: _firstItemOnly, ...shared } = summaryOf(row, reader);
  return { ...shared, progress: row.progress };
}
