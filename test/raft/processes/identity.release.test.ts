import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { afterEach, describe, it } from 'node:test';
import { WITHOUT_OPENSSL } from '../../support/certificates.ts';
import { encodeKvCommand } from '../kv/index.ts';
import { type ChildNode, eventually, ProcessCluster, retried } from './cluster.ts';

/** Election timeout, long enough that leadership stays stable on a busy machine. */
const TIMEOUT_MS = 3_000;

describe('node identity over mutual TLS', { skip: WITHOUT_OPENSSL }, () => {
  let fixture: ProcessCluster;
  afterEach(() => fixture.close());

  const put = (node: ChildNode, key: string) =>
    node.request({ kind: 'propose', data: encodeKvCommand({ kind: 'put', key, value: 'there' }) });
  const has = async (node: ChildNode, key: string) => (await node.request<string>({ kind: 'get', key })) === 'there';
  const untilLeader = (node: ChildNode) => eventually(async () => (await node.status()).state === 'Leader');

  /** Waits until one of the node's connections is refused, and returns the reason shown to operators. */
  async function rejectionReasonAt(node: ChildNode): Promise<string> {
    let problem: string | undefined;
    await eventually(async () => {
      problem = (await fixture.peers(node)).find(({ link }) => link?.state === 'refused')?.link?.problem;
      return problem !== undefined;
    });
    return problem ?? '';
  }

  it("two clusters never merge, even when their nodes take over each other's addresses (Raft safety rule 7)", async () => {
    fixture = new ProcessCluster({ timeoutMs: TIMEOUT_MS });
    // Both clusters use the same CA and node names, so certificates cannot distinguish them.
    await fixture.cluster(['a', 'b', 'c']);
    const [a, b, c] = ['a', 'b', 'c'].map((name) => fixture.nodes.get(name)) as [ChildNode, ChildNode, ChildNode];
    await put(a, 'of the first cluster');
    const first = await a.status();
    // Replace node c with a separately bootstrapped node of the same name and address.
    await c.kill();
    const other = await fixture.startImpostor('c', 'c', 'other', true);
    await untilLeader(other);
    await put(other, 'of the second cluster');
    assert.notEqual((await other.status()).clusterId, first.clusterId);
    const problem = await rejectionReasonAt(a);
    assert.match(
      problem,
      /"a" expected "c" to have node ID \d+, but the actual ID is \d+: that node's Raft directory was lost or replaced/,
    );
    const add = (at: ChildNode, { options }: ChildNode) => at.request({ kind: 'add', address: options.raftAddress });
    const cannotMerge = { code: 'membership_refused', message: /of another cluster, .*clusters cannot be merged/ };
    await assert.rejects(add(a, other), cannotMerge);
    await assert.rejects(add(other, b), cannotMerge);
    // Restore the original node c, and move the second cluster's node to the address of node a.
    await other.kill();
    const back = await fixture.start('c');
    await eventually(() => has(back, 'of the first cluster'));
    await a.kill();
    const again = await fixture.startImpostor('c', 'a', 'other');
    await untilLeader(again);
    await put(again, 'at the address of a');
    const leader = await retried(async () => {
      const states = await Promise.all([b, back].map((node) => node.status()));
      const found = [b, back][states.findIndex(({ state }) => state === 'Leader')];
      assert.ok(found);
      await put(found, 'without a');
      return found;
    });
    assert.match(await rejectionReasonAt(leader), /node name "a" does not match the certificate common name "c"/);
    // Neither cluster has received any of the other's writes.
    const all = ['of the first cluster', 'of the second cluster', 'at the address of a', 'without a'];
    const of = (node: ChildNode) => Promise.all(all.map((key) => has(node, key)));
    assert.deepEqual(await of(again), [false, true, true, false]);
    assert.deepEqual(await of(leader), [true, false, false, true]);
    assert.equal((await again.status()).peers, 1);
    assert.equal((await leader.status()).clusterId, first.clusterId);
    await assert.rejects(add(again, leader), cannotMerge);
  });

  it('a node that lost its disk is rejected until the node is removed from the cluster and added again with its new node ID (Raft safety rule 8)', async () => {
    fixture = new ProcessCluster({ timeoutMs: TIMEOUT_MS });
    await fixture.cluster(['a', 'b', 'c']);
    const leader = await fixture.leader();
    await put(leader, 'precious');
    const lost = fixture.running().find(({ name }) => name !== leader.name) as ChildNode;
    const before = (await lost.status()).incarnation;
    await lost.kill();
    rmSync(fixture.dir(lost.name), { recursive: true });
    const wiped = await fixture.start(lost.name);
    const { incarnation } = await wiped.status();
    assert.notEqual(incarnation, before);
    // The leader's peer list shows why the connection to the wiped node is refused.
    const link = async () => (await fixture.peers(leader)).find(({ name }) => name === lost.name)?.link;
    await eventually(async () => (await link())?.state === 'refused');
    assert.match(
      (await link())?.problem ?? '',
      new RegExp(
        `expected "${lost.name}" to have node ID ${before}, but the actual ID is ${incarnation}: that node's Raft directory was lost`,
      ),
    );
    const address = wiped.options.raftAddress;
    await assert.rejects(leader.request({ kind: 'add', address }), {
      code: 'membership_refused',
      message: new RegExp(
        `with another node ID \\(${before}, not ${incarnation}\\): if the node lost its disk, remove`,
      ),
    });
    assert.equal((await wiped.status()).isWaiting, true);
    assert.equal(await has(wiped, 'precious'), false);
    // The wiped node does not count towards the quorum, so nothing commits without the third node.
    const third = fixture.running().find((node) => node !== leader && node !== wiped) as ChildNode;
    await third.kill();
    const outcome = await put(leader, 'not by the wiped one').then(
      () => 'committed',
      (error: { code: string }) => error.code,
    );
    assert.notEqual(outcome, 'committed');
    await fixture.start(third.name);
    const next = await fixture.leader([wiped.name]);
    await retried(() => next.request({ kind: 'remove', name: lost.name }));
    await retried(() => next.request({ kind: 'add', address }));
    await eventually(() => has(wiped, 'precious'));
    await retried(() => next.request({ kind: 'promote', name: lost.name }));
    const member = (await fixture.peers(next)).find(({ name }) => name === lost.name);
    assert.deepEqual([member?.nodeId, member?.role], [incarnation, 'voter']);
    await fixture.converge();
  });
});
