/** Proves backlogs and single tasks as an ordinary client, and verifies every proof. */
import { randomUUID } from 'node:crypto';
import type {
  BatchResult,
  CallOptions,
  Client,
  CompletedTask,
  SubmittedTask,
  Task,
  TaskOrBatch,
} from '../../src/client/index.ts';
import { AbortScope, type ErrorCode, plural, ZkraftError } from '../../src/common/index.ts';
import type { Prover } from '../../src/prover/types.ts';
import { CleanUpError, failure } from '../harness/benchmark.ts';
import type { Ending } from './open-loop.ts';
import { type Pace, paceOf, type TaskTimes } from './steady-rate.ts';
import { creationSignal, type Workload } from './workloads.ts';

/** Requests that are in progress at once, as in a job. */
const REQUESTS_MAX = 3;
const PAGE_TASKS = 100;
const WAIT_MS_MAX = 120 * 60_000;
const SILENCE_MS_MAX = 20_000;
/** Time for which a submission waits for its proof, as in `client.prove`. */
const OUTCOME_WAIT_MS = 5_000;
/** The HTTP statuses with which a gateway says that it has no room for a task. */
const REFUSALS = [429, 503];
/** The errors after which it is unknown whether a request took effect. */
const UNANSWERED: readonly ErrorCode[] = ['cancelled', 'request_timeout', 'gateway_unavailable'];

/** Maps the values with a few calls at a time. After an error, it starts no more calls and waits for the running ones. */
export async function mapConcurrently<Value, Result>(
  values: readonly Value[],
  call: (value: Value) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const errors: unknown[] = [];
  const entries = values.entries();
  const takeTurns = async (): Promise<void> => {
    for (const [i, value] of entries) {
      if (errors.length > 0) return;
      results[i] = await call(value);
    }
  };
  await Promise.all(Array.from({ length: REQUESTS_MAX }, () => takeTurns().catch((error) => errors.push(error))));
  if (errors.length > 0) throw errors[0];
  return results;
}

const notProved = ({ task_id, status, error }: TaskOrBatch | BatchResult) =>
  failure(`task ${task_id} was not proved: ${error ?? status}`);

/** Disposal cancels the unfinished tasks. */
export class Backlogs implements AsyncDisposable {
  readonly #client: Client;
  readonly #verifier: Prover;
  readonly #signal: AbortSignal;
  readonly #creationSignal: AbortSignal;
  readonly #unfinished = new Set<string>();
  /** Each function repeats a submission that got no response, which tells the ID of its task. */
  readonly #unanswered: ((call: CallOptions) => Promise<SubmittedTask>)[] = [];
  /** The proofs of `arrive` that are not yet verified. */
  readonly #arrived: CompletedTask[] = [];
  /** The ID of the worker of each verified proof of `arrive`. */
  readonly arrivalWorkerIds: string[] = [];
  #verified = 0;

  constructor(client: Client, verifier: Prover, signal: AbortSignal) {
    this.#client = client;
    this.#verifier = verifier;
    this.#signal = signal;
    this.#creationSignal = creationSignal(signal);
  }

  get verified(): number {
    return this.#verified;
  }

  /** Proves one task, and returns it with the time from its submission to its proof. */
  async single(
    workload: Workload,
    onUpdate?: (task: TaskOrBatch) => void,
  ): Promise<{ task: TaskOrBatch; elapsedMs: number }> {
    const startMs = performance.now();
    const id = await this.#submit((signal) => workload.nextTask()(this.#client, { signal }));
    const task = await this.#wait(id, onUpdate);
    const elapsedMs = performance.now() - startMs;
    await this.#verify(task);
    return { task, elapsedMs };
  }

