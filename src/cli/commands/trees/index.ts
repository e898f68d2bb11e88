/** `zkraft trees`: manages the Merkle trees that a network stores. Without a tree name, some commands work on files. */
import { fstatSync } from 'node:fs';
import { resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { Argv } from 'yargs';
import type { Exported } from '../../../client/block-export.ts';
import type {
  Batch,
  ImportOptions,
  SparseEntry,
  SyncChanges,
  SyncResult,
  Tree,
  TreeVersion,
} from '../../../client/index.ts';
import {
  checkSynced,
  FLAG_WORDING,
  parseDurationMs,
  parseElement,
  plural,
  SOCKET_STAT,
  shellWord,
  startsLike,
  systemCodeOf,
  type Wording,
  ZkraftError,
} from '../../../common/index.ts';
import { defineCommand, parentCommand } from '../../framework/command.ts';
import {
  checkOut,
  parseDepth,
  parseIndex,
  parseIndices,
  parseKey,
  readJson,
  readKey,
  readMember,
  readStdin,
  writeLines,
} from '../../framework/inputs.ts';
import {
  argument,
  keyOption,
  METADATA_OPTION,
  metadataOf,
  PAGE_OPTIONS,
  requiredOption,
  rowOption,
  stringOption,
  usageError,
} from '../../framework/options.ts';
import { type Progress, type Terminal, table } from '../../framework/terminal.ts';
import {
  connect,
  type GatewayContext,
  gatewayCommand,
  gatewayFlags,
  integerFlag,
} from '../../shared/network/gateway-calls.ts';
import { CHAIN_OUTPUT, ProofCollector } from '../../shared/proofs/proof-collector.ts';
import { entryFileOf, entryFlags, leafFileOf, leafFlags, resultingRootOf } from '../../shared/trees/leaf-files.ts';
import {
  LOCAL_TREE_FLAGS,
  localTreeFlags,
  PATH_OUTPUT,
  POSITION_OPTIONS,
  positionOf,
  printLocalPath,
  printLocalRoot,
  printPath,
  printRoot,
  ROOT_OUTPUT,
  shapeOf,
} from '../../shared/trees/local-trees.ts';
import { changeLeaves, indicesText, type Update, warnOfRemaining, withMember } from '../../shared/trees/members.ts';
import { follow } from './follow.ts';
import { LOCAL_CHAIN_FLAGS, localChainFlags, proveLocalChain, verifyChain } from './local-chains.ts';

const UPDATES_MAX = 4096;

const VERSION_OPTION = stringOption('A retained version of the tree [default: the current version]');
const ROOT_OPTION = {
  ...stringOption('Use the newest retained version that has this root'),
  conflicts: 'tree-version',
};
const LEAF_OPTION = stringOption('Leaf value. Omit it to read standard input, which other users cannot see');
const DUPLICATES_OPTION = {
  type: 'boolean',
  describe: 'Store a leaf even if the tree would then have it twice',
} as const;
const PATH_OUT_OPTION = stringOption('Write the path to this file, for zkraft prove --path or zkraft submit --path');
const CIRCUITS_OPTION = stringOption('Comma-separated digests of the circuit versions that transition proofs may use');
const CHANGE_OPTIONS = {
  'expected-version': stringOption('Fail unless the tree has this version'),
  'expected-root': stringOption('Fail unless the tree has this root before the change'),
  'resulting-root': stringOption('Fail, and change nothing, unless the change gives the tree this root'),
  cursor: stringOption('Store this text with the new version, such as a position in the source of the leaves'),
  'idempotency-key': stringOption('Apply the change only once, even if the command is repeated with this key'),
};

const treeArgument = (yargs: Argv<object>) => gatewayFlags(yargs).positional('tree', argument('Tree ID or name'));

/**
 * Adds the optional tree name of a command that also works locally. The `stored` flags apply only with the name, and the
 * `local` flags only without it.
 */
const optionalTreeArgument = <T>(yargs: Argv<T>, stored: string[], local: string[]) =>
  gatewayFlags(yargs)
    .positional('tree', { type: 'string', describe: 'ID or name of a stored tree; omit it to work on local files' })
    .group(stored, 'With a tree name:')
    .group(local, 'Without a tree name:')
    .check((argv) => {
      const misplaced = (argv.tree === undefined ? stored : local).find((flag) => argv[flag] !== undefined);
      if (misplaced === undefined) return true;
      const rule = argv.tree === undefined ? 'requires the name of a stored tree' : 'cannot be used with a tree name';
      throw usageError(`--${misplaced} ${rule}`, misplaced);
    });

/** Adds the flags of `root` and `path`, which take either a tree name or a file. */
const storedOrLocalTree = (yargs: Argv<object>, ...stored: string[]) =>
  optionalTreeArgument(localTreeFlags(yargs), ['tree-version', ...stored], LOCAL_TREE_FLAGS)
    .option('tree-version', VERSION_OPTION)
    .showHidden('help-all', 'Show help including advanced options')
    .hide('threads')
    .check(({ tree, leaves, entries }) => {
      if ((tree ?? leaves ?? entries) !== undefined) return true;
      throw usageError('specify the name of a stored tree, or a file with --leaves or --entries', 'leaves');
    });

const create = gatewayCommand(
  'create [name]',
  'Create an empty tree',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('name', { type: 'string', describe: 'A name that other commands accept in place of the tree ID' })
      .option('kind', {
        choices: ['fixed', 'lean', 'sparse'] as const,
        describe: 'Fixed depth (default), LeanIMT, or keys with values',
      })
      .option('depth', stringOption('Fixed: 1 to 32 [default: 20]. Sparse: 2 to 254 [default: 64]'))
      .option('zero-value', stringOption('Value of the empty leaves of a fixed tree [default: 0]'))
      .option('public-leaves', { type: 'boolean', describe: 'Declare that the leaves are not secret' })
      .option('prove-transitions', { type: 'boolean', describe: 'Prove every change; implies --public-leaves' })
      .option('circuit-versions', CIRCUITS_OPTION)
      .example('$0 trees create members', 'Create a tree for up to 2^20 leaves')
      .example('$0 trees create denied --kind sparse --depth 161', 'Create a tree whose keys are addresses'),
  async (argv, context) => {
    const { client, terminal, signal } = context;
    const request = {
      name: argv.name,
      kind: argv.kind,
      depth: argv.depth === undefined ? undefined : parseDepth(argv.depth, 'depth', argv.kind),
      zero_value: argv['zero-value'],
      public_leaves: argv['public-leaves'],
      prove_transitions: argv['prove-transitions'],
      circuit_versions: argv['circuit-versions']?.split(','),
    };
    const tree = await client.createTree(request, { signal });
    printTree(terminal, tree);
    await warnOfMissingKeys(tree, context);
  },
);

const ls = gatewayCommand(
  'ls',
  'List your trees',
  (yargs) => gatewayFlags(yargs).options(PAGE_OPTIONS).example('$0 trees ls --limit 100', 'List up to 100 trees'),
  async ({ limit, cursor }, { client, terminal, signal }) => {
    const { trees, next_cursor } = await client.trees({ limit, cursor, signal });
    const rows = trees.map((t) => [
      t.tree_id,
      t.name,
      t.kind,
      t.depth,
      t.size,
      t.member_count,
      t.row_length,
      t.version,
      t.storage_bytes,
    ]);
    terminal.page(
      { success: true, trees, next_cursor },
      table(['TREE', 'NAME', 'KIND', 'DEPTH', 'SIZE', 'MEMBERS', 'ROW LENGTH', 'VERSION', 'BYTES'], rows),
    );
  },
);

const show = gatewayCommand(
  'show <tree>',
  'Show the size, version and root of a tree',
  (yargs) => treeArgument(yargs).example('$0 trees show members --json', 'Print the tree as JSON'),
  async (argv, context) => {
    const tree = await context.client.getTree(argv.tree, { signal: context.signal });
    printTree(context.terminal, tree);
    await warnOfMissingKeys(tree, context);
  },
);

const importFile = gatewayCommand(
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
        describe: 'Make the tree equal to the file: also change, move and remove rows',
        conflicts: ['start', 'merge'],
      })
      .option('yes', { type: 'boolean', describe: 'Sync without asking for confirmation', implies: 'sync' })
      .option('merge', { type: 'boolean', describe: 'Keep the entries, or the later leaves, that the file lacks' })
      .option('allow-duplicates', DUPLICATES_OPTION)
      .option('start', stringOption("Index in the tree of the file's first leaf [default: 0]"))
      .option('append-size', stringOption('Maximum leaves per request, up to 262144 [default: 65536]'))
      .showHidden('help-all', 'Show help including advanced options')
      .hide('append-size')
      .hide('merge')
      .hide('allow-duplicates')
      .conflicts('entries', ['start', 'append-size', 'allow-duplicates'])
      .check(({ leaves, entries }) => {
        if ((leaves ?? entries) !== undefined) return true;
        const message = 'specify a file with --leaves or, for a sparse tree, with --entries';
        throw usageError(message, 'leaves');
      })
      .example('$0 trees import members --leaves all.txt --sync', 'Apply the corrections in a file')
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
    const rerun: Wording['rerun'] = (mode) =>
      mode.startsWith('start') && argv['index-column'] !== undefined
        ? `renumber its rows to continue the tree, and add --${mode}. `
        : `run:\n  ${importCommand(args, mode)}\n`;
    const options: ImportOptions = {
      resulting_root: resultingRootOf(argv),
      sync: argv.sync,
      merge: argv.merge,
      wording: { ...FLAG_WORDING, rerun },
      confirm: argv.yes ? undefined : (changes) => confirmSync(changes, args, context),
      signal,
      onCompare: (compared, total) => report('Comparing', compared, total),
      onProgress: ({ imported, count = 0 }) => report('Importing', imported, count),
    };
    const start = integerFlag(argv, 'start') ?? 0;
    const appendLeavesMax = integerFlag(argv, 'append-size');
    const importing =
      unit === 'entries'
        ? client.importEntries(target, entryFileOf(argv, terminal, onRead), options)
        : client.importLeaves(target, leafFileOf(argv, terminal, onRead), {
            ...options,
            start,
            appendLeavesMax,
            allowDuplicates: argv['allow-duplicates'],
          });
    const { tree, ...counts } = await importing.catch((error) => {
      if (signal.aborted)
        throw new ZkraftError('cancelled', 'interrupted', { remedy: 'run the same command to resume the import' });
      if (error?.code !== 'tree_not_found' || stage !== 'Validating') throw error;
      const flags = unit === 'entries' ? '--kind sparse --depth N' : '--depth N or --kind lean';
      throw new ZkraftError(error.code, `there is no tree ${argv.tree}`, { remedy: `to create it, add ${flags}` });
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
      ...(sync ? syncAdvice(tree, sync) : []),
    ]);
    if ('warning' in counts && counts.warning) terminal.warn(counts.warning);
    await warnOfMissingKeys(tree, context);
  },
);

