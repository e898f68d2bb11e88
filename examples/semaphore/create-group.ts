/**
 * Deploys Semaphore, creates group 0 with four members and removes one. Writes a vote of each remaining member to
 * votes.csv, and prints the contract's address. See README.md.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { Identity } from '@semaphore-protocol/identity';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite';
import { Chain, deploySemaphore } from '../chain.ts';

const GROUP = 0;
const SCOPE = 2027n;

if (existsSync('votes.csv')) throw new Error('votes.csv already exists, and may hold secrets; move it away');

const chain = new Chain();
const semaphore = await deploySemaphore(chain);
await semaphore.send('createGroup');

const [alice, bob, carol, dave] = Array.from({ length: 4 }, () => new Identity());
const commitments = [alice, bob, carol, dave].map(({ commitment }) => commitment);
await semaphore.send('addMembers', GROUP, commitments.slice(0, 3));
await semaphore.send('addMember', GROUP, dave.commitment);
// The contract needs a member's path to remove the member.
const { siblings } = new LeanIMT((a, b) => poseidon2([a, b]), commitments).generateProof(1);
await semaphore.send('removeMember', GROUP, bob.commitment, siblings);

/** Maps a message or a scope into the scalar field as the contract does: its Keccak-256 hash without the last byte. */
const toSignal = async (value: bigint) =>
  BigInt(await chain.rpc('web3_sha3', `0x${value.toString(16).padStart(64, '0')}`)) >> 8n;

const scopeHash = await toSignal(SCOPE);
const rows = ['name,commitment,secret,message,message_hash,scope,scope_hash,nullifier'];
for (const [name, { commitment, secretScalar }, vote] of [
  ['Alice', alice, 1n],
  ['Carol', carol, 0n],
  ['Dave', dave, 1n],
] as const) {
  const nullifier = poseidon2([scopeHash, secretScalar]);
  rows.push([name, commitment, secretScalar, vote, await toSignal(vote), SCOPE, scopeHash, nullifier].join());
}
writeFileSync('votes.csv', `${rows.join('\n')}\n`, { mode: 0o600 });
console.log(semaphore.address);
