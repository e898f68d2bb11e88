/** Entry point of the validation child process. Handles one request; the parent then kills the process. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { Worker } from 'node:worker_threads';
import { ZkraftError } from '../../common/index.ts';
import { runValidation } from './checks.ts';
import type { ValidationMessage, ValidationRequest } from './types.ts';
import type { WatchdogData } from './watchdog-thread.ts';

const send = (message: ValidationMessage): void => void process.send?.(message);

process.on('disconnect', () => process.exit(1));
process.once('message', async (request: ValidationRequest) => {
  try {
    const workerData: WatchdogData = { memoryBytesMax: request.memoryBytesMax, parentId: process.ppid };
    // On Linux, exclude all memory from core dumps, because `ulimit -c` does not limit a dump piped to a program.
    // Also make the out-of-memory killer choose this process before its parent.
    await Promise.allSettled([
      writeFile('/proc/self/coredump_filter', '0'),
      writeFile('/proc/self/oom_score_adj', '1000'),
    ]);
    await once(new Worker(new URL('./watchdog-thread.js', import.meta.url), { workerData }), 'message');
    const result = await runValidation(request, (stage, fraction) => send({ kind: 'progress', stage, fraction }));
    send({ kind: 'done', result });
  } catch (thrown) {
    send({ kind: 'failed', error: ZkraftError.from(thrown).toJSON() });
  }
});
