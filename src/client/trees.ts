/**
 * The SDK's methods for stored trees. Requests that create a tree or change its leaves carry an idempotency key, so the
 * gateway applies a retried request only once.
 */
import { ZkraftError } from '../common/core.ts';
import { importLeaves } from './import.ts';
import { callOptions, pathSegment, type Request, type Transport, withQuery } from './transport.ts';
import type { CallOptions, ChangeOptions, TreeClient } from './types.ts';
import { leafLines, readPath, readTree, readTrees, readVersion, readVersions } from './wire.ts';

/** Leaves per download request. A full page of decimal leaves fits in the default response size limit. */
const PAGE_LEAVES = 2 ** 16;
/**
 * Time per leaf that is added to the client's timeout for an append, because the gateway hashes the leaves before it
 * responds.
 */
const APPEND_MS_PER_LEAF = 2;

export function createTreeClient(transport: Transport): TreeClient {
  const pathOf = (tree: string, suffix = ''): string => `api/v1/trees/${pathSegment(tree, 'tree')}${suffix}`;
  const get = async (path: string, options: CallOptions = {}) =>
    (await transport.send({ method: 'GET', path, ...callOptions(options) })).body;
  const change = async (request: Request, options: ChangeOptions) => {
    const headers = { 'idempotency-key': options.idempotencyKey ?? globalThis.crypto.randomUUID() };
    return readTree((await transport.send({ ...request, headers, ...callOptions(options) })).body);
  };
  const appendLines = (tree: string, lines: readonly string[], options: ChangeOptions) => {
    const path = withQuery(pathOf(tree, '/leaves'), { expected_version: options.expectedVersion });
    const timeoutMs = transport.timeoutMs + lines.length * APPEND_MS_PER_LEAF;
    return change({ method: 'POST', path, body: `${lines.join('\n')}\n`, timeoutMs }, options);
  };

  const client: TreeClient = {
    createTree: (
      { name, kind, depth, zeroValue, publicLeaves, proveTransitions, circuitVersions } = {},
      options = {},
    ) => {
      const body = {
        name,
        kind,
        depth,
        zero_value: zeroValue?.toString(),
        public_leaves: publicLeaves,
        prove_transitions: proveTransitions,
        circuit_versions: circuitVersions,
      };
      return change({ method: 'POST', path: 'api/v1/trees', body }, options);
    },
    getTree: async (tree, options) => readTree(await get(pathOf(tree), options)),
    setTreeCircuits: async (tree, circuitVersions, options = {}) =>
      await change({ method: 'PATCH', path: pathOf(tree), body: { circuit_versions: circuitVersions } }, options),
    trees: async ({ limit, cursor, ...options } = {}) =>
      readTrees(await get(withQuery('api/v1/trees', { limit, cursor }), options)),
    deleteTree: async (tree, options = {}) => await transport.delete(pathOf(tree), 'tree_not_found', options),
    appendLeaves: async (tree, leaves, options = {}) => {
      if (leaves.length === 0) {
        throw new ZkraftError('invalid_leaves', 'leaves is empty; pass at least one leaf', { field: 'leaves' });
      }
      return await appendLines(tree, leafLines(leaves, 0), options);
    },
    updateLeaves: async (tree, updates, options = {}) => {
      const body = {
        updates: updates.map(({ leafIndex, leaf }) => ({ leaf_index: leafIndex, leaf: String(leaf) })),
        expected_version: options.expectedVersion,
      };
      return await change({ method: 'PATCH', path: pathOf(tree, '/leaves'), body }, options);
    },
    removeLeaves: async (tree, leafIndices, options) => {
      const { treeId, zeroValue } = await client.getTree(tree, options);
      const updates = leafIndices.map((leafIndex) => ({ leafIndex, leaf: zeroValue }));
      return await client.updateLeaves(treeId, updates, options);
    },
    importLeaves: (tree, leaves, options = {}) => importLeaves({ ...client, appendLines }, tree, leaves, options),
    async *treeLeaves(tree, { version, start = 0, count = Number.POSITIVE_INFINITY, ...options } = {}) {
      // Pin the ID and the version, so that all pages describe the same state of the same tree.
      const current = await client.getTree(tree, options);
      let end = start + count;
      for (let next = start; next < end; next += PAGE_LEAVES) {
        const query = { version: version ?? current.version, start: next, count: Math.min(PAGE_LEAVES, end - next) };
        const path = withQuery(pathOf(current.treeId, '/leaves'), query);
        const { text, headers } = await transport.send({ method: 'GET', path, isText: true, ...callOptions(options) });
        end = Math.min(end, Number(headers.get('x-tree-size') ?? Number.NaN));
        const leaves = text.split('\n').slice(0, -1);
        if (leaves.length !== Math.max(0, Math.min(PAGE_LEAVES, end - next))) {
          throw new ZkraftError(
            'gateway_unavailable',
            'the number of downloaded leaves does not match the X-Tree-Size header; check any proxy in front of the gateway, then retry',
          );
        }
        if (leaves.length > 0) yield leaves;
      }
    },
    treeVersions: async (tree, { limit, cursor, ...options } = {}) =>
      readVersions(await get(withQuery(pathOf(tree, '/versions'), { limit, cursor }), options)),
    treeVersion: async (tree, version, options) =>
      readVersion(await get(pathOf(tree, `/versions/${version}`), options)),
    treePath: async (tree, leafIndex, { version, ...options } = {}) =>
      readPath(await get(withQuery(pathOf(tree, '/path'), { leaf_index: leafIndex, version }), options)),
    lookupLeaf: async (tree, leaf, options = {}) => {
      const request = { path: pathOf(tree, '/lookup'), body: { leaf: String(leaf) }, ...callOptions(options) };
      return readPath((await transport.send({ method: 'POST', ...request })).body);
    },
  };
  return client;
}
