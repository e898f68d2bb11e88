/** Loads the files in examples/mappings, and maps events with them. The release tier runs them against contracts. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { keccak_256 } from '@noble/hashes/sha3';
import { createContract, parseAbiItem } from 'micro-eth-signer/abi.js';
import { poseidon2, poseidon3 } from 'poseidon-lite';
import type { Log } from '../../src/client/follow/evm-node.ts';
import { compileMapping, type MappedChange, type MappedEvent } from '../../src/client/follow/mapping.ts';
import { hashLeaf, PACKAGE_ROOT } from '../../src/common/index.ts';
import { type SparseEntry, SparseMerkleTree } from '../../src/prover/internal.ts';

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

type Coder = { encodeInput(values: unknown): Uint8Array };

describe("Zeto's events", () => {
  const hex = (bytes: Uint8Array) => `0x${Buffer.from(bytes).toString('hex')}`;
  const BYTES = Uint8Array.of(1);

  /** Returns the log of an event with these types, of which those marked with * are indexed, and the other values. */
  function logOf(name: string, types: string, ...values: unknown[]) {
    const [indexed, plain] = [true, false].map((is) => types.split(',').filter((type) => type.endsWith('*') === is));
    const { f } = createContract([parseAbiItem(`function f(${plain})`)] as never) as Record<string, Coder>;
    const topic = hex(keccak_256(`${name}(${types.replaceAll('*', '')})`));
    const topics = [topic, ...(indexed ?? []).map(() => hex(new Uint8Array(32)))];
    return { topics, data: hex((f as Coder).encodeInput(values).subarray(4)) } as unknown as Log;
  }
  const submitted = (name: string, types: string, ...values: unknown[]) =>
    logOf(name, `${types},address*,bytes`, ...values, BYTES);
  const lock = (name: string, first: bigint[], second: bigint[]) =>
    logOf(
      name,
      'bytes32*,bytes32*,address*,uint256[],uint256[],uint256[],bytes,bytes',
      [1n],
      first,
      second,
      BYTES,
      BYTES,
    );
  const transfer = (name: string, types: string, ...values: unknown[]) =>
    submitted(name, `uint256[],uint256[]${types}`, [1n], [5n, 0n, 6n], ...values);

  /** Returns the entries that the logs add, for the default export or for a non-fungible token. */
  async function entriesOf(logs: readonly Log[], isFungible = true) {
    const zeto = await import(pathToFileURL(join(DIRECTORY, 'zeto.mjs')).href);
    const source = { address: `0x${'1'.repeat(40)}`, mapping: isFungible ? zeto.default : zeto.token({ isFungible }) };
    const { filter, changesOf } = await compileMapping(source, { kind: 'sparse', zero_value: '0' });
    const selected = logs.filter(({ topics }) => filter.topics[0]?.includes(String(topics[0])));
    return selected.flatMap(changesOf).map(({ key, value }) => ({ key, value }) as SparseEntry);
  }
  const own = (...utxos: bigint[]) => utxos.map((utxo) => ({ key: utxo, value: utxo }));

  it("a mint and a burn give the root of circomlibjs's tree", async () => {
    const entries = await entriesOf([
      submitted('UTXOMint', 'uint256[]', [11n, 22n]),
      submitted('UTXOBurn', 'uint256[],uint256', [1n], 33n),
    ]);
    const root = 1649320295083524307203974278335621240663046968797867226916549806393474289290n;
    assert.equal((await SparseMerkleTree.build({ entries, threads: 0 })).root, root);
  });

  it('every kind of transfer, a withdrawal and a new lock add their unlocked outputs', async () => {
    const encrypted = [',uint256,uint256[2],uint256[]', 2n, [3n, 3n], [4n]] as const;
    for (const log of [
      transfer('UTXOTransfer', ''),
      transfer('UTXOTransferWithEncryptedValues', ...encrypted),
      transfer('UTXOTransferNonRepudiation', `${encrypted[0]},uint256[]`, ...encrypted.slice(1), [7n]),
      transfer('UTXOTransferWithMlkemEncryptedValues', ',uint256,uint256[25],uint256[]', 2n, Array(25).fill(3n), [4n]),
      lock('ZetoLockCreated', [5n, 6n], [7n]),
    ]) {
      assert.deepEqual(await entriesOf([log]), own(5n, 6n));
    }
    const withdrawals = [5n, 0n].map((out) => submitted('UTXOWithdraw', 'uint256,uint256[],uint256', 9n, [1n], out));
    assert.deepEqual(await entriesOf(withdrawals), own(5n));
  });

  it('the end of a lock adds its locked outputs only in a fungible token', async () => {
    const logs = [lock('ZetoLockSpent', [5n], [6n]), lock('ZetoLockCancelled', [7n], [8n])];
    assert.deepEqual(await entriesOf(logs), own(5n, 6n, 7n, 8n));
    assert.deepEqual(await entriesOf(logs, false), own(6n, 8n));
  });
});
