/** Recognizes the exports of tree libraries, and what a JSON file states about its tree. */

import { fromBytesBE, toBytesBE } from '../core/element-bytes.ts';
import { R } from '../core/field.ts';
import { MERKLE_DEPTH_MAX } from '../core/merkle.ts';
import { isMap, isOpenZeppelinDump, membersOf, numeralOf, type Unwrapped } from './json-layouts.ts';
import type { OpenLeaves, StatedTree } from './leaf-checks.ts';
import { invalid, isRecord, listNames, memberAt, type RowFile } from './row-source.ts';
import { type RowOptions, type RowTable, readRows } from './rows.ts';
import { SPARSE_DEPTH_MAX } from './sorted-entries.ts';

/** Where an object holds each property, as a path with dots. */
interface Format {
  /** The array by which the object is recognized, at any level of the file. Default: the object is the whole file. */
  readonly list?: string;
  /** Whether that array lists the nodes by level, from the leaves up. */
  readonly hasLevels?: boolean;
  readonly depth?: string;
  readonly zeroValue?: string;
  readonly root?: string;
}

const FORMATS: readonly Format[] = [
  // JSON.stringify of @zk-kit/imt, @zk-kit/lean-imt or @zk-kit/incremental-merkle-tree, also inside a Semaphore group.
  { list: '_nodes', hasLevels: true, depth: '_depth', zeroValue: '_zeroes.0', root: '_root' },
  // serialize() of fixed-merkle-tree.
  { list: '_layers', hasLevels: true, depth: 'levels', zeroValue: '_zeros.0' },
  // A group from Semaphore's subgraph.
  { list: 'members', depth: 'merkleTree.depth', zeroValue: 'merkleTree.zeroValue', root: 'merkleTree.root' },
  // A group from Bandada's API.
  { list: 'members', depth: 'treeDepth', root: 'fingerprint' },
  // A group of Semaphore 3, as Zupass serializes it, and the usual file of an allowlist.
  { depth: 'depth', zeroValue: 'zeroValue', root: 'merkleRoot' },
  // Any list beside the names that `MerkleTree` or the HTTP API has.
  { depth: 'depth', zeroValue: 'zeroValue', root: 'root' },
  { depth: 'depth', zeroValue: 'zero_value', root: 'root' },
];

/** Names that may describe a tree, without `_` and `-`. Outside a known format, they are neither used nor ignored. */
const PROPERTY =
  /^(merkle)?(tree)?(depth|arity|n?levels|(?<=tree)height|root(hash)?|(default)?zero(value|element|leaf)?)$/i;
const SEMAPHORE_3_DEPTH_MIN = 16;

type JsonObject = Readonly<Record<string, unknown>>;

export type TreeTable = Pick<OpenLeaves, 'exported' | 'warning'> & { readonly table: RowTable };

/** Returns the rows of a file, and what it states about their tree. The rows of a tree library's export are its leaves. */
export async function readTreeTable(
  file: RowFile,
  contents: 'leaves' | 'entries',
  options: RowOptions,
): Promise<TreeTable> {
  let stated: StatedTree = {};
  let object: JsonObject = {};
  let warning: string | undefined;
  function unwrap(document: JsonObject): Unwrapped | undefined {
    const origin = keccakOrigin(document);
    warning =
      origin &&
      `${file.name} ${origin}, which uses Keccak; a Poseidon tree of its values has another root and other proofs`;
    if (origin || isMap(document)) return undefined;
    const match = findFormat(document);
    object = match.object;
    stated = statementsOf(match, contents === 'leaves' ? MERKLE_DEPTH_MAX : SPARSE_DEPTH_MAX);
    if (match.unknown.some((name) => /arity$/i.test(name))) throw invalid(file, 'is of a tree that is not binary');
    return match.hasLevels ? unwrapLevels(object[match.list as string]) : undefined;
  }
  function unwrapLevels(levels: unknown): Unwrapped | undefined {
    if (contents === 'entries' || !Array.isArray(levels) || !isTree(levels)) return undefined;
    stated = { ...describeLevels(levels), ...stated };
    return { description: 'the export of a tree library', values: levels[0] as unknown[] };
  }
  let table = await readRows(file, { ...options, unwrap });
  // The members of a file's only row are its columns.
  if (table.shape === 'object') return { table, exported: {} };
  if (contents === 'entries') {
    const { zeroValue, ...exported } = stated;
    return { table, exported: zeroValue ? { fault: 'states a zero value, which a sparse tree lacks' } : exported };
  }
  // An array of arrays is a list of tuples if a column is selected, and may otherwise be export() of @zk-kit/lean-imt.
  if (!options.selectors && !warning && !table.shape && table.format === 'json' && Array.isArray(table.first?.value)) {
    const levels: unknown[] = [];
    for await (const rows of table.batches()) {
      levels.push(...rows.map(({ value }) => value));
      if (levels.length > MERKLE_DEPTH_MAX + 1) break;
    }
    const rows = unwrapLevels(levels);
    if (rows) table = await readRows(file, { rows });
  }
  return { table, exported: await withKind(stated, object, table), warning };
}

/** Names the format of a document whose root is known to be that of a Keccak tree. */
function keccakOrigin(document: JsonObject): string | undefined {
  if (isOpenZeppelinDump(document)) return 'is the dump of an OpenZeppelin tree';
  const isDistributor = document.merkleRoot !== undefined && isRecord(document.claims);
  return isDistributor ? "looks like the output of Uniswap's merkle-distributor" : undefined;
}

/** A format, the object that has it, and the members with the name of a `PROPERTY` that the format lacks. */
type Match = Format & { readonly object: JsonObject; readonly unknown: readonly string[] };

