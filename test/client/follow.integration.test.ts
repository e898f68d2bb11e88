/**
 * Tests `followTree` with anvil and a real gateway. Most tests of forks use neither the index nor the root of the
 * events, because those would reveal, and so repair, a divergence.
 */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { after, before, beforeEach, describe, it, type TestContext } from 'node:test';
import type { Chain, Contract } from '../../examples/chain.ts';
import {
  type Client,
  createClient,
  type FollowOptions,
  type FollowProgress,
  followTree,
} from '../../src/client/node.ts';
import { R } from '../../src/common/index.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';
import { Anvil } from '../support/anvil.ts';
import { until } from '../support/polling.ts';
import { ANNOUNCED, DEPOSIT, deployPool, NOTED, POOL_DEPTH } from '../support/pool-contract.ts';
import { execute } from '../support/postgres.ts';
import { ReferenceTree } from '../support/reference-trees.ts';
import { type RpcCall, rpcProxy } from '../support/rpc-proxy.ts';
import { deploySemaphore } from '../support/semaphore-contract.ts';

const CHECKED = { indexArg: 'position', rootArg: 'root', firstIndex: 1 };
const ANNOUNCEMENTS = { event: ANNOUNCED, leafArg: 'leaves', indexArg: 'index' };
/** With this many confirmations, a follower reads only ranges of blocks. */
const SETTLED = 64;

