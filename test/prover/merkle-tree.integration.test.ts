import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { R } from '../../src/common/index.ts';
import { LeafFile, type LeafFileOptions, MerkleTree, TREE_LEAVES_MAX, treeShape } from '../../src/prover/internal.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const random = new SeededRandom(5);
const someLeaves = (count: number): bigint[] => Array.from({ length: count }, () => random.bigintBelow(R - 1n) + 1n);
const directory = temporaryDirectory('tree');
const file = (name: string, content: string | Uint8Array): string => {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
};
/** A leaf count that fills two of the tree's 4,096-leaf blocks and part of a third. */
const MANY = 2 * 4096 + 5;

/** Checks the leaf count, and compares up to 40 paths with the paths from the reference libraries. */
async function assertSame(tree: MerkleTree, leaves: readonly bigint[], depth: number): Promise<void> {
  const reference = await ReferenceTree.create(treeShape({ depth }), leaves);
  assert.equal(tree.leafCount, leaves.length);
  for (let index = leaves.length - 1; index >= 0; index -= Math.ceil(leaves.length / 40)) {
    assert.equal(tree.leaf(index), leaves[index]);
    assert.deepEqual(tree.path(index), reference.path(index));
  }
}

describe('MerkleTree.build', () => {
  it('MerkleTree.build gives the same tree for arrays, iterables and async iterables, with or without threads', async () => {
    const leaves = someLeaves(MANY);
    async function* later(): AsyncGenerator<bigint> {
      for (const [i, leaf] of leaves.entries()) {
        if (i % 1000 === 0) await turn();
        yield leaf;
      }
    }
    for (const [given, threads] of [
      [leaves, 0],
      [leaves, 2],
      [new Set(leaves), 1],
      [later(), 0],
      [later(), 2],
      [leaves.map((leaf, i) => (i % 2 === 0 ? leaf.toString() : `0x${leaf.toString(16)}`)), 2],
    ] as const) {
      const tree = await MerkleTree.build({ depth: 20, leaves: given, threads });
      await assertSame(tree, leaves, 20);
    }
  });

  it('MerkleTree.build rejects an invalid kind, an invalid zeroValue, and the options depth and zeroValue for a lean tree', async () => {
    for (const [options, field] of [
      [{ kind: 'sparse' as 'lean' }, 'kind'],
      [{ zeroValue: R }, 'zero_value'],
      [{ kind: 'lean', zeroValue: 7n }, 'zero_value'],
      [{ kind: 'lean', depth: 8 }, 'depth'],
    ] as const) {
      await assert.rejects(MerkleTree.build({ leaves: [], ...options }), { field });
    }
  });

  it('circuitInput rejects lean trees and trees whose zero value is not 0', async () => {
    for (const options of [{ kind: 'lean' }, { zeroValue: 7n }] as const) {
      const tree = await MerkleTree.build({ leaves: [1n, 2n], ...options });
      assert.throws(() => tree.circuitInput(0), isCodedError('invalid_request', /built-in Merkle circuits/));
    }
  });

  it('MerkleTree rejects out-of-range leaf indices', async () => {
    const tree = await MerkleTree.build({ depth: 32, leaves: [1n, 2n, 3n], threads: 0 });
    for (const index of [3, -1, 0.5, 2 ** 32]) {
      assert.throws(() => tree.path(index), isCodedError('invalid_leaf_index', /0 to 2/));
      assert.throws(() => tree.leaf(index), isCodedError('invalid_leaf_index'));
    }
  });

  it('MerkleTree.build defaults to the smallest standard depth that holds all the leaves', async () => {
    assert.equal((await MerkleTree.build({ leaves: [1n], threads: 0 })).depth, 8);
    assert.equal((await MerkleTree.build({ leaves: someLeaves(257), threads: 0 })).depth, 16);
  });

  it('MerkleTree.build rejects an invalid leaf and names its index, and rejects invalid leaf counts and options', async () => {
    const build = (leaves: unknown, depth = 4): Promise<MerkleTree> =>
      MerkleTree.build({ depth, leaves: leaves as bigint[], threads: 0 });
    await assert.rejects(build([1n, 2n, R]), isCodedError('invalid_leaf', /leaves\[2\]/));
    await assert.rejects(build(['1', '07']), isCodedError('invalid_leaf', /leaves\[1\] is not a field element/));
    await assert.rejects(build([1n, -1n]), isCodedError('invalid_leaf', /leaves\[1\]/));
    await assert.rejects(build([1n, 7]), isCodedError('invalid_leaf', /leaves\[1\] .*type number/));
    await assert.rejects(build(7), isCodedError('invalid_leaves'));
    await assert.rejects(build('123'), isCodedError('invalid_leaves'));
    await assert.rejects(build(someLeaves(17)), isCodedError('invalid_depth', /holds at most 16 leaves/));
    await assert.rejects(build(new Set(someLeaves(17))), isCodedError('invalid_depth', /holds at most 16 leaves/));
    await assert.rejects(build([1n], 33), isCodedError('invalid_depth'));
    await assert.rejects(build(new Array(TREE_LEAVES_MAX + 1), 32), isCodedError('invalid_leaves', /16777216/));
    await assert.rejects(
      MerkleTree.build({ leaves: [1n], threads: 257 }),
      isCodedError('config_invalid', /threads is 257/),
    );
  });
});

