/**
 * Encodes large array parameters. `pg` would quote and escape every element as text, for PostgreSQL to parse again. It
 * sends a buffer unchanged, so most of these functions write the binary format of PostgreSQL's `array_recv`. The statement
 * must cast such a parameter to exactly that array type.
 */
import { joinSql, raw, type Sql, sql } from './sql.ts';

type Elements<T> = readonly (T | null | undefined)[];

/** The number of dimensions, flags, the type of the elements, the length and the lower bound. */
const HEADER_BYTES = 20;
const TYPE_OIDS = { bytea: 17, text: 25, timestamptz: 1184 };
const POSTGRES_EPOCH_MS = Date.UTC(2000, 0, 1);

/** `bytesMaxOf` bounds the size of an element, and `write` returns its actual size. */
function binaryArray<T>(
  type: keyof typeof TYPE_OIDS,
  bytesMaxOf: (element: T) => number,
  write: (buffer: Buffer, at: number, element: T) => number,
): (elements: Elements<T>) => Buffer {
  return (elements) => {
    let bytesMax = HEADER_BYTES + 4 * elements.length;
    for (const element of elements) if (element !== null && element !== undefined) bytesMax += bytesMaxOf(element);
    const buffer = Buffer.allocUnsafe(bytesMax);
    let at = 0;
    for (const field of [1, 0, TYPE_OIDS[type], elements.length, 1]) at = buffer.writeInt32BE(field, at);
    for (const element of elements) {
      const bytes = element === null || element === undefined ? -1 : write(buffer, at + 4, element);
      at = buffer.writeInt32BE(bytes, at) + Math.max(0, bytes);
    }
    return buffer.subarray(0, at);
  };
}

/** Encodes a `bytea[]`. */
export const bytesArray = binaryArray<Uint8Array>(
  'bytea',
  (bytes) => bytes.length,
  (buffer, at, bytes) => {
    buffer.set(bytes, at);
    return bytes.length;
  },
);

/** Encodes a `text[]`. */
export const textArray = binaryArray<string>(
  'text',
  (text) => 3 * text.length,
  (buffer, at, text) => buffer.write(text, at),
);

/** Encodes a `timestamptz[]` from times in milliseconds since the Unix epoch. */
export const timeArray = binaryArray<number>(
  'timestamptz',
  () => 8,
  (buffer, at, ms) => {
    const micros = (Math.trunc(ms) - POSTGRES_EPOCH_MS) * 1_000;
    buffer.writeInt32BE(Math.floor(micros / 2 ** 32), at);
    buffer.writeUInt32BE(micros >>> 0, at + 4);
    return 8;
  },
);

/**
 * Formats an array literal of any type without quoting. Each element must be null, or non-empty and free of commas,
 * spaces, quotes, braces and backslashes.
 */
export const plainArray = (elements: Elements<string | number>): string =>
  `{${elements.map((element) => element ?? 'NULL').join(',')}}`;

/**
 * Returns a relation named `alias` that has one column for each array, so that each array stands beside its column's
 * name. `ordinality` names a further column, which numbers the rows from 1.
 */
export function unnest(alias: string, arrays: Readonly<Record<string, Sql>>, ordinality?: string): Sql {
  const names = Object.keys(arrays).join(', ');
  const naming = ordinality ? `WITH ORDINALITY AS ${alias} (${names}, ${ordinality})` : `AS ${alias} (${names})`;
  return sql`unnest(${joinSql(Object.values(arrays), ', ')}) ${raw(naming)}`;
}
