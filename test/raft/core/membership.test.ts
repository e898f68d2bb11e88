import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  checkConfiguration,
  EMPTY_CONFIGURATION,
  fromConfState,
  toConfState,
} from '../../../src/raft/core/configuration.ts';
import {
  type ConfChange,
  type ConfChangeStep,
  decodeConfChange,
  encodeConfChange,
} from '../../../src/raft/core/index.ts';
import { enterJoint, leaveJoint, type Membership, simpleChange } from '../../../src/raft/core/tracker.ts';
import { fc } from '../../support/fast-check.ts';
import { add, addLearner, bytes, Cluster, confState, remove } from './cluster.ts';
import { SingleNode } from './single-node.ts';

const NONE = new Uint8Array(0);
const change = (
  changes: readonly ConfChangeStep[],
  more: Partial<Extract<ConfChange, { version: 2 }>> = {},
): ConfChange => ({
  version: 2,
  transition: 'auto',
  changes,
  context: NONE,
  ...more,
});

describe('membership changes', () => {
  it('a learner receives the log but counts towards the quorum only after promotion', () => {
    const cluster = new Cluster(confState([1, 2]));
    cluster.join(3, confState([1, 2]));
    cluster.campaign(1);
    cluster.propose(1, 'x');
    cluster.change(1, [addLearner(3)]);
    assert.deepEqual(cluster.member(3).applied, ['x']);
    cluster.isolate(2);
    cluster.propose(1, 'y');
    assert.deepEqual(cluster.member(1).applied, ['x'], 'the learner cannot replace the missing voter');
    cluster.heal();
    cluster.tick(1, 1);
    cluster.settle();
    cluster.change(1, [add(3)]);
    assert.deepEqual(cluster.member(3).confState, confState([1, 2, 3]));
    cluster.isolate(2);
    cluster.propose(1, 'z');
    assert.deepEqual(cluster.member(1).applied, ['x', 'y', 'z']);
  });

  it('changing one member takes one log entry, while changing several members takes two entries, which enter and leave a joint configuration', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    for (const id of [4, 5]) cluster.join(id, confState([1, 2, 3]));
    cluster.campaign(1);
    const before = cluster.raw(1).status().lastIndex;
    cluster.change(1, [add(4)]);
    assert.equal(cluster.raw(1).status().lastIndex, before + 1);
    cluster.change(1, [add(5), remove(2), addLearner(3)]);
    assert.equal(cluster.raw(1).status().lastIndex, before + 3, 'a second entry leaves the joint configuration');
    assert.deepEqual(cluster.member(4).confState, confState([1, 4, 5], { learners: [3] }));
  });

  it('the leader replaces a second concurrent configuration change with an empty entry and reports the reason', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.ignore('append');
    assert.equal(cluster.raw(1).proposeConfChange(change([add(4)])).status, 'appended');
    const second = cluster.raw(1).proposeConfChange(change([add(5)]));
    assert.match(
      second.status === 'appended' ? (second.changeRejection ?? '') : '',
      /must first apply entry 3 \(applied index 2\)/,
    );
    cluster.heal();
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.member(1).confState.voters, [1, 2, 3, 4]);
    assert.equal(cluster.log(1).at(-1), '2/4');
  });

  it('a new leader rejects configuration changes until it has applied all entries from earlier terms', () => {
    const node = new SingleNode({ log: [1, 1], hardState: { commit: 1 } });
    node.elect();
    const outcome = node.raw.proposeConfChange(change([add(4)]));
    assert.match(outcome.status === 'appended' ? (outcome.changeRejection ?? '') : '', /must first apply entry 2/);
    node.drain();
    node.acknowledge(2, 4);
    const later = node.raw.proposeConfChange(change([add(4)]));
    assert.equal(later.status === 'appended' && later.changeRejection, undefined);
  });

  it('in a joint configuration the leader accepts only the empty change, and outside a joint configuration the leader rejects the empty change', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.join(4, confState([1, 2, 3]));
    cluster.campaign(1);
    const rejectionOf = (outcome: ReturnType<Cluster['change']>): string =>
      outcome.status === 'appended' ? (outcome.changeRejection ?? 'none') : outcome.status;
    assert.match(rejectionOf(cluster.change(1, [])), /no joint configuration to leave/);
    cluster.change(1, [add(4)], 'joint-explicit');
    assert.match(rejectionOf(cluster.change(1, [remove(4)])), /still in a joint configuration/);
    assert.equal(rejectionOf(cluster.change(1, [])), 'none');
    assert.deepEqual(cluster.member(4).confState, confState([1, 2, 3, 4]));
  });

  it('the leader rejects a configuration change that no node could apply', () => {
    const node = new SingleNode({ voters: [1] });
    node.elect();
    const rejectionOf = (item: ConfChange): string => {
      const outcome = node.raw.proposeConfChange(item);
      node.drain();
      return outcome.status === 'appended' ? (outcome.changeRejection ?? 'none') : outcome.status;
    };
    assert.match(rejectionOf(change([remove(1)])), /removed all voters/);
    assert.match(rejectionOf(change([addLearner(1)])), /removed all voters/);
    assert.equal(rejectionOf(change([add(2), remove(3)], { transition: 'joint-explicit' })), 'none');
    node.acknowledge(2, node.status.lastIndex);
    // An empty change with an explicit transition is a request to enter a joint configuration, not to leave one. The
    // node rejects the change because the current configuration is already joint.
    assert.match(rejectionOf(change([], { transition: 'joint-explicit' })), /still in a joint configuration/);
    node.acknowledge(2, node.status.lastIndex);
    assert.equal(rejectionOf(change([])), 'none');
    node.acknowledge(2, node.status.lastIndex);
    assert.deepEqual([...node.status.configuration.outgoing], []);
  });

  it('a new leader automatically leaves an inherited joint configuration', () => {
    const state = confState([1, 2, 3], { votersOutgoing: [1, 2], autoLeave: true });
    const cluster = new Cluster(state);
    cluster.campaign(2);
    assert.deepEqual(cluster.member(2).confState, confState([1, 2, 3]));
  });

  it('maxUncommittedBytes does not block leaving a joint configuration', () => {
    const node = new SingleNode({
      state: confState([1, 2, 3], { votersOutgoing: [1, 2], autoLeave: true }),
      maxUncommittedBytes: 10,
    });
    node.elect();
    node.raw.propose(bytes('0123456789'));
    node.drain();
    node.acknowledge(2, 1);
    assert.equal(node.status.lastIndex, 3);
    assert.deepEqual(decodeConfChange(node.storage.entries(3, 4, 1e6)?.[0] as never), change([]));
  });

  it('with stepDownOnRemoval, a leader that removes itself steps down, and the other members apply the removal', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { stepDownOnRemoval: true });
    cluster.campaign(1);
    cluster.change(1, [remove(1)]);
    assert.deepEqual([cluster.leaders(), cluster.raw(1).status().role], [[], 'follower']);
    for (const id of [2, 3]) assert.deepEqual(cluster.member(id).confState.voters, [2, 3]);
    cluster.campaign(2);
    assert.deepEqual(cluster.leaders(), [2]);
  });

  it('with stepDownOnRemoval, a leader that is demoted to learner steps down', () => {
    const cluster = new Cluster(confState([1, 2, 3]), { stepDownOnRemoval: true });
    cluster.campaign(1);
    cluster.change(1, [addLearner(1)]);
    assert.deepEqual(cluster.leaders(), []);
  });

  it('without stepDownOnRemoval, a removed leader drops proposals', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.change(1, [remove(1)]);
    assert.deepEqual(cluster.propose(1, 'x'), { status: 'dropped', reason: 'not-a-member' });
  });

  it('removing an unreachable voter reduces the quorum for later commits', () => {
    const cluster = new Cluster(confState([1, 2, 3, 4]));
    cluster.campaign(1);
    cluster.isolate(4);
    cluster.raw(1).proposeConfChange(change([remove(4)]));
    cluster.settle();
    cluster.isolate(3);
    cluster.propose(1, 'x');
    assert.deepEqual(cluster.member(1).applied, ['x'], '1 and 2 are a majority of three');
    assert.deepEqual(cluster.member(1).confState.voters, [1, 2, 3]);
  });

  it('as soon as a voter is removed, the leader commits the entries that the smaller quorum has acknowledged', () => {
    const node = new SingleNode({ voters: [1, 2, 3, 4] });
    node.raw.campaign();
    node.drain();
    for (const id of [2, 3]) node.vote(id);
    for (const id of [2, 3]) node.acknowledge(id, 1);
    node.raw.proposeConfChange(change([remove(4)]));
    node.raw.propose(bytes('x'));
    node.drain();
    node.acknowledge(2, 3);
    assert.equal(node.status.commit, 1);
    const sent = node.acknowledge(3, 2);
    assert.equal(node.status.commit, 3, 'two replicas are a majority of the three remaining voters');
    assert.equal(
      sent.some((message) => message.type === 'append' && message.commit === 3),
      true,
    );
  });

  it('the leader ignores responses from a removed node', () => {
    const cluster = new Cluster(confState([1, 2, 3]));
    cluster.campaign(1);
    cluster.change(1, [remove(3)]);
    const { term } = cluster.raw(1).status();
    const outcome = cluster.raw(1).step({ type: 'append-response', from: 3, to: 1, term, index: 1 });
    assert.equal(outcome, 'unknown-peer');
  });

  it('a node that is removed and added again receives the whole log', () => {
    const cluster = new Cluster(confState([1, 2]));
    cluster.campaign(1);
    cluster.join(3, confState([1, 2]));
    cluster.change(1, [add(3)]);
    cluster.change(1, [remove(3)]);
    cluster.members.delete(3);
    cluster.join(3, confState([1, 2]));
    cluster.change(1, [add(3)]);
    cluster.tick(1, 1);
    cluster.settle();
    assert.deepEqual(cluster.log(3), cluster.log(1));
  });

  it('a configuration change of kind "update" is replicated with its context field and does not change the members', () => {
    const cluster = new Cluster(confState([1, 2]));
    cluster.campaign(1);
    const update = change([{ kind: 'update', nodeId: 2 }], { context: bytes('10.0.0.2') });
    cluster.raw(1).proposeConfChange(update);
    cluster.settle();
    assert.deepEqual(cluster.member(2).confState, confState([1, 2]));
    const last = cluster.member(2).storage.lastIndex();
    assert.deepEqual(decodeConfChange(cluster.member(2).storage.entries(last, last + 1, 1e6)?.[0] as never), update);
  });

  it('the leader replaces a malformed configuration change with a normal entry', () => {
    const node = new SingleNode();
    node.elect();
    node.acknowledge(2, 1);
    node.raw.step({
      type: 'propose',
      from: 2,
      to: 1,
      term: 0,
      origin: 2,
      entries: [{ type: 'conf-change', data: Uint8Array.of(0xff) }],
    });
    node.drain();
    assert.deepEqual(node.storage.entries(2, 3, 1e6)?.[0]?.type, 'normal');
  });
});

