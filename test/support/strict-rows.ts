/**
 * The type checker cannot tell whether a statement returns the columns that it declares. Importing this module makes a
 * row throw when the store reads a column that it lacks. A query that a test passes as a string keeps its plain rows.
 */
import { Client, type QueryResult } from 'pg';

function strict(row: object, text: string): object {
  return new Proxy(row, {
    get(columns, name) {
      // A promise looks for `then`, and `JSON.stringify` for `toJSON`.
      const isColumn = typeof name === 'string' && name !== 'then' && name !== 'toJSON';
      if (!isColumn || name in columns) return Reflect.get(columns, name);
      const error = new Error(`the column ${name} was read, but this statement does not return it: ${text}`);
      // The reader may catch the error, so also throw it where nothing can.
      queueMicrotask(() => {
        throw error;
      });
      throw error;
    },
  });
}

const { query } = Client.prototype;
Client.prototype.query = function (this: Client, ...args: [{ text: string; values?: unknown[] }]) {
  const result = Reflect.apply(query, this, args);
  const [{ text, values }] = args;
  if (values === undefined || !(result instanceof Promise)) return result;
  // A text with several statements has an array of results.
  return result.then((done: QueryResult | QueryResult[]) => {
    for (const each of [done].flat()) each.rows = each.rows.map((row) => strict(row, text));
    return done;
  });
} as typeof query;
