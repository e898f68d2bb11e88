/** Request and response schemas of the routes under /api/v1/trees. */

import { APPEND_LEAVES_MAX, POSEIDON_INPUTS_MAX, TREE_LEAVES_MAX, UPDATES_MAX } from '../common/index.ts';
import {
  closed,
  decimal,
  ELEMENT,
  guard,
  idempotencyHeaders,
  nextCursor,
  pageCursor,
  pageLimit,
  successResponse,
  time,
  VERSION_PREFIX,
  variants,
} from './common.ts';
import { Type } from './typebox.ts';

/** Maximum length of a cursor, in bytes of UTF-8. */
export const CURSOR_BYTES_MAX = 256;

/**
 * Maximum number of leaves in a JSON append. A body with this many leaves is within the default body size limit and the
 * JSON parser's limit on the number of values.
 */
const JSON_LEAVES_MAX = 2 ** 15;
/** The JSON parser's limit on the number of values, less an allowance for the options of a change. A row counts as a value too. */
const ROW_VALUES_MAX = 49_990;
const ROWS_LIMIT = `${ROW_VALUES_MAX} / (n + 1) rows of n values (${Math.floor(ROW_VALUES_MAX / 3)} rows of 2)`;

export const APPEND_LIMIT = {
  rule: `a JSON append may have ${JSON_LEAVES_MAX} leaves, or ${ROWS_LIMIT}`,
  remedy: `split the list into several requests, or send up to ${APPEND_LEAVES_MAX} leaves (not rows) as text/plain, one per line`,
};
export const UPDATE_LIMIT = {
  rule: `a request may have at most ${UPDATES_MAX} updates, or remove as many members`,
  remedy: 'split the list into several requests',
};
export const ENTRIES_LIMIT = {
  rule: `set and delete together may have at most ${UPDATES_MAX} keys`,
  remedy: 'split the keys into several requests',
};

export const NAME = '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$';
const EXPECTED_VERSION = 'a version number; the change is rejected with HTTP 409 unless the tree is at this version';
const SYNCING =
  'true for each change of a sync but the last, and false for the last; the versions in between have no paths, and accept only a rollback or the next step. In any other change, false means the same as no value';
const SYNC_BASE =
  'the sync_base of the tree; required, with syncing and expected_version, in each step that continues or ends a sync';
const RESTORE_MEMBERS =
  'must be true if the change would bring back a leaf or a key that has left a complete version, or if a rollback would change the entries of a sparse tree; each step of a sync needs it for itself';
const REUSE_POSITIONS =
  'must be true if an append would fill an index that held another member in a complete version, or if an update within a sync would do that to a leaf which the sync has appended';
const ROW_LENGTH = `declares that the leaves are hashes of rows of this many values, 1 to ${POSEIDON_INPUTS_MAX}; a tree with a row_length accepts no leaf but the zero value without it, and only an update or a truncation within a sync of several steps can replace that length`;
const ALLOW_DUPLICATES =
  'whether the result may have a leaf at more positions than before (default false); for a sync, the last change decides';
const LEAF_INDEX = {
  'x-error-code': 'invalid_leaf_index',
  description: 'a zero-based leaf index, less than the size of the tree',
};

const digits = (options: { description: string }) => Type.String({ pattern: '^[0-9]{1,15}$', ...options });
const optionalDigits = (description: string) => Type.Optional(digits({ description }));
const queryFlag = (description: string) => Type.Optional(Type.Enum(['true', 'false'], { description }));
const nullable = (description: string) => Type.Unsafe<string | null>({ type: ['string', 'null'], description });

const kind = Type.Enum(['fixed', 'lean', 'sparse'], {
  title: 'TreeKind',
  description:
    'fixed (default) matches @zk-kit/imt and fixed-merkle-tree, lean matches @zk-kit/lean-imt, and sparse matches @iden3/js-merkletree and circomlibjs',
});
const element = (noun: string, code: string) =>
  Type.String({
    pattern: ELEMENT,
    'x-error-code': code,
    description: `${noun} must be a field element written as a decimal or 0x-prefixed hexadecimal string, such as "7" or "0x1f"`,
  });
export const leaf = element('a leaf', 'invalid_leaf');
export const key = element('a key of a sparse tree', 'invalid_entry');
const rowValues = (description: string) =>
  Type.Array(element('a value of a row', 'invalid_leaf'), {
    minItems: 1,
    maxItems: POSEIDON_INPUTS_MAX,
    'x-error-code': 'invalid_leaf',
    description,
  });
