/** `zkraft trees append`, `update`, `remove`, `truncate` and `rollback`: each creates one version of a stored tree. */
import type { ChangeOptions, Tree } from '../../../client/index.ts';
import { parseIndices, parseTreeValue, plural, UPDATES_MAX } from '../../../common/index.ts';
import { parseIndex } from '../../framework/numbers.ts';
import { keyOption, requiredOption, rowOption, stringOption, usageError } from '../../framework/options.ts';
import { type GatewayContext, gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { ADDRESS_OPTIONS, addressOptionsOf } from '../../shared/trees/leaf-files.ts';
import { readKey, readMember } from '../../shared/trees/member-flags.ts';
import { withMember } from '../../shared/trees/members.ts';
import { type EntryUpdate, readKeyList, readUpdates, type Update } from './change-lists.ts';
import { refusalOf, warnOfRemaining, warnOfUnhashed } from './change-messages.ts';
import { withConsent } from './consent.ts';
import { DUPLICATES_OPTION, LEAF_OPTION, ROW_LENGTH_OPTION, rowLengthOf, treeArgument } from './flags.ts';
import { printTree } from './output.ts';

const CHANGE_OPTIONS = {
  yes: { type: 'boolean', describe: 'Restore members or reuse indices without asking' } as const,
  'expected-version': stringOption('Fail unless the tree has this version'),
  'expected-root': stringOption('Fail unless the tree has this root before the change'),
  'resulting-root': stringOption('Fail, and change nothing, unless the change gives the tree this root'),
  cursor: stringOption('Store this text with the new version, such as a position in the source of the leaves'),
  'idempotency-key': stringOption('Apply the change only once, even if the command is repeated with this key'),
};

export const append = gatewayCommand(
  'append <tree>',
  'Append one leaf',
  (yargs) =>
    treeArgument(yargs)
      .option('leaf', LEAF_OPTION)
      .option('row', rowOption())
      .option('row-length', { ...ROW_LENGTH_OPTION, conflicts: 'row' })
      .option('allow-duplicates', DUPLICATES_OPTION)
      .options(CHANGE_OPTIONS)
      .example('$0 trees append members < leaf.txt', 'Add a member')
      .example('$0 trees append drop --row 0xab,100', 'Add a member to a tree of hashed rows'),
  async (argv, context) => {
    const { leaf, rowLength } = await readMember(argv, context);
    const declared = leafOptions(argv, rowLength);
    const before = await treeBeforeRow(argv, context);
    await applyChange(argv, context, (options) =>
      context.client
        .appendLeaves(argv.tree, [leaf], { ...options, ...declared })
        .catch((thrown) => Promise.reject(refusalOf(thrown, argv))),
    );
    warnOfUnhashed(before, context.terminal);
  },
);

export const update = gatewayCommand(
  'update <tree>',
  'Replace leaves, or set entries of a sparse tree',
  (yargs) =>
    treeArgument(yargs)
      .option('index', { ...stringOption('Index of the leaf to replace'), conflicts: 'updates' })
      .option('leaf', { ...LEAF_OPTION, implies: 'index' })
      .option('row', { ...rowOption(), implies: 'index' })
      .option('key', keyOption('Key to insert or replace', 'index', 'updates'))
      .option('value', { ...stringOption('Value of the key [default: 1]'), implies: 'key' })
      .option('updates', stringOption(`CSV or JSON file of up to ${UPDATES_MAX} rows: leaf_index,leaf or key,value`))
      .option('row-length', { ...ROW_LENGTH_OPTION, conflicts: 'row' })
      .option('allow-duplicates', DUPLICATES_OPTION)
      .options(ADDRESS_OPTIONS)
      .options(CHANGE_OPTIONS)
      .check(({ index, key, updates, cursor }) => {
        if ((index ?? key ?? updates ?? cursor) !== undefined) return true;
        throw usageError('specify --index, --key or --updates, or only --cursor (see zkraft trees update --help)');
      })
      .example('$0 trees update members --index 3 < leaf.txt', 'Replace one leaf')
      .example('$0 trees update denied --key 0xab --value 2', 'Set one entry')
      .example('$0 trees update members --cursor 1200', 'Change only the cursor'),
  async (argv, context) => {
    const { client, terminal } = context;
    const { tree, index, key, value = '1' } = argv;
    const checks = addressOptionsOf(argv, terminal);
    const rows = argv.updates === undefined ? [] : await readUpdates(argv.updates, tree, checks, context);
    if (key !== undefined) {
      rows.push({ key: await readKey(key, context), value: parseTreeValue(value, '--value', 'invalid_entry') });
    }
    const member =
      index === undefined ? undefined : { at: parseIndex(index, 'index'), ...(await readMember(argv, context)) };
    if (member) rows.push({ leaf_index: member.at, leaf: member.leaf });
    const refuse = (thrown: unknown) => Promise.reject(refusalOf(thrown, argv, rows));
    if (rows.some((row) => 'leaf' in row)) {
      const updates = (rows as Update[]).map(({ leaf_index, leaf }) => ({ leaf_index, leaf }));
      const declared = { ...leafOptions(argv, member?.rowLength), report_replaced: true };
      const before = await treeBeforeRow(argv, context);
      const updated = await applyChange(argv, context, (options) =>
        client.updateLeaves(tree, updates, { ...options, ...declared }).catch(refuse),
      );
      warnOfUnhashed(before, terminal);
      return warnOfRemaining(updated, terminal);
    }
    if (argv['row-length'] !== undefined && rows.length > 0) {
      throw usageError('--row-length applies to leaves, but the change has the entries of a sparse tree', 'row-length');
    }
    const set = (rows as EntryUpdate[]).map(({ key, value }) => ({ key, value }));
    const changeEntries = (options: ChangeOptions) => client.changeEntries(tree, { set }, options).catch(refuse);
    await applyChange(argv, context, (options) =>
      rows.length > 0
        ? changeEntries(options)
        : client.updateLeaves(tree, [], options).catch((error) => {
            // A change of only the cursor fits both kinds, and reading the kind first would need the read scope.
            if (error?.code === 'wrong_tree_kind') return changeEntries(options);
            throw error;
          }),
    );
  },
);

export const remove = gatewayCommand(
  'remove <tree>',
  'Remove a member, clear indices, or delete entries',
  (yargs) =>
    treeArgument(yargs)
      .option('leaf', {
        ...stringOption('Leaf to remove from every index; - reads standard input'),
        conflicts: ['index', 'key'],
      })
      .option('row', rowOption('index', 'key'))
      .option('index', stringOption(`Up to ${UPDATES_MAX} indices, such as 3 or 0,3,5..9`))
      .option('key', keyOption(`Up to ${UPDATES_MAX} keys, with commas between them`, 'index'))
      .options(ADDRESS_OPTIONS)
      .options(CHANGE_OPTIONS)
      .example('$0 trees remove members --leaf - < leaf.txt', 'Remove a member wherever it occurs')
      .example('$0 trees remove members --index 3,7', 'Remove two leaves in one version')
      .example('$0 trees remove denied --key - < keys.txt', 'Delete the entries of a file with one key per line'),
  async (argv, context) => {
    const { client } = context;
    const { tree, index, key } = argv;
    if ((argv.leaf ?? argv.row) !== undefined) {
      await applyChange(argv, context, (options) =>
        withMember(argv, context, (leaf) => client.removeMembers(tree, [{ leaf }], options)),
      );
      return;
    }
    if (index !== undefined) {
      const indices = parseIndices(index, 'index', UPDATES_MAX);
      const remove = (options: ChangeOptions) =>
        client.removeLeaves(tree, indices, { ...options, report_replaced: true });
      return warnOfRemaining(await applyChange(argv, context, remove), context.terminal);
    }
    if (key === undefined) throw usageError('specify --leaf, --row, --index or --key (see zkraft trees remove --help)');
    const parse = (text: string, i: number) => parseTreeValue(text.trim(), `key ${i + 1} of --key`, 'invalid_entry');
    const keys =
      key === '-' ? await readKeyList(context, addressOptionsOf(argv, context.terminal)) : key.split(',').map(parse);
    if (keys.length > UPDATES_MAX) {
      throw usageError(
        `--key has more than ${UPDATES_MAX} keys, which is the limit of one change`,
        'key',
        'split the list',
      );
    }
    // The gateway ignores an absent key, which may be a mistyped one. Noticing that needs the read scope.
    const before = await client.getTree(tree, { retriesMax: 0 }).catch(() => undefined);
    const { version, size } = await applyChange(argv, context, (options) =>
      client.changeEntries(tree, { delete: keys }, options),
    );
    const absent = before?.version === version - 1 ? keys.length - (before.size - size) : 0;
    if (absent > 0) context.terminal.warn(`the tree did not have ${absent} of the ${plural(keys.length, 'key')}.`);
  },
);

export const truncate = gatewayCommand(
  'truncate <tree>',
  'Drop the last leaves, which reduces the size',
  (yargs) =>
    treeArgument(yargs)
      .option('count', requiredOption('Number of leaves to drop'))
      .options(CHANGE_OPTIONS)
      .example('$0 trees truncate members --count 2', 'Drop the last two leaves'),
  async (argv, context) => {
    const count = integerFlag(argv, 'count') as number;
    await applyChange(argv, context, (options) => context.client.truncateTree(argv.tree, count, options));
  },
);

export const rollback = gatewayCommand(
  'rollback <tree>',
  'Return to a retained version, as a new version',
  (yargs) =>
    treeArgument(yargs)
      .option('to-version', stringOption('The version to restore'))
      .option('tag', { ...stringOption('Restore the version that has this tag'), conflicts: 'to-version' })
      .check((argv) => {
        if ((argv['to-version'] ?? argv.tag) !== undefined) return true;
        throw usageError('specify --to-version or --tag (see zkraft trees rollback --help)', 'to-version');
      })
      .options(CHANGE_OPTIONS)
      .example('$0 trees rollback members --to-version 4', 'Undo all changes after version 4'),
  async (argv, context) => {
    const version = integerFlag(argv, 'to-version');
    const tag = argv.tag as string;
    // The tag could move while the user is asked.
    await applyChange(argv, context, (options, asked) =>
      context.client.rollbackTree(argv.tree, version ?? asked?.tags[tag] ?? { tag }, options),
    );
  },
);

/** Returns the options of a change that writes leaves. `hashed` is the length of the row that the command has hashed. */
const leafOptions = (
  argv: Parameters<typeof rowLengthOf>[0] & { 'allow-duplicates'?: boolean | undefined },
  hashed: number | undefined,
) => ({
  row_length: hashed ?? rowLengthOf(argv),
  allow_duplicates: argv['allow-duplicates'],
});

/** Reads the tree if the change has `--row`, and the API key has the read scope. */
async function treeBeforeRow(
  { tree, row }: { readonly tree: string; readonly row?: string | undefined },
  { client }: GatewayContext,
): Promise<Tree | undefined> {
  return row === undefined ? undefined : await client.getTree(tree, { retriesMax: 0 }).catch(() => undefined);
}

type ChangeArgs = Parameters<typeof withConsent>[0] &
  Record<Exclude<keyof typeof CHANGE_OPTIONS, 'yes'>, string | undefined>;

/** Makes a change, and prints and returns the version that it created. With a repeated idempotency key, that can be a past version. */
async function applyChange(
  argv: ChangeArgs,
  context: GatewayContext,
  change: (options: ChangeOptions, asked?: Tree) => Promise<Tree>,
): Promise<Tree> {
  const { client, terminal } = context;
  const expected = integerFlag(argv, 'expected-version');
  const options = {
    expected_root: argv['expected-root'],
    resulting_root: argv['resulting-root'],
    cursor: argv.cursor,
    idempotencyKey: argv['idempotency-key'],
  };
  const tree = await withConsent(argv, context, (consent, asked) =>
    change({ ...options, ...consent, expected_version: expected ?? asked?.version }, asked),
  );
  printTree(terminal, tree);
  if (argv['idempotency-key'] === undefined) return tree;
  // The change has succeeded, so skip the check if the tree cannot be read, as without the read scope.
  const { version } = await client.getTree(tree.tree_id, { retriesMax: 0 }).catch(() => tree);
  if (version === tree.version) return tree;
  terminal.warn(
    `the change with this --idempotency-key created version ${tree.version}, but the tree is now at version ${version}. If the change has been undone, repeat it with a new key.`,
  );
  return tree;
}
