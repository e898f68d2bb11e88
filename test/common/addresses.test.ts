/** Tests the refusal of wrong checksums, and the warning about addresses of the wrong length, in leaves, entries and the rows of a job. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { addr } from 'micro-eth-signer';
import { checkRows } from '../../src/client/job/rows.ts';
import { bindTemplate, rowRef } from '../../src/client/job/template.ts';
import { leafLines } from '../../src/client/values.ts';
import { hashLeaf, hashRowsInBigInt, openEntries, openLeaves, openRowFile, sha256Hex } from '../../src/common/index.ts';
import { bindItems } from '../../src/common/inputs/items.ts';
import { parsePastedRow, parsePastedValue } from '../../src/common/inputs/pasted-rows.ts';
import { MerkleTree, SparseMerkleTree } from '../../src/prover/internal.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const path = join(temporaryDirectory('addresses'), 'list.csv');
const ADDRESSES = Array.from({ length: 20 }, (_, i) => addr.addChecksum(`0x${sha256Hex(String(i)).slice(0, 40)}`));
const THIRD = ADDRESSES[2] as string;

/** Reads a column twice as leaves, and once as entries and as the rows of a job. */
async function warningsOf(keys: readonly string[]): Promise<string[]> {
  writeFileSync(path, `key,external_hash,unused\n${keys.map((key) => `${key},5,0x${'aB'.repeat(20)}\n`).join('')}`);
  const warnings: string[] = [];
  const onWarning = (message: string) => warnings.push(message.replaceAll(path, 'f'));
  const file = await openRowFile(path, 'leaves');
  const leaves = await openLeaves(file, { column: 'key', onWarning }, 0, hashRowsInBigInt);
  for (const source of [leaves, leaves, await openEntries(file, { keyColumn: 'key', onWarning })]) {
    for await (const _ of source.batches());
  }
  await checkRows(path, 'items', bindItems, { onWarning });
  return warnings;
}

it('each reader warns once of a lost or extra digit, by line and column and without the value', async () => {
  for (const typo of [THIRD.slice(0, -1), `${THIRD}0`]) {
    const warnings = await warningsOf(ADDRESSES.with(2, typo));
    assert.equal(warnings.length, 3);
    for (const warning of warnings) {
      assert.match(warning, /column key has 40 hexadecimal digits.* in f, line 4\. /);
      assert.doesNotMatch(warning, /[0-9a-f]{8}/i);
    }
  }
});

it('correct checksums, addresses in one case and other numbers give no warning', async () => {
  assert.deepEqual(
    await warningsOf([...ADDRESSES, THIRD.toLowerCase(), `0x${THIRD.slice(2).toUpperCase()}`, '0x0']),
    [],
  );
  assert.deepEqual(await warningsOf([39, 40, 41, 64].map((digits) => `0x${'1'.repeat(digits)}`)), []);
});

const TYPO = `0x0${THIRD.slice(3)}`;

it('each reader refuses wrong checksums, and names the first five by line and column without their values', async () => {
  writeFileSync(path, `key,external_hash\n${THIRD},5\n${`${TYPO},5\n`.repeat(6)}`);
  const file = await openRowFile(path, 'leaves');
  async function drain(opened: Promise<{ batches(): AsyncIterable<unknown> }>): Promise<void> {
    for await (const _ of (await opened).batches());
  }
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
