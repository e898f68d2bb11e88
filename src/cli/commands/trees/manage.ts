/** `zkraft trees create`, `ls`, `show`, `versions`, `set-circuits` and `rm`: the commands that name no leaf. */
import type { TreeVersion } from '../../../client/index.ts';
import { parseDepth } from '../../framework/numbers.ts';
import { PAGE_OPTIONS, stringOption, usageError } from '../../framework/options.ts';
import { table } from '../../framework/terminal.ts';
import { gatewayCommand, gatewayFlags, integerFlag } from '../../shared/network/gateway-calls.ts';
import { withConsent } from './consent.ts';
import { CIRCUITS_OPTION, tagOption, treeArgument } from './flags.ts';
import { cursorText, printTree, rootText, tagsText, transitionText, warnOfMissingKeys } from './output.ts';

export const create = gatewayCommand(
  'create [name]',
  'Create an empty tree',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('name', { type: 'string', describe: 'A name that other commands accept in place of the tree ID' })
      .option('kind', {
        choices: ['fixed', 'lean', 'sparse'] as const,
        describe: 'Fixed depth (default), LeanIMT, or keys with values',
      })
      .option(
        'depth',
        stringOption('Fixed: 1 to 32 [default: 20]. Sparse: 2 to 254 [default: 64, for keys below 2^63]'),
      )
      .option('zero-value', stringOption('Value of the empty leaves of a fixed tree [default: 0]'))
      .option('public-leaves', { type: 'boolean', describe: 'Declare that the leaves are not secret' })
      .option('prove-transitions', { type: 'boolean', describe: 'Prove every change; implies --public-leaves' })
      .option('circuit-versions', CIRCUITS_OPTION)
      .example('$0 trees create members', 'Create a tree for up to 2^20 leaves')
      .example('$0 trees create denied --kind sparse --depth 161', 'Create a tree whose keys are addresses'),
  async (argv, context) => {
    const { client, terminal } = context;
    const request = {
      name: argv.name,
      kind: argv.kind,
      depth: argv.depth === undefined ? undefined : parseDepth(argv.depth, 'depth', argv.kind),
      zero_value: argv['zero-value'],
      public_leaves: argv['public-leaves'],
      prove_transitions: argv['prove-transitions'],
      circuit_versions: argv['circuit-versions']?.split(','),
    };
    const tree = await client.createTree(request);
    printTree(terminal, tree);
    await warnOfMissingKeys(tree, context);
  },
);

export const ls = gatewayCommand(
  'ls',
  'List your trees',
  (yargs) => gatewayFlags(yargs).options(PAGE_OPTIONS).example('$0 trees ls --limit 100', 'List up to 100 trees'),
  async ({ limit, cursor }, { client, terminal }) => {
    const { trees, next_cursor } = await client.trees({ limit, cursor });
    const hasTags = trees.some(tagsText);
    const titles = ['TREE', 'NAME', 'KIND', 'DEPTH', 'SIZE', 'MEMBERS', 'ROW LENGTH', 'VERSION', 'BYTES'];
    const rows = trees.map((t) => [
      t.tree_id,
      t.name,
      t.kind,
      t.depth,
      t.size,
      t.member_count,
      t.row_length,
      t.sync_base === undefined ? t.version : `${t.version} (unfinished import)`,
      t.storage_bytes,
      ...(hasTags ? [tagsText(t)] : []),
    ]);
    terminal.page({ success: true, trees, next_cursor }, table(hasTags ? [...titles, 'TAGS'] : titles, rows));
  },
);

export const show = gatewayCommand(
  'show <tree>',
  'Show the size, version, root and tags of a tree',
  (yargs) =>
    treeArgument(yargs).option('tag', tagOption()).example('$0 trees show members --json', 'Print the tree as JSON'),
  async (argv, context) => {
    const tree = await context.client.getTree(argv.tree, { tag: argv.tag });
    printTree(context.terminal, tree);
    await warnOfMissingKeys(tree, context);
  },
);