/** Returns the running import command in another mode, for a POSIX shell. A sync has no `--yes`, so it first shows the changes. */
function importCommand(args: readonly string[], mode: string): string {
  const words = args
    .filter((word, i, all) => !/^--(start|merge|sync)(=|$)/.test(word) && all[i - 1] !== '--start')
    .map(shellWord);
  return `zkraft ${words.join(' ')} --${mode}`;
}

function changeLines(changes: SyncChanges): string[] {
  const kinds = ['added', 'changed', 'moved', 'removed'] as const;
  const places = kinds.flatMap((kind) => {
    const listed = changes.places[kind];
    return listed.length === 0 ? [] : `  ${kind}: ${listed.join('; ')}${changes[kind] > listed.length ? '; ...' : ''}`;
  });
  return [`Rows: ${kinds.map((kind) => `${changes[kind]} ${kind}`).join(', ')}.`, ...places];
}

async function confirmSync(changes: SyncChanges, args: readonly string[], context: GatewayContext): Promise<boolean> {
  const text = ['the sync does more than add rows.', ...changeLines(changes)].join('\n');
  if (!process.stdin.isTTY)
    throw usageError(
      `${text}\nTo confirm it, run:\n  ${importCommand(args, 'sync')} --yes\nNothing was changed`,
      'yes',
    );
  return await confirm(`${text}\nApply these changes?`, context);
}

