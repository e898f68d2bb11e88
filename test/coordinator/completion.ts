/** Builds the command that completes one task. */
import type { CommandBody, LeaseRef } from '../../src/coordinator/state/index.ts';

export function completionOf(lease: LeaseRef, proof = 'cA==', publicSignals = 'cw=='): CommandBody {
  const { taskId, attempt, workerId, epoch } = lease;
  const results = [{ taskId, attempt, proof, publicSignals, provingMs: 30_000 }];
  return { kind: 'task_completed', workerId, epoch, results };
}
