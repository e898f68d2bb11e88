/**
 * Feeds short scenarios to the oracle (the simulator's invariant checker), and checks which violation, if any, the
 * oracle reports for each scenario.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { raftCore } from '../../../src/raft/index.ts';
import { createLog, type LogStorage } from '../../../src/raft/storage/index.ts';
import type { Entry } from '../../../src/raft/types.ts';
import { confState, entry } from '../core/cluster.ts';
import { IDENTITY } from '../storage/log-identity.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import { Coverage, type Invariant, type Violation } from './index.ts';
import { Oracle } from './oracle.ts';

const VOTERS = [1, 2, 3];
const CONFIGURATION = confState(VOTERS);

/** Three scripted nodes whose writes, messages and states are reported to an oracle. */
class Scenario {
  readonly oracle = new Oracle(new Coverage());
  readonly #logs = new Map<number, LogStorage>();

  static async begin(): Promise<Scenario> {
    const scenario = new Scenario();
    for (const nodeId of VOTERS) {
      const disk = new SimulatedDisk({ autoSync: true });
      const log = await createLog(disk, { identity: { ...IDENTITY, nodeId }, confState: CONFIGURATION });
      scenario.#logs.set(nodeId, log);
      scenario.oracle.opened(nodeId, log);
    }
    return scenario;
  }

  log(nodeId: number): LogStorage {
    return this.#logs.get(nodeId) as LogStorage;
  }

  async persistsVote(nodeId: number, term: number, vote: number): Promise<void> {
    await this.log(nodeId).append({ hardState: { term, vote, commit: 0 } });
  }

  async writes(nodeId: number, ...entries: readonly Entry[]): Promise<void> {
    await this.log(nodeId).append({ entries });
    this.oracle.written(nodeId, { entries });
  }

  votes(from: number, to: number, term: number): void {
    this.oracle.sends(from, { type: 'vote-response', from, to, term, granted: true });
  }

  sendsHeartbeat(from: number, term: number): void {
    this.oracle.sends(from, { type: 'heartbeat', from, to: (from % 3) + 1, term, commit: 0, readRound: 0 });
  }

  sends(from: number, term: number, ...entries: readonly Entry[]): void {
    const message: raftCore.PeerMessage = {
      type: 'append',
      from,
      to: (from % 3) + 1,
      term,
      previous: { term: 0, index: 0 },
      entries,
      commit: 0,
    };
    this.oracle.sends(from, message);
  }

  acknowledges(from: number, to: number, term: number, index: number): void {
    this.oracle.sends(from, { type: 'append-response', from, to, term, index });
  }

  reportsState(nodeId: number, term: number, commitIndex: number, isLeader = false, appliedIndex = commitIndex): void {
    this.oracle.check({ nodeId, isLeader, term, commitIndex, appliedIndex, confState: CONFIGURATION });
  }

  /** Makes node 1 the leader of term 1 and commits one entry on nodes 1 and 2. */
  async committed(): Promise<void> {
    for (const id of VOTERS) await this.persistsVote(id, 1, 1);
    this.votes(2, 1, 1);
    this.sends(1, 1, entry(1, 1, 'a'));
    await this.writes(1, entry(1, 1, 'a'));
    await this.writes(2, entry(1, 1, 'a'));
    this.acknowledges(2, 1, 1, 1);
    this.reportsState(1, 1, 0, true);
    this.reportsState(1, 1, 1, true);
  }

  /** Elects node 3 in term 2 with the vote of node 2, even if the log of node 3 is out of date. */
  async electNode3(): Promise<void> {
    for (const id of [2, 3]) await this.persistsVote(id, 2, 3);
    this.votes(2, 3, 2);
    this.sendsHeartbeat(3, 2);
  }
}

const change = (term: number, index: number): Entry => ({ ...entry(term, index, 'change'), type: 'conf-change' });

