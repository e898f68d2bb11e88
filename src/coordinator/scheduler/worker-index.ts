/**
 * Indexes the eligible workers, so that the policy chooses from a shortlist whose length does not depend on the number
 * of workers.
 *
 * A shortlist has the first few workers of several heaps: by key locality and load, by load alone, and by free memory.
 * It therefore contains the policy's preferred worker, unless all the best few lack memory. It always contains a worker
 * with room for the task and its key, if there is one.
 *
 * The workers are indexed in groups, by the lane that they can serve: a pool or none, and an audience. An audience is an
 * owner, for the workers that are limited to it or whose spare slot is free for it, or else `SHARED` or `POOL_ONLY`. A
 * shortlist comes only from the groups that may receive the task, so other workers cannot crowd them out.
 */
import { type LaneKey, laneName } from '../../store/index.ts';
import { TASK_KINDS } from '../../tasks/index.ts';
import { poolsOfWorker } from '../state/index.ts';
import { Heap } from './heap.ts';
import {
  freeSlotsOf,
  isSenior,
  keyLocality,
  NO_COST,
  needsBuiltInProver,
  RELIABILITY,
  type SchedulingPolicy,
  type TaskView,
  type WorkerView,
} from './policy.ts';

/** Workers taken from each heap. The number exceeds the number of workers in a task's failure history. */
const SHORTLIST = 10;

const newHeap = (): Heap<WorkerView> => new Heap(isSenior);

/** Divides the workers into tiers, so that those which a task cannot use do not hide the others. */
const tierOf = ({ isConnected, reliability }: WorkerView): number => (isConnected ? reliability() : 0);

// A heap returns its lowest keys first.

/** The key of a worker with more memory is lower. A worker has room for a task if its key is at most the task's. */
const memoryKey = (bytes: number): number => -bytes;
const memoryKeyOf = ({ keyBytes, proofBytes }: TaskView['cost']): number => memoryKey(keyBytes + proofBytes);

/** From -1 for an idle worker to 0 for a full one. */
const loadKey = (view: WorkerView, freeSlots: number): number => -freeSlots / view.slots;

/** Each level of locality outweighs the whole range of `loadKey`. */
const localityKey = (digest: string, view: WorkerView): number => -2 * keyLocality(digest, view);

/** The workers that support one kind of task. Each array has one heap for each tier. */
interface KindIndex {
  /**
   * Workers with a free slot, least loaded first. Workers that are ejected or on trial, even for only one owner, come last, in
   * the order in which their ejections end. Those that are still ejected then do not hide those whose trial is due.
   */
  readonly byLoad: Heap<WorkerView>;
  /** Workers with a free slot, most free memory first. */
  readonly byFreeBytes: readonly Heap<WorkerView>[];
  /** All workers, largest first. */
  readonly bySize: readonly Heap<WorkerView>[];
}

interface Indexed {
  readonly view: WorkerView;
  readonly freeSlots: number;
  /** The heaps that contain the worker, apart from those in `holding`. */
  readonly heaps: readonly Heap<WorkerView>[];
  /** Digests of the circuits under which the worker is listed in `#holders`. */
  readonly holding: ReadonlySet<string>;
}

type Policy = Pick<SchedulingPolicy, 'canRun'>;
type TaskLane = Pick<TaskView, 'owner' | 'pool' | 'isDedicated'>;

/** The audiences of the workers that are not limited to owners. No owner has these names. */
const SHARED = '';
const POOL_ONLY = ' ';

export class WorkerIndex {
  readonly #policy: Policy;
  readonly #views = new Map<
    string,
    { readonly view: WorkerView; readonly freeSlots: number; readonly groups: readonly Group[] }
  >();
  /** The groups that have workers, by `laneName`. */
  readonly #groups = new Map<string, Group>();
  #freeSlots = 0;

  constructor(policy: Policy) {
    this.#policy = policy;
  }

  get freeSlots(): number {
    return this.#freeSlots;
  }

  /** Returns the free slots of the workers that are limited neither to owners nor to their pool: all, or those of one pool. */
  sharedFreeSlots(pool?: string): number {
    return this.limitedFreeSlots({ owner: SHARED, pool });
  }

  /** Returns the free slots of the workers that are limited to a pool, but not to owners. */
  poolOnlyFreeSlots(pool: string): number {
    return this.limitedFreeSlots({ owner: POOL_ONLY, pool });
  }

  /** Returns the free slots for a lane on the workers whose invitation names its owner, and the spare slots lent to it. */
  limitedFreeSlots(lane: LaneKey): number {
    return this.#groups.get(laneName(lane))?.freeSlots ?? 0;
  }

