/**
 * Proves Semaphore v4 signals for a stored group while a worker and the leader are killed, and then lets workers report
 * valid proofs of other statements.
 *
 * The reference libraries run only while the network is not running, because their computations would stall the
 * proxies that carry Raft traffic through this process.
 */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { Readable } from 'node:stream';
import { after, it } from 'node:test';
import { keccak_256 } from '@noble/hashes/sha3';
import { Identity } from '@semaphore-protocol/identity';
import { packGroth16Proof, verifyProof } from '@semaphore-protocol/proof';
import { LeanIMT } from '@zk-kit/lean-imt';
import { SEMAPHORE_DEPTH } from '../../bench/circuits/semaphore.ts';
import { compile } from '../../examples/chain.ts';
import { type BatchResult, createClient, toCalldata } from '../../src/client/node.ts';
import { R, toBytesBE } from '../../src/common/index.ts';
import { Anvil } from '../support/anvil.ts';
import { benchCircuit } from '../support/bench-circuits.ts';
import { semaphorePathSignals } from '../support/foreign-packages.ts';
import { oraclePoseidon } from '../support/merkle-circuits.ts';
import { RELAXED_TIMEOUTS, withNetwork } from '../support/network/network.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { auditDatabase } from './audit.ts';
import { holdProofs, killLeaderAndWorker, until } from './probes.ts';

const GROUP_SIZE = scaled(100, 100_000);
const PROOF_COUNT = scaled(10, 200);
const STRIDE = GROUP_SIZE / PROOF_COUNT;
const TIMEOUT_MS = 20 * 60_000;
const SCOPE = 77n;
const GROUP = 'members';
const circuitId = 'semaphore';

const toSignal = (value: bigint): bigint =>
  BigInt(`0x${Buffer.from(keccak_256(toBytesBE(value))).toString('hex')}`) >> 8n;

after(closeSnarkjs);

