/** Tests the refusal of wrong checksums, and of other values among addresses, in leaves, entries and the rows of a job. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { addr } from 'micro-eth-signer';
import { checkRows } from '../../src/client/job/rows.ts';
import { bindTemplate, rowRef } from '../../src/client/job/template.ts';
import { leafLines } from '../../src/client/values.ts';
import {
  type AddressOptions,
  hashLeaf,
  hashRowsInBigInt,
  type LeafOptions,
  openEntries,
  openLeaves,
  openRowFile,
  R,
  readBatchItems,
  sha256Hex,
  type ZkraftError,
} from '../../src/common/index.ts';
import { bindItems } from '../../src/common/inputs/items.ts';
import { parsePastedRow, parsePastedValue } from '../../src/common/inputs/pasted-rows.ts';
import { MerkleTree, SparseMerkleTree } from '../../src/prover/internal.ts';
import { memoryFile } from '../support/memory-file.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const path = join(temporaryDirectory('addresses'), 'list.csv');
const ADDRESSES = Array.from({ length: 20 }, (_, i) => addr.addChecksum(`0x${sha256Hex(String(i)).slice(0, 40)}`));
const THIRD = ADDRESSES[2] as string;

/** Returns each reader of the column `key` of a file with these keys. */
async function readersOf(keys: readonly string[], options: AddressOptions = {}): Promise<(() => Promise<unknown>)[]> {
  writeFileSync(path, `key,external_hash,unused\n${keys.map((key, i) => `${key},5,${i ? THIRD : 7}\n`).join('')}`);
  const file = await openRowFile(path, 'leaves');
  return [
    () => drain(openLeaves(file, { column: 'key', ...options }, 0, hashRowsInBigInt), 2),
    () => drain(openLeaves(file, { hashColumns: ['external_hash', 'key'], ...options }, 0, hashRowsInBigInt)),
    () => drain(openEntries(file, { keyColumn: 'key', ...options })),
    () => readBatchItems(file, 100, options),
    () => checkRows(path, 'items', bindItems, options),
    () => checkRows(path, 'rows', (table) => bindTemplate({ input: { a: rowRef('key') } }, table, new Map()), options),
  ];
}

async function drain(opening: Promise<{ batches(): AsyncIterable<unknown> }>, passes = 1): Promise<void> {
  const opened = await opening;
  for (let pass = 0; pass < passes; pass++) for await (const _ of opened.batches());
}

const readLeaves = (text: string, options: LeafOptions = {}, zeroValue?: bigint) =>
  drain(openLeaves(memoryFile(text), options, 0, hashRowsInBigInt, zeroValue));

it('each reader refuses a value that is no address among addresses, or warns once if it is allowed [mutant:non-address-accepted]', async () => {
  const isReport = (message: string) =>
    /^column key holds addresses .* but not in \S+, line 4(;|$)/.test(message) &&
    !/[0-9a-f]{8}|987/i.test(message.replace(path, ''));
  for (const other of [THIRD.slice(0, -1), `${THIRD}0`, '987', '987000000000000000000000', String(R - 1n)]) {
    const keys = ADDRESSES.with(2, other);
    for (const read of await readersOf(keys))
      await assert.rejects(read(), ({ code, message }: ZkraftError) => code === 'file_invalid' && isReport(message));
    const warnings: string[] = [];
    const readers = await readersOf(keys, { allowNonAddresses: true, onWarning: (text) => warnings.push(text) });
    for (const read of readers) await read();
    assert.deepEqual(
      warnings.map(isReport),
      readers.map(() => true),
    );
  }
});

it('accepts zeros, addresses in any notation, an export with new addresses, and columns of other numbers', async () => {
  const decimal = ADDRESSES.map((address) => String(BigInt(address)));
  for (const keys of [
    [...ADDRESSES, THIRD.toLowerCase(), THIRD.toUpperCase(), '0x0', '0'],
    [...decimal.slice(0, 2), '0', ...ADDRESSES.slice(2)],
    [...decimal.slice(1), '57005', THIRD],
    [39, 40, 41, 64].map((digits) => `0x${'1'.repeat(digits)}`),
  ]) {
    for (const read of await readersOf(keys, { onWarning: assert.fail })) await read();
  }
});

