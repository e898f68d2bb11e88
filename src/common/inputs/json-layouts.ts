/**
 * Finds the rows in a JSON object that another program wrote, such as the response of an API or a map of addresses. If
 * the object must be converted first, the error gives the `jq` command.
 */

import type { ZkraftError } from '../core/errors.ts';
import { plural } from '../core/plural.ts';
import { shellPath, shellWord } from '../core/shell-word.ts';
import { ADDRESS, isValueLike } from './cell-kinds.ts';
import { type HeaderOptions, isNumber } from './header.ts';
import { invalid, isPrintable, isRecord, listNames, type RowFile } from './row-source.ts';

/** Number of levels of nested objects that are searched for columns and for a wrapped array. */
const NESTING_MAX = 4;
/** An address, perhaps a damaged one, or a hash. */
export const HEXADECIMAL = /^0x|[0-9a-f]{40}/i;

export interface Unwrapped {
  readonly description: string;
  readonly values: readonly unknown[];
  /** The array or map in the file from whose members the values were made. Default: `values` itself. */
  readonly container?: object;
  /** `map` if the values are the members of a map of addresses, and `object` if the only value is the whole file. */
  readonly shape?: 'map' | 'object' | undefined;
}

/** Rewrites `0X`, and the notations of PostgreSQL's bytea and of ethers' BigNumber, as `0x` strings. */
export function numeralOf(value: unknown): unknown {
  if (typeof value === 'string')
    return value[0] === '\\' || value[1] === 'X' ? value.replace(/^(\\\\?x|0X)/, '0x') : value;
  return isRecord(value) && value.type === 'BigNumber' ? value.hex : value;
}

/** Lists the members of an object, each followed by its own members if it is an object that `isOpened` accepts. */
export function membersOf(
  object: Record<string, unknown>,
  isOpened = (_: object): boolean => true,
  parent: string[] = [],
): { path: string[]; value: unknown }[] {
  return Object.entries(object).flatMap(([key, value]) => {
    const path = [...parent, key];
    const hasMembers = isRecord(value) && path.length < NESTING_MAX && isOpened(value);
    return [{ path, value }, ...(hasMembers ? membersOf(value, isOpened, path) : [])];
  });
}

/** Whether the keys of an object are data instead of the names of members. It may still not be a map of addresses. */
export function isMap(value: unknown): boolean {
  const keys = isRecord(value) ? Object.keys(value) : [];
  return keys.some((key) => HEXADECIMAL.test(key)) || (keys.length > 0 && keys.every((key) => isNumber(key)));
}

/** Whether a JSON object is the result of `dump()` of OpenZeppelin's merkle-tree. */
export const isOpenZeppelinDump = ({ format, values }: Readonly<Record<string, unknown>>): boolean =>
  (format === 'standard-v1' || format === 'simple-v1') && Array.isArray(values);

