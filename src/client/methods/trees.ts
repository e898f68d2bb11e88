/**
 * The SDK's methods for stored trees. Requests that create a tree or change it carry an idempotency key, so the
 * gateway applies a retried request only once.
 */
import { ZkraftError } from '../../common/core/index.ts';
import type { ChangePreview, LookupResult, Tree } from '../api-types.ts';
import {
  callOptions,
  idempotencyHeader,
  pathSegment,
  type Request,
  type Shape,
  type Transport,
  withQuery,
} from '../transport/transport.ts';
import { importEntries, importLeaves } from '../tree-import/import.ts';
import type { ChangeOptions, LeavesOptions, PathOptions, TreeClient, WriteOptions } from '../types.ts';
import { leafLines } from '../values.ts';

/** Lines per download request. A full page fits in the default response size limit. */
const PAGE_LINES = { leaves: 2 ** 16, entries: 2 ** 15 };
/**
 * Time per leaf that is added to the client's timeout for an append, because the gateway hashes the leaves before it
 * responds.
 */
const APPEND_MS_PER_LEAF = 2;
/** Most leaves that `appendLeaves` sends as JSON. A larger append is sent as text, with its options in the URL. */
const JSON_LEAVES_MAX = 1_024;

const TREE: Shape<Tree> = { tree_id: 'string', size: 'number', version: 'number' };
const PREVIEW: Shape<ChangePreview> = { returning_members: 'number', reused_positions: 'number' };
const PATH: Shape<Pick<LookupResult, 'root' | 'siblings'>> = { root: 'string', siblings: 'array' };

const fieldsOf = ({
  expected_version,
  expected_root,
  resulting_root,
  cursor,
  syncing,
  sync_base,
  row_length,
  allow_duplicates,
  restore_members,
  reuse_positions,
}: ChangeOptions) => ({
  expected_version,
  expected_root,
  resulting_root,
  cursor,
  syncing,
  sync_base,
  row_length,
  allow_duplicates,
  restore_members,
  reuse_positions,
});
const selectorOf = ({ version, root, tag }: PathOptions = {}) => ({ version, root, tag });

