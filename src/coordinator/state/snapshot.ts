/**
 * Snapshot encoding. A snapshot is JSON with maps stored as ordered lists, so equal states produce equal bytes.
 *
 * The derived indexes are omitted and rebuilt on load. A node writes the cluster's current state version even
 * if the node supports a newer version, so all nodes write identical snapshots during a rolling upgrade.
 */

import { isTaskPayload } from '../../tasks/index.ts';
import { holdLease } from './apply.ts';
import {
  type CoordinatorState,
  createState,
  type HistoryRecord,
  type Invitation,
  isLive,
  type JoinedWorker,
  setWorker,
  type Task,
  type Worker,
  type WorkerDeath,
  type WorkerEnd,
  type WorkerStanding,
} from './model.ts';
import { checkStateVersion, DEATHS_VERSION, STATE_VERSION, unreadableError } from './versions.ts';

interface SnapshotJson {
  readonly version: number;
  readonly index: number;
  readonly nowMs: number;
  readonly projectedIndex: number;
  readonly workers: readonly Worker[];
  /** Absent in the snapshots of 1.0.0-rc.3. */
  readonly ends?: readonly WorkerEnd[];
  /** Absent before `DEATHS_VERSION`. */
  readonly deaths?: readonly WorkerDeath[];
  readonly standings: readonly (readonly [string, WorkerStanding])[];
  readonly invitations: readonly (readonly [string, Invitation])[];
  readonly joined: readonly (readonly [string, JoinedWorker])[];
  readonly tasks: readonly Task[];
  readonly outbox: readonly (readonly [string, number])[];
  readonly history: readonly HistoryRecord[];
}

export function encodeState(state: CoordinatorState): Uint8Array {
  const json: SnapshotJson = {
    version: state.version,
    index: state.index,
    nowMs: state.nowMs,
    projectedIndex: state.projectedIndex,
    workers: [...state.workers.values()],
    ends: [...state.ends.values()],
    ...(state.version >= DEATHS_VERSION && { deaths: state.deaths }),
    standings: [...state.standings],
    invitations: [...state.invitations],
    joined: [...state.joined],
    tasks: [...state.tasks.values()],
    outbox: [...state.outbox],
    history: state.history,
  };
  return new TextEncoder().encode(JSON.stringify(json));
}

function parseSnapshot(bytes: Uint8Array): SnapshotJson | null {
  try {
    return JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    return null;
  }
}

/** Decodes a snapshot. Throws if its format, its state version or one of its task payloads is unsupported. */
export function decodeState(bytes: Uint8Array, supported: number = STATE_VERSION): CoordinatorState {
  const json = parseSnapshot(bytes);
  if (json?.version !== undefined) checkStateVersion(json.version, supported);
  if (
    json?.version === undefined ||
    ![
      json.workers,
      json.ends ?? [],
      json.deaths ?? [],
      json.standings,
      json.invitations,
      json.joined,
      json.tasks,
      json.outbox,
      json.history,
    ].every(Array.isArray)
  ) {
    throw unreadableError('the Raft snapshot has a format');
  }
  if (json.tasks.some((task) => isLive(task) && !isTaskPayload(task.spec.payload))) {
    throw unreadableError('the Raft snapshot contains a task payload');
  }
  const state = createState();
  state.version = json.version;
  state.index = json.index;
  state.nowMs = json.nowMs;
  state.projectedIndex = json.projectedIndex;
  for (const worker of json.workers) setWorker(state, worker.id, worker);
  for (const end of json.ends ?? []) state.ends.set(end.id, end);
  state.deaths.push(...(json.deaths ?? []));
  for (const [id, standing] of json.standings) state.standings.set(id, standing);
  for (const [hash, invitation] of json.invitations) state.invitations.set(hash, invitation);
  for (const [id, worker] of json.joined) state.joined.set(id, worker);
  for (const task of json.tasks) {
    state.tasks.set(task.spec.id, task);
    const { workerId, epoch } = task;
    if (isLive(task) && workerId !== null && epoch !== null) holdLease(state, workerId, task.spec.id, epoch);
  }
  for (const [id, index] of json.outbox) state.outbox.set(id, index);
  for (const record of json.history) state.history.push(record);
  return state;
}
