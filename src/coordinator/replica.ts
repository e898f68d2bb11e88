/**
 * This node's copy of the replicated state. All changes go through `propose`.
 *
 * `propose` stamps a command with the leader's time and resolves with the events that applying the command produced. A
 * subscriber receives the events of all entries applied after it calls `subscribe`, and must read `state` to learn the
 * effect of earlier entries.
 */
import { type Logger, sha256Hex, ZkraftError } from '../common/index.ts';
import type { LogEntry, LogStatus, ProposalOptions, ReplicatedLog, StateMachine } from '../raft/index.ts';
import {
  apply,
  applyEntry,
  type Command,
  type CommandBody,
  type CoordinatorState,
  captureState,
  createState,
  decodeStateInSteps,
  encodeCommand,
  encodeState,
  isLive,
  isWellFormed,
  STATE_VERSIONS,
  type StateEvent,
  type StateVersions,
  upgradePendingError,
} from './state/index.ts';

/** Receives the events of one log entry. */
export type EventListener = (events: readonly StateEvent[]) => void;

export interface Decision {
  readonly index: number;
  readonly events: readonly StateEvent[];
}

export interface ReplicaOptions {
  readonly log: ReplicatedLog<readonly StateEvent[]>;
  /** Wall clock, in milliseconds since the Unix epoch. */
  readonly now: () => number;
  readonly logger: Logger;
  /** Supported format versions of the replicated state. Defaults to the versions that this release supports. */
  readonly versions?: StateVersions;
}

/**
 * Interval, in Raft log entries, at which the replica logs a hash of its state at debug level. Comparing the hashes
 * across nodes detects divergence.
 */
const STATE_HASH_INTERVAL = 16;

/**
 * The commands that the leader applies without decoding its own entry, because they make up most of the log. That gives
 * the same state as on a follower only because `apply` copies no field of theirs that the encoding would drop or change.
 */
const APPLIED_AS_PROPOSED: ReadonlySet<Command['kind']> = new Set(['chunk_assigned', 'task_completed']);

export class Replica {
  /** Number of this node's proposals that await their outcome. */
  proposing = 0;
  readonly log: ReplicatedLog<readonly StateEvent[]>;
  readonly #now: () => number;
  readonly #logger: Logger;
  readonly #versions: StateVersions;
  readonly #listeners = new Set<EventListener>();
  /** Pending commands of the kinds in `APPLIED_AS_PROPOSED`, keyed by the identity of their encoded byte array. */
  readonly #proposed = new Map<Uint8Array, Command>();
  #onLeasedCircuit: ((digest: string) => void) | undefined;
  #state: CoordinatorState = createState();
  #failure: ZkraftError | undefined;

  constructor(options: ReplicaOptions) {
    this.log = options.log;
    this.#now = options.now;
    this.#logger = options.logger;
    this.#versions = options.versions ?? STATE_VERSIONS;
  }

  /** The current state. Callers must not modify it. */
  get state(): CoordinatorState {
    return this.#state;
  }

  /** The time that a command would get now. */
  get nowMs(): number {
    return Math.max(0, Math.floor(this.#now()));
  }

  /** The error thrown while applying an entry or restoring a snapshot, if any. Such an error stops the Raft log. */
  get failure(): ZkraftError | undefined {
    return this.#failure;
  }

  async start(): Promise<void> {
    const machine: StateMachine<readonly StateEvent[]> = {
      apply: (entry) => this.#recordingFailure(() => this.#apply(entry)),
      snapshot: () => captureState(this.#state),
      restore: (bytes) => this.#restore(bytes),
    };
    await this.log.start(machine);
  }

  /**
   * Commits a command. Rejects with the Raft log's errors, or with `upgrade_pending` if the command needs a newer state
   * version than the cluster uses.
   *
   * Once a majority has stored the entry, Raft passes it to `#apply` on every coordinator. The promise resolves after
   * this node has applied it.
   */
  async propose(body: CommandBody, options?: ProposalOptions): Promise<Decision> {
    const since = this.#versions.since(body.kind);
    if (since > this.#state.version) throw upgradePendingError(body.kind, since, this.#state.version);
    const nowMs = this.nowMs;
    // Validate the entry first, because committing a malformed entry would stop every coordinator.
    if (!isWellFormed(body, nowMs)) {
      throw new ZkraftError('internal', `the leader built a malformed ${body.kind} command and did not propose it`);
    }
    const data = encodeCommand(body, nowMs);
    if (APPLIED_AS_PROPOSED.has(body.kind)) this.#proposed.set(data, { ...body, nowMs });
    this.proposing += 1;
    try {
      const applied = await this.log.propose(data, options);
      return { index: applied.index, events: applied.result };
    } finally {
      this.proposing -= 1;
      this.#proposed.delete(data);
    }
  }

  /**
   * Raises the state version to the highest version that all coordinators support, and returns whether the version
   * changed. The leader calls this method periodically, because coordinators can be upgraded at any time.
   */
  async raiseVersion(): Promise<boolean> {
    const to = Math.min(this.#versions.supported, this.status().hostVersion ?? 0);
    if (to <= this.#state.version) return false;
    await this.propose({ kind: 'version_raised', to });
    return true;
  }

  subscribe(listener: EventListener): () => void {
    this.#listeners.add(listener);
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /** Sets the callback that receives the circuit digest of each applied assignment and of each lease in a snapshot. */
  onLeasedCircuit(callback: (digest: string) => void): void {
    this.#onLeasedCircuit = callback;
  }

  #announceCircuit(taskId: string): void {
    const task = this.#state.tasks.get(taskId);
    if (task !== undefined && isLive(task)) this.#onLeasedCircuit?.(task.spec.circuitDigest);
  }

  status(): LogStatus {
    return this.log.status();
  }

  get term(): bigint {
    return BigInt(this.log.briefStatus().term);
  }

  get isLeader(): boolean {
    return this.log.briefStatus().state === 'Leader';
  }

  #recordingFailure<T>(step: () => T): T {
    try {
      return step();
    } catch (error) {
      this.#failure = ZkraftError.from(error);
      throw error;
    }
  }

  *#restore(bytes: Uint8Array): Generator<void> {
    const steps = decodeStateInSteps(bytes, this.#versions.supported);
    for (;;) {
      const step = this.#recordingFailure(() => steps.next());
      if (step.done === true) {
        this.#state = step.value;
        break;
      }
      yield;
    }
    for (const taskId of this.#state.tasks.keys()) this.#announceCircuit(taskId);
  }

  #apply(entry: LogEntry): readonly StateEvent[] {
    const proposed = this.#proposed.get(entry.data);
    const events =
      proposed === undefined
        ? applyEntry(this.#state, entry.data, entry.index, this.#versions)
        : apply(this.#state, proposed, entry.index);
    if (entry.index % STATE_HASH_INTERVAL === 0 && this.#logger.isLevelEnabled('debug')) {
      const hash = sha256Hex(encodeState(this.#state));
      this.#logger.debug({ index: entry.index, state_sha256: hash }, 'replicated state hash');
    }
    if (events[0]?.kind === 'assigned') this.#announceCircuit(events[0].lease.taskId);
    for (const listener of this.#listeners) listener(events);
    return events;
  }
}
