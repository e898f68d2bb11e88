/** The call that the validation child process runs. It puts the process under its limits before it opens any file. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { Worker } from 'node:worker_threads';
import { runValidation } from './checks.ts';
import type { ValidatedCircuit, ValidationRequest, ValidationStage } from './types.ts';
import type { WatchdogData } from './watchdog-thread.ts';

export async function validateUnderWatchdog(
  request: ValidationRequest,
  report: (progress: { readonly stage: ValidationStage; readonly fraction: number }) => void,
): Promise<ValidatedCircuit> {
  const workerData: WatchdogData = { memoryBytesMax: request.memoryBytesMax, parentId: process.ppid };
  // On Linux, exclude all memory from core dumps, because `ulimit -c` does not limit a dump piped to a program.
  // Also make the out-of-memory killer choose this process before its parent.
  await Promise.allSettled([
    writeFile('/proc/self/coredump_filter', '0'),
    writeFile('/proc/self/oom_score_adj', '1000'),
  ]);
  await once(new Worker(new URL('./watchdog-thread.js', import.meta.url), { workerData }), 'message');
  return await runValidation(request, (stage, fraction) => report({ stage, fraction }));
}
