/** Routes under /api/v1/trees: create, change and delete stored trees, and read their versions, contents and paths. */
import { Readable } from 'node:stream';
import type { FastifyReply, FastifyRequest } from 'fastify';
import {
  apiErrorResponses,
  BODY_ERRORS,
  CIRCUIT_TASK_ERRORS,
  ENCRYPTION_ERRORS,
  noQuery,
  successBody,
} from '../../api/common.ts';
import * as schemas from '../../api/trees.ts';
import type { Static } from '../../api/typebox.ts';
import { extendReadTimeout, type HttpServer } from '../../common/http/index.ts';
import {
  APPEND_LEAVES_MAX,
  checkRowLength,
  checkTreeKind,
  type ErrorCode,
  parseElement,
  parseTreeValue,
  traceparentOf,
  UPDATES_MAX,
  unpackElements,
  ZkraftError,
} from '../../common/index.ts';
import { type SparseEntry, sparsePathToJson, type TreeHasher, treeShape } from '../../prover/internal.ts';
import {
  type ChangeOptions,
  type ChangeRequest,
  changeCount,
  type StoredTree,
  TAGS_MAX,
  type TreeCaller,
  type TreeStore,
} from '../../store/index.ts';
import { checkIdempotencyKey } from '../caller.ts';
import { cursorAfter, readCursor, writeCursor } from '../cursors.ts';
import type { GatewayMetrics } from '../metrics.ts';
import type { TreeLimits } from '../options.ts';
import { readMember } from '../tasks/references.ts';
import type { Transitions } from '../tasks/transitions.ts';
import { describePath, describeTree, describeVersion } from './responses.ts';
import { hashRowArray, readLeafArray, readLeafLines } from './uploads.ts';

export interface TreeRouteDependencies {
  readonly trees: TreeStore;
  readonly hasher: TreeHasher;
  readonly treeLimits: TreeLimits;
  readonly transitions: Transitions;
  readonly metrics: GatewayMetrics;
  readonly admissionWaitMs: number;
  readonly uploadIdleMs: number;
}

/** What each download route returns. It reads `chunkLines` at a time, which fit in the memory that a download reserves. */
const DOWNLOADS = [
  {
    contents: 'leaves',
    operationId: 'getLeaves',
    line: 'leaf',
    note: 'A removed leaf appears as the zero value.',
    chunkLines: 4_096,
    read: async (trees: TreeStore, tree: StoredTree, from: number, to: number) =>
      unpackElements(await trees.leaves(tree, from, to), 'leaves'),
  },
  {
    contents: 'entries',
    operationId: 'getEntries',
    line: 'key,value pair',
    note: 'The entries of a sparse tree are in path order: by bit 0 of the key, then by bit 1, and so on.',
    chunkLines: 1_024,
    read: async (trees: TreeStore, tree: StoredTree, from: number, to: number) =>
      (await trees.entries(tree, from, to)).map(({ key, value }) => `${key},${value}`),
  },
] as const;
/** The error for a change that has neither contents nor a cursor: its code, its field and what it lacks. */
const EMPTY_CHANGE = {
  append: ['invalid_leaves', 'leaves', 'leaf'],
  update: ['invalid_request', 'updates', 'leaf'],
  remove: ['invalid_request', 'remove', 'member'],
  entries: ['invalid_request', 'set', 'entry to set or key to delete'],
} as const;
const tags = ['trees'];

const HASH_ERRORS: readonly ErrorCode[] = ['prover_crashed', 'out_of_memory'];
const KEY_ERRORS: readonly ErrorCode[] = [...CIRCUIT_TASK_ERRORS, 'circuit_unavailable', 'circuit_preparing'];
const WRITE_ERRORS: readonly ErrorCode[] = [
  ...KEY_ERRORS,
  ...BODY_ERRORS,
  ...HASH_ERRORS,
  'invalid_idempotency_key',
  'idempotency_conflict',
  'storage_quota_exceeded',
  'wrong_tree_kind',
];
const CHANGE_ERRORS: readonly ErrorCode[] = [
  ...WRITE_ERRORS,
  'tree_not_found',
  'invalid_leaf',
  'tree_busy',
  'tree_syncing',
  'tree_version_conflict',
  'tree_root_mismatch',
  'chain_too_long',
  'backlog_full',
  'proof_quota_exceeded',
];
const CONSENT_ERRORS: readonly ErrorCode[] = ['change_restores_members', 'change_reuses_positions'];
const VERSION_ERRORS: readonly ErrorCode[] = ['tree_not_found', 'tree_version_not_found'];
const CONTENT_ERRORS: readonly ErrorCode[] = [...VERSION_ERRORS, 'wrong_tree_kind'];

