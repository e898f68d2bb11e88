/**
 * SQL statements with typed rows. Each value stands where the statement uses it, and is sent as a parameter:
 *
 * ```ts
 * const [batch] = await run(sql<{ size: number }>`SELECT size FROM batches WHERE id = ${id} AND owner = ${owner}`);
 * ```
 *
 * The text of a statement never depends on its values, so it can be prepared. See "Statements and rows" in
 * docs/design/store.md.
 */
import type { ClientBase } from 'pg';
import { invariant } from '../common/index.ts';

/** A statement that returns rows of type `Row`, or a fragment of a statement. */
export class Sql<Row extends object = object> {
  /** Exists only for the type checker. */
  declare readonly row: Row;
  /** The SQL text before, between and after `parts`. */
  readonly strings: readonly string[];
  readonly parts: readonly unknown[];

  constructor(strings: readonly string[], parts: readonly unknown[]) {
    this.strings = strings;
    this.parts = parts;
  }
}

/**
 * Creates a statement or a fragment. An embedded `Sql` is inserted as SQL. Any other value becomes a parameter, even
 * a constant. `Row` declares the columns that the caller may read, with the types that the driver gives them: `bigint`
 * and `numeric` arrive as strings, `bytea` as `Buffer`, `timestamptz` as `Date`, and JSON already parsed.
 */
export const sql = <Row extends object = object>(strings: TemplateStringsArray, ...parts: unknown[]) =>
  new Sql<NoInfer<Row>>(strings, parts);

/** Returns `text` as SQL, without any quoting. Use it only for zkraft's own constants, or for escaped text. */
export const raw = (text: string | number): Sql => new Sql([String(text)], []);

/** Joins fragments with `separator`, which is SQL. */
export function joinSql(fragments: readonly Sql[], separator: string): Sql {
  const separators = fragments.map((_, index) => (index === 0 ? '' : separator));
  return new Sql([...separators, ''], fragments);
}

class SharedParameter extends Sql {}

/**
 * Marks a value that a statement uses more than once, so that all uses refer to one parameter. The value is then sent
 * once, and a cast in the first use gives it its type in the others. Equal values are never merged without this mark,
 * because the text would then depend on the values.
 */
export const param = (value: unknown): Sql => new SharedParameter(['', ''], [value]);

/** Returns a statement as the driver takes it. Parameters are numbered in the order of their first use. */
export function compile(statement: Sql): { text: string; values: unknown[] } {
  const values: unknown[] = [];
  const placeholders = new Map<Sql, string>();

  function textOf(part: unknown): string {
    if (!(part instanceof Sql)) {
      values.push(part);
      return `$${values.length}`;
    }
    const placeholder = placeholders.get(part);
    if (placeholder !== undefined) return placeholder;
    const { strings, parts } = part;
    let text = strings[0] as string;
    for (const [index, inner] of parts.entries()) text += textOf(inner) + strings[index + 1];
    if (part instanceof SharedParameter) placeholders.set(part, text);
    return text;
  }

  return { text: textOf(statement), values };
}

/**
 * Executes a statement and returns its rows. With a `name`, the statement is prepared once per connection. A text with
 * several statements can have no parameters, and its result is undefined.
 */
export type Run = <Row extends object>(statement: Sql<Row>, name?: string) => Promise<Row[]>;

/** Returns a function that runs statements on one connection. It rejects with the driver's own errors. */
export const runOn =
  (client: ClientBase): Run =>
  async (statement, name) =>
    (await client.query({ name, ...compile(statement) })).rows;

/** Returns the row of a statement that always returns one, such as an aggregate or an `INSERT ... RETURNING`. */
export function onlyRow<Row>([row]: readonly Row[]): Row {
  invariant(row, 'the statement must return a row');
  return row;
}
