/**
 * Finds Ethereum addresses that may have lost or gained a digit. Each is still a valid field element, and a column need not
 * hold addresses, so the result is a warning. It quotes no value.
 */
import { columnLabel, type Row, type RowTable } from './rows.ts';

const ADDRESS_DIGITS = 40;
/** Hexadecimal numbers of about the length of an address. */
const NEAR_ADDRESS = /^0x[0-9a-fA-F]{36,44}$/;
const ROWS_LISTED_MAX = 5;

export type OnWarning = (message: string) => void;

/** The values of one column that have the same fault. */
class Suspects {
  count = 0;
  readonly #places: string[] = [];

  add(table: RowTable, row: Row): void {
    this.count += 1;
    if (this.count <= ROWS_LISTED_MAX) this.#places.push(table.locate(row));
  }

  toString(): string {
    const more = this.count - this.#places.length;
    return `${this.#places.join(' and ')}${more > 0 ? ` and ${more} more` : ''}`;
  }
}

/**
 * Returns a view of a table that checks the columns which are selected through it. At the end of its first complete
 * pass, it reports them, and the comments that may be members, to `onWarning`.
 *
 * An address has 40 hexadecimal digits, so a value with a few more or fewer may be mistyped. Such values are reported
 * only in a column of addresses, which is one where at least half of the values have exactly 40 digits.
 */
export function withAddressCheck(table: RowTable, onWarning: OnWarning | undefined): RowTable {
  if (onWarning === undefined) return table;
  const selected = new Map<string, (row: Row) => unknown>();
  let isChecked = false;
  return {
    ...table,
    column(selector, user) {
      const read = table.column(selector, user);
      selected.set(columnLabel(table, String(selector)), read);
      return read;
    },
    async *batches(onRead) {
      if (isChecked) return yield* table.batches(onRead);
      const columns = [...selected].map(([name, read]) => ({
        name,
        read,
        values: 0,
        addresses: 0,
        lengths: new Suspects(),
      }));
      for await (const rows of table.batches(onRead)) {
        // The caller comes first, because it reports a malformed row in its own terms.
        yield rows;
        for (const column of columns) {
          for (const row of rows) {
            const cell = column.read(row);
            for (const value of Array.isArray(cell) ? cell : [cell]) {
              column.values += 1;
              if (typeof value !== 'string' || !NEAR_ADDRESS.test(value)) continue;
              if (value.length === 2 + ADDRESS_DIGITS) column.addresses += 1;
              else column.lengths.add(table, row);
            }
          }
        }
      }
      isChecked = true;
      const [first, ...others] = table.commentedOut;
      if (first !== undefined) {
        const more = others.length > 0 ? `, and so were others, such as line ${others.join(', ')}` : '';
        onWarning(
          `${table.locate({ value: '', number: 0, line: first })} has a value after its #, and was skipped as a comment${more}`,
        );
      }
      const problems: string[] = [];
      for (const { name, values, addresses, lengths } of columns) {
        const isAddressColumn = 2 * addresses >= values;
        if (lengths.count > 0 && isAddressColumn) {
          problems.push(`column ${name} has ${ADDRESS_DIGITS} hexadecimal digits in other rows, but not in ${lengths}`);
        }
      }
      if (problems.length === 0) return;
      onWarning(`an address may be mistyped: ${problems.join('; ')}. Check it before you use the root or the proofs.`);
    },
  };
}