export const row = rowValues(
  `instead of leaf, the array of 1 to ${POSEIDON_INPUTS_MAX} values whose Poseidon hash is the leaf, such as an address and an amount`,
);
const rowLength = (description: string) =>
  guard(Type.Integer({ minimum: 1, maximum: POSEIDON_INPUTS_MAX, description }));
const versionNumber = (description: string) =>
  Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description });
const optionalRoot = (effect: string) =>
  guard(Type.String({ pattern: ELEMENT, description: `a root, as a decimal or 0x-prefixed string; ${effect}` }));
const changeOptions = {
  expected_version: guard(versionNumber(EXPECTED_VERSION)),
  expected_root: optionalRoot('the change fails with 409 unless the tree has it now'),
  resulting_root: optionalRoot('the change is rejected with HTTP 422 unless it gives the tree this root'),
  cursor: Type.Optional(
    Type.String({
      description: `an opaque string of at most ${CURSOR_BYTES_MAX} bytes to store with the new version, such as a position in the source of the leaves (default: the cursor of the previous or the restored version)`,
    }),
  ),
  syncing: guard(Type.Boolean({ description: SYNCING })),
  sync_base: guard(versionNumber(SYNC_BASE)),
  row_length: rowLength(ROW_LENGTH),
  allow_duplicates: Type.Optional(Type.Boolean({ description: ALLOW_DUPLICATES })),
  restore_members: Type.Optional(Type.Boolean({ description: RESTORE_MEMBERS })),
  reuse_positions: Type.Optional(Type.Boolean({ description: REUSE_POSITIONS })),
};
const SELECTED_VERSION = 'a retained version number (default: the current version)';
const selectedVersion = optionalDigits(SELECTED_VERSION);
const selectedRoot = optionalRoot('selects the newest retained version with this root, in place of version');
export const selectedTag = guard(
  Type.String({ pattern: NAME, description: 'a tag of the tree, which selects the version that it names' }),
);
const limit = pageLimit('entries', 20);

export const params = Type.Object({
  id: Type.String({
    pattern: NAME,
    'x-error-code': 'tree_not_found',
    description: 'the tree_id or the name of a tree',
  }),
});
export const versionParams = Type.Object({
  ...params.properties,
  version: digits({ description: 'a retained version number' }),
});

export const tagParams = Type.Object({
  ...params.properties,
  tag: Type.String({
    pattern: NAME,
    description: 'a tag: 1 to 64 letters, digits, dots, underscores or hyphens, starting with a letter or digit',
  }),
});

export const writeHeaders = idempotencyHeaders('changes nothing and returns the original version, with X-Cache: HIT');

export const treesQuery = Type.Object({ limit, cursor: pageCursor() }, { title: 'PageQuery', ...closed });
export const treeQuery = Type.Object({ tag: selectedTag }, closed);
export const versionsQuery = Type.Object(
  { limit, cursor: optionalDigits('the next_cursor value of the previous page; omit for the first page') },
  closed,
);
export const appendQuery = Type.Object(
  {
    ...changeOptions,
    expected_version: optionalDigits(EXPECTED_VERSION),
    syncing: queryFlag(SYNCING),
    sync_base: optionalDigits(SYNC_BASE),
    allow_duplicates: queryFlag(ALLOW_DUPLICATES),
    restore_members: queryFlag(RESTORE_MEMBERS),
    reuse_positions: queryFlag(REUSE_POSITIONS),
    row_length: Type.Optional(Type.String({ pattern: '^([1-9]|1[0-6])$', description: ROW_LENGTH })),
  },
  closed,
);
export const deleteQuery = Type.Object(
  { expected_version: optionalDigits(EXPECTED_VERSION), delete_tagged: queryFlag('must be true if the tree has tags') },
  closed,
);
export const pathQuery = Type.Object(
  { leaf_index: digits(LEAF_INDEX), version: selectedVersion, root: selectedRoot, tag: selectedTag },
  closed,
);
export const downloadQuery = Type.Object(
  {
    version: selectedVersion,
    tag: selectedTag,
    start: optionalDigits('zero-based position of the first leaf or entry (default 0)'),
    count: optionalDigits('maximum number of leaves or entries (default: all)'),
  },
  closed,
);

