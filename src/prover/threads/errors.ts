/** The errors of a call that does not run to its end. */
import { ZkraftError } from '../../common/core/index.ts';

export const abortedError = (): ZkraftError => new ZkraftError('prover_aborted', 'proving was cancelled');
export const closedError = (): ZkraftError => new ZkraftError('shutting_down', 'the prover was closed');
export const timeoutError = (timeoutMs: number): ZkraftError =>
  new ZkraftError('prover_timeout', `proving took longer than ${timeoutMs} ms`);
export const queueFullError = (waiting: number): ZkraftError =>
  new ZkraftError('overloaded', `the prover queue is full (${waiting} calls waiting)`, { remedy: 'retry later' });

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw abortedError();
}
