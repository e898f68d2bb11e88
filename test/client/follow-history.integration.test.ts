/** Tests mappings, the comparison of roots and bulk catch-up, with a real gateway and a simulated chain. */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { after, before, beforeEach, describe, it } from 'node:test';
import { InMemoryDB, Merkletree } from '@iden3/js-merkletree';
import { LeanIMT } from '@zk-kit/lean-imt';
import { poseidon2 } from 'poseidon-lite';
import {
  CONTRACT,
  type RpcRequest,
  type SimulatedEvent,
  serveNode,
  simulatedNode,
} from '../../bench/trees/simulated-chain.ts';
import { type Client, createClient, type FollowOptions, followTree, type Mapping } from '../../src/client/node.ts';
import { type TestGateway, testGateway } from '../gateway/support.ts';

const PUT = 'Put(uint256 index, uint256 leaf, uint256 root)';
const WITH_ROOTS: Mapping = {
  events: [PUT],
  map: ({ args: { index, leaf, root } }) => [{ index, leaf, root }],
};
const WITH_CALL: Mapping = {
  events: [PUT],
  root: { call: 'root()' },
  map: ({ args: { index, leaf } }) => [{ index, leaf }],
};
/** Without an index, only the contract's function reveals a missing event. */
const APPENDS: Mapping = { ...WITH_CALL, map: ({ args }) => [{ leaf: args.leaf }] };

// biome-ignore lint/suspicious/noExplicitAny: tests alter arbitrary JSON
type Fault = (request: RpcRequest, honest: () => any) => unknown;

