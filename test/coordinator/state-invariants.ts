/** Invariants of the replicated state, which tests check after every applied entry. */
import { invariant } from '../../src/common/index.ts';
import { type CoordinatorState, isLive, isQuarantined, loadOf } from '../../src/coordinator/state/model.ts';

export function checkInvariants(state: CoordinatorState): void {
  let live = 0;
  /** Maps each lease epoch to the ID of the worker that holds it. */
  const epochs = new Map<number, string>();
  for (const [id, task] of state.tasks) {
    invariant(task.spec.id === id, `task ${id} is keyed by its ID`);
    invariant(
      task.attempt >= 1 ||
        task.phase === 'cancelled' ||
        ['preempted', 'shutting_down', 'deadline_exceeded'].includes(task.error?.code ?? ''),
      `task ${id} counts its attempts from 1`,
    );
    const completed = task.phase === 'completed';
    invariant(completed === (task.proof !== null), `task ${id} has a proof if and only if it is completed`);
    invariant(
      completed === (task.publicSignals !== null),
      `task ${id} has public signals if and only if it is completed`,
    );
    invariant(
      (task.phase === 'pending') === (task.notBeforeMs !== null),
      `task ${id} has a retry time if and only if it is pending`,
    );
    if (isLive(task)) {
      live += 1;
      invariant(task.workerId !== null && task.epoch !== null, `live task ${id} has a worker and an epoch`);
      invariant(state.workers.has(task.workerId), `the holder of task ${id} is registered`);
      invariant(!isQuarantined(state, task.workerId), `the holder of task ${id} is not quarantined`);
      invariant(
        state.leases.get(task.workerId)?.get(task.epoch)?.has(id) === true,
        `task ${id} is in its worker's lease index`,
      );
      const holder = epochs.get(task.epoch);
      invariant(holder === undefined || holder === task.workerId, `the epoch of task ${id} belongs to one worker`);
      invariant(task.epoch <= state.index, `the epoch of task ${id} is an applied index`);
      epochs.set(task.epoch, task.workerId);
    } else {
      invariant(state.outbox.has(id), `unleased task ${id} is in the outbox`);
      invariant(task.phase === 'pending' || task.completedAtMs !== null, `terminal task ${id} has a completion time`);
    }
  }
  let counted = 0;
  for (const [workerId, held] of state.leases) {
    for (const chunk of held.values()) counted += chunk.size;
    invariant(held.size > 0, `the lease index has no empty entry for worker ${workerId}`);
    invariant(state.workers.has(workerId), `worker ${workerId} is registered`);
  }
  invariant(counted === live, 'the lease index has exactly one entry per live lease');
  for (const worker of state.workers.values()) {
    invariant(worker.sessionId <= state.index, `the session ID of worker ${worker.id} is an applied index`);
    const load = loadOf(state, worker.id);
    const hasSpare = !worker.backends.includes('command') && state.joined.get(worker.id)?.limits?.slots === undefined;
    invariant(load <= worker.slots + Number(hasSpare), `the load of worker ${worker.id} does not exceed its slots`);
    const held = [...epochs.values()].filter((holder) => holder === worker.id).length;
    invariant(load === held, `the load of worker ${worker.id} equals the number of its distinct lease epochs`);
  }
  for (const id of state.ends.keys()) invariant(!state.workers.has(id), `ended worker ${id} is not registered`);
  let previous = 0;
  for (const [id, index] of state.outbox) {
    invariant(state.tasks.has(id), `outbox entry ${id} has a task`);
    invariant(index >= previous && index <= state.index, 'the outbox is in order');
    invariant(index > state.projectedIndex, 'the outbox contains only unprojected changes');
    previous = index;
  }
  let previousEvent = 0;
  for (const { taskId, index } of state.history) {
    invariant(index >= previousEvent && index <= state.index, 'the history is in log order');
    invariant(index > state.projectedIndex, 'the history contains only unprojected events');
    invariant(state.outbox.has(taskId), `task ${taskId} is in the outbox while it has history records`);
    previousEvent = index;
  }
}
