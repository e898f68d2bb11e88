/**
 * Converts between the core's messages and those of proto/zkraft/raft/v1/raft.proto.
 *
 * The core trusts its input, so decoding validates integer ranges, enum values and required fields. Payloads are
 * copied, so that a small cached entry does not retain the entire received frame.
 */
import { ZkraftError } from '../../common/index.ts';
import { raftPeer } from '../../common/rpc/index.ts';
import type { EntryId, PeerMessage, ProposedEntry, SnapshotMessage } from '../core/index.ts';
import type { ConfState, Entry, EntryType } from '../types.ts';

/** A message on the `SendMessages` stream. Snapshots use a separate RPC. */
export type StreamMessage = Exclude<PeerMessage, SnapshotMessage>;

type Body = NonNullable<raftPeer.RaftMessage['body']>;

const { EntryKind } = raftPeer;
const KINDS: Readonly<Record<EntryType, raftPeer.EntryKind>> = {
  normal: EntryKind.NORMAL,
  'conf-change': EntryKind.CONF_CHANGE,
  'conf-change-v2': EntryKind.CONF_CHANGE_V2,
};
const TYPES: ReadonlyMap<number, EntryType> = new Map([
  [EntryKind.NORMAL, 'normal'],
  [EntryKind.CONF_CHANGE, 'conf-change'],
  [EntryKind.CONF_CHANGE_V2, 'conf-change-v2'],
]);

/** Upper bounds on the encoding overhead per message and per entry. */
const FIXED_BYTES = 96;
const ENTRY_BYTES = 24;

/** Returns an upper bound on a message's encoded size in bytes, without encoding the message. */
export function messageBytes(message: StreamMessage): number {
  if (message.type === 'append' || message.type === 'propose') {
    let bytes = FIXED_BYTES;
    for (const { data } of message.entries) bytes += ENTRY_BYTES + data.length;
    return bytes;
  }
  const context = message.type === 'read-index' || message.type === 'read-index-response' ? message.context.length : 0;
  return FIXED_BYTES + context;
}

export function encodeMessage(message: StreamMessage): raftPeer.RaftMessage {
  return {
    from: BigInt(message.from),
    to: BigInt(message.to),
    term: BigInt(message.term),
    body: encodeBody(message),
  };
}

function encodeBody(message: StreamMessage): Body {
  switch (message.type) {
    case 'propose':
      return {
        $case: 'propose',
        value: { origin: BigInt(message.origin), entries: message.entries.map((entry) => encodeEntry(entry, 0)) },
      };
    case 'append':
      return {
        $case: 'append',
        value: {
          previous: encodeId(message.previous),
          entries: message.entries.map((entry, i) => {
            if (entry.index !== message.previous.index + 1 + i) {
              throw new ZkraftError('internal', `entry ${entry.index} is out of sequence in an append message`);
            }
            return encodeEntry(entry, entry.term);
          }),
          commit: BigInt(message.commit),
        },
      };
    case 'append-response': {
      const rejected = message.rejected === undefined ? undefined : encodeId(message.rejected);
      return { $case: 'appendResult', value: { index: BigInt(message.index), rejected } };
    }
    case 'vote':
    case 'pre-vote': {
      const { last, transfer } = message;
      return { $case: 'vote', value: { pre: message.type === 'pre-vote', last: encodeId(last), transfer } };
    }
    case 'vote-response':
    case 'pre-vote-response': {
      return {
        $case: 'voteResult',
        value: { pre: message.type === 'pre-vote-response', granted: message.granted },
      };
    }
    case 'heartbeat':
      return {
        $case: 'heartbeat',
        value: { commit: BigInt(message.commit), readRound: BigInt(message.readRound) },
      };
    case 'heartbeat-response':
      return { $case: 'heartbeatResult', value: { readRound: BigInt(message.readRound) } };
    case 'timeout-now':
      return { $case: 'timeoutNow', value: {} };
    case 'transfer-leader':
      return { $case: 'transferLeader', value: { transferee: BigInt(message.transferee) } };
    case 'read-index':
      return { $case: 'readIndex', value: { origin: BigInt(message.origin), context: message.context } };
    case 'read-index-response':
      return { $case: 'readIndexResult', value: { index: BigInt(message.index), context: message.context } };
  }
}

const encodeId = ({ term, index }: EntryId): raftPeer.EntryId => ({ term: BigInt(term), index: BigInt(index) });

const encodeEntry = ({ type, data }: ProposedEntry, term: number): raftPeer.LogEntry => ({
  term: BigInt(term),
  kind: KINDS[type],
  data,
});

