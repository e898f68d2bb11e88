import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { raftCore } from '../../../src/raft/index.ts';
import { ofType } from '../core/single-node.ts';
import { appliedTexts, type ClusterNode, text } from '../node/cluster-fixture.ts';
import { ListCluster } from '../node/memory-cluster.ts';
import { ScriptedPeers } from '../node/scripted-peers.ts';
import { eventually, pause, retried } from '../node/virtual-time.ts';

const roles = async ({ node }: ClusterNode): Promise<string[]> =>
  (await node.peers()).map(({ name, role }) => `${name} ${role}`).sort();

/**
 * Asserts that a membership change is rejected with a message that matches `expected`. Retries while another change,
 * such as an automatic promotion, is in progress.
 */
const assertRejected = (work: () => Promise<unknown>, expected: RegExp): Promise<void> =>
  eventually(async () => {
    const message = await work().then(
      () => 'the change was accepted',
      (error: Error) => error.message,
    );
    if (/another membership change is in progress/.test(message)) return false;
    assert.match(message, expected);
    return true;
  });

describe('cluster membership', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  it('a new node joins as a learner and can be promoted only after it has been active for promoteAfterActiveMs (Raft safety rule 6)', async () => {
    const [a] = await fixture.cluster(['a'], { promoteAfterActiveMs: 400 });
    assert.ok(a);
    const b = await fixture.start('b');
    assert.equal(b.node.status().isWaiting, true);
    await assert.rejects(b.node.propose(text('x')), { code: 'not_leader' });
    await retried(() => a.node.addPeer('b'));
    assert.deepEqual(await roles(a), ['a voter', 'b learner']);
    await eventually(() => b.node.status().state === 'Learner' && b.node.status().leaderId === 'a');
    await assert.rejects(a.node.promote('b'), /has been responding to the leader for 0 s/);
    await retried(() => a.node.promote('b'));
    assert.deepEqual(await roles(a), ['a voter', 'b voter']);
    await eventually(async () => (await roles(b)).join() === 'a voter,b voter');
    assert.deepEqual(await b.node.peers().then((all) => all.map(({ raftAddress }) => raftAddress).sort()), ['a', 'b']);
  });

  it('the leader does not promote a learner that lags by more than 250 entries (Raft safety rule 6)', async () => {
    const [a] = await fixture.cluster(['a'], { autoPromote: false });
    assert.ok(a);
    const b = await fixture.start('b');
    await retried(() => a.node.addPeer('b'));
    await eventually(() => b.node.status().appliedIndex === a.node.status().appliedIndex);
    fixture.network.filter = (message, _, to) => to !== 'b' || message.type !== 'append';
    await Promise.all(Array.from({ length: 251 }, (_, i) => a.node.propose(text(`${i}`))));
    await assert.rejects(
      a.node.promote('b'),
      /is 25\d entries behind the leader; promotion allows a lag of at most 250/,
    );
    fixture.network.filter = () => true;
    await retried(() => a.node.promote('b'));
  });

  it('the leader accepts only one of two concurrent addPeer calls (Raft safety rule 6)', async () => {
    const [a] = await fixture.cluster(['a', 'b']);
    assert.ok(a);
    await fixture.start('c');
    await fixture.start('d');
    const outcomes = await Promise.allSettled([a.node.addPeer('c'), a.node.addPeer('d')]);
    const codes = outcomes.map((item) => (item.status === 'fulfilled' ? 'added' : item.reason.code)).sort();
    assert.deepEqual(codes, ['added', 'membership_busy']);
  });

  it('a new leader rejects membership changes until it has committed an entry of its own term (Raft safety rule 6)', async () => {
    await fixture.cluster(['a', 'b', 'c']);
    fixture.network.filter = (message) => message.type !== 'append-response';
    const old = await fixture.leader();
    await old.node.stepDown().catch(() => {});
    const next = await fixture.leader();
    await fixture.start('d');
    await assert.rejects(next.node.addPeer('d'), (error: { code: string }) =>
      ['membership_busy', 'not_leader'].includes(error.code),
    );
    fixture.network.filter = () => true;
    await retried(async () => (await fixture.leader()).node.addPeer('d'));
  });

  it('the leader refuses to remove a voter if too few of the remaining voters are active to form a quorum (Raft safety rule 6)', async () => {
    const [a, b] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a && b);
    await fixture.stop('c');
    await pause(400);
    await assertRejected(() => a.node.removePeer('b'), /1 of 2 voters would be active .*a quorum is 2/);
    await retried(() => a.node.removePeer('c'));
    assert.deepEqual(await roles(a), ['a voter', 'b voter']);
    await retried(() => a.node.propose(text('two are enough')));
  });

  it('the leader neither promotes a node with a full disk nor counts such a node towards the quorum (Raft safety rule 6)', async () => {
    const full = { freeBytesMin: 2 ** 60 };
    const [a] = await fixture.cluster(['a', 'b']);
    assert.ok(a);
    await fixture.start('c', full);
    await retried(() => a.node.addPeer('c'));
    await pause(400);
    await assertRejected(() => a.node.promote('c'), /"c" did not confirm that it stores new entries/);
    await a.node.propose(text('two of two are enough'));
    await fixture.stop('c');
    await fixture.start('c');
    await retried(() => a.node.promote('c'));
    await fixture.stop('c');
    await fixture.start('c', full);
    await eventually(async () => (await a.node.peers()).every(({ progress }) => progress?.isActive === true));
    const other = (await fixture.leader()).name === 'a' ? 'b' : 'a';
    await assertRejected(
      async () => (await fixture.leader()).node.removePeer(other),
      /1 of 2 voters would .* storing entries/,
    );
    await retried(async () => (await fixture.leader()).node.propose(text('still two of three')));
  });

  it('removePeer refuses to remove the leader, the only voter or an unknown node', async () => {
    const [a] = await fixture.cluster(['a', 'b']);
    assert.ok(a);
    await assertRejected(() => a.node.removePeer('a'), /transfer leadership first/);
    await assertRejected(() => a.node.removePeer('unknown'), /no member is named "unknown"/);
    await retried(() => a.node.removePeer('b'));
    await assertRejected(() => a.node.removePeer('a'), /is the only voter/);
  });

  it('a node lists the cluster members even when there is no leader (Raft safety rule 11)', async () => {
    const [, b] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(b);
    await fixture.stop('a');
    await fixture.stop('c');
    await eventually(() => b.node.status().leaderId === undefined);
    const peers = await b.node.peers();
    assert.deepEqual(peers.map(({ name, raftAddress }) => `${name} ${raftAddress}`).sort(), ['a a', 'b b', 'c c']);
    assert.ok(peers.every(({ isLeader, progress }) => !isLeader && progress === undefined));
  });

  it('a node that lost its Raft directory cannot rejoin until the node is removed from the cluster and added again (Raft safety rule 8)', async () => {
    const [a, b] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a && b);
    await a.node.propose(text('precious'));
    const before = fixture.nodes.get('c')?.node.status().incarnation;
    await fixture.stop('c');
    fixture.wipe('c');
    const c = await fixture.start('c');
    assert.notEqual(c.node.status().incarnation, before);
    await eventually(() => fixture.network.rejections.some((reason) => reason.includes(`node ID ${before} for "c"`)));
    await assertRejected(() => a.node.addPeer('c'), /another node ID .* remove the old member first/);
    // Node c lost its data and no longer counts towards the quorum. With node b stopped, the leader therefore cannot
    // commit, although nodes a and c are running.
    await fixture.stop('b');
    const write = a.node.propose(text('not by the wiped one')).then(
      () => 'committed',
      (error: { code: string }) => error.code,
    );
    assert.equal(await write, 'outcome_unknown');
    assert.deepEqual(appliedTexts(c), []);
    await fixture.start('b');
    const leader = await fixture.leader(['a', 'b']);
    await retried(() => leader.node.removePeer('c'));
    await retried(() => leader.node.addPeer('c'));
    await eventually(() => appliedTexts(c).includes('precious'));
  });

  it('nodes of two separately bootstrapped clusters refuse to add or admit each other (Raft safety rule 7)', async () => {
    const a = await fixture.start('a', { bootstrap: true });
    const b = await fixture.start('b', { bootstrap: true });
    await eventually(() => a.node.status().state === 'Leader' && b.node.status().state === 'Leader');
    await assertRejected(() => a.node.addPeer('b'), /of another cluster/);
    const own = b.node.transportHost.identity();
    await assert.rejects(b.node.transportHost.admit(a.node.transportHost.identity(), own.nodeId), {
      code: 'peer_refused',
    });
    assert.notEqual(a.node.status().clusterId, b.node.status().clusterId);
  });

  it('a sole voter becomes leader without waiting for an election timeout, both after bootstrap and after a restart', async () => {
    const never = { heartbeatTimeoutMs: 60_000, electionTimeoutMs: 60_000, bootstrap: true };
    for (const what of ['bootstrapped', 'restarted']) {
      const a = await fixture.start('a', never);
      await eventually(() => a.node.status().state === 'Leader');
      await a.node.propose(text(what));
      await fixture.stop('a');
    }
  });

  it('a node ignores the bootstrap option if it already has a log (Raft safety rule 7)', async () => {
    const a = await fixture.start('a', { bootstrap: true });
    await eventually(() => a.node.status().state === 'Leader');
    await a.node.propose(text('kept'));
    const { clusterId, incarnation } = a.node.status();
    await fixture.stop('a');
    const again = await fixture.start('a', { bootstrap: true });
    assert.equal(again.node.status().clusterId, clusterId);
    assert.equal(again.node.status().incarnation, incarnation);
    assert.deepEqual(appliedTexts(again), ['kept']);
  });

  it('a leader records the version of a member that connected while the leader was still starting', async () => {
    await fixture.cluster(['a', 'b'], { hostVersion: 1 });
    for (const name of ['b', 'a']) await fixture.stop(name);
    const b = await fixture.start('b', { hostVersion: 2 });
    const a = await fixture.start('a', {
      hostVersion: 2,
      connect: async (host) => {
        const transport = await fixture.network.connector('a')(host);
        await eventually(() => transport.identityOf?.(b.node.status().incarnation) !== undefined);
        // From now on, only node `a` can win an election.
        fixture.network.filter = ({ type }, from) => from === 'a' || type !== 'pre-vote';
        return transport;
      },
    });
    assert.equal(await fixture.leader(), a);
    await eventually(() => a.node.status().hostVersion === 2);
  });

  it("the leader replicates to a member's new address after addPeer is called with that address", async () => {
    const [a] = await fixture.cluster(['a', 'b', 'c']);
    assert.ok(a);
    await fixture.stop('c');
    const moved = await fixture.start('c', { raftAddress: 'c2', connect: fixture.network.connector('c2') });
    await retried(() => a.node.addPeer('c2'));
    await retried(() => a.node.propose(text('to the new address')));
    await eventually(() => appliedTexts(moved).includes('to the new address'));
    const addresses = (await a.node.peers()).map(({ raftAddress }) => raftAddress).sort();
    assert.deepEqual(addresses, ['a', 'b', 'c2']);
  });
});

