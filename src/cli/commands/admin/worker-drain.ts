/** Drains a worker and waits until it has no task, for `zkraft admin workers drain --wait`. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { WorkerDetails } from '../../../client/index.ts';
import { AbortScope, type ErrorCode, plural, ZkraftError } from '../../../common/index.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';

const POLL_MS = 1_000;
const ELECTION_ERRORS: readonly ErrorCode[] = ['no_leader', 'outcome_unknown'];

/**
 * Resolves when the leader shows the worker as drained and without a lease. The state machine rejects every later
 * assignment, so the worker is then safe to stop. Resolves with null if the leader forgets the worker during the wait.
 * Rejects with `worker_released`, `request_timeout`, `cancelled` or the error of a request.
 */
export async function drainAndWait(
  id: string,
  { timeoutMs, pollMs = POLL_MS }: { readonly timeoutMs: number; readonly pollMs?: number },
  { client, terminal, signal }: Pick<GatewayContext, 'client' | 'terminal' | 'signal'>,
): Promise<WorkerDetails | null> {
  const deadline = new AbortScope(signal, timeoutMs);
  const call = { signal: deadline.signal };
  const progress = terminal.progress('Draining');
  let worker: WorkerDetails | undefined;
  let outage: ZkraftError | undefined;
  let tasksMax = 0;
  try {
    while (!deadline.signal.aborted) {
      try {
        // The first read also keeps a wrong or abbreviated ID, and the attempts without a leader, out of the audit log.
        const found = await client.getWorker(id, call);
        worker = worker ? found : await client.drainWorker(id, call);
        outage = undefined;
      } catch (thrown) {
        if (deadline.signal.aborted) break;
        const error = ZkraftError.from(thrown);
        if (worker && error.code === 'worker_not_found') return null;
        // Before the first response, an unreachable gateway probably means a wrong URL.
        const isTemporary = ELECTION_ERRORS.includes(error.code) || (worker !== undefined && error.retryable);
        if (!isTemporary) throw error;
        if (outage === undefined) terminal.note(`Still waiting, after this error: ${error.message}`);
        outage = error;
      }
      if (worker) {
        // The cluster deletes an ephemeral worker's `drained` flag with its identity after the worker has ended.
        // Such a worker has no tasks left, and nobody has released it.
        if (!worker.drained && worker.ended_at !== null) return null;
        if (!worker.drained) throw new ZkraftError('worker_released', `worker ${id} was released during the wait`);
        const tasks = worker.leases.length;
        if (tasks === 0) return worker;
        if (tasksMax === 0) terminal.note(`Worker ${id} is drained. Waiting for ${plural(tasks, 'task')}.`);
        tasksMax = Math.max(tasksMax, tasks);
        progress.count(tasksMax - tasks, tasksMax, 'tasks');
      }
      await sleep(pollMs, undefined, call).catch(() => {});
    }
    const state = worker ? `stays drained, and last had ${plural(worker.leases.length, 'task')}` : 'may not be drained';
    throw new ZkraftError(
      deadline.isTimedOut ? 'request_timeout' : 'cancelled',
      `stopped waiting: worker ${id} ${state}`,
      {
        cause: outage,
        remedy: 'run the command again to go on waiting',
      },
    );
  } finally {
    progress.stop();
    deadline.release();
  }
}
