/**
 * Indexes the eligible workers, so that the policy chooses from a shortlist whose length does not depend on the number
 * of workers.
 *
 * A shortlist has the first few workers of several heaps: by key locality and load, by load alone, and by free memory.
 * It therefore contains the policy's preferred worker, unless all the best few lack memory. It always contains a worker
 * with room for the task and its key, if there is one.
 */
import { TASK_KINDS } from '../../tasks/index.ts';
import { Heap } from './heap.ts';
import { keyLocality, type SchedulingPolicy, type TaskView, type WorkerView, workerTier } from './policy.ts';

/** Workers taken from each heap. The number exceeds the number of workers in a task's failure history. */
const SHORTLIST = 10;
const NO_COST = { keyBytes: 0, proofBytes: 0 };

const newHeap = (): Heap<WorkerView> => new Heap((a, b) => a.id < b.id);

/** The workers that support one kind of task. Each array has one heap for each `workerTier`. */
interface KindIndex {
  /** Workers with a free slot, least loaded first. */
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

export class WorkerIndex {
  readonly #policy: Pick<SchedulingPolicy, 'canRun'>;
  readonly #workers = new Map<string, Indexed>();
  readonly #kinds = new Map<string, KindIndex>();
  /** For each circuit, the workers with a free slot that have or run the circuit. */
  readonly #holders = new Map<string, Heap<WorkerView>>();
  #freeSlots = 0;

  constructor(policy: Pick<SchedulingPolicy, 'canRun'>) {
    this.#policy = policy;
    const byTier = () => [newHeap(), newHeap(), newHeap()];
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

  get(workerId: string): WorkerView | undefined {
    return this.#workers.get(workerId)?.view;
  }

  *views(): Generator<WorkerView> {
    for (const { view } of this.#workers.values()) yield view;
  }

  /** Adds a worker, or indexes it again after a change. */
  set(view: WorkerView): void {
    this.delete(view.id);
    const { freeSlots } = view;
    const heaps: Heap<WorkerView>[] = [];
    const add = (heap: Heap<WorkerView> | undefined, key: number): void => {
      if (heap === undefined) return;
      heap.set(view, key);
      heaps.push(heap);
    };
    const tier = workerTier(view) - 1;
    for (const [kind, { byLoad, byFreeBytes, bySize }] of this.#kinds) {
      if (!this.#policy.canRun({ owner: '', kind, circuitDigest: '', cost: NO_COST, failures: [] }, view)) continue;
      add(bySize[tier], -view.memoryBytes);
      if (freeSlots === 0) continue;
      add(byLoad, -freeSlots / view.slots);
      add(byFreeBytes[tier], -view.freeBytes);
    }
    const holding = new Set(
      freeSlots === 0 ? [] : [...view.loadedCircuits, ...view.cachedCircuits, ...view.running.keys()],
    );
    for (const digest of holding) {
      const heap = this.#holders.get(digest) ?? newHeap();
      this.#holders.set(digest, heap);
      heap.set(view, -2 * keyLocality(digest, view) - freeSlots / view.slots);
    }
    this.#workers.set(view.id, { view, freeSlots, heaps, holding });
    this.#freeSlots += freeSlots;
  }

  delete(workerId: string): void {
    const indexed = this.#workers.get(workerId);
    if (indexed === undefined) return;
    this.#workers.delete(workerId);
    this.#freeSlots -= indexed.freeSlots;
    for (const heap of indexed.heaps) heap.delete(indexed.view);
    for (const digest of indexed.holding) {
      const heap = this.#holders.get(digest);
      heap?.delete(indexed.view);
      if (heap?.size === 0) this.#holders.delete(digest);
    }
  }

  /**
   * Returns the workers to consider for a task, possibly with duplicates. For a retry, the list also has the workers
   * that failed the task and busy workers of every tier, because a retry waits for the best tier.
   */
  shortlist(task: TaskView): WorkerView[] {
    const index = this.#kinds.get(task.kind);
    if (index === undefined) return [];
    const { circuitDigest, cost, failures } = task;
    const isRetry = failures.length > 0;
    return [
      ...(this.#holders.get(circuitDigest)?.lowest(SHORTLIST) ?? []),
      ...index.byLoad.lowest(SHORTLIST),
      ...index.byFreeBytes.flatMap((heap) => heap.lowest(isRetry ? SHORTLIST : 1, -cost.keyBytes - cost.proofBytes)),
      ...(isRetry ? this.largest(task, 0) : []),
    ];
  }

  /**
   * Returns the largest workers of each tier that could run the task, whether or not they are busy, and the workers
   * that failed the task. `extra` lengthens the list.
   */
  largest({ kind, cost, failures }: TaskView, extra: number): WorkerView[] {
    const tiers = this.#kinds.get(kind)?.bySize ?? [];
    return [
      ...tiers.toReversed().flatMap((heap) => heap.lowest(SHORTLIST + extra, -cost.keyBytes - cost.proofBytes)),
      ...failures.flatMap(({ workerId }) => this.get(workerId ?? '') ?? []),
    ];
  }
}