/** Asks a question on the terminal, and returns whether the user agrees. */
async function confirm(question: string, context: GatewayContext): Promise<boolean> {
  context.terminal.stopProgress();
  context.terminal.warn(question);
  return /^y(es)?$/i.test(await readStdin('answer (yes or no)', context));
}

function syncAdvice(tree: Tree, sync: SyncResult): string[] {
  if (sync.previous_root === tree.root) return ['This run did not change the root.'];
  if (sync.previous_version === 0) return [];
  return [
    '',
    'The root has changed. Earlier proofs are valid only for their old root.',
    'Give your verifier the new root, and repeat each zkraft submit job with --restart.',
    ...(tree.kind === 'sparse'
      ? []
      : [
          'Leave out rows that were already claimed: a new contract forgets them, and a changed or moved row can get a new nullifier.',
        ]),
    `To undo the sync: zkraft trees rollback ${tree.name ?? tree.tree_id} --to-version ${sync.previous_version}`,
  ];
}

const append = gatewayCommand(
  'append <tree>',
  'Append one leaf',
  (yargs) =>
    treeArgument(yargs)
      .option('leaf', LEAF_OPTION)
      .option('row', rowOption())
      .option('allow-duplicates', DUPLICATES_OPTION)
      .options(CHANGE_OPTIONS)
      .example('$0 trees append members < leaf.txt', 'Add a member')
      .example('$0 trees append drop --row 0xab,100', 'Add a member to a tree of hashed rows'),
  async (argv, context) => {
    const { leaf, rowLength } = await readMember(argv, context);
    const options = { ...changeOptions(argv, context.signal), row_length: rowLength };
    await printChange(changeLeaves(argv, { append: leaf }, options, context), argv, context);
  },
);

