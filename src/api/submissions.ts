/** Request bodies of the three submission routes: POST /api/v1/tasks/merkle, /prove and /transition. */

import { BATCH_SIZE_MAX } from '../common/index.ts';
import { CIRCUIT_ID } from '../prover/internal.ts';
import type { CircuitInput } from '../prover/types.ts';
import { closed, duration, ELEMENT, guard, metadata, nullable, poolName, VERSION_PREFIX } from './common.ts';
import { key, leaf, row, selectedTag, params as treeParams } from './trees.ts';
import { type Static, Type } from './typebox.ts';

const priority = (description: string) =>
  Type.Optional(Type.Integer({ minimum: 0, maximum: 9, 'x-error-code': 'invalid_priority', description }));
const deadline = (description: string) => Type.String({ maxLength: 64, description });
const deadlineFields = {
  expires_at: Type.Optional(
    deadline('an RFC 3339 time at which each unfinished task or item fails with deadline_exceeded; by default, none'),
  ),
  expires_in: Type.Optional(duration('a duration with a unit, such as 30s, from now to the deadline')),
};

export const termsBody = Type.Object(
  {
    priority: priority('an integer from 0 (lowest) to 9'),
    ...deadlineFields,
    expires_at: Type.Optional(nullable(deadline('an RFC 3339 time'), 'the new deadline, or null for none')),
  },
  { title: 'TaskTerms', ...closed, examples: [{ priority: 9, expires_in: '5m' }] },
);

export type TermsBody = Static<typeof termsBody>;

export const resubmitBody = Type.Object(
  {
    ...termsBody.properties,
    pool: guard(
      nullable(poolName('another pool'), "the new task's pool, or null for that of its circuit, if it has one"),
    ),
  },
  { title: 'ResubmitBody', ...closed, examples: [{ expires_in: '5m' }] },
);

/** Body fields that a submission of any task kind accepts. */
const submitFields = {
  circuit_version: guard(
    Type.String({
      pattern: VERSION_PREFIX,
      description:
        'the required version of the circuit and its keys: a circuit_version from GET /api/v1/circuits, or at least its first 4 digits; if omitted, the default version',
    }),
  ),
  priority: priority('an integer from 0 (default) to 9; among your own tasks, higher priorities are scheduled first'),
  pool: guard(
    poolName("the pool whose workers alone receive the tasks; by default, the circuit's pool, or any worker"),
  ),
  fresh: Type.Optional(Type.Boolean({ description: 'if true, create a new task even if an identical task exists' })),
  metadata: metadata(
    'an object of up to 16 strings of your own, such as an order ID, that status, lists and events return; it is not ' +
      'encrypted, and submissions with different metadata are different tasks',
  ),
};

const nodeSchema = Type.String({
  pattern: ELEMENT,
  description: 'a field element as a decimal or 0x-prefixed hexadecimal string',
});
const leafIndexSchema = Type.Integer({
  minimum: 0,
  maximum: 2 ** 32 - 1,
  'x-error-code': 'invalid_leaf_index',
  description: 'zero-based index of the leaf to prove, less than the number of leaves',
  examples: [1],
});
const externalHashSchema = Type.String({
  pattern: ELEMENT,
  'x-error-code': 'invalid_external_hash',
  description:
    'a field element as a decimal or 0x-prefixed hexadecimal string, below r (the order of the BN254 scalar field); ' +
    'the value, such as a message hash, becomes a public signal, so the proof is valid only for this value ' +
    '(required in items; otherwise the default is 0)',
});

const rootSchema = Type.String({
  pattern: ELEMENT,
  description: 'a root, which selects the newest retained version that has it, instead of version',
});
const leafValueSchema = Type.String({
  pattern: ELEMENT,
  'x-error-code': 'invalid_leaf',
  description:
    'a leaf as a decimal or 0x-prefixed hexadecimal string, which selects the first leaf with that value, instead of ' +
    'leaf_index',
});

export const merkleLimit = (leavesMax: number) => ({
  rule: `a request may have 1 to ${leavesMax} leaves, and select 1 to ${BATCH_SIZE_MAX} of them`,
  remedy: 'split a larger batch; for a larger tree, create a stored tree (POST /api/v1/trees) and send its tree_id',
});

