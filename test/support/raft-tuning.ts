import { DEFAULT_SETTINGS } from '../../src/config/index.ts';
import type { NodeTuning } from '../../src/raft/node/index.ts';

/** The default Raft settings, for tests that open a node directly. */
export const RAFT_TUNING: NodeTuning = {
  heartbeatTimeoutMs: DEFAULT_SETTINGS['coordinator.raft.heartbeat_timeout'],
  electionTimeoutMs: DEFAULT_SETTINGS['coordinator.raft.election_timeout'],
  commitTimeoutMs: DEFAULT_SETTINGS['coordinator.raft.commit_timeout'],
  maxAppendEntries: DEFAULT_SETTINGS['coordinator.raft.max_append_entries'],
  snapshotIntervalMs: DEFAULT_SETTINGS['coordinator.raft.snapshot_interval'],
  snapshotThreshold: DEFAULT_SETTINGS['coordinator.raft.snapshot_threshold'],
};
