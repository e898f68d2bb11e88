/** The workers that are kept free for waiting tasks. Each scheduling pass considers these tasks first, in order. */
import type { ReadyTask } from '../../store/index.ts';
import type { WorkerView } from './policy.ts';

/** Maximum number of reserved workers, in total and for one owner. */
const RESERVATIONS_MAX = 32;
export const OWNER_RESERVATIONS_MAX = 8;

export interface Reservation {
  readonly row: ReadyTask;
  readonly owner: string;
  readonly workerId: string;
}

export class Reservations {
  #byTask = new Map<string, Reservation>();
  #overdue = new Set<string>();

  get size(): number {
    return this.#byTask.size;
  }

  list(): Reservation[] {
    return [...this.#byTask.values()];
  }

  /** Returns those of `workers` that an owner may reserve. */
  allowed(owner: string, workers: readonly WorkerView[]): WorkerView[] {
    const own = this.list().filter((reservation) => reservation.owner === owner);
    if (this.size >= RESERVATIONS_MAX || own.length >= OWNER_RESERVATIONS_MAX) return [];
    return workers.filter(({ id }) => !this.#overdue.has(`${id} ${owner}`));
  }

  /**
   * Records the assignments that are overdue. Their owners may not reserve their workers, because an owner could
   * otherwise keep a worker idle by waiting for its own slow task.
   */
  setOverdue(assignments: readonly Omit<Reservation, 'row'>[]): void {
    this.#overdue = new Set(assignments.map(({ workerId, owner }) => `${workerId} ${owner}`));
  }

  add(row: ReadyTask, workerId: string): void {
    this.#byTask.set(row.id, { row, owner: row.owner, workerId });
  }

  /** Adds a reservation that precedes all others, whatever the limits. The next pass places the task or renews it. */
  addFirst(row: ReadyTask, workerId: string): void {
    this.delete(row.id);
    this.#byTask = new Map([[row.id, { row, owner: row.owner, workerId }], ...this.#byTask]);
  }

  has(taskId: string): boolean {
    return this.#byTask.has(taskId);
  }

  delete(taskId: string): void {
    this.#byTask.delete(taskId);
  }
}