it(`the network generates ${PROOF_COUNT} proofs for a Semaphore group of ${GROUP_SIZE} members although a worker and the leader are killed`, async (t) => {
  const { zkey, wasm } = await benchCircuit('semaphore-20');
  const hash = await oraclePoseidon();
  const random = new SeededRandom(SEED);
  // The last member is the last leaf, whose path is shorter than the depth of the tree.
  const members = Array.from({ length: PROOF_COUNT }, (_, i) => {
    const { commitment, secretScalar: secret } = new Identity(`member ${i}`);
    const leafIndex = (i + 1) * STRIDE - 1;
    return { leafIndex, commitment, secret, message: BigInt(i), nullifier: hash(toSignal(SCOPE), secret) };
  });
  type Member = (typeof members)[number];
  const leaves = Array.from({ length: GROUP_SIZE }, () => 1n + random.bigintBelow(R - 1n));
  for (const { leafIndex, commitment } of members) leaves[leafIndex] = commitment;
  // Remove the sibling of every second member, so that half of the paths contain a removed leaf.
  const removed = new Set(members.filter((_, i) => i % 2 === 0).map(({ leafIndex }) => leafIndex ^ 1));
  const remaining = leaves.map((leaf, i) => (removed.has(i) ? 0n : leaf));
  const { root } = new LeanIMT(hash, remaining);
  const signalsOf = ({ nullifier, message }: Member) =>
    [root, nullifier, toSignal(message), toSignal(SCOPE)].map(String);
  const pinsOf = ({ nullifier }: Member) => [root, nullifier, null, null];

  const options = {
    report: (line: string) => t.diagnostic(line),
    depths: [],
    coordinators: RELAXED_TIMEOUTS,
    workers: { 'zkp-backend': 'wasm' },
    workerPreload: new URL('./substitute-proof.js', import.meta.url).href,
  };
  const { results, verifierSource, states, loggedErrors } = await withNetwork(options, async (network) => {
    const client = createClient({ url: network.gatewayUrl });
    await client.addCircuit({ circuit_id: circuitId, zkey, wasm });
    await client.createTree({ name: GROUP, kind: 'lean' });
    await client.importLeaves(GROUP, leaves);
    const { version } = await client.removeLeaves(GROUP, [...removed]);
    const inputOf = async ({ leafIndex, secret, message }: Member, treeVersion = version) => ({
      ...semaphorePathSignals(await client.treePath(GROUP, leafIndex, { version: treeVersion })),
      secret,
      message: toSignal(message),
      scope: toSignal(SCOPE),
    });
    type Input = Awaited<ReturnType<typeof inputOf>>;
    const submit = (inputs: Input[], expectedPublicSignals?: (bigint | null)[][]) =>
      client.submitProof({
        circuit_id: circuitId,
        inputs,
        expected_public_signals: expectedPublicSignals,
        fresh: true,
      });
    const resultsOf = ({ task_id: taskId }: { task_id: string }): Promise<BatchResult[]> =>
      Readable.from(client.batchResults(taskId, { timeoutMs: TIMEOUT_MS })).toArray();

    const inputs: Input[] = [];
    for (const member of members) inputs.push(await inputOf(member));
    const batch = await submit(inputs, members.map(pinsOf));
    const isUnderWay = async () => (await network.unfinishedTasks()) <= scaled(PROOF_COUNT, PROOF_COUNT / 2);
    await until('the batch is under way', isUnderWay, TIMEOUT_MS, 500);
    await holdProofs(network);
    await killLeaderAndWorker(network);
    const results = await resultsOf(batch);
    const submissions = results.map(({ task_id: taskId }) => ({ taskIds: new Set([taskId]) }));
    assert.deepEqual(await auditDatabase(network, submissions), []);
    const retried = await network.query('SELECT FROM tasks WHERE attempt > 1');
    assert.notEqual(retried.length, 0, 'the kills must interrupt at least one task');
    t.diagnostic(`${retried.length} tasks were retried`);

    const [victim, other] = members as [Member, Member];
    for (const [difference, position, input] of [
      ['group', 0, await inputOf(victim, version - 1)],
      ['identity', 1, await inputOf({ ...other, message: victim.message })],
    ] as const) {
      await t.test(`a valid proof for another ${difference} is rejected if the item pins the outputs`, async () => {
        const [{ proof, public_signals: publicSignals = [] }] = (await resultsOf(await submit([input]))) as [
          BatchResult,
        ];
        const differences = signalsOf(victim).flatMap((signal, i) => (signal === publicSignals[i] ? [] : [i]));
        assert.deepEqual(differences, [position]);
        const attack = async (pins?: (bigint | null)[][]) => {
          await writeFile(network.failpointOf('workers'), JSON.stringify({ proof, publicSignals }));
          const [result] = await resultsOf(await submit([await inputOf(victim)], pins));
          const rejections = await network.query(
            `SELECT FROM task_events WHERE task_id = $1 AND kind = 'retry_scheduled' AND code = 'proof_invalid'`,
            [result?.task_id],
          );
          return { signals: result?.public_signals, rejections: rejections.length };
        };
        assert.deepEqual(await attack([pinsOf(victim)]), { signals: signalsOf(victim), rejections: 1 });
        // The same attack succeeds if the request has no expected public signals, so the substituted proof is valid.
        assert.deepEqual(await attack(), { signals: publicSignals, rejections: 0 });
      });
    }
    return { results, verifierSource: await client.solidityVerifier(circuitId) };
  });
  assert.deepEqual([...states.violations, ...loggedErrors], []);
  assert.deepEqual(
    results.map(({ public_signals: publicSignals }) => publicSignals),
    members.map(signalsOf),
  );
  const proofOf = (i: number) => results[i]?.proof ?? assert.fail(`item ${i} has no proof`);

  await t.test("Semaphore's verifyProof accepts every proof", async () => {
    for (const [i, { nullifier, message }] of members.entries()) {
      const isValid = await verifyProof({
        merkleTreeDepth: SEMAPHORE_DEPTH,
        merkleTreeRoot: `${root}`,
        nullifier: `${nullifier}`,
        message: `${message}`,
        scope: `${SCOPE}`,
        points: packGroth16Proof(proofOf(i) as never),
      });
      assert.equal(isValid, true, `proof ${i}`);
    }
  });

  await t.test('in an EVM, the exported verifier accepts every proof and rejects altered calldata', async () => {
    const anvil = await Anvil.start();
    t.after(() => anvil.stop());
    const verifier = await anvil.deploy(compile(verifierSource, 'Groth16Verifier'));
    const accepts = ([a0, a1, b0, b1, b2, b3, c0, c1, ...signals]: bigint[]) =>
      verifier.call<boolean>(
        'verifyProof',
        [a0, a1],
        [
          [b0, b1],
          [b2, b3],
        ],
        [c0, c1],
        signals,
      );
    const calls = members.map((member, i) => toCalldata(proofOf(i), signalsOf(member)).flat(2));
    for (const [i, words] of calls.entries()) assert.equal(await accepts(words), true, `proof ${i}`);
    const [first = [], second = []] = calls;
    const altered = [
      ...first.map((word, i) => first.with(i, word + 1n)),
      // The next entry adds the field modulus to the nullifier. The last entry combines the second member's proof with
      // the first member's public signals.
      first.with(9, (first[9] ?? 0n) + R),
      [...second.slice(0, 8), ...first.slice(8)],
    ];
    for (const [i, words] of altered.entries()) {
      assert.equal(await accepts(words), false, `alteration ${i}`);
    }
  });
});