const update = gatewayCommand(
  'update <tree>',
  'Replace leaves, or set entries of a sparse tree',
  (yargs) =>
    treeArgument(yargs)
      .option('index', { ...stringOption('Index of the leaf to replace'), conflicts: 'updates' })
      .option('leaf', { ...LEAF_OPTION, implies: 'index' })
      .option('row', { ...rowOption(), implies: 'index' })
      .option('key', keyOption('Key to insert or replace', 'index', 'updates'))
      .option('value', { ...stringOption('Value of the key [default: 1]'), implies: 'key' })
      .option('updates', stringOption(`JSON file with up to ${UPDATES_MAX} {leaf_index, leaf} or {key, value} objects`))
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
    const { client, signal } = context;
    const { tree, index, key, value = '1' } = argv;
    const options = changeOptions(argv, signal);
    const rows = argv.updates === undefined ? [] : await readUpdates(argv.updates);
    if (key !== undefined) {
      rows.push({ key: await readKey(key, context), value: parseElement(value, '--value', 'invalid_entry') });
    }
    const member =
      index === undefined ? undefined : { at: parseIndex(index, 'index'), ...(await readMember(argv, context)) };
    if (member) rows.push({ leaf_index: member.at, leaf: member.leaf });
    if (rows.some((row) => 'leaf' in row)) {
      const updates = rows as Update[];
      const change = changeLeaves(argv, { updates }, { ...options, row_length: member?.rowLength }, context);
      return await warnOfRemaining(await printChange(change, argv, context), updates, context);
    }
    const changeEntries = () => client.changeEntries(tree, { set: rows as SparseEntry[] }, options);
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

const remove = gatewayCommand(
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
    const { client, signal } = context;
    const { tree, index, key } = argv;
    const options = changeOptions(argv, signal);
    if ((argv.leaf ?? argv.row) !== undefined) {
      const removal = withMember(argv, context, (leaf) => client.removeMembers(tree, [{ leaf }], options));
      await printChange(removal, argv, context);
      return;
    }
    if (index !== undefined) {
      const indices = parseIndices(index, 'index', UPDATES_MAX);
      const changed = await printChange(client.removeLeaves(tree, indices, options), argv, context);
      const updates = indices.map((at) => ({ leaf_index: at, leaf: BigInt(changed.zero_value) }));
      return await warnOfRemaining(changed, updates, context);
    }
    if (key === undefined) throw usageError('specify --leaf, --row, --index or --key (see zkraft trees remove --help)');
    // Standard input has one key per line. If commas separated keys, the values of an export would be deleted as keys.
    const texts = key === '-' ? (await readStdin('keys', context)).split(/\n\s*/) : key.split(',');
    const keys = await Promise.all(texts.map((text, i) => parseKey(text.trim(), `key ${i + 1} of --key`, context)));
    // The gateway ignores an absent key, which may be a mistyped one. Noticing that needs the read scope.
    const before = await client.getTree(tree, { signal, retriesMax: 0 }).catch(() => undefined);
    const change = client.changeEntries(tree, { delete: keys }, options);
    const { version, size } = await printChange(change, argv, context);
    const absent = before?.version === version - 1 ? keys.length - (before.size - size) : 0;
    if (absent > 0) context.terminal.warn(`the tree did not have ${absent} of the ${plural(keys.length, 'key')}.`);
  },
);

const truncate = gatewayCommand(
  'truncate <tree>',
  'Drop the last leaves, which reduces the size',
  (yargs) =>
    treeArgument(yargs)
      .option('count', requiredOption('Number of leaves to drop'))
      .options(CHANGE_OPTIONS)
      .example('$0 trees truncate members --count 2', 'Drop the last two leaves'),
  async (argv, context) => {
    const count = integerFlag(argv, 'count') as number;
    await printChange(
      context.client.truncateTree(argv.tree, count, changeOptions(argv, context.signal)),
      argv,
      context,
    );
  },
);

const rollback = gatewayCommand(
  'rollback <tree>',
  'Return to a retained version, as a new version',
  (yargs) =>
    treeArgument(yargs)
      .option('to-version', requiredOption('The version to restore'))
      .options(CHANGE_OPTIONS)
      .example('$0 trees rollback members --to-version 4', 'Undo all changes after version 4'),
  async (argv, context) => {
    const version = integerFlag(argv, 'to-version') as number;
    await printChange(
      context.client.rollbackTree(argv.tree, version, changeOptions(argv, context.signal)),
      argv,
      context,
    );
  },
);

