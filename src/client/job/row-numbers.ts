/**
 * Checks that the rows of a job are in the positions of their tree, if the template takes an index from the row number.
 * They are not after a sync that keeps positions, and a row would then be proved with the path of another member.
 *
 * The network stores no rows, and a template need not say how a row becomes a leaf. The check therefore finds that out from
 * the first row. If it cannot, as for rows that hold only secrets, it refuses a file that is too short to have a row for
 * each removed position.
 */
import { type HashRows, R, ZkraftError } from '../../common/core/index.ts';
import { numeralOf, type RowTable } from '../../common/inputs/index.ts';
import type { CallOptions, Client } from '../types.ts';
import { Reference } from '../values.ts';
import type { Template } from './template.ts';
import type { TreeSelector } from './tree-pins.ts';

/** Number of orders of the first row's values that are tried. It covers all orders of 7 values. */
const ORDERS_MAX = 5_040;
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

/** Returns the values of a row in the order of the file, with undefined for each one that is not a field element. */
function elementsOf(value: unknown, levels = LEVELS_MAX): (bigint | undefined)[] {
  if (typeof value === 'object' && value !== null) {
    return levels === 0 ? [] : Object.values(value).flatMap((item) => elementsOf(item, levels - 1));
  }
  const text = String(numeralOf(typeof value === 'string' ? value.trim() : value));
  return [/^(\d{1,78}|0x[0-9a-fA-F]{1,64})$/.test(text) && BigInt(text) < R ? BigInt(text) : undefined];
}

/** Yields each ordered selection of `length` of the `columns`. */
function* ordersOf(columns: readonly number[], length: number): Generator<number[], void> {
  if (length === 0) return yield [];
  if (columns.length < length) return;
  for (const [i, first] of columns.entries()) {
    for (const rest of ordersOf(columns.toSpliced(i, 1), length - 1)) yield [first, ...rest];
  }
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

  /** Returns the columns from which the first row's leaf comes, if that row is a member. */
  async function findColumns(): Promise<number[] | undefined> {
    const values = elementsOf(table.first?.value);
    const least = rowLength === null ? DISTINCTIVE_MIN : 0n;
    const orders: number[][] = [];
    const columns = [...values.keys()].filter((column) => (values[column] ?? -1n) >= least);
    for (const order of ordersOf(columns, rowLength ?? 1)) if (orders.push(order) === ORDERS_MAX) break;
    const leaves = await leavesOf(orders.flat().map((column) => values[column] as bigint));
    // Equal values give equal leaves, and the order of the file is then the most likely one.
    return (await find(new Map(leaves.map((leaf, i) => [leaf, orders[i]] as const).reverse())))?.value;
  }

  const zero = (await client.getTree(treeId, call)).zero_value;
  const columns = await findColumns();
  if (columns === undefined) {
    const removed = rowCount < size ? await find(new Map([[zero, true]]), rowCount) : undefined;
    if (removed === undefined) return;
    throw refusal(
      `the member at index ${removed.index} was removed, and the ${rowCount} rows are fewer than the tree's ${size} positions`,
    );
  }

  /** The place of each row whose leaf is not at its number. If it is no member at all, the row fails by itself. */
  const misplaced = new Map<string, string>();
  const pages = client.treeLeaves(treeId, { ...call, version, count: rowCount })[Symbol.asyncIterator]();
  let page: readonly string[] = [];
  let pageStart = 0;
  for await (const batch of table.batches()) {
    const rows = batch
      .map((row) => ({ row, values: elementsOf(row.value) }))
      .filter(({ values }) => columns.every((column) => values[column] !== undefined));
    const leaves = await leavesOf(rows.flatMap(({ values }) => columns.map((column) => values[column] as bigint)));
    for (const [i, { row }] of rows.entries()) {
      while (row.number < size && row.number >= pageStart + page.length) {
        pageStart += page.length;
        page = (await pages.next()).value;
      }
      const leaf = leaves[i] as string;
      if (leaf === page[row.number - pageStart] || leaf === zero) continue;
      misplaced.set(leaf, `row ${row.number} (${table.locate(row)})`);
    }
  }
  const moved = await find(misplaced);
  if (moved !== undefined) throw refusal(`the member of ${moved.value} is at index ${moved.index} of the tree`);
}
