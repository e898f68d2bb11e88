/** Opens the file of `--leaves` or `--entries`, and defines the flags that select its columns and the order of its rows. */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Argv, InferredOptionTypes } from 'yargs';
import type { AddressOptions, EntryReader, LeafReader, Skipped } from '../../../common/index.ts';
import {
  checkTreeKind,
  type OnRead,
  openEntries,
  openRowFile,
  PACKAGE_ROOT,
  parseElement,
  ROW_FORMATS,
} from '../../../common/index.ts';
import { parseIndex } from '../../framework/numbers.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import type { Terminal } from '../../framework/terminal.ts';

/** The sample file that the examples in the help cite, relative to the root of the package. */
const SAMPLE_LEAVES = 'examples/leaves.json';

export const ADDRESS_OPTIONS = {
  'allow-non-addresses': { type: 'boolean', describe: 'Accept other values in a column of 0x addresses', hidden: true },
} as const;

const FILE_OPTIONS = {
  column: stringOption('Column that holds the leaves: a name, or a number starting at 1'),
  'hash-columns': stringOption('Make each leaf the Poseidon hash of 1 to 16 columns, such as address,amount'),
  'index-column': stringOption("Column with each leaf's index, so that the rows may be in any order"),
  'first-index': stringOption("Value of --index-column for a tree's first leaf, 0 or 1 [default: 0]"),
  'file-order': { type: 'boolean', describe: 'Keep the order of the rows even if a column looks like an index' },
  'resulting-root': stringOption('Fail unless the resulting tree has this root'),
  'leaves-only': { type: 'boolean', describe: 'Ignore the depth, zero value and root that the file states' },
  format: { ...stringOption('Format of the file [default: detected]'), choices: ROW_FORMATS },
} as const;

const ENTRY_OPTIONS = {
  entries: {
    ...stringOption('File of entries for a sparse tree: one key per line, CSV or JSON'),
    conflicts: ['leaves', 'zero-value'],
  },
  'key-column': {
    ...stringOption('Column that holds the keys: a name, or a number starting at 1'),
    implies: 'entries',
  },
  'value-column': {
    ...stringOption('Column that holds the values [default: every value is 1]'),
    implies: 'key-column',
  },
};

/** The flags that `leafFlags` adds. */
export const LEAF_FLAGS = ['leaves', ...Object.keys(FILE_OPTIONS)];
/** The flags that `entryFlags` adds. */
export const ENTRY_FLAGS = [...Object.keys(ENTRY_OPTIONS), 'kind'];

export interface LeafArgs
  extends Partial<InferredOptionTypes<typeof FILE_OPTIONS & typeof ENTRY_OPTIONS & typeof ADDRESS_OPTIONS>> {
  readonly leaves?: string | undefined;
}

/**
 * Adds `--leaves` and the flags that say how to read it. Of those, only `shown` appear in the short help.
 */
export function leafFlags<T>(yargs: Argv<T>, shown: readonly string[] = ['column']) {
  const flags = yargs
    .option(
      'leaves',
      stringOption(
        `File of leaves: one per line, CSV, JSON or a tree library's export. ${SAMPLE_LEAVES} falls back to the sample in the package`,
      ),
    )
    .options(FILE_OPTIONS)
    .options(ADDRESS_OPTIONS);
  for (const flag of Object.keys(FILE_OPTIONS)) {
    if (!shown.includes(flag)) flags.hide(flag);
  }
  return flags.check((argv) => {
    const isListOfMembers = (argv.column ?? argv['hash-columns']) !== undefined;
    if (argv.items !== undefined && argv['external-hash'] !== undefined && !isListOfMembers) {
      const remedy = 'omit --external-hash, or select the members with --column or --hash-columns';
      throw usageError('each item of --items has its own external hash', 'external-hash', remedy);
    }
    const isForEntries = (flag: string) =>
      argv.entries !== undefined && ['format', 'resulting-root', 'leaves-only'].includes(flag);
    const isForItems = (flag: string) => argv.items !== undefined && ['column', 'hash-columns'].includes(flag);
    const isForAppend = (flag: string) => argv.append !== undefined && flag === 'leaves-only';
    const needsLeaves = (flag: string) => !isForEntries(flag) && !isForItems(flag) && !isForAppend(flag);
    const flag = Object.keys(FILE_OPTIONS).find((name) => argv[name] !== undefined && needsLeaves(name));
    if (flag === undefined || argv.leaves !== undefined) return true;
    const hint =
      argv.entries === undefined ? '' : '; select the columns of --entries with --key-column and --value-column';
    throw usageError(`--${flag} requires --leaves${hint}`, flag);
  });
}

