/**
 * Queues the worker's tasks and runs at most `concurrency` assignments at a time. The tasks of one assignment (a chunk)
 * share a slot, but finish individually.
 *
 * A running assignment is aborted when the coordinator revokes the lease of the assignment's last unfinished task
 * (nothing is reported), when the assignment times out (`preparation_timeout` or `prover_timeout`) or when the worker
 * stops (reported as `shutting_down`, so that the coordinator reassigns the tasks). If the prover still produces a
 * proof despite the abort, the proof is reported, unless the lease was revoked.
 *
 * A failure that a broken backend could explain is *withheld* until the backend has passed a test. The task keeps its
 * lease, but no slot. If a test fails first, the task is returned instead of blamed. While the test fails, no assignment
 * starts to prove.
 */
import { formatMs, QUICK_PROOF_MS, untilAborted, ZkraftError } from '../../common/index.ts';
import type { Lease } from '../../common/rpc/index.ts';
import type { CircuitArtifacts, ProveResult, Prover, ProveTimings, WitnessLimits } from '../../prover/types.ts';
import { failureRuleOf, kindOf, type WorkerTimings } from '../../tasks/index.ts';
import type { Clock } from '../clock.ts';
import type { Outcome, Stage } from '../health/metrics.ts';
import type { CheckedItem, CircuitName } from '../link/assignment.ts';
import { type Attempt, leaseKey, type ProofTimes } from '../link/report.ts';
import type { BackendTester } from './backend-tester.ts';

/** Time after an abort at which the assignment's slot is freed for other work, even if the prover has not stopped. */
const ABORT_GRACE_MS = 5_000;
/**
 * Time after a revocation at which the rest of a running chunk starts again without the revoked tasks, one of which may
 * never end. The delay lets the revocations of a whole chunk arrive first.
 */
const RESTART_DELAY_MS = 500;
/**
 * Delay before the worker explicitly acknowledges an assignment or reports that proving has started. For an assignment
 * that finishes sooner, the worker sends only the results.
 */
export const NOTICE_DELAY_MS = 200;
/** Further delay of the start report if an assignment has begun with a quick proof. Such a chunk lasts two seconds. */
const QUICK_NOTICE_DELAY_MS = 2_800;
/** The part of a lease's time limit after which a task no longer waits for a test. The rest is for its report. */
const TEST_WAIT_SHARE = 0.9;

export interface Task extends CheckedItem, Attempt {
  /** Time limit for downloading and loading the circuit. */
  readonly preparationMs: number;
  /** Time limit for proving the whole assignment, measured from the moment the circuit is loaded. */
  readonly timeoutMs: number;
  /** The leader's time limit, measured likewise. It is at least `timeoutMs`. */
  readonly leaseMs: number;
  readonly witnessLimits: WitnessLimits | undefined;
  /** Equal for the tasks of one owner. */
  readonly ownerTag: string;
}

/** The result of a task. A `revoked` result is not reported, because the coordinator itself ended the lease. */
export type TaskResult =
  | ({ readonly kind: 'proved'; readonly result: ProveResult } & ProofTimes)
  | { readonly kind: 'failed'; readonly error: ZkraftError; readonly outcome: Outcome }
  | { readonly kind: 'revoked'; readonly outcome: Outcome };

export interface TaskRunnerOptions {
  readonly concurrency: () => number;
  readonly queueMax: () => number;
  readonly prover: Prover;
  readonly tester?: BackendTester | undefined;
  readonly circuit: (name: CircuitName, signal: AbortSignal) => Promise<CircuitArtifacts>;
  /** Returns the time at which the worker had all the files of a circuit. */
  readonly downloadedAtMs: (circuit: CircuitArtifacts) => number;
  readonly clock: Clock;
  readonly onStart: (task: Task) => void;
  /**
   * Called once per assignment when proving has outlasted its notice delay, or as soon as proving starts if loading the
   * circuit took that long. `task` is an unfinished task that represents the whole assignment.
   */
  readonly onLongRunning: (task: Task) => void;
  /** Receives each task's result. `expectsMore` is true for a quick proof that is not the last of its assignment. */
  readonly onEnd: (task: Task, end: TaskResult, expectsMore?: boolean) => void;
  readonly onStageMs: (stage: Stage, ms: number) => void;
}

/** The abort reason of a running assignment. `end` is the result for the assignment's unfinished tasks. */
class RunAborted extends Error {
  readonly end: TaskResult;