const versions = gatewayCommand(
  'versions <tree>',
  'List the retained versions and their roots, newest first',
  (yargs) =>
    treeArgument(yargs)
      .options(PAGE_OPTIONS)
      .option('tree-version', stringOption('Show only this version, with its updates or entries'))
      .example('$0 trees versions members', 'Show the root history'),
  async (argv, { client, terminal, signal }) => {
    const number = integerFlag(argv, 'tree-version');
    if (number !== undefined) {
      const version = await client.treeVersion(argv.tree, number, { signal });
      return terminal.result(version, [
        ...versionLines([version]),
        ...(version.updates ?? []).map(({ leaf_index: leafIndex, leaf }) => `leaf ${leafIndex} = ${leaf}`),
        ...(version.set ?? []).map(({ key, value }) => `key ${key} = ${value}`),
        ...(version.delete ?? []).map((key) => `key ${key} deleted`),
      ]);
    }
    const { limit, cursor } = argv;
    const { versions, next_cursor } = await client.treeVersions(argv.tree, { limit, cursor, signal });
    terminal.page({ success: true, versions, next_cursor }, versionLines(versions));
  },
);

const STORED_CHAIN_FLAGS = ['from', 'to', 'task', 'circuit-version', 'priority', 'metadata', 'wait', 'timeout'];

const prove = defineCommand(
  'prove [tree]',
  'Prove the changes of a tree, as a chain of proofs',
  (yargs) =>
    optionalTreeArgument(localChainFlags(yargs), STORED_CHAIN_FLAGS, LOCAL_CHAIN_FLAGS)
      .option('from', stringOption('Version at which the chain starts [default: the version before --to]'))
      .option('to', stringOption('Version at which the chain ends [default: the current version]'))
      .option('task', {
        ...stringOption('Resume this chain instead, and resubmit its failed and cancelled links'),
        conflicts: ['from', 'to', 'circuit-version', 'priority', 'metadata'],
      })
      .option('circuit-version', stringOption('Digest of a circuit version to use for the links of its type'))
      .option('priority', { type: 'number', describe: 'Scheduling priority, 0 (lowest) to 9 (highest)' })
      .option('metadata', METADATA_OPTION)
      .option('wait', { type: 'boolean', describe: 'Wait for the proofs (default); --no-wait exits after submitting' })
      .option('timeout', stringOption('Maximum time to wait [default: 1h]'))
      .option('out', stringOption('Write the links, proofs and calldata to this file'))
      .hide('sequence')
      .hide('circuits')
      .hide('threads')
      .hide('config')
      .hide('circuit-version')
      .hide('priority')
      .hide('metadata')
      .hide('wait')
      .hide('timeout')
      .example('$0 trees prove members --from 0 --out chain.jsonl', 'Prove all changes of a stored tree')
      .example(
        '$0 trees prove --depth 20 --append examples/leaves.json --out chain.jsonl',
        'Prove a first append locally',
      ),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...CHAIN_OUTPUT }, context.terminal);
    if (tree === undefined) return await proveLocalChain(argv, context);
    const client = await connect(argv);
    const { signal } = context;
    const { wait = true, out, priority, 'circuit-version': circuitVersion } = argv;
    const from = integerFlag(argv, 'from');
    const to = integerFlag(argv, 'to');
    const timeoutMs = parseDurationMs(argv.timeout ?? '1h', 'timeout');
    const collector = new ProofCollector({ ...context, client }, { wait, timeoutMs, out });
    const collect = (work: () => Promise<number>) =>
      collector.run(work, (id) => `run zkraft trees prove ${tree} --task ${id}`);
    const { tree_id: treeId, version } = await client.getTree(tree, { signal });
    if (argv.task === undefined) {
      if (from !== undefined && from > version) {
        const message = `--from ${from} is beyond the current version of the tree, which is ${version}`;
        throw new ZkraftError('tree_version_not_found', message, {
          field: 'from',
          remedy: 'see zkraft trees versions',
        });
      }
      const toVersion = to ?? version;
      const request = {
        tree_id: treeId,
        from_version: from ?? Math.max(0, toVersion - 1),
        to_version: toVersion,
        priority,
        metadata: metadataOf(argv.metadata),
        circuit_version: circuitVersion,
      };
      return await collect(async () => {
        const { task_id: taskId } = collector.track(await client.submitTransition(request, { signal }));
        return await collector.collectChain(await client.getTask<Batch>(taskId, { signal }), { retries: false });
      });
    }
    const chain = await client.getTask<Batch>(await client.resolveTaskId(argv.task, { signal }), { signal });
    if (chain.from_version !== undefined && chain.tree_id === treeId)
      return await collect(() => collector.collectChain(chain, { retries: true }));
    const message = `--task is not a transition chain of ${tree}`;
    const remedy = 'use an ID from zkraft trees prove or zkraft trees versions';
    throw usageError(message, 'task', remedy);
  },
);