describe('followTree on a simulated chain', () => {
  let fixture: TestGateway;
  let client: Client;
  let node: Awaited<ReturnType<typeof serveNode>>;
  let chain: { head: number; events: SimulatedEvent[] };
  let reference: LeanIMT;
  let tree: string;
  let fault: Fault | undefined;
  let requests: RpcRequest[];

  before(async () => {
    fixture = await testGateway();
    client = createClient({ url: fixture.gateway.url });
    node = await serveNode((request) => {
      requests.push(request);
      const honest = () => simulatedNode(chain)(request);
      return fault ? fault(request, honest) : honest();
    });
  });
  after(() => Promise.all([fixture.gateway.close(), node.close()]));
  beforeEach(async () => {
    chain = { head: 0, events: [] };
    reference = new LeanIMT((a, b) => poseidon2([a, b]));
    tree = (await client.createTree({ kind: 'lean' })).tree_id;
  });

  /** Emits an event `gap` blocks after the head, and confirms it. */
  function emit(words: bigint[], root: bigint, gap = 1): void {
    chain.head += gap;
    chain.events.push({ block: chain.head, signature: 'Put(uint256,uint256,uint256)', words: [...words, root], root });
  }
  function put(index: number, leaf: number, gap = 1): void {
    if (index === reference.size) reference.insert(BigInt(leaf));
    else reference.update(index, BigInt(leaf));
    emit([BigInt(index), BigInt(leaf)], reference.root, gap);
  }
  const append = (leaves: number[], gap = 1) => leaves.map((leaf) => put(reference.size, leaf, gap));
  const range = (count: number) => Array.from({ length: count }, (_, i) => i + 1);
  const leavesOf = async () => (await Readable.from(client.treeLeaves(tree)).toArray()).flat().map(Number);
  const versions = async () => (await client.treeVersions(tree, { limit: 100 })).versions.toReversed();
  const count = (method: string) => requests.filter((request) => request.method === method).length;
  const onLogs =
    (change: (logs: { blockNumber: string }[], query: { fromBlock: number; toBlock: number }) => unknown): Fault =>
    ({ method, params }, honest) =>
      method === 'eth_getLogs' ? change(honest(), params[0]) : honest();
  const omitting = (block: number) => onLogs((logs) => logs.filter((log) => Number(log.blockNumber) !== block));

  function follow(mapping: Mapping, options: Partial<FollowOptions> & { fault?: Fault } = {}, via = client) {
    [fault, requests] = [options.fault, []];
    const defaults = { rpcUrl: node.url, address: CONTRACT, confirmations: 0, once: true, pollMs: 1 };
    return followTree(via, tree, { ...defaults, mapping, ...options });
  }

  it('passes blocks without logs on a node whose bloom filters are all ones', async () => {
    append([1, 2], 3);
    const { state, block } = await follow(WITH_ROOTS, {
      fault: ({ method }, honest) =>
        method === 'eth_getBlockByNumber' ? { ...honest(), logsBloom: `0x${'f'.repeat(512)}` } : honest(),
    });
    assert.deepEqual([state, block, await leavesOf()], ['matches_event', chain.head, [1, 2]]);
  });

  describe('history', () => {
    it('applies old events in bulk, and makes a version of each of the newest 100 roots', async () => {
      for (const i of range(150)) put(i % 10 === 0 ? i >> 1 : reference.size, i, i % 3 === 0 ? 1 : 0);
      const { tree: result, state } = await follow(WITH_ROOTS, { blockRange: 7 });
      assert.deepEqual([state, result.version, await leavesOf()], ['matches_event', 101, reference.leaves.map(Number)]);
      assert.deepEqual(
        (await versions()).slice(1).map(({ root }) => root),
        chain.events.slice(-99).map(({ root }) => String(root)),
      );
      assert.equal((await versions())[0]?.root, String(chain.events.at(-100)?.root));
    });

    it('applies many appends and updates as one sync, which is undone if it cannot be completed', async () => {
      for (const leaf of range(40)) put(leaf - 1, leaf, Number(leaf === 1));
      await follow(WITH_CALL);
      for (const i of range(80)) put(i % 2 === 0 ? i / 2 - 1 : reference.size, 100 + i, Number(i === 1));
      const stop = new AbortController();
      const killed = createClient({
        url: fixture.gateway.url,
        fetch: (url, init) => fetch(url, init).finally(() => init?.method === 'PATCH' && stop.abort()),
      });
      await assert.rejects(follow(WITH_CALL, { signal: stop.signal }, killed), { code: 'cancelled' });
      await assert.rejects(client.treePath(tree, 0), { code: 'tree_syncing' });
      const refused = createClient({
        url: fixture.gateway.url,
        fetch: async (url, init) =>
          init?.method === 'POST' && String(url).endsWith('/leaves')
            ? new Response('', { status: 403 })
            : await fetch(url, init),
      });
      await assert.rejects(follow(WITH_CALL, {}, refused), { code: 'forbidden' });
      assert.equal((await client.treePath(tree, 0)).leaf, '1');
      await follow(WITH_CALL);
      assert.deepEqual(await leavesOf(), reference.leaves.map(Number));
      assert.deepEqual(
        (await versions()).map(({ change }) => change.type),
        ['create', 'append', 'update', 'rollback', 'update', 'rollback', 'update', 'append'],
      );
    });

    it('resumes inside an event whose changes need several requests', async () => {
      emit([0n, 0n], 0n);
      const changes = [{ leaf: 1n, root: 1n }, { leaf: 2n }, { index: 0n, leaf: 3n }, { root: poseidon2([3, 2]) }];
      const mapping = { events: [PUT], map: () => changes };
      for (let version = 1; version <= 2; version++) {
        const stop = new AbortController();
        const onProgress = ({ tree }: { tree: { version: number } }) => tree.version === version && stop.abort();
        await assert.rejects(follow(mapping, { signal: stop.signal, onProgress }), { code: 'cancelled' });
      }
      assert.deepEqual([(await follow(mapping)).state, await leavesOf()], ['matches_event', [3, 2]]);
    });

    it('stores the duplicates of a contract, also in a tree of hashed rows', async () => {
      tree = (await client.createTree({ kind: 'lean', row_length: 2 })).tree_id;
      append([11, 11, 22]);
      put(2, 11);
      await follow(WITH_ROOTS);
      assert.deepEqual(await leavesOf(), [11, 11, 11]);
    });

    it('follows a sparse tree, and names the event whose key collides', async () => {
      tree = (await client.createTree({ kind: 'sparse', depth: 8 })).tree_id;
      const trie = new Merkletree(new InMemoryDB(new Uint8Array()), true, 8);
      for (const [method, key, value] of [
        ['add', 1n, 10n],
        ['add', 2n, 20n],
        ['update', 1n, 11n],
        ['add', 3n, 30n],
        ['delete', 2n, 0n],
      ] as const) {
        await trie[method](key, value);
        emit([key, value], (await trie.root()).bigInt());
      }
      chain.head += 64;
      const mapping: Mapping = { ...WITH_CALL, map: ({ args }) => [{ key: args[0], value: args[1] || null }] };
      const { tree: result, state } = await follow(mapping);
      assert.deepEqual([state, result.size, result.version], ['caught_up', 2, 1]);
      for (const key of [4n, 129n, 5n]) emit([key, 1n], 1n);
      chain.head += 64;
      await assert.rejects(follow(mapping), { code: 'key_collision', message: /at block 71,/ });
      assert.equal((await client.getTree(tree)).size, 3);
    });

    it('stops at an event on which the mapping fails, with the earlier events and none of its changes', async () => {
      append([11, 22, 33]);
      for (const [bad, message] of [
        [() => assert.fail('no leaf'), /failed on Put\(index, leaf, root\): no leaf/],
        [() => [{ leaf: 1n }, { leaf: -1n }], /bad change for Put.*: changes\[1\].leaf is not a field element/],
        [() => [{ leaf: 1n }, { index: 5n, leaf: 1n }], /is for index 5, but the tree's next index is 2/],
        [() => [{ index: undefined, leaf: 1n }], /changes\[0\].index is undefined; check the names/],
        [() => [{ key: 1n, value: 1n }], /must be \{ leaf \} or \{ index, leaf \} for a lean tree/],
        [() => Promise.reject(new Error('late')), /must return an array/],
      ] as const) {
        const map: Mapping['map'] = ({ args }) => (args.index === 1n ? (bad() as never) : [{ leaf: args.leaf }]);
        await assert.rejects(follow({ ...WITH_CALL, map }), ({ code, message: text }: NodeJS.ErrnoException) => {
          assert.match(text, /at block 2, transaction 0x\w+, log index 1: /);
          assert.match(text, message);
          return code === 'tree_diverged';
        });
        assert.deepEqual(await leavesOf(), [11]);
      }
      assert.deepEqual([(await follow(WITH_CALL)).state, await leavesOf()], ['caught_up', [11, 22, 33]]);
    });
  });

  describe('roots', () => {
    it('publishes nothing if the contract has another hash [mutant:follow-call-unchecked]', async () => {
      emit([0n, 11n], 5n);
      emit([1n, 22n], 6n);
      const error = { code: 'tree_diverged', message: /root at block 1 is 5, .* other than Poseidon.* zero value/ };
      await assert.rejects(follow(WITH_CALL), error);
      assert.equal((await client.getTree(tree)).version, 0);
      assert.equal((await follow(WITH_CALL, { rootCheck: false })).state, 'unchecked');
      await assert.rejects(follow(WITH_CALL), error);
      assert.deepEqual(await leavesOf(), []);
    });

    it('has compared nothing while no block is confirmed, or the contract did not exist at the confirmed one', async () => {
      append([11], 5);
      assert.equal((await follow(WITH_CALL, { confirmations: 12 })).state, 'unchecked');
      const young: Fault = ({ method, params }, honest) =>
        method === 'eth_call' && params[1].blockHash ? '0x' : honest();
      assert.equal((await follow(WITH_CALL, { confirmations: 2, fault: young })).state, 'unchecked');
    });

    it('needs a source of roots', async () => {
      append([11, 22]);
      const rootless = { ...WITH_CALL, root: undefined };
      await assert.rejects(follow(rootless), { field: 'rootCall', message: /at block 1,.*--no-root-check/ });
      assert.deepEqual(await leavesOf(), []);
      await follow(WITH_ROOTS);
      append([33]);
      await assert.rejects(follow(rootless), { field: 'rootCall', message: /the last event, at block 3/ });
    });

    it('rolls back to the last verified version, and reads again from there', async () => {
      append([11]);
      await follow(APPENDS);
      append([22, 33]);
      await follow(APPENDS, { rootCheck: false, fault: omitting(2) });
      assert.deepEqual(await leavesOf(), [11, 33]);
      assert.equal((await follow(APPENDS)).state, 'caught_up');
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
      assert.equal((await versions())[3]?.change.to_version, 1);
    });

    it('recovers from an omitted append that only an index after a later update exposes', async () => {
      append([11, 22]);
      put(0, 12);
      append([33]);
      chain.head += 64;
      await assert.rejects(follow(WITH_CALL, { fault: omitting(2) }), /is for index 2, but the tree's next index is 1/);
      assert.deepEqual([(await follow(WITH_CALL)).state, await leavesOf()], ['caught_up', [12, 22, 33]]);
    });

    it('records long runs without events ever more rarely, and reads them again if the root differs', async () => {
      append([11]);
      chain.head = 200_000;
      await follow(WITH_CALL, { confirmations: 64, blockRange: 1_000 });
      const { version } = await client.getTree(tree);
      assert.ok(version <= 3, String(version));
      await follow(WITH_CALL, { confirmations: 64 });
      assert.equal(count('eth_getLogs'), 0);
      chain.events.push({ ...(chain.events[0] as SimulatedEvent), block: 9, words: [0n, 12n, 12n], root: 12n });
      await follow(WITH_CALL, { confirmations: 64 });
      assert.deepEqual(await leavesOf(), [12]);
    });

    it('with roots only from events, reads again from the last one, and notices a forged one [mutant:follow-last-event-unchecked]', async () => {
      append([11, 22], 10_000);
      chain.head += 10_000;
      await follow(WITH_ROOTS, { confirmations: 64, fault: omitting(20_000) });
      await follow(WITH_ROOTS, { confirmations: 64 });
      assert.deepEqual(await leavesOf(), [11, 22]);
      append([666]);
      await follow(WITH_ROOTS);
      Object.assign(chain.events.at(-1) ?? {}, { words: [2n, 33n, poseidon2([poseidon2([11, 22]), 33])] });
      await assert.rejects(follow(WITH_ROOTS), {
        message: /does not report the tree's last event.*--to-version 2 --yes$/,
      });
      await client.rollbackTree(tree, 2);
      await follow(WITH_ROOTS);
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
    });

    it('does not report that it has caught up if the node lacks the state, and can select a block by number', async () => {
      append([11, 22]);
      const refusing =
        (isRefused: (block: unknown) => boolean): Fault =>
        ({ method, params }, honest) =>
          method === 'eth_call' && isRefused(params[1]) ? assert.fail('missing trie node') : honest();
      await assert.rejects(follow(WITH_CALL, { fault: refusing((block) => block !== 'latest') }), {
        code: 'rpc_unavailable',
        message: /missing trie node.*lower confirmations/,
      });
      const { state } = await follow(WITH_CALL, { fault: refusing((block) => typeof block === 'object') });
      assert.equal(state, 'caught_up');
    });
  });

  describe('providers', () => {
    it("remembers a provider's range limit, and needs little more than one call for each range", async () => {
      append([11, 22, 33]);
      chain.head = 2_064;
      const limited = onLogs((logs, query) => (query.toBlock - query.fromBlock < 10 ? logs : assert.fail('too wide')));
      await follow(WITH_CALL, { confirmations: 64, fault: limited });
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
      assert.ok(requests.length < 260, String(requests.length));
    });

    it('names the remedy for pruned history', async () => {
      append([11], 1_000);
      const pruned = onLogs((logs, query) => (query.fromBlock < 900 ? assert.fail('history unavailable') : logs));
      await assert.rejects(
        follow(WITH_CALL, { fault: pruned }),
        /unavailable; if it has pruned block 0, set fromBlock/,
      );
      assert.equal((await follow(WITH_CALL, { fault: pruned, fromBlock: 990 })).state, 'caught_up');
    });

    it('passes over a height without a block, but not over a block that the node merely lacks', async () => {
      append([11, 22], 3);
      const missing =
        (isSkipped: boolean): Fault =>
        ({ method, params: [tag] }, honest) => {
          if (method !== 'eth_getBlockByNumber') return honest();
          if (Number(tag) === 4) assert.fail('null round');
          if (Number(tag) === 5) return null;
          const isChild = isSkipped && (tag === 'latest' || Number(tag) === 6);
          return isChild ? { ...honest(), parentHash: `0x${'4'.padStart(64, '0')}` } : honest();
        };
      await assert.rejects(follow(WITH_CALL, { fault: missing(false) }), /null round/);
      await follow(WITH_CALL, { fault: missing(true) });
      assert.deepEqual(await leavesOf(), [11, 22]);
    });

    it('orders logs that are numbered for each transaction', async () => {
      put(0, 11);
      append([22, 33], 0);
      await follow(APPENDS, { fault: onLogs((logs) => logs.map((log) => ({ ...log, logIndex: '0x0' })).reverse()) });
      assert.deepEqual(await leavesOf(), [11, 22, 33]);
    });
  });
});
