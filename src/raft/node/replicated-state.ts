/**
 * All state derived from the log: the application's state machine, sessions, members and configuration. A snapshot
 * holds all four parts.
 *
 * The state machine receives each entry after the restored snapshot exactly once, in order. Entries that the state
 * machine must ignore are passed with empty data: no-ops, session management, configuration changes, and duplicate or
 * rejected session commands.
 */
import { ZkraftError } from '../../common/index.ts';
import { type ConfChange, decodeConfChange } from '../core/index.ts';
import { Members } from '../membership/members.ts';
import type { LogEntry, StateMachine } from '../replicated-log.ts';
import { decodeImage, imageHeader, readImage } from '../snapshot/image.ts';
import { chooseSnapshot } from '../storage/index.ts';
import { type ConfState, EMPTY_CONF_STATE, type Entry, type SnapshotMetadata } from '../types.ts';
import { decodeCommand } from './command.ts';
import type { OpenStorage } from './node-storage.ts';
import { type SessionLimits, SessionTable } from './sessions.ts';

/** Serialisation of results, so that a retried session command can return its original result. */
export interface ResultCodec<Result> {
  encode(result: Result): Uint8Array;
  decode(bytes: Uint8Array): Result;
}

/** The outcome of applying an entry, as reported to its proposer. */
export type ApplyOutcome<Result> =
  | { readonly kind: 'applied'; readonly index: number; readonly term: number; readonly result: Result }
  | { readonly kind: 'rejected'; readonly error: ZkraftError };

export class ReplicatedState<Result> {
  readonly #machine: StateMachine<Result>;
  readonly #codec: ResultCodec<Result> | undefined;
  readonly #sessions: SessionTable;
  #members = Members.NONE;
  #confState: ConfState = EMPTY_CONF_STATE;
  #appliedIndex = 0;
  #appliedTerm = 0;

  constructor(machine: StateMachine<Result>, codec: ResultCodec<Result> | undefined, limits?: SessionLimits) {
    this.#machine = machine;
    this.#codec = codec;
    this.#sessions = new SessionTable(limits);
  }

  get members(): Members {
    return this.#members;
  }

  get confState(): ConfState {
    return this.#confState;
  }

  get appliedIndex(): number {
    return this.#appliedIndex;
  }

  /** Term of the entry at `appliedIndex`. */
  get appliedTerm(): number {
    return this.#appliedTerm;
  }

  get sessions(): number {
    return this.#sessions.size;
  }

  /**
   * Initialises the state from the newest valid snapshot, or from the log's initial configuration if there is no
   * snapshot. Returns whether a snapshot was restored.
   */
  async load({ log, store }: OpenStorage, onDamagedSnapshot: (error: unknown) => void): Promise<boolean> {
    const snapshot = await chooseSnapshot(log, store, onDamagedSnapshot);
    if (snapshot === undefined) this.#confState = log.initialState().confState;
    else this.restore(await readImage(store, snapshot.metadata), snapshot.metadata);
    return snapshot !== undefined;
  }

  /** Applies the next entry. `applyConfChange` passes a change to the core and returns the resulting configuration. */
  apply(entry: Entry, applyConfChange: (change: ConfChange) => ConfState): ApplyOutcome<Result> {
    if (entry.index !== this.#appliedIndex + 1) {
      throw new ZkraftError('internal', `cannot apply entry ${entry.index} directly after entry ${this.#appliedIndex}`);
    }
    const outcome = entry.type === 'normal' ? this.#applyCommand(entry) : this.#applyChange(entry, applyConfChange);
    this.#appliedIndex = entry.index;
    this.#appliedTerm = entry.term;
    return outcome;
  }

  #applyChange(entry: Entry, applyConfChange: (change: ConfChange) => ConfState): ApplyOutcome<Result> {
    const change = decodeConfChange(entry);
    if (change !== undefined) {
      this.#confState = applyConfChange(change);
      this.#members = this.#members.changed(change.context, this.#confState);
    }
    return this.#applyNoOp(entry);
  }

  #applyCommand(entry: Entry): ApplyOutcome<Result> {
    const command = decodeCommand(entry.data);
    switch (command.kind) {
      case 'plain':
        return this.#applyToMachine(entry, command.data);
      case 'session':
        return this.#applyInSession(entry, command.session, command.sequence, command.data);
      case 'open-session':
        this.#sessions.open(entry.index);
        return this.#applyNoOp(entry);
      case 'close-session':
        this.#sessions.close(command.session);
        return this.#applyNoOp(entry);
      default:
        return this.#applyNoOp(entry);
    }
  }

  #applyInSession(entry: Entry, session: number, sequence: number, data: Uint8Array): ApplyOutcome<Result> {
    const codec = this.#codec;
    if (codec === undefined)
      throw new ZkraftError(
        'internal',
        'cannot apply a command in a client session: the Raft node was opened without the codec option',
      );
    const verdict = this.#sessions.check(session, sequence, entry.index);
    if (verdict.kind === 'fresh') {
      const outcome = this.#applyToMachine(entry, data);
      if (outcome.kind === 'applied') this.#sessions.remember(session, sequence, entry, codec.encode(outcome.result));
      return outcome;
    }
    this.#applyNoOp(entry);
    if (verdict.kind === 'repeated' && verdict.result !== undefined) {
      const { index, term } = verdict;
      return { kind: 'applied', index, term, result: codec.decode(verdict.result) };
    }
    const reason = {
      repeated: `command ${sequence} of session ${session} was applied, but its result was too large to cache`,
      stale: `command ${sequence} of session ${session} was superseded by a later command; command ${sequence} was applied earlier or never will be`,
      'no-session': `session ${session} is unknown or has expired, and the command may have been applied earlier; open a new session`,
    }[verdict.kind];
    return { kind: 'rejected', error: new ZkraftError('session_expired', reason) };
  }

  #applyToMachine(entry: Entry, data: Uint8Array): ApplyOutcome<Result> {
    const { index, term } = entry;
    const logEntry: LogEntry = { index, term, data };
    return { kind: 'applied', index, term, result: this.#machine.apply(logEntry) };
  }

  #applyNoOp(entry: Entry): ApplyOutcome<Result> {
    return this.#applyToMachine(entry, NO_BYTES);
  }

  /**
   * Returns the snapshot's metadata and payload. The payload is in pieces to avoid copying a large application state.
   */
  snapshot(): { readonly metadata: SnapshotMetadata; readonly pieces: readonly Uint8Array[] } {
    const metadata = { index: this.#appliedIndex, term: this.#appliedTerm, confState: this.#confState };
    const header = imageHeader({ members: this.#members.encode(), sessions: this.#sessions.encode() });
    return { metadata, pieces: [header, this.#machine.snapshot()] };
  }

  restore(image: Uint8Array, metadata: SnapshotMetadata): void {
    const { members, sessions, state } = decodeImage(image);
    this.#sessions.restore(sessions);
    this.#members = Members.decode(members);
    this.#machine.restore(state, metadata.index);
    this.#confState = metadata.confState;
    this.#appliedIndex = metadata.index;
    this.#appliedTerm = metadata.term;
  }
}

const NO_BYTES = new Uint8Array(0);
