/** Runs the allocation tutorial's backend and contract on a list of 20,000 wallets that changes while the contract pays. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { poseidon2 } from 'poseidon-lite/poseidon2';
import { poseidon3 } from 'poseidon-lite/poseidon3';
import { type Contract, compile } from '../../examples/chain.ts';
import { type Client, createClient } from '../../src/client/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { Anvil } from '../support/anvil.ts';
import { type DevProcess, startDev, succeeded, zkraft } from '../support/cli.ts';
import { freePort } from '../support/free-port.ts';
import type { TestProcess } from '../support/network/process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startBackend } from './backend.ts';

const EXAMPLE = join(PACKAGE_ROOT, 'examples/allocation');
const WALLETS = 20_000;
const ADDED = 100;
const CONCURRENT_CHECKS = 20;

interface Row {
  readonly address: string;
  readonly amount: bigint;
  readonly salt: string;
  readonly leaf: bigint;
}

const hex = (seed: string, digits: number): string =>
  `0x${createHash('sha256').update(seed).digest('hex').slice(0, digits)}`;

/** Returns a wallet's row. Each revision has another amount and salt. */
function rowOf(wallet: number, revision = 0): Row {
  const address = hex(`wallet ${wallet}`, 40);
  const amount = BigInt(1_000_000 * (revision + 1) + wallet);
  const salt = hex(`salt ${wallet} ${revision}`, 32);
  return { address, amount, salt, leaf: poseidon3([address, amount, salt]) };
}

const range = (count: number, first = 0, step = 1): number[] =>
  Array.from({ length: count }, (_, i) => first + i * step);

