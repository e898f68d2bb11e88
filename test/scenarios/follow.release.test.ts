/**
 * Two follower processes mirror a Semaphore group on anvil through ten reorganizations, while they and the gateway are
 * killed. The network then proves signals of the members, and the real contract validates them.
 */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { it } from 'node:test';
import { keccak_256 } from '@noble/hashes/sha3';
import { Identity } from '@semaphore-protocol/identity';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite';
import { SEMAPHORE_DEPTH } from '../../bench/circuits/semaphore.ts';
import { type BatchResult, createClient, ref, toCalldata } from '../../src/client/node.ts';
import { R, toBytesBE } from '../../src/common/index.ts';
import { Anvil } from '../support/anvil.ts';
import { RegistryUnavailable, semaphoreKeys } from '../support/foreign-packages.ts';
import { RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import type { TestProcess } from '../support/network/process.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { deploySemaphore } from '../support/semaphore-contract.ts';
import { until } from './probes.ts';

const MEMBERS = scaled(100, 5_000);
const PROOFS = scaled(2, 50);
const ROUNDS = 10;
const CONFIRMATIONS = 3;
const BATCH_MEMBERS_MAX = scaled(5, 40);
const TIMEOUT_MS = scaled(2, 20) * 60_000;
const GROUP = 0;
const TREE = 'members';
const SCOPE = 77n;

const hash = (left: bigint, right: bigint): bigint => poseidon2([left, right]);
const toSignal = (value: bigint): bigint =>
  BigInt(`0x${Buffer.from(keccak_256(toBytesBE(value))).toString('hex')}`) >> 8n;

it(`followers mirror a Semaphore group of ${MEMBERS} through ${ROUNDS} reorganizations and kills, and the contract accepts ${PROOFS} proofs`, async (t) => {
  const keys = await semaphoreKeys().catch((error) => {
    if (!(error instanceof RegistryUnavailable)) throw error;
  });
  if (keys === undefined) return t.skip('the npm registry is unavailable');
  const random = new SeededRandom(SEED);
  const stranger = (): bigint => 1n + random.bigintBelow(R - 1n);
  const provers = Array.from({ length: PROOFS }, (_, i) => new Identity(`member ${i}`));
  const commitments = Array.from({ length: MEMBERS }, stranger);
  // The provers have odd indices, and only even ones are updated or removed. The last prover's path is a short one.
  for (const [i, { commitment }] of provers.entries()) commitments[((i + 1) * MEMBERS) / PROOFS - 1] = commitment;

  const chain = await Anvil.start();
  t.after(() => chain.stop());
  const semaphore = await deploySemaphore(chain);
  await semaphore.send('createGroup');
  /** The contract's tree, from which updates and removals take their siblings. */
  let group = new LeanIMT(hash);

  async function join(members: bigint[]): Promise<void> {
    await (members.length === 1
      ? semaphore.send('addMember', GROUP, members[0])
      : semaphore.send('addMembers', GROUP, members));
    group.insertMany(members);
  }

  /** Replaces a random member, or removes it if `leaf` is 0. */
  async function replace(leaf: bigint): Promise<void> {
    const index = random.below(group.size) & ~1;
    const { leaf: old, siblings } = group.generateProof(index);
    if (old === 0n) return await replace(leaf);
    await (leaf === 0n
      ? semaphore.send('removeMember', GROUP, old, siblings)
      : semaphore.send('updateMember', GROUP, old, leaf, siblings));
    group.update(index, leaf);
  }

  const report = (line: string): void => t.diagnostic(line);
  const options = { report, depths: [], coordinators: RELAXED_TIMEOUTS, workers: { 'zkp-backend': 'wasm' } };
  const { results, loggedErrors } = await withNetwork(options, async (network) => {
    const client = createClient({ url: network.gatewayUrl, retry: { retriesMax: 20 } });
    await client.createTree({ name: TREE, kind: 'lean' });
    const flags = `--address ${semaphore.address} --preset semaphore --group ${GROUP} --confirmations ${CONFIRMATIONS}`;
    const args = `trees follow ${TREE} --url ${network.gatewayUrl} ${flags} --poll-interval 100ms`.split(' ');
    const startFollower = (i: number) => network.startCli(`follower-${i}`, args, { ETH_RPC_URL: chain.url });
    const followers = [0, 1].map(startFollower);

    async function untilMirrored(): Promise<void> {
      await chain.rpc('anvil_mine', CONFIRMATIONS);
      const root = String(await semaphore.call('getMerkleTreeRoot', GROUP));
      const isMirrored = async () => (await client.getTree(TREE)).root === root;
      await until("the tree has the contract's root", isMirrored, TIMEOUT_MS, 50);
    }

    async function restartFollower(i: number): Promise<void> {
      const follower = followers[i] as TestProcess;
      if (follower.hasExited) throw follower.failure('stopped');
      await follower.kill();
      followers[i] = startFollower(i);
    }

    let deepReorganizations = 0;
    for (let round = 1; round <= ROUNDS; round++) {
      const size = (round * MEMBERS) / ROUNDS;
      const gateway = round % 5 === 3 ? network.component('gateway') : undefined;
      let isKillDue = true;
      while (group.size < size) {
        const count = random.below(4) === 0 ? 1 + random.below(BATCH_MEMBERS_MAX) : 1;
        await join(commitments.slice(group.size, Math.min(size, group.size + count)));
        if (group.size > 20 && random.below(20) === 0) await replace(random.below(2) === 0 ? 0n : stranger());
        // Kill halfway through the round, while the followers are writing.
        if (!isKillDue || group.size < size - MEMBERS / ROUNDS / 2) continue;
        isKillDue = false;
        if (gateway) await gateway.kill();
        else if (round % 2 === 0) await restartFollower((round / 2) % 2);
      }
      await replace(0n);
      await replace(stranger());
      await gateway?.start();

      const [revert, saved] = [await chain.snapshot(), group.export()];
      await join([stranger(), stranger()]);
      await replace(round % 4 === 0 ? 0n : stranger());
      // In every second round, the doomed blocks are confirmed and reach the tree.
      if (round % 2 === 0) {
        await untilMirrored();
        deepReorganizations++;
      }
      await revert();
      group = LeanIMT.import(hash, saved);
    }
    await chain.rpc('anvil_mine', CONFIRMATIONS);
    await untilMirrored();
    for (const follower of followers) {
      await until('the follower has caught up', async () => follower.stdout.includes('caught up'), TIMEOUT_MS, 50);
      assert.equal(await follower.stop(), 0, follower.tail());
    }
    const leaves = (await Readable.from(client.treeLeaves(TREE)).toArray()).flat().map(BigInt);
    assert.deepEqual([leaves.length, leaves], [MEMBERS, group.leaves]);
    const changes = await network.query<{ type: string; count: number }>(
      'SELECT change_type AS type, count(*)::int FROM tree_versions GROUP BY 1',
    );
    report(changes.map(({ type, count }) => `${type}: ${count}`).join(', '));
    assert.equal(changes.find(({ type }) => type === 'rollback')?.count, deepReorganizations);

    await client.addCircuit({ circuit_id: 'semaphore', ...keys });
    const batch = await client.submitProof({
      circuit_id: 'semaphore',
      paths: provers.map(({ commitment }) => ({ member: { tree_id: TREE, leaf: commitment } })),
      inputs: provers.map(({ secretScalar }, i) => ({
        secret: secretScalar,
        message: toSignal(BigInt(i)),
        scope: toSignal(SCOPE),
        merkleProofSiblings: ref('member', 'siblings'),
        merkleProofIndex: ref('member', 'index'),
        merkleProofLength: ref('member', 'length'),
      })),
    });
    const proved = client.batchResults(batch.task_id, { timeoutMs: TIMEOUT_MS });
    return { results: (await Readable.from(proved).toArray()) as BatchResult[] };
  });
  assert.deepEqual(loggedErrors, []);

  assert.equal(results.length, PROOFS);
  for (const [i, { proof, public_signals: signals = [] }] of results.entries()) {
    const [merkleTreeRoot, nullifier] = signals;
    assert.equal(merkleTreeRoot, String(group.root));
    const points = toCalldata(proof ?? assert.fail(`item ${i} has no proof`), signals)
      .slice(0, 3)
      .flat(2);
    const signal = { merkleTreeDepth: SEMAPHORE_DEPTH, merkleTreeRoot, nullifier, message: i, scope: SCOPE, points };
    await assert.rejects(semaphore.send('validateProof', GROUP, { ...signal, message: i + 1 }), /InvalidProof/);
    await semaphore.send('validateProof', GROUP, signal);
  }
});