  /**
   * Proves one task as a separate user would, and stops waiting when `signal` aborts. The task has a client of its own,
   * because a shared one would queue its requests and slow down after a refusal. Call `settle` after the last such task.
   */
  async arrive(workload: Workload, signal: AbortSignal): Promise<Ending> {
    const user = this.#client.fork();
    const submit = workload.nextTask();
    const idempotencyKey = randomUUID();
    let submitted: SubmittedTask;
    try {
      const options = { idempotencyKey, signal: this.#creationSignal, retriesMax: 0, waitMs: OUTCOME_WAIT_MS };
      submitted = await submit(user, options);
    } catch (thrown) {
      const { code, row } = ZkraftError.from(thrown);
      if (!UNANSWERED.includes(code)) return { kind: REFUSALS.includes(row.http) ? 'refused' : 'failed', code };
      this.#unanswered.push((call) => submit(this.#client, { idempotencyKey, ...call }));
      return { kind: 'failed', code };
    }
    const { task_id: id, created, finished } = submitted;
    if (!created) throw failure(`the gateway answered a submission with the earlier task ${id}, and did not prove it`);
    this.#unfinished.add(id);
    let task: Task;
    try {
      task = (finished as Task | undefined) ?? (await user.waitForTask(id, { signal, timeoutMs: WAIT_MS_MAX }));
    } catch (thrown) {
      return signal.aborted ? { kind: 'unfinished' } : { kind: 'failed', code: ZkraftError.from(thrown).code };
    }
    this.#unfinished.delete(id);
    if (task.status !== 'completed') return { kind: 'failed', code: task.code ?? task.status };
    this.#arrived.push(task);
    return { kind: 'proved', timings: task.timings_ms };
  }

  /** Empties the queue for the next run, and verifies the proofs of `arrive`. That would have disturbed their run. */
  async settle(): Promise<void> {
    await this.#cancel();
    this.#signal.throwIfAborted();
    const tasks = this.#arrived.splice(0);
    for (const version of new Set(tasks.map((task) => task.circuit_version))) {
      const same = tasks.filter((task) => task.circuit_version === version);
      await this.#verify(same[0] as CompletedTask, same);
    }
    for (const { worker_id } of tasks) if (worker_id !== undefined) this.arrivalWorkerIds.push(worker_id);
  }

  /** Proves a backlog. Returns its pace, and the ID of the worker of each proof. */
  async prove({ batchMax, submitBatch }: Workload, size: number): Promise<Pace & { workerIds: string[] }> {
    const sizes = Array.from({ length: Math.ceil(size / batchMax) }, (_, i) => Math.min(batchMax, size - i * batchMax));
    const ids = await mapConcurrently(sizes, (tasks) => this.#submit((signal) => submitBatch(tasks, signal)));
    const batches = await mapConcurrently(ids, (id) => this.#wait(id));
    // Verification begins only now, because it would take CPU time from a local worker.
    await mapConcurrently(batches, (batch) => this.#verify(batch));
    const tasks = (await mapConcurrently(ids, (id) => this.#itemsOf(id))).flat();
    return { ...paceOf(tasks), workerIds: tasks.flatMap(({ worker_id }) => worker_id ?? []) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#cancel();
  }

  /** Cancels the unfinished tasks. Thousands can take long, so it gives up only if the gateway stops responding. */
  async #cancel(): Promise<void> {
    const scope = new AbortScope(undefined);
    const call = { signal: scope.signal };
    const timer = setTimeout(() => scope.abort(), SILENCE_MS_MAX);
    const tryEach = <Value>(values: Iterable<Value>, request: (value: Value) => Promise<unknown>) =>
      mapConcurrently([...values].reverse(), async (value) => {
        const isAnswered = await request(value).then(
          () => true,
          (thrown: unknown) => !UNANSWERED.includes(ZkraftError.from(thrown).code),
        );
        if (isAnswered) timer.refresh();
      });
    await tryEach(this.#unanswered.splice(0), async (repeat) => this.#unfinished.add((await repeat(call)).task_id));
    await tryEach(this.#unfinished, (id) => this.#client.cancelTask(id, call));
    // A tree cannot be deleted until its tasks have ended.
    await tryEach(this.#unfinished, async (id) => {
      await this.#client.waitForTask(id, call);
      this.#unfinished.delete(id);
    });
    clearTimeout(timer);
    const left = this.#unfinished.size;
    this.#unfinished.clear();
    if (left === 0) return;
    const remedy = 'cancel the tasks with the metadata source=bench';
    throw new CleanUpError('bench_failed', `the benchmark could not cancel ${plural(left, 'task')}`, { remedy });
  }

  async #submit(submit: (signal: AbortSignal) => Promise<SubmittedTask>): Promise<string> {
    this.#signal.throwIfAborted();
    const { task_id: id } = await submit(this.#creationSignal);
    this.#unfinished.add(id);
    return id;
  }

  async #wait(id: string, onUpdate?: (task: TaskOrBatch) => void): Promise<TaskOrBatch> {
    const options = { signal: this.#signal, timeoutMs: WAIT_MS_MAX, ...(onUpdate && { onUpdate }) };
    const task = await this.#client.waitForTask<TaskOrBatch>(id, options);
    this.#unfinished.delete(id);
    if (task.status !== 'completed') throw notProved(task);
    return task;
  }

  /** Verifies the items of a batch, or else `singles`, which have the circuit version of `task`. */
  async #verify(task: TaskOrBatch, singles = [task as Task]): Promise<void> {
    const call = { signal: this.#signal };
    const key = await this.#client.verificationKey(task.circuit_id, task.circuit_version, call);
    const claims = [];
    for await (const item of task.size === undefined ? singles : this.#client.batchResults(task.task_id, call)) {
      if (item.status !== 'completed') throw notProved(item);
      claims.push({ proof: item.proof, publicSignals: item.public_signals });
    }
    const [invalid] = await this.#verifier.verifyBatch(key, claims, call);
    if (invalid !== undefined) throw failure(`task ${(singles[invalid.index] ?? task).task_id} has an invalid proof`);
    this.#verified += claims.length;
  }

  async #itemsOf(batch_id: string): Promise<TaskTimes[]> {
    const items: TaskTimes[] = [];
    let cursor: string | undefined;
    do {
      const query = { batch_id, limit: PAGE_TASKS, ...(cursor && { cursor }) };
      const page = await this.#client.tasks({ ...query, signal: this.#signal });
      items.push(...page.tasks);
      cursor = page.next_cursor;
    } while (cursor);
    return items;
  }
}
