import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { PROPOSAL_LIMITS, type RaftNode, TRAILING_ENTRIES } from '../../../src/raft/node/index.ts';
import { DiskStallWatch, FreeSpaceGuard } from '../../../src/raft/storage/index.ts';
import { ListMachine } from '../list-machine.ts';
import { text } from './cluster-fixture.ts';
import { LocalNetwork } from './local-network.ts';
import { createTestNode, MemoryNodeStorage } from './memory-node.ts';
import { eventually, pause, retried, virtualRuntime } from './virtual-time.ts';

const TIMEOUT_MS = 150;
const { now } = virtualRuntime;

interface TestNode {
  readonly node: RaftNode<string>;
  readonly storage: MemoryNodeStorage;
  readonly machine: ListMachine;
  readonly fatal: { code: string; message: string }[];
  freeBytes: number;
}

describe('a node on a simulated disk', () => {
  let network: LocalNetwork;
  let nodes: TestNode[];
  beforeEach(() => {
    network = new LocalNetwork(virtualRuntime.defer);
    nodes = [];
  });
  afterEach(async () => {
    for (const { storage, node } of nodes) {
      storage.disk.autoSync = true;
      storage.disk.sync();
      await node.close();
    }
  });

  async function start(name: string, bootstrap: boolean, exitAfterMs = 10_000): Promise<TestNode> {
    const stall = new DiskStallWatch({ electionTimeoutMs: TIMEOUT_MS, exitAfterMs, now });
    const storage = new MemoryNodeStorage(name, stall);
    const machine = new ListMachine();
    const fixture = {
      storage,
      machine,
      fatal: [] as TestNode['fatal'],
      freeBytes: 2 ** 40,
    } as unknown as TestNode & { node: unknown };
    const node = createTestNode<string>(
      {
        name,
        bootstrap,
        connect: network.connector(name),
        heartbeatTimeoutMs: TIMEOUT_MS,
        electionTimeoutMs: TIMEOUT_MS,
        promoteAfterActiveMs: 50,
        runtime: virtualRuntime,
        onFatal: (error) => fixture.fatal.push(error),
      },
      {
        storage,
        stall,
        proposals: { ...PROPOSAL_LIMITS, countMax: 100, bytesMax: 10_000, commandBytesMax: 1_000 },
        freeSpace: new FreeSpaceGuard({
          location: name,
          now,
          probeIntervalMs: 20,
          probe: async () => fixture.freeBytes,
        }),
      },
    );
    Object.assign(fixture, { node });
    await node.open();
    await node.start(machine);
    nodes.push(fixture);
    return fixture;
  }

  async function three(): Promise<[TestNode, TestNode, TestNode]> {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    const others = [await start('b', false), await start('c', false)] as const;
    for (const name of ['b', 'c']) {
      await retried(() => a.node.addPeer(name));
      await retried(() => a.node.promote(name));
    }
    return [a, ...others];
  }

  it('a sole voter acknowledges a proposal only after fsync (Raft safety rule 1)', async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    await pause(30);
    a.storage.disk.autoSync = false;
    let isAcknowledged = false;
    const write = a.node.propose(text('x')).then(() => {
      isAcknowledged = true;
    });
    await pause(50);
    assert.equal(isAcknowledged, false);
    a.storage.disk.sync();
    await write;
  });

  it('a leader commits an entry that both followers have stored, even while its own fsync is pending', async () => {
    const [a] = await three();
    await pause(50);
    a.storage.disk.autoSync = false;
    const { result } = await a.node.propose(text('by the two others')).catch((error) => ({ result: error.code }));
    // Nodes b and c commit the entry. The leader cannot apply the entry until the write to its own disk completes.
    assert.equal(result, 'outcome_unknown');
    await eventually(() =>
      nodes.slice(1).every(({ machine }) => machine.applied.some((e) => e.text === 'by the two others')),
    );
  });

  it('a follower acknowledges entries only after fsync (Raft safety rule 1)', async () => {
    const [a, b, c] = await three();
    await pause(50);
    for (const { storage } of [b, c]) storage.disk.autoSync = false;
    let isAcknowledged = false;
    const write = a.node.propose(text('x')).then(
      () => {
        isAcknowledged = true;
      },
      () => {},
    );
    await pause(60);
    assert.equal(isAcknowledged, false, 'only one of three nodes has synced the entry');
    b.storage.disk.sync();
    await eventually(() => isAcknowledged);
    await write;
  });

  it('a leader steps down and does not campaign while its disk is stalled (Raft safety rule 3)', async () => {
    const [a, b, c] = await three();
    a.storage.disk.autoSync = false;
    const lost = a.node.propose(text('x')).catch((error) => error.code);
    await eventually(() => a.node.status().state !== 'Leader');
    await eventually(() => [b, c].some(({ node }) => node.status().state === 'Leader'));
    assert.equal(await lost, 'outcome_unknown');
    const { term } = a.node.status();
    for (const { node } of [b, c]) await node.close();
    await pause(6 * TIMEOUT_MS);
    assert.equal(a.node.status().state, 'Follower');
    assert.ok(a.node.status().term <= term + 1);
    assert.deepEqual(a.fatal, []);
  });

  it('a leader completes pending proposals and rejects new ones during a leadership transfer', async () => {
    const [a] = await three();
    await pause(50);
    a.storage.disk.autoSync = false;
    const before = a.node.propose(text('before')).then(
      () => 'committed',
      (error) => error.code,
    );
    await pause(10);
    const moved = a.node.transferLeadership('b');
    await pause(20);
    const meanwhile = await Promise.race([a.node.propose(text('x')).catch((error) => error.code), pause(40)]);
    a.storage.disk.autoSync = true;
    a.storage.disk.sync();
    assert.equal(meanwhile, 'not_leader');
    assert.equal(await before, 'committed');
    assert.equal(await moved, 'b');
  });

  it('a node stops with log_write_failed when its disk stalls for longer than exitAfterMs (Raft safety rule 3)', async () => {
    const a = await start('a', true, 600);
    await eventually(() => a.node.status().state === 'Leader');
    a.storage.disk.autoSync = false;
    const lost = a.node.propose(text('x')).catch((error) => error.code);
    await eventually(() => a.fatal.length === 1);
    assert.equal(a.fatal[0]?.code, 'log_write_failed');
    assert.equal(await lost, 'outcome_unknown');
    assert.equal(a.node.status().state, 'Shutdown');
  });

  it('a node stops after a failed log write and does not retry the write (Raft safety rule 3)', async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    await pause(30);
    a.storage.disk.failNext(new Error('EIO'));
    const syncs = a.storage.disk.syncs;
    await assert.rejects(a.node.propose(text('x')), { code: 'outcome_unknown' });
    await assert.rejects(a.node.propose(text('y')), { code: 'shutting_down' });
    await pause(30);
    assert.equal(a.fatal.length, 1);
    assert.equal(a.storage.disk.syncs, syncs);
  });

  it('90 concurrent proposals need at most three fsyncs (group commit)', async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    await pause(30);
    const before = a.storage.disk.syncs;
    a.storage.disk.autoSync = false;
    const writes = Array.from({ length: 90 }, (_, i) => a.node.propose(text(`${i}`)));
    await pause(20);
    while (a.storage.disk.sync() > 0 || a.machine.applied.filter((e) => e.text !== '').length < 90) await pause(1);
    await Promise.all(writes);
    assert.ok(a.storage.disk.syncs - before <= 3, `${a.storage.disk.syncs - before} syncs for 90 commands`);
  });

  it('a leader limits the size of each proposal, and the number and total size of pending proposals', async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    a.storage.disk.autoSync = false;
    const outcomes = Array.from({ length: 101 }, () => a.node.propose(text('x')).catch((error) => error.code));
    assert.equal(await outcomes[100], 'overloaded');
    a.storage.disk.autoSync = true;
    a.storage.disk.sync();
    await Promise.all(outcomes);
    a.storage.disk.autoSync = false;
    const large = Array.from({ length: 11 }, () => a.node.propose(new Uint8Array(950)).catch((error) => error.code));
    assert.equal(await large[10], 'overloaded');
    assert.equal(await a.node.propose(new Uint8Array(1_001)).catch((error) => error.code), 'invalid_request');
    a.storage.disk.autoSync = true;
    a.storage.disk.sync();
    await Promise.all(large);
  });

  it('a leader rejects proposals while its disk is nearly full, and accepts proposals again when space is freed', async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    await a.node.propose(text('fits'));
    a.freeBytes = 100 * 2 ** 20;
    await eventually(() =>
      a.node.propose(text('x')).then(
        () => false,
        (error) => error.code === 'disk_full',
      ),
    );
    assert.deepEqual([a.node.status().state, a.node.briefStatus().isFull], ['Leader', true]);
    a.freeBytes = 2 ** 40;
    await retried(() => a.node.propose(text('fits again')));
    assert.equal(a.node.briefStatus().isFull, false);
  });

  it('a leader transfers leadership when its disk is nearly full', async () => {
    const [a, b, c] = await three();
    a.freeBytes = 100 * 2 ** 20;
    await eventually(() => [b, c].some(({ node }) => node.status().state === 'Leader'));
    const next = [b, c].find(({ node }) => node.status().state === 'Leader');
    await retried(async () => next?.node.propose(text('there is room here')));
  });

  it('a leader whose disk is nearly full remains leader if the other voters cannot form a quorum by themselves', async () => {
    const [a, , c] = await three();
    await c.node.close();
    await pause(3 * TIMEOUT_MS);
    a.freeBytes = 100 * 2 ** 20;
    await eventually(() => a.node.briefStatus().isFull);
    // Node a must remain leader, because a leader stores its own entries even with a nearly full disk. As a follower,
    // node a would drop node b's entries. With node c stopped, those entries could not reach a quorum.
    await pause(10 * TIMEOUT_MS);
    assert.equal(a.node.status().state, 'Leader');
    a.freeBytes = 2 ** 40;
    await retried(() => a.node.propose(text('there is room again')));
  });

  it('the default snapshot policy retains 10,240 log entries after a snapshot (Raft safety rule 4)', () => {
    assert.equal(TRAILING_ENTRIES, 10_240);
  });
});
