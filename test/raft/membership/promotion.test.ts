import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { Members } from '../../../src/raft/membership/members.ts';
import { AutoPromoter, type AutoPromoterOptions } from '../../../src/raft/membership/promotion.ts';
import { MEMBERSHIP_RULES } from '../../../src/raft/node/index.ts';
import { EMPTY_CONF_STATE } from '../../../src/raft/types.ts';
import { type ClusterNode, text } from '../node/cluster-fixture.ts';
import { ListCluster } from '../node/memory-cluster.ts';
import { eventually, pause, retried } from '../node/virtual-time.ts';

const roleOf = async ({ node }: ClusterNode, name: string) =>
  (await node.peers()).find((peer) => peer.name === name)?.role;

describe('learners in a running cluster', () => {
  let fixture: ListCluster;
  beforeEach(() => {
    fixture = new ListCluster();
  });
  afterEach(() => fixture.close());

  it('the leader automatically promotes learners to voters (Raft safety rule 6)', async () => {
    const [a] = await fixture.cluster(['a']);
    assert.ok(a);
    for (const name of ['b', 'c']) {
      await fixture.start(name);
      await retried(() => a.node.addPeer(name));
    }
    await eventually(async () => (await roleOf(a, 'b')) === 'voter' && (await roleOf(a, 'c')) === 'voter');
    // Nodes b and c can now vote, so they elect a leader after node a stops.
    await eventually(() => ['b', 'c'].every((name) => fixture.nodes.get(name)?.node.status().state === 'Follower'));
    await fixture.stop('a');
    const leader = await fixture.leader(['b', 'c']);
    await leader.node.propose(text('by the two'));
  });

  it('a promoted node can help elect a leader as soon as promote() resolves, whether autoPromote is on or off', async () => {
    for (const autoPromote of [true, false]) {
      const [a] = await fixture.cluster(['a', 'b'], { autoPromote, promoteAfterActiveMs: 0 });
      assert.ok(a);
      // For 100 ms, node b stores the promotion entry without learning that the entry is committed, and node c receives
      // no entries.
      const changes = new Set<number>();
      fixture.network.filter = (message, _, to) => {
        if (to === 'c') return message.type !== 'append';
        if (message.type !== 'append' && message.type !== 'heartbeat') return true;
        const entries = message.type === 'append' ? message.entries : [];
        for (const { type, index } of entries) if (type !== 'normal') changes.add(index);
        const [, promotion = Number.POSITIVE_INFINITY] = changes;
        return message.commit < promotion;
      };
      await fixture.start('c', { autoPromote });
      await retried(() => a.node.addPeer('c'));
      void pause(100).then(() => {
        fixture.network.filter = () => true;
      });
      if (autoPromote) await eventually(async () => (await roleOf(a, 'c')) === 'voter');
      await retried(() => a.node.promote('c'));
      fixture.network.isolate('a');
      await fixture.leader(['b', 'c']);
      await fixture.close();
      fixture = new ListCluster();
    }
  });

  it('a learner is not promoted automatically while it is more than 250 entries behind the leader (Raft safety rule 6)', async () => {
    const [a] = await fixture.cluster(['a']);
    assert.ok(a);
    await Promise.all(Array.from({ length: 300 }, (_, i) => a.node.propose(text(`${i}`))));
    fixture.network.filter = (message, _, to) => to !== 'b' || message.type !== 'append';
    await fixture.start('b');
    await retried(() => a.node.addPeer('b'));
    const progress = async () => (await a.node.peers()).find(({ name }) => name === 'b')?.progress;
    await eventually(async () => (await progress())?.isActive === true);
    await pause(600);
    assert.ok(((await progress())?.lagEntries ?? 0) > 250);
    assert.equal(await roleOf(a, 'b'), 'learner');
    fixture.network.filter = () => true;
    await eventually(async () => (await roleOf(a, 'b')) === 'voter');
  });

  it('with autoPromote off, a learner becomes a voter only through promote(), and a second call changes nothing', async () => {
    const [a] = await fixture.cluster(['a'], { autoPromote: false });
    assert.ok(a);
    const b = await fixture.start('b');
    await retried(() => a.node.addPeer('b'));
    await eventually(() => b.node.status().state === 'Learner');
    await pause(600);
    assert.equal(await roleOf(a, 'b'), 'learner');
    await retried(() => a.node.promote('b'));
    assert.equal(await roleOf(a, 'b'), 'voter');
    const before = await a.node.peers();
    await a.node.promote('b');
    assert.deepEqual(
      (await a.node.peers()).map(({ name, role }) => [name, role]),
      before.map(({ name, role }) => [name, role]),
    );
    await assert.rejects(b.node.promote('b'), { code: 'not_leader' });
  });
});

