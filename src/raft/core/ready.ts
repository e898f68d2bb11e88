/** `Ready`, the batch of work that the core returns to its host. README.md specifies the processing order. */
import { EMPTY_HARD_STATE, type Entry, type HardState, type NodeId, type Snapshot } from '../types.ts';
import type {
  PeerMessage,
  StorageAppend,
  StorageAppendResponse,
  StorageApply,
  StorageApplyResponse,
} from './message.ts';
import type { Raft, Role } from './raft.ts';
import type { ReadState } from './read-queue.ts';

export interface SoftState {
  readonly lead: NodeId;
  readonly role: Role;
}

export interface Ready {
  /** The new leader and role, if either has changed. They are not persisted. */
  readonly softState: SoftState | undefined;
  /** The hard state to persist, if it has changed. */
  readonly hardState: HardState | undefined;
  readonly readStates: readonly ReadState[];
  /** Entries to persist. They replace all stored entries from the index of the first new entry onward. */
  readonly entries: readonly Entry[];
  /**
   * A snapshot that replaces the whole log. The host persists the snapshot and then restores the state machine from it.
   */
  readonly snapshot: Snapshot | undefined;
  /**
   * Entries to apply. With synchronous writes, some may also be in `entries`, so the host must persist `entries` first.
   */
  readonly committedEntries: readonly Entry[];
  /**
   * Messages to send to peers. Some may be sent only after this `Ready` has been written to disk; see rules 13 and 14
   * in README.md.
   */
  readonly messages: readonly PeerMessage[];
  /**
   * True if the write needs an fsync because the entries, term or vote changed. If only the commit index changed, no
   * fsync is needed.
   */
  readonly mustSync: boolean;
  /** The write request for `entries`, `hardState` and `snapshot` (asynchronous writes only). */
  readonly storageAppend: StorageAppend | undefined;
  /** The apply request for `committedEntries` (asynchronous writes only). */
  readonly storageApply: StorageApply | undefined;
}

export const sameSoftState = (a: SoftState, b: SoftState): boolean => a.lead === b.lead && a.role === b.role;

export const sameHardState = (a: HardState, b: HardState): boolean =>
  a.term === b.term && a.vote === b.vote && a.commit === b.commit;

export const isEmptyHardState = (state: HardState): boolean => sameHardState(state, EMPTY_HARD_STATE);

type Written = Pick<Ready, 'hardState' | 'entries' | 'snapshot'>;

/**
 * Builds the acknowledgement of a write. Writes complete in order, so the acknowledgement also covers the unstable
 * entries of earlier writes. Those entries therefore become stable even if the core ignored an earlier acknowledgement
 * because the term had changed.
 */
export function writeAcknowledgement(raft: Raft, { snapshot }: Written): StorageAppendResponse | undefined {
  const last = raft.log.unstable.isEmpty ? undefined : raft.log.last();
  if (last === undefined && snapshot === undefined) return undefined;
  return {
    type: 'storage-append-response',
    to: raft.id,
    term: raft.term,
    ...(last && { last }),
    ...(snapshot && { snapshot }),
  };
}

export const applyAcknowledgement = (raft: Raft, entries: readonly Entry[]): StorageApplyResponse => ({
  type: 'storage-apply-response',
  to: raft.id,
  entries,
});

export function appendWork(raft: Raft, written: Written): StorageAppend | undefined {
  const { hardState, entries, snapshot } = written;
  const isEmpty = entries.length === 0 && hardState === undefined && snapshot === undefined;
  if (isEmpty && raft.afterAppend.length === 0) return undefined;
  const acknowledgement = writeAcknowledgement(raft, written);
  return {
    type: 'storage-append',
    from: raft.id,
    entries,
    hardState,
    snapshot,
    responses: acknowledgement === undefined ? raft.afterAppend : [...raft.afterAppend, acknowledgement],
  };
}

export function applyWork(raft: Raft, entries: readonly Entry[]): StorageApply | undefined {
  if (entries.length === 0) return undefined;
  return { type: 'storage-apply', from: raft.id, entries, responses: [applyAcknowledgement(raft, entries)] };
}
