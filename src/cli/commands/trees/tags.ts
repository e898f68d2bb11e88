/** `zkraft trees tag` and `untag`: name a version of a stored tree, which retains it. */
import { argument } from '../../framework/options.ts';
import { gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { ROOT_OPTION, treeArgument, VERSION_OPTION } from './flags.ts';
import { rootText } from './output.ts';

export const tag = gatewayCommand(
  'tag <tree> <tag>',
  'Name a version and retain it, or move its tag',
  (yargs) =>
    treeArgument(yargs)
      .positional('tag', argument('Up to 64 letters, digits, dots, underscores or hyphens'))
      .option('tree-version', VERSION_OPTION)
      .option('root', ROOT_OPTION)
      .example('$0 trees tag members live', 'Keep the current root provable')
      .example('$0 trees tag members live --root 0x1f', 'Tag the root that a contract has'),
  async (argv, { client, terminal }) => {
    const options = { version: integerFlag(argv, 'tree-version'), root: argv.root };
    const tree = await client.tagTree(argv.tree, argv.tag, options);
    terminal.result(tree, [
      `Tag ${argv.tag} names version ${tree.version} of ${argv.tree}.`,
      `Root: ${rootText(tree.root)}`,
    ]);
  },
);

export const untag = gatewayCommand(
  'untag <tree> <tag>',
  'Delete a tag, so that its version can expire',
  (yargs) =>
    treeArgument(yargs)
      .positional('tag', argument('The tag to delete'))
      .example('$0 trees untag members live', 'Stop retaining the version with this tag'),
  async ({ tree, tag }, { client, terminal }) => {
    await client.untagTree(tree, tag);
    terminal.result({ success: true, tree, tag }, [`Deleted tag ${tag} of ${tree}.`]);
  },
);
