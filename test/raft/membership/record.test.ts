import assert from 'node:assert/strict';
import { beforeEach, describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { silentLogger } from '../../../src/common/logging/index.ts';
import { type AdmissionContext, checkMember } from '../../../src/raft/membership/admission.ts';
import { Announcements } from '../../../src/raft/membership/announcements.ts';
import { commonHostVersion, encodeMembers, type Member, Members } from '../../../src/raft/membership/members.ts';

const member = (name: string, nodeId: number): Member => ({
  ...{ name, nodeId, incarnationId: `i${nodeId}` },
  ...{ raftAddress: `${name}:7000`, clientAddress: `${name}:9090` },
});
const confState = { voters: [1, 2, 3], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
const members = Members.NONE.changed(encodeMembers([member('a', 1), member('b', 2), member('c', 3)]), confState);
const context: AdmissionContext = { id: 1, lead: 2, members, confState };
const call = (name: string, nodeId: number, by: Partial<AdmissionContext> = {}) =>
  checkMember({ ...member(name, nodeId), clusterId: 'x' }, { ...context, ...by });

describe('peer admission', () => {
  it('checkMember accepts a member whose node ID matches the membership record', () => {
    for (const id of [2, 3]) call(id === 2 ? 'b' : 'c', id);
  });

  it("checkMember rejects a peer that has a member's name but a different node ID (Raft safety rule 8)", () => {
    assert.throws(() => call('c', 33), {
      code: 'peer_refused',
      message: /node ID 3, but connected with node ID 33.*Remove "c"/,
    });
  });

  it('checkMember rejects a non-member with an error that explains how to add the node', () => {
    assert.throws(() => call('d', 4), {
      code: 'peer_refused',
      message: /"d" is not a member of this cluster: it was removed or has not been added yet.*add-peer d:7000/,
    });
  });

  it('checkMember accepts unknown peers if the local node knows no leader or is not itself a member', () => {
    call('c', 33, { lead: 0 });
    call('d', 4, { lead: 0 });
    call('d', 4, { id: 9 });
  });

  it('checkMember accepts the leader even if the local membership record does not list the leader', () => {
    call('d', 4, { lead: 4 });
    // Node c lost its disk and was added again while this node was offline.
    call('c', 33, { lead: 33 });
  });
});

const memberOf = (nodeId: number, hostVersion = 1): Member => ({
  nodeId,
  name: `n${nodeId}`,
  incarnationId: `i${nodeId}`,
  raftAddress: `n${nodeId}:7000`,
  clientAddress: `n${nodeId}:9090`,
  ...(hostVersion > 0 && { hostVersion }),
});

describe('member announcements', () => {
  let record: Map<number, Member>;
  let connected: Member[];
  let announced: Member[];
  let isLeader = false;
  let nowMs = 0;
  let fault: Error | undefined;
  let announcements: Announcements;
  beforeEach(() => {
    record = new Map([1, 2, 3].map((id) => [id, memberOf(id)]));
    connected = [];
    announced = [];
    isLeader = true;
    nowMs = 0;
    fault = undefined;
    announcements = new Announcements({
      self: memberOf(1),
      isLeader: () => isLeader,
      isChanging: () => false,
      members: () => [...record.values()],
      announced: (id) => connected.find(({ nodeId }) => nodeId === id),
      announce: async (member) => {
        if (fault !== undefined) throw fault;
        announced.push(member);
        record.set(member.nodeId, member);
      },
      now: () => nowMs,
      retryMs: 100,
      logger: silentLogger,
    });
  });
  const polled = async (times = 3): Promise<number[]> => {
    for (let i = 0; i < times; i += 1) await announcements.poll();
    return announced.map(({ nodeId }) => nodeId);
  };

  it('a leader proposes each update to a member record once, including updates that it received before becoming leader', async () => {
    isLeader = false;
    connected.push(memberOf(2, 2));
    connected.push(memberOf(3, 2));
    assert.deepEqual(await polled(), []);
    isLeader = true;
    assert.deepEqual(await polled(), [2, 3]);
    assert.equal(commonHostVersion([...record.values()]), 1);
  });

  it('if proposing an update to a member record fails, the leader retries only after retryMs', async () => {
    connected.push(memberOf(2, 2));
    fault = new ZkraftError('membership_refused', 'another change is in progress');
    await polled();
    fault = undefined;
    assert.deepEqual(await polled(), []);
    nowMs = 100;
    assert.deepEqual(await polled(), [2]);
  });

  it('the leader corrects a member record that changed after the handshake, if the member is still connected', async () => {
    connected.push(memberOf(2, 2));
    record.set(2, memberOf(2, 3));
    record.set(3, memberOf(3, 3));
    assert.deepEqual(await polled(), [2]);
    assert.deepEqual([record.get(2)?.hostVersion, record.get(3)?.hostVersion], [2, 3]);
  });

  it('the leader ignores announcements from non-members and under another name, but proposes its own member record if that record is missing', async () => {
    record.delete(1);
    connected.push(memberOf(9, 2), { ...memberOf(2, 2), name: 'other' });
    assert.deepEqual(await polled(), [1]);
  });
});

describe('the common command version', () => {
  it('commonHostVersion returns the lowest hostVersion of all members, or 0 if any member has not announced a version', () => {
    assert.equal(commonHostVersion([memberOf(1, 3), memberOf(2, 2)]), 2);
    assert.equal(commonHostVersion([memberOf(1, 3), memberOf(2, 0)]), 0);
    assert.equal(commonHostVersion([memberOf(1, 3), undefined]), 0);
    assert.equal(commonHostVersion([]), 0);
  });

  it('encoding omits an unset hostVersion from a member record, and decoding drops a record with a non-numeric hostVersion', () => {
    const members = [memberOf(1, 2), memberOf(2, 0)];
    assert.deepEqual(Members.decode(encodeMembers(members)).all(), members);
    assert.doesNotMatch(new TextDecoder().decode(encodeMembers([memberOf(2, 0)])), /hostVersion/);
    const odd = new TextEncoder().encode(JSON.stringify([{ ...memberOf(1), hostVersion: 'two' }]));
    assert.deepEqual(Members.decode(odd).all(), []);
  });
});
