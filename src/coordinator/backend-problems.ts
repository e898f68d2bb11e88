/** What workers report about their backends. The leader keeps it in memory, and each heartbeat repeats it. */
import { LRUCache } from 'lru-cache';
import { BACKEND_ADVICE, type BackendProblem } from '../common/index.ts';
import type { Worker } from './state/index.ts';

const WORKERS_MAX = 1_000;
/** Time for which the failed test of a worker is listed after its last heartbeat. */
const FAILED_TEST_MS = 600_000;

type Reporter = Pick<Worker, 'id' | 'identity' | 'invitation' | 'host'>;

export class BackendProblems {
  readonly #reports = new LRUCache<string, Reporter & { problem: BackendProblem; atMs: number }>({ max: WORKERS_MAX });
  readonly #now: () => number;

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Records the `backend_problem` of a heartbeat. An unknown value counts as none. */
  record({ id, identity, invitation, host }: Reporter, problem = ''): void {
    if (!Object.hasOwn(BACKEND_ADVICE, problem)) this.#reports.delete(id);
    else
      this.#reports.set(id, { id, identity, invitation, host, problem: problem as BackendProblem, atMs: this.#now() });
  }

  /** Forgets the failed test of the one worker that `worker` replaces. A restarted worker can have another ID. */
  registered(worker: Reporter): void {
    const replaced =
      this.#reports.peek(worker.id) ??
      this.#reports.find(
        ({ id, identity, invitation, host }) =>
          this.of(id) === 'test_failed' &&
          (identity === worker.identity || (invitation === worker.invitation && host === worker.host)),
      );
    if (replaced?.problem === 'test_failed') this.#reports.delete(replaced.id);
  }

  /** Only a failed test outlasts a worker's session. */
  removed(workerId: string): void {
    if (this.of(workerId) !== 'test_failed') this.#reports.delete(workerId);
  }

  of(workerId: string): BackendProblem | undefined {
    const report = this.#reports.peek(workerId);
    return report && this.#now() - report.atMs < FAILED_TEST_MS ? report.problem : undefined;
  }

  list(): { worker_id: string; problem: BackendProblem }[] {
    return [...this.#reports.keys()].sort().flatMap((id) => {
      const problem = this.of(id);
      return problem ? { worker_id: id, problem } : [];
    });
  }
}