const CIRCUIT_VERSIONS_MAX = 32;
const circuitVersions = Type.Unsafe<readonly string[] | null>({
  type: ['array', 'null'],
  items: Type.String({
    pattern: VERSION_PREFIX,
    description: 'a circuit_version from GET /api/v1/circuits, or at least its first 4 digits',
  }),
  minItems: 1,
  maxItems: CIRCUIT_VERSIONS_MAX,
  description: `1 to ${CIRCUIT_VERSIONS_MAX} versions of merkle-append and merkle-update circuits that transition proofs may use, or null for the default versions of all such circuits`,
});

export const configureBody = Type.Object(
  { circuit_versions: circuitVersions },
  { ...closed, examples: [{ circuit_versions: null }] },
);

export const createBody = Type.Object(
  {
    name: Type.Optional(
      Type.String({
        pattern: NAME,
        description:
          'a name that is unique among your trees: 1 to 64 letters, digits, dots, underscores or hyphens, starting with a letter or digit',
        examples: ['members'],
      }),
    ),
    kind: Type.Optional(kind),
    depth: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 254,
        'x-error-code': 'invalid_depth',
        description: `depth of a fixed tree, 1 to 32 (default 20), or of a sparse tree, 2 to 254, whose keys must differ in their low depth - 1 bits; a sparse tree without it has depth 64, and accepts only keys below 2^63`,
      }),
    ),
    zero_value: Type.Optional(
      Type.String({
        pattern: ELEMENT,
        description:
          'the field element at empty and removed positions of a fixed tree, as a string (default "0", which the built-in circuits require)',
      }),
    ),
    row_length: rowLength(
      `if the leaves are hashes of rows, the number of values in each row, 1 to ${POSEIDON_INPUTS_MAX}; by default, the first append of rows sets it`,
    ),
    public_leaves: Type.Optional(
      Type.Boolean({
        description:
          'whether the owner declares the leaves to be public (default false), which transition proofs require; any key with the read scope can read the leaves in those proofs',
      }),
    ),
    prove_transitions: Type.Optional(
      Type.Boolean({
        description: 'whether each change also submits its transition chain (default false); implies public_leaves',
      }),
    ),
    circuit_versions: Type.Optional(circuitVersions),
  },
  { title: 'NewTree', ...closed, examples: [{ name: 'members', depth: 20 }] },
);

export const appendJson = Type.Object(
  {
    leaves: Type.Optional(
      Type.Array(leaf, {
        maxItems: JSON_LEAVES_MAX,
        'x-error-code': 'invalid_leaves',
        description: `an array of 1 to ${JSON_LEAVES_MAX} leaves, or none to change only the cursor; a text/plain body may have ${APPEND_LEAVES_MAX}`,
      }),
    ),
    rows: Type.Optional(
      Type.Array(
        rowValues(`a row is an array of 1 to ${POSEIDON_INPUTS_MAX} values, such as an address and an amount`),
        {
          minItems: 1,
          'x-error-code': 'invalid_leaves',
          description: `instead of leaves, 1 to ${ROWS_LIMIT}, as arrays of equal length n, from 1 to ${POSEIDON_INPUTS_MAX}; each leaf is the Poseidon hash of a row, and the rows are not stored`,
        },
      ),
    ),
    ...changeOptions,
  },
  { ...closed, examples: [{ leaves: ['11', '22', '33'] }] },
);
export const appendBody = {
  content: {
    'application/json': { schema: appendJson },
    'text/plain': { schema: Type.String({ description: 'one leaf per line, with at least one line break' }) },
  },
};

export const updateBody = Type.Object(
  {
    updates: Type.Optional(
      Type.Array(
        Type.Object(
          { leaf_index: Type.Integer({ minimum: 0, maximum: 2 ** 32 - 1, ...LEAF_INDEX }), leaf },
          { title: 'LeafUpdate', ...closed },
        ),
        {
          maxItems: UPDATES_MAX,
          description: `1 to ${UPDATES_MAX} objects of the form {leaf_index, leaf}, applied in order, or none to change only the cursor`,
        },
      ),
    ),
    remove: Type.Optional(
      Type.Array(Type.Object({ leaf: Type.Optional(leaf), row: Type.Optional(row) }, { title: 'Member', ...closed }), {
        maxItems: UPDATES_MAX,
        description: `instead of updates, objects of the form {leaf} or {row}; each member is removed from all its positions, of which a request may have ${UPDATES_MAX}`,
      }),
    ),
    report_replaced: Type.Optional(
      Type.Boolean({
        description: 'with updates and the leaves scope, whether the response has empty_indices and remaining_indices',
      }),
    ),
    ...changeOptions,
  },
  { title: 'UpdateLeavesBody', ...closed, examples: [{ updates: [{ leaf_index: 1, leaf: '44' }] }] },
);