describe('AutoPromoter', () => {
  const LEARNERS = [2, 3];
  const learner = (nodeId: number) => ({
    nodeId,
    name: `n${nodeId}`,
    incarnationId: `i${nodeId}`,
    raftAddress: '',
    clientAddress: '',
  });

  /** Creates a promoter over a stub leader whose state the test can modify. */
  function createFixture() {
    const now = {
      ms: 0,
      isLeader: true,
      isTransferring: false,
      isChanging: false,
      match: new Map(LEARNERS.map((id) => [id, 1_000])),
      activeMs: new Map(LEARNERS.map((id) => [id, 10_000])),
      error: undefined as ZkraftError | undefined,
      autoPromote: true,
    };
    const promoted: string[] = [];
    const confState = () => ({ ...EMPTY_CONF_STATE, voters: [1], learners: LEARNERS });
    const members = Members.NONE.changed(new TextEncoder().encode(JSON.stringify(LEARNERS.map(learner))), confState());
    const options = {
      driver: {
        get isLeader() {
          return now.isLeader;
        },
        get isTransferring() {
          return now.isTransferring;
        },
        activity: { activeForMs: (id: number) => now.activeMs.get(id) ?? 0 },
        coreStatus: async () => ({
          lastIndex: 1_000,
          progress: new Map([...now.match].map(([id, match]) => [id, { match }])),
        }),
      },
      state: {
        get confState() {
          return confState();
        },
        members,
      },
      membership: {
        get isChanging() {
          return now.isChanging;
        },
        promote: async (name: string) => {
          promoted.push(name);
          if (now.error !== undefined) throw now.error;
        },
      },
      runtime: { now: () => now.ms },
      rules: {
        ...MEMBERSHIP_RULES,
        get autoPromote() {
          return now.autoPromote;
        },
      },
      retryMs: 1_000,
      logger: silentLogger,
    } as unknown as AutoPromoterOptions<string>;
    return { now, promoted, promotion: new AutoPromoter<string>(options) };
  }

  it('AutoPromoter promotes a learner only if the learner is at most 250 entries behind and has been active for at least 10 s', async () => {
    const { now, promoted, promotion } = createFixture();
    now.match = new Map([
      [2, 749],
      [3, 750],
    ]);
    now.activeMs.set(3, 9_999);
    await promotion.poll();
    assert.deepEqual(promoted, []);
    now.activeMs.set(3, 10_000);
    await promotion.poll();
    assert.deepEqual(promoted, ['n3'], 'a lagging learner does not block an eligible one');
  });

  for (const [what, change] of [
    ['this node is not the leader', { isLeader: false }],
    ['a leadership transfer is in progress', { isTransferring: true }],
    ['another membership change is in progress', { isChanging: true }],
    ['autoPromote is off', { autoPromote: false }],
  ] as const) {
    it(`AutoPromoter promotes no learner while ${what}`, async () => {
      const { now, promoted, promotion } = createFixture();
      const before = { ...now };
      Object.assign(now, change);
      await promotion.poll();
      assert.deepEqual(promoted, []);
      Object.assign(now, before);
      await promotion.poll();
      assert.deepEqual(promoted, ['n2']);
    });
  }

  it('AutoPromoter promotes no learner if another membership change starts during the eligibility check', async () => {
    const { now, promoted, promotion } = createFixture();
    const polled = promotion.poll();
    now.isChanging = true;
    await polled;
    assert.deepEqual(promoted, []);
  });

  it('AutoPromoter runs one promotion at a time', async () => {
    const { promoted, promotion } = createFixture();
    await Promise.all([promotion.poll(), promotion.poll()]);
    assert.deepEqual(promoted, ['n2']);
  });

  it('AutoPromoter waits for the retry delay after a failed promotion', async () => {
    const { now, promoted, promotion } = createFixture();
    now.error = new ZkraftError('membership_busy', 'another change');
    await promotion.poll();
    now.error = undefined;
    now.ms = 999;
    await promotion.poll();
    assert.deepEqual(promoted, ['n2']);
    now.ms = 1_000;
    await promotion.poll();
    assert.deepEqual(promoted, ['n2', 'n2']);
  });
});
