/** Recognizes the exports of tree libraries, and what they state about their tree. */
import { ZkraftError } from '../core/errors.ts';
import { parseElement } from '../core/field.ts';
import type { OpenLeaves } from './leaf-checks.ts';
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

const LEVELS_MAX = 33;

export type LeafTable = Pick<OpenLeaves, 'exported' | 'warning'> & { readonly table: RowTable };

/** Returns the rows of a file. The rows of a tree library's export are its leaves. */
export async function readLeafTable(file: RowFile, options: RowOptions = {}): Promise<LeafTable> {
  let exported: LeafTable['exported'] = {};
  let warning: string | undefined;
  function unwrapLevels(levels: readonly unknown[][], zeros?: unknown): Unwrapped {
    exported = describeLevels(levels, zeros, file.name);
    return { description: 'the export of a tree library', values: levels[0] as unknown[] };
  }
  function unwrap(document: Readonly<Record<string, unknown>>): Unwrapped | undefined {
    const { merkleRoot, claims, _arity: arity = '2' } = document;
    const isDistributor = merkleRoot !== undefined && isRecord(claims);
    if (isDistributor || isOpenZeppelinDump(document)) {
      const origin = isDistributor
        ? "looks like the output of Uniswap's merkle-distributor"
        : 'is the dump of an OpenZeppelin tree';
      warning = `${file.name} ${origin}, which uses Keccak; a Poseidon tree of its values has another root and other proofs`;
    }
    if (arity !== '2') {
      const message = `${file.name} looks like the export of a tree that is not binary; only binary trees are supported`;
      throw new ZkraftError('file_invalid', message, { field: file.field });
    }
    // fixed-merkle-tree has `_layers` and `_zeros`. The other names are those of @zk-kit.
    const levels = document._layers ?? document._nodes ?? document.nodes;
    return isTree(levels) ? unwrapLevels(levels, document._zeros ?? document._zeroes ?? document.zeroes) : undefined;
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
  return { table, exported, warning };
}

/** Whether a value lists the nodes of a binary tree by level, from the leaves to the root. */
function isTree(levels: unknown): levels is unknown[][] {
  if (!Array.isArray(levels) || levels.length > LEVELS_MAX || !levels.every(Array.isArray)) return false;
  const size = levels[0]?.length ?? Number.NaN;
  const widthAt = (height: number): number => Math.ceil(size / 2 ** height);
  return size === 0 || (widthAt(levels.length - 1) === 1 && levels.every(({ length }, i) => length === widthAt(i)));
}

function describeLevels(levels: readonly unknown[][], zeros: unknown, name: string): OpenLeaves['exported'] {
  const depth = levels.length - 1;
  const parse = (value: unknown, what: string) =>
    value === undefined ? undefined : parseElement(numeralOf(value), `the ${what} in ${name}`, 'file_invalid');
  const root = parse(levels[depth]?.[0], 'root');
  if (Array.isArray(zeros)) return { kind: 'fixed', depth, zeroValue: parse(zeros[0], 'zero value'), root };
  // A lean tree copies a node that has no sibling to the next level. A full tree has the same root in both kinds.
  const height = levels.slice(0, -1).findIndex(({ length }) => length % 2 === 1 || length === 0);
  if (height < 0) return { root };
  const isLean = levels[height]?.at(-1) === levels[height + 1]?.at(-1);
  return isLean && root !== undefined ? { kind: 'lean', root } : { kind: 'fixed', depth, root };
}