describe('MerkleTree changes', () => {
  it('remove sets a leaf to the zero value of the tree and keeps the leaf count', async () => {
    const tree = await MerkleTree.build({ leaves: [11n, 22n, 33n], zeroValue: 7n });
    await tree.remove(1);
    assert.deepEqual([tree.leafCount, tree.indexOf('22'), tree.indexOf('33')], [3, -1, 2]);
    assert.equal(tree.root, (await ReferenceTree.create(tree.shape, [11n, 7n, 33n])).root);
  });

  it('MerkleTree applies concurrent changes asynchronously, in call order', async () => {
    const leaves = someLeaves(40);
    const tree = await MerkleTree.build({ depth: 8, leaves: leaves.slice(0, 10), threads: 0 });
    const { root } = tree;
    const changes = Promise.all([
      tree.append(leaves.slice(10, 20)),
      tree.update(15, '0x9'),
      tree.append(leaves.slice(20)),
    ]);
    assert.equal(tree.root, root);
    await changes;
    await assertSame(tree, leaves.with(15, 9n), 8);
  });

  it('an append that is invalid, too large, empty or aborted leaves the tree unchanged', async () => {
    const leaves = someLeaves(4100);
    const tree = await MerkleTree.build({ depth: 13, leaves, threads: 0 });
    const { root } = tree;
    const stop = new AbortController();
    function* stopping(): Generator<bigint> {
      for (let i = 0n; i < 4092n; i++) {
        if (i === 4091n) stop.abort();
        yield 5n + i;
      }
    }
    await assert.rejects(tree.append([...someLeaves(3), R]), isCodedError('invalid_leaf', /leaves\[3\]/));
    await assert.rejects(tree.append(someLeaves(4093)), isCodedError('invalid_depth'));
    await assert.rejects(tree.append(new Set(someLeaves(4093))), isCodedError('invalid_depth'));
    await assert.rejects(tree.append(stopping(), { threads: 0, signal: stop.signal }), isCodedError('cancelled'));
    await tree.append([]);
    // Make an append fail on its last leaf, after a whole block of leaves has been submitted for hashing.
    const wide = await MerkleTree.build({ depth: 14, leaves: [...leaves, 1n, 2n, 3n], threads: 0 });
    const before = wide.path(4096);
    for (const threads of [0, 1]) {
      const wrong = wide.append([...someLeaves(9000), R], { threads });
      await assert.rejects(wrong, isCodedError('invalid_leaf', /leaves\[9000\]/));
      assert.deepEqual(wide.path(4096), before);
    }
    assert.equal(tree.root, root);
    await assertSame(tree, leaves, 13);
    await tree.append([9n]);
    await assertSame(tree, [...leaves, 9n], 13);
  });
});