  /** Returns the free slots of the workers that may receive a lane's tasks. */
  freeSlotsFor(lane: TaskLane): number {
    return this.#groupsFor(lane).reduce((sum, { freeSlots }) => sum + freeSlots, 0);
  }

  /** Returns the owners for which a limited or a spare slot is free. */
  ownersWithFreeSlots(): string[] {
    const owners = [...this.#groups.values()].flatMap(({ lane, freeSlots }) => (freeSlots > 0 ? lane.owner : []));
    return [...new Set(owners)].filter((owner) => owner !== SHARED && owner !== POOL_ONLY);
  }

  /** The memory of the largest worker, or undefined if there is no worker. */
  get memoryBytesMax(): number | undefined {
    const sizes = [...this.#groups.values()].flatMap((group) => group.memoryBytesMax ?? []);
    return sizes.length === 0 ? undefined : sizes.reduce((a, b) => Math.max(a, b));
  }

  get(workerId: string): WorkerView | undefined {
    return this.#views.get(workerId)?.view;
  }

  *views(): Generator<WorkerView> {
    for (const { view } of this.#views.values()) yield view;
  }

  /** Adds a worker, or indexes it again after a change. */
  set(view: WorkerView): void {
    const earlier = this.#remove(view.id);
    const { spareFor, isPoolOnly } = view;
    const audiences = view.owners ?? [isPoolOnly ? POOL_ONLY : SHARED, ...(spareFor === undefined ? [] : [spareFor])];
    const groups = [...new Set(audiences)].flatMap((owner) =>
      poolsOfWorker(view).map((pool) => {
        const name = laneName({ owner, pool });
        const group = this.#groups.get(name) ?? new Group(this.#policy, { owner, pool });
        this.#groups.set(name, group);
        group.add(view);
        return group;
      }),
    );
    const freeSlots = spareFor === undefined ? view.freeSlots : 1;
    this.#views.set(view.id, { view, freeSlots, groups });
    this.#freeSlots += freeSlots;
    this.#dropEmpty(earlier);
  }

  delete(workerId: string): void {
    this.#dropEmpty(this.#remove(workerId));
  }

  /** Removes a worker, and returns the groups that had it. */
  #remove(workerId: string): readonly Group[] {
    const indexed = this.#views.get(workerId);
    if (indexed === undefined) return [];
    this.#views.delete(workerId);
    this.#freeSlots -= indexed.freeSlots;
    for (const group of indexed.groups) group.delete(workerId);
    return indexed.groups;
  }

  #dropEmpty(groups: readonly Group[]): void {
    for (const { lane, size } of groups) if (size === 0) this.#groups.delete(laneName(lane));
  }

  /**
   * Returns the workers to consider for a task, possibly with duplicates. For a retry, the list also has the workers
   * that failed the task and busy workers of every tier, because a retry waits for the best tier.
   */
  shortlist(task: TaskView): WorkerView[] {
    const free = this.#groupsFor(task).flatMap((group) => group.shortlist(task));
    return task.failures.length > 0 ? [...free, ...this.largest(task, 0)] : free;
  }

  /**
   * Returns the largest workers of each tier that could run the task, whether or not they are busy, and the workers
   * that failed the task. `extra` lengthens the list.
   */
  largest(task: TaskView, extra: number): WorkerView[] {
    return [
      ...this.#groupsFor(task).flatMap((group) => group.largest(task, extra)),
      ...task.failures.flatMap(({ workerId }) => this.get(workerId ?? '') ?? []),
    ];
  }

  #groupsFor({ owner, pool, isDedicated }: TaskLane): Group[] {
    const audiences = isDedicated ? [owner] : [owner, SHARED, POOL_ONLY];
    return audiences.flatMap((audience) => this.#groups.get(laneName({ owner: audience, pool })) ?? []);
  }
}

/** The workers of one audience that serve one pool, or the tasks without a pool. */
class Group {
  readonly lane: LaneKey;
  readonly #policy: Policy;
  readonly #workers = new Map<string, Indexed>();
  readonly #kinds = new Map<string, KindIndex>();
  /** For each circuit, the workers with a free slot that have or run the circuit. */
  readonly #holders = new Map<string, Heap<WorkerView>>();
  readonly #byInvitation = new Map<string, Set<WorkerView>>();
  readonly #withBuiltInProver = new Set<WorkerView>();
  #freeSlots = 0;

  constructor(policy: Policy, lane: LaneKey) {
    this.#policy = policy;
    this.lane = lane;
    const byTier = () => Object.values(RELIABILITY).map(newHeap);
    for (const kind of TASK_KINDS)
      this.#kinds.set(kind, { byLoad: newHeap(), byFreeBytes: byTier(), bySize: byTier() });
  }

