/**
 * Checks that a column of Ethereum addresses holds nothing else. A mistyped address, the numbered header of pandas and a
 * row of totals are all valid field elements, so no other check notices them. Errors quote no value.
 */
import { ZkraftError } from '../core/errors.ts';
import { POSEIDON_INPUTS_MAX } from '../core/poseidon.ts';
import { countsColumns } from './cell-kinds.ts';
import { columnLabel, ERRORS_MAX, type Row, type RowTable } from './rows.ts';
import { FLAG_WORDING, type Wording } from './wording.ts';

/** An address in decimal, as an export writes it, has 31 to 49 digits. Amounts have fewer, and hashes more. */
const DECIMAL_ADDRESS = /^\d{31,49}$/;

export interface AddressOptions {
  /** Accept other values in a column of `0x` addresses, with a warning. By default they are an error. */
  readonly allowNonAddresses?: boolean | undefined;
  /**
   * Called after the first pass over the file with each doubt about it. It can throw to stop an import before the first
   * change. Default for a `LeafFile` or an `EntryFile`: `process.emitWarning`.
   */
  readonly onWarning?: ((message: string) => void) | undefined;
  /** @internal */
  readonly wording?: Wording;
}

/** The values of a column, or of one position in its arrays, that are not zeros. `others` are the first rows without an address. */
type Tally = { values: number; addresses: number; readonly others: Row[] };

/**
 * Returns a view of a table that checks the columns which are selected through it, when `convertRows` first completes a pass.
 * A column holds addresses if at least half of its values do, not counting 0 and the `zeros` of the tree. The view also warns
 * of comments that may be members.
 */
export function withAddressCheck(table: RowTable, options: AddressOptions, ...zeros: (bigint | undefined)[]): RowTable {
  const { allowNonAddresses, onWarning, wording: { option, pass } = FLAG_WORDING } = options;
  const numerals = zeros.flatMap((zero) => (zero ? [zero, `0x0*${zero.toString(16)}`] : []));
  const zero = new RegExp(`^(?:${['(?:0x)?0+', ...numerals].join('|')})$`, 'i');
  const columns = new Map<string, { read: (row: Row) => unknown; tallies: Tally[] }>();
  /** The number of rows that have been counted, so that a repeated pass counts none twice. */
  let counted = 0;

  function count(tallies: Tally[], at: number, value: unknown, row: Row): void {
    // Zeros are exempt, except in a first row 0,1,...: pandas writes that as a header, and it must be reported.
    if (typeof value !== 'string' || (zero.test(value) && !(row.number === 0 && countsColumns(row.value)))) return;
    tallies[at] ??= { values: 0, addresses: 0, others: [] };
    const tally = tallies[at];
    tally.values += 1;
    // The caller has checked the digits.
    if (value.length === 42 && value[1] === 'x') tally.addresses += 1;
    else if (tally.others.length <= ERRORS_MAX && !DECIMAL_ADDRESS.test(value)) tally.others.push(row);
  }

  function onRows(rows: readonly Row[]): void {
    if ((rows[0]?.number ?? 0) < counted) return;
    counted += rows.length;
    for (const { read, tallies } of columns.values()) {
      for (const row of rows) {
        const cell = read(row);
        if (!Array.isArray(cell)) count(tallies, 0, cell, row);
        else for (const [at, value] of cell.slice(0, POSEIDON_INPUTS_MAX).entries()) count(tallies, at, value, row);
      }
    }
  }

  function onEnd(): void {
    if (counted === Number.POSITIVE_INFINITY) return;
    for (const [name, { tallies }] of columns) {
      const others = tallies.find((tally) => tally?.others[0] && 2 * tally.addresses >= tally.values)?.others;
      if (others === undefined) continue;
      const places = others.map((row, i) => (i < ERRORS_MAX ? table.locate(row) : 'later rows')).join(' and ');
      const problem = `column ${name} holds addresses (0x and 40 hexadecimal digits), but not in ${places}`;
      const remedy = `correct the address, or delete the row if it is a header or a total; if the value is right, ${pass} ${option('allow-non-addresses')}`;
      if (!allowNonAddresses) throw new ZkraftError('file_invalid', problem, { field: 'allow-non-addresses', remedy });
      onWarning?.(problem);
    }
    const [line, ...later] = table.commentedOut;
    const more = later.length > 0 ? `, and so were others, such as line ${later.join(', ')}` : '';
    const comment = `has a value after its #, and was skipped as a comment${more}`;
    if (line !== undefined) onWarning?.(`${table.locate({ number: 0, line })} ${comment}`);
    counted = Number.POSITIVE_INFINITY;
  }

  function column(selector: string | number, user: string): (row: Row) => unknown {
    const read = table.column(selector, user);
    columns.set(columnLabel(table, String(selector)), { read, tallies: [] });
    return read;
  }
  return { ...table, column, check: { onRows, onEnd } };
}