const VIOLATIONS: Readonly<Record<string, readonly [Invariant, (scenario: Scenario) => Promise<void>]>> = {
  'two nodes lead the same term': ['election-safety', async (scenario) => scenario.sendsHeartbeat(2, 1)],
  'a node votes twice in one term': ['one-vote', async (scenario) => scenario.votes(2, 3, 1)],
  'a node leads a term in which it voted for another node': [
    'one-vote',
    async (scenario) => {
      await scenario.persistsVote(2, 2, 3);
      scenario.votes(2, 3, 2);
      scenario.sendsHeartbeat(2, 2);
    },
  ],
  'a vote is sent before it is durable': ['durable-promise', async (scenario) => scenario.votes(3, 2, 2)],
  'an entry is acknowledged before it is durable': [
    'durable-promise',
    async (scenario) => scenario.acknowledges(3, 1, 1, 1),
  ],
  "a follower acknowledges an entry that differs from the leader's": [
    'durable-promise',
    async (scenario) => {
      await scenario.writes(3, entry(1, 1, 'a'));
      await scenario.electNode3();
      scenario.sends(3, 2, entry(2, 1, 'b'));
      scenario.acknowledges(2, 3, 2, 1);
    },
  ],
  'a node restarts with a lower term than it has used': [
    'durable-promise',
    async (scenario) => {
      scenario.sendsHeartbeat(3, 7);
      scenario.oracle.opened(3, scenario.log(3));
    },
  ],
  'two different entries have the same index and term': [
    'log-matching',
    async (scenario) => scenario.writes(3, entry(1, 1, 'b')),
  ],
  'the same entry follows different predecessors': [
    'log-matching',
    async (scenario) => {
      await scenario.persistsVote(1, 3, 1);
      await scenario.persistsVote(3, 3, 1);
      await scenario.writes(1, entry(3, 2, 'x'));
      await scenario.writes(3, entry(3, 1, 'y'), entry(3, 2, 'x'));
    },
  ],
  'a leader lacks a committed entry': [
    'leader-completeness',
    async (scenario) => {
      await scenario.electNode3();
      await scenario.writes(3, entry(2, 1, 'b'));
    },
  ],
  'a committed entry is overwritten': [
    'leader-completeness',
    async (scenario) => {
      await scenario.persistsVote(2, 2, 0);
      await scenario.writes(2, entry(2, 1, 'b'));
    },
  ],
  'two nodes apply different entries at one index': [
    'state-machine-safety',
    async (scenario) => {
      scenario.oracle.applies(1, { index: 1, term: 1, data: new Uint8Array(1) }, 11);
      scenario.oracle.applies(2, { index: 1, term: 1, data: new Uint8Array(2) }, 12);
    },
  ],
  'a restored snapshot diverges from the applied entries': [
    'state-machine-safety',
    async (scenario) => {
      scenario.oracle.applies(1, { index: 1, term: 1, data: new Uint8Array(1) }, 11);
      scenario.oracle.restores(3, 1, 12);
    },
  ],
  'an entry is committed without a quorum': [
    'durable-commit',
    async (scenario) => {
      await scenario.writes(1, entry(1, 2, 'b'));
      scenario.reportsState(1, 1, 2, true);
    },
  ],
  'an entry of an earlier term is committed by counting replicas': [
    'durable-commit',
    async (scenario) => {
      await scenario.persistsVote(1, 1, 1);
      await scenario.writes(1, entry(1, 2, 'b'));
      await scenario.writes(2, entry(1, 2, 'b'));
      for (const id of VOTERS) await scenario.persistsVote(id, 2, 1);
      scenario.votes(2, 1, 2);
      scenario.reportsState(1, 2, 1, true);
      scenario.reportsState(1, 2, 2, true);
    },
  ],
  'the commit index decreases': ['monotone', async (scenario) => scenario.reportsState(1, 1, 0, true)],
  'the applied index exceeds the commit index': [
    'monotone',
    async (scenario) => scenario.reportsState(2, 1, 1, false, 2),
  ],
  "a membership change precedes the leader's first commit": [
    'serial-membership-changes',
    async (scenario) => {
      for (const id of [1, 2]) await scenario.persistsVote(id, 2, 1);
      scenario.votes(2, 1, 2);
      scenario.sendsHeartbeat(1, 2);
      await scenario.writes(1, change(2, 2));
    },
  ],
  'a membership change starts before the previous one is committed': [
    'serial-membership-changes',
    async (scenario) => {
      await scenario.writes(1, change(1, 2));
      await scenario.writes(1, change(1, 3));
    },
  ],
};

test('the invariant checker allows a stale leader to lack entries that were committed in a later term', async () => {
  const scenario = await Scenario.begin();
  await scenario.committed();
  await scenario.writes(3, entry(1, 1, 'a'));
  await scenario.writes(1, entry(1, 2, 'b'));
  // Node 3 is elected, but pauses before it sends any message.
  for (const id of [2, 3]) await scenario.persistsVote(id, 2, 3);
  scenario.votes(2, 3, 2);
  // Node 1 is elected next, and commits an entry of term 1 together with an entry of term 3.
  for (const id of [1, 2]) await scenario.persistsVote(id, 3, 1);
  scenario.votes(2, 1, 3);
  scenario.reportsState(1, 3, 1, true);
  scenario.sends(1, 3, entry(1, 2, 'b'), entry(3, 3, 'c'));
  await scenario.writes(1, entry(3, 3, 'c'));
  await scenario.writes(2, entry(1, 2, 'b'), entry(3, 3, 'c'));
  scenario.reportsState(1, 3, 3, true);
  scenario.sendsHeartbeat(3, 2);
  await scenario.writes(3, entry(2, 2, 'd'));
  assert.equal(violationOf(scenario), undefined, violationOf(scenario)?.message);
});

const violationOf = ({ oracle }: Scenario): Violation | undefined => oracle.violation;

for (const [name, [invariant, happens]] of Object.entries(VIOLATIONS)) {
  test(`the invariant checker reports a violation when ${name}`, async () => {
    const scenario = await Scenario.begin();
    await scenario.committed();
    assert.equal(violationOf(scenario), undefined, 'the initial scenario is valid');
    await happens(scenario);
    assert.equal(violationOf(scenario)?.invariant, invariant, violationOf(scenario)?.message);
  });
}
