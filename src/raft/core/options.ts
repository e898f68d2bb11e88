/** Options of the Raft core. Pre-vote, check-quorum and step-down on removal are enabled by default. */
import type { LogIndex, NodeId } from '../types.ts';
import { RaftConfigError } from './errors.ts';
import type { StorageView } from './storage-view.ts';

/**
 * Method of confirming leadership for a read. `safe` waits for a quorum (thesis, section 6.4). `lease-based` relies on
 * clocks and can return stale data. That mode exists only for the tests that replay etcd's test traces.
 */
export type ReadOnlyMode = 'safe' | 'lease-based';

export interface CoreOptions {
  /** Node ID, a positive safe integer. A node that has lost its storage must use a new ID. */
  readonly id: NodeId;
  readonly storage: StorageView;
  /** Minimum election timeout in ticks. The result of `jitterTicks` is added to this minimum. */
  readonly electionTicks: number;
  /** Heartbeat interval in ticks. */
  readonly heartbeatTicks: number;
  /**
   * Returns a random integer in [0, electionTicks). The core calls this function whenever the node becomes a follower,
   * candidate or leader.
   */
  readonly jitterTicks: (electionTicks: number) => number;
  /** Last index that the state machine has already applied. The core delivers only later entries. */
  readonly applied?: LogIndex;
  /**
   * If true, the host writes and applies entries in the background. The host reports completion by passing the
   * responses in `Ready.storageAppend` and `Ready.storageApply` to `step`, instead of calling `advance`. See README.md.
   */
  readonly asyncStorageWrites?: boolean;

  readonly preVote?: boolean;
  readonly checkQuorum?: boolean;
  readonly stepDownOnRemoval?: boolean;
  /**
   * Whether followers forward proposals to the leader. Off by default, because a follower does not learn the log index
   * of a forwarded proposal and so cannot report the proposal's outcome.
   */
  readonly forwardProposals?: boolean;
  readonly readOnly?: ReadOnlyMode;
  /** If true, the leader appends configuration changes that it would otherwise reject. For tests only. */
  readonly disableConfChangeValidation?: boolean;

  /** Maximum size of the entries in one append message. A single larger entry is still sent. */
  readonly maxMessageBytes?: number;
  /** Maximum number of entries in one append message. Unlimited by default. */
  readonly maxMessageEntries?: number;
  /**
   * If true, the leader sends a new commit index with its next message or on `broadcastCommit`, instead of immediately.
   * When a configuration change commits, the leader always broadcasts the commit index immediately.
   */
  readonly holdCommits?: boolean;
  /**
   * Maximum total size of the committed entries that the host has received in `Ready` but not yet applied. A single
   * entry may exceed the limit.
   */
  readonly maxCommittedBytesPerReady?: number;
  /**
   * Maximum total payload size of the entries that the leader has appended but not yet applied. The leader drops a
   * non-empty proposal that would exceed this limit, unless the current total is zero.
   */
  readonly maxUncommittedBytes?: number;
  /** Maximum number of unacknowledged append messages per follower. */
  readonly maxInflightMessages?: number;
  readonly maxInflightBytes?: number;
  /** Maximum number of reads waiting for leadership confirmation. */
  readonly maxPendingReads?: number;

  readonly logger?: CoreLogger;
}

export type CoreConfig = Required<CoreOptions>;

const MIB = 2 ** 20;

/** Removes explicitly `undefined` options, so that they do not override the defaults. */
const withoutUndefined = (options: CoreOptions): CoreOptions =>
  Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined)) as unknown as CoreOptions;

export function completeOptions(options: CoreOptions): CoreConfig {
  const maxMessageBytes = options.maxMessageBytes ?? MIB;
  const config: CoreConfig = {
    applied: 0,
    asyncStorageWrites: false,
    preVote: true,
    checkQuorum: true,
    stepDownOnRemoval: true,
    forwardProposals: false,
    readOnly: 'safe',
    disableConfChangeValidation: false,
    maxMessageBytes,
    maxMessageEntries: Number.POSITIVE_INFINITY,
    holdCommits: false,
    maxCommittedBytesPerReady: maxMessageBytes,
    maxUncommittedBytes: 64 * MIB,
    maxInflightMessages: 256,
    maxInflightBytes: Math.max(16 * MIB, maxMessageBytes),
    maxPendingReads: 10_000,
    logger: SILENT,
    ...withoutUndefined(options),
  };
  check(config);
  return config;
}

function check(config: CoreConfig): void {
  const ensure = (holds: boolean, text: string): void => {
    if (!holds) throw new RaftConfigError(text);
  };
  const { id, electionTicks, heartbeatTicks } = config;
  ensure(Number.isSafeInteger(id) && id > 0, `id is ${id}; expected a positive safe integer`);
  ensure(
    Number.isSafeInteger(heartbeatTicks) && heartbeatTicks > 0,
    `heartbeatTicks is ${heartbeatTicks}; expected a positive integer`,
  );
  ensure(
    Number.isSafeInteger(electionTicks) && electionTicks > heartbeatTicks,
    `electionTicks is ${electionTicks}; expected an integer greater than heartbeatTicks (${heartbeatTicks})`,
  );
  ensure(
    Number.isSafeInteger(config.applied) && config.applied >= 0,
    `applied is ${config.applied}; expected a non-negative integer`,
  );
  const limits = [
    'maxMessageBytes',
    'maxMessageEntries',
    'maxCommittedBytesPerReady',
    'maxUncommittedBytes',
    'maxInflightMessages',
    'maxInflightBytes',
    'maxPendingReads',
  ] as const;
  for (const limit of limits)
    ensure(
      config[limit] > (limit === 'maxMessageBytes' ? -1 : 0),
      `${limit} is ${config[limit]}; expected a ${limit === 'maxMessageBytes' ? 'non-negative' : 'positive'} number`,
    );
  ensure(
    config.maxInflightBytes >= config.maxMessageBytes,
    `maxInflightBytes is ${config.maxInflightBytes}; expected at least maxMessageBytes (${config.maxMessageBytes})`,
  );
  ensure(
    config.readOnly === 'safe' || config.checkQuorum,
    'readOnly "lease-based" needs checkQuorum; otherwise a partitioned leader would keep its lease',
  );
}

export type Level = 'debug' | 'info' | 'warn' | 'error';

/** A diagnostic logger. The message is a function, so that a disabled logger does not format the text. */
export type CoreLogger = (level: Level, text: () => string) => void;

export const SILENT: CoreLogger = () => {};
