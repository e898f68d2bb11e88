import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ReadAhead } from '../../../src/raft/node/core-view.ts';
import type { RaftNode } from '../../../src/raft/node/index.ts';
import { DiskStallWatch } from '../../../src/raft/storage/index.ts';
import { ListMachine } from '../list-machine.ts';
import { text } from './cluster-fixture.ts';
import { LocalNetwork } from './local-network.ts';
import { createTestNode, MemoryNodeStorage } from './memory-node.ts';
import { eventually, retried, virtualRuntime } from './virtual-time.ts';

const settled = () => new Promise((resolve) => setImmediate(resolve));

describe('ReadAhead', () => {
  /**
   * Creates a `ReadAhead` over a stub log with entries 11 to 100. The last ten are in memory, and each load reads a
   * window of five entries.
   */
  function createFixture() {
    const loads: { from: number; done: () => void; fail: (error: Error) => void }[] = [];
    const failures: unknown[] = [];
    const world = { window: 0, retryPeers: () => {} };
    const readAhead = new ReadAhead({
      log: {
        firstIndex: () => 11,
        lastIndex: () => 100,
        residentTo: (lo) => {
          if (lo > 90) return 101;
          return lo >= world.window && lo < world.window + 5 ? world.window + 5 : lo;
        },
        load: (from, hi) => {
          assert.equal(hi, 101);
          return new Promise((resolve, reject) => {
            const done = () => {
              world.window = from;
              resolve();
            };
            loads.push({ from, done, fail: reject });
          });
        },
      },
      enqueue: (deliver) => deliver(() => world.retryPeers()),
      failed: (error) => failures.push(error),
    });
    return { readAhead, loads, failures, world };
  }

  it('ReadAhead does not load entries that are in memory or compacted', () => {
    const { readAhead, loads } = createFixture();
    assert.deepEqual(
      [91, 100, 10].map((from) => readAhead.isLoaded(from)),
      [true, true, true],
    );
    assert.equal(loads.length, 0);
  });

  it('ReadAhead loads one range of entries at a time and lets the core read that range before loading the next range', async () => {
    const { readAhead, loads, world } = createFixture();
    assert.deepEqual([readAhead.isLoaded(20), readAhead.isLoaded(20), readAhead.isLoaded(50)], [false, false, false]);
    assert.deepEqual(
      loads.map(({ from }) => from),
      [20],
    );
    const seen: boolean[] = [];
    world.retryPeers = () => seen.push(readAhead.isLoaded(20), readAhead.isLoaded(50));
    loads[0]?.done();
    await settled();
    assert.deepEqual(seen, [true, false]);
    assert.deepEqual(
      loads.map(({ from }) => from),
      [20, 50],
    );
  });

  it('ReadAhead loads ranges of entries in request order and skips ranges that the core has stopped requesting', async () => {
    const { readAhead, loads, world } = createFixture();
    for (const from of [20, 50, 70]) readAhead.isLoaded(from);
    // When the leader retries, the peer that needed entry 20 requests entry 25, the peer that needed entry 50 repeats
    // its request, and the peer that needed entry 70 requests nothing.
    world.retryPeers = () => {
      readAhead.isLoaded(25);
      readAhead.isLoaded(50);
    };
    loads[0]?.done();
    await settled();
    world.retryPeers = () => {
      readAhead.isLoaded(25);
    };
    loads[1]?.done();
    await settled();
    world.retryPeers = () => {};
    loads[2]?.done();
    await settled();
    assert.deepEqual(
      loads.map(({ from }) => from),
      [20, 50, 25],
    );
  });

  it('ReadAhead reports a failed disk read', async () => {
    const { readAhead, loads, failures } = createFixture();
    readAhead.isLoaded(20);
    loads[0]?.fail(new Error('EIO'));
    await settled();
    assert.match(String(failures[0]), /EIO/);
  });
});

describe('a peer that needs entries which the leader has evicted from memory', () => {
  const TIMEOUT_MS = 150;

  it('new peers catch up on entries that are only on the disk of the leader, and the leader reads none of those entries synchronously', async () => {
    const network = new LocalNetwork(virtualRuntime.defer);
    const nodes: RaftNode<string>[] = [];
    const start = async (name: string) => {
      const stall = new DiskStallWatch({ electionTimeoutMs: TIMEOUT_MS, now: virtualRuntime.now });
      const storage = new MemoryNodeStorage(name, stall, { residentBytesMax: 40_000, windowBytesMax: 15_000 });
      const machine = new ListMachine();
      const node = createTestNode<string>(
        {
          name,
          bootstrap: name === 'a',
          connect: network.connector(name),
          heartbeatTimeoutMs: TIMEOUT_MS,
          electionTimeoutMs: TIMEOUT_MS,
          autoPromote: false,
          runtime: virtualRuntime,
          onFatal: (error) => assert.fail(error),
        },
        { storage, stall, maxMessageBytes: 10_000 },
      );
      await node.open();
      await node.start(machine);
      nodes.push(node);
      return { node, machine, storage };
    };
    const a = await start('a');
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 2_000; i += 50) {
      await Promise.all(Array.from({ length: 50 }, (_, j) => a.node.propose(text(`${i + j} ${'x'.repeat(100)}`))));
    }
    let reads = 0;
    let scans = 0;
    const { disk } = a.storage;
    const { get, scan } = disk;
    disk.get = (key) => {
      if (key.startsWith('e')) reads += 1;
      return get.call(disk, key);
    };
    disk.scan = (range) => {
      scans += 1;
      return scan.call(disk, range);
    };
    const others = [await start('b'), await start('c')];
    for (const name of ['b', 'c']) await retried(() => a.node.addPeer(name));
    const appliedTexts = ({ machine }: { machine: ListMachine }) =>
      machine.applied.map((entry) => entry.text).filter((word) => word !== '');
    await eventually(() => others.every((item) => appliedTexts(item).length === 2_000), 30_000);
    for (const item of others) assert.deepEqual(appliedTexts(item), appliedTexts(a));
    assert.equal(reads, 0, 'entries were read synchronously');
    assert.ok(scans > 0, 'nothing was read ahead');
    await Promise.all(nodes.map((node) => node.close()));
  });
});
