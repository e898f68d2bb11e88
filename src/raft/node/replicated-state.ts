/**
 * All state derived from the log: the application's state machine, the members and the configuration. A snapshot holds
 * all three parts.
 *
 * The state machine receives each entry after the restored snapshot exactly once, in order. No-ops and configuration
 * changes are passed with empty data.
 */
import { ZkraftError } from '../../common/index.ts';
import { entryBytes } from '../core/entry-size.ts';
import { type ConfChange, decodeConfChange } from '../core/index.ts';
import { Members } from '../membership/members.ts';
import type { Applied, StateMachine } from '../replicated-log.ts';
import { decodeImage, imageHeader, readImage } from '../snapshot/image.ts';
import { chooseSnapshot } from '../storage/index.ts';
import { type ConfState, EMPTY_CONF_STATE, type Entry, type SnapshotMetadata } from '../types.ts';
import type { OpenStorage } from './node-storage.ts';

const NO_BYTES = new Uint8Array(0);

function* payloadOf(header: Uint8Array, state: Uint8Array | Iterable<Uint8Array>): Generator<Uint8Array> {
  yield header;
  yield* state instanceof Uint8Array ? [state] : state;
}

export class ReplicatedState<Result> {
  readonly #machine: StateMachine<Result>;
  #members = Members.NONE;
  #confState: ConfState = EMPTY_CONF_STATE;
  #appliedIndex = 0;
  #appliedTerm = 0;
  #appliedBytes = 0;

  constructor(machine: StateMachine<Result>) {
    this.#machine = machine;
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

  /** Total size of the entries that this process has applied. */
  get appliedBytes(): number {
    return this.#appliedBytes;
  }

  /**
   * Initialises the state from the newest valid snapshot, or from the log's initial configuration if there is no
   * snapshot. Returns whether a snapshot was restored.
   */
  async load({ log, store }: OpenStorage, onDamagedSnapshot: (error: unknown) => void): Promise<boolean> {
    const snapshot = await chooseSnapshot(log, store, onDamagedSnapshot);
    if (snapshot === undefined) this.#confState = log.initialState().confState;
    else for (const _step of this.restore(await readImage(store, snapshot.metadata), snapshot.metadata));
    return snapshot !== undefined;
  }

  /** Applies the next entry. `applyConfChange` passes a change to the core and returns the resulting configuration. */
  apply(entry: Entry, applyConfChange: (change: ConfChange) => ConfState): Applied<Result> {
    if (entry.index !== this.#appliedIndex + 1) {
      throw new ZkraftError('internal', `cannot apply entry ${entry.index} directly after entry ${this.#appliedIndex}`);
    }
    const { index, term, type } = entry;
    const change = type === 'normal' ? undefined : decodeConfChange(entry);
    if (change !== undefined) {
      this.#confState = applyConfChange(change);
      this.#members = this.#members.changed(change.context, this.#confState);
    }
    const result = this.#machine.apply({ index, term, data: type === 'normal' ? entry.data : NO_BYTES });
    this.#appliedIndex = index;
    this.#appliedTerm = term;
    this.#appliedBytes += entryBytes(entry);
    return { index, term, result };
  }

  /** Returns the metadata and payload of a snapshot at the applied index. See `StateMachine.snapshot` for the pieces. */
  snapshot(): { readonly metadata: SnapshotMetadata; readonly pieces: Iterable<Uint8Array> } {
    const metadata = { index: this.#appliedIndex, term: this.#appliedTerm, confState: this.#confState };
    const header = imageHeader(this.#members.encode());
    return { metadata, pieces: payloadOf(header, this.#machine.snapshot()) };
  }

  /** Restores a snapshot in the steps of `StateMachine.restore`. The last step replaces the state. */
  *restore(image: Uint8Array, metadata: SnapshotMetadata): Generator<void> {
    const { members, state } = decodeImage(image);
    const decoded = Members.decode(members);
    yield* this.#machine.restore(state, metadata.index) ?? [];
    this.#members = decoded;
    this.#confState = metadata.confState;
    this.#appliedIndex = metadata.index;
    this.#appliedTerm = metadata.term;
  }
}
