/** Applies the same changes to the paged tree functions, a `MerkleTree` and the reference libraries. */
import assert from 'node:assert/strict';
import { packElements, R } from '../../../src/common/index.ts';
import {
  appendLeaves,
  depthOf,
  emptyTree,
  MerkleTree,
  type PageReader,
  readLeaves,
  readPaths,
  type TreeChange,
  type TreeHasher,
  type TreeShape,
  updateLeaves,
  zeroValueOf,
} from '../../../src/prover/internal.ts';
import { ReferenceTree } from '../../support/reference-trees.ts';
import { SeededRandom } from '../../support/seeded-random.ts';

/**
 * Returns a page reader for one operation. The reader throws on a second call, a duplicate page ID or a missing page.
 */
export function readerOf({ pages }: Pick<TreeChange, 'pages'>): PageReader {
  let calls = 0;
  return async (ids) => {
    assert.equal(++calls, 1);
    assert.equal(new Set(ids).size, ids.length);
    return new Map(ids.map((id) => [id, pages.get(id) ?? assert.fail(`page ${id} does not exist`)]));
  };
}

/**
 * Grows a tree to each of `sizes`, with up to `updatesMax` random updates and removals after each append. Compares
 * every version with the reference when the version is current, and again after the last change.
 */
export async function checkHistory(
  hasher: TreeHasher,
  shape: TreeShape,
  sizes: readonly number[],
  { seed = 1, updatesMax = 4 } = {},
): Promise<void> {
  const random = new SeededRandom(seed);
  const someLeaf = (): bigint => [zeroValueOf(shape), 0n, R - 1n][random.below(8)] ?? random.bigintBelow(R);
  const someIndex = (size: number): number => [0, size - 1][random.below(6)] ?? random.below(size);
  const reference = await ReferenceTree.create(shape);
  const tree = await MerkleTree.build({ ...shape, leaves: [], hasher });
  const history: [TreeChange, ReferenceTree][] = [];
  let current: TreeChange = { state: await emptyTree(shape, hasher), pages: new Map() };

  async function compare(version: TreeChange, expected: ReferenceTree, inMemory?: MerkleTree): Promise<void> {
    const { state } = version;
    const summary = [expected.size, expected.depth, expected.root];
    assert.deepEqual([state.size, depthOf(state), state.root], summary);
    const edges = [0, ...sizes].flatMap((size) => [size - 1, size, random.below(state.size + 1)]);
    const indices = edges.filter((index) => index >= 0 && index < state.size);
    const paths = indices.map((index) => expected.path(index));
    assert.deepEqual(await readPaths(state, indices, readerOf(version), hasher), paths);
    const from = random.below(state.size + 1);
    const to = from + random.below(state.size - from + 1);
    assert.deepEqual(
      await readLeaves(state, from, to, readerOf(version)),
      packElements(expected.leaves.slice(from, to)),
    );
    if (inMemory === undefined) return;
    assert.deepEqual([inMemory.leafCount, inMemory.depth, inMemory.root], summary);
    for (const path of paths) {
      assert.deepEqual(inMemory.path(path.leafIndex), path);
      // Most siblings are inner nodes, which the search must not mistake for leaves.
      for (const node of [path.leaf, path.siblings[1] ?? 1n])
        assert.equal(inMemory.indexOf(node), expected.leaves.indexOf(node));
    }
  }
  async function commit({ state, pages }: TreeChange): Promise<void> {
    current = { state, pages: new Map([...current.pages, ...pages]) };
    history.push([current, reference.snapshot()]);
    await compare(current, reference, tree);
  }

  await commit(current);
  for (const size of sizes) {
    const leaves = Array.from({ length: size - reference.size }, someLeaf);
    reference.append(leaves);
    await tree.append(leaves);
    await commit(await appendLeaves(current.state, packElements(leaves), readerOf(current), hasher));

    const length = updatesMax - random.below(Math.min(updatesMax + 1, 5));
    const updates = Array.from({ length }, () => ({ leafIndex: someIndex(size), leaf: someLeaf() }));
    await tree.update(updates);
    const change = await updateLeaves(current.state, updates, readerOf(current), hasher);
    reference.update(updates);
    await commit(change);
  }
  for (const [version, expected] of history) await compare(version, expected);
}
