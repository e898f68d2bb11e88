import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { Server, ServerCredentials } from '@grpc/grpc-js';
import { silentLogger } from '../../src/common/logging/index.ts';
import { raftAdmin } from '../../src/common/rpc/index.ts';
import { createRaftAdminService } from '../../src/raft/index.ts';
import { type ClusterNode, DiskCluster, eventually, text } from '../raft/node/cluster-fixture.ts';
import { change, createRaftDirectory, filesOf } from '../raft/storage/raft-directory.ts';
import { callCli } from '../support/cli.ts';
import { startEgressProxy } from '../support/egress-proxy.ts';

type Row = Readonly<Record<string, unknown>>;

describe('zkraft admin raft', () => {
  const fixture = new DiskCluster();
  const servers: Server[] = [];
  const addresses = new Map<string, string>();

  /** Starts a node with a real gRPC admin service at its Raft address. */
  async function start(name: string, bootstrap = false): Promise<ClusterNode> {
    const server = new Server();
    const address = await new Promise<string>((resolve, reject) => {
      server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, port) =>
        error === null ? resolve(`127.0.0.1:${port}`) : reject(error),
      );
    });
    const node = await fixture.start(name, {
      bootstrap,
      raftAddress: address,
      connect: fixture.network.connector(address),
    });
    server.addService(
      raftAdmin.RaftAdminServiceService,
      createRaftAdminService(node.node, { mode: 'insecure' }, silentLogger),
    );
    servers.push(server);
    addresses.set(name, address);
    return node;
  }

  const raft = (nodeName: string, ...args: string[]) =>
    callCli(['admin', 'raft', ...args, '--address', addresses.get(nodeName) ?? '', '--json']);
  const peers = async (nodeName: string): Promise<string[]> => {
    const { peers: rows } = (await raft(nodeName, 'list-peers')).json() as { peers: Row[] };
    return rows.map(({ node, role, leader }) => `${node} ${role}${leader ? ' leads' : ''}`).sort();
  };

  before(async () => {
    const a = await start('a', true);
    await eventually(() => a.node.status().state === 'Leader');
    await start('b');
    await start('c');
  });
  after(async () => {
    for (const server of servers) server.forceShutdown();
    await fixture.close();
  });

  it('zkraft admin raft uses the proxy, and its error names the proxy', async (t) => {
    const proxy = await startEgressProxy();
    t.after(() => proxy.close());
    const address = addresses.get('a')?.replace('127.0.0.1', 'a.invalid') ?? '';
    const status = (https_proxy: string) => callCli(['admin', 'raft', 'status', '--address', address], { https_proxy });
    assert.match((await status(proxy.url)).stdout, /Leader/);
    assert.match((await status(proxy.address)).stderr, /the proxy [\d.:]+ \(https_proxy\), which requires valid/);
  });

  it('zkraft admin raft adds and promotes peers through the leader or a follower', async () => {
    const added = await raft('a', 'add-peer', addresses.get('b') ?? '');
    assert.equal(added.code, 0, added.stdout + added.stderr);
    assert.deepEqual((added.json().peer as Row).role, 'learner');
    await eventually(() => fixture.nodes.get('b')?.node.status().leaderId === 'a');
    // Retry, because the leader may reject the command during the automatic promotion of node b. Node b redirects the
    // call to the leader.
    await eventually(async () => (await raft('b', 'promote', 'b')).code === 0);
    assert.equal((await raft('b', 'add-peer', addresses.get('c') ?? '')).code, 0);
    await eventually(async () => (await raft('a', 'promote', 'c')).code === 0);
    await eventually(() => fixture.nodes.get('c')?.node.confState?.voters.length === 3);
    assert.deepEqual(await peers('c'), ['a voter leads', 'b voter', 'c voter']);
  });

  it('zkraft admin raft shows the status, peers and snapshots of a node', async () => {
    await fixture.nodes.get('a')?.node.propose(text('x'));
    const status = (await raft('a', 'status')).json();
    assert.deepEqual([status.node, status.state, status.leader, status.peers], ['a', 'Leader', 'a', 3]);
    assert.equal(status.generation, 1);
    const textOutput = await callCli(['admin', 'raft', 'list-peers', '--address', addresses.get('a') ?? '']);
    assert.match(textOutput.stdout, /^NODE +ROLE +LEADER +RAFT/);
    assert.deepEqual((await raft('a', 'snapshot-info')).json(), { success: true, snapshots: [] });
  });

  it('snapshot-info lists a damaged snapshot, exits with 1 and does not report success', async () => {
    const { dir } = await createRaftDirectory(true, 2);
    const file = (await filesOf(dir)).find(({ name }) => name.startsWith('snapshots/')) ?? assert.fail();
    await change(join(dir, file.name), (bytes) => bytes.subarray(0, -1));
    const { code, json } = await callCli(['admin', 'raft', 'snapshot-info', '--raft-dir', dir, '--json']);
    const { success, snapshots } = json() as { success: boolean; snapshots: Row[] };
    assert.deepEqual([code, success, typeof snapshots[0]?.problem], [1, false, 'string']);
  });

  it('zkraft admin raft can transfer leadership to a known peer and can make the leader step down', async () => {
    const moved = await raft('c', 'transfer-leadership', '--to', 'b');
    assert.deepEqual(moved.json(), { success: true, leader: 'b' });
    const unknown = await raft('a', 'transfer-leadership', '--to', 'unknown');
    assert.equal(unknown.code, 2);
    assert.equal((unknown.json().error as Row).code, 'peer_not_found');
    const { term } = fixture.nodes.get('b')?.node.status() ?? { term: 0 };
    assert.equal((await raft('a', 'step-down')).code, 0);
    await eventually(async () => (await fixture.leader()).node.status().term > term);
  });

  it('zkraft admin raft removes a peer, and can list but not remove peers once the cluster has no leader', async () => {
    const leader = await fixture.leader();
    const victim = leader.name === 'c' ? 'b' : 'c';
    const removed = await raft(leader.name, 'remove-peer', victim);
    assert.equal(removed.code, 0, removed.stdout);
    await fixture.stop(victim);
    await eventually(() => [...fixture.nodes.values()].every(({ node }) => node.status().peers === 2));
    await fixture.stop(leader.name);
    const [left = ''] = fixture.nodes.keys();
    await eventually(() => fixture.nodes.get(left)?.node.status().leaderId === undefined);
    assert.equal((await peers(left)).length, 2);
    const rejected = await raft(left, 'remove-peer', leader.name);
    assert.equal((rejected.json().error as Row).code, 'not_leader');
  });

  it("zkraft admin raft lists the peers in a stopped node's directory, and recovers that directory only with --force-new-cluster", async () => {
    for (const name of [...fixture.nodes.keys()]) await fixture.stop(name);
    const dir = join(fixture.root, 'a');
    const listed = await callCli(['admin', 'raft', 'list-peers', '--raft-dir', dir, '--json']);
    assert.ok(
      (listed.json().peers as Row[]).some(({ node }) => node === 'a'),
      listed.stdout,
    );
    const unconfirmed = await callCli(['admin', 'raft', 'recover', '--raft-dir', dir, '--json']);
    assert.equal(unconfirmed.code, 2);
    assert.match(String((unconfirmed.json().error as Row).message), /--force-new-cluster/);
    const recovered = await callCli(['admin', 'raft', 'recover', '--raft-dir', dir, '--force-new-cluster', '--json']);
    assert.equal(recovered.code, 0, recovered.stdout);
    assert.notEqual(recovered.json().cluster_id, recovered.json().old_cluster_id);
    assert.equal(recovered.json().generation, 2);
    const after = await callCli(['admin', 'raft', 'list-peers', '--raft-dir', dir, '--json']);
    assert.deepEqual(
      (after.json().peers as Row[]).map(({ node, role }) => [node, role]),
      [['a', 'voter']],
    );
  });
});
