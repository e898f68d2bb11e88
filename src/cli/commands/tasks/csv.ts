/** Writes tasks as CSV that a spreadsheet can open without losing a digit or running a formula. */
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

/**
 * Puts an apostrophe before text that a spreadsheet would read as a number and show with other digits. The library does
 * the same for a formula, but not if spaces precede it, which a spreadsheet can trim, or a semicolon, at which Excel
 * starts a new cell in many countries.
 */
function textCell(text: string): string {
  const isRounded = !/\p{L}/u.test(text) && text.replace(/\D/g, '').length > DIGITS_MAX;
  const isRewritten = /^\s*(\d[\d,]*\.?\d*|\.\d+)(e[+-]?\d+)?\s*$/i.test(text) && String(Number(text)) !== text;
  const mark = isRounded || isRewritten || /^\s+[-=+@]/.test(text) ? "'" : '';
  return mark + text.replace(/;(?=[\s"]*[-=+@])/g, ";'");
}

function rowOf(task: ListedTask, fields: readonly Field[]): Row {
  const named: Row[1] = {};
  for (const [name, value] of Object.entries(task.named_public_signals ?? {}))
    named[`signal.${name}`] = signalCell(value);
  for (const [key, value] of Object.entries(task.metadata ?? {})) named[`metadata.${key}`] = textCell(value);
  const cells = fields.map(([, read]) => read(task));
  return [cells.map((cell) => (typeof cell === 'string' ? textCell(cell) : cell)), named];
}

/**
 * Yields the text of a CSV file. The first pass collects the columns, and saves the rows in a temporary file. The second
 * reads that file and not the network, so that tasks which finish meanwhile cannot disagree with the header. It has no
 * columns for the fields in `omitted`.
 */
export async function* csvOf(
  groups: AsyncIterable<readonly ListedTask[]>,
  omitted: readonly string[],
  onProgress: (rows: number) => void,
): AsyncGenerator<string> {
  const { stringify } = await import('csv-stringify/sync');
  const fields = FIELDS.filter(([name]) => !omitted.includes(name));
  const found = new Set<string>();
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
  const columns = [...signals, ...[...found].filter((name) => name.startsWith('metadata.')).sort()];
  yield stringify([[...fields.map(([name]) => name), ...columns]], CSV_OPTIONS);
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