export function createTreeClient(transport: Transport): TreeClient {
  const pathOf = (tree: string, suffix = ''): string => `api/v1/trees/${pathSegment(tree, 'tree')}${suffix}`;
  const tagPath = (tree: string, tag: string): string => pathOf(tree, `/tags/${pathSegment(tag, 'tag')}`);
  const change = async <Result extends Tree = Tree>(request: Request, options: WriteOptions | undefined) =>
    (await transport.call<Tree>({ ...request, headers: idempotencyHeader(options) }, options, TREE)) as Result;
  const appendLines = (tree: string, lines: readonly string[], options: ChangeOptions) => {
    const path = withQuery(pathOf(tree, '/leaves'), fieldsOf(options));
    const timeoutMs = transport.timeoutMs + lines.length * APPEND_MS_PER_LEAF;
    return change({ method: 'POST', path, body: `${lines.join('\n')}\n`, timeoutMs }, options);
  };
  const lookup = async <Path extends LookupResult>(tree: string, target: object, options: PathOptions | undefined) => {
    const body = { ...target, ...selectorOf(options) };
    return (await transport.call({ method: 'POST', path: pathOf(tree, '/lookup'), body }, options, PATH)) as Path;
  };
  async function* download(tree: string, content: keyof typeof PAGE_LINES, options: LeavesOptions = {}) {
    const { version, tag, start = 0, count = Number.POSITIVE_INFINITY } = options;
    const pageLines = PAGE_LINES[content];
    if (version !== undefined && tag !== undefined) {
      throw new ZkraftError('invalid_request', 'tag cannot be combined with version', { field: 'tag' });
    }
    // Pin the ID and the version, so that all pages describe the same state of the same tree.
    const current = await client.getTree(tree, options);
    let end = start + count;
    for (let next = start; next < end; next += pageLines) {
      const query = {
        version: version === undefined ? current.version : version,
        start: next,
        count: Math.min(pageLines, end - next),
      };
      const path = withQuery(pathOf(current.tree_id, `/${content}`), query);
      const { text, headers } = await transport.send({ method: 'GET', path, isText: true, ...callOptions(options) });
      end = Math.min(end, Number(headers.get('x-tree-size') ?? Number.NaN));
      const lines = text.split('\n').slice(0, -1);
      if (lines.length !== Math.max(0, Math.min(pageLines, end - next))) {
        throw new ZkraftError(
          'gateway_unavailable',
          `the number of downloaded ${content} does not match the X-Tree-Size header`,
          { remedy: 'check any proxy in front of the gateway, then retry' },
        );
      }
      if (lines.length > 0) yield lines;
    }
  }

  const client: TreeClient = {
    createTree: (tree = {}, options) => change({ method: 'POST', path: 'api/v1/trees', body: tree }, options),
    getTree: async (tree, options) =>
      await transport.get(withQuery(pathOf(tree), { tag: options?.tag }), options, TREE),
    async tagTree(tree, tag, options = {}) {
      const body = { version: options.version, root: options.root };
      return await transport.call<Tree>({ method: 'PUT', path: tagPath(tree, tag), body }, options, TREE);
    },
    untagTree: async (tree, tag, options = {}) =>
      await transport.delete(tagPath(tree, tag), 'tree_version_not_found', options),
    setTreeCircuits: async (tree, circuitVersions, options = {}) =>
      await change({ method: 'PATCH', path: pathOf(tree), body: { circuit_versions: circuitVersions } }, options),
    trees: (options) => transport.query('api/v1/trees', options, { trees: 'array' }),
    deleteTree: async (tree, options = {}) =>
      await transport.delete(
        withQuery(pathOf(tree), { expected_version: options.expected_version, delete_tagged: options.delete_tagged }),
        'tree_not_found',
        options,
      ),
    appendLeaves: async (tree, leaves, options = {}) => {
      if (leaves.length === 0 && (options.cursor ?? options.row_length) === undefined) {
        const message = 'leaves is empty';
        const remedy = 'pass at least one leaf, or a cursor';
        throw new ZkraftError('invalid_leaves', message, { field: 'leaves', remedy });
      }
      const lines = leafLines(leaves, 0);
      if (lines.length > JSON_LEAVES_MAX) return await appendLines(tree, lines, options);
      const body = { leaves: lines, ...fieldsOf(options) };
      return await change({ method: 'POST', path: pathOf(tree, '/leaves'), body }, options);
    },
    updateLeaves: async (tree, updates, options = {}) => {
      const body = { updates, report_replaced: options.report_replaced, ...fieldsOf(options) };
      return await change({ method: 'PATCH', path: pathOf(tree, '/leaves'), body }, options);
    },
    removeMembers: async (tree, members, options = {}) => {
      const body = { remove: members, ...fieldsOf(options) };
      return await change({ method: 'PATCH', path: pathOf(tree, '/leaves'), body }, options);
    },
    removeLeaves: async (tree, leafIndices, options) => {
      const { tree_id, zero_value } = await client.getTree(tree, options);
      const updates = leafIndices.map((leaf_index) => ({ leaf_index, leaf: zero_value }));
      return await client.updateLeaves(tree_id, updates, options);
    },
    changeEntries: async (tree, changes, options = {}) => {
      const body = {
        set: changes.set,
        delete: changes.delete,
        protect_values: options.protect_values,
        ...fieldsOf(options),
      };
      return await change({ method: 'PATCH', path: pathOf(tree, '/entries'), body }, options);
    },
    truncateTree: async (tree, count, options = {}) =>
      await change({ method: 'POST', path: pathOf(tree, '/truncate'), body: { count, ...fieldsOf(options) } }, options),
    rollbackTree: async (tree, to, options = {}) => {
      const target = typeof to === 'object' ? { tag: to.tag } : { to_version: to };
      const body = { ...target, ...fieldsOf(options) };
      return await change({ method: 'POST', path: pathOf(tree, '/rollback'), body }, options);
    },
    previewChange: async (tree, body, options) =>
      await transport.call({ method: 'POST', path: pathOf(tree, '/preview'), body }, options, PREVIEW),
    importLeaves: (tree, leaves, options = {}) => importLeaves({ ...client, appendLines }, tree, leaves, options),
    importEntries: (tree, entries, options = {}) => importEntries(client, tree, entries, options),
    treeLeaves: (tree, options) => download(tree, 'leaves', options),
    async *treeEntries(tree, options) {
      for await (const lines of download(tree, 'entries', options)) {
        yield lines.map((line) => line.split(',')).map(([key = '', value = '']) => ({ key, value }));
      }
    },
    treeVersions: async (tree, options) =>
      await transport.query(pathOf(tree, '/versions'), options, { versions: 'array' }),
    treeVersion: async (tree, version, options) =>
      await transport.get(pathOf(tree, `/versions/${version}`), options, { version: 'number' }),
    treePath: async (tree, leafIndex, options) =>
      await transport.get(
        withQuery(pathOf(tree, '/path'), { leaf_index: leafIndex, ...selectorOf(options) }),
        options,
        PATH,
      ),
    lookupLeaf: (tree, member, options) =>
      lookup(tree, typeof member === 'object' ? member : { leaf: member }, options),
    lookupKey: (tree, key, options) => lookup(tree, { key }, options),
  };
  return client;
}
