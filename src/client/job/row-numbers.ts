/**
 * Checks that the rows of a job are in the positions of their tree, if the template takes an index from the row number.
 * They are not after a sync that keeps positions, and a row would then be proved with the path of another member.
 *
 * The network stores no rows, and a template need not say how a row becomes a leaf. The check therefore finds that out from
 * a sample of the rows. If it cannot, as for rows that hold only secrets, it refuses a file that is too short to have a row
 * for each removed position.
 */
import { type HashRows, R, ZkraftError } from '../../common/core/index.ts';
import { numeralOf, type Row, type RowTable } from '../../common/inputs/index.ts';
import type { CallOptions, Client } from '../types.ts';
import { Reference } from '../values.ts';
import type { Template } from './template.ts';
import type { TreeSelector } from './tree-pins.ts';

/** Number of orders of a row's values that are tried. It covers all orders of 7 values. */
const ORDERS_MAX = 5_040;
/** Limits on the rows of a sample. Between them, it has as many as about `ORDERS_MAX` hashes allow. */
const SAMPLE_ROWS = { min: 4, max: 2_048 };
/** A smaller value, such as an amount, can equal a leaf by chance. */
const DISTINCTIVE_MIN = 2n ** 64n;
/** Number of levels of a JSON row that can hold the values of a leaf. */
const LEVELS_MAX = 4;

/** A field of a template that takes an index in the tree of `path` from the row number. */
export interface NumberUse {
  readonly path: string;
  readonly field: string;
  readonly remedy: string;
}

export function numberUsesOf({ paths = {}, input }: Template): NumberUse[] {
  const isNumber = (value: unknown): boolean => Reference.textOf(value) === '$row.#';
  const names = Object.keys(paths);
  const selectors = names
    .filter((path) => isNumber(paths[path]?.leaf_index))
    .map((path) => ({
      path,
      field: `paths.${path}.leaf_index`,
      remedy: `select the member by its values: in place of leaf_index, write "row": ["$row.COLUMN", ...] with the columns of --hash-columns, or "leaf": "$row.COLUMN". If the circuit takes the index, give it "$${path}.leaf_index"`,
    }));
  const [path] = names;
  if (path === undefined || names.length > 1 || paths[path]?.key !== undefined) return selectors;
  // A row number can also be a salt or a counter, so only its name shows that a signal is an index.
  const signals = Object.keys(input)
    .filter((signal) => /index|idx|position/i.test(signal) && isNumber(input[signal]))
    .map((signal) => ({ path, field: `input.${signal}`, remedy: `write "$${path}.leaf_index" in its place` }));
  return selectors.length > 0 ? selectors : signals;
}

/** Returns the values of a row that are field elements, by their place in the row, in the order of the file. */
function elementsOf(value: unknown, place = '', levels = LEVELS_MAX): [string, bigint][] {
  if (typeof value === 'object' && value !== null) {
    return levels === 0
      ? []
      : Object.entries(value).flatMap(([key, item]) => elementsOf(item, `${place}/${key}`, levels - 1));
  }
  const text = String(numeralOf(typeof value === 'string' ? value.trim() : value));
  return /^(\d{1,78}|0x[0-9a-fA-F]{1,64})$/.test(text) && BigInt(text) < R ? [[place, BigInt(text)]] : [];
}

/** Yields each ordered selection of `length` of the `columns`. */
function* ordersOf(columns: readonly string[], length: number): Generator<string[], void> {
  if (length === 0) return yield [];
  if (columns.length < length) return;
  for (const [i, first] of columns.entries()) {
    for (const rest of ordersOf(columns.toSpliced(i, 1), length - 1)) yield [first, ...rest];
  }
}

/** Returns `count` evenly spaced numbers from 0 to `end` - 1, including both. They may repeat. */
const spread = (count: number, end: number): number[] =>
  Array.from({ length: count }, (_, i) => Math.round((i * (end - 1)) / (count - 1)));

/**
 * Reads evenly spaced rows, half of them from the first `positions`: a long file may have its members only among the
 * rows that have a position in the tree, or only after them.
 */
async function sampleOf(table: RowTable, rowCount: number, positions: number, rowLength: number): Promise<Row[]> {
  const ends = [Math.min(rowCount, positions), rowCount];
  const numbers = new Set(ends.flatMap((end) => spread(SAMPLE_ROWS.max / 2, end)));
  const rows: Row[] = [];
  for await (const batch of table.batches()) rows.push(...batch.filter(({ number }) => numbers.has(number)));
  const columns = Math.max(1, ...rows.map(({ value }) => elementsOf(value).length));
  const count = Math.max(SAMPLE_ROWS.min, Math.floor(ORDERS_MAX / columns ** rowLength));
  const kept = new Set(spread(count, rows.length));
  return rows.filter((_, i) => kept.has(i));
}

interface CheckOptions extends CallOptions {
  readonly table: RowTable;
  readonly rowCount: number;
  readonly hashRows: HashRows;
}