describe('an allocation of 20,000 wallets', () => {
  const dir = temporaryDirectory('allocation');
  const [REMOVED, CHANGED, PAID_THEN_CHANGED, WITH_OLD_PROOF] = [8, 5_000, 2_001, 12_345];
  const EARLY = range(10, 1, 2_000);
  /** The current list by wallet, and what each address should have received. */
  const list = new Map(range(WALLETS).map((wallet) => [wallet, rowOf(wallet)]));
  const paid = new Map<string, bigint>();
  const row = (wallet: number): Row => list.get(wallet) ?? assert.fail(`wallet ${wallet} is not listed`);
  const oracle = new IMT(
    poseidon2,
    16,
    0n,
    2,
    [...list.values()].map(({ leaf }) => leaf),
  );
  const oldClaims: unknown[][] = [];
  let network: DevProcess;
  let client: Client;
  let chain: Anvil;
  let contract: Contract;
  let backend: TestProcess | undefined;
  let port: number;

  const run = async (command: string) =>
    succeeded(await zkraft(command.split(' '), { ZKRAFT_URL: network.gatewayUrl }, dir)).stdout;

  /** Writes the file `TAG.csv`, imports it and tags the result. */
  async function store(tag: string, rows: Iterable<Row>, flags = '--sync --keep-positions --yes'): Promise<void> {
    const lines = Array.from(rows, ({ address, amount, salt }) => `${address},${amount},${salt}\n`);
    writeFileSync(join(dir, `${tag}.csv`), `address,amount,salt\n${lines.join('')}`);
    await run(`trees import allocation --leaves ${tag}.csv --hash-columns address,amount,salt ${flags}`);
    await run(`trees tag allocation ${tag}`);
  }

  async function serve(tag: string, file = `${tag}.csv`): Promise<void> {
    await backend?.stop();
    const variables = { ZKRAFT_URL: network.gatewayUrl, PORT: `${port}` };
    backend = await startBackend([join(EXAMPLE, 'backend.ts'), join(dir, file), tag], PACKAGE_ROOT, variables);
  }

  const setRoot = async (tag: string) => contract.send('setRoot', (await client.getTree('allocation', { tag })).root);
  const request = (path: string, method = 'GET') => fetch(`http://127.0.0.1:${port}${path}`, { method });
  const balanceOf = async (address: string) => BigInt(await chain.rpc('eth_getBalance', address, 'latest'));

  async function calldataOf({ address, amount }: Row): Promise<unknown[]> {
    const response = await request(`/claims/${address}`);
    assert.equal(response.status, 200, backend?.tail());
    const { calldata, ...rest } = (await response.json()) as { calldata: string[][] };
    assert.deepEqual([rest, calldata.length, calldata[3]?.slice(1).map(BigInt)], [{}, 4, [BigInt(address), amount]]);
    return calldata;
  }

  /** Claims through the backend, and checks that the contract pays only an address that it has not paid before. */
  async function claim(member: Row): Promise<void> {
    const sent = contract.send('claim', ...(await calldataOf(member)));
    if (paid.has(member.address)) await assert.rejects(sent, /already paid/);
    else await sent.then(() => paid.set(member.address, member.amount));
    assert.equal(await balanceOf(member.address), paid.get(member.address));
  }

  before(async () => {
    chain = await Anvil.start();
    network = await startDev(join(dir, 'network'), ['--rate-limit-enabled=false'], [4]);
    client = createClient({ url: network.gatewayUrl });
    port = await freePort();
    await store('list-1', list.values(), '--depth 16');
    await run(`circuits add claim --circom ${EXAMPLE}/claim.circom`);
    const verifier = await chain.deploy(compile(await run('circuits verifier claim'), 'Groth16Verifier'));
    const source = readFileSync(join(EXAMPLE, 'Allocation.sol'), 'utf8');
    contract = await chain.deploy(compile(source, 'Allocation'), verifier.address, oracle.root);
    await chain.transact({ to: contract.address, value: 10n ** 18n });
    await serve('list-1');
  });
  after(() => Promise.all([backend?.stop(), network?.stop(), chain?.stop()]));

  it('ten wallets claim from the first list', async () => {
    for (const wallet of EARLY) await claim(row(wallet));
    for (const wallet of [REMOVED, CHANGED, WITH_OLD_PROOF]) oldClaims.push(await calldataOf(row(wallet)));
    assert.equal(paid.size, 10);
  });

  it('the backend serves the tagged list during an unfinished sync', async () => {
    await client.removeLeaves('allocation', [0], { syncing: true });
    await calldataOf(row(0));
    await client.rollbackTree('allocation', { tag: 'list-1' });
  });

  it('the backend serves the tagged list after a sync that removes 1 row, changes 2 and adds 100', async () => {
    list.delete(REMOVED);
    for (const wallet of [REMOVED, PAID_THEN_CHANGED, CHANGED]) oracle.delete(wallet);
    for (const wallet of [PAID_THEN_CHANGED, CHANGED, ...range(ADDED, WALLETS)]) {
      list.set(wallet, rowOf(wallet, 1));
      oracle.insert(row(wallet).leaf);
    }
    await store('list-2', list.values());
    await claim(row(WALLETS - 1));
  });

  it('the new root replaces the old one, whose proofs are then rejected', async () => {
    await serve('list-2');
    await assert.rejects(contract.send('claim', ...(await calldataOf(row(CHANGED)))), /unknown root/);
    await setRoot('list-2');
    await run('trees untag allocation list-1');
    assert.equal(await contract.call('root'), oracle.root);
    for (const calldata of oldClaims) await assert.rejects(contract.send('claim', ...calldata), /unknown root/);
    assert.equal((await request(`/claims/${rowOf(REMOVED).address}`)).status, 404);
  });

  it('fifty wallets claim, and those that were paid before are refused', async () => {
    const sample = new Set([
      ...EARLY,
      WALLETS - 1,
      CHANGED,
      WITH_OLD_PROOF,
      ...range(10, WALLETS, 11),
      ...range(27, 9, 740),
    ]);
    assert.deepEqual([sample.size, sample.has(PAID_THEN_CHANGED)], [50, true]);
    for (const wallet of sample) await claim(row(wallet));
    assert.equal(paid.size, 50);
    assert.equal(await balanceOf(contract.address), 10n ** 18n - [...paid.values()].reduce((sum, each) => sum + each));
  });

  it("every member has zk-kit's path, and a nullifier that is spent only if the member was paid", async (t) => {
    const indices = new Map(oracle.leaves.map((leaf, index) => [leaf, index]));
    const members = list.values();
    let checked = 0;
    const check = async (): Promise<void> => {
      for (const { address, leaf } of members) {
        const index = indices.get(leaf) ?? assert.fail();
        const path = await client.lookupLeaf('allocation', leaf, { tag: 'list-2' });
        assert.deepEqual(
          [path.leaf_index, path.root, path.siblings, await contract.call('isPaid', address)],
          [index, `${oracle.root}`, oracle.createProof(index).siblings.map(String), paid.has(address)],
        );
        checked++;
      }
    };
    await Promise.all(range(CONCURRENT_CHECKS).map(check));
    assert.equal(checked, WALLETS - 1 + ADDED);
    t.diagnostic(`${checked} paths and nullifiers checked; ${paid.size} wallets paid`);
  });

  it('the backend refuses other requests and hosts, and accepts an address in upper case', async () => {
    const { address } = row(0);
    for (const path of ['/', '/claims/%', '/claims/$entry.leaf', '/claims/__proto__', `/claims/${address}0`])
      assert.equal((await request(path)).status, 400);
    assert.equal((await request(`/claims/${address}`, 'POST')).status, 400);
    const options = { host: '127.0.0.1', port, path: `/claims/${address}`, headers: { host: `example.org:${port}` } };
    const [response] = (await once(get(options), 'response')) as [IncomingMessage];
    assert.equal(response.resume().statusCode, 403);
    await calldataOf({ ...row(0), address: `0x${address.slice(2).toUpperCase()}` });
  });

  it('the backend serves nothing once its tag has moved or is gone, and logs no private value', async () => {
    await store('short', [row(0), row(2)]);
    for (const command of ['trees tag allocation list-2', 'trees untag allocation list-2']) {
      await run(command);
      // The new version has only the first of these rows.
      for (const wallet of [0, 3]) assert.equal((await request(`/claims/${row(wallet).address}`)).status, 503);
    }
    await backend?.stop();
    await backend?.closed;
    assert.equal(backend?.stderr.match(/A claim failed/g)?.length, 4);
    assert.doesNotMatch(backend?.stderr ?? '', /[\da-f]{20}|1000\d{3}/);
  });

  it('a paid wallet that was removed and added again is not paid again', async () => {
    await store('again', [row(0), row(1), rowOf(CHANGED, 2)]);
    await serve('again');
    await setRoot('again');
    for (const member of [row(0), row(1), rowOf(CHANGED, 2)]) await claim(member);
    assert.equal(paid.size, 51);
  });

  it('the backend does not start with the file of another tag, a damaged row, or two rows for an address', async () => {
    await store('twice', [row(0), row(2), rowOf(0, 1)]);
    writeFileSync(join(dir, 'damaged.csv'), `address,amount,salt\n${row(0).address},1e6,${row(0).salt}\n`);
    for (const [tag, file, problem] of [
      ['short', 'again.csv', /Error: .*line 3: short lacks this row/],
      ['twice', 'short.csv', /Error: .*lacks members of twice/],
      ['twice', 'twice.csv', /Error: .*line 4: the address has an earlier row/],
      ['short', 'damaged.csv', /Error: .*line 2: expected address,amount,salt/],
    ] as const) {
      const { message } = await serve(tag, file).then(
        () => assert.fail(`${file} was accepted`),
        (error: Error) => error,
      );
      assert.match(message, problem);
      assert.doesNotMatch(message, /[\da-f]{20}/);
    }
  });
});