describe('bootstrap', () => {
  it('nodes bootstrapped with the same member list elect a leader and replicate', () => {
    const cluster = new Cluster(confState([]));
    for (const id of [1, 2, 3]) {
      const node = new SingleNode({ id, voters: [] });
      node.raw.bootstrap([1, 2, 3].map((item) => ({ id: item, context: bytes(`host-${item}`) })));
      assert.deepEqual(node.drain(), []);
      assert.deepEqual([node.status.term, node.status.commit, node.status.applied], [1, 3, 3]);
      assert.deepEqual([...node.status.configuration.voters], [1, 2, 3]);
      cluster.members.set(id, {
        id,
        raw: node.raw,
        storage: node.storage,
        applied: [],
        reads: [],
        confState: confState([]),
      });
    }
    cluster.campaign(2);
    assert.deepEqual(cluster.leaders(), [2]);
    cluster.propose(2, 'x');
    for (const id of [1, 2, 3]) assert.deepEqual(cluster.member(id).applied, ['x']);
  });

  it('bootstrap requires empty storage and at least one member', () => {
    assert.throws(() => new SingleNode({ log: [1] }).raw.bootstrap([{ id: 1 }]), /needs empty storage/);
    assert.throws(() => new SingleNode({ voters: [] }).raw.bootstrap([]), /at least one member/);
    const twice = new SingleNode({ voters: [] });
    twice.raw.bootstrap([{ id: 1 }]);
    assert.throws(() => twice.raw.bootstrap([{ id: 1 }]), /needs empty storage/);
  });
});