it("accepts the tree's zero value, and does not count empty positions", async () => {
  const zero = R - 7n;
  for (const empty of [String(zero), `0x${zero.toString(16)}`]) {
    await readLeaves(`${THIRD}\n${empty}\n`, {}, zero);
    await readLeaves(JSON.stringify({ zeroValue: empty, leaves: [THIRD, empty] }));
    await assert.rejects(readLeaves(`${THIRD}\n${empty}\n`), /not in \S+ line 2;/);
    await assert.rejects(readLeaves(`0\n${empty}\n${empty}\n${THIRD}\n5\n`, {}, zero), /not in \S+ line 5;/);
  }
});

it('refuses the header of pandas, but not a zero in another row', async () => {
  await assert.rejects(readLeaves(`0,1\n${THIRD},9\n`, { hashColumns: [1, 2] }), /not in \S+ line 1;/);
  await readLeaves(`0,0\n${THIRD},9\n0,1\n`, { hashColumns: [1, 2] });
});

it('checks each position of an array by itself', async () => {
  const items = (...rows: unknown[]) =>
    readBatchItems(memoryFile(JSON.stringify(rows.map((row) => ({ row, external_hash: 1 })))), 9);
  await items([THIRD, 5], [THIRD, 6]);
  await assert.rejects(items([THIRD, 5], [2, 11]), /not in \S+ element 1;/);
});

const TYPO = `0x0${THIRD.slice(3)}`;

it('each reader refuses wrong checksums, and names the first five by line and column without their values', async () => {
  writeFileSync(path, `key,external_hash\n${THIRD},5\n${`${TYPO},5\n`.repeat(6)}`);
  const file = await openRowFile(path, 'leaves');
  const jobOf = (member: object) => () =>
    checkRows(path, 'rows', (table) =>
      bindTemplate({ paths: { m: { tree_id: 't', ...member } }, input: {} }, table, new Map()),
    );
  for (const read of [
    () => drain(openLeaves(file, { column: 'key' }, 0, hashRowsInBigInt)),
    () => drain(openLeaves(file, { hashColumns: ['external_hash', 'key'] }, 0, hashRowsInBigInt)),
    () => drain(openEntries(file, { keyColumn: 'key' })),
    () => drain(openEntries(file, { keyColumn: 'external_hash', valueColumn: 'key' })),
    () => checkRows(path, 'items', bindItems),
    () => checkRows(path, 'items', (table) => bindItems(table, { hashColumns: ['key'] })),
    jobOf({ leaf: rowRef('key') }),
    jobOf({ key: rowRef('key') }),
    jobOf({ row: [rowRef('key')] }),
  ]) {
    await assert.rejects(read(), ({ message }: Error) => {
      assert.equal(
        message.match(/(?<=line )\d(?=: column key is an address with a wrong EIP-55)/g)?.join(),
        '3,4,5,6,7',
      );
      return !message.includes(TYPO.slice(2));
    });
  }
});

it('each function that takes the text of a member refuses a wrong checksum, unless the text is in lower case', async () => {
  const tree = await MerkleTree.build({ leaves: [1n], threads: 0 });
  const sparse = await SparseMerkleTree.build({ entries: [], threads: 0 });
  for (const use of [
    async (text: string) => hashLeaf([text, 1]),
    async (text: string) => leafLines([text], 0),
    (text: string) => parsePastedRow(`1,${text}`, 'the row'),
    (text: string) => parsePastedValue(text, 'the key', 'key'),
    (text: string) => MerkleTree.build({ leaves: [text], threads: 0 }),
    (text: string) => tree.update([{ leafIndex: 0, leaf: text }]),
    (text: string) => sparse.lookup(text),
    (text: string) => sparse.delete([text]),
    (text: string) => sparse.set([{ key: text }]),
  ]) {
    await assert.rejects(use(TYPO), /wrong EIP-55 checksum/);
    await use(TYPO.toLowerCase());
  }
});
