/**
 * Kills the validation process if the memory limit is exceeded or the parent exits. The check needs its own thread,
 * because validation blocks the main thread. An address-space limit cannot replace the check, because Node reserves
 * about 10 GiB for each WebAssembly memory.
 */
import { parentPort, workerData } from 'node:worker_threads';

export interface WatchdogData {
  readonly memoryBytesMax: number;
  readonly parentId: number;
}

const INTERVAL_MS = 50;
const { memoryBytesMax, parentId } = workerData as WatchdogData;

function check(): void {
  if (process.memoryUsage.rss() > memoryBytesMax || process.ppid !== parentId) process.kill(process.pid, 'SIGKILL');
}

check();
setInterval(check, INTERVAL_MS);
parentPort?.postMessage('started');
