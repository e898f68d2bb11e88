/** Recognizes the exports of tree libraries, and what a JSON file states about its tree. */

import { fromBytesBE, toBytesBE } from '../core/element-bytes.ts';
import { ZkraftError } from '../core/errors.ts';
import { R } from '../core/field.ts';
import { MERKLE_DEPTH_MAX } from '../core/merkle.ts';
import { NESTING_MAX } from './json-layouts.ts';
import type { OpenLeaves, StatedTree } from './leaf-checks.ts';
import {
  isOpenZeppelinDump,
  isRecord,
  numeralOf,
  type RowFile,
  type RowOptions,
  type RowTable,
  readRows,
  type Unwrapped,
} from './rows.ts';
import { SPARSE_DEPTH_MAX } from './sorted-entries.ts';

const LEVELS_MAX = MERKLE_DEPTH_MAX + 1;
const SEMAPHORE_3_DEPTH_MIN = 16;
/** The names under which files state each property, in lower case and without `_` and `-`. `height` may be a block's. */
const SPELLINGS = {
  depth: /^((merkle)?(tree)?(depth|n?levels)|(merkle)?treeheight)$/,
  'zero value': /^(default)?zero(value|element|leaf)?$/,
  root: /^(merkle)?(tree)?root(hash)?$/,
};
/** The names of an object that describes the list beside it, such as `merkleTree` in Semaphore's subgraph. */
const DESCRIPTION = /^(merkle|(merkle)?tree(info|config)?|group|meta(data)?|info|config|options|param(eter)?s)$/;

type JsonObject = Readonly<Record<string, unknown>>;

export type LeafTable = Pick<OpenLeaves, 'exported' | 'warning'> & { readonly table: RowTable };

/** Returns the rows of a file of leaves. The rows of a tree library's export are its leaves. */
export async function readLeafTable(file: RowFile, options: RowOptions = {}): Promise<LeafTable> {
  let objects: JsonObject[] = [];
  let ofLevels: StatedTree = {};
  let warning: string | undefined;
  function unwrapLevels(levels: readonly unknown[][], zeros?: unknown): Unwrapped {
    ofLevels = describeLevels(levels, zeros);
    return { description: 'the export of a tree library', values: levels[0] as unknown[] };
  }
  function unwrap(document: JsonObject): Unwrapped | undefined {
    const origin = keccakOrigin(document);
    if (origin)
      warning = `${file.name} ${origin}, which uses Keccak; a Poseidon tree of its values has another root and other proofs`;
    else objects = objectsAroundList(document);
    if (objects.some((object) => (object._arity ?? object.arity ?? '2') !== '2')) {
      const message = `${file.name} looks like the export of a tree that is not binary; only binary trees are supported`;
      throw new ZkraftError('file_invalid', message, { field: file.field });
    }
    // fixed-merkle-tree has `_layers` and `_zeros`. The other names are those of @zk-kit.
    const levelsIn = (object: JsonObject): unknown => object._layers ?? object._nodes ?? object.nodes;
    const [tree, ...others] = objects.filter((object) => isTree(levelsIn(object)));
    if (tree === undefined || (tree !== document && others.length > 0)) return undefined;
    if (tree === document) objects = [document];
    return unwrapLevels(levelsIn(tree) as unknown[][], tree._zeros ?? tree._zeroes ?? tree.zeroes);
  }
  let table = await readRows(file, { ...options, unwrap });
  // An array of arrays is a list of tuples if a column is selected, and may otherwise be the levels of a tree.
  if (!options.selectors && !warning && !table.shape && table.format === 'json' && Array.isArray(table.first?.value)) {
    const levels: unknown[] = [];
    for await (const rows of table.batches()) {
      levels.push(...rows.map(({ value }) => value));
      if (levels.length > LEVELS_MAX) break;
    }
    if (isTree(levels)) table = await readRows(file, { rows: unwrapLevels(levels) });
  }
  const stated = statementsOf(table, objects, MERKLE_DEPTH_MAX);
  return { table, exported: await withKind({ ...ofLevels, ...stated }, objects, table), warning };
}

/** Returns the rows of a file of entries, and the depth and the root that it states. */
export async function readEntryTable(file: RowFile, options: RowOptions): Promise<Omit<LeafTable, 'warning'>> {
  let objects: JsonObject[] = [];
  function unwrap(document: JsonObject): undefined {
    if (!keccakOrigin(document)) objects = objectsAroundList(document);
  }
  const table = await readRows(file, { ...options, unwrap });
  const { zeroValue, ...exported } = statementsOf(table, objects, SPARSE_DEPTH_MAX);
  return {
    table,
    exported: zeroValue ? { fault: 'states a zero value, which a sparse tree does not have' } : exported,
  };
}

/** Names the format of a document whose root is known to be that of a Keccak tree. */
function keccakOrigin(document: JsonObject): string | undefined {
  if (isOpenZeppelinDump(document)) return 'is the dump of an OpenZeppelin tree';
  const isDistributor = document.merkleRoot !== undefined && isRecord(document.claims);
  return isDistributor ? "looks like the output of Uniswap's merkle-distributor" : undefined;
}

const plainName = (key: string): string => key.toLowerCase().replaceAll(/[_ -]/g, '');