const entry = Type.Object({ key, value: element('a value', 'invalid_entry') }, { title: 'SparseEntry', ...closed });

export const entriesBody = Type.Object(
  {
    set: Type.Optional(
      Type.Array(entry, {
        maxItems: UPDATES_MAX,
        description: `objects of the form {key, value} to insert or replace; set and delete together have at most ${UPDATES_MAX} keys, all different`,
      }),
    ),
    delete: Type.Optional(
      Type.Array(key, {
        maxItems: UPDATES_MAX,
        description: `up to ${UPDATES_MAX} keys to delete; an absent key is ignored`,
      }),
    ),
    protect_values: guard(
      Type.Boolean({
        description:
          'whether giving a key a value that it has lost also needs restore_members (default false); imports set it',
      }),
    ),
    ...changeOptions,
  },
  { title: 'ChangeEntriesBody', ...closed, examples: [{ set: [{ key: '2', value: '20' }], delete: ['3'] }] },
);

export const truncateBody = Type.Object(
  {
    count: Type.Integer({
      minimum: 1,
      maximum: TREE_LEAVES_MAX,
      description: 'the number of leaves to drop, from 1 to the size of the tree',
    }),
    ...changeOptions,
  },
  { ...closed, examples: [{ count: 1 }] },
);

export const rollbackBody = Type.Object(
  {
    to_version: guard(versionNumber('the number of the retained version to restore, unless tag selects it')),
    tag: selectedTag,
    ...changeOptions,
  },
  { title: 'RollbackBody', ...closed, examples: [{ to_version: 1 }] },
);

export const PREVIEW_LIMIT = {
  rule: `a preview may have ${JSON_LEAVES_MAX} leaves or ${UPDATES_MAX} entries`,
  remedy: 'split the list into several requests',
};
export const previewBody = Type.Object(
  {
    leaves: Type.Optional(
      Type.Array(leaf, {
        maxItems: JSON_LEAVES_MAX,
        'x-error-code': 'invalid_leaves',
        description: `up to ${JSON_LEAVES_MAX} leaves that a change would write`,
      }),
    ),
    start: guard(
      Type.Integer({
        minimum: 0,
        maximum: TREE_LEAVES_MAX,
        description: 'the index from which the leaves would be appended; omit it for the leaves of updates',
      }),
    ),
    set: Type.Optional(
      Type.Array(entry, {
        maxItems: UPDATES_MAX,
        description: `instead of leaves, up to ${UPDATES_MAX} entries that a change with protect_values would set`,
      }),
    ),
  },
  { title: 'PreviewBody', ...closed, examples: [{ leaves: ['11', '22'], start: 3 }] },
);

export const tagBody = Type.Object(
  { version: guard(versionNumber(SELECTED_VERSION)), root: selectedRoot },
  { title: 'TagBody', ...closed, examples: [{ version: 1 }] },
);

export const lookupBody = Type.Object(
  {
    leaf: Type.Optional(leaf),
    row: Type.Optional(row),
    key: Type.Optional(key),
    version: guard(versionNumber(SELECTED_VERSION)),
    root: selectedRoot,
    tag: selectedTag,
  },
  { ...closed, examples: [{ leaf: '33' }] },
);

