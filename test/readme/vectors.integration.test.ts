/** Compares the test vectors in the guide to trees with circomlibjs, the tree libraries and zkraft. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { hashLeaf, MerkleTree, SparseMerkleTree } from '../../src/prover/index.ts';
import { oraclePoseidon } from '../support/merkle-circuits.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { SparseOracle } from '../support/sparse-oracles.ts';

const read = (path: string): string => readFileSync(join(PACKAGE_ROOT, path), 'utf8');
const guide = read('docs/guides/trees.md');

/** Returns the cells of the table that has this header. */
function table(header: string): string[][] {
  const text = guide.split(`| ${header} |\n`)[1]?.split('\n\n')[0] ?? assert.fail(header);
  const [, ...lines] = text.trimEnd().split('\n');
  return lines.map((line) => line.slice(2, -2).split(' | '));
}

/** Returns the numbers in a cell's first code span. */
const numbers = (cell = '') => cell.split('`')[1]?.split(/[,:] /).map(BigInt) ?? [];
const rows = table('Row | Leaf').map(([values, leaf]) => ({ values: numbers(values), leaf: numbers(leaf)[0] ?? 0n }));

it('the parameters are those of circomlibjs', async () => {
  const parameter = (name: string) => numbers(table('Parameter | Value').find(([key]) => key?.startsWith(name))?.[1]);
  const { C } = JSON.parse(read('node_modules/circomlibjs/src/poseidon_constants.json'));
  assert.deepEqual(
    parameter('Partial').map((rounds) => Number(rounds) + Number(parameter('Full'))),
    C.map((constants: string[], i: number) => constants.length / (i + 2)),
  );
  const poseidon = await oraclePoseidon();
  assert.equal(poseidon(...parameter('Order')), poseidon(0n));
});

it('each row has the given leaf', async () => {
  const poseidon = await oraclePoseidon();
  for (const { values, leaf } of rows) assert.deepEqual([poseidon(...values), hashLeaf(values)], [leaf, leaf]);
});

for (const [title = '', contents = '', root] of table('Tree | Contents | Root')) {
  it(`the tree "${title}" has the given root`, async () => {
    const [depth = 0, zero = 0] = title.match(/\d+/g)?.map(Number) ?? [];
    const values = contents.includes('addresses') ? rows.slice(-3).map(({ leaf }) => leaf) : numbers(contents);
    const trees: { readonly root: bigint }[] = [];
    if (title.startsWith('Sparse')) {
      const entries = values.flatMap((key, i) => (i % 2 === 0 ? [{ key, value: values[i + 1] as bigint }] : []));
      trees.push(await (await SparseOracle.empty(depth)).change({ set: entries }));
      trees.push(await SparseMerkleTree.build({ depth, entries, threads: 0 }));
    } else {
      const shape =
        title === 'Lean' ? { kind: 'lean' as const } : { kind: 'fixed' as const, depth, zeroValue: BigInt(zero) };
      trees.push(await ReferenceTree.create(shape, values));
      trees.push(await MerkleTree.build({ ...shape, leaves: values, threads: 0 }));
    }
    for (const tree of trees) assert.deepEqual([tree.root], numbers(root));
  });
}
