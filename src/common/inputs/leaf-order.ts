/** Orders the leaves of a file by an index column, or checks that no such column contradicts the order of the file. */
import { ZkraftError } from '../core/errors.ts';
import { TREE_LEAVES_MAX } from '../core/merkle.ts';
import { columnLabel, type Row, type RowTable, withColumn } from './rows.ts';
import type { Wording } from './wording.ts';

const PAGE_LEAVES = 1024;
/** Number of leading columns that are examined for an index. */
const WATCHED_COLUMNS_MAX = 64;
/** Names that denote the index of a leaf, unlike `log_index` or `transactionIndex`. */
const INDEX_NAME = /(^|\.)_?((leaf|member|tree|note|commitment|deposit)[_ -]?)?(index|idx|position|pos)$/i;

/** Batches of rows with their leaves, in the order of the file. */
type Batches = AsyncIterable<{ rows: readonly Row[]; leaves: bigint[] }>;

const invalid = (problem: string, remedy?: string) =>
  new ZkraftError('file_invalid', problem, { field: 'index-column', remedy });

/** Returns the value of a cell as an index, or NaN if it is not a non-negative integer. pandas can write `7.0`. */
export const indexIn = (cell: unknown): number =>
  typeof cell === 'string' && /^(\d{1,12}(\.0)?|0x0*[0-9a-f]{1,10})$/i.test(cell) ? Number(cell) : Number.NaN;

/**
 * Yields leaves in the order of their index column, which starts at `start` plus `firstIndex`. A leaf is held in memory only
 * until all earlier leaves have arrived. Throws for a duplicate or a gap.
 */
export async function* inIndexOrder(
  batches: Batches,
  table: RowTable,
  { indexOf, firstIndex, start }: { indexOf: (row: Row) => unknown; firstIndex: number | undefined; start: number },
  { option, pass }: Wording,
): AsyncGenerator<bigint[], void> {
  const base = start + (firstIndex ?? 0);
  const pages = new Map<number, { readonly words: BigUint64Array; readonly isSet: Uint8Array }>();
  const pageOf = (position: number): number => Math.floor(position / PAGE_LEAVES);
  let [added, yielded, lowest] = [0, 0, Number.POSITIVE_INFINITY];
  for await (const { rows, leaves } of batches) {
    for (const [i, row] of rows.entries()) {
      const position = indexIn(indexOf(row)) - base;
      const fail = (problem: string, remedy?: string) =>
        invalid(`the index in ${table.locate(row)} ${problem}`, remedy);
      if (!(position < TREE_LEAVES_MAX)) throw fail(`is not an integer from 0 to ${TREE_LEAVES_MAX}; ${table.summary}`);
      if (position < 0) throw fail(`is below ${base}, the sum of ${option('first-index')} and ${option('start')}`);
      const [at, leaf] = [position % PAGE_LEAVES, leaves[i] as bigint];
      const page = pages.get(pageOf(position)) ?? {
        words: new BigUint64Array(4 * PAGE_LEAVES),
        isSet: new Uint8Array(PAGE_LEAVES),
      };
      if (position < yielded || page.isSet[at]) throw fail('is a duplicate', 'keep one row per index');
      pages.set(pageOf(position), page);
      page.words.set([leaf, leaf >> 64n, leaf >> 128n, leaf >> 192n], 4 * at);
      page.isSet[at] = 1;
      lowest = Math.min(lowest, position);
    }
    added += rows.length;
    for (let page = pages.get(pageOf(yielded)); page?.isSet[yielded % PAGE_LEAVES]; page = pages.get(pageOf(yielded))) {
      const ready: bigint[] = [];
      for (let at = yielded % PAGE_LEAVES; page.isSet[at]; at++) {
        ready.push(page.words.subarray(4 * at, 4 * at + 4).reduceRight((high, word) => (high << 64n) | word));
      }
      yielded += ready.length;
      if (yielded % PAGE_LEAVES === 0) pages.delete(pageOf(yielded - 1));
      yield ready;
    }
  }
  if (yielded === added) return;
  let remedy = 'export the missing rows too';
  if (lowest === 1 && firstIndex === undefined)
    remedy = `if the indices count from 1, ${pass} ${option('first-index')} 1`;
  else if (lowest > 0) remedy += `, or import the file with ${option('start')} if it continues a stored tree`;
  throw invalid(`${option('index-column')} has a gap: no row has the index ${base + yielded}`, remedy);
}

/**
 * Yields leaves in the order of the file. At the end, throws if a column looks like an index and
 * contradicts that order. A column that is named like an index must count the rows. Any other column is suspected only if it
 * holds the row numbers in another order, as far as their range and sum show.
 */
export async function* inFileOrder(
  batches: Batches,
  table: RowTable,
  { selectors, start, isChecked }: { selectors: readonly string[]; start: number; isChecked: boolean },
  { option, pass }: Wording,
): AsyncGenerator<bigint[], void> {
  const firsts = [0, 1, start, start + 1];
  let columns = table.columns
    .slice(0, isChecked && table.columns.length > 1 ? WATCHED_COLUMNS_MAX : 0)
    .flatMap((name, i) => {
      const isNamed = INDEX_NAME.test(name);
      const isSelected = selectors.some((selector) => table.find(selector) === name || selector === String(i + 1));
      if (isSelected && !isNamed) return [];
      const cell = table.column(name, option('index-column'));
      return [{ name, isNamed, cell, offset: Number.NaN, counts: true, min: TREE_LEAVES_MAX, max: 0, sum: 0 }];
    });
  let count = 0;
  for await (const { rows, leaves } of batches) {
    count += rows.length;
    for (const column of columns) {
      for (const row of rows) {
        const index = indexIn(column.cell(row));
        column.sum += index;
        if (Number.isNaN(index)) continue;
        if (Number.isNaN(column.offset)) column.offset = index - row.number;
        column.counts &&= index === column.offset + row.number && firsts.includes(column.offset);
        column.min = Math.min(column.min, index);
        column.max = Math.max(column.max, index);
      }
    }
    columns = columns.filter(({ isNamed, sum }) => isNamed || !Number.isNaN(sum));
    yield leaves;
  }
  const named = columns.filter(({ isNamed, offset }) => isNamed && !Number.isNaN(offset));
  const permuted = columns.filter(
    ({ min, max, sum }) => firsts.includes(min) && max - min + 1 === count && 2 * sum === count * (min + max),
  );
  const suspect = (named.length > 0 ? named : permuted).find(({ counts }) => !counts);
  if (suspect === undefined) return;
  const label = columnLabel(table, suspect.name);
  const flags = withColumn('index-column', label, option) + (suspect.min === 1 ? ` ${option('first-index')} 1` : '');
  const problem = `column ${label} looks like the index of each leaf, but does not match the order of the rows; ${table.summary}`;
  throw invalid(
    problem,
    `${pass} ${flags} to order the leaves by it, or ${option('file-order')} to keep the order of the file`,
  );
}