export const versions = gatewayCommand(
  'versions <tree>',
  'List the retained versions and their roots, newest first',
  (yargs) =>
    treeArgument(yargs)
      .options(PAGE_OPTIONS)
      .option('tree-version', stringOption('Show only this version, with its updates or entries'))
      .option('tag', { ...tagOption('tree-version'), describe: 'Show only the version that has this tag' })
      .example('$0 trees versions members', 'Show the root history'),
  async (argv, { client, terminal }) => {
    const tagged = argv.tag === undefined ? undefined : await client.getTree(argv.tree, { tag: argv.tag });
    const number = tagged?.version ?? integerFlag(argv, 'tree-version');
    if (number !== undefined) {
      const version = await client.treeVersion(argv.tree, number);
      return terminal.result(version, [
        ...versionLines([version]),
        ...(version.updates ?? []).map(({ leaf_index: leafIndex, leaf }) => `leaf ${leafIndex} = ${leaf}`),
        ...(version.set ?? []).map(({ key, value }) => `key ${key} = ${value}`),
        ...(version.delete ?? []).map((key) => `key ${key} deleted`),
      ]);
    }
    const { limit, cursor } = argv;
    const { versions, next_cursor } = await client.treeVersions(argv.tree, { limit, cursor });
    terminal.page({ success: true, versions, next_cursor }, versionLines(versions));
  },
);

function changeText({ change, cursor }: TreeVersion): string {
  if (change.type === 'create') return change.type;
  if (change.type === 'rollback') return `rollback to ${change.to_version}`;
  if (change.count === 0) return cursor === null ? 'metadata' : 'cursor';
  const removed = change.type === 'update' ? change.removed : undefined;
  return removed === undefined ? `${change.type} ${change.count}` : `remove ${removed}`;
}

/** Formats versions as a table, without the columns that are empty for all of them. */
function versionLines(list: readonly TreeVersion[]): string[] {
  const tagList = ({ tags }: TreeVersion): string => tags.join(', ');
  const optional = Object.entries({ TAGS: tagList, CURSOR: cursorText, TRANSITION: transitionText }).filter(
    ([, text]) => list.some(text),
  );
  return table(
    ['VERSION', 'CREATED', 'CHANGE', 'SIZE', 'ROOT', ...optional.map(([title]) => title)],
    list.map((row) => [
      row.version,
      row.created_at,
      `${changeText(row)}${row.sync_base === undefined ? '' : ' (partly synced)'}`,
      row.size,
      rootText(row.root),
      ...optional.map(([, text]) => text(row)),
    ]),
  );
}

export const setCircuits = gatewayCommand(
  'set-circuits <tree>',
  'Set the circuit versions that transition proofs may use',
  (yargs) =>
    treeArgument(yargs)
      .option('circuit-versions', CIRCUITS_OPTION)
      .option('all', { type: 'boolean', describe: 'Allow the default version of every available circuit' })
      .check((argv) => {
        if ((argv['circuit-versions'] === undefined) === (argv.all === true)) return true;
        throw usageError('specify either --circuit-versions or --all (see zkraft trees set-circuits --help)');
      })
      .example('$0 trees set-circuits members --circuit-versions DIGEST,DIGEST', 'Use new keys after a rotation'),
  async (argv, { client, terminal }) =>
    printTree(terminal, await client.setTreeCircuits(argv.tree, argv['circuit-versions']?.split(',') ?? null)),
);

export const deleteTree = gatewayCommand(
  'rm <tree>',
  'Delete a tree and all its versions',
  (yargs) =>
    treeArgument(yargs)
      .option('yes', { type: 'boolean', describe: 'Delete a tree that has tags without asking' })
      .example('$0 trees rm members', 'Delete the tree; earlier backups still contain it'),
  async (argv, context) => {
    const { tree } = argv;
    await withConsent(argv, context, ({ delete_tagged }, asked) =>
      context.client.deleteTree(asked?.tree_id ?? tree, { delete_tagged, expected_version: asked?.version }),
    );
    context.terminal.result({ success: true, tree }, [`Deleted tree ${tree}.`]);
  },
);