const CONTEXT = { lastIndex: 10, maxInflightMessages: 10, maxInflightBytes: 1e6 };
const START: Membership = simpleChange({ configuration: EMPTY_CONFIGURATION, progress: new Map() }, [add(1)], CONTEXT);

const step = fc.record({
  kind: fc.constantFrom('add-voter' as const, 'add-learner' as const, 'remove' as const, 'update' as const),
  nodeId: fc.integer({ min: 1, max: 6 }),
});

describe('configuration change sequences', () => {
  it('a random configuration change is either rejected or gives a valid configuration that tracks the progress of every member', () => {
    const operation = fc.record({
      how: fc.constantFrom('simple', 'joint', 'leave'),
      auto: fc.boolean(),
      steps: fc.array(step, { minLength: 1, maxLength: 4 }),
    });
    fc.assert(
      fc.property(fc.array(operation, { maxLength: 30 }), (operations) => {
        let membership = START;
        for (const { how, auto, steps } of operations) {
          const before = toConfState(membership.configuration);
          try {
            if (how === 'simple') membership = simpleChange(membership, steps, CONTEXT);
            else if (how === 'joint') membership = enterJoint(membership, auto, steps, CONTEXT);
            else membership = leaveJoint(membership, CONTEXT);
          } catch {
            assert.deepEqual(toConfState(membership.configuration), before, 'an error changes nothing');
            continue;
          }
          const { configuration, progress } = membership;
          checkConfiguration(configuration);
          const members = new Set([...configuration.voters, ...configuration.outgoing, ...configuration.learners]);
          assert.deepEqual(
            [...progress.keys()],
            [...members].sort((a, b) => a - b),
          );
          for (const [id, { isLearner }] of progress) assert.equal(isLearner, configuration.learners.has(id));
          assert.deepEqual(toConfState(fromConfState(toConfState(configuration))), toConfState(configuration));
          const after = new Set(before.voters);
          const moved = [...configuration.voters].filter((id) => !after.has(id)).length;
          const removed = before.voters.filter((id) => !configuration.voters.has(id)).length;
          if (how === 'simple') assert.ok(moved + removed <= 1, 'majorities overlap');
          if (how === 'joint') assert.deepEqual([...configuration.outgoing].sort(), [...before.voters].sort());
        }
      }),
      { numRuns: 300 },
    );
  });

  it('one joint change gives the same configuration as the equivalent simple changes', () => {
    let compared = 0;
    fc.assert(
      fc.property(fc.array(step, { minLength: 1, maxLength: 8 }), (steps) => {
        let item: Membership;
        try {
          item = leaveJoint(enterJoint(START, false, steps, CONTEXT), CONTEXT);
        } catch {
          return;
        }
        let single = START;
        try {
          for (const each of steps) single = simpleChange(single, [each], CONTEXT);
        } catch {
          return;
        }
        assert.deepEqual(toConfState(item.configuration), toConfState(single.configuration));
        compared++;
      }),
      { numRuns: 300 },
    );
    assert.ok(compared > 100, `only ${compared} cases were comparable`);
  });

  it('a configuration change preserves the progress of the remaining members', () => {
    const known = START.progress.get(1);
    assert.ok(known, 'the first member');
    known.acknowledge(7);
    const grown = simpleChange(START, [add(2)], CONTEXT);
    assert.deepEqual([grown.progress.get(1)?.match, grown.progress.get(2)?.match], [7, 0]);
    assert.equal(grown.progress.get(2)?.next, 10);
    grown.progress.get(2)?.acknowledge(5);
    const demoted = simpleChange(grown, [addLearner(2)], CONTEXT);
    assert.deepEqual([demoted.progress.get(2)?.match, demoted.progress.get(2)?.isLearner], [5, true]);
    const returned = simpleChange(demoted, [remove(2), addLearner(2)], CONTEXT);
    assert.equal(returned.progress.get(2)?.match, 0, 'removal must discard the progress');
  });

  it('the Raft core rejects invalid node IDs and inconsistent configurations', () => {
    for (const id of [-1, 0.5, 2 ** 53])
      assert.throws(() => simpleChange(START, [add(id)], CONTEXT), /invalid node ID/);
    const invalid = [
      confState([], { learners: [1] }),
      confState([1], { learners: [1] }),
      confState([1], { learnersNext: [2] }),
      confState([1, 2], { votersOutgoing: [1, 2], learnersNext: [2] }),
      confState([1], { autoLeave: true }),
    ];
    for (const state of invalid) assert.throws(() => fromConfState(state), { name: 'RaftConfigError' });
  });
});

