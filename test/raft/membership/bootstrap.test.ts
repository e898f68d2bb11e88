import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { isCodedError } from '../../support/coded-errors.ts';
import type { ClusterNode } from '../node/cluster-fixture.ts';
import { ListCluster } from '../node/memory-cluster.ts';
import { ScriptedPeers } from '../node/scripted-peers.ts';
import { eventually, pause, retried } from '../node/virtual-time.ts';

const PEERS = ['a', 'b', 'c'].map((name) => ({ name, raftAddress: name }));
const voters = ({ node }: ClusterNode): number => node.confState?.voters.length ?? 0;

describe('cluster formation from a peer list', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  const start = (name: string, bootstrap = false) => fixture.start(name, { bootstrap, peers: PEERS });
  const formed = async (): Promise<ClusterNode[]> => {
    // Start the bootstrap node last, to show that the others wait for it.
    const waiting = [await start('b'), await start('c')];
    const all = [await start('a', true), ...waiting];
    await eventually(() => all.every((item) => voters(item) === 3));
    return all;
  };

  it('every node in the peer list automatically becomes a voter of the same cluster', async () => {
    const all = await formed();
    await fixture.leader();
    assert.equal(new Set(all.map(({ node }) => node.status().clusterId)).size, 1);
  });

  it('the leader does not add the node at a listed address if that node has the wrong name or belongs to another cluster', async () => {
    const [first] = [await start('a', true), await start('b')];
    await eventually(() => first.node.status().peers === 2);
    const misnamed = await fixture.start('x', { raftAddress: 'c', connect: fixture.network.connector('c') });
    await pause(600);
    assert.equal(misnamed.node.status().isWaiting, true);
    await fixture.stop('x');
    // Bootstrap node c at an address that is not in the peer list. Otherwise the leader could add c before c has
    // created its own cluster.
    const elsewhere = { raftAddress: 'z', connect: fixture.network.connector('z') };
    const bootstrapped = await fixture.start('c', { ...elsewhere, bootstrap: true });
    await eventually(() => bootstrapped.node.status().state === 'Leader');
    await fixture.stop('c');
    const foreign = await fixture.start('c');
    await eventually(() => foreign.node.status().state === 'Leader');
    await pause(600);
    assert.equal(first.node.status().peers, 2);
    assert.notEqual(foreign.node.status().clusterId, first.node.status().clusterId);
  });

  it('the bootstrap node creates the cluster only once a majority of the listed nodes, including itself, is running', async () => {
    const first = await start('a', true);
    await pause(600);
    assert.equal(first.node.status().isWaiting, true, 'a lone node cannot rule out an existing cluster');
    await start('c');
    await eventually(() => first.node.status().peers === 2);
  });

  it('the cluster forms even if one listed peer is down and each attempt to contact it takes a long time to fail', async () => {
    const { connector } = fixture.network;
    fixture.network.connector = (address) => async (host) => {
      const transport = await connector.call(fixture.network, address)(host);
      // Node b is down, and each attempt to identify it takes longer than the retry delay.
      const identify = async (at: string) => {
        if (at === 'b') await pause(400);
        return await transport.identify(at);
      };
      return { ...transport, identify };
    };
    const first = await start('a', true);
    await start('c');
    await eventually(() => first.node.status().peers === 2);
  });

  it('the leader does not automatically add a removed node back until the Raft directory of that node is deleted', async () => {
    await formed();
    const leader = await fixture.leader();
    const removed = ['b', 'c'].find((name) => name !== leader.name) as string;
    await retried(() => leader.node.removePeer(removed));
    await pause(600);
    assert.equal(leader.node.status().peers, 2, 'the removed node stays out although it is listed and running');
    await fixture.stop(removed);
    fixture.wipe(removed);
    const back = await start(removed);
    await eventually(() => voters(back) === 3);
  });

  it('a bootstrap node that has lost its Raft directory waits to rejoin instead of creating a second cluster', async () => {
    await formed();
    await fixture.stop('a');
    const leader = await fixture.leader();
    fixture.wipe('a');
    const back = await start('a', true);
    await pause(600);
    assert.deepEqual([back.node.status().isWaiting, leader.node.status().peers], [true, 3]);
    await retried(() => leader.node.removePeer('a'));
    await eventually(() => voters(back) === 3);
    assert.equal(back.node.status().clusterId, leader.node.status().clusterId);
  });
});

describe('a node that joins a cluster', () => {
  let fixture: ScriptedPeers;
  beforeEach(async () => {
    fixture = await ScriptedPeers.startWaiting();
  });
  afterEach(() => fixture.node.close());

  const admitLeader = (): Promise<void> =>
    fixture.node.transportHost.admit(
      {
        nodeId: 2,
        name: 'b',
        incarnationId: 'incarnation of b',
        raftAddress: 'b',
        clientAddress: 'b:clients',
        clusterId: 'a cluster',
      },
      fixture.id,
    );

  it('a joining node adopts the cluster ID of the first leader that contacts it', async () => {
    await admitLeader();
    assert.equal(fixture.node.status().clusterId, 'a cluster');
    assert.equal(fixture.node.status().isWaiting, false);
  });

  it('a joining node reports a fatal error if its log cannot be created', async () => {
    fixture.storage.disk.failNext(Object.assign(new Error('EIO: i/o error, fsync'), { code: 'EIO' }));
    await assert.rejects(admitLeader(), isCodedError('log_write_failed', /EIO/));
    assert.deepEqual(fixture.fatal, ['log_write_failed']);
  });

  it('a node can still join after a power cut interrupted the creation of its log', async () => {
    fixture.storage.disk.autoSync = false;
    const joining = admitLeader();
    joining.catch(() => {});
    await fixture.settle();
    fixture.storage.disk.sync(1);
    await fixture.settle();
    fixture.storage.disk.autoSync = true;
    await fixture.powerCut();
    assert.equal(fixture.node.status().isWaiting, true);
    await admitLeader();
    assert.equal(fixture.node.status().clusterId, 'a cluster');
  });
});
