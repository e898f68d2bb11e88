/**
 * A synchronous in-memory cluster of Raft cores. Tests can partition the network, drop messages by type and restart
 * nodes. Time advances only through `tick`.
 */
import {
  type ConfChangeStep,
  type CoreOptions,
  decodeConfChange,
  type Message,
  type PeerMessage,
  RawNode,
  type ReadState,
  type Transition,
} from '../../../src/raft/core/index.ts';
import type { ConfState, Entry, NodeId, Snapshot } from '../../../src/raft/types.ts';
import { MemoryStorage } from '../support/memory-storage.ts';

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
export const text = (data: Uint8Array): string => new TextDecoder().decode(data);

export const confState = (voters: readonly NodeId[], more: Partial<ConfState> = {}): ConfState => ({
  voters,
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
  ...more,
});

export const entry = (term: number, index: number, data = ''): Entry => ({
  term,
  index,
  type: 'normal',
  data: bytes(data),
});

export const snapshotAt = (index: number, term: number, state: ConfState, data = ''): Snapshot => ({
  data: bytes(data),
  metadata: { index, term, confState: state },
});

export type ClusterOptions = Partial<Omit<CoreOptions, 'storage' | 'id'>>;

/**
 * Core options with pre-vote, check-quorum and step-down on removal disabled, so that each test enables only what it
 * needs.
 */
const BASE_OPTIONS = {
  electionTicks: 10,
  heartbeatTicks: 1,
  jitterTicks: () => 0,
  preVote: false,
  checkQuorum: false,
  stepDownOnRemoval: false,
  forwardProposals: true,
} satisfies ClusterOptions;

export interface Member {
  readonly id: NodeId;
  raw: RawNode;
  readonly storage: MemoryStorage;
  /**
   * Payloads of the non-empty normal entries that were applied, or received in a snapshot, since the node last started.
   */
  applied: string[];
  reads: ReadState[];
  confState: ConfState;
}

export class Cluster {
  readonly members = new Map<NodeId, Member>();
  readonly #options: ClusterOptions;
  readonly #queue: PeerMessage[] = [];
  /** One-way links that drop all messages. Each is stored as the string `from>to`, made of the two node IDs. */
  readonly #cut = new Set<string>();
  readonly #ignored = new Set<PeerMessage['type']>();
  /** All sent messages, in order. */
  readonly sent: PeerMessage[] = [];

  constructor(state: ConfState, options: ClusterOptions = {}) {
    this.#options = options;
    for (const id of [...state.voters, ...state.learners]) this.join(id, state);
  }

  /** Starts a node from a snapshot at index 1, term 1. */
  join(id: NodeId, state: ConfState, options: ClusterOptions = {}): Member {
    const storage = new MemoryStorage();
    storage.applySnapshot(snapshotAt(1, 1, state));
    storage.setHardState({ term: 1, vote: 0, commit: 1 });
    const member: Member = {
      id,
      storage,
      raw: this.#start(id, storage, options),
      applied: [],
      reads: [],
      confState: state,
    };
    this.members.set(id, member);
    return member;
  }

