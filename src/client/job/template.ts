/**
 * The template that turns each row of a job into a request.
 *
 * Rows are private and untrusted: errors quote no value, and no value can become a reference.
 */

import { describeJsonError, messageOf, parseTreeValue, plural, ZkraftError } from '../../common/core/index.ts';
import {
  columnOf,
  isRecord,
  LARGE_TEXT_BYTES_MAX,
  parseIntegerCell,
  parseRowCell,
  type Row,
  type RowTable,
  readTextFile,
} from '../../common/inputs/index.ts';
import { diskFailure } from '../../common/node/index.ts';
import type { PathSelector } from '../api-types.ts';
import type { ExpectedSignals, NamedPaths } from '../types.ts';
import { type CircuitInput, exactJson, NESTING_MAX, Reference } from '../values.ts';

/** Maximum number of trees that the rows of a job can select. The job reads and pins each of them. */
const TREES_MAX = 16;
const ROW = '$row.';
/** The character that replaces an invalid byte of a file. */
const DAMAGED = '\ufffd';
const TEMPLATE_FIELDS = ['paths', 'input', 'expected_public_signals'];

/** A request for one proof, in which `rowRef` may stand for any value or array, also in a path. */
export interface Template {
  readonly paths?: Readonly<
    Record<string, { [Field in keyof PathSelector]: OrReference<Required<PathSelector>[Field]> }>
  >;
  readonly input: CircuitInput;
  readonly expected_public_signals?: ExpectedSignals | Reference;
}

type OrReference<Value> = Reference | (Value extends readonly (infer Item)[] ? readonly (Item | Reference)[] : Value);

/** A template with the values of one row. */
export interface RowRequest {
  readonly paths?: NamedPaths;
  readonly input: CircuitInput;
  readonly expected_public_signals?: ExpectedSignals;
}

/** Returns a reference to a column of a job's row, for use in a template. The column `#` is the row's number from 0. */
export const rowRef = (column: string): Reference => new Reference(ROW + column);

type Selector = Pick<PathSelector, 'version' | 'root' | 'tree_tag' | 'leaf_index'>;

/** What the rows of a job select in one stored tree. */
export class TreeUse {
  /** Whether some path names no version, root or tag, so that the job chooses the version. */
  isChosen = false;
  readonly tags = new Set<string>();
  /** How the paths select their version, or `mixed` if they differ or name a root. */
  selector: Pick<Selector, 'version' | 'tree_tag'> | 'mixed' | undefined;
  #indexMax = -1;

  /** Records a path. Repeating it changes nothing. */
  add({ version, root, tree_tag, leaf_index: index }: Selector): void {
    this.isChosen ||= (version ?? root ?? tree_tag) === undefined;
    if (tree_tag !== undefined) this.tags.add(tree_tag);
    const first = this.selector ?? { version, tree_tag };
    const isSame = first !== 'mixed' && root === undefined && first.version === version && first.tree_tag === tree_tag;
    this.selector = isSame ? first : 'mixed';
    this.#indexMax = Math.max(this.#indexMax, index ?? -1);
  }