export const merkleBody = (leavesMax: number, defaultDepth: number) =>
  Type.Object(
    {
      leaves: Type.Optional(
        Type.Array(leaf, {
          minItems: 1,
          maxItems: leavesMax,
          'x-error-code': 'invalid_leaves',
          description:
            `the leaves of the tree in order, as an array of 1 to ${leavesMax} strings; ` +
            'for a larger tree, create a stored tree (POST /api/v1/trees) and send its tree_id',
          examples: [['1', '2', '0x2a']],
        }),
      ),
      tree_id: Type.Optional(
        Type.String({
          pattern: '^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$',
          description:
            'the ID or name of a stored fixed-depth tree whose zero value is 0 or of a sparse tree, instead of leaves',
        }),
      ),
      version: guard(
        Type.Integer({
          minimum: 0,
          maximum: Number.MAX_SAFE_INTEGER,
          description: 'the version of the stored tree; defaults to the current version at the time of submission',
        }),
      ),
      root: guard(rootSchema),
      tree_tag: selectedTag,
      path: Type.Optional(
        Type.Object(
          {
            root: nodeSchema,
            leaf,
            leaf_index: leafIndexSchema,
            siblings: Type.Array(nodeSchema, { maxItems: 32, description: 'sibling nodes from the leaf upwards' }),
          },
          {
            title: 'MerklePath',
            additionalProperties: true,
            description:
              'a Merkle path to prove, instead of leaves and leaf_index; the output of zkraft trees path and of ' +
              'GET /api/v1/trees/{id}/path is accepted unchanged',
          },
        ),
      ),
      leaf_index: Type.Optional(leafIndexSchema),
      leaf: Type.Optional(leafValueSchema),
      row: Type.Optional(row),
      key: Type.Optional(key),
      leaf_indices: Type.Optional(
        Type.Array(leafIndexSchema, {
          minItems: 1,
          maxItems: BATCH_SIZE_MAX,
          'x-error-code': 'invalid_leaf_index',
          description:
            `1 to ${BATCH_SIZE_MAX} leaf indices to prove as a batch with one external hash, instead of leaf_index; ` +
            'results follow this order, which does not affect the proving time, and duplicates are allowed',
          examples: [[0, 1, 2]],
        }),
      ),
      items: Type.Optional(
        Type.Array(
          Type.Object(
            {
              leaf_index: Type.Optional(leafIndexSchema),
              leaf: Type.Optional(leafValueSchema),
              row: Type.Optional(row),
              key: Type.Optional(key),
              external_hash: externalHashSchema,
            },
            { title: 'BatchItem', ...closed },
          ),
          {
            minItems: 1,
            maxItems: BATCH_SIZE_MAX,
            description: `1 to ${BATCH_SIZE_MAX} items to prove as a batch, instead of leaf_indices; each has its own external hash, and a leaf_index, a leaf, a row or, for a sparse tree, a key`,
          },
        ),
      ),
      depth: guard(
        Type.Integer({
          minimum: 1,
          maximum: 254,
          'x-error-code': 'invalid_depth',
          description:
            `tree depth, 1 to 32, or up to 254 for a sparse tree; defaults to ${defaultDepth} if the leaves fit, otherwise to the smallest of the depths ` +
            '8, 16, 20 and 32 at which the leaves fit; a stored tree or a path determines its own depth',
          examples: [8],
        }),
      ),
      external_hash: guard(externalHashSchema),
      ...submitFields,
      ...deadlineFields,
    },
    { title: 'MerkleBody', ...closed, examples: [{ leaves: ['11', '22', '33'], leaf_index: 1 }] },
  );

export type MerkleBody = Static<ReturnType<typeof merkleBody>>;

const inputSchema = Type.Unsafe<CircuitInput>({
  type: 'object',
  additionalProperties: true,
  'x-sdk-type': 'CircuitInput',
  'x-error-code': 'invalid_input',
  description:
    "circom's input JSON: an object that maps signal names to values; write an integer of 2^53 or more as a string",
  examples: [{ a: '3', b: ['4', '5'] }],
});

/** Maximum number of paths for one input. */
const PATHS_MAX = 16;
/** Maximum length to which `pad_to` pads a path. No tree is deeper than a field element has bits. */
const PAD_TO_MAX = 256;
const PATH_NAME = '^[A-Za-z_][A-Za-z0-9_-]{0,63}$';

const version = (description: string) => Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description });