describe('MerkleTree cancellation, threads and progress', () => {
  it('MerkleTree.build can be aborted before it starts, or while it reads an endless or stalled source of leaves', async () => {
    const build = async (leaves: Parameters<typeof MerkleTree.build>[0]['leaves'], threads: number): Promise<void> => {
      const stop = new AbortController();
      const building = MerkleTree.build({
        depth: 20,
        leaves,
        threads,
        signal: stop.signal,
        onProgress: ({ leavesRead }) => {
          if (leavesRead < 8192) return;
          stop.abort();
        },
      });
      await assert.rejects(building, isCodedError('cancelled'));
      assert.ok(stop.signal.aborted);
    };
    function* endless(): Generator<bigint> {
      for (let leaf = 1n; ; leaf++) yield leaf;
    }
    async function* hanging(): AsyncGenerator<bigint> {
      yield* countUpTo(9000);
      await new Promise(() => {});
    }
    function* countUpTo(count: number): Generator<bigint> {
      for (let i = 1; i <= count; i++) yield BigInt(i);
    }
    await build(endless(), 0);
    await build(endless(), 2);
    await build(hanging(), 2);
    await assert.rejects(MerkleTree.build({ leaves: [1n], signal: AbortSignal.abort() }), isCodedError('cancelled'));
  });

  it('MerkleTree starts at most one thread for each complete 4,096-leaf block to hash', async () => {
    let started = 0;
    const count = (): void => {
      started += 1;
    };
    process.on('worker', count);
    try {
      const tree = await MerkleTree.build({ depth: 14, leaves: someLeaves(100), threads: 8 });
      await turn();
      assert.equal(started, 0);
      await tree.append(someLeaves(2 * 4096));
      assert.equal(started, 1);
    } finally {
      process.off('worker', count);
    }
  });

  it('MerkleTree.build reports monotonic progress up to the total leaf count', async () => {
    const seen: number[] = [];
    const leaves = someLeaves(MANY);
    let last: unknown;
    await MerkleTree.build({
      leaves,
      threads: 1,
      onProgress: (progress) => {
        seen.push(progress.leavesHashed);
        last = progress;
      },
    });
    assert.deepEqual(
      seen,
      [...seen].sort((a, b) => a - b),
    );
    assert.ok(seen.length >= 4);
    assert.deepEqual(last, { leavesRead: MANY, leavesHashed: MANY, leavesTotal: MANY });
  });
});

