/** `zkraft trees import`: stores a file of leaves or entries in a tree. The parsers of such files are in src/common/inputs. */
import type { ImportOptions, SyncChanges, SyncResult, Tree } from '../../../client/index.ts';
import {
  describeConcerns,
  FLAG_WORDING,
  type LeafReader,
  rerunFlags,
  rollbackCommand,
  shapeFlags,
  shellWord,
  type Wording,
  ZkraftError,
} from '../../../common/index.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { type GatewayContext, gatewayCommand, integerFlag } from '../../shared/network/gateway-calls.ts';
import { entryFileOf, entryFlags, leafFileOf, leafFlags, resultingRootOf } from '../../shared/trees/leaf-files.ts';
import { shapeOf } from '../../shared/trees/local-trees.ts';
import { DUPLICATES_OPTION, ROW_LENGTH_OPTION, rowLengthOf, treeArgument } from './flags.ts';
import { confirm, treeLines, warnOfMissingKeys } from './output.ts';

const MODE_FLAGS = ['sync', 'keep-positions', 'move-members', 'merge'] as const;

export const importFile = gatewayCommand(
  'import <tree>',
  'Import a file, resume an import, or sync a corrected file',
  (yargs) =>
    entryFlags(
      leafFlags(treeArgument(yargs), ['column', 'hash-columns', 'index-column', 'resulting-root']),
      'Create a tree of this kind, unless it exists',
    )
      .option('depth', stringOption('Create a tree of this depth, unless it exists'))
      .option('zero-value', { ...stringOption('Value of the empty leaves [default: 0]'), implies: 'depth' })
      .option('sync', {
        type: 'boolean',
        describe: 'Make the tree match the file: also change and remove rows',
        conflicts: ['start', 'merge'],
      })
      .option('keep-positions', {
        type: 'boolean',
        describe: 'Sync without moving members, and append the new ones',
        implies: 'sync',
        conflicts: 'move-members',
      })
      .option('move-members', {
        type: 'boolean',
        describe: "Sync to the file's order, even if members move",
        implies: 'sync',
      })
      .option('yes', {
        type: 'boolean',
        describe: 'Change, remove or restore members, or reuse indices, without asking',
      })
      .option('row-length', {
        ...ROW_LENGTH_OPTION,
        conflicts: 'hash-columns',
      })
      .option('merge', { type: 'boolean', describe: 'Keep the entries, or the later leaves, that the file lacks' })
      .option('allow-duplicates', DUPLICATES_OPTION)
      .option('start', stringOption("Index in the tree of the file's first leaf [default: 0]"))
      .option('append-size', stringOption('Maximum leaves per request, up to 262144 [default: 65536]'))
      .showHidden('help-all', 'Show help including advanced options')
      .hide('append-size')
      .hide('merge')
      .hide('start')
      .hide('zero-value')
      .hide('row-length')
      .hide('allow-duplicates')
      .conflicts('entries', [
        'start',
        'append-size',
        'allow-duplicates',
        'keep-positions',
        'move-members',
        'row-length',
      ])
      .check(({ leaves, entries }) => {
        if ((leaves ?? entries) !== undefined) return true;
        const message = 'specify a file with --leaves or, for a sparse tree, with --entries';
        throw usageError(message, 'leaves');
      })
      .example('$0 trees import members --leaves all.txt --sync --keep-positions', 'Apply a corrected list')
      .example(
        '$0 trees import drop --depth 16 --leaves list.csv --hash-columns address,amount',
        'Create a tree whose leaves commit to two columns',
      )
      .example(
        '$0 trees import denied --kind sparse --depth 161 --entries list.csv --key-column address',
        'Create a sparse tree of addresses',
      ),
  async (argv, context) => {
    const { args, client, terminal, signal } = context;
    const { kind, depth, zeroValue } = shapeOf(argv);
    const target = kind === undefined ? argv.tree : { name: argv.tree, kind, depth, zero_value: zeroValue };
    const unit = argv.entries === undefined ? 'leaves' : 'entries';
    let stage = 'Validating';
    let progress = terminal.progress(stage);
    function report(title: string, done: number, total: number): void {
      if (title !== stage) {
        progress.stop();
        stage = title;
        progress = terminal.progress(stage);
      }
      progress.count(done, total, unit);
    }
    const onRead = (bytes: number, total: number) => stage === 'Validating' && progress.update(bytes / total, '');
    const modes: string[] = MODE_FLAGS.filter((flag) => argv[flag]);
    const start = integerFlag(argv, 'start') ?? 0;
    if (start > 0) modes.push(`start ${start}`);
    const confirmed = importCommand(args, `--${[...modes, 'yes'].join(' --')}`);
    const rerun: Wording['rerun'] = (options) => {
      if (options.mode === 'consent') return { text: 'run', command: confirmed };
      const flags = rerunFlags(options);
      if (options.mode === 'start' && argv['index-column'] !== undefined)
        return { text: `renumber its rows to continue the tree, and add ${flags}` };
      return { text: 'run', command: importCommand(args, argv.sync && argv.yes ? `${flags} --yes` : flags) };
    };
    let latest: Tree | undefined;
    let lastFailure: string | undefined;
    const options: ImportOptions = {
      resulting_root: resultingRootOf(argv),
      sync: argv.sync,
      merge: argv.merge,
      wording: { ...FLAG_WORDING, rerun },
      restore_members: argv.yes,
      reuse_positions: argv.yes,
      confirm: (changes) =>
        argv.yes || confirmChanges(changes, argv.sync ? 'the sync' : 'the import', confirmed, context),
      signal,
      onFailure({ problem }) {
        if (problem !== lastFailure) terminal.warn(`${problem}. Retrying.`);
        lastFailure = problem;
      },
      onCompare: (compared, total) => report('Comparing', compared, total),
      onProgress({ imported, count = 0, tree }) {
        latest = tree;
        report('Importing', imported, count);
      },
    };
    const appendLeavesMax = integerFlag(argv, 'append-size');
    const importing =
      unit === 'entries'
        ? client.importEntries(target, entryFileOf(argv, terminal, onRead), options)
        : client.importLeaves(target, leafFileOf(argv, terminal, onRead), {
            ...options,
            start,
            appendLeavesMax,
            keepPositions: argv['keep-positions'],
            moveMembers: argv['move-members'],
            rowLength: rowLengthOf(argv),
            allowDuplicates: argv['allow-duplicates'],
          });
    const { tree, ...counts } = await importing.catch(async (error) => {
      if (signal.aborted) throw interrupted(latest);
      if (error?.code !== 'tree_not_found' || stage !== 'Validating') throw error;
      const flags = unit === 'entries' ? '--kind sparse --depth N' : await flagsFor(leafFileOf(argv, terminal));
      throw new ZkraftError(error.code, `there is no tree ${argv.tree}`, {
        remedy: `to create it, add ${flags}`,
        cause: error,
      });
    });
    const action = 'written' in counts ? 'Entries set' : 'Leaves appended';
    const sent = 'written' in counts ? counts.written : counts.appended;
    const repeated = 'repeated' in counts && counts.repeated > 0 ? ` Repeated rows: ${counts.repeated}.` : '';
    const others = tree.size - start - sent - counts.skipped;
    const where = unit === 'entries' ? ', which the file does not have' : " after the file's last leaf";
    const { sync, ...totals } = counts;
    const summary = [
      `${action}: ${sent}. Already in the tree: ${counts.skipped}.${repeated}`,
      ...(others > 0 ? [`The tree has ${others} more${where}.`] : []),
    ];
    terminal.result({ ...tree, ...totals, ...sync }, [
      ...(sync ? changeLines(sync) : summary),
      ...treeLines(tree),
      ...(sync ? syncAdvice(tree, sync, argv['keep-positions']) : []),
    ]);
    if ('warning' in counts && counts.warning) terminal.warn(counts.warning);
    await warnOfMissingKeys(tree, context);
  },
);