const errors = (...codes: ErrorCode[]) => apiErrorResponses(...ENCRYPTION_ERRORS, ...codes);

export function addTreeRoutes(api: HttpServer, deps: TreeRouteDependencies): void {
  addWriteRoutes(api, deps);
  addMetadataRoutes(api, deps);
  addLeafRoutes(api, deps);
}

function addWriteRoutes(
  api: HttpServer,
  { trees, hasher, treeLimits, transitions, metrics, admissionWaitMs, uploadIdleMs }: TreeRouteDependencies,
): void {
  const changed = schemas.treeResponse('The tree at the version that the request created.');

  /**
   * Runs a write in a slot, after the earlier writes to the tree. While another process holds the tree's lock, the write
   * gives up its slot and queues again.
   */
  async function write<T>(
    { admission }: FastifyRequest,
    slots: 'tree_writes' | 'deletions',
    id: string,
    work: () => Promise<T>,
  ): Promise<T> {
    const endMs = performance.now() + admissionWaitMs;
    for (;;) {
      try {
        return await admission.inSlot(slots, work, id);
      } catch (error) {
        if (ZkraftError.from(error).code !== 'tree_busy' || performance.now() >= endMs) throw error;
      }
    }
  }

  /** Applies the change that `read` returns. The tree is not locked until `read` has validated the complete body. */
  const applyChange = async (
    request: FastifyRequest,
    reply: FastifyReply,
    reference: string,
    read: () => Promise<ChangeRequest>,
    reportsReplaced = false,
  ) => {
    const caller = callerOf(request);
    const target = await trees.get(caller.owner, reference);
    const { id } = target;
    request.admission.leaveSlot();
    const change = await read();
    const { type } = change;
    const changesNothing =
      changeCount(change) === 0 && !change.syncing && (change.cursor ?? change.syncBase ?? change.rows) === undefined;
    if (type !== 'rollback' && type !== 'truncate' && changesNothing) {
      const [code, field, noun] = EMPTY_CHANGE['remove' in change ? 'remove' : type];
      throw new ZkraftError(code, `${field} is empty`, { field, remedy: `send at least one ${noun}, or a cursor` });
    }
    await transitions.prepareChange(target, change);
    const { tree, created, removedIndices } = await write(request, 'tree_writes', id, async () =>
      trees.change(
        caller,
        id,
        change,
        treeLimits,
        hasher,
        await transitions.planner(caller, target, change, request.admission),
      ),
    );
    if (created) {
      const count = removedIndices?.length ?? changeCount(change);
      request.admission.keepQuota();
      metrics.treeVersions.inc({ type });
      if (count > 0) metrics.treeLeaves.inc({ type }, count);
      request.log.info(
        {
          tree_id: id,
          owner: caller.owner,
          tree_version: tree.version,
          type,
          count,
          task_id: tree.transition?.taskId,
        },
        'tree changed',
      );
    }
    // The change has succeeded, so the request must not fail.
    const replaced =
      reportsReplaced && 'updates' in change
        ? await trees.replacements(caller.owner, tree, change.updates).catch(() => undefined)
        : undefined;
    reply.header('x-cache', created ? 'MISS' : 'HIT');
    return successBody(request, {
      ...describeTree(request, tree),
      ...(removedIndices && { removed_indices: removedIndices }),
      ...(replaced && { empty_indices: replaced.emptyIndices, remaining_indices: replaced.remainingIndices }),
    });
  };

  api.post(
    '/trees',
    {
      config: { scope: 'trees' },
      schema: {
        operationId: 'createTree',
        summary: 'Create an empty Merkle tree',
        description:
          'A tree holds up to 2^24 leaves, or 2^22 entries if it is sparse, and is hashed with Poseidon. With prove_transitions, each change submits its transition chain in the ' +
          'same transaction, and a change whose chain cannot be submitted is rejected.',
        tags,
        querystring: noQuery,
        headers: schemas.writeHeaders,
        body: schemas.createBody,
        response: {
          201: schemas.treeResponse('The empty tree at version 0.'),
          200: schemas.treeResponse('An earlier request with the same Idempotency-Key created the tree.'),
          ...errors(...WRITE_ERRORS, 'invalid_depth', 'tree_name_taken'),
        },
      },
    },
    async (request, reply) => {
      const {
        name = null,
        kind = 'fixed',
        zero_value: zero,
        row_length: rowLength = null,
        prove_transitions: provesTransitions = false,
      } = request.body;
      const { public_leaves: publicLeaves = provesTransitions, circuit_versions: circuitVersions = null } =
        request.body;
      const shape = treeShape({
        kind,
        depth: request.body.depth,
        ...(zero !== undefined && { zeroValue: parseElement(zero, 'zero_value', 'invalid_request') }),
      });
      const settings = await transitions.checkSettings({
        name,
        shape,
        rowLength,
        publicLeaves,
        provesTransitions,
        circuitVersions,
      });
      const { tree, created } = await trees.create(
        callerOf(request),
        { ...settings, hasDefaultDepth: kind === 'sparse' && request.body.depth === undefined },
        treeLimits,
        hasher,
      );
      if (created) request.log.info({ tree_id: tree.id, owner: request.owner }, 'tree created');
      reply.header('x-cache', created ? 'MISS' : 'HIT').header('location', `/api/v1/trees/${tree.id}`);
      return reply.code(created ? 201 : 200).send(successBody(request, describeTree(request, tree)));
    },
  );

  api.patch(
    '/trees/:id',
    {
      config: { scope: 'trees', addsToLogs: true },
      schema: {
        operationId: 'setTreeCircuits',
        summary: 'Set the circuit versions that the transition proofs of a tree may use',
        description:
          'Use this route after a key rotation. It creates no version and does not affect chains that were already submitted.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        body: schemas.configureBody,
        response: {
          200: schemas.treeResponse('The tree at its current version.'),
          ...errors(
            ...BODY_ERRORS,
            ...KEY_ERRORS,
            'tree_not_found',
            'tree_busy',
            'storage_quota_exceeded',
            'wrong_tree_kind',
          ),
        },
      },
    },
    async (request) => {
      const tree = await trees.get(request.owner, request.params.id);
      const { circuitVersions } = await transitions.checkSettings({
        ...tree,
        circuitVersions: request.body.circuit_versions,
      });
      const changed = await write(request, 'tree_writes', tree.id, () =>
        trees.setCircuitVersions(callerOf(request), tree.id, circuitVersions),
      );
      return successBody(request, describeTree(request, changed));
    },
  );

  // Only the append route accepts text. The parser leaves the body unread, so that the handler can stream it.
  api.register(async (scope) => {
    scope.addContentTypeParser('text/plain', async () => '');
    (scope as HttpServer).post(
      '/trees/:id/leaves',
      {
        config: { scope: 'trees', listLimit: schemas.APPEND_LIMIT },
        schema: {
          operationId: 'appendLeaves',
          summary: 'Append leaves to a tree',
          description:
            `Accepts JSON with leaves or with rows to hash, or a text/plain body with one leaf on each of up to ${APPEND_LEAVES_MAX} lines. ` +
            'A request creates one version. An invalid or incomplete request changes nothing.',
          tags,
          params: schemas.params,
          querystring: schemas.appendQuery,
          headers: schemas.writeHeaders,
          body: schemas.appendBody,
          response: {
            200: schemas.appendResponse,
            ...errors(...CHANGE_ERRORS, ...CONSENT_ERRORS, 'invalid_leaves', 'tree_full', 'duplicate_leaf'),
          },
        },
      },
      async (request, reply) => {
        let leavesOfRows: string[] | undefined;
        const tree = await applyChange(request, reply, request.params.id, async () => {
          const body = request.body as Static<typeof schemas.appendJson> | '' | undefined;
          const { query } = request;
          const json = body || undefined;
          const options = optionsOf(json, {
            ...query,
            expected_version: numberOf(query.expected_version),
            syncing: flagOf(query.syncing),
            sync_base: numberOf(query.sync_base),
            allow_duplicates: flagOf(query.allow_duplicates),
            restore_members: flagOf(query.restore_members),
            reuse_positions: flagOf(query.reuse_positions),
            row_length: numberOf(query.row_length),
          });
          const append = (leaves: Uint8Array) => ({ type: 'append' as const, ...options, leaves });
          if (json === undefined) {
            extendReadTimeout(request.raw, treeLimits.uploadTimeoutMs, uploadIdleMs);
            return append(await readLeafLines(request));
          }
          const { leaves, rows } = json;
          if (leaves && !rows) return append(await readLeafArray(request, leaves));
          if (leaves || !rows) {
            throw new ZkraftError('invalid_request', 'send exactly one of leaves and rows', { field: 'leaves' });
          }
          const { packed, decimal } = await hashRowArray(request, rows, hasher);
          leavesOfRows = decimal;
          const { length } = rows[0] as string[];
          if (options.rows) checkRowLength(options.rows.length, length, 'rows');
          return { ...append(packed), rows: { length, field: 'rows' } };
        });
        return { ...tree, ...(leavesOfRows && { leaves: leavesOfRows }) };
      },
    );
  });

  api.patch(
    '/trees/:id/leaves',
    {
      config: { scope: 'trees', listLimit: schemas.UPDATE_LIMIT },
      schema: {
        operationId: 'updateLeaves',
        summary: 'Update or remove leaves of a tree',
        description:
          'A request creates one version. With remove, it sets every position of each member to the zero value of the tree, and changes nothing unless all of them are members. ' +
          'With updates, it sets only the given positions. The other leaves keep their indices. A request that only removes leaves may exceed your quotas, within a reserve. ' +
          'A request with remove also needs the leaves scope.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        headers: schemas.writeHeaders,
        body: schemas.updateBody,
        response: {
          200: schemas.updateResponse,
          ...errors(...CHANGE_ERRORS, ...CONSENT_ERRORS, 'invalid_leaf_index', 'leaf_not_found', 'duplicate_leaf'),
        },
      },
    },
    async (request, reply) => {
      const { body, admission } = request;
      const { updates = [], remove } = body;
      // The response shows whether the tree has a member. The check precedes the replay of an idempotency key.
      if (remove !== undefined) request.requireScope('leaves');
      if ((body.updates === undefined) === (remove === undefined)) {
        throw new ZkraftError('invalid_request', 'send exactly one of updates and remove', { field: 'updates' });
      }
      const readUpdates = () =>
        updates.map((update, i) => ({
          leafIndex: update.leaf_index,
          leaf: parseTreeValue(update.leaf, `updates[${i}].leaf`, 'invalid_leaf'),
        }));
      const read = async (): Promise<ChangeRequest> => {
        const options = { type: 'update' as const, ...optionsOf(body) };
        if (remove === undefined) return { ...options, updates: readUpdates() };
        const readMembers = () => remove.map((member, i) => readMember(member, `remove[${i}]`));
        return { ...options, remove: await admission.parse(readMembers) };
      };
      return await applyChange(request, reply, request.params.id, read, body.report_replaced && request.mayReadLeaves);
    },
  );

  api.patch(
    '/trees/:id/entries',
    {
      config: { scope: 'trees', listLimit: schemas.ENTRIES_LIMIT },
      schema: {
        operationId: 'changeEntries',
        summary: 'Insert, replace or delete entries of a sparse tree',
        description:
          'A request creates one version, and may name each key once. A request that only deletes entries may exceed your storage quota, within a reserve.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        headers: schemas.writeHeaders,
        body: schemas.entriesBody,
        response: {
          200: changed,
          ...errors(...CHANGE_ERRORS, 'change_restores_members', 'invalid_entry', 'key_collision', 'tree_full'),
        },
      },
    },
    (request, reply) =>
      applyChange(request, reply, request.params.id, async () => {
        const { set = [], delete: keys = [] } = request.body;
        if (set.length + keys.length > UPDATES_MAX) {
          const { rule, remedy } = schemas.ENTRIES_LIMIT;
          throw new ZkraftError('invalid_request', rule, { field: 'set', remedy });
        }
        return {
          type: 'entries',
          ...optionsOf(request.body),
          protectValues: request.body.protect_values || undefined,
          set: parseEntries(set),
          delete: keys.map((key, i) => parseTreeValue(key, `delete[${i}]`, 'invalid_entry')),
        };
      }),
  );

  api.post(
    '/trees/:id/truncate',
    {
      config: { scope: 'trees' },
      schema: {
        operationId: 'truncateTree',
        summary: 'Drop the last leaves of a tree',
        description:
          'Creates a version with the size and root that the tree would have without those leaves. ' +
          'A truncation may exceed your storage quota, within a reserve. It is rejected for a tree with prove_transitions.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        headers: schemas.writeHeaders,
        body: schemas.truncateBody,
        response: { 200: changed, ...errors(...CHANGE_ERRORS, 'duplicate_leaf') },
      },
    },
    (request, reply) =>
      applyChange(request, reply, request.params.id, async () => ({
        type: 'truncate',
        ...optionsOf(request.body),
        count: request.body.count,
      })),
  );

  api.post(
    '/trees/:id/rollback',
    {
      config: { scope: 'trees' },
      schema: {
        operationId: 'rollbackTree',
        summary: 'Return a tree to a retained version',
        description:
          'Creates a new version with the leaves or entries, size, root, sequence and, unless the request gives one, cursor of to_version. The versions in between stay readable, except those of an unfinished sync, whose contents are deleted. ' +
          'A rollback may exceed your storage quota, within a reserve. It is rejected for a tree with prove_transitions.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        headers: schemas.writeHeaders,
        body: schemas.rollbackBody,
        response: { 200: changed, ...errors(...CHANGE_ERRORS, 'tree_version_not_found', 'rollback_restores_members') },
      },
    },
    (request, reply) =>
      applyChange(request, reply, request.params.id, async () => {
        const { to_version: toVersion, tag } = request.body;
        const rollback = { type: 'rollback' as const, ...optionsOf(request.body) };
        if (toVersion !== undefined && tag === undefined) return { ...rollback, toVersion };
        if (toVersion === undefined && tag !== undefined) return { ...rollback, tag };
        throw new ZkraftError('invalid_request', 'send exactly one of to_version and tag', { field: 'to_version' });
      }),
  );

  api.post(
    '/trees/:id/preview',
    {
      config: { scope: 'leaves', listLimit: schemas.PREVIEW_LIMIT },
      schema: {
        operationId: 'previewChange',
        summary: 'Count the members that a change would bring back, and the indices that it would reuse',
        description:
          'Compares the leaves or entries with the last complete version and with the record of those that have left. It changes nothing.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        body: schemas.previewBody,
        response: {
          200: schemas.previewResponse,
          ...errors(
            ...BODY_ERRORS,
            'tree_not_found',
            'tree_busy',
            'wrong_tree_kind',
            'invalid_leaf',
            'invalid_leaves',
            'invalid_entry',
          ),
        },
      },
    },
    async (request) => {
      const { leaves, start, set } = request.body;
      if (set === undefined ? leaves === undefined : (leaves ?? start) !== undefined) {
        throw new ZkraftError('invalid_request', 'send either leaves, with or without start, or set', {
          field: 'leaves',
        });
      }
      const id = await trees.idOf(request.owner, request.params.id);
      request.admission.leaveSlot();
      const indexOf = (position: number) => (start === undefined ? undefined : start + position);
      const additions = leaves
        ? { leaves: await readLeafArray(request, leaves), indexOf }
        : { set: parseEntries(set ?? []), protectValues: true as const };
      return successBody(
        request,
        await write(request, 'tree_writes', id, () => trees.preview(request.owner, id, additions)),
      );
    },
  );

  api.put(
    '/trees/:id/tags/:tag',
    {
      config: { scope: 'trees', addsToLogs: true, isBodyOptional: true },
      schema: {
        operationId: 'tagTree',
        summary: 'Name a version of a tree, and retain it',
        description: `Moves the tag if it exists. A tree has at most ${TAGS_MAX} tags.`,
        tags,
        params: schemas.tagParams,
        querystring: noQuery,
        body: schemas.tagBody,
        response: {
          200: schemas.treeResponse('The tree at the tagged version.'),
          ...errors(...BODY_ERRORS, ...VERSION_ERRORS, 'tree_busy', 'tree_syncing', 'storage_quota_exceeded'),
        },
      },
      async preValidation(request) {
        request.body ??= {};
      },
    },
    async (request) => {
      const { owner, params, body } = request;
      const id = await trees.idOf(owner, params.id);
      const at = { version: body.version, root: parseRoot(body.root, 'root') };
      const tree = await write(request, 'tree_writes', id, () => trees.tag(callerOf(request), id, params.tag, at));
      return successBody(request, describeTree(request, tree));
    },
  );

  api.delete(
    '/trees/:id/tags/:tag',
    {
      config: { scope: 'trees' },
      schema: {
        operationId: 'untagTree',
        summary: 'Delete a tag of a tree',
        description:
          'A version that loses its tag is retained for 24 more hours, or trees.version_retention if that is less.',
        tags,
        params: schemas.tagParams,
        querystring: noQuery,
        response: { 200: schemas.untagResponse, ...errors(...VERSION_ERRORS, 'tree_busy') },
      },
    },
    async (request) => {
      const id = await trees.idOf(request.owner, request.params.id);
      await write(request, 'tree_writes', id, () => trees.untag(callerOf(request), id, request.params.tag));
      return successBody(request, { tree_id: id });
    },
  );

  api.delete(
    '/trees/:id',
    {
      config: { scope: 'trees' },
      schema: {
        operationId: 'deleteTree',
        summary: 'Delete a tree and all its versions',
        description:
          'Deletes the encryption key of the tree and erases the private inputs of its tasks. Proofs remain available, and earlier backups still contain the tree.',
        tags,
        params: schemas.params,
        querystring: schemas.deleteQuery,
        response: {
          200: schemas.deleteResponse,
          ...errors('tree_not_found', 'tree_busy', 'tree_in_use', 'tree_has_tags', 'tree_version_conflict'),
        },
      },
    },
    async (request) => {
      const id = await trees.idOf(request.owner, request.params.id);
      const { expected_version: version, delete_tagged: tagged } = request.query;
      const deletion = { expectedVersion: numberOf(version), deleteTagged: flagOf(tagged) };
      await write(request, 'deletions', id, () => trees.delete(callerOf(request), id, deletion));
      request.log.info({ tree_id: id, owner: request.owner }, 'tree deleted');
      return successBody(request, { tree_id: id });
    },
  );
}