describe('membership change sequencing (Raft safety rule 6)', () => {
  let fixture: ScriptedPeers;
  beforeEach(async () => {
    fixture = await ScriptedPeers.start();
  });
  afterEach(() => fixture.node.close());

  /** Returns the log indexes of the configuration changes that the node sent after its first `count` messages. */
  const changesFrom = (count: number): number[] => {
    const entries = ofType(fixture.sent.slice(count), 'append').flatMap((message) => message.entries);
    return [
      ...new Set(entries.filter((item) => raftCore.decodeConfChange(item) !== undefined).map(({ index }) => index)),
    ];
  };
  const outcome = (change: Promise<unknown>): Promise<string> =>
    change.then(
      () => 'done',
      (error: { code: string }) => error.code,
    );
  /** Returns the outcome once the node is idle, or `undefined` if the change is still pending. */
  const outcomeWhenIdle = async (change: Promise<string>): Promise<string | undefined> => {
    let known: string | undefined;
    void change.then((now) => {
      known = now;
    });
    await fixture.settle();
    return known;
  };

  it('the leader rejects a second membership change while the first is uncommitted [mutant:two-changes-at-once]', async () => {
    await fixture.lead();
    fixture.shouldRespond = ({ type }) => type !== 'append';
    const before = fixture.sent.length;
    const first = outcome(fixture.node.addPeer('d'));
    await fixture.settle();
    const second = outcome(fixture.node.addPeer('e'));
    assert.equal(await outcomeWhenIdle(second), 'membership_busy');
    assert.equal(await outcomeWhenIdle(first), undefined);
    assert.equal(changesFrom(before).length, 1);
  });

  it('the leader rejects a second membership change until a quorum knows that the first is committed', async () => {
    await fixture.lead();
    // The peers do not acknowledge the empty entry that follows the change, so the leader cannot confirm that they know
    // the change is committed.
    fixture.shouldRespond = (message) =>
      message.type !== 'append' || message.entries.every(({ type }) => type !== 'normal');
    const first = outcome(fixture.node.addPeer('d'));
    assert.equal(await outcomeWhenIdle(first), undefined);
    assert.equal(fixture.node.status().peers, 4, 'the leader has applied the change');
    assert.equal(await outcomeWhenIdle(outcome(fixture.node.addPeer('e'))), 'membership_busy');
    fixture.shouldRespond = () => true;
    await fixture.advance(100);
    assert.equal(await first, 'done');
    assert.equal(await outcomeWhenIdle(outcome(fixture.node.addPeer('e'))), 'done');
  });

  it('a leader that has not yet committed an entry of its own term rejects a membership change [mutant:conf-change-too-early]', async () => {
    fixture.shouldRespond = ({ type }) => type !== 'append';
    await fixture.lead();
    assert.equal(fixture.node.status().state, 'Leader');
    const before = fixture.sent.length;
    assert.equal(await outcomeWhenIdle(outcome(fixture.node.addPeer('d'))), 'membership_busy');
    assert.deepEqual(changesFrom(before), []);
  });
});