/** `tree` is the latest version that the import has seen, if it has begun to store the file. */
function interrupted(tree: Tree | undefined): ZkraftError {
  const abandoning =
    tree && !tree.prove_transitions
      ? `, or abandon it with ${rollbackCommand(tree, tree.sync_base ?? tree.version)}`
      : '';
  return new ZkraftError('cancelled', 'interrupted', {
    remedy: `run the same command to resume the import${abandoning}`,
  });
}

/** Returns the running import command in another mode, for a POSIX shell. It has no `--yes`, so it first shows the changes. */
function importCommand(args: readonly string[], flags: string): string {
  const replaced = new RegExp(`^--(${MODE_FLAGS.join('|')}|start|yes)(=|$)`);
  const words = args.filter((word, i, all) => !replaced.test(word) && all[i - 1] !== '--start').map(shellWord);
  return `zkraft ${words.join(' ')} ${flags}`;
}

function changeLines(changes: SyncChanges): string[] {
  const kinds = ['added', 'changed', 'moved', 'removed'] as const;
  const places = kinds.flatMap((kind) => {
    const listed = changes.places[kind];
    return listed.length === 0 ? [] : `  ${kind}: ${listed.join('; ')}${changes[kind] > listed.length ? '; ...' : ''}`;
  });
  return [`Rows: ${kinds.map((kind) => `${changes[kind]} ${kind}`).join(', ')}.`, ...places];
}

/** Asks on the terminal. Without one, throws an error with the `confirmed` command. */
async function confirmChanges(
  changes: SyncChanges,
  subject: string,
  confirmed: string,
  context: GatewayContext,
): Promise<boolean> {
  const reason = changes.may_restore
    ? `${describeConcerns(subject, changes)}. Check that the file is current.`
    : 'the sync does more than add rows.';
  const lines = [reason, ...changeLines(changes)];
  if (!process.stdin.isTTY)
    throw usageError([...lines, 'To confirm it, run:', `  ${confirmed}`, 'Nothing was changed'], 'yes');
  return await confirm([...lines, 'Apply these changes?'], context);
}

function syncAdvice(tree: Tree, sync: SyncResult, keepsPositions: boolean | undefined): string[] {
  if (sync.previous_root === tree.root) return ['This run did not change the root.'];
  if (sync.previous_version === 0) return [];
  const nullifiers = keepsPositions
    ? 'Unchanged rows have kept their indices. A changed row is a new leaf at a new index, and can get a new nullifier.'
    : 'A changed or moved row can claim again if its nullifier depends on its leaf or its index.';
  // The expected root keeps the command, and its --yes, from undoing later changes too.
  const needsYes = tree.kind === 'sparse' || sync.changed + sync.removed > 0;
  return [
    '',
    'The root has changed. Earlier proofs are valid only for their old root.',
    'Give your verifier the new root, and repeat each zkraft submit job with --restart.',
    ...(tree.kind === 'sparse' ? [] : [nullifiers]),
    `To undo the sync: ${rollbackCommand(tree, sync.previous_version)} --expected-root ${tree.root}${needsYes ? ' --yes' : ''}`,
  ];
}

/** Returns the flags that create a tree for a file: the shape that it states, or else the choices. */
async function flagsFor(file: LeafReader): Promise<string> {
  const stated = (await file.open().catch(() => undefined))?.exported;
  const isComplete = stated?.kind === 'lean' || (stated?.kind === 'fixed' && stated.depth !== undefined);
  return isComplete ? shapeFlags(stated) : '--depth N or --kind lean';
}
