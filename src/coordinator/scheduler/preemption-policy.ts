/**
 * Decides which tasks to preempt for a waiting task. The decision is a pure function of what each owner holds, and never
 * uses a circuit's registered or measured time, which the circuit's owner controls.
 *
 * An owner's usage is its dominant share (Ghodsi et al., NSDI 2011): the larger of its fractions of the slots and of the
 * memory, on the workers that may run the waiting task. Its fair share is its fraction of the weights of the waiting
 * owner and of the owners that use those workers.
 */
import type { LeaseRef } from '../state/index.ts';
import { addTasks, bytesToAdd, type CircuitView, keyLocality, type TaskView, type WorkerView } from './policy.ts';

/** Time for which an owner waits, and for which an assignment runs, before the assignment can be preempted. */
export const GRACE_MS = 3_000;
/**
 * Time for which an assignment runs before it can be preempted for an owner that already has a slot. No chunk is
 * planned to take this long, so fair queuing alone divides ordinary load.
 */
export const OVERDUE_MS = 10_000;
/**
 * Part of its slot time since its last preemption that an owner may lose. A trickle of small tasks would otherwise
 * restart the same long proof every time.
 */
const LOSS_MAX = 0.05;
/** Limit on the time that counts towards `LOSS_MAX`, if the waiting owner already has a slot and so makes progress. */
const SPARED_MS_MAX = 600_000;

/** The unfinished tasks of one assignment. They occupy one slot. */
export interface Holding extends CircuitView {
  readonly owner: string;
  readonly workerId: string;
  readonly ageMs: number;
  /** Default: 0. */
  readonly priority?: number;
  /** The leases, in the order of the assignment. */
  readonly leases: readonly LeaseRef[];
}

export interface Contention {
  /** The workers that may receive the waiting task. */
  readonly workers: readonly WorkerView[];
  /** The assignments of all workers, oldest first. */
  readonly holdings: readonly Holding[];
  /** The reservations of all workers, oldest first. */
  readonly reservations: readonly { readonly owner: string; readonly workerId: string }[];
  readonly weightOf: (owner: string) => number;
  /** Returns the time since an owner was last preempted, which is infinite if this leader never did so. */
  readonly sparedMs: (owner: string) => number;
}

export interface Preemption {
  readonly workerId: string;
  /** The assignments to end. Empty if the spare slot is enough, or if only a reservation keeps the task off the worker. */
  readonly victims: readonly Holding[];
}

/**
 * Chooses the worker and the assignments to end so that `task` can start there. Returns undefined if the task needs no
 * preemption or is not entitled to one.
 *
 * The task's owner must hold nothing, or stay within its fair share with one more slot. Each victim's owner is above its
 * fair share. The youngest assignments are chosen, because they lose the least work, and an owner's oldest never is. A
 * worker's spare slot loses no work at all. It is available if the worker runs a slow assignment, and none of this owner.
 */
export function choosePreemption(task: TaskView, contention: Contention): Preemption | undefined {
  const { holdings, reservations, sparedMs } = contention;
  const shares = new Shares(task.owner, contention);
  const hasSlot = shares.holdings.some(({ owner }) => owner === task.owner);
  if (hasSlot && !shares.hasRoom(task.owner)) return undefined;
  // The only claim of an owner that runs nothing is its first reservation, which is protected like an oldest task.
  const oldest = firstOfEachOwner([...holdings, ...reservations]);
  const isKept = (id: string) => reservations.some((claim) => claim.workerId === id && oldest.has(claim));
  const isReserved = (id: string) =>
    reservations.some(({ workerId, owner }) => workerId === id && owner !== task.owner);
  const lossMsMax = (owner: string): number =>
    LOSS_MAX * shares.slotsOf(owner) * (hasSlot ? Math.min(SPARED_MS_MAX, sparedMs(owner)) : sparedMs(owner));
  let best: Preemption | undefined;
  for (const worker of contention.workers) {
    if (!worker.isConnected) continue;
    const held = shares.on(worker.id);
    const victims: Holding[] = [];
    const due = held.filter(({ ageMs }) => ageMs >= (hasSlot ? OVERDUE_MS : GRACE_MS));
    const mayBorrow = due.length > 0 && held.every(({ owner }) => owner !== task.owner);
    const fits = (slots = mayBorrow ? worker.loadMax : worker.slots): boolean => {
      const kept = held.filter((holding) => !victims.includes(holding));
      const view = viewWith(worker, kept);
      return kept.length < slots && bytesToAdd(view, task, 1, kept.length >= worker.slots) <= view.freeBytes;
    };
    if (fits(worker.slots) && !isReserved(worker.id)) return undefined;
    if (fits(worker.slots) && (hasSlot || isKept(worker.id))) continue;
    for (const holding of due.toReversed()) {
      if (fits()) break;
      if (oldest.has(holding) || holding.owner === task.owner) continue;
      if (lostMs([...victims, holding]) > lossMsMax(holding.owner)) continue;
      if (shares.exceeds(holding.owner, victims)) victims.push(holding);
    }
    if (fits() && (best === undefined || lostMs(victims) < lostMs(best.victims)))
      best = { workerId: worker.id, victims };
  }
  return best;
}

/**
 * Returns the leases to end if `choosePreemption` found no victim for an owner that holds nothing: all but the first task
 * of each overdue chunk whose owner is above its fair share. Only an owner's oldest task is protected, not its chunk.
 */