  get freeSlots(): number {
    return this.#freeSlots;
  }

  /** The memory of the largest worker, or undefined if there is no worker. */
  get memoryBytesMax(): number | undefined {
    const largest = [...this.#kinds.values()].flatMap(({ bySize }) => bySize.flatMap(({ first }) => first ?? []));
    return largest.length === 0 ? undefined : Math.max(...largest.map(({ memoryBytes }) => memoryBytes));
  }

  get size(): number {
    return this.#workers.size;
  }

  add(view: WorkerView): void {
    const { owner, pool } = this.lane;
    const freeSlots = freeSlotsOf(view, owner);
    const heaps: Heap<WorkerView>[] = [];
    const add = (heap: Heap<WorkerView> | undefined, key: number): void => {
      if (heap === undefined) return;
      heap.set(view, key);
      heaps.push(heap);
    };
    const tier = tierOf(view);
    for (const [kind, { byLoad, byFreeBytes, bySize }] of this.#kinds) {
      if (!this.#policy.canRun({ owner, pool, kind, circuitDigest: '', cost: NO_COST, failures: [] }, view)) continue;
      add(bySize[tier], memoryKey(view.memoryBytes));
      if (freeSlots === 0) continue;
      add(byLoad, view.ejectedUntilMs ?? loadKey(view, freeSlots));
      add(byFreeBytes[tier], memoryKey(view.freeBytes));
    }
    const holding = new Set(
      freeSlots === 0 ? [] : [...view.loadedCircuits, ...view.cachedCircuits, ...view.running.keys()],
    );
    for (const digest of holding) {
      const heap = this.#holders.get(digest) ?? newHeap();
      this.#holders.set(digest, heap);
      heap.set(view, localityKey(digest, view) + loadKey(view, freeSlots));
    }
    this.#workers.set(view.id, { view, freeSlots, heaps, holding });
    this.#byInvitation.set(
      view.invitation,
      (this.#byInvitation.get(view.invitation) ?? new Set<WorkerView>()).add(view),
    );
    if (!view.hasExternalProver) this.#withBuiltInProver.add(view);
    this.#freeSlots += freeSlots;
  }

  delete(workerId: string): void {
    const indexed = this.#workers.get(workerId);
    if (indexed === undefined) return;
    this.#workers.delete(workerId);
    this.#freeSlots -= indexed.freeSlots;
    const related = this.#byInvitation.get(indexed.view.invitation);
    related?.delete(indexed.view);
    if (related?.size === 0) this.#byInvitation.delete(indexed.view.invitation);
    this.#withBuiltInProver.delete(indexed.view);
    for (const heap of indexed.heaps) heap.delete(indexed.view);
    for (const digest of indexed.holding) {
      const heap = this.#holders.get(digest);
      heap?.delete(indexed.view);
      if (heap?.size === 0) this.#holders.delete(digest);
    }
  }

  shortlist({ kind, circuitDigest, cost, failures }: TaskView): WorkerView[] {
    const index = this.#kinds.get(kind);
    if (index === undefined) return [];
    const perTier = failures.length > 0 ? SHORTLIST : 1;
    return [
      ...(this.#holders.get(circuitDigest)?.lowest(SHORTLIST) ?? []),
      ...index.byLoad.lowest(SHORTLIST),
      ...index.byFreeBytes.flatMap((heap) => heap.lowest(perTier, memoryKeyOf(cost))),
    ];
  }

  largest(task: TaskView, extra: number): WorkerView[] {
    const { kind, cost, failures } = task;
    const tiers = this.#kinds.get(kind)?.bySize ?? [];
    return [
      ...tiers.toReversed().flatMap((heap) => heap.lowest(SHORTLIST + extra, memoryKeyOf(cost))),
      // The heaps could hide all the workers that are best suited to check an earlier worker's report.
      ...(failures.length === 0 ? [] : this.#someAble(task, this.#ofOtherInvitations(task))),
      ...(needsBuiltInProver(task) ? this.#someAble(task, this.#withBuiltInProver) : []),
    ];
  }

  /** Yields each worker that joined with an invitation none of whose workers has failed this task. */
  *#ofOtherInvitations({ failures }: TaskView): Generator<WorkerView> {
    for (const [invitation, workers] of this.#byInvitation)
      if (!failures.some((failure) => failure.invitation === invitation)) yield* workers;
  }

  /** Returns the first few of `workers` that may receive the task. */
  #someAble(task: TaskView, workers: Iterable<WorkerView>): WorkerView[] {
    const found: WorkerView[] = [];
    for (const worker of workers) {
      if (this.#policy.canRun(task, worker) && worker.admits(task)) found.push(worker);
      if (found.length === SHORTLIST) break;
    }
    return found;
  }
}