describe('configuration change encoding', () => {
  const steps = fc.array(
    fc.record(
      {
        kind: fc.constantFrom('add-voter' as const, 'add-learner' as const, 'remove' as const, 'update' as const),
        nodeId: fc.oneof(fc.nat(300), fc.maxSafeNat()),
      },
      { noNullPrototype: true },
    ),
    { maxLength: 6 },
  );
  const context = fc.uint8Array({ maxLength: 200 });

  it('decoding an encoded configuration change returns the original change', () => {
    fc.assert(
      fc.property(
        steps,
        fc.constantFrom('auto' as const, 'joint-implicit' as const, 'joint-explicit' as const),
        context,
        (changes, transition, data) => {
          const many: ConfChange = { version: 2, transition, changes, context: data };
          assert.deepEqual(decodeConfChange(encodeConfChange(many)), many);
          if (changes[0] === undefined) return;
          const item: ConfChange = { version: 1, change: changes[0], context: data };
          assert.deepEqual(decodeConfChange(encodeConfChange(item)), item);
        },
      ),
    );
  });

  it('configuration changes are encoded in the protobuf format that etcd uses', () => {
    const hex = (c: ConfChange): string => Buffer.from(encodeConfChange(c).data).toString('hex');
    assert.equal(
      hex({ version: 1, change: { kind: 'remove', nodeId: 300 }, context: bytes('c') }),
      '0800100118ac02220163',
    );
    assert.equal(
      hex(change([add(1), addLearner(2)], { transition: 'joint-explicit' })),
      '08021204080010011204' + '08031002',
    );
    assert.equal(hex(change([])), '');
  });

  it('decoding random bytes as a configuration change either succeeds or throws RaftConfigError', () => {
    fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 40 }),
        fc.constantFrom('conf-change' as const, 'conf-change-v2' as const),
        (data, type) => {
          try {
            decodeConfChange({ type, data });
          } catch (error) {
            assert.equal((error as Error).name, 'RaftConfigError');
          }
        },
      ),
      { numRuns: 2000 },
    );
  });
});
