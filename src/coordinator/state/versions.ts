/**
 * Versioning of the replicated state, which keeps coordinators of different releases from diverging during a rolling
 * upgrade.
 *
 * The state version is itself replicated. The leader commits `version_raised` once all members support a newer version.
 * A coordinator stops on an entry or snapshot with an unsupported version or with contents that it cannot decode.
 *
 * To add a command, task kind, field or rule, increment `STATE_VERSION`. List new commands in `INTRODUCED_IN`, and make
 * the other additions conditional on `state.version`.
 */
import { ZkraftError } from '../../common/index.ts';
import type { CommandKind } from './commands.ts';
import { FIRST_STATE_VERSION } from './model.ts';

/** Highest state version that this release supports. */
export const STATE_VERSION = 8;
/** State version from which a task keeps its trace ID and its stages. */
export const TIMINGS_VERSION = 4;
/** State version from which the state lists deaths, and a registered worker keeps its last end and its process nonce. */
export const DEATHS_VERSION = 5;
/** State version from which a worker earns credit, its leases are kept and expired by chunk, and the history omits completions. */
export const CREDIT_VERSION = 6;
/** State version from which a task can end at its deadline. */
export const DEADLINES_VERSION = 7;
/** State version from which an invitation can put its workers in a pool, and an assignment has its priority. */
export const POOLS_VERSION = 8;

/** For each command added after `FIRST_STATE_VERSION`, the state version that introduced the command. */
const INTRODUCED_IN: Readonly<Partial<Record<CommandKind, number>>> = {
  chunk_expired: CREDIT_VERSION,
  tasks_expired: DEADLINES_VERSION,
};

export interface StateVersions {
  readonly supported: number;
  /** Returns the state version that introduced a command. */
  readonly since: (kind: CommandKind) => number;
}

/** The state versions of this release. */
export const STATE_VERSIONS: StateVersions = {
  supported: STATE_VERSION,
  since: (kind) => INTRODUCED_IN[kind] ?? FIRST_STATE_VERSION,
};

/** Throws `upgrade_needed` for a version above `supported`, and `log_corrupt` for an invalid version. */
export function checkStateVersion(version: number, supported: number): void {
  if (!Number.isSafeInteger(version) || version < FIRST_STATE_VERSION) {
    throw new ZkraftError(
      'log_corrupt',
      `the replicated state has the invalid version ${version}; the lowest is ${FIRST_STATE_VERSION}`,
    );
  }
  if (version > supported) {
    throw new ZkraftError(
      'upgrade_needed',
      `the replicated state has version ${version}, but this release supports up to ${supported}`,
      { remedy: 'run the same release as the other coordinators (no data was lost)' },
    );
  }
}

/** Builds the error for a command that the current state version does not allow yet. */
export const upgradePendingError = (kind: CommandKind, since: number, version: number): ZkraftError =>
  new ZkraftError(
    'upgrade_pending',
    `the command ${kind} requires state version ${since}, but the cluster is at version ${version}`,
    {
      remedy:
        'upgrade the remaining coordinators (zkraft admin raft list-peers --json shows the state_version of each)',
    },
  );

/**
 * Builds the error that stops a coordinator when it cannot decode an entry or snapshot. `subject` begins the message
 * and describes the unreadable data without quoting that data.
 */
export const unreadableError = (subject: string): ZkraftError =>
  new ZkraftError(
    'upgrade_needed',
    `${subject} that this release does not understand; the coordinator stopped without applying or removing it. ` +
      'Run the release that wrote this data, or a newer one',
  );