function addMetadataRoutes(api: HttpServer, { trees }: TreeRouteDependencies): void {
  api.get(
    '/trees',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'listTrees',
        summary: 'List your trees, newest first',
        description: 'A tree whose stored root is damaged is listed with a null root.',
        tags,
        querystring: schemas.treesQuery,
        response: { 200: schemas.treesResponse, ...errors() },
      },
    },
    async (request) => {
      const { cursor } = request.query;
      const limit = Number(request.query.limit);
      const rows = await trees.list(request.owner, limit + 1, cursor === undefined ? undefined : readCursor(cursor));
      return successBody(request, {
        trees: rows.slice(0, limit).map((tree) => describeTree(request, tree)),
        next_cursor: cursorAfter(rows, limit, ({ createdAt, id }) => writeCursor({ created_at: createdAt, id })),
      });
    },
  );

  api.get(
    '/trees/:id',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'getTree',
        summary: 'Get the current version, size and root of a tree',
        tags,
        params: schemas.params,
        querystring: schemas.treeQuery,
        response: {
          200: schemas.treeResponse('The tree at its current version, or at that of the tag.'),
          ...errors(...VERSION_ERRORS),
        },
      },
    },
    async (request) =>
      successBody(
        request,
        describeTree(request, await trees.get(request.owner, request.params.id, { tag: request.query.tag })),
      ),
  );

  api.get(
    '/trees/:id/versions',
    {
      config: { scope: 'read' },
      schema: {
        operationId: 'listTreeVersions',
        summary: 'List the retained versions of a tree and their roots, newest first',
        tags,
        params: schemas.params,
        querystring: schemas.versionsQuery,
        response: { 200: schemas.versionsResponse, ...errors('tree_not_found') },
      },
    },
    async (request) => {
      const limit = Number(request.query.limit);
      const rows = await trees.versions(request.owner, request.params.id, limit + 1, numberOf(request.query.cursor));
      return successBody(request, {
        versions: rows.slice(0, limit).map((version) => describeVersion(request, version)),
        next_cursor: cursorAfter(rows, limit, ({ version }) => String(version)),
      });
    },
  );
}