const setCircuits = gatewayCommand(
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
  async (argv, { client, terminal, signal }) =>
    printTree(
      terminal,
      await client.setTreeCircuits(argv.tree, argv['circuit-versions']?.split(',') ?? null, { signal }),
    ),
);

const root = defineCommand(
  'root [tree]',
  'Print the root of a stored tree or of a file',
  (yargs) =>
    storedOrLocalTree(yargs)
      .option('out', stringOption('Also write the JSON result to this file'))
      .example('$0 trees root members', 'Print the current root of a stored tree')
      .example(
        '$0 trees root --leaves examples/leaves.json --depth 20 --json',
        'Add the leaf count and the build time',
      ),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...ROOT_OUTPUT }, context.terminal);
    if (tree === undefined) return await printLocalRoot(argv, context);
    const client = await connect(argv);
    const { signal } = context;
    const version = integerFlag(argv, 'tree-version');
    const found =
      version === undefined
        ? await client.getTree(tree, { signal })
        : await client.treeVersion(tree, version, { signal });
    checkSynced({ tree_id: tree, name: null, ...found });
    await printRoot(found, argv.out, context);
  },
);

const path = defineCommand(
  'path [tree]',
  'Print the Merkle path of a leaf or a key as JSON',
  (yargs) =>
    storedOrLocalTree(yargs, 'root')
      .option('root', ROOT_OPTION)
      .options(POSITION_OPTIONS)
      .option('out', PATH_OUT_OPTION)
      .example('$0 trees path members --index 3 --out path.json', 'Save the path of leaf 3 of a stored tree')
      .example('$0 trees path --leaves examples/leaves.json --index 3', 'Compute a path locally'),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...PATH_OUTPUT }, context.terminal);
    if (tree === undefined) return await printLocalPath(argv, context);
    const at = await positionOf(argv, context);
    const client = await connect(argv);
    const options = { version: integerFlag(argv, 'tree-version'), root: argv.root, signal: context.signal };
    const found = await (typeof at === 'number'
      ? client.treePath(tree, at, options)
      : client.lookupKey(tree, at, options));
    await printPath(found, argv.out, context);
  },
);

const lookup = gatewayCommand(
  'lookup <tree>',
  'Print the path of a leaf by its value, or of a key, as JSON',
  (yargs) =>
    treeArgument(yargs)
      .option('leaf', LEAF_OPTION)
      .option('row', rowOption('key'))
      .option('key', keyOption('Key in a sparse tree, present or absent', 'leaf'))
      .option('tree-version', VERSION_OPTION)
      .option('root', ROOT_OPTION)
      .option('out', PATH_OUT_OPTION)
      .example('$0 trees lookup members < leaf.txt', 'Find the first leaf with this value')
      .example('$0 trees lookup denied --key - < key.txt', 'Show whether a sparse tree has a key'),
  async (argv, context) => {
    const { client, signal } = context;
    await checkOut({ path: argv.out, ...PATH_OUTPUT }, context.terminal);
    const options = { version: integerFlag(argv, 'tree-version'), root: argv.root, signal };
    const found =
      argv.key === undefined
        ? await withMember(argv, context, (leaf) => client.lookupLeaf(argv.tree, leaf, options))
        : await client.lookupKey(argv.tree, await readKey(argv.key, context), options);
    await printPath(found, argv.out, context);
  },
);

/** The start of an export, whose last line may be cut off. */
const EXPORTED_LEAVES = /^(\d+\n)+\d*$/;
const EXPORTED_ENTRIES = /^(\d+,\d+\n)+[\d,]*$/;

const exportTree = gatewayCommand(
  'export <tree>',
  'Download the leaves, or the entries as key,value lines',
  (yargs) =>
    treeArgument(yargs)
      .option('tree-version', VERSION_OPTION)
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
    const tree = await client.getTree(argv.tree, { signal });
    const id = tree.tree_id;
    const { version, size, root, sync_base } =
      number === undefined ? tree : await client.treeVersion(id, number, { signal });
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
      for await (const page of download(id, { version, start, signal })) {
        yield page.map((item) => (typeof item === 'string' ? `${item}\n` : `${item.key},${item.value}\n`)).join('');
        done += page.length;
        progress?.count(done, size, many);
      }
    }
    if (argv.out === undefined) {
      return await pipeline(lines(0), process.stdout, { end: false }).catch((error: unknown) => {
        if (systemCodeOf(error) !== 'EPIPE') throw error;
      });
    }
    // The root identifies the lines. A version number does not, because it can recur after a database restore.
    const out = resolve(argv.out);
    await writeLines({ path: argv.out, ...exported }, `${id} ${size} ${root}`, lines).catch((error: unknown) => {
      if (done > 0) terminal.note(`To resume, repeat the command with --tree-version ${version}.`);
      throw error;
    });
    terminal.result({ success: true, version, size, out }, [
      `Wrote ${plural(size, one, many)} of version ${version} to ${out}.`,
    ]);
  },
);