/** Whether the start of a file is one JSON string, perhaps cut off, that holds an array or an object. */
export const startsJsonInString = (head: string): boolean =>
  /^\s*"[\\"]*[[{]/.test(head) && /^"[^"]*"?$/.test(head.trim().replaceAll(/\\./g, ''));

/** Whether a value is JSON text with the levels of a tree, or with the root of a sparse export. */
const isTreeInString = (value: unknown): boolean =>
  typeof value === 'string' && /^[\\"]*[[{]/.test(value) && /\[\s*\[[\s\\"]*[\d\]]|"root\\*":\s*\[/.test(value);

/**
 * Whether a value is the export of zk-kit's sparse tree, as `@openpassport/zk-kit-smt` writes it. Besides `root`, it maps
 * the hash of each node to two children, or to a key, a value and 1.
 */
function isSparseExport(value: unknown): value is { root: [unknown] } {
  if (!isRecord(value) || !Array.isArray(value.root) || value.root.length !== 1) return false;
  return Object.keys(value).every((key) => key === 'root' || (/^[0-9a-f]+$/i.test(key) && Array.isArray(value[key])));
}

/** Throws if the member at `path` of a JSON file is a tree that must be converted before its rows can be read. */
function checkNeedsNoConversion(value: unknown, path: readonly string[], file: RowFile): void {
  if (isTreeInString(value)) throw treeInString(file, path);
  if (!isSparseExport(value)) return;
  // Without its option bigNumbers, the library writes hexadecimal numbers without 0x.
  const prefix = isNumber(String(value.root[0])) ? '' : '0x';
  const filter = `"key,value", (${jqPath(path)}[] | select(length == 3) | "${prefix}\\(.[0]),${prefix}\\(.[1])")`;
  const remedy = `extract its entries, and use the new file for a sparse tree: ${jqCommand(filter, file, 'entries.csv')}`;
  throw invalid(file, "looks like the export of zk-kit's sparse Merkle tree (SMT), which lists nodes", remedy);
}

export function treeInString(file: RowFile, path: readonly string[]): ZkraftError {
  const place = path.length > 0 ? ` (at ${jqPath(path)})` : '';
  const remedy = `extract it, and use the new file: ${jqCommand(jqPath(path), file, 'tree.json')}`;
  return invalid(file, `holds a tree inside a JSON string${place}, as JSON.stringify(tree.export()) writes it`, remedy);
}

const jqPath = (path: readonly string[]): string =>
  `.${path.map((name) => `"${isPrintable(name) ? name : 'NAME'}"`).join('.')}`;

/** Returns a shell command that converts a file. The output's name extends the input's, so that the two always differ. */
function jqCommand(filter: string, { path }: RowFile, suffix: string): string {
  return `jq -r ${shellWord(filter)} ${shellPath(path)} > ${shellPath(`${path.replace(/\.json$/, '')}.${suffix}`)}`;
}

/** Finds the array or the map of rows in a JSON object, such as the response of an API. Any other object is one row. */
export function unwrap(document: Record<string, unknown>, { selectors }: HeaderOptions, file: RowFile): Unwrapped {
  checkNeedsNoConversion(document, [], file);
  if (isMap(document)) return unwrapMap(document, '', file);
  if (isOpenZeppelinDump(document)) {
    const description = 'the dump of an OpenZeppelin tree (a Keccak tree, whose root no Poseidon tree can match)';
    const container = document.values as ({ value?: unknown } | null)[];
    return { description, values: container.map((entry) => entry?.value), container };
  }
  const members = membersOf(document, (object) => !isMap(object));
  for (const { path, value } of members) checkNeedsNoConversion(value, path, file);
  if (members.length === 0) return { description: 'an empty JSON object', values: [] };
  const named = members.map(({ path, value }) => ({ name: path.join('.'), value }));
  const arrays = named.filter((member): member is { name: string; value: unknown[] } => Array.isArray(member.value));
  if (document.error || arrays.some(({ name, value }) => name === 'errors' && value.length > 0)) {
    throw invalid(file, 'looks like an API response that reports errors, so its rows may be incomplete');
  }
  if (typeof document.next_uri === 'string') {
    throw invalid(file, 'looks like one page of a longer result (it has a next_uri)', 'export all rows to one file');
  }
  const maps = named.filter(({ value }) => isMap(value));
  // If the caller selects columns, an array of numbers is a column of a single row, unless it stands beside a map.
  const isRow = (value: unknown) => typeof value === 'object' || (!selectors && isValueLike(String(value)));
  const lists = arrays.filter(
    ({ name, value }) => name !== 'errors' && (value.length === 0 || maps.length > 0 || isRow(value[0])),
  );
  const isByName = selectors !== undefined && (selectors.length === 0 || !selectors.every(isNumber));
  const [found, ...others] = lists.length + maps.length > 0 || isByName ? [...lists, ...maps] : arrays;
  if (found === undefined) return { description: 'one JSON object', values: [document], shape: 'object' };
  const names = listNames([found, ...others].map(({ name }) => name));
  if (others.length > 0) {
    const problem = `looks like a JSON object with several arrays${maps.length > 0 ? ' or maps' : ''} (${names})`;
    throw invalid(file, problem, 'extract one, or combine them into one array of rows, for example with jq');
  }
  if (Array.isArray(found.value)) return { description: `a JSON array (at ${names})`, values: found.value };
  if ('address' in document) {
    const problem = `looks like a JSON object with both an address and a map (at ${names}), so it may be one row or many`;
    throw invalid(file, problem, 'put the object in an array if it is one row, and otherwise extract the map');
  }
  return unwrapMap(found.value as Record<string, unknown>, names, file);
}

/** Returns a row for each member of a map: its address, followed by its value, or by that value's elements or members. */
function unwrapMap(map: Record<string, unknown>, name: string, file: RowFile): Unwrapped {
  const place = name && ` (at ${name})`;
  // An object keeps the order of the file, except for keys that are integers.
  const addresses = Object.keys(map);
  const others = addresses.filter((key) => !ADDRESS.test(key));
  if (others.length > 0) {
    const problem = `looks like a JSON map${place} in which ${others.length} of ${plural(addresses.length, 'key')} are not addresses (0x and 40 hexadecimal digits)`;
    throw invalid(file, problem, `correct or remove those keys, or ${convertMap(name && `.${name} | `)}`);
  }
  const values = addresses.map((address) => {
    const value = numeralOf(map[address]);
    if (Array.isArray(value)) return [address, ...value];
    // The address must remain the first column.
    const isFlat = isRecord(value) && !Object.keys(value).some((key) => key === 'address' || isNumber(key));
    return isFlat ? { address, ...value } : { address, value };
  });
  return { description: `a JSON map of addresses${place}`, values, container: map, shape: 'map' };
}

export const convertMap = (filter = ''): string =>
  `convert each member to a row with the columns key and value: jq -c ${shellWord(`${filter}to_entries[]`)} (jq before 1.7 rounds large numbers)`;
