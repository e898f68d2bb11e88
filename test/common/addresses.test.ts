/** Tests the warning about mistyped addresses in leaves, entries and the rows of a job. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { addr } from 'micro-eth-signer';
import { checkRows } from '../../src/client/job/rows.ts';
import { hashRowsInBigInt, openEntries, openLeaves, openRowFile, sha256Hex } from '../../src/common/index.ts';
import { bindItems } from '../../src/common/inputs/items.ts';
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

it('each reader warns once of a lost, extra or wrong digit, by line and column and without the value', async () => {
  for (const [typo, fault] of [
    [THIRD.slice(0, -1), '40 hexadecimal digits'],
    [`${THIRD}0`, '40 hexadecimal digits'],
    [`0x0${THIRD.slice(3)}`, 'a wrong EIP-55 checksum'],
  ] as const) {
    const warnings = await warningsOf(ADDRESSES.with(2, typo));
    assert.equal(warnings.length, 3);
    for (const warning of warnings) {
      assert.match(warning, new RegExp(`column key has ${fault}.* in f, line 4\\. `));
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
