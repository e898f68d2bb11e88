import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { EntryFile, SparseMerkleTree } from '../../src/prover/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** The root of 2 -> 20 and 3 -> 30 in circomlibjs and js-merkletree. */
const ROOT = 11606692050559608095702647258508531758259986718515225490151807408482732812453n;
const PAIR = [
  { key: 2n, value: 20n },
  { key: 3n, value: 30n },
];
/** Entries for two steps. */
const MANY = Array.from({ length: 2 ** 13 + 100 }, (_, i) => ({ key: BigInt(i + 4), value: 1n }));

describe('SparseMerkleTree', () => {
  it('builds from a file, and runs changes and reads in call order', async () => {
    const path = join(temporaryDirectory('sparse'), 'entries.csv');
    writeFileSync(path, 'id,amount\n3,30\n6,60\n2,7\n');
    const entries = new EntryFile(path, { keyColumn: 'id', valueColumn: 'amount' });
    const tree = await SparseMerkleTree.build({ entries, depth: 4 });
    const [present, , , absent, input] = await Promise.all([
      tree.lookup('0x6'),
      tree.delete([6n, 6n, 9n]),
      tree.set([{ key: '2', value: '20' }]),
      tree.lookup(6n),
      tree.circuitInput(3n, 5n),
    ]);
    assert.deepEqual([present.exists, present.value, absent.exists, absent.oldKey], [true, 60n, false, 2n]);
    assert.deepEqual([input.key, input.value, input.externalHash].map(String), ['3', '30', '5']);
    assert.deepEqual([tree.root, tree.size, tree.depth, await tree.entries()], [ROOT, 2, 4, PAIR]);
    await assert.rejects(tree.delete('23' as never), { code: 'invalid_entry' });
    await tree.delete([2n, 3n]);
    assert.deepEqual([tree.root, await tree.entries()], [0n, []]);
  });

  it('applies a large change in steps on threads, and keeps nothing of one that fails or is cancelled', async () => {
    const tree = await SparseMerkleTree.build({ entries: PAIR, threads: 1 });
    const last = { key: 2n ** 20n - 1n, value: 1n };
    await tree.set([last]);
    const { root } = tree;
    const stop = new AbortController();
    await assert.rejects(tree.set(MANY, { signal: stop.signal, onProgress: () => stop.abort() }), {
      code: 'cancelled',
    });
    await assert.rejects(tree.set([{ key: last.key + 2n ** 63n }, ...MANY]), {
      code: 'key_collision',
      message: /^the key of entries\[0\] and/,
    });
    assert.deepEqual([tree.root, await tree.entries()], [root, [...PAIR, last]]);
    const hashed: number[] = [];
    await tree.set(MANY, { onProgress: ({ entriesHashed }) => hashed.push(entriesHashed) });
    assert.deepEqual([hashed, tree.size], [[2 ** 13, MANY.length], MANY.length + 3]);
    await tree.delete([...MANY, last].map(({ key }) => key));
    assert.equal(tree.root, ROOT);
  });
});
