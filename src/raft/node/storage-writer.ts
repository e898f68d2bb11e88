/**
 * Persists the writes of each `Ready`, and withholds the messages that depend on a write until that write is durable
 * (safety rule 1 in ../README.md).
 *
 * Writes are submitted without waiting for earlier ones, so the log can merge them into one fsync (group commit).
 * Messages are released in write order. A change to the commit index alone is deferred until the next write. The
 * deferral is safe because, after a crash, the node learns the commit index again from the leader. Messages do not wait
 * for such a deferred write.
 */
import type { Message, StorageAppend } from '../core/index.ts';
import type { LogAppend, LogStorage } from '../storage/index.ts';
import type { HardState, SnapshotMetadata } from '../types.ts';

export interface StorageWriterOptions {
  readonly log: Pick<LogStorage, 'append' | 'initialState'>;
  readonly now: () => number;
  /** Called when withheld messages may be ready to send. `takeDone` returns them. */
  readonly done: () => void;
  /** Restores a snapshot that the log has recorded. Later messages are withheld until `restored` is called. */
  readonly install: (metadata: SnapshotMetadata, restored: () => void) => void;
  readonly failed: (error: unknown) => void;
  readonly appended: (durationMs: number, entries: number) => void;
}

interface Write {
  readonly responses: Message[];
  isDone: boolean;
}

export class StorageWriter {
  readonly #options: StorageWriterOptions;
  /** Writes whose dependent messages `takeDone` has not returned yet, in submission order. */
  readonly #writes: Write[] = [];
  #written: HardState;
  /** Hard state whose commit index has not been submitted to the log yet. */
  #unwritten: HardState | undefined;

  constructor(options: StorageWriterOptions) {
    this.#options = options;
    this.#written = options.log.initialState().hardState;
  }

  get inFlight(): number {
    return this.#writes.length;
  }

  /** Submits a write. Once it is durable, `takeDone` returns the `deferred` messages and then `work.responses`. */
  write(work: StorageAppend, deferred: readonly Message[] = []): void {
    const { entries, hardState, snapshot } = work;
    const responses = [...deferred, ...work.responses];
    const changesTermOrVote =
      hardState !== undefined && (hardState.term !== this.#written.term || hardState.vote !== this.#written.vote);
    if (hardState !== undefined) this.#unwritten = hardState;
    if (entries.length === 0 && snapshot === undefined && !changesTermOrVote) {
      this.#releaseAfterWrites(responses);
      return;
    }
    this.#send({ entries, ...(snapshot && { snapshot: snapshot.metadata }) }, responses);
  }

  /** Persists a deferred commit index. Called before a snapshot is recorded, when the node is idle, and at shutdown. */
  flushCommit(): Promise<void> | undefined {
    return this.#unwritten === undefined ? undefined : this.#send({}, []);
  }

  /** Removes and returns, in order, the messages whose writes are durable. */
  takeDone(): readonly Message[] {
    const released: Message[] = [];
    // Avoid `push(...responses)`: after a disk stall the list can exceed the engine's argument limit.
    for (let [write] = this.#writes; write?.isDone === true; [write] = this.#writes) {
      for (const message of write.responses) released.push(message);
      this.#writes.shift();
    }
    return released;
  }

  #releaseAfterWrites(responses: readonly Message[]): void {
    if (responses.length === 0) return;
    const last = this.#writes.at(-1);
    if (last !== undefined) {
      for (const message of responses) last.responses.push(message);
      return;
    }
    this.#writes.push({ responses: [...responses], isDone: true });
    this.#options.done();
  }

  #send(append: LogAppend, responses: Message[]): Promise<void> {
    const { log, now, done, install, failed, appended } = this.#options;
    const hardState = this.#unwritten;
    if (hardState !== undefined) this.#written = hardState;
    this.#unwritten = undefined;
    const write: Write = { responses, isDone: false };
    this.#writes.push(write);
    const startMs = now();
    const finish = (): void => {
      write.isDone = true;
      done();
    };
    return log.append({ ...append, ...(hardState && { hardState }) }).then(() => {
      appended(now() - startMs, append.entries?.length ?? 0);
      if (append.snapshot === undefined) finish();
      else install(append.snapshot, finish);
    }, failed);
  }
}

/**
 * Splits messages into those to send immediately and those to send after the current write. If there is a write
 * (`isWriting`), vote requests wait for that write, so that the candidate's term is durable first. Without this wait, a
 * candidate could win the election, crash before its new term is on disk, win the same votes again and lead that term
 * twice.
 */
export function splitByDurability(
  messages: readonly Message[],
  isWriting: boolean,
): { readonly immediate: readonly Message[]; readonly afterWrite: readonly Message[] } {
  const waits = ({ type }: Message): boolean => isWriting && type === 'vote';
  if (!messages.some(waits)) return { immediate: messages, afterWrite: [] };
  return { immediate: messages.filter((message) => !waits(message)), afterWrite: messages.filter(waits) };
}
