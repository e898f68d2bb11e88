/** Writes tasks as CSV that a spreadsheet can open without changing a value or running a formula. */
import { randomUUID } from 'node:crypto';
import { open, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ListedTask } from '../../../client/index.ts';
import { diskFailure, splitLines, ZkraftError } from '../../../common/index.ts';

type Cell = string | number | null | undefined;
type Field = readonly [column: string, read: (task: ListedTask) => Cell];
/** The cells of the fields, and the other cells by their columns. */
type Row = [fields: Cell[], named: Record<string, string>];

/** A spreadsheet keeps this many digits of a number. */
const DIGITS_MAX = 15;
/** The number of columns in a sheet of Excel. */
const COLUMNS_MAX = 16_384;
const CSV_OPTIONS = { escape_formulas: true, record_delimiter: 'windows', quoted_match: /[\s;]/ } as const;
/** The start of a formula, a truth value, or an error such as #N/A. */
const FORMULA_OR_CONSTANT = /^([-=+@]|(true|false|#n\/a|#[\w/]+[!?])$)/i;
/** An exponent, or the short form of AM or PM. Elsewhere, these letters are words, as in a hexadecimal ID. */
const NUMBER_SUFFIX = /(?<=[\p{Nd}.] ?)(e[+-]?\p{Nd}\P{L}*|[ap])$/iu;
/** The letters of ISO 8601, the halves of a day, the endings of ordinals, and the months and weekdays. */
const DATE_WORD = new RegExp(
  '^(t|z|utc|am|pm|st|nd|rd|th|jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t|tember)?|' +
    'oct(ober)?|(nov|dec)(ember)?|(mon|fri|sun)(day)?|tue(sday)?|wed(nesday)?|thu(rsday)?|sat(urday)?)$',
  'i',
);
const CURRENCIES = new Set(Intl.supportedValuesOf('currency'));
/** The columns of UUIDs and times. The gateway formats them, and a spreadsheet may read a time as one. */
const UNMARKED = new Set(['task_id', 'created_at', 'completed_at', 'batch_id', 'tree_id', 'resubmitted_as']);
const STAGES = ['queue', 'download', 'load', 'witness', 'proof', 'verification', 'other', 'total'] as const;

const field = (name: keyof ListedTask) => [name, (task: ListedTask) => task[name] as Cell] as const;
const FIELDS: readonly Field[] = [
  ...(['task_id', 'status', 'proving_seconds', 'created_at', 'completed_at'] as const).map(field),
  ...(['circuit_id', 'circuit_version', 'batch_id', 'position'] as const).map(field),
  ['tree_id', (task) => task.tree_id ?? task.trees?.map((tree) => tree.tree_id).join(' ')],
  ['tree_version', (task) => task.version ?? task.trees?.map((tree) => tree.version).join(' ')],
  ...(['leaf_index', 'attempt', 'code', 'error', 'submission_request_id', 'trace_id'] as const).map(field),
  ['resubmitted_as', (task) => task.resubmitted_as?.join(' ')],
  ...STAGES.map((stage) => [`${stage}_ms`, (task: ListedTask) => task.timings_ms?.[stage]] as const),
];

const signalCell = (value: string): string => (value.length > DIGITS_MAX ? `0x${BigInt(value).toString(16)}` : value);

/** Returns whether a spreadsheet reads `text` as a number, and has the same digits for it. */
const isPlainNumber = (text: string): boolean =>
  /^[\d.]+$/.test(text) && text.replace('.', '').length <= DIGITS_MAX && String(Number(text)) === text;

/**
 * Returns whether a spreadsheet in English may run `text` or convert it. Their notations are too many to list, so text
 * with a digit counts as a number, amount, date or time unless one of its words fits none of them.
 */
function isInterpreted(text: string): boolean {
  if (FORMULA_OR_CONSTANT.test(text)) return true;
  const words = text.replace(NUMBER_SUFFIX, '').match(/\p{L}+/gu) ?? [];
  return /\p{Nd}/u.test(text) && words.every((word) => DATE_WORD.test(word) || CURRENCIES.has(word.toUpperCase()));
}

/**
 * Puts an apostrophe before text that a spreadsheet would change, and before a formula after a semicolon, at which Excel
 * starts a new cell in many countries. A leading apostrophe gets one too, so that a program can always remove the first.
 */
function textCell(text: string): string {
  const isMarked = text.startsWith("'") || (!isPlainNumber(text) && isInterpreted(text.normalize('NFKC').trim()));
  return (isMarked ? "'" : '') + text.replace(/;(?=[\s"]*[-=+@])/g, ";'");
}

function rowOf(task: ListedTask, fields: readonly Field[]): Row {
  const named: Row[1] = { worker_id: textCell(task.worker_id ?? '') };
  for (const [name, value] of Object.entries(task.named_public_signals ?? {}))
    named[`signal.${name}`] = signalCell(value);
  for (const [key, value] of Object.entries(task.metadata ?? {})) named[`metadata.${key}`] = textCell(value);
  const cells = fields.map(([name, read]) => {
    const cell = read(task);
    return typeof cell === 'string' && !UNMARKED.has(name) ? textCell(cell) : cell;
  });
  return [cells, named];
}

/**
 * Yields the text of a CSV file. The first pass collects the columns, and saves the rows in a temporary file. The second
 * reads that file and not the network, so that tasks which finish meanwhile cannot disagree with the header. It has no
 * columns for the fields in `omitted`.
 */
export async function* csvOf(
  groups: AsyncIterable<readonly ListedTask[]>,
  onProgress: (rows: number) => void,
  omitted: readonly string[] = [],
): AsyncGenerator<string> {
  const { stringify } = await import('csv-stringify/sync');
  const fields = FIELDS.filter(([name]) => !omitted.includes(name));
  const found = new Set(['worker_id']);
  async function* savedRows(): AsyncGenerator<string> {
    for await (const tasks of groups) {
      const rows = tasks.map((task) => rowOf(task, fields));
      for (const [, named] of rows) for (const name of Object.keys(named)) found.add(name);
      if (fields.length + found.size > COLUMNS_MAX) {
        throw new ZkraftError(
          'usage',
          `the signals and metadata keys of these tasks need over ${COLUMNS_MAX} columns`,
          {
            field: 'format',
            remedy: 'select fewer tasks, for example with --circuit, or use --format jsonl',
          },
        );
      }
      yield rows.map((row) => `${JSON.stringify(row)}\n`).join('');
    }
  }
  const path = join(tmpdir(), `zkraft-export-${randomUUID()}`);
  const failed = (error: unknown): never => {
    throw diskFailure(error, `a temporary file in ${tmpdir()}`, 'file_invalid');
  };
  await using saved = await open(path, 'wx+', 0o600).catch(failed);
  // Without a name, the file disappears even if the process is killed.
  await rm(path);
  await writeFile(saved, savedRows()).catch(failed);

  const signals = [...found].filter((name) => name.startsWith('signal.'));
  const metadata = [...found].filter((name) => name.startsWith('metadata.')).sort();
  // Programs can read signals and metadata by position, so a column that was added later follows them.
  const columns = [...signals, ...metadata, 'worker_id'];
  // Without a byte order mark, Excel reads the file in the system's code page.
  yield stringify([[...fields.map(([name]) => name), ...columns]], { ...CSV_OPTIONS, bom: true });
  const text = saved.createReadStream({ start: 0, encoding: 'utf8' });
  let written = 0;
  for await (const lines of splitLines(text, Number.POSITIVE_INFINITY, () => new RangeError())) {
    const rows = lines.map((line): Row => JSON.parse(line));
    yield stringify(
      rows.map(([cells, named]) => [...cells, ...columns.map((name) => named[name])]),
      CSV_OPTIONS,
    );
    written += rows.length;
    onProgress(written);
  }
}
