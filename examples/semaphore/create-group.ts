/**
 * Deploys Semaphore, creates group 0 with four members and removes Bob. Writes their private keys to members.csv, and
 * prints the contract's address. See README.md.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { Identity } from '@semaphore-protocol/identity';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite';
import { Chain, deploySemaphore } from '../chain.ts';

const GROUP = 0;

if (existsSync('members.csv')) throw new Error('members.csv already exists, and may hold secrets; move it away');

const semaphore = await deploySemaphore(new Chain());
await semaphore.send('createGroup');

// In a real group, each member creates an identity on their own device, and reveals only its commitment.
const members = ['Alice', 'Bob', 'Carol', 'Dave'].map((name) => ({ name, identity: new Identity() }));
const commitments = members.map(({ identity }) => identity.commitment);
await semaphore.send('addMembers', GROUP, commitments.slice(0, 3));
await semaphore.send('addMember', GROUP, commitments[3]);
// The contract needs a member's path to remove the member.
const { siblings } = new LeanIMT((a, b) => poseidon2([a, b]), commitments).generateProof(1);
await semaphore.send('removeMember', GROUP, commitments[1], siblings);

const rows = members.map(({ name, identity }) => `${name},${identity.export()}\n`);
writeFileSync('members.csv', `name,private_key\n${rows.join('')}`, { mode: 0o600 });
console.log(semaphore.address);