/** Returns the first format that leaves no member unknown, or else the first whose list the file has. */
function findFormat(document: JsonObject): Match {
  const members = [{ path: [], value: document }, ...membersOf(document, (object) => !isMap(object))];
  const names = members
    .filter(({ path, value }) => PROPERTY.test(String(path.at(-1)).replaceAll(/[_ -]/g, '')) && textOf(value) !== '')
    .filter(({ path, value }) => !/arity$/i.test(path.join()) || value !== '2')
    .map(({ path }) => path.join('.'));
  const matches = FORMATS.flatMap((format) => {
    const { list, depth, zeroValue, root } = format;
    const [found, other] = list ? members.filter(({ value }) => Array.isArray(memberAt(value, [list]))) : [members[0]];
    if (found === undefined || other !== undefined) return [];
    const known = [depth, zeroValue, root].map((name) => [...found.path, name].join('.'));
    return [{ ...format, object: found.value as JsonObject, unknown: names.filter((name) => !known.includes(name)) }];
  });
  return matches.find(({ unknown }) => unknown.length === 0) ?? (matches[0] as Match);
}

function statementsOf({ object, unknown, ...format }: Match, depthMax: number): StatedTree {
  const usual = 'depth, zeroValue and root beside the list';
  if (unknown.length > 0) return { fault: `describes its tree with ${listNames(unknown)}, instead of ${usual}` };
  const read = (name: string | undefined): string => textOf(name && memberAt(object, name.split('.')));
  const stated = { ...elementIn(read(format.zeroValue), 'zero value'), ...elementIn(read(format.root), 'root') };
  if (read(format.depth) === '') return stated;
  const depth = Number(numberIn(read(format.depth)));
  if (depth <= depthMax) return { depth, ...stated };
  return { fault: `states a depth that is not an integer of at most ${depthMax}` };
}

/** Returns the text of a number in a JSON file, or an empty string for any other value. */
const textOf = (value: unknown, numeral = numeralOf(value)): string =>
  typeof numeral === 'string' ? numeral.trim() : '';

/** Returns the value of a decimal or 0x number of at most 256 bits. Python can write a small one as `16.0`. */
function numberIn(text: string): bigint | undefined {
  const integer = text.replace(/^(\d{1,3})\.0$/, '$1');
  return /^(\d{1,77}|0x[0-9a-f]{1,64})$/i.test(integer) ? BigInt(integer) : undefined;
}

/** Returns the root or the zero value that a file states, if any, or else the fault of that value. */
function elementIn(text: string, what: 'root' | 'zero value'): StatedTree {
  const number = numberIn(text);
  if (text === '') return {};
  if (number !== undefined && number < R) return what === 'root' ? { root: number } : { zeroValue: number };
  const tooLarge = 'too large for a Poseidon tree, so its tree probably uses Keccak or SHA-256';
  return { fault: `states a ${what} that is ${number ? tooLarge : 'not a decimal or 0x number of a Poseidon tree'}` };
}

/** Adds the kind and the zero value, as far as they follow from the other statements. */
async function withKind(stated: StatedTree, object: JsonObject, table: RowTable): Promise<StatedTree> {
  const { depth, ...others } = stated;
  if (stated.kind !== undefined || stated.fault !== undefined) return stated;
  if (stated.zeroValue !== undefined) return { ...stated, kind: 'fixed' };
  if (depth === undefined) return stated;
  if (depth === 0) return { ...others, kind: 'lean' };
  const { id, members, fingerprint } = object;
  const groupId = Array.isArray(members) ? numberIn(textOf(id)) : undefined;
  let known = stated;
  if (groupId !== undefined && depth >= SEMAPHORE_3_DEPTH_MIN) {
    const { keccak_256: keccak } = await import('@noble/hashes/sha3');
    const groupZeroValue = fromBytesBE(keccak(toBytesBE(groupId))) >> 8n;
    // Bandada's groups are those of Semaphore 3.
    if (fingerprint) return { ...stated, kind: 'fixed', zeroValue: groupZeroValue };
    known = { ...stated, groupZeroValue };
  }
  // A lean tree has a depth too. The root decides between the kinds. Without a root, a lean tree must have this depth.
  if (stated.root !== undefined) return known;
  let size = 0;
  for await (const rows of table.batches()) size += rows.length;
  return Math.ceil(Math.log2(size)) === depth ? known : { ...known, kind: 'fixed' };
}

/** Whether an array lists the nodes of a binary tree by level, from the leaves to the root. */
function isTree(levels: unknown[]): levels is unknown[][] {
  if (levels.length > MERKLE_DEPTH_MAX + 1 || !levels.every(Array.isArray)) return false;
  const size = levels[0]?.length ?? Number.NaN;
  const widthAt = (height: number): number => Math.ceil(size / 2 ** height);
  return size === 0 || (widthAt(levels.length - 1) === 1 && levels.every(({ length }, i) => length === widthAt(i)));
}

function describeLevels(levels: readonly unknown[][]): StatedTree {
  const depth = levels.length - 1;
  const top = elementIn(textOf(levels[depth]?.[0]), 'root');
  // A lean tree copies a node that has no sibling to the next level. A full tree has the same root in both kinds.
  const height = levels.slice(0, -1).findIndex(({ length }) => length % 2 === 1 || length === 0);
  if (height < 0) return top;
  const isLean = levels[height]?.at(-1) === levels[height + 1]?.at(-1);
  return isLean && top.root !== undefined ? { kind: 'lean', ...top } : { kind: 'fixed', depth, ...top };
}