  constructor(end: TaskResult) {
    super(end.kind);
    this.end = end;
  }
}

/** The tasks of one assignment. They occupy one slot. */
interface Chunk {
  /** All tasks in assignment order. */
  readonly tasks: readonly [Task, ...Task[]];
  /** Unfinished tasks by lease key. */
  readonly unfinished: Map<string, Task>;
  /** The tasks on which the prover has started to work, each with the time at which it did. */
  readonly begun: Map<Task | undefined, number>;
  readonly abort: AbortController;
  running: boolean;
  readonly receivedAtMs: number;
  /** How long the chunk has waited for its circuit. */
  preparation: Pick<WorkerTimings, 'download' | 'load'>;
  /** Time at which the circuit was loaded and proving started. */
  startedAtMs: number | undefined;
  lastProofAtMs?: number;
  /** Time for which the prover worked on the task of the last proof, perhaps among others. */
  lastProofMs?: number;
  /** Time up to which the proofs of other chunks have reported this chunk's wait for a thread. */
  waitCountedToMs?: number;
  hasReportedStart: boolean;
  /** Restarts the running proofs without the revoked tasks. Defined while the chunk is proving. */
  restartSoon?: (() => void) | undefined;
}

export class TaskRunner {
  readonly #options: TaskRunnerOptions;
  /** Queued and running chunks in arrival order. */
  readonly #chunks = new Set<Chunk>();
  readonly #byKey = new Map<string, Chunk>();
  /** The tasks whose failures are withheld, by lease key. */
  readonly #withheld = new Map<string, { readonly lease: Lease; readonly end: (result: TaskResult) => void }>();
  #running = 0;
  /** The total of the finished periods in which a slot was in use, and the start of the latest period. */
  readonly #busy = { totalMs: 0, sinceMs: 0 };
  #draining = false;
  #idleWaiters: (() => void)[] = [];

  constructor(options: TaskRunnerOptions) {
    this.#options = options;
  }

  /** Slots in use. */
  get running(): number {
    return this.#running;
  }

  /** Time for which at least one slot has been in use. */
  get busyMs(): number {
    return this.#busy.totalMs + (this.#running > 0 ? this.#options.clock.nowMs() - this.#busy.sinceMs : 0);
  }

  get queued(): number {
    return this.#chunks.size - this.#running;
  }