const treeId = Type.String({ format: 'uuid' });
const zeroValue = Type.String({ description: 'value of a removed leaf, in decimal; 0 for a lean or sparse tree' });
const state = {
  size: Type.Integer({ description: 'number of leaves, including removed leaves, or of entries in a sparse tree' }),
  member_count: Type.Optional(
    Type.Integer({
      description: 'number of leaves that are not the zero value, once counted (fixed and lean trees only)',
    }),
  ),
  row_length: Type.Unsafe<number | null>({
    type: ['integer', 'null'],
    description: 'number of values in each of the rows whose hashes are the leaves, or null if no request has set it',
  }),
  version: Type.Integer(),
  root: nullable(
    'Merkle root, in decimal; null without the leaves scope if it equals the only leaf of a lean tree, and in a list if it is damaged',
  ),
  sequence: Type.Integer({
    description:
      'number of leaves appended or truncated, updates applied and keys set or deleted since the empty tree; a rollback restores it',
  }),
  cursor: nullable('the cursor that the changes up to this version have set, or null if none has'),
  sync_base: Type.Optional(
    Type.Integer({ description: 'only in an intermediate version of a sync or an import: the last version before it' }),
  ),
  transition_task_id: Type.Optional(
    Type.String({
      format: 'uuid',
      description:
        'with prove_transitions, the chain that was submitted with this version; a version that changes no leaf has none',
    }),
  ),
  proved: Type.Optional(
    Type.Boolean({ description: 'with prove_transitions, whether a chain that covers this version has completed' }),
  ),
};
const tree = {
  tree_id: treeId,
  name: nullable('null for an unnamed tree'),
  kind,
  depth: Type.Integer({ description: 'tree depth; the depth of a lean tree grows with its size' }),
  zero_value: zeroValue,
  public_leaves: Type.Boolean({
    description: 'whether the leaves are declared public, which transition proofs require',
  }),
  prove_transitions: Type.Boolean({ description: 'whether each change also submits its transition chain' }),
  circuit_versions: circuitVersions,
  ...state,
  tags: Type.Unsafe<Readonly<Record<string, number>>>({
    type: 'object',
    additionalProperties: Type.Integer(),
    'x-sdk-type': 'Readonly<Record<string, number>>',
    description: 'the version that each tag names',
  }),
  oldest_version: Type.Integer({
    description: 'this version and all later ones are retained; an earlier one is retained only by a tag',
  }),
  departures: Type.Enum(['none', 'recorded', 'unknown'], {
    description:
      'none if no member has ever left the tree, recorded if the gateway knows all that have, and unknown if some may have left in versions that were pruned before 1.0.0-rc.6',
  }),
  storage_bytes: Type.Integer({ description: 'bytes that the tree counts against server.storage_bytes_max' }),
  created_at: time('time at which the tree was created'),
};
const version = {
  ...state,
  tags: Type.Unsafe<readonly string[]>(Type.Array(Type.String(), { description: 'the tags that name the version' })),
  created_at: time('time at which the version was created'),
  change: Type.Object(
    {
      type: Type.Enum(['create', 'append', 'update', 'truncate', 'entries', 'rollback']),
      start: Type.Optional(Type.Integer({ description: 'index of the first appended leaf' })),
      count: Type.Optional(
        Type.Integer({
          description:
            'number of appended or truncated leaves, of updates, or of keys in set and delete; 0 if only the cursor changed',
        }),
      ),
      removed: Type.Optional(
        Type.Integer({
          description: 'only if an update writes nothing but the zero value: the number of members that it removed',
        }),
      ),
      to_version: Type.Optional(Type.Integer({ description: 'the version that a rollback restored' })),
    },
    {
      title: 'TreeChange',
      description: 'the change that created a version',
      ...variants({
        CreateChange: { description: 'the creation of the empty tree', when: { type: ['create'] } },
        AppendChange: { description: 'an append', when: { type: ['append'] }, has: ['start', 'count'] },
        UpdateChange: {
          description: 'a list of updates',
          when: { type: ['update'] },
          has: ['count'],
          mayHave: ['removed'],
        },
        TruncateChange: { description: 'a truncation', when: { type: ['truncate'] }, has: ['count'] },
        EntriesChange: { description: 'a change of a sparse tree', when: { type: ['entries'] }, has: ['count'] },
        RollbackChange: { description: 'a rollback', when: { type: ['rollback'] }, has: ['to_version'] },
      }),
    },
  ),
};

export const treeResponse = (description: string) => successResponse(description, tree, { title: 'TreeResponse' });
export const appendResponse = successResponse('The tree at the version that the request created.', {
  ...tree,
  leaves: Type.Optional(
    Type.Array(decimal, { description: 'only for a request with rows: the leaf of each row, in request order' }),
  ),
});
const positions = (description: string) =>
  Type.Optional(Type.Unsafe<readonly number[]>(Type.Array(Type.Integer(), { description })));
