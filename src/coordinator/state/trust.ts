/**
 * The rules by which a worker's identity gains and loses trust. They run as part of the entries that complete and fail
 * tasks, so trust costs no log entries of its own. scheduler/allowances.ts derives the limits on leases.
 *
 * A failure may be the fault of the task, so it first becomes a doubt. The doubt becomes a strike when other identities
 * have proved its tasks, and is dropped if one of its tasks fails or is cancelled.
 */
import {
  type CoordinatorState,
  type Doubt,
  identityOf,
  type LiveTask,
  type Penalty,
  type StateEvent,
  type Task,
  type TaskSpec,
  type Worker,
  type WorkerStanding,
} from './model.ts';

/** Accepted proofs after which a new identity is fully trusted. */
export const TRUST_MAX = 16;
/** Strikes at which an identity is paused. */
const STRIKES_MAX = 3;
/** Length of an identity's first pause. Each further pause is four times as long, up to 320 minutes. */
export const FIRST_PAUSE_MS = 300_000;
const PAUSE_DOUBLINGS_MAX = 6;
/** Limit on `WorkerStanding.proofsOwed`, so that a repaired worker eventually loses its strikes. */
const PROOFS_OWED_MAX = 1_024;
/** Limit on `WorkerStanding.authors`. A worker that fails the circuits of still more owners is itself at fault. */
const AUTHORS_MAX = 4;
/**
 * Inputs that an identity may see before its first proof, in total and of one owner. One owner therefore cannot use up
 * the total, and a worker that restarts with a full allowance gets another chance.
 */
const UNPROVED_MAX = 8;
const OWNER_UNPROVED_MAX = 6;
/** Limit on `CoordinatorState.doubts`. At the limit, the oldest doubt is dropped. */
export const DOUBTS_MAX = 512;
/**
 * Limit on `WorkerStanding` records. At the limit, adding a record evicts the oldest record that is not quarantined,
 * not drained and not that of a registered or joined worker.
 */
export const STANDINGS_MAX = 10_000;

export const NEW_STANDING: Readonly<WorkerStanding> = {
  badProofs: 0,
  quarantined: false,
  drained: false,
  trust: 0,
  strikes: 0,
  proofsOwed: 0,
  struckIndex: 0,
  pauses: 0,
  pausedAtMs: 0,
};

/** Returns the standing of an identity or worker ID for reading. */
export const standingOf = (state: CoordinatorState, name: string): Readonly<WorkerStanding> =>
  state.standings.get(name) ?? NEW_STANDING;

/** Returns a standing for changing, and creates it if necessary. */
export function ensureStanding(state: CoordinatorState, name: string): WorkerStanding {
  const existing = state.standings.get(name);
  if (existing !== undefined) return existing;
  if (state.standings.size >= STANDINGS_MAX) {
    for (const [other, { quarantined, drained }] of state.standings) {
      if (quarantined || drained || state.identities.has(other) || state.joined.has(other)) continue;
      state.standings.delete(other);
      break;
    }
  }
  const standing = { ...NEW_STANDING };
  state.standings.set(name, standing);
  return standing;
}

/**
 * Returns whether `nowMs` is within `lengthMs` of `sinceMs`. A time that a wrong clock recorded is far from the correct
 * time in either direction, so it has no lasting effect.
 */
export const isRecent = (sinceMs: number, lengthMs: number, nowMs: number): boolean =>
  Math.abs(nowMs - sinceMs) < lengthMs;

export const pauseMs = ({ pauses }: Penalty): number =>
  pauses === 0 ? 0 : FIRST_PAUSE_MS * 2 ** Math.min(PAUSE_DOUBLINGS_MAX, 2 * (pauses - 1));

export const isPaused = (penalty: Penalty, nowMs: number): boolean =>
  isRecent(penalty.pausedAtMs, pauseMs(penalty), nowMs);

/** Returns an identity's unproved tasks. They are forgotten after a first pause's length, so no worker starves. */
export const unprovedOf = ({ unproved }: WorkerStanding, nowMs: number): NonNullable<typeof unproved>['tasks'] =>
  unproved !== undefined && isRecent(unproved.atMs, FIRST_PAUSE_MS, nowMs) ? unproved.tasks : [];

/** Returns whether an unproven identity may see another input of `owner`. `seen` has the owner of each input so far. */
export function maySee(seen: readonly string[], owner: string): boolean {
  return seen.length < UNPROVED_MAX && seen.filter((other) => other === owner).length < OWNER_UNPROVED_MAX;
}

/** Records that a lease ended without a proof for any reason. This is no penalty, but the worker has seen the input. */
export function addUnproved(state: CoordinatorState, workerId: string, { id, owner }: TaskSpec): void {
  const standing = ensureStanding(state, identityOf(state, workerId));
  const tasks = unprovedOf(standing, state.nowMs);
  if (standing.trust > 0 || tasks.some((task) => task.id === id)) return;
  if (
    maySee(
      tasks.map((task) => task.owner),
      owner,
    )
  )
    standing.unproved = { tasks: [...tasks, { id, owner }], atMs: state.nowMs };
}

/** Removes a task that has failed for good from the unproved tasks, so that bad inputs keep no worker from work. */
export function forgetUnproved(state: CoordinatorState, { spec, failures }: Task): void {
  for (const { identity = '' } of failures?.recent ?? []) {
    const standing = state.standings.get(identity);
    if (standing?.unproved === undefined) continue;
    standing.unproved = { ...standing.unproved, tasks: standing.unproved.tasks.filter(({ id }) => id !== spec.id) };
  }
}

