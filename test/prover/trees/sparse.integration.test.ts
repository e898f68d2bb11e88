import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { R, ZkraftError } from '../../../src/common/index.ts';
import {
  changeEntries,
  type EntryChanges,
  emptyTree,
  lookupKeys,
  type PageReader,
  readEntries,
  type TreeChange,
  TreeHasher,
  treeShape,
} from '../../../src/prover/internal.ts';
import { fc } from '../../support/fast-check.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { SparseOracle } from '../../support/sparse-oracles.ts';

const hasher = await TreeHasher.create({ threads: 2 });
after(() => hasher.close());

/** A version with all its pages. */
type Version = TreeChange;

const empty = async (depth: number): Promise<Version> => ({
  state: await emptyTree(treeShape({ kind: 'sparse', depth }), hasher),
  pages: new Map(),
});

/** Returns a reader that records the IDs of each call in `calls`. */
const readerOf =
  ({ pages }: Version, calls: (readonly number[])[] = []): PageReader =>
  async (ids) => {
    calls.push(ids);
    return new Map(ids.map((id) => [id, pages.get(id) ?? assert.fail(`page ${id} does not exist`)]));
  };

async function change(version: Version, changes: Partial<EntryChanges>, using = hasher) {
  const result = await changeEntries(version.state, { set: [], delete: [], ...changes }, readerOf(version), using);
  const pages = new Map([...new Map([...version.pages, ...result.pages])].filter(([, page]) => page.length > 0));
  return { state: result.state, pages, written: result.pages };
}

const ones = (keys: readonly bigint[]) => ({ set: keys.map((key) => ({ key, value: 1n })) });
const bytesOf = (pages: Version['pages']): number => [...pages.values()].reduce((sum, page) => sum + page.length, 0);
const randomKeys = (count: number, seed = 1): bigint[] => {
  const random = new SeededRandom(seed);
  return Array.from({ length: count }, () => random.bigintBelow(R));
};

/** Returns all entries, and checks that the version has no page that they do not need. */
async function entriesOf(version: Version) {
  const calls: number[][] = [];
  const entries = await readEntries(version.state, 0, version.state.size, readerOf(version, calls));
  assert.deepEqual(calls.flat().sort(), [...version.pages.keys()].sort());
  return entries;
}

async function compare(version: Version, oracle: SparseOracle, keys: readonly bigint[]): Promise<void> {
  assert.deepEqual([version.state.root, version.state.size], [oracle.root, oracle.size]);
  assert.deepEqual(await entriesOf(version), oracle.entries);
  const paths = await lookupKeys(version.state, keys, readerOf(version), hasher);
  for (const [i, key] of keys.entries()) assert.deepEqual(paths[i], await oracle.path(key));
}

/** Returns a hasher that records each input. */
function recordingHasher(inputs: string[]): TreeHasher {
  const hashWords: TreeHasher['hashWords'] = (words, arity) => {
    for (let at = 0; at < words.length; at += 32 * arity) {
      inputs.push(Buffer.from(words.subarray(at, at + 32 * arity)).toString('base64'));
    }
    return hasher.hashWords(words, arity);
  };
  return { hashWords } as TreeHasher;
}

const rejectsWith = (work: Promise<unknown>, code: string, field: string | undefined, message: RegExp) =>
  assert.rejects(work, (error: ZkraftError) => {
    assert.deepEqual([error.code, error.field], [code, field]);
    assert.match(error.message, message);
    return true;
  });