const pathSelector = Type.Object(
  {
    tree_id: treeParams.properties.id,
    version: guard(
      version('a retained version; by default, the version that is current when the gateway resolves the request'),
    ),
    root: guard(rootSchema),
    tree_tag: selectedTag,
    leaf_index: Type.Optional(leafIndexSchema),
    leaf: Type.Optional(leafValueSchema),
    row: Type.Optional(row),
    key: Type.Optional(key),
    pad_to: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: PAD_TO_MAX,
        description: `the length, 1 to ${PAD_TO_MAX}, to which siblings and path_indices are padded with zeros`,
      }),
    ),
  },
  {
    title: 'PathSelector',
    ...closed,
    description:
      'a Merkle path in a stored tree, selected by one of leaf_index, leaf (the first leaf with that value), row and, in a sparse tree, key',
  },
);

export type PathSelector = Static<typeof pathSelector>;
export type NamedPaths = Readonly<Record<string, PathSelector>>;

const namedPaths = {
  type: 'object',
  maxProperties: PATHS_MAX,
  propertyNames: {
    pattern: PATH_NAME,
    description: 'the name of a path has 1 to 64 letters, digits, _ and -, and begins with a letter or _',
  },
  additionalProperties: pathSelector,
  description: `an object with up to ${PATHS_MAX} paths by name`,
};

// A list of types gives the error of the failed field, whereas anyOf would give that of its first branch.
const pathsSchema = Type.Unsafe<NamedPaths | readonly NamedPaths[]>({
  ...namedPaths,
  type: ['object', 'array'],
  items: namedPaths,
  maxItems: BATCH_SIZE_MAX,
  'x-sdk-type': 'Readonly<Record<string, PathSelector>> | readonly Readonly<Record<string, PathSelector>>[]',
  description:
    `up to ${PATHS_MAX} Merkle paths by name; with inputs, a list with one such object per input. In input and ` +
    'expected_public_signals, the string $NAME.FIELD stands for a field of a path: root, siblings, version or ' +
    'length; leaf, leaf_index, path_indices, zero_value or index (lean trees); or, in a sparse tree, key, exists, value, ' +
    'old_key, old_value, is_old0 or fnc. Requires the leaves scope',
  examples: [{ member: { tree_id: 'group', leaf: '123' } }],
});

export const proveBody = Type.Object(
  {
    circuit_id: Type.String({
      pattern: CIRCUIT_ID.source,
      description: 'the ID of one of your registered circuits; GET /api/v1/circuits lists them',
    }),
    input: Type.Optional(inputSchema),
    inputs: Type.Optional(
      Type.Array(inputSchema, {
        minItems: 1,
        maxItems: BATCH_SIZE_MAX,
        description: `1 to ${BATCH_SIZE_MAX} inputs to prove as a batch, instead of input; results follow this order`,
      }),
    ),
    witness: Type.Optional(
      Type.String({
        contentEncoding: 'base64',
        description:
          'a .wtns file in base64, instead of input; all of its public signals are bound. It may have 32,768 wires, or up to 62,500 with a higher server.body_limit_bytes',
      }),
    ),
    paths: Type.Optional(pathsSchema),
    expected_public_signals: guard(
      Type.Unsafe<readonly unknown[] | string>({
        type: ['array', 'string'],
        items: {},
        'x-sdk-type': 'readonly unknown[] | string',
        description:
          'the required value of each public signal (outputs first) as a decimal or 0x-prefixed hexadecimal string, a reference ' +
          'to a path, or null for a free position; with inputs, one such list per input',
      }),
    ),
    ...submitFields,
    ...deadlineFields,
  },
  { title: 'ProveBody', ...closed, examples: [{ circuit_id: 'multiplier', input: { a: '3', b: '11' } }] },
);

export type ProveBody = Static<typeof proveBody>;

export const transitionBody = Type.Object(
  {
    tree_id: treeParams.properties.id,
    from_version: version('the retained version at whose root the chain starts'),
    to_version: guard(version('a later version, at whose root the chain ends, unless tree_tag selects it')),
    tree_tag: selectedTag,
    ...submitFields,
    circuit_version: guard(
      Type.String({
        pattern: VERSION_PREFIX,
        description:
          'a version of a merkle-append or merkle-update circuit, or at least its first 4 digits, to use for all links of that type; by default, each link uses the cheapest circuit that the tree allows',
      }),
    ),
  },
  { title: 'TransitionRequest', ...closed, examples: [{ tree_id: 'registry', from_version: 0, to_version: 1 }] },
);

export type TransitionBody = Static<typeof transitionBody>;