  get isProving(): boolean {
    return [...this.#chunks].some(({ startedAtMs }) => startedAtMs !== undefined);
  }

  get draining(): boolean {
    return this.#draining;
  }

  get isFull(): boolean {
    return this.queued >= this.#options.queueMax();
  }

  has(key: string): boolean {
    return this.#byKey.has(key) || this.#withheld.has(key);
  }

  /** Returns whether the task is waiting for a slot or for its circuit. */
  isWaiting(key: string): boolean {
    const chunk = this.#byKey.get(key);
    return chunk !== undefined && chunk.startedAtMs === undefined;
  }

  /** Returns the manifest digests of the circuits for whose download or load an assignment waits. */
  awaitedCircuits(): string[] {
    const waiting = [...this.#chunks].filter(({ running, startedAtMs }) => running && startedAtMs === undefined);
    return [...new Set(waiting.map(({ tasks }) => tasks[0].circuit.manifestDigest))];
  }

  /** Counts the unfinished tasks by manifest digest. */
  countByCircuit(): Map<string, number> {
    const counts = new Map<string, number>();
    for (const { tasks, unfinished } of this.#chunks) {
      const digest = tasks[0].circuit.manifestDigest;
      counts.set(digest, (counts.get(digest) ?? 0) + unfinished.size);
    }
    return counts;
  }

  /**
   * Returns the work done so far on the unfinished tasks of an assignment, as a number of whole tasks. Each is expected
   * to take as long as the last proof.
   */
  tasksAhead(epoch: bigint): number {
    const chunk = [...this.#chunks].find(({ tasks }) => tasks[0].lease.epoch === epoch);
    if (chunk === undefined) return 0;
    const { unfinished, begun, lastProofMs = 0 } = chunk;
    const nowMs = this.#options.clock.nowMs();
    let tasks = 0;
    for (const task of unfinished.values()) {
      const workedMs = nowMs - (begun.get(task) ?? nowMs);
      tasks += Math.min(1, workedMs / Math.max(1, lastProofMs));
    }
    return Math.round(tasks);
  }

  leases(): Lease[] {
    const tasks = [...this.#chunks].flatMap(({ unfinished }) => [...unfinished.values()]);
    return [...tasks, ...this.#withheld.values()].map(({ lease }) => lease);
  }

  /** Queues the tasks of one assignment as a single `Chunk`. The tasks must share an owner, a kind and a circuit. */
  add(...assigned: readonly Task[]): void {
    const [first, ...more] = assigned.filter((task) => !this.#byKey.has(leaseKey(task.lease)));
    if (first === undefined) return;
    const tasks = [first, ...more] as const;
    const unfinished = new Map(tasks.map((task) => [leaseKey(task.lease), task]));
    const chunk: Chunk = {
      tasks,
      unfinished,
      begun: new Map(),
      abort: new AbortController(),
      running: false,
      receivedAtMs: this.#options.clock.nowMs(),
      preparation: { download: 0, load: 0 },
      startedAtMs: undefined,
      hasReportedStart: false,
    };
    this.#chunks.add(chunk);
    for (const key of unfinished.keys()) this.#byKey.set(key, chunk);
    this.startQueued();
  }

  /** Stops a task whose lease the coordinator revoked. Returns false if the task is not queued or running. */
  revoke(key: string, outcome: 'cancelled' | 'preempted' | 'dropped'): boolean {
    return this.#abortTask(key, { kind: 'revoked', outcome });
  }

  /**
   * Stops starting tasks and returns to the coordinator those on which the prover has not begun, or whose failures are
   * withheld. Resolves when no task is running or `signal` is aborted.
   */
  async drain(signal: AbortSignal): Promise<void> {
    this.#draining = true;
    for (const key of this.#withheld.keys()) this.#release(key);
    for (const [key, { begun, unfinished }] of [...this.#byKey])
      if (!begun.has(unfinished.get(key))) this.#release(key);
    while (this.#running > 0 && !signal.aborted) {
      await new Promise<void>((resolve) => {
        this.#idleWaiters.push(resolve);
        signal.addEventListener('abort', () => resolve(), { once: true });
      });
    }
  }

  /** Returns all tasks to the coordinator for reassignment, aborting those that are running. */
  releaseAll(): void {
    this.#draining = true;
    for (const key of [...this.#withheld.keys(), ...this.#byKey.keys()]) this.#release(key);
  }

  #release(key: string): void {
    this.#abortTask(key, released());
  }

  #abortTask(key: string, result: TaskResult): boolean {
    const withheld = this.#withheld.get(key);
    withheld?.end(result);
    const chunk = this.#byKey.get(key);
    if (chunk === undefined) return withheld !== undefined;
    const endsRunningChunk = chunk.running && chunk.unfinished.size === 1;
    if (endsRunningChunk) chunk.abort.abort(new RunAborted(result));
    else {
      this.#finish(chunk, key, result);
      // A restart stops the work on the revoked task, but also discards the chunk's other proofs in progress. After a
      // preemption or a drain, those proofs are meant to finish, so do not restart.
      if (result.kind === 'revoked' && result.outcome !== 'preempted') chunk.restartSoon?.();
    }
    return true;
  }

  /** Starts the queued assignments that have a slot. Call this when `concurrency` has grown. */
  startQueued(): void {
    if (this.#draining) return;
    for (const chunk of this.#chunks) {
      if (this.#running >= this.#options.concurrency()) return;
      if (chunk.running) continue;
      chunk.running = true;
      if (this.#running === 0) this.#busy.sinceMs = this.#options.clock.nowMs();
      this.#running += 1;
      void this.#run(chunk).then((result) => this.#freeSlot(chunk, result));
    }
  }

  /** Ends the unfinished tasks of a chunk that has run, and gives its slot to the next one. */
  #freeSlot(chunk: Chunk, result: TaskResult): void {
    if (this.#running === 1) this.#busy.totalMs = this.busyMs;
    this.#running -= 1;
    for (const key of [...chunk.unfinished.keys()]) this.#finish(chunk, key, result);
    this.startQueued();
    if (this.#running > 0) return;
    for (const resolve of this.#idleWaiters) resolve();
    this.#idleWaiters = [];
  }

  #finish(chunk: Chunk, key: string, result: TaskResult): void {
    const task = chunk.unfinished.get(key);
    if (task === undefined) return;
    // Report the result before removing the task, so that an unacknowledged lease is always listed by this runner or by
    // the outbox.
    this.#reportOrWithhold(chunk, task, result);
    chunk.unfinished.delete(key);
    this.#byKey.delete(key);
    if (chunk.unfinished.size === 0) this.#chunks.delete(chunk);
  }

  #reportOrWithhold(chunk: Chunk, task: Task, result: TaskResult): void {
    const { tester, clock, onEnd } = this.#options;
    if (result.kind === 'proved') {
      const proofMs = clock.nowMs() - (chunk.lastProofAtMs ?? chunk.startedAtMs ?? 0);
      chunk.lastProofAtMs = clock.nowMs();
      chunk.lastProofMs = clock.nowMs() - (chunk.begun.get(task) ?? clock.nowMs());
      const expectsMore = proofMs < QUICK_PROOF_MS && chunk.unfinished.size > 1 && !this.#draining;
      onEnd(task, result, expectsMore);
      return;
    }
    const rule = result.kind === 'failed' ? failureRuleOf(result.error.code) : undefined;
    if (tester === undefined || !rule?.testsBackend) onEnd(task, result);
    else if (rule.deadline !== undefined) {
      // The backend may hang, but the lease has no time left to wait for the test.
      tester.request();
      onEnd(task, result);
    } else if (this.#draining) onEnd(task, released());
    else this.#withhold(tester, chunk, task, result);
  }

  /** Keeps a failure until the backend has passed a test, or until the lease has no more time to wait for one. */
  #withhold(tester: BackendTester, chunk: Chunk, task: Task, failure: TaskResult): void {
    const { clock, onEnd } = this.#options;
    const key = leaseKey(task.lease);
    const end = (result: TaskResult): void => {
      cancelWait();
      cancelTimeout();
      onEnd(task, result);
      this.#withheld.delete(key);
    };
    const usedMs = clock.nowMs() - (chunk.startedAtMs ?? clock.nowMs());
    const waitMs = Math.max(0, TEST_WAIT_SHARE * task.leaseMs - usedMs);
    const cancelWait = tester.afterPass((wasFailing) =>
      end(wasFailing ? skipped('the backend failed a test') : failure),
    );
    const cancelTimeout = clock.after(waitMs, () => end(skipped(UNTESTED)));
    this.#withheld.set(key, { lease: task.lease, end });
    // `leaseMs` applies only to a task that the leader knows to have started.
    this.#reportStart(chunk, task);
  }

  #reportStart(chunk: Chunk, task: Task): void {
    if (!chunk.hasReportedStart) this.#options.onLongRunning(task);
    chunk.hasReportedStart = true;
  }

  /** Reports the start of a chunk when its notice delay has passed. Returns a function that cancels the report. */
  #scheduleStartReport(chunk: Chunk, fetchMs: number): () => void {
    const { clock } = this.#options;
    const report = (): void => {
      const [unfinished] = chunk.unfinished.values();
      if (unfinished) this.#reportStart(chunk, unfinished);
    };
    // If loading the circuit was slow, send the start report immediately. Without that report, the coordinator would
    // count the loading time as proving time.
    if (fetchMs >= NOTICE_DELAY_MS) {
      report();
      return () => undefined;
    }
    let cancel = clock.after(NOTICE_DELAY_MS, () => {
      const hasQuickProof = chunk.lastProofAtMs !== undefined;
      if (hasQuickProof) cancel = clock.after(QUICK_NOTICE_DELAY_MS, report);
      else report();
    });
    return () => cancel();
  }

  /** Waits until the backend passes a test. Aborts the chunk at `deadlineMs`, and throws if the chunk is aborted. */
  async #untilPassed(tester: BackendTester, { abort }: Chunk, deadlineMs: number): Promise<void> {
    const { clock } = this.#options;
    const giveUp = (): void => abort.abort(new RunAborted(skipped(UNTESTED)));
    const cancelTimeout = clock.after(Math.max(0, deadlineMs - clock.nowMs()), giveUp);
    let cancelWait = (): void => undefined;
    const passed = new Promise((resolve) => {
      cancelWait = tester.afterPass(resolve);
    });
    try {
      await untilAborted(passed, abort.signal);
    } finally {
      cancelTimeout();
      cancelWait();
    }
  }

  /** Runs a chunk and resolves with the result for all tasks that are still unfinished. Never rejects. */
  async #run(chunk: Chunk): Promise<TaskResult> {
    const { abort, tasks } = chunk;
    const [first] = tasks;
    const { clock, circuit, downloadedAtMs, prover, tester, onStart, onStageMs } = this.#options;
    const abortAfter = (ms: number, code: 'preparation_timeout' | 'prover_timeout', message: string, remedy?: string) =>
      clock.after(ms, () => {
        abort.abort(
          new RunAborted({ kind: 'failed', error: new ZkraftError(code, message, { remedy }), outcome: 'timeout' }),
        );
      });
    let cancelTimeout = abortAfter(
      first.preparationMs,
      'preparation_timeout',
      `the circuit was not downloaded and loaded within ${formatMs(first.preparationMs)}`,
      'check the artifact storage or raise coordinator.stale_task_timeout',
    );
    let cancelNotice = (): void => undefined;
    try {
      const startMs = clock.nowMs();
      const artifacts = await circuit(first.circuit, abort.signal);
      const mustLoadKey = prover.loadedCircuits?.includes(artifacts.digest) === false;
      if (mustLoadKey) {
        const options = { signal: abort.signal, witnessLimits: first.witnessLimits, precompute: false };
        await this.#withGrace(prover.warm(artifacts, options), abort.signal);
      }
      const download = Math.max(0, downloadedAtMs(artifacts) - startMs);
      chunk.preparation = { download, load: clock.nowMs() - startMs - download };
      if (tester?.isFailing) await this.#untilPassed(tester, chunk, startMs + TEST_WAIT_SHARE * first.preparationMs);
      cancelTimeout();
      const limit = formatMs(first.timeoutMs);
      const message = `the proof was not completed within ${limit}, the lower of worker.task_timeout and the assignment's deadline`;
      cancelTimeout = abortAfter(first.timeoutMs, 'prover_timeout', message);
      const fetchMs = clock.nowMs() - startMs;
      onStageMs('fetch', fetchMs);
      chunk.startedAtMs = clock.nowMs();
      const [firstUnfinished = first] = chunk.unfinished.values();
      onStart(firstUnfinished);
      cancelNotice = this.#scheduleStartReport(chunk, fetchMs);
      let result: TaskResult | undefined;
      while (result === undefined) result = await this.#proveChunk(chunk, artifacts);
      return result;
    } catch (thrown) {
      const reason = abort.signal.reason;
      if (reason instanceof RunAborted) return reason.end;
      return { kind: 'failed', error: failureOf(thrown), outcome: 'failed' };
    } finally {
      cancelTimeout();
      cancelNotice();
      // Aborting the signal allows the disk cache to remove the circuit's files.
      abort.abort();
    }
  }

  /**
   * Proves a chunk's unfinished tasks. Each task finishes as soon as its own proof or error is available. Returns the
   * result for the remaining tasks, or undefined if the chunk must be restarted.
   */
  async #proveChunk(chunk: Chunk, artifacts: CircuitArtifacts): Promise<TaskResult | undefined> {
    const { prover, clock } = this.#options;
    const stop = new AbortController();
    const { signal } = stop;
    const onAbort = (): void => stop.abort(chunk.abort.signal.reason);
    if (chunk.abort.signal.aborted) onAbort();
    chunk.abort.signal.addEventListener('abort', onAbort, { once: true });
    let cancelRestart: (() => void) | undefined;
    chunk.restartSoon = () => {
      cancelRestart ??= clock.after(RESTART_DELAY_MS, () => stop.abort());
    };
    const remaining = [...chunk.unfinished.values()];
    const { payload, witnessLimits, ownerTag: owner } = chunk.tasks[0];
    const onItemStart = (position: number): void => {
      const task = remaining[position];
      if (!chunk.begun.has(task)) chunk.begun.set(task, clock.nowMs());
    };
    const items = kindOf(payload).prove(remaining, {
      prover,
      circuit: artifacts,
      signal,
      witnessLimits,
      owner,
      onItemStart,
    });
    try {
      let hasTimedOut = false;
      // Witness generation could also time out for each remaining task, so skip those tasks and free the slot.
      while (chunk.unfinished.size > 0 && !hasTimedOut) {
        const { done, value } = await this.#withGrace(items.next(), signal);
        const { reason } = chunk.abort.signal;
        if (reason instanceof RunAborted && reason.end.kind === 'revoked') return reason.end;
        if (done === true) break;
        const task = remaining[value.position];
        if (task === undefined) continue;
        const result: TaskResult =
          'result' in value
            ? this.#proved(chunk, value.result)
            : { kind: 'failed', error: failureOf(value.error), outcome: 'failed' };
        this.#finish(chunk, leaseKey(task.lease), result);
        hasTimedOut = result.kind === 'failed' && failureRuleOf(result.error.code).deadline === 'witness';
      }
      // Keep the slot until the prover has freed the chunk's memory, which the next assignment may need.
      await this.#withGrace(Promise.resolve(items.return?.()), signal);
      if (hasTimedOut) return skipped('another task of its chunk timed out');
    } catch (error) {
      const wasStoppedForRestart = signal.aborted && !chunk.abort.signal.aborted;
      if (wasStoppedForRestart && chunk.unfinished.size > 0) return undefined;
      throw error;
    } finally {
      cancelRestart?.();
      chunk.restartSoon = undefined;
      chunk.abort.signal.removeEventListener('abort', onAbort);
      // Do not wait here, because waiting for a hung prover would keep the slot occupied.
      items.return?.().catch(() => undefined);
    }
    // Normally every task has finished by now, and this result applies to none.
    const error = new ZkraftError('prover_crashed', 'the prover finished the batch without a result for this task');
    return { kind: 'failed', error, outcome: 'failed' };
  }

  /** Measures a proof that has just ended, and how long the chunks of its owner and circuit have waited meanwhile. */
  #proved(chunk: Chunk, result: ProveResult): TaskResult {
    const nowMs = this.#options.clock.nowMs();
    const [{ ownerTag, circuit }] = chunk.tasks;
    let othersWaitedMs = 0;
    for (const other of this.#chunks) {
      const [task] = other.tasks;
      const isAlike = task.ownerTag === ownerTag && task.circuit.manifestDigest === circuit.manifestDigest;
      if (other === chunk || !isAlike || other.startedAtMs === undefined) continue;
      const [begunAtMs = nowMs] = other.begun.values();
      othersWaitedMs += begunAtMs - (other.waitCountedToMs ?? other.startedAtMs);
      other.waitCountedToMs = begunAtMs;
    }
    return { kind: 'proved', result, timings: stagesOf(chunk, result.timings, nowMs), othersWaitedMs };
  }

  /** Waits for the prover, but for at most `ABORT_GRACE_MS` after `signal` is aborted. */
  #withGrace<T>(proving: Promise<T>, signal: AbortSignal): Promise<T> {
    return new Promise((resolve, reject) => {
      let cancel: () => void = () => undefined;
      const startTimer = (): void => {
        cancel = this.#options.clock.after(ABORT_GRACE_MS, () => reject(signal.reason));
      };
      if (signal.aborted) startTimer();
      else signal.addEventListener('abort', startTimer, { once: true });
      const settled = (): void => {
        signal.removeEventListener('abort', startTimer);
        cancel();
      };
      proving.finally(settled).then(resolve, reject);
    });
  }
}

/** Divides the time since the worker received a chunk into the stages of a proof that has just ended. */
function stagesOf({ receivedAtMs, preparation }: Chunk, proved: ProveTimings, nowMs: number): WorkerTimings {
  const { download, load } = preparation;
  const { loadMs = 0, queueMs, witnessMs: witness, proveMs: proof, verifyMs: verification } = proved;
  const waitedMs = Math.max(0, nowMs - receivedAtMs - download - load - witness - proof - verification);
  // The prover may also wait for the key, for example while it precomputes. Part of that can overlap the witness.
  const keyMs = Math.min(loadMs, Math.max(0, waitedMs - queueMs));
  return { queue: waitedMs - keyMs, download, load: load + keyMs, witness, proof, verification };
}

const UNTESTED = "the backend did not pass a test before the task's deadline";

const skipped = (cause: string): TaskResult => ({
  kind: 'failed',
  error: new ZkraftError('task_skipped', `returned the task to the coordinator because ${cause}`),
  outcome: 'released',
});

const released = (): TaskResult => ({
  kind: 'failed',
  error: new ZkraftError('shutting_down', 'the worker is stopping and returned the unfinished task to the coordinator'),
  outcome: 'released',
});

/** Converts an exception from circuit loading or proving into the error to report. */
function failureOf(thrown: unknown): ZkraftError {
  const error = ZkraftError.from(thrown);
  // `#run` handles the aborts that the worker requested. Any other abort is unexpected, so report it as a retryable
  // prover crash.
  if (error.code === 'prover_aborted') return new ZkraftError('prover_crashed', 'the prover aborted unexpectedly');
  return error;
}
