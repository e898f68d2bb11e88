/**
 * Snapshot encoding. A snapshot is JSON with maps stored as ordered lists, so equal states produce equal bytes.
 *
 * The derived indexes are omitted and rebuilt on load. A node writes the cluster's current state version even
 * if the node supports a newer version, so all nodes write identical snapshots during a rolling upgrade.
 *
 * A busy network's snapshot has tens of megabytes, and one call of `JSON.stringify` or `JSON.parse` for all of it would
 * take about an election timeout. Both directions therefore work in pieces, which leave no trace in the bytes.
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

/** Size from which a piece ends after the current items of a list. */
const PIECE_BYTES = 512 * 1024;
/** Number of list items for each call of `JSON.stringify`, and of tasks for each step that builds the state. */
const ITEMS_PER_STEP = 128;

/** Returns the snapshot of the state as it is now, in pieces. The state may change while the caller reads them. */
export function captureState(state: CoordinatorState): Iterable<Uint8Array> {
  const head: Omit<SnapshotJson, keyof typeof lists> = {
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
  };
  // Shallow copies suffice, because commands replace the objects inside a task and never change a history record.
  const lists: Pick<SnapshotJson, 'tasks' | 'outbox' | 'history'> = {
    tasks: Array.from(state.tasks.values(), (task) => ({ ...task })),
    outbox: [...state.outbox],
    history: [...state.history],
  };
  return piecesOf(JSON.stringify(head), lists);
}

export const encodeState = (state: CoordinatorState): Uint8Array => Buffer.concat([...captureState(state)]);

/** Yields the JSON of an object that has the fields of the JSON object `head`, followed by those of `lists`. */
function* piecesOf(head: string, lists: Readonly<Record<string, readonly unknown[]>>): Generator<Uint8Array> {
  let text = head.slice(0, -1);
  for (const [key, list] of Object.entries(lists)) {
    text += `,"${key}":[`;
    for (let at = 0; at < list.length; at += ITEMS_PER_STEP) {
      if (at > 0) text += ',';
      text += JSON.stringify(list.slice(at, at + ITEMS_PER_STEP)).slice(1, -1);
      if (text.length < PIECE_BYTES) continue;
      yield Buffer.from(text);
      text = '';
    }
    text += ']';
  }
  yield Buffer.from(`${text}}`);
}

const [QUOTE, BACKSLASH, COMMA, LIST_START, LIST_END, OBJECT_START, OBJECT_END] = Buffer.from('"\\,[]{}');

/**
 * Returns the position of the comma that ends a piece of a JSON object, or the length of `bytes` for the last piece. The
 * comma separates two items of a list that is a field of the object. `from` is 0, or follows such a comma.
 */
function endOfPiece(bytes: Uint8Array, from: number): number {
  let depth = from === 0 ? 0 : 2;
  let isList = from > 0;
  for (let at = from; at < bytes.length; at += 1) {
    const byte = bytes[at];
    if (byte === QUOTE) {
      at += 1;
      while (at < bytes.length && bytes[at] !== QUOTE) at += bytes[at] === BACKSLASH ? 2 : 1;
    } else if (byte === LIST_START || byte === OBJECT_START) {
      depth += 1;
      if (depth === 2) isList = byte === LIST_START;
    } else if (byte === LIST_END || byte === OBJECT_END) depth -= 1;
    else if (byte === COMMA && depth === 2 && isList && at - from >= PIECE_BYTES) return at;
  }
  return bytes.length;
}

/** Parses a JSON object, and yields after each piece. Returns null if `bytes` is not JSON. */
function* parseSnapshot(bytes: Uint8Array): Generator<void, SnapshotJson | null> {
  const json: Record<string, unknown> = {};
  /** The list in which the previous piece ended. */
  let openKey: string | undefined;
  for (let from = 0; from <= bytes.length; ) {
    const end = endOfPiece(bytes, from);
    const start = openKey === undefined ? '' : `{${JSON.stringify(openKey)}:[`;
    const text = Buffer.from(bytes.buffer, bytes.byteOffset + from, end - from).toString();
    let fields: [string, unknown][];
    try {
      fields = Object.entries(JSON.parse(start + text + (end < bytes.length ? ']}' : '')));
    } catch {
      return null;
    }
    for (const [key, value] of fields) {
      if (key !== openKey) json[key] = value;
      else for (const item of value as unknown[]) (json[key] as unknown[]).push(item);
    }
    openKey = fields.at(-1)?.[0];
    from = end + 1;
    yield;
  }
  return json as unknown as SnapshotJson;
}

/** Runs all steps of `decodeStateInSteps` at once. */
export function decodeState(bytes: Uint8Array, supported: number = STATE_VERSION): CoordinatorState {
  const steps = decodeStateInSteps(bytes, supported);
  let step = steps.next();
  while (step.done !== true) step = steps.next();
  return step.value;
}

/**
 * Decodes a snapshot, and yields after each short step. Throws if its format, its state version or one of its task
 * payloads is unsupported.
 */
export function* decodeStateInSteps(bytes: Uint8Array, supported: number): Generator<void, CoordinatorState> {
  const json = yield* parseSnapshot(bytes);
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
    if (isLive(task) && !isTaskPayload(task.spec.payload)) {
      throw unreadableError('the Raft snapshot contains a task payload');
    }
    state.tasks.set(task.spec.id, task);
    const { workerId, epoch } = task;
    if (isLive(task) && workerId !== null && epoch !== null) holdLease(state, workerId, task.spec.id, epoch);
    if (state.tasks.size % ITEMS_PER_STEP === 0) yield;
  }
  for (const [id, index] of json.outbox) state.outbox.set(id, index);
  for (const record of json.history) state.history.push(record);
  return state;
}
