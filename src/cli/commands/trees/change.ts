/** `zkraft trees append`, `update`, `remove`, `truncate` and `rollback`: each creates one version of a stored tree. */
import type { ChangeOptions, Tree } from '../../../client/index.ts';
import { parseIndices, parseTreeValue, plural, UPDATES_MAX, ZkraftError } from '../../../common/index.ts';
import { parseIndex } from '../../framework/numbers.ts';
import { keyOption, requiredOption, rowOption, stringOption, usageError } from '../../framework/options.ts';
import { type GatewayContext, gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { readKey, readMember } from '../../shared/trees/member-flags.ts';
import { withMember } from '../../shared/trees/members.ts';
import { type EntryUpdate, readKeyList, readUpdates, type Update } from './change-lists.ts';
import { refusalOf, warnOfRemaining, warnOfUnhashed } from './change-messages.ts';
import { DUPLICATES_OPTION, LEAF_OPTION, ROW_LENGTH_OPTION, rowLengthOf, treeArgument } from './flags.ts';
import { confirm, printTree } from './output.ts';

const CHANGE_OPTIONS = {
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
    const options = { ...changeOptions(argv), ...leafOptions(argv, rowLength) };
    const before = await treeBeforeRow(argv, context);
    const change = context.client.appendLeaves(argv.tree, [leaf], options);
    await printChange(
      change.catch((thrown) => Promise.reject(refusalOf(thrown, argv))),
      argv,
      context,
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
    const options = changeOptions(argv);
    const rows = argv.updates === undefined ? [] : await readUpdates(argv.updates, context);
    if (key !== undefined) {
      rows.push({ key: await readKey(key, context), value: parseTreeValue(value, '--value', 'invalid_entry') });
    }
    const member =
      index === undefined ? undefined : { at: parseIndex(index, 'index'), ...(await readMember(argv, context)) };
    if (member) rows.push({ leaf_index: member.at, leaf: member.leaf });
    const refuse = (thrown: unknown) => Promise.reject(refusalOf(thrown, argv, rows));
    if (rows.some((row) => 'leaf' in row)) {
      const updates = (rows as Update[]).map(({ leaf_index, leaf }) => ({ leaf_index, leaf }));
      const declared = { ...options, ...leafOptions(argv, member?.rowLength), report_replaced: true };
      const before = await treeBeforeRow(argv, context);
      const updated = await printChange(client.updateLeaves(tree, updates, declared).catch(refuse), argv, context);
      warnOfUnhashed(before, terminal);
      return warnOfRemaining(updated, terminal);
    }
    if (argv['row-length'] !== undefined && rows.length > 0) {
      throw usageError('--row-length applies to leaves, but the change has the entries of a sparse tree', 'row-length');
    }
    const set = (rows as EntryUpdate[]).map(({ key, value }) => ({ key, value }));
    const changeEntries = () => client.changeEntries(tree, { set }, options).catch(refuse);
    const changed =
      rows.length > 0
        ? changeEntries()
        : client.updateLeaves(tree, [], options).catch((error) => {
            // A change of only the cursor fits both kinds, and reading the kind first would need the read scope.
            if (error?.code === 'wrong_tree_kind') return changeEntries();
            throw error;
          });
    await printChange(changed, argv, context);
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
      .options(CHANGE_OPTIONS)
      .example('$0 trees remove members --leaf - < leaf.txt', 'Remove a member wherever it occurs')
      .example('$0 trees remove members --index 3,7', 'Remove two leaves in one version')
      .example('$0 trees remove denied --key - < keys.txt', 'Delete the entries of a file with one key per line'),
  async (argv, context) => {
    const { client } = context;
    const { tree, index, key } = argv;
    const options = changeOptions(argv);
    if ((argv.leaf ?? argv.row) !== undefined) {
      const removal = withMember(argv, context, (leaf) => client.removeMembers(tree, [{ leaf }], options));
      await printChange(removal, argv, context);
      return;
    }
    if (index !== undefined) {
      const indices = parseIndices(index, 'index', UPDATES_MAX);
      const removal = client.removeLeaves(tree, indices, { ...options, report_replaced: true });
      return warnOfRemaining(await printChange(removal, argv, context), context.terminal);
    }
    if (key === undefined) throw usageError('specify --leaf, --row, --index or --key (see zkraft trees remove --help)');
    const parse = (text: string, i: number) => parseTreeValue(text.trim(), `key ${i + 1} of --key`, 'invalid_entry');
    const keys = key === '-' ? await readKeyList(context) : key.split(',').map(parse);
    if (keys.length > UPDATES_MAX) {
      throw usageError(
        `--key has more than ${UPDATES_MAX} keys, which is the limit of one change`,
        'key',
        'split the list',
      );
    }
    // The gateway ignores an absent key, which may be a mistyped one. Noticing that needs the read scope.
    const before = await client.getTree(tree, { retriesMax: 0 }).catch(() => undefined);
    const change = client.changeEntries(tree, { delete: keys }, options);
    const { version, size } = await printChange(change, argv, context);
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
    const change = context.client.truncateTree(argv.tree, count, changeOptions(argv));
    await printChange(change, argv, context);
  },
);

export const rollback = gatewayCommand(
  'rollback <tree>',
  'Return to a retained version, as a new version',
  (yargs) =>
    treeArgument(yargs)
      .option('to-version', stringOption('The version to restore'))
      .option('tag', { ...stringOption('Restore the version that has this tag'), conflicts: 'to-version' })
      .option('yes', { type: 'boolean', describe: 'Restore removed members or earlier entries without confirmation' })
      .check((argv) => {
        if ((argv['to-version'] ?? argv.tag) !== undefined) return true;
        throw usageError('specify --to-version or --tag (see zkraft trees rollback --help)', 'to-version');
      })
      .options(CHANGE_OPTIONS)
      .example('$0 trees rollback members --to-version 4', 'Undo all changes after version 4'),
  async (argv, context) => {
    const to = integerFlag(argv, 'to-version') ?? { tag: argv.tag as string };
    const options = changeOptions(argv);
    const change = argv.yes
      ? context.client.rollbackTree(argv.tree, to, { ...options, restore_members: true })
      : rollBackWithConsent(argv.tree, to, options, context);
    await printChange(change, argv, context);
  },
);

/** Rolls a tree back. If that would restore a member, asks at a terminal, and otherwise rejects. */
async function rollBackWithConsent(
  name: string,
  to: number | { readonly tag: string },
  options: ChangeOptions,
  context: GatewayContext,
): Promise<Tree> {
  const { client } = context;
  const { isTTY } = process.stdin;
  // The answer covers only the versions about which the user is asked. Reading those needs the read scope.
  const asked = isTTY ? await client.getTree(name).catch(() => undefined) : undefined;
  try {
    return await client.rollbackTree(name, to, options);
  } catch (thrown) {
    const { code, problem } = ZkraftError.from(thrown);
    if (code !== 'rollback_restores_members') throw thrown;
    if (!isTTY)
      throw new ZkraftError(code, problem, { field: 'yes', remedy: 'to confirm that, add --yes', cause: thrown });
    if (!(await confirm([`${problem}.`, 'Roll the tree back?'], context)))
      throw new ZkraftError('cancelled', 'the rollback was not confirmed, so nothing was changed');
  }
  const target = typeof to === 'number' ? to : (asked?.tags[to.tag] ?? to);
  const expected = options.expected_version ?? asked?.version;
  return await client.rollbackTree(name, target, { ...options, expected_version: expected, restore_members: true });
}

function changeOptions(argv: Record<keyof typeof CHANGE_OPTIONS, string | undefined>) {
  return {
    expected_version: integerFlag(argv, 'expected-version'),
    expected_root: argv['expected-root'],
    resulting_root: argv['resulting-root'],
    cursor: argv.cursor,
    idempotencyKey: argv['idempotency-key'],
  };
}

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

/** Prints and returns the version that a change created. With a repeated idempotency key, that can be a past version. */
async function printChange(
  change: Promise<Tree>,
  argv: { readonly 'idempotency-key': string | undefined },
  { client, terminal }: GatewayContext,
): Promise<Tree> {
  const tree = await change;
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