/** Adds `--entries`, its columns and `--kind` to a command that has the `leafFlags`. */
export const entryFlags = <T>(yargs: Argv<T>, kindHelp: string) =>
  yargs
    .options(ENTRY_OPTIONS)
    .option('kind', { ...stringOption(kindHelp), choices: ['fixed', 'lean', 'sparse'] as const })
    .check(({ kind, entries, leaves }) => {
      if (kind && (entries ?? leaves)) checkTreeKind({ kind }, entries ? 'entries' : 'leaves');
      return true;
    });

export const resultingRootOf = ({ 'resulting-root': root }: LeafArgs): bigint | undefined =>
  root === undefined ? undefined : parseElement(root, '--resulting-root', 'usage');

/**
 * Resolves the path of a file of leaves against the working directory. If the path is `examples/leaves.json` and that
 * file does not exist, returns the package's copy, so that the examples in the help work in any directory.
 */
export const leafPathOf = (path: string): string =>
  path === SAMPLE_LEAVES && !existsSync(path) ? resolve(PACKAGE_ROOT, path) : resolve(path);

/** Returns the columns that select the members in `--leaves` or `--items`. */
export const memberColumnsOf = (argv: LeafArgs) => ({
  column: argv.column,
  hashColumns: argv['hash-columns']?.split(',').map((name) => name.trim()),
});

export const addressOptionsOf = (argv: Pick<LeafArgs, 'allow-non-addresses'>, terminal: Terminal): AddressOptions => ({
  allowNonAddresses: argv['allow-non-addresses'],
  onWarning: (message) => terminal.warn(message),
});

/** Names the lines that were read as a header or a title. If one of them might be a row, `--json` does not hide that. */
export const reportSkipped = (terminal: Terminal, { report, isCertain }: Omit<Skipped, 'headerLine'>): void =>
  isCertain ? terminal.note(report) : terminal.warn(report);

/** Returns the file that the flags select. Opening it prints any warning about the file. */
export function leafFileOf(argv: LeafArgs, terminal: Terminal, onRead?: OnRead): LeafReader {
  async function open(start?: number, zeroValue?: bigint) {
    const { LeafFile } = await import('../../../prover/internal.ts');
    const leaves = await new LeafFile(leafPathOf(argv.leaves ?? ''), {
      name: `--leaves ${argv.leaves}`,
      format: argv.format,
      ...memberColumnsOf(argv),
      indexColumn: argv['index-column'],
      firstIndex: argv['first-index'] === undefined ? undefined : parseIndex(argv['first-index'], 'first-index'),
      fileOrder: argv['file-order'],
      leavesOnly: argv['leaves-only'],
      onRead,
      ...addressOptionsOf(argv, terminal),
      onSkipped: (report, isCertain) => reportSkipped(terminal, { report, isCertain }),
    }).open(start, zeroValue);
    if (leaves.warning !== undefined) terminal.warn(leaves.warning);
    return leaves;
  }
  return { open };
}

/** Returns the file of `--entries`. Opening it prints any warning about the file. */
export function entryFileOf(argv: LeafArgs, terminal: Terminal, onRead?: OnRead): EntryReader {
  const { entries: path = '', format, 'key-column': keyColumn, 'value-column': valueColumn } = argv;
  async function open() {
    const file = await openRowFile(resolve(path), 'entries', `--entries ${path}`);
    const entries = await openEntries(file, {
      format,
      keyColumn,
      valueColumn,
      leavesOnly: argv['leaves-only'],
      onRead,
      ...addressOptionsOf(argv, terminal),
    });
    if (entries.skipped) reportSkipped(terminal, entries.skipped);
    if (entries.warning !== undefined) terminal.warn(entries.warning);
    return entries;
  }
  return { open };
}