/** Rejects with `invalid_input` if the row numbers are not the indices in the version `at`. Downloads its leaves. */
export async function checkRowNumbers(
  client: Client,
  at: TreeSelector,
  { field, remedy }: NumberUse,
  { table, rowCount, hashRows, ...call }: CheckOptions,
): Promise<void> {
  const { tree_id: treeId } = at;
  const version = at.version ?? (await client.treePath(treeId, 0, { ...call, root: at.root })).version;
  const { size, row_length: rowLength } = await client.treeVersion(treeId, version, call);
  const zero = (await client.getTree(treeId, call)).zero_value;
  const leavesOf = async (values: bigint[]) =>
    (rowLength === null ? values : await hashRows(values, rowLength)).map(String);
  const refusal = (reason: string) =>
    new ZkraftError('invalid_input', `${field} takes an index from the row number ($row.#), but ${reason}`, {
      field,
      remedy,
    });

  /** Returns the first of the tree's first `count` leaves that is a key of `wanted`. */
  async function find<T>(
    wanted: ReadonlyMap<string, T>,
    count = size,
  ): Promise<{ index: number; value: T } | undefined> {
    if (wanted.size === 0) return undefined;
    let start = 0;
    for await (const page of client.treeLeaves(treeId, { ...call, version, count })) {
      const i = page.findIndex((leaf) => wanted.has(leaf));
      if (i >= 0) return { index: start + i, value: wanted.get(page[i] as string) as T };
      start += page.length;
    }
    return undefined;
  }

  /** Returns each leaf that the rows could give, with the orders of columns that give it. */
  async function candidatesOf(rows: readonly Row[]): Promise<Map<string, string[][]>> {
    const least = rowLength === null ? DISTINCTIVE_MIN : 0n;
    const candidates = new Map<string, string[][]>();
    for (const row of rows) {
      const values = new Map(elementsOf(row.value).filter(([, value]) => value >= least));
      const orders: string[][] = [];
      for (const order of ordersOf([...values.keys()], rowLength ?? 1)) if (orders.push(order) === ORDERS_MAX) break;
      const leaves = await leavesOf(orders.flat().map((column) => values.get(column) as bigint));
      for (const [i, leaf] of leaves.entries()) {
        candidates.set(leaf, [...(candidates.get(leaf) ?? []), orders[i] as string[]]);
      }
    }
    return candidates;
  }

  /** Returns the columns that give the leaves of the most rows, if any row of a sample is a member. */
  async function findColumns(): Promise<string[] | undefined> {
    // The first row usually suffices, unless it is no member, or equal values leave the order open.
    const orders = (await find(await candidatesOf(table.first === undefined ? [] : [table.first])))?.value;
    if (orders?.length === 1) return orders[0];
    const candidates = await candidatesOf(await sampleOf(table, rowCount, size, rowLength ?? 1));
    if (candidates.size === 0) return undefined;
    const members = new Map<string, number>();
    let best: { order: string[]; members: number } | undefined;
    for await (const page of client.treeLeaves(treeId, { ...call, version })) {
      for (const order of page.flatMap((leaf) => (leaf === zero ? [] : (candidates.get(leaf) ?? [])))) {
        const counted = (members.get(order.join()) ?? 0) + 1;
        members.set(order.join(), counted);
        // Of equally good orders, that of the file comes first and is the most likely one.
        if (counted > (best?.members ?? 0)) best = { order, members: counted };
      }
    }
    return best?.order;
  }

  const columns = await findColumns();
  if (columns === undefined) {
    const removed = rowCount < size ? await find(new Map([[zero, true]]), rowCount) : undefined;
    if (removed === undefined) return;
    throw refusal(
      `the member at index ${removed.index} was removed, and the ${rowCount} rows are fewer than the tree's ${size} positions`,
    );
  }

  /** The place of each row whose leaf is not at its number. */
  const misplaced = new Map<string, string>();
  /** The place of the first row at whose number the tree has another member. */
  let mismatch: string | undefined;
  const pages = client.treeLeaves(treeId, { ...call, version, count: rowCount })[Symbol.asyncIterator]();
  let page: readonly string[] = [];
  let pageStart = 0;
  for await (const batch of table.batches()) {
    const rows = batch
      .map((row) => ({ row, values: new Map(elementsOf(row.value)) }))
      .filter(({ values }) => columns.every((column) => values.has(column)));
    const leaves = await leavesOf(rows.flatMap(({ values }) => columns.map((column) => values.get(column) as bigint)));
    const leafByRow = new Map(rows.map(({ row }, i) => [row, leaves[i]]));
    for (const row of batch) {
      while (row.number < size && row.number >= pageStart + page.length) {
        pageStart += page.length;
        page = (await pages.next()).value;
      }
      const leaf = leafByRow.get(row) ?? zero;
      const stored = page[row.number - pageStart] ?? zero;
      if (leaf === stored) continue;
      const place = `row ${row.number} (${table.locate(row)})`;
      if (leaf !== zero) misplaced.set(leaf, place);
      if (stored !== zero) mismatch ??= place;
    }
  }
  const moved = await find(misplaced);
  if (moved !== undefined) throw refusal(`the member of ${moved.value} is at index ${moved.index} of the tree`);
  if (mismatch !== undefined) throw refusal(`${mismatch} is not in the tree, which has another member at that index`);
}
