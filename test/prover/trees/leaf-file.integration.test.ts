import assert from 'node:assert/strict';
import { execSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { LeanIMT } from '@zk-kit/lean-imt';
import { MerkleTree as FixedMerkleTree } from 'fixed-merkle-tree';
import * as lite from 'poseidon-lite';
import { hashLeaf as clientHashLeaf } from '../../../src/client/index.ts';
import { PACKAGE_ROOT, R, RootBuilder } from '../../../src/common/index.ts';
import { EntryFile, hashLeaf, LeafFile, type LeafFileOptions, SparseMerkleTree } from '../../../src/prover/index.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { oraclePoseidon } from '../../support/merkle-circuits.ts';
import { skipWithout } from '../../support/programs.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const { poseidon2, poseidon3 } = lite;
const random = new SeededRandom(7);
const path = join(temporaryDirectory('leaves'), 'leaves');
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const json = (value: unknown): string => JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? String(v) : v));

async function open(content: string, options: LeafFileOptions = {}, start = 0) {
  writeFileSync(path, content);
  const opened = await new LeafFile(path, { name: 'f', ...options }).open(start);
  const leaves: bigint[] = [];
  for await (const batch of opened.batches()) leaves.push(...batch);
  return { ...opened, leaves };
}
const read = async (...args: Parameters<typeof open>): Promise<bigint[]> => (await open(...args)).leaves;

describe('hashLeaf', () => {
  it('hashLeaf matches circomlibjs and poseidon-lite for 1 to 16 values', async () => {
    const circomlib = await oraclePoseidon();
    for (let arity = 1; arity <= 16; arity++) {
      const rows = [() => 0n, () => R - 1n, () => random.bigintBelow(R)].map((make) => range(arity).map(make));
      const expected = rows.map((row) => circomlib(...row));
      const oracle: typeof poseidon2 = Reflect.get(lite, `poseidon${arity}`);
      for (const hash of [oracle, hashLeaf])
        assert.deepEqual(
          rows.map((row) => hash(row)),
          expected,
          `arity ${arity}`,
        );
    }
  });

  it('hashLeaf accepts strings and safe integers, and reduces nothing', () => {
    assert.equal(clientHashLeaf(['0xaB', 5, '7']), poseidon3([0xab, 5, 7]));
    for (const values of [[], range(17), [R], [-1], [2 ** 53], [1.5], ['1e3'], '12']) {
      assert.throws(() => hashLeaf(values as never), isCodedError('invalid_leaf'));
    }
  });
});

