/** Proves backlogs and single tasks as an ordinary client, and verifies every proof. */
import type { BatchResult, Client, TaskOrBatch } from '../../src/client/index.ts';
import type { Prover } from '../../src/prover/types.ts';
import { failure } from '../harness/benchmark.ts';
import { type Pace, paceOf, type TaskTimes } from './steady-rate.ts';
import { creationSignal, type Workload } from './workloads.ts';

/** Requests that are in progress at once, as in a job. */
const REQUESTS_MAX = 3;
const PAGE_TASKS = 100;
const WAIT_MS_MAX = 120 * 60_000;
const CANCEL_MS_MAX = 20_000;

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

  /** Proves one task, and returns the time from its submission to its proof. */
  async single(workload: Workload, onUpdate?: (task: TaskOrBatch) => void): Promise<number> {
    const startMs = performance.now();
    const task = await this.#wait(await this.#submit(workload.submitTask), onUpdate);
    const elapsedMs = performance.now() - startMs;
    await this.#verify(task);
    return elapsedMs;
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
    const signal = AbortSignal.timeout(CANCEL_MS_MAX);
    const ids = [...this.#unfinished].reverse();
    await mapConcurrently(ids, (id) => this.#client.cancelTask(id, { signal }).catch(() => {}));
    // A tree cannot be deleted until its tasks have ended.
    await mapConcurrently(ids, (id) => this.#client.waitForTask(id, { signal }).catch(() => {}));
  }

  async #submit(submit: Workload['submitTask']): Promise<string> {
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

  async #verify(task: TaskOrBatch): Promise<void> {
    const call = { signal: this.#signal };
    const key = await this.#client.verificationKey(task.circuit_id, task.circuit_version, call);
    const claims = [];
    for await (const item of task.size === undefined ? [task] : this.#client.batchResults(task.task_id, call)) {
      if (item.status !== 'completed') throw notProved(item);
      claims.push({ proof: item.proof, publicSignals: item.public_signals });
    }
    const invalid = await this.#verifier.verifyBatch(key, claims, call);
    if (invalid.length > 0) throw failure(`task ${task.task_id} has an invalid proof`);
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
