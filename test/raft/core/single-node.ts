/** A single Raft core. The test acts as the core's peers by injecting messages and inspecting the output. */
import {
  type CoreOptions,
  decodeConfChange,
  type PeerMessage,
  RawNode,
  type ReadState,
} from '../../../src/raft/core/index.ts';
import type { ConfState, Entry, HardState, NodeId } from '../../../src/raft/types.ts';
import { MemoryStorage } from '../support/memory-storage.ts';
import { confState, entry, snapshotAt } from './cluster.ts';

export interface Setup extends Partial<Omit<CoreOptions, 'id' | 'storage'>> {
  readonly id?: NodeId;
  readonly voters?: readonly NodeId[];
  readonly state?: ConfState;
  /** Terms of the initial entries, starting at index 1. */
  readonly log?: readonly number[];
  readonly hardState?: Partial<HardState>;
}

export class SingleNode {
  readonly id: NodeId;
  readonly storage = new MemoryStorage();
  readonly raw: RawNode;
  readonly applied: Entry[] = [];
  readonly reads: ReadState[] = [];

  constructor({ id = 1, voters = [1, 2, 3], state, log = [], hardState = {}, ...options }: Setup = {}) {
    this.id = id;
    this.storage.applySnapshot(snapshotAt(0, 0, state ?? confState(voters)));
    this.storage.append(log.map((term, i) => entry(term, i + 1)));
    this.storage.setHardState({ term: log.at(-1) ?? 0, vote: 0, commit: 0, ...hardState });
    this.raw = new RawNode({
      electionTicks: 10,
      heartbeatTicks: 1,
      jitterTicks: () => 0,
      preVote: false,
      checkQuorum: false,
      stepDownOnRemoval: false,
      forwardProposals: true,
      ...options,
      id,
      storage: this.storage,
    });
  }

  /** Processes all pending work and returns the sent messages. */
  drain(): PeerMessage[] {
    const sent: PeerMessage[] = [];
    while (this.raw.hasReady()) {
      const ready = this.raw.ready();
      if (ready.hardState !== undefined) this.storage.setHardState(ready.hardState);
      if (ready.snapshot !== undefined) this.storage.applySnapshot(ready.snapshot);
      this.storage.append(ready.entries);
      for (const item of ready.committedEntries) {
        const change = decodeConfChange(item);
        if (change !== undefined) this.raw.applyConfChange(change);
        this.applied.push(item);
      }
      this.reads.push(...ready.readStates);
      sent.push(...ready.messages);
      this.raw.advance();
    }
    return sent;
  }

  /** Delivers one message and returns the messages sent in response. */
  receive(message: PeerMessage): PeerMessage[] {
    this.raw.step(message);
    return this.drain();
  }

  tick(ticks = 1): PeerMessage[] {
    for (let i = 0; i < ticks; i++) this.raw.tick();
    return this.drain();
  }

  get status(): ReturnType<RawNode['status']> {
    return this.raw.status();
  }

  get terms(): number[] {
    const { storage } = this;
    return (storage.entries(storage.firstIndex(), storage.lastIndex() + 1, Number.POSITIVE_INFINITY) ?? []).map(
      ({ term }) => term,
    );
  }

  /** Wins an election with the vote of `voter`, and returns the new leader's first messages. */
  elect(voter: NodeId = 2): PeerMessage[] {
    this.raw.campaign();
    this.drain();
    return this.vote(voter);
  }

  vote(from: NodeId, granted = true): PeerMessage[] {
    return this.receive({ type: 'vote-response', from, to: this.id, term: this.status.term, granted });
  }

  acknowledge(from: NodeId, index: number): PeerMessage[] {
    return this.receive({ type: 'append-response', from, to: this.id, term: this.status.term, index });
  }

  append(
    from: NodeId,
    term: number,
    previous: readonly [number, number],
    terms: readonly number[],
    commit = 0,
  ): PeerMessage[] {
    const [previousTerm, index] = previous;
    return this.receive({
      type: 'append',
      from,
      to: this.id,
      term,
      previous: { term: previousTerm, index },
      entries: terms.map((item, i) => entry(item, index + 1 + i)),
      commit,
    });
  }
}

type OfType<Type, M = PeerMessage> = M extends { readonly type: infer T } ? (Type extends T ? M : never) : never;

export function ofType<Type extends PeerMessage['type']>(messages: readonly PeerMessage[], type: Type): OfType<Type>[] {
  return messages.filter((message): message is OfType<Type> => message.type === type);
}