  /** Returns a warning if a row selects an index that this version of the tree, with `size` leaves, does not have. */
  compare(name: string, size: number): string | undefined {
    if (this.#indexMax < size) return undefined;
    const leaves = plural(size, 'leaf', 'leaves');
    return `tree ${name} has ${leaves}, but a row selects a later one. Check the indices, which count from 0. If the tree's import is unfinished, finish it`;
  }
}

const invalid = (field: string, problem: string, remedy?: string) =>
  new ZkraftError('invalid_input', `${field} ${problem}`, { field, remedy });

/** Checks the value of a column that a template uses, or the part of it at `depth`. */
function checkData(value: unknown, name: string, depth = 0): void {
  if (typeof value === 'string' && value.startsWith('$')) {
    throw invalid(name, 'has a value that begins with $, which only a template may have', 'correct or remove it');
  }
  if (typeof value !== 'object' || value === null) return;
  if (depth >= NESTING_MAX) throw invalid(name, `is nested more than ${NESTING_MAX} levels deep`, 'flatten it');
  for (const item of Object.values(value)) checkData(item, name, depth + 1);
}

/** Checks a value for one place in a request, and returns it in the form that the gateway expects there. */
type Check = (value: unknown, name: string) => unknown;

function signalValue(value: unknown, name: string): unknown {
  if (typeof value === 'object' && value !== null) for (const item of Object.values(value)) signalValue(item, name);
  else if (typeof value !== 'boolean') parseTreeValue(String(value).replace(/^-?0*(?=\d{1,78}$)/, ''), name);
  return value;
}

const element: Check = (value, name) => String(parseTreeValue(value, name));

function expectedValue(value: unknown, name: string): unknown {
  if (Array.isArray(value)) return value.flatMap((item) => expectedValue(item, name));
  return value === null ? null : element(value, name);
}

/** Checks a template's fields and limits, and returns it as JSON in which only the references begin with $. */
function jsonOfTemplate(template: unknown): unknown {
  // The levels count from `input`, as they do without a template.
  const json = exactJson(checkTemplate(template), 'template', -1);
  if (JSON.stringify(json).length <= LARGE_TEXT_BYTES_MAX) return json;
  throw invalid('template', `is larger than the limit of ${LARGE_TEXT_BYTES_MAX / 2 ** 20} MiB`);
}

/** Returns the columns to which a template refers. */
export function templateColumns(template: Template): string[] {
  const columns = new Set<string>();
  function visit(value: unknown): void {
    if (typeof value === 'string' && value.startsWith(ROW)) columns.add(value.slice(ROW.length));
    if (typeof value === 'object' && value !== null) Object.values(value).forEach(visit);
  }
  visit(jsonOfTemplate(template));
  columns.delete('#');
  return [...columns];
}

/**
 * Returns the converter that fills a template with a row. The converter records each path in `trees`, under the ID or
 * name of its tree.
 */
export function bindTemplate(
  template: Template,
  table: RowTable,
  trees: Map<string, TreeUse>,
): (row: Row) => RowRequest {
  type Fill = (row: Row) => unknown;
  const text: Check = (value, name) => {
    if (typeof value !== 'string') throw invalid(name, 'must be a string');
    if (value.includes(DAMAGED)) throw invalid(name, 'has a byte that is not UTF-8');
    return value;
  };
  const pathChecks: Record<string, Check> = {
    leaf_index: parseIntegerCell,
    version: parseIntegerCell,
    pad_to: parseIntegerCell,
    tree_id: text,
    tree_tag: text,
    row: (value, name) => (Array.isArray(value) ? parseRowCell(value, name).map(String) : element(value, name)),
  };
  function compile(value: unknown, keys: readonly string[]): Fill {
    const place = keys.join('.');
    const [section, , field = ''] = keys;
    const check = { paths: pathChecks[field] ?? element, input: signalValue }[section ?? ''] ?? expectedValue;
    if (typeof value === 'string' && value.startsWith('$')) {
      const checkCell: Check = (cell, name) => {
        checkData(cell, name);
        // Only the template's own null frees a position. In a cell, it is a value that is missing.
        return (cell === null ? element : check)(cell, name);
      };
      if (value.startsWith(ROW)) return columnOf(table, value.slice(ROW.length), place, checkCell);
      if (section === 'paths') throw invalid(place, 'can refer only to a column, as in $row.COLUMN');
      const reference = new Reference(value);
      return () => reference;
    }
    if (typeof value !== 'object' || value === null) {
      const constant = check(value, place);
      return () => constant;
    }
    const parts = Object.entries(value).map(([key, item]) => [key, compile(item, [...keys, key])] as const);
    // The public signals are a flat list, in which an array takes as many positions as it has values.
    if (Array.isArray(value)) return (row) => parts.map(([, fill]) => fill(row)).flat(section === 'input' ? 0 : 1);
    return (row) => {
      // The copy has every key as its own property, so even an assignment to `__proto__` only sets a value.
      const filled: Record<string, unknown> = { ...value };
      for (const [key, fill] of parts) filled[key] = fill(row);
      return filled;
    };
  }
  const fill = compile(jsonOfTemplate(template), []);
  return (row) => {
    const request = fill(row) as RowRequest;
    for (const path of Object.values(request.paths ?? {})) {
      const use = trees.get(path.tree_id) ?? new TreeUse();
      trees.set(path.tree_id, use);
      use.add(path);
    }
    if (trees.size > TREES_MAX) throw invalid('paths', `select more than ${TREES_MAX} trees`, 'split the rows by tree');
    return request;
  };
}

function checkTemplate(template: unknown): Template {
  if (!isRecord(template) || !isRecord(template.input)) {
    throw invalid('template', 'must be an object with input, and optionally paths and expected_public_signals');
  }
  const fields = Object.entries(template).filter(([, value]) => value !== undefined);
  const [unknown] = fields.find(([field]) => !TEMPLATE_FIELDS.includes(field)) ?? [];
  if (unknown !== undefined) {
    throw invalid(`template.${unknown}`, `is not allowed; a template has only ${TEMPLATE_FIELDS.join(', ')}`);
  }
  const { paths = {} } = template;
  const isPath = (path: unknown) => isRecord(path) && path.tree_id !== undefined;
  if (!isRecord(paths) || paths instanceof Reference || !Object.values(paths).every(isPath)) {
    throw invalid('template.paths', 'must be an object that maps each name to a path with a tree_id');
  }
  if ('row' in paths)
    throw invalid('template.paths.row', 'has a name that is reserved for $row.COLUMN', 'rename the path');
  return Object.fromEntries(fields) as unknown as Template;
}

/**
 * Reads a JSON template of at most 64 MiB and 64 levels, in which each string that begins with `$` is a reference. A
 * template can publish the leaves of your trees, so it must come from a source that you trust. Rejects with
 * `file_not_found`, `file_invalid` or `invalid_input`.
 */
export async function readTemplate(path: string): Promise<Template> {
  const badFile = (problem: string, remedy?: string) =>
    new ZkraftError('file_invalid', `${path} ${problem}`, { field: 'template', remedy });
  function revive(value: unknown, depth: number): unknown {
    if (typeof value === 'string' && value.startsWith('$')) return new Reference(value);
    if (typeof value !== 'object' || value === null) return value;
    if (depth > NESTING_MAX) throw badFile(`is nested more than ${NESTING_MAX} levels deep`, 'flatten it');
    if (Array.isArray(value)) return value.map((item) => revive(item, depth + 1));
    return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, revive(item, depth + 1)]));
  }
  let text: string;
  let json: unknown;
  try {
    text = readTextFile(path, LARGE_TEXT_BYTES_MAX);
    json = JSON.parse(text);
  } catch (thrown) {
    if (thrown instanceof SyntaxError) throw badFile(`is not JSON: ${describeJsonError(thrown)}`);
    if (thrown instanceof RangeError) throw badFile(`cannot be read: ${messageOf(thrown)}`);
    throw diskFailure(thrown, path, 'file_not_found');
  }
  const template = checkTemplate(revive(json, -1));
  const lineAt = (index: number): number => 1 + (text.slice(0, index).match(/\r\n?|\n/g)?.length ?? 0);
  if (text.includes(DAMAGED)) {
    throw badFile(`has a byte that is not UTF-8 in line ${lineAt(text.indexOf(DAMAGED))}`, 'save it as UTF-8');
  }
  for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.e+-]*/gi)) {
    if (token.startsWith('"') || isExactInteger(token)) continue;
    const problem = `has a number in line ${lineAt(index)} that is not an integer below 2^53`;
    throw badFile(problem, 'write a larger integer as a string, in quotes and with all its digits');
  }
  return template;
}

/** Whether `JSON.parse` reads an unsigned number as an integer, and without rounding it. */
function isExactInteger(token: string): boolean {
  const significant = (digits: string): string | undefined => /[1-9](\d*[1-9])?/.exec(digits.replace('.', ''))?.[0];
  const value = Number(token);
  return Number.isSafeInteger(value) && significant(token.replace(/e.*/i, '')) === significant(String(value));
}