  #start(id: NodeId, storage: MemoryStorage, more: ClusterOptions = {}): RawNode {
    return new RawNode({ ...BASE_OPTIONS, ...this.#options, ...more, id, storage });
  }

  member(id: NodeId): Member {
    const member = this.members.get(id);
    if (member === undefined) throw new Error(`no node ${id}`);
    return member;
  }

  raw(id: NodeId): RawNode {
    return this.member(id).raw;
  }

  /** Restarts a node from its storage, optionally with different options. */
  crash(id: NodeId, options: ClusterOptions = {}): void {
    const member = this.member(id);
    member.raw = this.#start(id, member.storage, options);
    member.applied = [];
    member.reads = [];
  }

  // Network faults.

  cut(from: NodeId, to: NodeId): void {
    this.#cut.add(`${from}>${to}`);
  }

  isolate(id: NodeId): void {
    for (const other of this.members.keys()) {
      if (other === id) continue;
      this.cut(id, other);
      this.cut(other, id);
    }
  }

  ignore(type: PeerMessage['type']): void {
    this.#ignored.add(type);
  }

  heal(): void {
    this.#cut.clear();
    this.#ignored.clear();
  }

  // Ticks and message processing.

  tick(id: NodeId, ticks = 1): void {
    for (let i = 0; i < ticks; i++) this.raw(id).tick();
  }

  /** Processes one `Ready` of a node. Returns false if the node has no pending `Ready`. */
  work(id: NodeId): boolean {
    const member = this.member(id);
    const { raw, storage } = member;
    if (!raw.hasReady()) return false;
    const ready = raw.ready();
    if (ready.hardState !== undefined) storage.setHardState(ready.hardState);
    if (ready.snapshot !== undefined) {
      storage.applySnapshot(ready.snapshot);
      member.confState = ready.snapshot.metadata.confState;
      member.applied = text(ready.snapshot.data).split(' ').filter(Boolean);
    }
    storage.append(ready.entries);
    member.reads.push(...ready.readStates);
    this.sent.push(...ready.messages);
    this.#queue.push(...ready.messages);
    this.apply(member, ready.committedEntries);
    raw.advance();
    return true;
  }

  apply(member: Member, entries: readonly Entry[]): void {
    for (const item of entries) {
      const change = decodeConfChange(item);
      if (change !== undefined) member.confState = member.raw.applyConfChange(change);
      else if (item.data.length > 0) member.applied.push(text(item.data));
    }
  }

  /** Processes work and delivers messages until the cluster is idle. */
  settle(): void {
    for (let rounds = 0; ; rounds++) {
      if (rounds > 10_000) throw new Error('the cluster did not become idle within 10,000 rounds');
      let busy = false;
      for (const id of this.members.keys()) while (this.work(id)) busy = true;
      const due = this.#queue.splice(0);
      for (const message of due) this.#deliver(message);
      if (!busy && due.length === 0) return;
    }
  }

  #deliver(message: PeerMessage): void {
    const member = this.members.get(message.to);
    if (member === undefined || this.#ignored.has(message.type)) return;
    if (!this.#cut.has(`${message.from}>${message.to}`)) member.raw.step(message);
  }

  /** Injects a message, bypassing network faults, and runs the cluster until it is idle. */
  step(message: Message): void {
    this.raw(message.to).step(message);
    this.settle();
  }

  // Common test actions.

  campaign(id: NodeId): void {
    this.raw(id).campaign();
    this.settle();
  }

  propose(id: NodeId, data: string): ReturnType<RawNode['propose']> {
    const outcome = this.raw(id).propose(bytes(data));
    this.settle();
    return outcome;
  }

  change(
    id: NodeId,
    changes: readonly ConfChangeStep[],
    transition: Transition = 'auto',
  ): ReturnType<RawNode['propose']> {
    const outcome = this.raw(id).proposeConfChange({ version: 2, transition, changes, context: new Uint8Array(0) });
    this.settle();
    return outcome;
  }

  /** Takes a snapshot at a node's applied index and compacts the node's log up to that index. */
  compact(id: NodeId): void {
    const { raw, storage, applied, confState: state } = this.member(id);
    const index = raw.status().applied;
    storage.createSnapshot(index, state, bytes(applied.join(' ')));
    storage.compact(index);
  }

  leaders(): NodeId[] {
    return [...this.members.keys()].filter((id) => this.raw(id).status().role === 'leader');
  }

  log(id: NodeId): string[] {
    const { storage } = this.member(id);
    const entries = storage.entries(storage.firstIndex(), storage.lastIndex() + 1, Number.POSITIVE_INFINITY) ?? [];
    return entries.map((item) => `${item.term}/${item.index}${item.data.length > 0 ? ` ${text(item.data)}` : ''}`);
  }
}

export const add = (nodeId: NodeId): ConfChangeStep => ({ kind: 'add-voter', nodeId });
export const addLearner = (nodeId: NodeId): ConfChangeStep => ({ kind: 'add-learner', nodeId });
export const remove = (nodeId: NodeId): ConfChangeStep => ({ kind: 'remove', nodeId });
