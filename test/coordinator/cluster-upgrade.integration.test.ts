/**
 * Tests a rolling upgrade of three coordinators to a release that adds a state machine command. The new command must
 * not be used until every coordinator supports it.
 */
import assert from 'node:assert/strict';
import { after, describe } from 'node:test';
import type { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { Replica } from '../../src/coordinator/replica.ts';
import { STATE_VERSION, type StateVersions } from '../../src/coordinator/state/index.ts';
import { eventually, pause } from '../raft/node/cluster-fixture.ts';
import { type ClusterFixture, type ClusterNode, clusterTestWith, whenServing } from './cluster-fixture.ts';
import { makeProofs } from './fixture.ts';

/**
 * State version of the simulated next release. The tests pretend that this release introduces the `outbox_refilled`
 * command, which is not otherwise used in these tests.
 */
const NEXT_VERSION = STATE_VERSION + 1;
const NEXT: StateVersions = {
  supported: NEXT_VERSION,
  since: (kind) => (kind === 'outbox_refilled' ? NEXT_VERSION : 1),
};

const proofs = await makeProofs();
after(() => proofs.close());
const withCluster = clusterTestWith(proofs);

const versions = (fixture: ClusterFixture): number[] =>
  [...fixture.members.values()].map(({ coordinator }) => coordinator.status().stateVersion);

/** Restarts a node as the next release and waits until it has caught up. */
async function upgrade(fixture: ClusterFixture, name: string): Promise<ClusterNode> {
  await fixture.stop(name);
  const member = await fixture.run(name, { versions: NEXT });
  const leader = await fixture.leader();
  await eventually(() => member.node.status().appliedIndex === leader.node.status().appliedIndex);
  return member;
}

/**
 * Proposes the new command through a second `Replica` on the node's log, because the coordinator's replica is private.
 */
const proposeNew = ({ node, coordinator }: ClusterNode): Promise<unknown> => {
  const replica = new Replica({ log: node, now: Date.now, versions: NEXT, logger: silentLogger });
  replica.state.version = coordinator.status().stateVersion;
  return replica.propose({ kind: 'outbox_refilled' });
};

describe('a rolling upgrade', { concurrency: true }, () => {
  withCluster('the leader raises the state version only after the last coordinator is upgraded', async (fixture) => {
    await eventually(() => versions(fixture).every((version) => version === STATE_VERSION));
    const row = fixture.submit();
    const worker = await fixture.joined(await fixture.leader(), 'w1');
    const { lease } = await worker.assignment();
    await worker.acknowledge(lease);
    for (const name of ['c3', 'c1']) {
      const member = await upgrade(fixture, name);
      assert.deepEqual(new Set(versions(fixture)), new Set([STATE_VERSION]), `${name} is upgraded, and c2 is not`);
      const first = await fixture.leader();
      if (first !== member) await fixture.handOver(first, name);
      await eventually(() => member.node.status().state === 'Leader');
      // Wait long enough for the leader to try to raise the state version.
      await pause(1_200);
      assert.deepEqual(new Set(versions(fixture)), new Set([STATE_VERSION]), `${name} leads, and c2 is not upgraded`);
      await assert.rejects(proposeNew(member), (error: ZkraftError) => {
        assert.equal(error.code, 'upgrade_pending');
        assert.match(
          error.message,
          new RegExp(
            `outbox_refilled requires state version ${NEXT_VERSION}, .* at version ${STATE_VERSION}.*list-peers`,
          ),
        );
        return true;
      });
    }
    await upgrade(fixture, 'c2');
    await eventually(() => versions(fixture).every((version) => version === NEXT_VERSION));
    await whenServing(() =>
      proposeNew([...fixture.members.values()].find(({ node }) => node.status().state === 'Leader') as ClusterNode),
    );
    // A lease granted before the upgrade is still valid afterwards.
    const reconnected = fixture.worker(await fixture.leader(), 'w1');
    await whenServing(() => reconnected.register({ heldLeases: [lease] }));
    await reconnected.complete(lease, proofs.proof, proofs.signals);
    await eventually(() => row.status === 'completed');
    assert.equal(row.attempt, 1);
  });

  withCluster(
    'once the state version has been raised, the previous release fails to start with upgrade_needed',
    async (fixture) => {
      for (const name of ['c3', 'c1', 'c2']) await upgrade(fixture, name);
      await eventually(() => versions(fixture).every((version) => version === NEXT_VERSION));
      const offline = [...fixture.members.values()].find(({ node }) => node.status().state !== 'Leader') as ClusterNode;
      await fixture.stop(offline.name);
      await assert.rejects(fixture.run(offline.name), (error: ZkraftError) => {
        assert.equal(error.code, 'upgrade_needed');
        assert.match(
          error.message,
          new RegExp(`version ${NEXT_VERSION}, but this release supports up to ${STATE_VERSION}; run the same release`),
        );
        return true;
      });
      fixture.differences.splice(0);
      const reconnected = await fixture.run(offline.name, { versions: NEXT });
      const leader = await fixture.leader();
      await eventually(() => reconnected.node.status().appliedIndex === leader.node.status().appliedIndex);
    },
  );

  withCluster(
    'a running node shuts down when a log entry raises the state version beyond what the node supports',
    async (fixture) => {
      // Simulate a node that was downgraded just after advertising support for the new version. The other two nodes
      // support that version, so they keep running and notify the downgraded node that the `version_raised` entry is
      // committed.
      const first = await fixture.leader();
      for (const name of [...fixture.members.keys()]) if (name !== first.name) await upgrade(fixture, name);
      await fixture.handOver(first);
      const leader = await fixture.leader([first.name]);
      const raising = new Replica({ log: leader.node, now: Date.now, versions: NEXT, logger: silentLogger });
      await raising.propose({ kind: 'version_raised', to: NEXT_VERSION });
      await eventually(() => first.node.status().state === 'Shutdown');
      assert.match(
        fixture.differences.join('\n'),
        new RegExp(`${first.name} ended: .*version ${NEXT_VERSION}, but this release supports`),
      );
      fixture.differences.splice(0);
    },
  );
});