/** Returns the objects that enclose an array or a map of addresses, and the objects in those that describe it. */
function objectsAroundList(object: JsonObject, level = 1): JsonObject[] {
  if (level > NESTING_MAX || isAddressMap(object)) return [];
  const members = Object.entries(object);
  const inner = members.flatMap(([, value]) => (isRecord(value) ? objectsAroundList(value, level + 1) : []));
  const hasList = members.some(([, value]) => Array.isArray(value) || (isRecord(value) && isAddressMap(value)));
  if (!hasList && inner.length === 0) return [];
  const descriptions = members.filter(([key]) => DESCRIPTION.test(plainName(key))).map(([, value]) => value);
  return [...new Set([object, ...inner, ...descriptions.filter(isRecord)])];
}

const isAddressMap = (object: JsonObject): boolean => /^0x/i.test(Object.keys(object)[0] ?? '');

/** Returns the value of a decimal or 0x number of at most 256 bits. Python can write a small one as `16.0`. */
function numberIn(value: unknown): bigint | undefined {
  const text = String(numeralOf(value))
    .trim()
    .replace(/^(\d{1,3})\.0$/, '$1');
  return /^(\d{1,77}|0x[0-9a-f]{1,64})$/i.test(text) ? BigInt(text) : undefined;
}

/** Returns the root or the zero value that a file states, or else the fault of that value. */
function elementIn(value: unknown, what: 'root' | 'zero value'): StatedTree {
  const number = numberIn(value);
  if (number !== undefined && number < R) return what === 'root' ? { root: number } : { zeroValue: number };
  if (number === undefined) return { fault: `states a ${what} that is not a decimal or 0x number of a Poseidon tree` };
  return {
    fault: `states a ${what} that is too large for a Poseidon tree, so its tree probably uses Keccak or SHA-256`,
  };
}

/** Returns the depth, the zero value and the root that the objects around the rows of a table state. */
function statementsOf({ shape }: RowTable, objects: readonly JsonObject[], depthMax: number): StatedTree {
  // The members of a file's only row are its columns.
  if (shape === 'object') return {};
  // Bandada calls the root a fingerprint.
  const members = objects.flatMap((object) =>
    Object.entries(object).map(([key, value]) => ({
      name: key === 'fingerprint' && 'treeDepth' in object ? 'root' : plainName(key),
      value: numeralOf(value),
    })),
  );
  let stated: StatedTree = {};
  for (const what of ['depth', 'zero value', 'root'] as const) {
    const found = members.filter(({ name, value }) => SPELLINGS[what].test(name) && typeof value === 'string' && value);
    const [first, ...others] = found.map(({ value }) => value);
    if (first === undefined) continue;
    if (others.some((other) => numberIn(other) !== numberIn(first))) return { fault: `states more than one ${what}` };
    const depth = Number(numberIn(first));
    if (what !== 'depth') stated = { ...stated, ...elementIn(first, what) };
    else if (depth <= depthMax) stated = { depth };
    else return { fault: `states a depth that is not an integer of at most ${depthMax}` };
  }
  return stated;
}

/** Adds the kind and the zero value, as far as they follow from the other statements. */
async function withKind(stated: StatedTree, objects: readonly JsonObject[], table: RowTable): Promise<StatedTree> {
  const { depth, ...others } = stated;
  if (stated.kind !== undefined || stated.fault !== undefined) return stated;
  if (stated.zeroValue !== undefined) return { ...stated, kind: 'fixed' };
  if (depth === undefined) return stated;
  if (depth === 0) return { ...others, kind: 'lean' };
  const group = objects.find(({ id, members }) => Array.isArray(members) && numberIn(id) !== undefined);
  let groupZeroValue: bigint | undefined;
  if (group !== undefined && depth >= SEMAPHORE_3_DEPTH_MIN) {
    const { keccak_256: keccak } = await import('@noble/hashes/sha3');
    groupZeroValue = fromBytesBE(keccak(toBytesBE(numberIn(group.id) as bigint))) >> 8n;
    // Bandada's groups are those of Semaphore 3.
    if (group.fingerprint) return { ...stated, kind: 'fixed', zeroValue: groupZeroValue };
  }
  const known = groupZeroValue === undefined ? stated : { ...stated, groupZeroValue };
  // A lean tree has a depth too. The root decides between the kinds. Without a root, a lean tree must have this depth.
  if (stated.root !== undefined) return known;
  let size = 0;
  for await (const rows of table.batches()) size += rows.length;
  return Math.ceil(Math.log2(size)) === depth ? known : { ...known, kind: 'fixed' };
}

/** Whether a value lists the nodes of a binary tree by level, from the leaves to the root. */
function isTree(levels: unknown): levels is unknown[][] {
  if (!Array.isArray(levels) || levels.length > LEVELS_MAX || !levels.every(Array.isArray)) return false;
  const size = levels[0]?.length ?? Number.NaN;
  const widthAt = (height: number): number => Math.ceil(size / 2 ** height);
  return size === 0 || (widthAt(levels.length - 1) === 1 && levels.every(({ length }, i) => length === widthAt(i)));
}

function describeLevels(levels: readonly unknown[][], zeros: unknown): StatedTree {
  const depth = levels.length - 1;
  const parse = (value: unknown, what: 'root' | 'zero value') => (value === undefined ? {} : elementIn(value, what));
  const top: StatedTree = parse(levels[depth]?.[0], 'root');
  if (Array.isArray(zeros)) return { kind: 'fixed', depth, ...parse(zeros[0], 'zero value'), ...top };
  // A lean tree copies a node that has no sibling to the next level. A full tree has the same root in both kinds.
  const height = levels.slice(0, -1).findIndex(({ length }) => length % 2 === 1 || length === 0);
  if (height < 0) return top;
  const isLean = levels[height]?.at(-1) === levels[height + 1]?.at(-1);
  return isLean && top.root !== undefined ? { kind: 'lean', ...top } : { kind: 'fixed', depth, ...top };
}
