/**
 * The soak test's load generator. It inserts up to `WAVE_TASKS` tasks whenever fewer than `PENDING_MIN` are unfinished.
 *
 * The waiting time of an ordinary task mostly reflects the queue length. Every fiftieth task therefore has top
 * priority, and the time from the start of its insert to its assignment is recorded as the scheduling latency.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { TaskStore } from '../../src/store/index.ts';
import { nthTask, type Statements } from './statements.ts';

const PENDING_MIN = 400;
const WAVE_TASKS = 400;
const INSERT_CONCURRENCY = 8;
const URGENT_INTERVAL = 50;
const URGENT = 9;
const USUAL = 5;
/** Time without a completion after which the run is considered stuck. */
const STALL_MS = 60_000;
const POLL_MS = 5;

export interface LoadOptions {
  readonly store: Pick<TaskStore, 'insert'>;
  readonly statements: Statements;
  readonly tasks: number;
}

export class Load {
  readonly #options: LoadOptions;
  readonly #startedMs = new Map<string, number>();
  /** Assignment times of tasks that were assigned before their insert returned. */
  readonly #early = new Map<string, number>();
  #latenciesMs: number[] = [];
  #inserted = 0;
  #completed = 0;
  #failure: Error | undefined;
  #lastMs = performance.now();

  constructor(options: LoadOptions) {
    this.#options = options;
  }

  get completed(): number {
    return this.#completed;
  }

  assigned(taskId: string): void {
    const nowMs = performance.now();
    const startedMs = this.#startedMs.get(taskId);
    if (startedMs === undefined) this.#early.set(taskId, nowMs);
    else if (startedMs > 0) this.#latenciesMs.push(nowMs - startedMs);
    this.#startedMs.delete(taskId);
  }

  done(): void {
    this.#completed += 1;
    this.#lastMs = performance.now();
  }

  fail(error: Error): void {
    this.#failure ??= error;
  }

  /** Returns the scheduling latencies, in milliseconds, of the top-priority tasks assigned since the previous call. */
  takeLatencies(): number[] {
    const taken = this.#latenciesMs;
    this.#latenciesMs = [];
    return taken;
  }

  /** Inserts all tasks, and rejects if the run fails. Call this method concurrently with `waitForCompleted`. */
  async feed(): Promise<void> {
    const { tasks } = this.#options;
    while (this.#inserted < tasks) {
      if (this.#failure !== undefined) throw this.#failure;
      if (this.#inserted - this.#completed >= PENDING_MIN) {
        await sleep(POLL_MS);
        continue;
      }
      const first = this.#inserted;
      const last = Math.min(tasks, first + WAVE_TASKS);
      let next = first;
      const lane = async (): Promise<void> => {
        while (next < last) {
          const n = next;
          next += 1;
          await this.#insert(n);
        }
      };
      await Promise.all(Array.from({ length: INSERT_CONCURRENCY }, lane));
    }
  }

  /** Resolves once `count` tasks are completed. Rejects if the run fails or stalls. */
  async waitForCompleted(count: number): Promise<void> {
    while (this.#completed < count) {
      if (this.#failure !== undefined) throw this.#failure;
      if (performance.now() - this.#lastMs > STALL_MS) {
        throw new Error(`no task completed for ${STALL_MS} ms; ${this.#completed} completed so far`);
      }
      await sleep(POLL_MS);
    }
  }

  async #insert(n: number): Promise<void> {
    const { store, statements } = this.#options;
    const isUrgent = n % URGENT_INTERVAL === 0;
    const startedMs = performance.now();
    const { task, created } = await store.insert(nthTask(statements, n, isUrgent ? URGENT : USUAL));
    if (!created) throw new Error(`task ${n} was deduplicated, but soak tasks must be distinct`);
    this.#inserted += 1;
    const earlyMs = this.#early.get(task.id);
    this.#early.delete(task.id);
    if (earlyMs === undefined) this.#startedMs.set(task.id, isUrgent ? startedMs : 0);
    else if (isUrgent) this.#latenciesMs.push(earlyMs - startedMs);
  }
}