describe('sparse trees', () => {
  it('has the published root for the entries 2 -> 20 and 3 -> 30', async () => {
    const set = [2n, 3n].map((key) => ({ key, value: 10n * key }));
    const { state } = await change(await empty(4), { set });
    assert.equal(state.root, 11606692050559608095702647258508531758259986718515225490151807408482732812453n);
  });

  it('has the roots and paths of js-merkletree and circomlibjs after any changes of any earlier version', async () => {
    // Few distinct bits, far apart, give long runs of implied nodes that later keys split and deletions join.
    const key = fc
      .subarray([0, 1, 2, 7, 8, 9, 15, 18])
      .map((bits) => bits.reduce((sum, bit) => sum + 2n ** BigInt(bit), 0n));
    const edit = fc.record({ key, value: fc.constantFrom(0n, 1n, R - 1n, undefined, undefined) });
    const step = fc.record({
      back: fc.constantFrom(0, 0, 0, 1, 3),
      edits: fc.uniqueArray(edit, { selector: (own) => own.key, maxLength: 8 }),
    });
    const steps = fc.array(step, { minLength: 1, maxLength: 8 });
    await fc.assert(
      fc.asyncProperty(steps, fc.array(key, { maxLength: 4 }), async (history, probes) => {
        const versions: [Version, SparseOracle][] = [[await empty(20), await SparseOracle.empty(20)]];
        for (const { back, edits } of history) {
          const [version, oracle] = versions[Math.max(0, versions.length - 1 - back)] as [Version, SparseOracle];
          // Also delete an entry that is certain to exist.
          const present = oracle.entries.slice(0, back).map((entry) => ({ key: entry.key, value: undefined }));
          const all = [...new Map([...edits, ...present].map((own) => [own.key, own.value]))];
          const changes = {
            set: all.flatMap(([key, value]) => (value === undefined ? [] : { key, value })),
            delete: all.flatMap(([key, value]) => (value === undefined ? key : [])),
          };
          versions.push([await change(version, changes), await oracle.change(changes)]);
        }
        const keys = [
          0n,
          R - 1n,
          ...probes,
          ...history.flatMap(({ edits }) => edits.slice(0, 2).map((own) => own.key)),
        ];
        for (const [version, oracle] of versions) await compare(version, oracle, keys);
      }),
      { numRuns: scaled(15, 300) },
    );
  });

  it('agrees with both libraries while a tree of several pages grows and shrinks to nothing', async () => {
    const keys = randomKeys(scaled(200, 3_000), SEED);
    const part = (i: number) => keys.filter((_, at) => at % 4 === i);
    let [version, oracle]: [Version, SparseOracle] = [await empty(64), await SparseOracle.empty(64)];
    const history = [
      ones([...part(0), ...part(1)]),
      { ...ones([...part(2), ...part(3)]), delete: part(0) },
      { set: part(1).map((key) => ({ key, value: key })), delete: part(2) },
      { delete: keys.slice(2) },
      { delete: keys },
    ];
    for (const changes of history) {
      [version, oracle] = [await change(version, changes), await oracle.change(changes)];
      await compare(version, oracle, keys.slice(0, 150));
    }
    assert.deepEqual([version.state.root, version.pages.size], [0n, 0]);
  });

  it('reaches the same root by many small changes as by one, and loses no page', async () => {
    const random = new SeededRandom(SEED + 1);
    // Groups of keys share a long prefix, so that pages hang from implied nodes.
    const pool = randomKeys(3_000).map((key, i) => (i % 3 ? key : ((key >> 60n) << 40n) + BigInt(i % 7) * 2n ** 20n));
    const values = new Map<bigint, bigint>();
    let version: Version = await empty(100);
    for (let round = 0; round < 60; round++) {
      const prefix = BigInt(random.below(8));
      const keys = pool.filter((key) => (round % 2 ? (key >> 20n) % 8n === prefix : random.below(20) === 0));
      const isDeleted = keys.map(() => random.below(10) < (round % 5 === 4 ? 10 : 2));
      const changes = {
        set: keys.filter((_, i) => !isDeleted[i]).map((key) => ({ key, value: BigInt(random.below(2)) })),
        delete: keys.filter((_, i) => isDeleted[i]),
      };
      for (const { key, value } of changes.set) values.set(key, value);
      for (const key of changes.delete) values.delete(key);
      version = await change(version, changes);
      assert.deepEqual(new Map((await entriesOf(version)).map(({ key, value }) => [key, value])), values);
      if (round % 10 !== 9) continue;
      const whole = await change(await empty(100), { set: [...values].map(([key, value]) => ({ key, value })) });
      assert.deepEqual(version.state, whole.state);
      const lookUp = (tree: Version) => lookupKeys(tree.state, pool.slice(0, 300), readerOf(tree), hasher);
      assert.deepEqual(await lookUp(version), await lookUp(whole));
    }
    const all = await entriesOf(version);
    for (const [from, to] of [
      [0, 0],
      [0, 1],
      [31, 700],
      [all.length - 1, all.length],
    ] as const) {
      assert.deepEqual(await readEntries(version.state, from, to, readerOf(version)), all.slice(from, to));
    }
  });

  it('holds the two deepest entries of the deepest tree', async () => {
    const changes = ones([0n, 2n ** 252n]);
    const oracle = await (await SparseOracle.empty(254)).change(changes);
    await compare(await change(await empty(254), changes), oracle, [0n, 2n ** 252n, 2n ** 253n, 2n ** 251n, 1n]);
  });

  it('hashes no node twice in a change, and nothing for entries that stay the same', async () => {
    const keys = randomKeys(3_000);
    const before = await change(await empty(64), ones(keys.slice(0, 1_500)));
    const inputs: string[] = [];
    const changes = { ...ones(keys.slice(1_000)), delete: keys.slice(0, 500) };
    const version = await change(before, changes, recordingHasher(inputs));
    assert.equal(new Set(inputs).size, inputs.length);
    assert.equal(
      inputs.filter((input) => input.length === 128).length,
      1_500,
      'one hash of three inputs per new entry',
    );

    inputs.length = 0;
    const again = await change(version, changes, recordingHasher(inputs));
    assert.deepEqual([again.state, again.written.size, inputs.length], [version.state, 0, 0]);
  });

  it('reads and rewrites three pages for one key among 10,000', async () => {
    const keys = randomKeys(10_000);
    const version = await change(await empty(64), ones(keys));
    const calls: number[][] = [];
    await lookupKeys(version.state, keys.slice(0, 1), readerOf(version, calls), hasher);
    assert.deepEqual(
      calls.map((ids) => ids.length),
      [1, 1, 1],
    );
    assert.equal((await change(version, { set: [{ key: keys[0] as bigint, value: 2n }] })).written.size, 3);
    assert.ok(bytesOf(version.pages) < 145 * keys.length);
  });

  it('stores keys with long common prefixes in at most 172 bytes each, on paths of few pages', async () => {
    const pairs = randomKeys(40).flatMap((key) => [key >> 4n, (key >> 4n) + 2n ** 252n]);
    const comb = Array.from({ length: 253 }, (_, bit) => 2n ** BigInt(bit));
    for (const keys of [pairs, comb]) {
      const version = await change(await empty(254), ones(keys));
      assert.ok(bytesOf(version.pages) <= 172 * keys.length);
      const calls: number[][] = [];
      await lookupKeys(version.state, keys.slice(-128), readerOf(version, calls), hasher);
      assert.ok(calls.length <= 9);
    }
  });

  it('holds 2^22 entries and no more', async () => {
    // The even and the odd keys have one page each. Page 0 then claims more even keys, and no change reads their page.
    const small = await change(await empty(30), ones(Array.from({ length: 64 }, (_, key) => BigInt(key))));
    const size = 2 ** 22 - 1;
    const first = Buffer.from(small.pages.get(0) as Uint8Array);
    first.writeUInt32LE(size, 37);
    first.writeUInt32LE(size - 32, 81);
    const almost = { state: { ...small.state, size }, pages: new Map([...small.pages, [0, first]]) };
    const full = await change(almost, ones([65n]));
    await rejectsWith(change(full, ones([67n])), 'tree_full', 'set', /4194304/);
    assert.equal((await change(full, { ...ones([67n]), delete: [1n] })).state.size, 2 ** 22);
  });

  it('rejects keys that the depth cannot separate, unless the change deletes one of them', async () => {
    const version = await change(await empty(5), ones([3n, 11n]));
    await rejectsWith(
      change(version, ones([4n, 19n])),
      'key_collision',
      'set[1].key',
      /a key in the tree .* low 4 bits/,
    );
    await rejectsWith(change(version, ones([4n, 5n, 20n])), 'key_collision', 'set[2].key', /and set\[0\]\.key/);
    const oracle = await (await SparseOracle.empty(5)).change(ones([3n, 11n]));
    await assert.rejects(oracle.change(ones([19n])));
    const swap = { ...ones([19n]), delete: [3n] };
    await compare(await change(version, swap), await oracle.change(swap), [3n, 19n]);
  });

  it('rejects a key that a change names twice, whether or not the tree has it', async () => {
    for (const version of [await empty(8), await change(await empty(8), ones([7n, 9n]))]) {
      const twice = /is the same key as/;
      await rejectsWith(change(version, ones([7n, 1n, 7n])), 'invalid_entry', 'set[2].key', twice);
      await rejectsWith(change(version, { ...ones([7n]), delete: [1n, 7n] }), 'invalid_entry', 'delete[1]', twice);
      await rejectsWith(change(version, { delete: [7n, 7n] }), 'invalid_entry', 'delete[1]', twice);
    }
  });

  it('rejects keys and values that are not field elements', async () => {
    const version = await empty(8);
    await rejectsWith(change(version, ones([1n, R])), 'invalid_entry', 'set[1].key', /below r/);
    await rejectsWith(change(version, { set: [{ key: 1n, value: -1n }] }), 'invalid_entry', 'set[0].value', /below r/);
    await rejectsWith(change(version, { ...ones([1n]), delete: [R] }), 'invalid_entry', 'delete[0]', /below r/);
    await rejectsWith(lookupKeys(version.state, [R], readerOf(version), hasher), 'invalid_entry', 'key', /below r/);
  });

  it('reports a missing page, or one from another place in the tree, as corrupt', async () => {
    const version = await change(await empty(64), ones(randomKeys(100)));
    const other = (await change(await empty(64), ones(randomKeys(5)))).pages.get(0)?.subarray(4) as Uint8Array;
    for (const page of [new Uint8Array(), Buffer.concat([other, other])]) {
      const damaged = { ...version, pages: new Map([...version.pages, [1, page]]) };
      await assert.rejects(entriesOf(damaged), (error) => ZkraftError.from(error).code === 'data_corrupt');
    }
  });
});