describe('the columns of a LeafFile', () => {
  it('hashes columns in the given order, and accepts addresses, bytea and big JSON numbers', async () => {
    const address = '0x70997970C51812dc3A010C7d01b50e0d17dc79C8';
    const amount = 10n ** 30n + 1n;
    const options = { hashColumns: ['to', 'amount', 'salt'] };
    for (const content of [
      `salt,amount,to\n\\x1f,${amount},${address}\n`,
      `[{"amount":${amount},"to":"${address}","salt":{"type":"BigNumber","hex":"0x1f"}}]`,
    ]) {
      assert.deepEqual(await read(content, options), [poseidon3([address, amount, 31])]);
    }
  });

  it("reads the input and the output of Uniswap's merkle-distributor", async () => {
    const rows = [1, 2, 3].map((i) => [`0x${String(i).repeat(40)}`, `${100 * i}`] as const);
    const expected = rows.map((row) => poseidon2([...row]));
    const leaves = await read(JSON.stringify(Object.fromEntries(rows), null, 2), { hashColumns: [1, 2] });
    assert.deepEqual(leaves, expected);
    const root = 5131749050456772331060230423345276594322794166224727625625235903135746044013n;
    assert.equal(new IMT(poseidon2, 8, 0n, 2, leaves).root, root);

    const claims = rows.map(([address, amount], index) => [
      address,
      { index, amount: `0x${Number(amount).toString(16)}`, proof: ['0x01'] },
    ]);
    const output = json({ merkleRoot: '0x01', tokenTotal: '0x0258', claims: Object.fromEntries(claims.reverse()) });
    const options = { hashColumns: ['address', 'amount'] };
    await assert.rejects(read(output, options), /pass --index-column index/);
    const opened = await open(output, { ...options, indexColumn: 'index' });
    assert.deepEqual(opened.leaves, expected);
    assert.match(String(opened.warning), /uses Keccak/);
  });

  it('orders shuffled rows by their index, across pages', async () => {
    const leaves = range(2500).map(() => random.bigintBelow(R));
    const rows = (first: number) =>
      range(2500)
        .map((i) => (i * 7) % 2500)
        .map((i) => `${first + i},${leaves[i]}\n`);
    const options = { column: 2, indexColumn: 1 };
    assert.deepEqual(await read(rows(0).join(''), options), leaves);
    assert.deepEqual(await read(rows(41).join(''), { ...options, firstIndex: 1 }, 40), leaves);
    await assert.rejects(read([...rows(0), '3,5'].join(''), options), /line 2501 is a duplicate/);
  });

  it('keeps the order of the file if no column contradicts it, or if the caller insists', async () => {
    for (const [content, fileOrder] of [
      ['leaf,log_index,block\n7,9,30\n8,2,20\n'],
      ['leaf,leafIndex,id\n7,0,2\n8,1,1\n'],
      ['leaf,id\n7,1\n8,2\n'],
      ['leaf,leafIndex\n7,1\n8,0\n', true],
    ] as [string, boolean?][]) {
      assert.deepEqual(await read(content, { column: 'leaf', fileOrder }), [7n, 8n]);
    }
  });

  it('errors give the place and the remedy, and quote no value [mutant:import-order]', async () => {
    const indexed = { column: 'a', indexColumn: 'i' };
    for (const [content, options, message] of [
      ['address,amount\n987,987', {}, /CSV with the columns address, amount; select the leaves with --column/],
      ['address,amount\n987,987', { column: 'address,amount' }, /use --hash-columns address,amount$/],
      ['a,b\n1,9.87E+18', { hashColumns: ['a', 'b'] }, /f, line 2: column b is in scientific/],
      ['email,amount\nann987@example.org,1', { hashColumns: ['email', 'amount'] }, /trees\.md#use-text-in-a-leaf/],
      ['[{"tree":"[[987]]"}]', {}, /element 0: the value is JSON inside a string/],
      ['[1, 987e+21]', {}, /element 1: the value is in scientific/],
      ['a;b\n1;987,5', { column: 'b' }, /has a decimal point/],
      ['{"a":1}\n{"b":987}', { column: 'a' }, /line 2: the value is empty/],
      [`${'987a'.repeat(10)}\n`, {}, /lacks 0x/],
      ['ann,NULL\nbob,987', { column: 2 }, /f, line 1: column 2 marks a missing value/],
      ['#N/A\n987', { format: 'csv' }, /f, line 1: the value is the error of a spreadsheet formula/],
      [',ann\n987,bob', { column: 1 }, /line 1: column 1 is empty/],
      ['{"leaves":["987"],"meta":[{"count":1}]}', {}, /several arrays \(leaves, meta\)/],
      ['index,a\n1.0,987\n0.0,987', { column: 'a' }, /pass --index-column index to/],
      ['a,i\n987,0\n987,2', indexed, /no row has the index 1; export the missing/],
      ['a,i\n987,2\n987,1', indexed, /pass --first-index 1/],
      ['a,i\n987,987', indexed, /no row has the index 0; .* --start/],
      ['a,i\n987,1\n987,1', indexed, /line 3 is a duplicate/],
      ['a,i\n987,-987', indexed, /line 2 is not an integer/],
      ['a,i\n987,987987987', indexed, /line 2 is not an integer from 0 to/],
      ['a,i\n987,0', { ...indexed, firstIndex: 1 }, /is below 1/],
      ['a,i\n987,0', { ...indexed, firstIndex: 2 }, /must be 0 or 1/],
      ['a,i\n987,0', { hashColumns: range(17) }, /1 to 16 columns/],
      ['leaf_index,a\n2,987\n0,987\n1,987', { column: 'a' }, /pass --index-column leaf_index to .* --file-order/],
      ['index,a\n0,987\n2,987', { hashColumns: ['index', 'a'] }, /pass --index-column index to/],
      ['index,leafIndex,a\n0,1,987\n1,0,987', { column: 'a' }, /pass --index-column leafIndex to/],
      ['2,987\n1,987\n3,987', { column: 2 }, /pass --index-column 1 --first-index 1 to/],
      ['[{"args":{"index":"0x1","a":987}},{"args":{"index":"0x0","a":987}}]', { column: 'args.a' }, /args\.index/],
    ] as [string, LeafFileOptions, RegExp][]) {
      await assert.rejects(read(content, options), message);
      await assert.rejects(read(content, options), (error: Error) => !error.message.includes('987'));
    }
  });
});

describe('exports that must be converted', { skip: skipWithout('jq') }, () => {
  /** Expects each error in turn, and runs the command in its remedy. Returns the path of the last output. */
  async function convert(content: string, ...messages: RegExp[]): Promise<string> {
    let file = `${path} Ann's.json`;
    writeFileSync(file, content);
    for (const message of messages) {
      await assert.rejects(new EntryFile(file).open(), message);
      const error = await new LeafFile(file, { name: 'f' }).open().catch((thrown) => thrown);
      assert.match(error.message, message);
      assert.doesNotMatch(error.message.replaceAll(path, ''), /987/);
      const [command, output] = /jq .* > (.*)$/.exec(error.remedy) ?? assert.fail(error.remedy);
      file = execSync(`${command} && printf %s ${output}`, { encoding: 'utf8' });
    }
    return file;
  }
  const inString = /a tree inside a JSON string/;

  it('the printed command extracts a tree from a string', async () => {
    const exportOf = (size: number) => new LeanIMT((a: bigint) => a, Array(size).fill(987n)).export();
    const imt = json(new IMT(poseidon2, 2, 0n, 2, [987n]));
    for (const [text, content, ...messages] of [
      [exportOf(3), json(exportOf(3)), inString],
      [exportOf(100_000), json(exportOf(100_000)), inString],
      [exportOf(3), json(json(exportOf(3))), inString, inString],
      [exportOf(3), json({ roots: ['5'], data: { 'the tree': exportOf(3) } }), inString],
      [imt, json({ tree: imt }), inString],
    ] as const) {
      assert.equal(readFileSync(await convert(content, ...messages), 'utf8'), `${text}\n`);
    }
    assert.deepEqual(await read('"[id]","leaf"\n1,7', { column: 'leaf' }), [7n]);
    assert.deepEqual(await read(json({ leaves: ['7'], query: '{"ids":[1]}' })), [7n]);
  });

  // The files are `export()` of @openpassport/zk-kit-smt 0.0.1, after four insertions, an update and a deletion.
  it("the printed command turns zk-kit's sparse export into entries with the same root", async () => {
    const sparse = /zk-kit's sparse Merkle tree/;
    for (const [notation, prefix] of Object.entries({ decimal: '', hexadecimal: '0x' })) {
      const text = readFileSync(join(PACKAGE_ROOT, `test/prover/trees/smt-${notation}.json`), 'utf8');
      for (const [content, ...messages] of [
        [text, sparse],
        [`{"data":${text}}`, sparse],
        [json(text), inString, sparse],
        [json({ data: text }), inString, sparse],
      ] as const) {
        const entries = new EntryFile(await convert(content, ...messages));
        const { root } = await SparseMerkleTree.build({ depth: 64, entries, threads: 0 });
        assert.equal(root, BigInt(prefix + JSON.parse(text).root[0]));
      }
    }
  });
});

describe('the exports of tree libraries', () => {
  for (const size of [1, 2, 3, 4, 6, 11]) {
    it(`yield the leaves, the shape and the root of a tree with ${size} leaves`, async () => {
      const leaves = range(size).map(() => random.bigintBelow(R));
      const lean = new LeanIMT((a: bigint, b: bigint) => poseidon2([a, b]), leaves);
      const imt = new IMT(poseidon2, 5, 9n, 2);
      for (const leaf of leaves) imt.insert(leaf);
      const hashFunction = (a: string | number, b: string | number) => String(poseidon2([a, b]));
      const fixed = new FixedMerkleTree(5, leaves.map(String), { hashFunction, zeroElement: 9 });
      const shape = { kind: 'fixed', depth: 5, zeroValue: 9n } as const;
      for (const [content, expected] of [
        [lean.export(), { ...(Number.isInteger(Math.log2(size)) ? {} : { kind: 'lean' }), root: lean.root }],
        [json(imt), { ...shape, root: imt.root }],
        [json(Reflect.get(imt, '_nodes')), { kind: 'fixed', depth: 5, root: imt.root }],
        [json(fixed.serialize()), { ...shape, root: imt.root }],
      ] as const) {
        const opened = await open(content);
        assert.deepEqual([opened.leaves, opened.exported], [leaves, expected]);
      }
      const builder = new RootBuilder((await open('')).hashRows);
      for (let at = 0; at < size; at += 3) await builder.add(leaves.slice(at, at + 3));
      assert.deepEqual([await builder.root(shape), await builder.root({ kind: 'lean' })], [imt.root, lean.root]);
      if (size === 4) assert.equal(await builder.root({ kind: 'fixed', depth: 2 }), lean.root);
    });
  }

  it('are not mistaken for tuples, and must be binary', async () => {
    await assert.rejects(read('[["1","2"],["3"]]', { column: 1 }), /element 1 has 1 column/);
    await assert.rejects(read('[["1","2"],["3","4"]]'), /2 unnamed columns/);
    await assert.rejects(read(json(new IMT(poseidon3, 2, 0n, 3, [1n]))), /not binary/);
  });

  it('an OpenZeppelin dump is reported as a Keccak tree, and its values can be hashed', async () => {
    const values = [
      { value: ['0x11', '50'], treeIndex: 2 },
      { value: ['0x22', '25'], treeIndex: 1 },
    ];
    const dump = json({
      format: 'standard-v1',
      leafEncoding: ['address', 'uint256'],
      tree: ['0x1', '0x2', '0x3'],
      values,
    });
    await assert.rejects(read(dump), /Keccak tree.*--hash-columns/);
    const { leaves, warning } = await open(dump, { hashColumns: [1, 2] });
    assert.deepEqual(leaves, [poseidon2([0x11, 50]), poseidon2([0x22, 25])]);
    assert.match(warning ?? '', /Keccak/);
  });
});