describe('followTree', () => {
  let fixture: TestGateway;
  let client: Client;
  /** `other` has the same chain ID and the same pool address as `chain`, so it acts as another fork. */
  let chain: Anvil;
  let other: Anvil;
  let pool: Contract;
  let otherPool: Contract;
  let restore = async (): Promise<unknown> => undefined;
  let tree: string;

  before(async () => {
    [fixture, chain, other] = await Promise.all([testGateway(), Anvil.start(), Anvil.start(['--timestamp', '1000'])]);
    client = createClient({ url: fixture.gateway.url });
    pool = await deployPool(chain);
    otherPool = await deployPool(other);
  });
  after(() => Promise.all([fixture.gateway.close(), chain.stop(), other.stop()]));

  async function reset(): Promise<void> {
    await restore();
    const reverts = [await chain.snapshot(), await other.snapshot()];
    restore = () => Promise.all(reverts.map((revert) => revert()));
    tree = (await client.createTree({ depth: POOL_DEPTH })).tree_id;
  }
  beforeEach(reset);

  const mine = (blocks: number, node: Chain = chain) => node.rpc('anvil_mine', blocks);
  const height = async () => Number(await chain.rpc('eth_blockNumber'));
  /** Deposits each leaf in a block of its own. */
  async function deposit(leaves: readonly number[], into = pool): Promise<void> {
    for (const leaf of leaves) await into.send('deposit', [leaf]);
  }
  const leavesOf = async () => (await Readable.from(client.treeLeaves(tree)).toArray()).flat().map(Number);
  const changes = async () =>
    (await client.treeVersions(tree, { limit: 100 })).versions.map(({ change }) => change.type).reverse();

  function follow(options: Record<string, unknown> = {}, via = client): Promise<FollowProgress> {
    const event = (options.preset ?? options.mapping) === undefined ? DEPOSIT : undefined;
    const rootCheck = event === undefined || (options.rootArg ?? options.rootCall) !== undefined;
    const defaults = { rpcUrl: chain.url, address: pool.address, event, leafArg: 'commitment', rootCheck };
    return followTree(via, tree, { ...defaults, confirmations: 0, once: true, pollMs: 2, ...options } as FollowOptions);
  }

  /** Starts a follower that runs until the end of the test. */
  function start(t: TestContext, options: Record<string, unknown> = {}) {
    const stop = new AbortController();
    const retries: string[] = [];
    let reached = -1;
    let failure: unknown;
    const running = follow({
      once: false,
      signal: stop.signal,
      onProgress: ({ block, state }: FollowProgress) => {
        if (state !== 'reading') reached = block;
      },
      onRetry: ({ message }: Error) => retries.push(message),
      ...options,
    }).catch((error) => {
      failure = error;
    });
    t.after(async () => {
      stop.abort();
      await running;
      assert.equal(Object(failure).code, 'cancelled', String(failure));
    });
    const waitFor = (condition: () => boolean | Promise<boolean>) =>
      until(() => (failure === undefined ? condition() : Promise.reject(failure)), String(condition));
    return {
      retries,
      reaches: (block: number) => waitFor(() => reached === block),
      has: (leaves: number[]) => waitFor(async () => String(await leavesOf()) === String(leaves)),
      warns: (pattern: RegExp, times = 1) => waitFor(() => retries.filter((m) => pattern.test(m)).length >= times),
    };
  }

  /** Responds like a node that has the blocks up to `last`, and returns no logs for later ones. */
  async function lagging({ method, params, to }: RpcCall, last: number): Promise<unknown> {
    if (method === 'eth_getLogs') {
      return (await to(chain)).filter(({ blockNumber }: { blockNumber: string }) => Number(blockNumber) <= last);
    }
    if (method !== 'eth_getBlockByNumber') return await to(chain);
    if (params[0] === 'latest') return await chain.rpc(method, `0x${last.toString(16)}`, false);
    return Number(params[0]) > last ? null : await to(chain);
  }

  describe('events', () => {
    it('a followed tree cannot be synced with a list', async () => {
      await deposit([1]);
      await follow();
      await assert.rejects(client.importLeaves(tree, [1n, 2n], { sync: true }), /follows a contract/);
      assert.deepEqual(await leavesOf(), [1]);
    });

    it('applies only confirmed events, makes one version for each root, and resumes from the cursor', async () => {
      await pool.send('deposit', [11, 22]);
      const root = String(await pool.call('root'));
      await deposit([33, 44]);
      const first = await follow({ ...CHECKED, confirmations: 2 });
      const head = await height();
      assert.deepEqual([first.tree.root, first.tree.version], [root, 2]);
      assert.deepEqual([first.block, first.head, first.lag], [head - 2, head, 0]);
      assert.equal(first.state, 'matches_event');
      const second = await follow(CHECKED);
      assert.deepEqual([second.tree.root, second.tree.version], [String(await pool.call('root')), 4]);
      assert.equal((await follow({ ...CHECKED, confirmations: 3 })).tree.version, 4);
    });

    it('writes the cursor of the first release, from which every later release must resume', async () => {
      await deposit([11]);
      const { tree: result } = await follow(CHECKED);
      const { number, hash } = await chain.rpc<{ number: string; hash: string }>(
        'eth_getBlockByNumber',
        'latest',
        false,
      );
      assert.equal(
        result.cursor,
        `follow:31337:d73783da53d5:45b3a7f690ae:50cbeb1ec6c0:1:1:0:0:0:${Number(number)}:${hash}`,
      );
    });

    it('accepts the usual forms of a declaration', async () => {
      await deposit([11, 22]);
      for (const [event, leafArg] of [
        ['Deposit(\n  bytes32 indexed commitment,\n  uint32 position,\n  address,\n  bytes32\n)', 'commitment'],
        ['Deposit (index_topic_1 bytes32 commitment, uint32 position, address sender, bytes32 root)', 'commitment'],
        ['Deposit(bytes32 indexed,uint32,address,bytes32)', '0'],
      ]) {
        tree = (await client.createTree()).tree_id;
        await follow({ event, leafArg });
        assert.deepEqual(await leavesOf(), [11, 22], event);
      }
    });

    it('applies an event whose string argument is not valid UTF-8', async () => {
      await pool.send('note', 11, new Uint8Array([0xff]));
      await follow({ event: NOTED, leafArg: 'leaf' });
      assert.deepEqual(await leavesOf(), [11]);
    });

    it('applies a history in one version without rootArg, and checks it with the next root', async () => {
      await deposit([11, 22, 33, 44]);
      await mine(SETTLED - 1);
      await follow({ ...CHECKED, rootArg: undefined, confirmations: SETTLED });
      const { tree: result } = await follow(CHECKED);
      assert.deepEqual([result.root, result.version], [String(await pool.call('root')), 2]);
    });

    it('rejects invalid options, and names the option', async () => {
      for (const [options, field, message] of [
        [{ rpcUrl: 'wss://node.example/secret' }, 'rpcUrl', /^(?!.*secret).*must be a URL/],
        [{ address: '0x12' }, 'address', /40 hexadecimal digits/],
        [{ address: `0x${'12'.repeat(20)}` }, 'address', /has no contract on chain 31337/],
        [{ event: 'Deposit' }, 'event', /needs a declaration such as/],
        [{ leafArg: 'leaf' }, 'leafArg', /--leaf-arg.*commitment, position, sender, root$/],
        [{ event: 'E(uint256[] indexed commitment)' }, 'leafArg', /not indexed/],
        [{ ...ANNOUNCEMENTS, rootArg: 'leaves' }, 'rootArg', /has the type uint256\[\]/],
        [{ rootCheck: true }, 'rootCall', /--root-call.*--no-root-check/],
        [{ rootCall: 'root' }, 'rootCall', /must name the root's function/],
        [{ rootCall: 'rootOf(uint256)' }, 'rootCall', /root.args/],
        [{ rootCall: 'getLastRoot()' }, 'rootCall', /returns no root on chain 31337/],
        [{ blockRange: 0 }, 'blockRange', /blockRange/],
        [{ firstIndex: 2 }, 'firstIndex', /0 or 1/],
        [{ preset: 'semaphore', group: 0 }, 'preset', /needs a lean tree/],
      ] as const) {
        await assert.rejects(follow(options), { code: 'invalid_request', field, message });
      }
    });

    it('needs the first index only if the events have no root', async () => {
      await deposit([11]);
      await assert.rejects(follow({ indexArg: 'position' }), {
        code: 'tree_diverged',
        message: /is for index 1, but the tree's next index is 0; .*--first-index/,
      });
      await follow({ indexArg: 'position', rootArg: 'root' });
      await deposit([22]);
      assert.equal((await follow({ indexArg: 'position', firstIndex: 1, rootCall: 'root()' })).state, 'caught_up');
      assert.deepEqual(await leavesOf(), [11, 22]);
    });

    it('stops at a wrong root between right ones, and says where [mutant:follow-root-unchecked]', async () => {
      const reference = await ReferenceTree.create({ kind: 'fixed', depth: POOL_DEPTH, zeroValue: 0n });
      const blocks: number[] = [];
      for (const [index, leaf] of [11n, 22n, 33n].entries()) {
        reference.append([leaf]);
        const root = leaf === 22n ? 5n : reference.path(0).root;
        blocks.push((await pool.send('announce', [leaf], index, root)).blockNumber);
      }
      await mine(SETTLED);
      const { transactions } = await chain.rpc<{ transactions: string[] }>(
        'eth_getBlockByNumber',
        `0x${blocks[1]?.toString(16)}`,
        false,
      );
      await assert.rejects(follow({ ...ANNOUNCEMENTS, rootArg: 'root' }), {
        code: 'tree_diverged',
        message: new RegExp(`at block ${blocks[1]}, transaction ${transactions[0]}, log index 0: the event's root 5 `),
      });
      assert.deepEqual([await leavesOf(), await changes()], [[11], ['create', 'append']]);
    });

    it('divides the changes of one event if a proxy refuses them as too large', async () => {
      await pool.send('announce', [11, 22, 33, 44, 55], 0, 0);
      await mine(SETTLED);
      const limited = createClient({
        url: fixture.gateway.url,
        async fetch(url, init) {
          const isTooLarge = JSON.parse(String(init?.body ?? '{}')).leaves?.length > 2;
          return isTooLarge ? new Response('', { status: 413 }) : await fetch(url, init);
        },
      });
      await follow(ANNOUNCEMENTS, limited);
      assert.deepEqual(await leavesOf(), [11, 22, 33, 44, 55]);
    });

    it('stops at a gap, a duplicate, a leaf outside the field or a log of another layout', async () => {
      for (const [leaf, index, message] of [
        [33, 3, /is for index 3, but the tree's next index is 2; .* skips an index/],
        [33, 1, /is for index 1, but the tree's next index is 2; .* repeats an index/],
        [R, 2, /changes\[0\].leaf is not below r/],
      ] as const) {
        await reset();
        await pool.send('announce', [11, 22], 0, 0);
        await pool.send('announce', [leaf], index, 0);
        await mine(SETTLED);
        await assert.rejects(follow(ANNOUNCEMENTS), { code: 'tree_diverged', message });
        assert.deepEqual(await leavesOf(), [11, 22]);
      }
      await reset();
      await deposit([11]);
      await assert.rejects(follow({ event: DEPOSIT.replace(' indexed', '') }), /check which of them are indexed/);
    });

    it('follows a Semaphore group, and reports a wrong contract, group or first block', async () => {
      const semaphore = await deploySemaphore(chain);
      for (let i = 0; i < 2; i++) await semaphore.send('createGroup');
      await semaphore.send('addMember', 0, 99);
      await semaphore.send('addMembers', 1, [11, 22]);
      await semaphore.send('updateMember', 1, 11, 33, [22]);
      await semaphore.send('removeMember', 1, 22, [33]);
      await semaphore.send('addMember', 1, 44);
      await mine(1);
      tree = (await client.createTree({ kind: 'lean' })).tree_id;
      const options = { preset: 'semaphore', group: 1, address: semaphore.address };
      await assert.rejects(follow({ ...options, group: 2 }), { field: 'group', message: /does not exist/ });
      await assert.rejects(follow({ ...options, address: pool.address }), /is not a Semaphore v4 contract/);
      await assert.rejects(follow({ ...options, fromBlock: await height() }), {
        code: 'tree_diverged',
        message: /its events lead to another root.*fromBlock/,
      });
      const { tree: result } = await follow(options);
      assert.equal(result.root, String(await semaphore.call('getMerkleTreeRoot', 1)));
      assert.deepEqual(await leavesOf(), [33, 0, 44]);
      await assert.rejects(follow({ ...options, group: 0 }), /follows another contract or group/);
    });
  });

  describe('the tree', () => {
    it('continues an imported tree only from a given block', async () => {
      await deposit([11, 22]);
      const fromBlock = (await height()) + 1;
      const revert = await chain.snapshot();
      await deposit([33]);
      await client.appendLeaves(tree, ['11', '22']);
      await assert.rejects(follow(CHECKED), { field: 'fromBlock' });
      await assert.rejects(follow({ ...CHECKED, fromBlock: fromBlock - 1 }), /is for index 1, .* next index is 2/);
      await follow({ ...CHECKED, fromBlock });
      await revert();
      await deposit([44]);
      await follow({ ...CHECKED, fromBlock });
      assert.deepEqual(await leavesOf(), [11, 22, 44]);
    });

    it('refuses a tree that another client changed, until that is undone [mutant:follow-foreign-change]', async () => {
      await deposit([11]);
      await follow();
      await client.updateLeaves(tree, [{ leaf_index: 0, leaf: '5' }]);
      await deposit([22]);
      await assert.rejects(follow(), { code: 'tree_diverged', message: /trees rollback \S+ --to-version 1 --yes,/ });
      await client.rollbackTree(tree, 1, { restore_members: true });
      await follow();
      assert.deepEqual(await leavesOf(), [11, 22]);
    });

    it('continues after a database restore, and stops if the tree is replaced by one of the same name', async () => {
      await deposit([11, 22]);
      tree = 'restored';
      const { tree_id: id } = await client.createTree({ name: tree, depth: POOL_DEPTH });
      const restore = [
        'DELETE FROM tree_pages WHERE tree_id = $1 AND version > 1',
        'DELETE FROM tree_versions WHERE tree_id = $1 AND version > 1',
      ].map((statement, i) => `step${i} AS (${statement})`);
      let reports = 0;
      const onProgress = (progress: FollowProgress) => {
        if (progress.state !== 'reading' && progress.tree.size === 2) reports++;
      };
      const stopped = assert.rejects(follow({ ...CHECKED, once: false, onProgress }), { code: 'tree_not_found' });
      await until(() => reports > 0);
      await execute(fixture.connectionString, `WITH ${restore} UPDATE trees SET version = 1 WHERE id = $1`, [id]);
      await until(async () => (await client.getTree(tree)).version === 2);
      assert.deepEqual(await leavesOf(), [11, 22]);
      await client.deleteTree(tree);
      await client.createTree({ name: tree, depth: POOL_DEPTH });
      await stopped;
      assert.deepEqual(await leavesOf(), []);
    });

    it('refuses a tree with the cursor of another chain, event or program', async (t) => {
      await deposit([11]);
      await follow();
      const rpcUrl = await rpcProxy(t, ({ method, to }) => (method === 'eth_chainId' ? '0x1' : to(chain)));
      await assert.rejects(follow({ rpcUrl }), /follows chain 31337, not chain 1;/);
      await assert.rejects(follow({ leafArg: 'root' }), /follows other events/);
      await client.appendLeaves(tree, [], { cursor: 'row 7' });
      await assert.rejects(follow(), /has the cursor of another program/);
    });

    it('applies each event once although the gateway fails and loses responses', async () => {
      await deposit([11, 22, 33, 44]);
      let requests = 0;
      const flaky = createClient({
        url: fixture.gateway.url,
        retry: { retriesMax: 0 },
        fetch: async (url, init) => {
          if (++requests % 5 === 0) return new Response('<html>', { status: 502 });
          const response = await fetch(url, init);
          return init?.method === 'GET' ? response : Promise.reject(new Error('lost'));
        },
      });
      await follow(CHECKED, flaky);
      assert.deepEqual(await leavesOf(), [11, 22, 33, 44]);
    });

    it('applies each event once although three followers compete [mutant:follow-unconditional]', async () => {
      // A zero does not change the root, so only the version shows that it was appended.
      const leaves = [0, 0, 0, 1, 0, 0, 2, 0];
      await deposit(leaves);
      await Promise.all([follow(), follow(), follow({ confirmations: 3 })]);
      assert.deepEqual(await leavesOf(), leaves);
    });
  });

  describe('reorganizations', () => {
    for (const [confirmations, mode] of [
      [0, 'by block [mutant:follow-parent-unchecked]'],
      [SETTLED, 'by range [mutant:follow-range-unchecked]'],
    ] as const) {
      it(`survives one before any call while it reads ${mode}`, async (t) => {
        let [calls, reorganizeAt] = [0, 0];
        let reorganize = async (): Promise<void> => {};
        const rpcUrl = await rpcProxy(t, async ({ to }) => {
          if (++calls === reorganizeAt) await reorganize();
          return await to(chain);
        });
        for (reorganizeAt = 1; reorganizeAt === 1 || calls >= reorganizeAt - 1; reorganizeAt++) {
          await reset();
          await deposit([11]);
          const revert = await chain.snapshot();
          await deposit([22]);
          await follow();
          await deposit([33]);
          await mine(confirmations);
          reorganize = async () => {
            await revert();
            await deposit([44, 55]);
            await mine(confirmations);
          };
          calls = 0;
          await follow({ rpcUrl, confirmations });
          if (calls < reorganizeAt) await reorganize();
          await follow({ confirmations });
          assert.deepEqual(await leavesOf(), [11, 44, 55], `before call ${reorganizeAt}`);
        }
        assert.ok(reorganizeAt > 6);
      });
    }

    it('follows a longer, an equally long and a shorter chain, and one that adds an event to an empty block', async (t) => {
      const rollbacks: number[] = [];
      const follower = start(t, { onRollback: (version: number) => rollbacks.push(version) });
      await deposit([11]);
      let revert = await chain.snapshot();
      await deposit([22, 23]);
      await follower.has([11, 22, 23]);
      for (const leaves of [[31, 32, 33], [41, 42, 43], [51]]) {
        await revert();
        revert = await chain.snapshot();
        await deposit(leaves);
        await follower.has([11, ...leaves]);
      }
      assert.deepEqual(rollbacks, [1, 4, 8]);
      revert = await chain.snapshot();
      await mine(3);
      await follower.reaches(await height());
      await revert();
      await deposit([61]);
      await follower.has([11, 51, 61]);
      assert.equal(rollbacks.length, 3);
    });

    it('recognizes a shorter chain after a restart', async () => {
      const revert = await chain.snapshot();
      await deposit([11, 22, 33]);
      await follow();
      await revert();
      await deposit([44]);
      await follow();
      assert.deepEqual(await leavesOf(), [44]);
    });

    it('restores a member whose replacement was reorganized away', async () => {
      const map = ({ args }: { args: Record<string, unknown> }) => [{ index: 0, leaf: args.commitment }];
      const options = { mapping: { events: [DEPOSIT], map }, rootCheck: false };
      await deposit([11]);
      await follow(options);
      const revert = await chain.snapshot();
      await deposit([22]);
      await follow(options);
      await revert();
      await mine(2);
      await follow(options);
      assert.deepEqual(await leavesOf(), [11]);
    });

    it('does not take a tagged version before a gap for the one from which it started', async () => {
      await client.tagTree(tree, 'empty');
      await client.appendLeaves(tree, ['5']);
      const fromBlock = (await height()) + 1;
      const revert = await chain.snapshot();
      await deposit([11]);
      await follow({ fromBlock });
      await execute(fixture.connectionString, 'UPDATE trees SET oldest_version = 2 WHERE id = $1', [tree]);
      await revert();
      await deposit([22]);
      await assert.rejects(follow({ fromBlock }), /the tree retains no version from before/);
      assert.deepEqual(await leavesOf(), [5, 11]);
    });

    it('stops if the reorganization is older than the retained versions', async () => {
      const revert = await chain.snapshot();
      await deposit([11, 22]);
      await follow();
      await execute(fixture.connectionString, 'DELETE FROM tree_versions WHERE tree_id = $1 AND version = 0', [tree]);
      await revert();
      await deposit([33, 44]);
      await assert.rejects(follow(), {
        code: 'tree_diverged',
        message: new RegExp(`replaced block ${(await height()) - 1}, and the tree retains no version from before`),
      });
      assert.deepEqual(await leavesOf(), [11, 22]);
    });

    it('does not take the logs of a node on another fork', async (t) => {
      await deposit([11, 22]);
      await deposit([91, 92], otherPool);
      await Promise.all([mine(SETTLED), mine(SETTLED, other)]);
      let reads = 0;
      const rpcUrl = await rpcProxy(t, ({ method, to }) => to(method === 'eth_getLogs' && ++reads < 3 ? other : chain));
      await follow({ rpcUrl, confirmations: SETTLED });
      assert.deepEqual(
        [await leavesOf(), await changes()],
        [
          [11, 22],
          ['create', 'append'],
        ],
      );
    });

    it('lets the follower whose fork grows prevail over one whose fork does not [mutant:follow-fight]', async (t) => {
      await deposit([11, 22]);
      await deposit([91, 92], otherPool);
      start(t);
      const stuck = start(t, { rpcUrl: other.url });
      // After a rollback, both followers compete for the next version, and the loser waits for its node's next block.
      const mineUntil = (condition: () => boolean | Promise<boolean>) =>
        until(async () => (await condition()) || mine(1).then(() => false), String(condition));
      await mineUntil(() => stuck.retries.some((message) => /another follower/.test(message)));
      await deposit([33, 44]);
      await mineUntil(async () => String(await leavesOf()) === '11,22,33,44');
      const { version } = await client.getTree(tree);
      stuck.retries.length = 0;
      await stuck.warns(/another follower|is behind/, 5);
      assert.deepEqual([await leavesOf(), (await client.getTree(tree)).version], [[11, 22, 33, 44], version]);
    });
  });

  describe('providers', () => {
    it('waits for a node that is behind, even after an earlier rollback [mutant:follow-lag-rolled-back]', async (t) => {
      await deposit([11]);
      const revert = await chain.snapshot();
      await deposit([22]);
      const last = await height();
      await follow();
      await revert();
      await mine(1);
      await deposit([33]);
      const { tree: before } = await follow();
      let isBehind = true;
      const follower = start(t, {
        rpcUrl: await rpcProxy(t, (call) => (isBehind ? lagging(call, last) : call.to(chain))),
      });
      await follower.warns(/is behind/, 3);
      assert.equal((await client.getTree(tree)).version, before.version);
      isBehind = false;
      await deposit([44]);
      await follower.has([11, 33, 44]);
    });

    it('skips no recent event if the logs come from a node that is behind [mutant:follow-empty-logs]', async (t) => {
      const last = await height();
      await deposit([11, 22, 33]);
      let calls = 0;
      const rpcUrl = await rpcProxy(t, (call) =>
        call.method === 'eth_getLogs' && ++calls % 4 !== 0 ? lagging(call, last) : call.to(chain),
      );
      await follow({ rpcUrl, fromBlock: last + 1 });
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
    });

    it('adapts to limits on ranges and results, and tolerates errors and untidy logs', async (t) => {
      const leaves = Array.from({ length: 12 }, (_, i) => i + 1);
      await deposit(leaves.slice(0, 10));
      await mine(150);
      await pool.send('deposit', leaves.slice(10));
      await mine(SETTLED);
      const faults = [
        () => new Response('<html>Bad gateway</html>', { status: 502 }),
        () => new Response('<html>Welcome</html>'),
        () => new Response('', { status: 429, headers: { 'retry-after': '0' } }),
        () => null,
        () => [{ blockNumber: 'pending' }],
        (call: RpcCall) => call.request.socket.destroy(),
      ];
      let calls = 0;
      const served: number[] = [];
      const rpcUrl = await rpcProxy(t, async (call) => {
        if (++calls % 7 === 0) return faults[(calls / 7) % faults.length]?.(call);
        if (call.method !== 'eth_getLogs') return await call.to(chain);
        const blocks = call.params[0].toBlock - call.params[0].fromBlock + 1;
        if (blocks > 20) return Response.json({ error: { code: -32_600, message: 'range too wide' } }, { status: 400 });
        const logs = await call.to(chain);
        if (logs.length > 4) throw new Error('query returned more than 4 results');
        served.push(blocks);
        // This provider also cuts its results short without saying so.
        const kept = logs.slice(0, 3);
        const removed = kept.map((log: object) => ({ ...log, logIndex: '0x9', removed: true }));
        return [...kept, ...removed, ...kept].reverse();
      });
      await follow({ rpcUrl, confirmations: SETTLED });
      assert.deepEqual(await leavesOf(), leaves);
      assert.ok(Math.min(...served) <= 4 && Math.max(...served.slice(-8)) > 10, String(served));
    });

    it('skips no event if a provider cuts its results short at the end of a block', async (t) => {
      await pool.send('deposit', [11, 22]);
      await deposit([33]);
      await mine(SETTLED);
      const rpcUrl = await rpcProxy(t, async ({ method, to }) =>
        method === 'eth_getLogs' ? (await to(chain)).slice(0, 2) : to(chain),
      );
      await follow({ rpcUrl, confirmations: SETTLED });
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
    });

    it('sends user information as Basic authentication, and reveals no credential [mutant:follow-url-leak]', async (t) => {
      const seen = new Set<string>();
      const url = await rpcProxy(t, ({ request: { url, headers } }) => {
        seen.add(`${url} ${Buffer.from(headers.authorization?.slice(6) ?? '', 'base64')}`);
        throw new Error(`bad key PATHKEY, QUERY KEY or p@ss of alice in localhost${url} with ${headers.authorization}`);
      });
      const rpcUrl = `${url.replace('//127.0.0.1', '//alice:p%40ss@localhost')}/v3/PATHKEY?key=QUERY%20KEY`;
      const errors: Error[] = [];
      await follow({ rpcUrl, onRetry: (error: Error) => errors.push(error) }).catch((error) => errors.push(error));
      assert.deepEqual([...seen], ['/v3/PATHKEY?key=QUERY%20KEY alice:p@ss']);
      assert.equal(errors.length, 10);
      for (const { message, cause } of errors) {
        assert.match(message, /with an error: bad key \*{3}, \*{3} or \*{3} of \*{3} in \*{6} with Basic \*{3}$/);
        assert.equal(cause, undefined);
      }
    });

    it('stops at once if the provider denies the first call', async (t) => {
      const rpcUrl = await rpcProxy(t, () => new Response('', { status: 401 }));
      await assert.rejects(follow({ rpcUrl, once: false }), { code: 'rpc_unavailable', message: /HTTP 401/ });
    });
  });
});