function addLeafRoutes(api: HttpServer, { trees, hasher }: TreeRouteDependencies): void {
  api.get(
    '/trees/:id/versions/:version',
    {
      config: { scope: 'leaves' },
      schema: {
        operationId: 'getTreeVersion',
        summary: 'Get a version of a tree with its ordered updates, or the keys that it set and deleted',
        description: 'For the leaves of an append, pass the version, start and count to GET /api/v1/trees/{id}/leaves.',
        tags,
        params: schemas.versionParams,
        querystring: noQuery,
        response: { 200: schemas.versionResponse, ...errors(...VERSION_ERRORS) },
      },
    },
    async (request) => {
      const version = await trees.version(request.owner, request.params.id, Number(request.params.version));
      const updates = version.updates?.map(({ leafIndex, leaf }) => ({ leaf_index: leafIndex, leaf: String(leaf) }));
      const entries = version.entries && {
        set: version.entries.set.map(({ key, value }) => ({ key: String(key), value: String(value) })),
        delete: version.entries.delete.map(String),
      };
      return successBody(request, { ...describeVersion(request, version), ...(updates && { updates }), ...entries });
    },
  );

  for (const { contents, operationId, line, note, chunkLines, read } of DOWNLOADS) {
    api.get(
      `/trees/:id/${contents}`,
      {
        config: { scope: 'leaves' },
        schema: {
          operationId,
          summary: `Download the ${contents} of a tree`,
          description: `Streams the ${contents} of one version. ${note} If an error occurs after the response has started, the gateway aborts the connection.`,
          tags,
          params: schemas.params,
          querystring: schemas.downloadQuery,
          response: { 200: schemas.downloadResponse(line), ...errors(...CONTENT_ERRORS) },
        },
      },
      async (request, reply) => {
        const tree = await trees.get(request.owner, request.params.id, {
          version: numberOf(request.query.version),
          tag: request.query.tag,
        });
        checkTreeKind(tree.shape, contents, 'tree');
        if (tree.isAbandoned) {
          const problem = `version ${tree.version} belongs to a sync that was rolled back, so its ${contents} are gone`;
          throw new ZkraftError('tree_version_not_found', problem, {
            field: 'version',
            remedy: `use version ${tree.syncBase}`,
          });
        }
        const start = numberOf(request.query.start) ?? 0;
        // Fastify reads the response stream even for a HEAD request, so use an empty stream in that case.
        const end =
          request.method === 'HEAD' ? 0 : Math.min(tree.size, start + (numberOf(request.query.count) ?? Infinity));
        async function* lines(): AsyncIterable<string> {
          for (let from = start; from < end; from += chunkLines) {
            yield `${(await read(trees, tree, from, Math.min(end, from + chunkLines))).join('\n')}\n`;
          }
        }
        reply.type('text/plain; charset=utf-8').header('x-tree-version', tree.version).header('x-tree-size', tree.size);
        return reply.send(Readable.from(request.admission.download(lines()), { objectMode: false }) as never);
      },
    );
  }

  api.get(
    '/trees/:id/path',
    {
      config: { scope: 'leaves' },
      schema: {
        operationId: 'getPath',
        summary: 'Get the Merkle path of a leaf by its index',
        description: 'A path reveals the leaf and its neighbouring leaf.',
        tags,
        params: schemas.params,
        querystring: schemas.pathQuery,
        response: {
          200: schemas.pathResponse,
          ...errors(...CONTENT_ERRORS, ...HASH_ERRORS, 'invalid_leaf_index', 'tree_syncing'),
        },
      },
    },
    async (request) => {
      const { owner, params, query } = request;
      const selection = { leafIndex: Number(query.leaf_index), field: 'leaf_index' };
      const at = { version: numberOf(query.version), root: parseRoot(query.root, 'root'), tag: query.tag };
      return successBody(request, describePath(await trees.path(owner, params.id, at, selection, hasher)));
    },
  );

  api.post(
    '/trees/:id/lookup',
    {
      config: { scope: 'leaves' },
      schema: {
        operationId: 'lookupLeaf',
        summary: 'Get the Merkle path of a leaf by its value or its row, or of a key in a sparse tree',
        description:
          'With leaf or row, returns all positions in the selected version and the path of the first; the zero value never matches. With key, returns 200 whether the key is present or absent; ' +
          'the path of an absent key can reveal another entry. The leaf, row or key is sent in the body to keep it out of access logs.',
        tags,
        params: schemas.params,
        querystring: noQuery,
        body: schemas.lookupBody,
        response: {
          200: schemas.lookupResponse,
          ...errors(
            ...CONTENT_ERRORS,
            ...BODY_ERRORS,
            ...HASH_ERRORS,
            'invalid_entry',
            'invalid_leaf',
            'leaf_not_found',
            'tree_syncing',
          ),
        },
      },
    },
    async (request) => {
      const { owner, params, body, admission } = request;
      if ([body.leaf, body.row, body.key].filter((given) => given !== undefined).length !== 1) {
        throw new ZkraftError('invalid_request', 'send exactly one of leaf, row and, for a sparse tree, key', {
          field: 'leaf',
        });
      }
      const at = { version: body.version, root: parseRoot(body.root, 'root'), tag: body.tag };
      if (body.key === undefined) {
        const found = await trees.lookup(owner, params.id, at, readMember(body, ''), hasher);
        return successBody(request, { ...describePath(found), leaf_indices: found.leafIndices });
      }
      const selection = { key: parseTreeValue(body.key, 'key', 'invalid_entry'), field: 'key' };
      const { treeId, version, path } = await trees.path(
        owner,
        params.id,
        at,
        selection,
        hasher,
        admission.reservePeak,
      );
      return successBody(request, { tree_id: treeId, kind: 'sparse' as const, version, ...sparsePathToJson(path) });
    },
  );
}