describe('LeafFile', () => {
  const rootOf = async (path: string): Promise<bigint> =>
    (await MerkleTree.build({ depth: 14, leaves: new LeafFile(path, { name: 'the file' }), threads: 0 })).root;

  it('LeafFile reads large files that contain either one leaf per line or a JSON array', async () => {
    const leaves = someLeaves(MANY);
    const expected = (await MerkleTree.build({ depth: 14, leaves, threads: 0 })).root;
    const texts = leaves.map((leaf, i) => (i % 3 === 0 ? `0x${leaf.toString(16).toUpperCase()}` : leaf.toString()));
    assert.equal(await rootOf(file('lines.txt', `\n# a comment\n\n ${texts.join('\r\n')}`)), expected);
    assert.equal(await rootOf(file('lines-end.txt', `${texts.join('\n\n')}\n`)), expected);
    assert.equal(await rootOf(file('array.json', JSON.stringify(texts))), expected);
    assert.equal(await rootOf(file('pretty.json', `\n ${JSON.stringify(texts, null, 2)}\n`)), expected);
  });

  const read = async (name: string, content: string | Uint8Array, options: LeafFileOptions = {}): Promise<bigint[]> => {
    const leaves: bigint[] = [];
    for await (const batch of (await new LeafFile(file(name, content), options).open()).batches())
      leaves.push(...batch);
    return leaves;
  };

  it('LeafFile accepts a file without leaves', async () => {
    for (const content of ['', '# nothing\n', '\ufeff[]']) assert.deepEqual(await read('empty', content), []);
    assert.deepEqual(await read('empty.csv', 'leaf\n'), []);
  });

  it('LeafFile selects a CSV column by header name or by number', async () => {
    const csv = '\ufeffid,name,leaf\r\n1,"Doe,\nJane",0x1f\r\n\r\n2,Roe, "0"\n';
    assert.deepEqual(await read('a', csv, { column: 'id' }), [1n, 2n]);
    for (const column of ['leaf', '3', 3]) assert.deepEqual(await read('a', csv, { column }), [31n, 0n]);
    assert.deepEqual(await read('a', 'x,5\ny,6', { column: 2 }), [5n, 6n]);
    const many = someLeaves(2100);
    assert.deepEqual(await read('a.CSV', `commitment\n${many.join('\r\n')}`), many);
  });

  it('LeafFile reports the line number of an invalid CSV row, and omits cell values from errors', async () => {
    for (const [content, column, code, message] of [
      ['a,b\n1,2\n\n3,\n', 'b', 'invalid_leaf', /f, line 4: column b is empty/],
      ['abcdef987\n2\n', 1, 'invalid_leaf', /f, line 1: /],
      ['a,b\n1,2\n987,1,2\n', 'a', 'file_invalid', /line 3 has 3 columns/],
      ['a\n987"\n', 'a', 'file_invalid', /quote in line 2/],
      ['987,2\n', 'c', 'file_invalid', /2 unnamed columns/],
      ['a,a\n', 'a', 'file_invalid', /more than once/],
      ['1,2\n', undefined, 'file_invalid', /from 1 to 2, .* select the leaves/],
      [Uint8Array.of(0xff), 1, 'invalid_leaf', /UTF-8/],
    ] as const) {
      const reading = read('a.csv', content, { column, name: 'f' });
      await assert.rejects(reading, isCodedError(code, message));
      await assert.rejects(reading, (error: Error) => !error.message.includes('987'));
    }
  });

  it('LeafFile skips format detection if the caller specifies a format', async () => {
    await assert.rejects(read('a', '1\n', { format: 'json' }), isCodedError('file_invalid', /not a valid JSON array/));
    await assert.rejects(read('a', '1\n', { format: 'lines', column: 1 }), isCodedError('usage'));
  });

  it('LeafFile propagates an exception from onRead unchanged', async () => {
    const failure = new RangeError('injected listener failure');
    const leaves = new LeafFile(file('listened', '1\n2\n'), {
      onRead: () => {
        throw failure;
      },
    });
    await assert.rejects(MerkleTree.build({ leaves, threads: 0 }), (thrown) => thrown === failure);
  });

  it('LeafFile reports syntax errors, and identifies an invalid leaf by index and, if the file has one leaf per line, by line number', async () => {
    const wrong = (content: string, code: string, text: RegExp, field = 'leaves'): Promise<void> =>
      assert.rejects(rootOf(file('wrong', content)), (error: { code: string; message: string; field: string }) => {
        assert.deepEqual([error.code, error.field], [code, field], error.message);
        assert.match(error.message, text);
        return true;
      });
    await wrong('1\n# no\n\n-1\n', 'invalid_leaf', /the file, line 4: the value is not a field element/, 'leaves[1]');
    await wrong('1\n2\n0x\n', 'invalid_leaf', /the file, line 3: the value is not a field element/, 'leaves[2]');
    await wrong(`1\n${R}`, 'invalid_leaf', /the file, line 2: the value is not below r/, 'leaves[1]');
    await wrong('["1", 2, "x"]', 'invalid_leaf', /the file, element 2: the value is text/, 'leaves[2]');
    for (const content of ['["1" "2"]', '["1", "2"', '["1", "2']) await wrong(content, 'file_invalid', /syntax error/);
  });

  it('LeafFile rejects a missing file, a directory and invalid UTF-8', async () => {
    await assert.rejects(rootOf(join(directory, 'none')), isCodedError('file_not_found'));
    await assert.rejects(rootOf(directory), isCodedError('file_invalid', /regular/));
    await assert.rejects(rootOf(file('bytes', Uint8Array.of(0x31, 0xff, 0xfe))), isCodedError('invalid_leaf', /UTF-8/));
  });
});
