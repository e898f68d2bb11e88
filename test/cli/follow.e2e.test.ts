/** Tests `zkraft trees follow` with a contract that has its own event and numbers its leaves from 1. */
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite';
import type { Contract } from '../../examples/chain.ts';
import { type Client, createClient } from '../../src/client/index.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { Anvil } from '../support/anvil.ts';
import { callCli, start } from '../support/cli.ts';
import { startEgressProxy } from '../support/egress-proxy.ts';
import { until } from '../support/polling.ts';
import { DEPOSIT, deployPool, POOL_DEPTH } from '../support/pool-contract.ts';
import { rpcProxy } from '../support/rpc-proxy.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

describe('zkraft trees follow', () => {
  let fixture: TestGateway;
  let client: Client;
  let chain: Anvil;
  let pool: Contract;

  before(async () => {
    [fixture, chain] = await Promise.all([testGateway(), Anvil.start()]);
    client = createClient({ url: fixture.gateway.url });
    pool = await deployPool(chain);
    await pool.send('deposit', [11, 22, 33]);
  });
  after(() => Promise.all([fixture.gateway.close(), chain.stop()]));

  async function command(flags: string, depth = POOL_DEPTH): Promise<string[]> {
    const { tree_id: tree } = await client.createTree({ depth });
    const common = `--address ${pool.address} --leaf-arg commitment --confirmations 0 --poll-interval 20ms`;
    return [...`trees follow ${tree} --url ${fixture.gateway.url} ${common} ${flags}`.split(' '), '--event', DEPOSIT];
  }

  it("reaches the contract's root with --event alone, and with --first-index in place of a root", async () => {
    for (const [flags, state] of [
      ['--root-arg root', 'matches the last event'],
      ['--first-index 1 --root-call root()', 'caught up'],
    ]) {
      const { code, stdout } = await callCli(
        await command(`--rpc-url ${chain.url} --once --index-arg position ${flags}`),
      );
      assert.equal(code, 0);
      assert.match(stdout, /^Block 0 of 3 \(3 blocks behind\): version 0, 0 leaves/);
      assert.match(
        stdout,
        new RegExp(`Block 3 of 3 \\(${state}\\): version \\d, 3 leaves, root ${await pool.call('root')}\n$`),
      );
    }
  });

  it('follows with a mapping file, which hashes its leaves, and names a file that it cannot load', async () => {
    const file = join(temporaryDirectory('mapping'), 'pool.mjs');
    const { tree_id: tree } = await client.createTree({ kind: 'lean' });
    const flags = `--url ${fixture.gateway.url} --rpc-url ${chain.url} --address ${pool.address} --confirmations 0`;
    const args = [...`trees follow ${tree} ${flags} --once --no-root-check --mapping`.split(' '), file];
    const missing = await callCli(args);
    assert.deepEqual([missing.code, /--mapping \S+pool.mjs cannot be loaded/.test(missing.stderr)], [2, true]);
    const map = '({ args }, { hashLeaf }) => [{ leaf: hashLeaf([args.commitment, args.position]) }]';
    await writeFile(file, `export default { events: ['${DEPOSIT}'], map: ${map} };`);
    assert.equal((await callCli(args)).code, 0);
    const leaves = [11, 22, 33].map((commitment, i) => poseidon2([commitment, i + 1]));
    assert.equal((await client.getTree(tree)).root, String(new LeanIMT((a, b) => poseidon2([a, b]), leaves).root));
  });

  it('exits with code 3 and names the event if the roots differ', async () => {
    const { code, stderr } = await callCli(await command(`--rpc-url ${chain.url} --root-arg root`, POOL_DEPTH + 1));
    assert.equal(code, 3);
    assert.match(stderr, /^zkraft: .* at block 3, transaction 0x\w{64}, log index 0: .*depth.*\[tree_diverged\]$/m);
  });

  it('reaches the node through HTTP_PROXY and a local gateway directly, and names a proxy that refuses', async (t) => {
    const proxy = await startEgressProxy();
    t.after(proxy.close);
    const node = `node.invalid:${new URL(chain.url).port}`;
    const args = await command(`--rpc-url http://${node} --once --no-root-check`);
    const env = { http_proxy: '', no_proxy: '', NO_PROXY: '' };
    const refused = start(args, { ...env, HTTP_PROXY: `http://user:hunter3@${proxy.address}` });
    t.after(() => refused.kill());
    assert.match((await callCli(args, { ...env, HTTP_PROXY: proxy.url })).stdout, /root not compared.* 3 leaves/);
    assert.deepEqual([...new Set(proxy.tunnels)], [node]);
    await until(() => refused.stderr.includes('Retrying'));
    assert.match(
      refused.stderr,
      new RegExp(`RPC node .* the proxy ${proxy.address} \\(HTTP_PROXY\\) requires valid cred`),
    );
    assert.doesNotMatch(refused.stderr, /hunter/);
  });

  it('does not print an RPC URL that lacks its flag', async () => {
    const { code, stderr } = await callCli(await command('https://node.example/v2/SECRETKEY'));
    assert.deepEqual([code, /Unknown argument: (\S+)/.exec(stderr)?.[1]], [2, 'https://***']);
  });

  it('reports progress, failures and rollbacks without the key in ETH_RPC_URL, until it is interrupted', async (t) => {
    let isFailing = true;
    const url = await rpcProxy(t, ({ request, to }) =>
      isFailing ? Promise.reject(new Error(request.url)) : to(chain),
    );
    const follower = start(await command('--json --root-call root() --metrics-port 0'), {
      ETH_RPC_URL: `${url}/v2/SECRETKEY`,
    });
    t.after(() => follower.kill());
    await until(() => follower.stderr.includes('Warning: the RPC node responded to eth_chainId with an error: ***'));
    const scrape = async () => {
      const text = await (await fetch(JSON.parse(follower.stdout.split('\n')[0] as string).url)).text();
      return ['seconds', 'blocks'].map(
        (unit) => new RegExp(`^zkraft_follower_lag_${unit}{tree=.*} (.+)`, 'm').exec(text)?.[1],
      );
    };
    const [seconds, blocks] = await scrape();
    assert.deepEqual([Number(seconds) > 0, blocks], [true, undefined]);
    isFailing = false;
    const revert = await chain.snapshot();
    for (const leaf of [44, 55]) {
      await pool.send('deposit', [leaf]);
      const root = await pool.call('root');
      await until(() => new RegExp(`"state":"caught_up",.*"root":"${root}"`).test(follower.stdout));
      await revert();
    }
    assert.equal((await scrape())[1], '0');
    assert.equal(await follower.stop('SIGINT'), 0);
    const events = follower.stdout.split('\n').flatMap((line) => (line === '' ? [] : [JSON.parse(line)]));
    const rollbacks = events.filter(({ event }) => event === 'rollback');
    assert.deepEqual(
      rollbacks.map(({ to_version, version, size }) => [to_version, version, size]),
      [[1, 3, 3]],
    );
    assert.doesNotMatch(follower.stdout + follower.stderr, /SECRETKEY/);
  });
});