function callerOf(request: FastifyRequest): TreeCaller {
  checkIdempotencyKey(request);
  const idempotencyKey = request.headers['idempotency-key'] as string | undefined;
  const { owner, id: requestId, keyId, mayReadLeaves } = request;
  return { owner, requestId, traceparent: traceparentOf(request), keyId, idempotencyKey, mayReadLeaves };
}

const numberOf = (digits: string | undefined): number | undefined =>
  digits === undefined ? undefined : Number(digits);

const flagOf = (text: 'true' | 'false' | undefined): boolean | undefined => text && text === 'true';

const parseEntries = (set: readonly Record<'key' | 'value', string>[]): SparseEntry[] =>
  set.map(({ key, value }, i) => ({
    key: parseTreeValue(key, `set[${i}].key`, 'invalid_entry'),
    value: parseTreeValue(value, `set[${i}].value`, 'invalid_entry'),
  }));

const parseRoot = (root: string | undefined, field: string): bigint | undefined =>
  root === undefined ? undefined : parseElement(root, field, 'invalid_request');

type BodyOptions = Omit<Static<typeof schemas.truncateBody>, 'count'>;
type OptionFields = { readonly [Field in keyof BodyOptions]?: BodyOptions[Field] | undefined };

/** Parses the options of a change. Each may be in the body, in the query, or in both if the values are equal. */
function optionsOf(body: OptionFields = {}, query: OptionFields = {}): ChangeOptions {
  function agreed<T>(field: string, read: (fields: OptionFields) => T | undefined): T | undefined {
    const inBody = read(body);
    const inQuery = read(query);
    if (inQuery === undefined || inBody === undefined || inQuery === inBody) return inBody ?? inQuery;
    const message = `${field} differs between the query and the body`;
    throw new ZkraftError('invalid_request', message, { field, remedy: 'send only one of them' });
  }
  const root = (field: 'expected_root' | 'resulting_root') =>
    agreed(field, (fields) => parseRoot(fields[field], field));
  const consent = (field: 'allow_duplicates' | 'restore_members' | 'reuse_positions') =>
    agreed(field, (fields) => fields[field]) || undefined;
  const cursor = agreed('cursor', (fields) => fields.cursor);
  // UTF-8 cannot represent an unpaired surrogate.
  if (cursor !== undefined && (Buffer.byteLength(cursor) > schemas.CURSOR_BYTES_MAX || /\p{Surrogate}/u.test(cursor))) {
    const message = `cursor must be valid Unicode text of at most ${schemas.CURSOR_BYTES_MAX} bytes in UTF-8`;
    throw new ZkraftError('invalid_request', message, { field: 'cursor' });
  }
  const rowLength = agreed('row_length', (fields) => fields.row_length);
  return {
    rows: rowLength === undefined ? undefined : { length: rowLength, field: 'row_length' },
    expectedVersion: agreed('expected_version', (fields) => fields.expected_version),
    expectedRoot: root('expected_root'),
    resultingRoot: root('resulting_root'),
    cursor,
    syncing: agreed('syncing', (fields) => fields.syncing),
    syncBase: agreed('sync_base', (fields) => fields.sync_base),
    allowDuplicates: consent('allow_duplicates'),
    restoreMembers: consent('restore_members'),
    reusePositions: consent('reuse_positions'),
  };
}