async function exportBlocks(
  { tree: name, watch, yes }: { tree: string; watch: boolean | undefined; yes: boolean | undefined },
  dir: string,
  number: number | undefined,
  context: GatewayContext,
): Promise<void> {
  const { client, terminal, signal } = context;
  const tree = await client.getTree(name, { signal });
  if (tree.kind === 'sparse') {
    throw new ZkraftError('wrong_tree_kind', `--blocks needs a fixed or lean tree, but ${name} is sparse`, {
      field: 'blocks',
      remedy: 'export its entries with --out, and build a SparseMerkleTree from them',
    });
  }
  const chosen = number === undefined ? tree : await client.treeVersion(tree.tree_id, number, { signal });
  if (!watch) checkSynced({ ...tree, version: chosen.version, sync_base: chosen.sync_base });
  if (!tree.public_leaves && !yes) {
    const text = `anyone who can read ${dir} will see every leaf of ${name}, which was not created with --public-leaves`;
    if (!process.stdin.isTTY) throw usageError(text, 'yes', 'to confirm that, add --yes');
    if (!(await confirm(`${text}.\nExport the leaves?`, context)))
      throw new ZkraftError('cancelled', 'the export was not confirmed, so nothing was written');
  }
  const { BlockExport } = await import('../../../client/block-export.ts');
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

const deleteTree = gatewayCommand(
  'rm <tree>',
  'Delete a tree and all its versions',
  (yargs) => treeArgument(yargs).example('$0 trees rm members', 'Delete the tree; earlier backups still contain it'),
  async ({ tree }, { client, terminal, signal }) => {
    await client.deleteTree(tree, { signal });
    terminal.result({ success: true, tree }, [`Deleted tree ${tree}.`]);
  },
);

export const trees = parentCommand(
  'trees',
  'Store Merkle trees, and compute roots, paths and transitions',
  [
    create,
    ls,
    show,
    importFile,
    follow,
    append,
    update,
    remove,
    truncate,
    rollback,
    versions,
    prove,
    verifyChain,
    setCircuits,
    root,
    path,
    lookup,
    exportTree,
    deleteTree,
  ],
  ['$0 trees create members', 'Create a tree'],
);

/** Warns if the leaves or entries of a tree cannot be proved, because the network has no keys for its depth. */
async function warnOfMissingKeys({ kind, depth }: Tree, { client, terminal, signal }: GatewayContext): Promise<void> {
  if (kind === 'lean') return;
  const isSparse = kind === 'sparse';
  const family = isSparse ? 'merkle-sparse' : 'merkle';
  const flag = isSparse ? '--circuit merkle-sparse-' : '--depth ';
  const contents = isSparse ? 'entries' : 'leaves';
  // The command has succeeded, so skip the check if the list is unavailable, as it is without the read scope.
  const circuits = await client.circuits({ signal, retriesMax: 0 }).catch(() => undefined);
  const depths = circuits
    ?.flatMap(({ circuit_id }) => new RegExp(`^${family}-(\\d+)$`).exec(circuit_id)?.[1] ?? [])
    .map(Number)
    // A shallower sparse tree might not separate the keys.
    .filter((other) => !isSparse || other >= depth);
  if (depths === undefined || depths.includes(depth)) return;
  if ((await client.health({ signal, retriesMax: 0 }).catch(() => undefined))?.generates_keys) return;
  const others =
    depths.length === 0
      ? ''
      : `, or create a tree with one of these depths: ${depths.sort((a, b) => a - b).join(', ')}`;
  terminal.warn(
    `the network has no keys for depth ${depth}, so the built-in Merkle circuit cannot prove this tree's ${contents}. ` +
      `If you need that circuit, run zkraft setup ${flag}${depth} --publish (requires the admin scope)${others}.` +
      (kind === 'sparse' ? ' On zkraft dev, the first task also generates them.' : ''),
  );
}

function changeOptions(argv: Record<keyof typeof CHANGE_OPTIONS, string | undefined>, signal: AbortSignal) {
  return {
    expected_version: integerFlag(argv, 'expected-version'),
    expected_root: argv['expected-root'],
    resulting_root: argv['resulting-root'],
    cursor: argv.cursor,
    idempotencyKey: argv['idempotency-key'],
    signal,
  };
}

/** Reads `--updates`, whose first object shows whether it has leaves or entries. */
async function readUpdates(file: string): Promise<(Update | SparseEntry)[]> {
  const rows = await readJson(file, 'updates');
  if (!Array.isArray(rows)) {
    const message = `--updates ${file} must be a JSON array of {leaf_index, leaf} or {key, value} objects`;
    throw new ZkraftError('file_invalid', message, { field: 'updates' });
  }
  return rows.map((row, i) => {
    const parse = (name: string) =>
      parseElement(row?.[name], `updates[${i}].${name}`, name === 'leaf' ? 'invalid_leaf' : 'invalid_entry');
    if (rows[0]?.key !== undefined) return { key: parse('key'), value: parse('value') };
    const leaf = parse('leaf');
    if (Number.isInteger(row.leaf_index)) return { leaf_index: row.leaf_index, leaf };
    const field = `updates[${i}].leaf_index`;
    throw new ZkraftError('invalid_leaf_index', `${field} must be an integer, without quotes`, { field });
  });
}

const rootText = (root: string | null): string => root ?? '(requires the leaves scope)';

/** Quotes a cursor, which can contain any character. */
const cursorText = ({ cursor }: Tree | TreeVersion): string => (cursor === null ? '' : JSON.stringify(cursor));

const transitionText = ({ transition_task_id: id, proved }: Tree | TreeVersion): string =>
  id === undefined ? '' : `${id} (${proved ? 'proved' : 'not proved'})`;

/** A tree, and after a removal by value the indices that the member had. */
type Changed = Tree & { readonly removed_indices?: readonly number[] };

const treeLines = (tree: Changed): string[] =>
  table(undefined, [
    ...(tree.removed_indices ? [['Removed', indicesText(tree.removed_indices, Infinity)]] : []),
    ['Tree', tree.name === null ? tree.tree_id : `${tree.tree_id} (${tree.name})`],
    ['Kind', `${tree.kind}, depth ${tree.depth}${tree.kind === 'fixed' ? `, zero value ${tree.zero_value}` : ''}`],
    [tree.kind === 'sparse' ? 'Entries' : 'Leaves', `${tree.size} (${tree.storage_bytes} bytes stored)`],
    ...(tree.kind === 'sparse' ? [] : [['Members', tree.member_count]]),
    ...(tree.row_length ? [['Row length', tree.row_length]] : []),
    ['Version', `${tree.version} (oldest retained: ${tree.oldest_version})`],
    ['Root', rootText(tree.root)],
    ...(tree.sync_base === undefined ? [] : [['Sync', `unfinished; the last complete version is ${tree.sync_base}`]]),
    ...(tree.cursor === null ? [] : [['Cursor', cursorText(tree)]]),
    ...(tree.prove_transitions ? [['Transition', transitionText(tree) || 'none for this version']] : []),
    ...(tree.circuit_versions ?? []).map((digest) => ['Circuit', digest]),
  ]);

const printTree = (terminal: Terminal, tree: Tree): void => terminal.result(tree, treeLines(tree));

/** Prints and returns the version that a change created. With a repeated idempotency key, that can be a past version. */
async function printChange(
  change: Promise<Tree>,
  argv: { readonly 'idempotency-key': string | undefined },
  { client, terminal, signal }: GatewayContext,
): Promise<Tree> {
  const tree = await change;
  printTree(terminal, tree);
  if (argv['idempotency-key'] === undefined) return tree;
  // The change has succeeded, so skip the check if the tree cannot be read, as without the read scope.
  const { version } = await client.getTree(tree.tree_id, { signal, retriesMax: 0 }).catch(() => tree);
  if (version === tree.version) return tree;
  terminal.warn(
    `the change with this --idempotency-key created version ${tree.version}, but the tree is now at version ${version}. If the change has been undone, repeat it with a new key.`,
  );
  return tree;
}

function changeText({ change, cursor }: TreeVersion): string {
  if (change.type === 'create') return change.type;
  if (change.type === 'rollback') return `rollback to ${change.to_version}`;
  if (change.count === 0) return cursor === null ? 'metadata' : 'cursor';
  const removed = change.type === 'update' ? change.removed : undefined;
  return removed === undefined ? `${change.type} ${change.count}` : `remove ${removed}`;
}

/** Formats versions as a table, without the columns that are empty for all of them. */
function versionLines(list: readonly TreeVersion[]): string[] {
  const optional = Object.entries({ CURSOR: cursorText, TRANSITION: transitionText }).filter(([, text]) =>
    list.some(text),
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
