/** `zkraft trees export`: downloads a tree as lines of text, or as static files. */
import { fstatSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Exported } from '../../../client/tree-blocks/export.ts';
import { checkSynced, plural, SOCKET_STAT, startsLike, ZkraftError } from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { checkOut, writeLines } from '../../framework/outputs.ts';
import type { Progress } from '../../framework/terminal.ts';
import { type GatewayContext, gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { tagOption, treeArgument, VERSION_OPTION } from './flags.ts';
import { confirm } from './output.ts';

/** The start of an export, whose last line may be cut off. */
const EXPORTED_LEAVES = /^(\d+\n)+\d*$/;
const EXPORTED_ENTRIES = /^(\d+,\d+\n)+[\d,]*$/;

export const exportTree = gatewayCommand(
  'export <tree>',
  'Download the leaves, or the entries as key,value lines',
  (yargs) =>
    treeArgument(yargs)
      .option('tree-version', VERSION_OPTION)
      .option('tag', tagOption('tree-version', 'watch'))
      .option('out', stringOption('Output file; repeat the command to resume [default: standard output]'))
      .option('blocks', {
        ...stringOption('Write static files to this directory, in which a device finds its path (experimental)'),
        conflicts: 'out',
      })
      .option('watch', {
        type: 'boolean',
        describe: 'Keep the blocks current until interrupted',
        implies: 'blocks',
        conflicts: 'tree-version',
      })
      .option('yes', { type: 'boolean', describe: 'Publish the leaves without confirmation', implies: 'blocks' })
      .check(({ json, out, blocks }) => {
        if (!json || (out ?? blocks) !== undefined) return true;
        throw usageError('--json requires --out or --blocks, because the exported lines are not JSON');
      })
      .example('$0 trees export members --out leaves.txt', 'Save the current leaves')
      .example('$0 trees export members --blocks public/members --watch', 'Publish the tree for private paths'),
  async (argv, context) => {
    const { client, terminal, signal } = context;
    const number = integerFlag(argv, 'tree-version');
    if (argv.blocks !== undefined) return await exportBlocks(argv, argv.blocks, number, context);
    const tree = await client.getTree(argv.tree, { tag: argv.tag });
    const id = tree.tree_id;
    const { version, size, root, sync_base } = number === undefined ? tree : await client.treeVersion(id, number);
    checkSynced({ ...tree, version, sync_base });
    const exported = {
      isEarlier: startsLike(tree.kind === 'sparse' ? EXPORTED_ENTRIES : EXPORTED_LEAVES),
      isPrivate: true,
    };
    const isOutStream = await checkOut({ path: argv.out, ...exported }, terminal);
    const one = tree.kind === 'sparse' ? 'entry' : 'leaf';
    const many = tree.kind === 'sparse' ? 'entries' : 'leaves';
    // A pipe can end on the terminal, where the lines would mix with the progress.
    const isStream = argv.out === undefined ? !fstatSync(1, SOCKET_STAT).isFile() : isOutStream;
    const progress = isStream ? undefined : terminal.progress('Exporting');
    let done = 0;
    async function* lines(start: number): AsyncGenerator<string> {
      done = start;
      if (start > 0) terminal.note(`Resuming after ${plural(start, one, many)}.`);
      const download = tree.kind === 'sparse' ? client.treeEntries : client.treeLeaves;
      for await (const page of download(id, { version, start })) {
        yield page.map((item) => (typeof item === 'string' ? `${item}\n` : `${item.key},${item.value}\n`)).join('');
        done += page.length;
        progress?.count(done, size, many);
      }
    }
    if (argv.out === undefined) {
      for await (const text of lines(0)) {
        terminal.data(text);
        if (!(await terminal.delivered())) break;
      }
      return;
    }
    // The root identifies the lines. A version number does not, because it can recur after a database restore.
    const out = resolve(argv.out);
    await writeLines({ path: argv.out, ...exported }, `${id} ${size} ${root}`, lines, signal).catch(
      (error: unknown) => {
        const replaced = argv.tag === undefined ? '' : ' in place of --tag';
        if (done > 0) terminal.note(`To resume, repeat the command with --tree-version ${version}${replaced}.`);
        throw error;
      },
    );
    terminal.result({ success: true, version, size, out }, [
      `Wrote ${plural(size, one, many)} of version ${version} to ${out}.`,
    ]);
  },
);

async function exportBlocks(
  {
    tree: name,
    tag,
    watch,
    yes,
  }: { tree: string; tag: string | undefined; watch: boolean | undefined; yes: boolean | undefined },
  dir: string,
  number: number | undefined,
  context: GatewayContext,
): Promise<void> {
  const { client, terminal, signal } = context;
  const tree = await client.getTree(name, { tag });
  if (tree.kind === 'sparse') {
    throw new ZkraftError('wrong_tree_kind', `--blocks needs a fixed or lean tree, but ${name} is sparse`, {
      field: 'blocks',
      remedy: 'export its entries with --out, and build a SparseMerkleTree from them',
    });
  }
  const chosen = number === undefined ? tree : await client.treeVersion(tree.tree_id, number);
  if (!watch) checkSynced({ ...tree, version: chosen.version, sync_base: chosen.sync_base });
  if (!tree.public_leaves && !yes) {
    const text = `anyone who can read ${dir} will see every leaf of ${name}, which was not created with --public-leaves`;
    if (!process.stdin.isTTY) throw usageError(text, 'yes', 'to confirm that, add --yes');
    if (!(await confirm([`${text}.`, 'Export the leaves?'], context)))
      throw new ZkraftError('cancelled', 'the export was not confirmed, so nothing was written');
  }
  const { BlockExport } = await import('../../../client/tree-blocks/export.ts');
  const { hashRows } = await import('../../../prover/internal.ts');
  let progress: Progress | undefined;
  const onProgress = (done: number, total: number): void => {
    progress ??= terminal.progress('Exporting');
    progress.count(done, total, 'blocks');
    if (done < total) return;
    progress.stop();
    progress = undefined;
  };
  const lines = ({ version, size, root }: Exported) => [
    `Exported version ${version} to ${dir}: ${plural(size, 'leaf', 'leaves')}, root ${root}`,
  ];
  const blocks = await BlockExport.open(client, tree, dir, { hashRows, signal, onProgress });
  try {
    if (!watch) {
      const exported = await blocks.write(chosen);
      return terminal.result({ success: true, ...exported, blocks: dir }, lines(exported));
    }
    await blocks.watch(
      (exported) => terminal.event({ event: 'exported', ...exported }, lines(exported)),
      ({ message }) => terminal.warn(`${message}. Retrying.`),
    );
  } catch (error) {
    // A signal is the normal way to stop an exporter that runs as a service.
    if (!watch || !signal.aborted) throw error;
  } finally {
    blocks.close();
  }
}
