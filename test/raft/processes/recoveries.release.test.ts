import assert from 'node:assert/strict';
import { afterEach, describe, it } from 'node:test';
import { WITHOUT_OPENSSL } from '../../support/certificates.ts';
import { scaled } from '../../support/scale.ts';
import { encodeKvCommand, KvClient } from '../kv/index.ts';
import { Clients, describeViolation } from './clients.ts';
import { type ChildNode, eventually, ProcessCluster, retried } from './cluster.ts';

const TIMEOUT_MS = 1_000;
const KILLS = scaled(40, 200);

describe('a cluster of three processes with mutual TLS', { skip: WITHOUT_OPENSSL }, () => {
  let fixture: ProcessCluster;
  afterEach(() => fixture.close());

  /** Creates a client that sends requests to `nodes`, or to any running node if `nodes` is empty. */
  const client = (...nodes: readonly ChildNode[]): KvClient =>
    new KvClient({
      replicas: () => (nodes.length === 0 ? fixture.replicas() : nodes.map(({ replica }) => replica)),
      timeoutMs: 30_000,
    });

  it(`client operations remain linearizable through ${KILLS} rounds of killing and restarting a node`, async () => {
    fixture = new ProcessCluster({ timeoutMs: TIMEOUT_MS, snapshotThreshold: 200, trailingEntries: 50 });
    await fixture.cluster(['a', 'b', 'c']);
    const clients = new Clients(fixture, 6);
    for (let round = 1; round <= KILLS; round += 1) {
      await clients.waitForWrites(30);
      const leader = await fixture.leader();
      // Every fifth round kills a follower instead of the leader.
      const victim = round % 5 === 0 ? fixture.running().find((node) => node !== leader) : leader;
      assert.ok(victim);
      await victim.kill();
      await clients.waitForWrites(20);
      await fixture.start(victim.name);
    }
    await clients.stop();
    assert.equal(describeViolation(clients.check()), '');
    assert.ok(clients.tally.reads > 50, `${clients.tally.reads} reads`);
    await fixture.converge();
  });

  it('client operations remain linearizable while leaders are suspended and leadership is transferred', async () => {
    fixture = new ProcessCluster({ timeoutMs: TIMEOUT_MS });
    await fixture.cluster(['a', 'b', 'c']);
    const clients = new Clients(fixture, 6);
    for (let round = 0; round < 2; round += 1) {
      await clients.waitForWrites(50);
      const paused = await fixture.leader();
      paused.signal('SIGSTOP');
      await fixture.leader([paused.name]);
      paused.signal('SIGCONT');
      await clients.waitForWrites(50);
      await retried(async () => await (await fixture.leader()).request({ kind: 'transfer' }));
    }
    await clients.waitForWrites(50);
    await clients.stop();
    assert.equal(describeViolation(clients.check()), '');
    await fixture.converge();
  });

  it('the cluster replaces a suspended leader and does not apply a write that was sent to that leader during the suspension', async () => {
    fixture = new ProcessCluster({ timeoutMs: TIMEOUT_MS });
    await fixture.cluster(['a', 'b', 'c']);
    assert.equal(await client().put('before', 'yes'), '');
    const paused = await fixture.leader();
    paused.signal('SIGSTOP');
    const command = encodeKvCommand({ kind: 'put', key: 'late write', value: 'no' });
    const later = paused.replica.node.propose(command).then(
      () => 'committed',
      (error: { code: string }) => error.code,
    );
    await client(...fixture.running().filter((node) => node !== paused)).put('meanwhile', 'yes');
    paused.signal('SIGCONT');
    assert.notEqual(await later, 'committed');
    await fixture.converge();
    assert.equal(await paused.request({ kind: 'get', key: 'meanwhile' }), 'yes');
    assert.equal(await paused.request({ kind: 'get', key: 'late write' }), '');
  });

  it('on SIGTERM, the leader transfers leadership before it exits, and client operations remain linearizable', async () => {
    fixture = new ProcessCluster({ timeoutMs: 10_000 });
    await fixture.cluster(['a', 'b', 'c']);
    const clients = new Clients(fixture, 2);
    await clients.waitForWrites(20);
    const leader = await fixture.leader();
    leader.signal('SIGTERM');
    assert.equal(await leader.exited, 0);
    const statuses = await Promise.all(fixture.running().map((node) => node.status()));
    await clients.waitForWrites(1);
    await clients.stop();
    assert.ok(
      statuses.some(({ state }) => state === 'Leader'),
      'no node was leader when the old leader exited',
    );
    assert.equal(describeViolation(clients.check()), '');
    await fixture.converge();
  });

  it('a restarted node catches up after the leader has taken a snapshot of entries that the node missed', async () => {
    fixture = new ProcessCluster({ timeoutMs: 5_000, snapshotThreshold: 100, trailingEntries: 20 });
    await fixture.cluster(['a', 'b', 'c']);
    const leader = await fixture.leader();
    const offlineNode = fixture.running().find(({ name }) => name !== leader.name);
    assert.ok(offlineNode);
    await offlineNode.kill();
    await eventually(async () => {
      await leader.request({ kind: 'load', proposers: 8, durationMs: 300 });
      return (await leader.status()).snapshotIndex > 150;
    });
    const back = await fixture.start(offlineNode.name);
    const { appliedIndex } = await leader.status();
    await eventually(async () => (await back.status()).appliedIndex >= appliedIndex);
    assert.ok((await back.status()).snapshotIndex > 0);
    await fixture.converge();
  });
});
