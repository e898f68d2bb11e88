/** The errors of a call that does not run to its end. */
import { formatMs, ZkraftError } from '../../common/core/index.ts';

export const abortedError = (): ZkraftError => new ZkraftError('prover_aborted', 'proving was cancelled');
export const closedError = (): ZkraftError => new ZkraftError('shutting_down', 'the prover was closed');
export const timeoutError = (timeoutMs: number): ZkraftError =>
  new ZkraftError('prover_timeout', `proving took longer than ${formatMs(timeoutMs)}`);
export const queueFullError = (waiting: number): ZkraftError =>
  new ZkraftError('overloaded', `the prover queue is full (${waiting} calls waiting)`, { remedy: 'retry later' });

/**
 * Returns the error for a given witness whose proof has failed its check. A zkey omits the C matrix of the constraints,
 * so the prover cannot determine whether the witness or the zkey is wrong.
 */
export const falseWitnessError = (cause: unknown): ZkraftError =>
  new ZkraftError('wtns_invalid', 'the witness does not give a valid proof with this zkey', {
    field: 'wtns',
    cause,
    remedy:
      'check that the witness satisfies the circuit from which the zkey was generated, and that neither file is corrupt',
  });

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw abortedError();
}
