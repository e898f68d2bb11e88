/** Checks the files of a circuit in a thread of its own. */
import { ZkraftError } from '../../common/core/index.ts';
import { ThreadPool } from '../threads/thread-pool.ts';
import type { CheckedFiles, CircuitFiles, runFileCheck } from './check.ts';

/** Timeout for checking one circuit, which can take minutes for a large key if all points are checked. */
const CHECK_TIMEOUT_MS = 1_800_000;

/** Runs `runFileCheck`. Also rejects with `cancelled`, `prover_timeout` or `prover_crashed`. */
export async function checkCircuitFiles(files: CircuitFiles, signal?: AbortSignal): Promise<CheckedFiles> {
  // The bundle's entry point is src/prover/proving-thread.ts.
  const file = new URL('../../../bundles/proving-thread.cjs', import.meta.url);
  const pool = new ThreadPool<{ 'check-files': typeof runFileCheck }>({ file, threads: 1, queueMax: 0 });
  try {
    return await pool.run({ kind: 'check-files', ...files }, { signal, timeoutMs: CHECK_TIMEOUT_MS });
  } catch (error) {
    throw signal?.aborted ? new ZkraftError('cancelled', 'the check of the circuit files was cancelled') : error;
  } finally {
    await pool.close();
  }
}
