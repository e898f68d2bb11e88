/** Loads the files in examples/mappings, and maps one event with each. The long tier runs them against contracts. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { poseidon2, poseidon3 } from 'poseidon-lite';
import { compileMapping, type MappedChange, type MappedEvent } from '../../src/client/mapping.ts';
import { hashLeaf, PACKAGE_ROOT } from '../../src/common/index.ts';

const DIRECTORY = join(PACKAGE_ROOT, 'examples/mappings');
const note = { npk: '0x01', token: { tokenType: 0n, tokenAddress: '0x02', tokenSubID: 0n }, value: 3n };

const SAMPLES: Record<string, [MappedEvent, MappedChange]> = {
  'privacy-pools.mjs': [
    { name: 'LeafInserted', args: { index: 1n, leaf: 5n, root: 5n } },
    { index: 0n, leaf: 5n, root: 5n },
  ],
  'railgun.mjs': [
    { name: 'Shield', args: { treeNumber: 0n, startPosition: 4n, notes: [note] } },
    { index: 4n, leaf: poseidon3([1n, 2n, 3n]) },
  ],
  'semaphore-v3.mjs': [
    { name: 'MemberRemoved', args: { index: 2n, identityCommitment: 5n, merkleTreeRoot: 6n } },
    { index: 2n, leaf: 9n, root: 6n },
  ],
  'waku-rln.mjs': [
    { name: 'MembershipRegistered', args: { idCommitment: 5n, rateLimit: 20n, index: 3n } },
    { index: 3n, leaf: poseidon2([5n, 20n]) },
  ],
  'zeto.mjs': [
    { name: 'UTXOTransfer', args: { inputs: [4n], outputs: [5n, 0n] } },
    { key: 5n, value: 5n },
  ],
};

for (const file of readdirSync(DIRECTORY).filter((name) => name.endsWith('.mjs'))) {
  it(`${file} is a valid mapping, and maps a sample event`, async () => {
    const { default: mapping } = await import(pathToFileURL(join(DIRECTORY, file)).href);
    await compileMapping({ address: `0x${'1'.repeat(40)}`, mapping }, { kind: 'fixed', zero_value: '9' });
    const [event, change] = SAMPLES[file] ?? assert.fail('add a sample event');
    assert.deepEqual(mapping.map(event, { hashLeaf, zeroValue: 9n }), [change]);
  });
}