export const updateResponse = successResponse('The tree at the version that the request created.', {
  ...tree,
  removed_indices: positions('only for a request with remove: the positions that it emptied, in ascending order'),
  empty_indices: positions('with report_replaced: the cleared positions that held no member'),
  remaining_indices: positions(
    `with report_replaced: up to ${UPDATES_MAX} other positions at which the replaced members remain`,
  ),
});
export const treesResponse = successResponse(
  'A page of trees.',
  {
    trees: Type.Array(Type.Object(tree, { title: 'Tree', description: 'a stored tree at one version' })),
    next_cursor: nextCursor,
  },
  { title: 'TreePage' },
);
export const previewResponse = successResponse(
  'The consent that the change would need.',
  {
    returning_members: Type.Integer({ description: 'number of members that would need restore_members' }),
    reused_positions: Type.Integer({ description: 'number of indices that would need reuse_positions' }),
  },
  { title: 'ChangePreview' },
);
export const deleteResponse = successResponse('The tree was deleted.', { tree_id: treeId });
export const untagResponse = successResponse('The tag was deleted.', { tree_id: treeId });
export const versionsResponse = successResponse(
  'A page of versions.',
  {
    versions: Type.Array(Type.Object(version, { title: 'TreeVersion' })),
    next_cursor: nextCursor,
  },
  { title: 'TreeVersionPage' },
);
export const versionResponse = successResponse(
  'The version.',
  {
    ...version,
    updates: Type.Optional(
      Type.Array(Type.Object({ leaf_index: Type.Integer(), leaf: decimal }), {
        description: 'the updates in request order, if an update created the version',
      }),
    ),
    set: Type.Optional(
      Type.Array(Type.Object({ key: decimal, value: decimal }), {
        description: 'the entries that were set, if a change of entries created the version',
      }),
    ),
    delete: Type.Optional(Type.Array(decimal, { description: 'the keys that the same change deleted' })),
  },
  { title: 'TreeVersionDetails' },
);
export const downloadResponse = (line: string) => ({
  description: `One ${line} per line, in decimal. The X-Tree-Version and X-Tree-Size headers give the version and its size.`,
  content: { 'text/plain': { schema: Type.String() } },
});

const path = {
  tree_id: treeId,
  kind,
  version: Type.Integer(),
  root: decimal,
  siblings: Type.Unsafe<readonly string[]>(
    Type.Array(decimal, {
      description:
        'siblings from the leaf upwards, without absent ones in a lean tree; in a sparse tree, from the root downwards and padded with zeros to its depth',
    }),
  ),
};
const leafPath = {
  zero_value: zeroValue,
  leaf: decimal,
  leaf_index: Type.Integer(),
  path_indices: Type.Unsafe<readonly number[]>(
    Type.Array(Type.Integer(), { description: 'for each sibling, 1 if the sibling is on the left and 0 otherwise' }),
  ),
};
const index = Type.Optional(
  Type.Integer({ description: 'path_indices as an integer, as in a LeanIMT proof (lean trees only)' }),
);
const keyPath = {
  key: decimal,
  exists: Type.Boolean({ description: 'whether the tree has the key' }),
  value: { ...decimal, description: 'the value of the key, or 0 if the key is absent' },
  old_key: { ...decimal, description: 'the key of the other entry at which the path of an absent key ends, or 0' },
  old_value: { ...decimal, description: 'the value of that entry, or 0' },
  is_old0: Type.Integer({ description: '1 if the path ends at an empty subtree, otherwise 0' }),
  fnc: Type.Integer({ description: 'the function of SMTVerifier: 0 for presence and 1 for absence' }),
};

export const pathResponse = successResponse('The Merkle path.', { ...path, ...leafPath, index });
export const lookupResponse = successResponse(
  'The Merkle path of the leaf or the key.',
  {
    ...path,
    ...Type.Partial(Type.Object({ ...leafPath, ...keyPath })).properties,
    index,
    leaf_indices: positions(
      `in a lookup of a leaf or a row, all its positions in ascending order, up to ${UPDATES_MAX}`,
    ),
  },
  {
    title: 'LookupResult',
    ...variants({
      TreePath: {
        description: 'the Merkle path of a leaf',
        when: { kind: ['fixed', 'lean'] },
        has: Object.keys(leafPath),
        mayHave: ['index', 'leaf_indices'],
      },
      SparsePath: {
        description: "the path that shows the presence or absence of a key, as the inputs of circomlib's SMTVerifier",
        when: { kind: ['sparse'] },
        has: Object.keys(keyPath),
      },
    }),
  },
);