export function chooseChunkTails(task: TaskView, contention: Contention): (readonly LeaseRef[])[] {
  const shares = new Shares(task.owner, contention);
  if (shares.holdings.some(({ owner }) => owner === task.owner)) return [];
  return shares.holdings
    .filter(({ owner, ageMs, leases }) => ageMs >= OVERDUE_MS && leases.length > 1 && shares.exceeds(owner, []))
    .map(({ leases }) => leases.slice(1));
}

/**
 * Chooses a worker whose spare slot lets `task` pass its owner's running work of a lower priority. Returns undefined if the
 * task needs no spare slot, or if every one is in use, lacks memory or is claimed by another owner.
 */
export function chooseSpareSlot(
  task: TaskView,
  { workers, holdings, reservations }: Pick<Contention, 'workers' | 'holdings' | 'reservations'>,
): WorkerView | undefined {
  const shares = new Shares(task.owner, { workers, holdings, weightOf: () => 1 });
  const isLessUrgent = ({ owner, priority = 0 }: Holding) => owner === task.owner && priority < (task.priority ?? 0);
  let best: WorkerView | undefined;
  for (const worker of workers) {
    const held = shares.on(worker.id);
    const isFull = held.length >= worker.slots;
    const fits = () => bytesToAdd(viewWith(worker, held), task, 1, isFull) <= viewWith(worker, held).freeBytes;
    if (!worker.isConnected || held.length >= worker.loadMax || !fits()) continue;
    const claims = reservations.filter(({ workerId }) => workerId === worker.id);
    if (claims.some(({ owner }) => owner !== task.owner)) continue;
    if (!isFull) return undefined;
    const isCloser =
      best === undefined || keyLocality(task.circuitDigest, worker) > keyLocality(task.circuitDigest, best);
    if (isCloser && held.some(isLessUrgent)) best = worker;
  }
  return best;
}

const lostMs = (victims: readonly Holding[]): number => victims.reduce((sum, { ageMs }) => sum + ageMs, 0);

const firstOfEachOwner = <T extends { readonly owner: string }>(claims: readonly T[]): Set<T> =>
  new Set(new Map(claims.toReversed().map((claim) => [claim.owner, claim])).values());

/** Returns a view of the worker whose memory is used by `holdings` alone. */
function viewWith(worker: WorkerView, holdings: readonly Holding[]): WorkerView {
  const view = { ...worker, freeBytes: worker.memoryBytes, running: new Map() };
  for (const holding of holdings) addTasks(view, holding, holding.leases.length);
  return view;
}

/** Each owner's usage and fair share of the workers that may receive a waiting task. */
class Shares {
  /** The assignments of those workers. */
  readonly holdings: readonly Holding[];
  readonly #weightOf: (owner: string) => number;
  readonly #byWorker = new Map<string, Holding[]>();
  /** The slots and the memory of each owner, and the part of that memory that each assignment adds. */
  readonly #used = new Map<string, { slots: number; bytes: number }>();
  readonly #bytesOf = new Map<Holding, number>();
  readonly #total = { slots: 0, bytes: 0, weight: 0 };

  constructor(waitingOwner: string, { workers, holdings, weightOf }: Omit<Contention, 'reservations' | 'sparedMs'>) {
    this.#weightOf = weightOf;
    for (const { id } of workers) this.#byWorker.set(id, []);
    this.holdings = holdings.filter(({ workerId }) => this.#byWorker.has(workerId));
    for (const holding of this.holdings) this.#byWorker.get(holding.workerId)?.push(holding);
    this.#used.set(waitingOwner, { slots: 0, bytes: 0 });
    for (const worker of workers) {
      this.#total.slots += worker.freeSlots + this.on(worker.id).length;
      this.#total.bytes += worker.memoryBytes;
      const view = viewWith(worker, []);
      for (const holding of this.on(worker.id)) {
        const bytes = bytesToAdd(view, holding, holding.leases.length);
        addTasks(view, holding, holding.leases.length);
        const used = this.#used.get(holding.owner) ?? { slots: 0, bytes: 0 };
        this.#used.set(holding.owner, { slots: used.slots + 1, bytes: used.bytes + bytes });
        this.#bytesOf.set(holding, bytes);
      }
    }
    for (const owner of this.#used.keys()) this.#total.weight += weightOf(owner);
  }

  /** Returns a worker's assignments, oldest first. */
  on(workerId: string): readonly Holding[] {
    return this.#byWorker.get(workerId) ?? [];
  }

  slotsOf(owner: string): number {
    return this.#used.get(owner)?.slots ?? 0;
  }

  /** Returns whether an owner is above its fair share even without the assignments in `ended`. */
  exceeds(owner: string, ended: readonly Holding[]): boolean {
    const own = ended.filter((holding) => holding.owner === owner);
    const bytes = own.reduce((sum, holding) => sum + (this.#bytesOf.get(holding) ?? 0), 0);
    return this.#exceedsWith(owner, -own.length, -bytes);
  }

  /** Returns whether one more slot leaves an owner within its fair share. */
  hasRoom(owner: string): boolean {
    return !this.#exceedsWith(owner, 1, 0);
  }

  #exceedsWith(owner: string, slots: number, bytes: number): boolean {
    const used = this.#used.get(owner) ?? { slots: 0, bytes: 0 };
    const total = this.#total;
    const usage = Math.max((used.slots + slots) / total.slots, (used.bytes + bytes) / total.bytes);
    return usage > this.#weightOf(owner) / total.weight;
  }
}
