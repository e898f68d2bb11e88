import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { afterEach, beforeEach, describe, it, type TestContext } from 'node:test';
import { Registry } from 'prom-client';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { createRaftMetrics, grpcTransport, RAFT_METRICS, type RaftMetrics } from '../../../src/raft/index.ts';
import { freePort } from '../../support/free-port.ts';
import { listen } from '../../support/listen.ts';
import { appliedTexts, DiskCluster, eventually, retried, text } from './cluster-fixture.ts';

/** Public metric names that dashboards depend on. */
const NAMES = ['raft_state', 'raft_term', 'raft_commit_index', 'raft_applied_index', 'raft_num_peers', 'raft_leader'];

/** Fetches Prometheus metrics as a map from `name{labels}` to value. */
async function scrape(url: string): Promise<ReadonlyMap<string, number>> {
  const page = await (await fetch(url)).text();
  const lines = page.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
  return new Map(
    lines.map((line) => [line.slice(0, line.lastIndexOf(' ')), Number(line.slice(line.lastIndexOf(' ')))]),
  );
}

async function serve(test: TestContext, registry: Registry): Promise<string> {
  const server = createServer(async (_request, response) => {
    response.end(await registry.metrics());
  });
  const { url } = await listen(server);
  test.after(() => server.close());
  return `${url}/metrics`;
}

describe('Raft metrics', () => {
  let fixture: DiskCluster;
  beforeEach(() => {
    fixture = new DiskCluster();
  });
  afterEach(() => fixture.close());

  async function start(test: TestContext, name: string, bootstrap: boolean) {
    const registry = new Registry();
    const metrics: RaftMetrics = createRaftMetrics(registry);
    const raftAddress = `127.0.0.1:${await freePort()}`;
    const started = await fixture.start(name, {
      raftAddress,
      bootstrap,
      heartbeatTimeoutMs: 5_000,
      electionTimeoutMs: 5_000,
      snapshotThreshold: 20,
      trailingEntries: 5,
      observer: metrics.node,
      connect: grpcTransport({
        listen: raftAddress,
        security: { mode: 'insecure' },
        observer: metrics.transport,
        logger: silentLogger,
      }),
    });
    metrics.watch(started.node);
    return { ...started, raftAddress, url: await serve(test, registry) };
  }

  it('the Raft metrics report the state of a three-node cluster that uses the gRPC transport', async (test) => {
    const a = await start(test, 'a', true);
    await eventually(() => a.node.status().state === 'Leader');
    for (let i = 0; i < 60; i += 1) await a.node.propose(text(`${i}`));
    await eventually(() => a.node.status().snapshotIndex >= 40);
    const others = [await start(test, 'b', false), await start(test, 'c', false)];
    for (const { name, raftAddress } of others) {
      await retried(() => a.node.addPeer(raftAddress));
      await retried(() => a.node.promote(name));
    }
    await a.node.propose(text('60'));
    await eventually(() => others.every((item) => appliedTexts(item).includes('59')));
    await eventually(async () => (await scrape(a.url)).get('raft_peer_lag_entries{peer="b"}') === 0);
    await eventually(async () => ((await scrape(a.url)).get('raft_event_loop_lag_seconds_count') ?? 0) >= 1);

    const leader = await scrape(a.url);
    const at = (name: string): number => leader.get(name) ?? Number.NaN;
    for (const name of NAMES) assert.ok(leader.has(name), name);
    const status = a.node.status();
    assert.deepEqual([at('raft_state'), at('raft_leader'), at('raft_num_peers')], [2, 1, 3]);
    assert.equal(at('raft_term'), status.term);
    assert.ok(at('raft_applied_index') >= 61 && at('raft_applied_index') <= status.appliedIndex);
    assert.ok(at('raft_commit_index') >= 61);
    assert.equal(at('raft_commit_seconds_count'), 61);
    assert.ok(at('raft_apply_entries_total') >= 61);
    for (const name of [
      'raft_append_fsync_seconds',
      'raft_append_entries',
      'raft_apply_seconds',
      'raft_snapshot_seconds',
    ])
      assert.ok(at(`${name}_count`) >= 1, name);
    assert.ok(at('raft_snapshot_bytes') > 0);
    assert.equal(at('raft_leader_changes_total'), 1);
    for (const peer of ['b', 'c']) {
      for (const what of ['sent_messages', 'sent_bytes', 'received_messages', 'received_bytes', 'connects'])
        assert.ok(at(`raft_transport_${what}_total{peer="${peer}"}`) >= 1, `${what} ${peer}`);
      // Both followers needed a snapshot, because the log had been compacted.
      assert.ok(at(`raft_transport_snapshot_sent_bytes_total{peer="${peer}"}`) > 0);
    }

    const follower = await scrape(others[0]?.url ?? '');
    assert.deepEqual([follower.get('raft_state'), follower.get('raft_leader')], [0, 0]);
    assert.ok(![...follower.keys()].some((key) => key.startsWith('raft_peer_lag_entries')));
    assert.ok((follower.get('raft_transport_snapshot_received_bytes_total{peer="a"}') ?? 0) > 0);

    // A former leader stops reporting peer lag.
    await a.node.transferLeadership('b');
    const former = await scrape(a.url);
    assert.equal(former.get('raft_leader'), 0);
    assert.ok(![...former.keys()].some((key) => key.startsWith('raft_peer_lag_entries')));
    // Stopping a peer counts as a disconnect.
    await fixture.stop('c');
    await eventually(async () => {
      const now = await scrape(others[0]?.url ?? '');
      return (now.get('raft_transport_disconnects_total{peer="c"}') ?? 0) >= 1;
    });
  });

  it('the transport metrics label at most 64 peers by name and never use the name of a rejected peer', async () => {
    const registry = new Registry();
    const { transport } = createRaftMetrics(registry);
    transport.dropped?.('123456', 2, 'unknown');
    for (let i = 0; i < 100; i += 1) transport.connected?.(`p${i}`);
    transport.refused?.('evil"name', 'not let in');
    transport.dropped?.('p1', 3, 'full');
    const page = await registry.metrics();
    assert.equal(page.match(/raft_transport_connects_total\{/g)?.length, 65);
    assert.match(page, /raft_transport_connects_total\{peer="other"\} 36\n/);
    assert.match(page, /raft_transport_refused_total 1\n/);
    assert.match(page, /raft_transport_dropped_messages_total\{peer="other",reason="unknown"\} 2\n/);
    assert.match(page, /raft_transport_dropped_messages_total\{peer="p1",reason="full"\} 3\n/);
    assert.ok(!page.includes('evil'));
  });

  it('all metric names start with raft_, and only counters end with _total', () => {
    for (const [name, { type }] of Object.entries(RAFT_METRICS)) {
      assert.match(name, /^raft_[a-z_]+$/);
      assert.equal(name.endsWith('_total'), type === 'counter', name);
    }
  });
});