/**
 * Records that a worker's lease on a task ended without a proof. Failures with the same `incident`, a log index, may
 * have one cause, and therefore share a doubt.
 */
export function addDoubt(
  state: CoordinatorState,
  worker: Worker,
  task: LiveTask,
  epoch: number,
  incident: number,
): void {
  const { identity, invitation } = worker;
  const { id, owner, circuitDigest, payload } = task.spec;
  const doubt: Doubt = state.doubts.get(incident) ?? { identity, invitation, epoch, atMs: 0, open: {}, refuted: 0 };
  doubt.atMs = state.nowMs;
  doubt.open[id] = { owner, circuitDigest };
  if (payload.kind === 'circuit') doubt.author ??= owner;
  state.doubts.set(incident, doubt);
  const [oldest = 0] = state.doubts.keys();
  if (state.doubts.size > DOUBTS_MAX) state.doubts.delete(oldest);
}

/** Drops the doubts about a task that failed or was cancelled. That task may have caused the rest of each doubt. */
export function dropDoubts(state: CoordinatorState, taskId: string): void {
  for (const [incident, { open }] of state.doubts) if (Object.hasOwn(open, taskId)) state.doubts.delete(incident);
}

/** Credits an identity with an accepted proof. */
export function creditProof(state: CoordinatorState, identity: string): void {
  const standing = ensureStanding(state, identity);
  standing.trust = Math.min(TRUST_MAX, standing.trust + 1);
  standing.proofsOwed = Math.max(0, standing.proofsOwed - 1);
  if (standing.unproved !== undefined) delete standing.unproved;
  if (standing.trust < TRUST_MAX || standing.proofsOwed > 0) return;
  standing.strikes = 0;
  standing.pauses = 0;
  if (standing.authors !== undefined) delete standing.authors;
}

/** Settles the doubts about a task that the identity `prover` has proved. */
export function refuteDoubts(state: CoordinatorState, task: TaskSpec, prover: string): StateEvent[] {
  const taskId = task.id;
  const events: StateEvent[] = [];
  for (const [incident, doubt] of state.doubts) {
    if (!Object.hasOwn(doubt.open, taskId)) continue;
    delete doubt.open[taskId];
    if (doubt.identity !== prover) doubt.refuted += 1;
    if (Object.keys(doubt.open).length > 0) continue;
    doubt.atMs = state.nowMs;
    if (doubt.refuted > 0) events.push(strike(state, doubt, task));
    // The refuted failures of an unproven identity stay, because they use up the allowance of its invitation.
    if (doubt.refuted === 0 || standingOf(state, doubt.identity).trust > 0) state.doubts.delete(incident);
  }
  return events;
}

/**
 * Counts a refuted doubt. As in TCP's congestion control, a proven identity gets one strike for all leases that it held
 * at the time, so a crash or a restart is one strike.
 *
 * An owner can write a circuit that fails on one honest worker and not on another, for example by running close to its
 * timeout. Strikes from an owner's circuits therefore concern only that owner.
 */
function strike(state: CoordinatorState, { identity, epoch, refuted, author }: Doubt, task: TaskSpec): StateEvent {
  const standing = ensureStanding(state, identity);
  standing.proofsOwed = Math.min(PROOFS_OWED_MAX, standing.proofsOwed + refuted);
  const limited = author === undefined ? undefined : authorPenalty(standing, author);
  const penalty: Penalty = limited ?? standing;
  const event = { kind: 'failure_refuted', identity, owner: limited?.owner, pauseMs: 0 } as const;
  if (epoch <= standing.struckIndex || isPaused(penalty, state.nowMs)) return { ...event, strikes: penalty.strikes };
  if (standing.trust > 0) standing.struckIndex = state.index;
  penalty.strikes = Math.min(STRIKES_MAX, penalty.strikes + 1);
  const paused = penalty.strikes === STRIKES_MAX;
  if (limited === undefined) standing.trust = paused ? 0 : Math.floor(standing.trust / 4);
  if (paused) {
    penalty.pauses += 1;
    penalty.pausedAtMs = state.nowMs;
    if (limited === undefined) standing.dedicatedOwner = task.isDedicated ? task.owner : undefined;
  }
  return { ...event, strikes: penalty.strikes, pauseMs: paused ? pauseMs(penalty) : 0 };
}

/** Returns the penalty for an owner's circuits, and creates it if there is room. */
function authorPenalty(standing: WorkerStanding, owner: string) {
  standing.authors ??= [];
  const { authors } = standing;
  if (authors.length < AUTHORS_MAX && !authors.some((author) => author.owner === owner))
    authors.push({ owner, strikes: 0, pauses: 0, pausedAtMs: 0 });
  return authors.find((author) => author.owner === owner);
}

/** Clears all penalties and restrictions of a worker and its identity. Earned trust stays. */
export function release(state: CoordinatorState, workerId: string): void {
  const { identity = workerId, invitation } = state.workers.get(workerId) ?? {};
  for (const name of [workerId, identity]) {
    const { trust } = standingOf(state, name);
    if (trust === 0) state.standings.delete(name);
    else state.standings.set(name, { ...NEW_STANDING, trust });
  }
  const sharesAllowance = standingOf(state, identity).trust === 0;
  for (const [incident, doubt] of state.doubts) {
    const isShared = sharesAllowance && doubt.invitation === invitation;
    if (doubt.identity === identity || isShared) state.doubts.delete(incident);
  }
}