/** Decodes and validates a message. Throws `invalid_request` with the name of the invalid field. */
export function decodeMessage(wire: raftPeer.RaftMessage): StreamMessage {
  const head = { from: id(wire.from, 'from'), to: id(wire.to, 'to'), term: number(wire.term, 'term') };
  const { body } = wire;
  switch (body?.$case) {
    case 'propose': {
      const entries = body.value.entries.map(({ kind, data }) => ({ type: entryType(kind), data: copyBytes(data) }));
      return { type: 'propose', ...head, origin: id(body.value.origin, 'origin'), entries };
    }
    case 'append': {
      const previous = entryId(body.value.previous, 'previous');
      const entries = body.value.entries.map(
        ({ term, kind, data }, i): Entry => ({
          term: number(term, 'entries.term'),
          index: safe(previous.index + 1 + i, 'entries'),
          type: entryType(kind),
          data: copyBytes(data),
        }),
      );
      return { type: 'append', ...head, previous, entries, commit: number(body.value.commit, 'commit') };
    }
    case 'appendResult': {
      const { index, rejected } = body.value;
      return {
        type: 'append-response',
        ...head,
        index: number(index, 'index'),
        ...(rejected !== undefined && { rejected: entryId(rejected, 'rejected') }),
      };
    }
    case 'vote': {
      const { pre, last, transfer } = body.value;
      return { type: pre ? 'pre-vote' : 'vote', ...head, last: entryId(last, 'last'), transfer };
    }
    case 'voteResult':
      return { type: body.value.pre ? 'pre-vote-response' : 'vote-response', ...head, granted: body.value.granted };
    case 'heartbeat': {
      const { commit, readRound } = body.value;
      return {
        type: 'heartbeat',
        ...head,
        commit: number(commit, 'commit'),
        readRound: number(readRound, 'read_round'),
      };
    }
    case 'heartbeatResult':
      return { type: 'heartbeat-response', ...head, readRound: number(body.value.readRound, 'read_round') };
    case 'timeoutNow':
      return { type: 'timeout-now', ...head };
    case 'transferLeader':
      return { type: 'transfer-leader', ...head, transferee: id(body.value.transferee, 'transferee') };
    case 'readIndex': {
      const { origin, context } = body.value;
      return { type: 'read-index', ...head, origin: id(origin, 'origin'), context: copyBytes(context) };
    }
    case 'readIndexResult': {
      const { index, context } = body.value;
      return { type: 'read-index-response', ...head, index: number(index, 'index'), context: copyBytes(context) };
    }
    case undefined:
      throw invalid('body', 'is missing or has an unknown type');
  }
}

export const encodeConfState = (state: ConfState): raftPeer.ConfState => ({
  voters: state.voters.map(BigInt),
  votersOutgoing: state.votersOutgoing.map(BigInt),
  learners: state.learners.map(BigInt),
  learnersNext: state.learnersNext.map(BigInt),
  autoLeave: state.autoLeave,
});

/**
 * Decodes a snapshot's configuration. Throws `invalid_request` if the configuration is missing or has an invalid node
 * ID.
 */
export function decodeConfState(wire: raftPeer.ConfState | undefined): ConfState {
  if (wire === undefined) throw invalid('conf_state', 'is missing');
  const ids = (of: readonly bigint[], field: string): number[] => of.map((value) => id(value, field));
  return {
    voters: ids(wire.voters, 'conf_state.voters'),
    votersOutgoing: ids(wire.votersOutgoing, 'conf_state.voters_outgoing'),
    learners: ids(wire.learners, 'conf_state.learners'),
    learnersNext: ids(wire.learnersNext, 'conf_state.learners_next'),
    autoLeave: wire.autoLeave,
  };
}

/** Converts a uint64 field to a number. Throws `invalid_request` unless the value is below 2^53. */
export const number = (value: bigint, field: string): number => safe(Number(value), field);

/** Converts a node ID field to a number. Throws `invalid_request` unless the ID is positive and below 2^53. */
export function id(value: bigint, field: string): number {
  if (value === 0n) throw invalid(field, 'is 0, but node IDs must be positive');
  return number(value, field);
}

function safe(value: number, field: string): number {
  if (!Number.isSafeInteger(value)) throw invalid(field, `is ${value}, but must be below 2^53`);
  return value;
}

function entryId(wire: raftPeer.EntryId | undefined, field: string): EntryId {
  if (wire === undefined) throw invalid(field, 'is missing');
  return { term: number(wire.term, `${field}.term`), index: number(wire.index, `${field}.index`) };
}

function entryType(kind: number): EntryType {
  const type = TYPES.get(kind);
  if (type === undefined) throw invalid('entries.kind', `is ${kind}, which is not a known entry kind`);
  return type;
}

const copyBytes = (data: Uint8Array): Uint8Array => new Uint8Array(data);

const invalid = (field: string, problem: string): ZkraftError =>
  new ZkraftError('invalid_request', `invalid Raft message: ${field} ${problem}`, { field });
