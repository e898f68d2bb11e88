/** The worker: receives tasks from the coordinator, proves them and reports the results. See README.md. */
export {
  limitWarnings,
  offeredMemoryBytes,
  readBudget,
  requireAddressSpace,
  requireMemory,
  THREAD_FILES,
} from './budget.ts';
export { type Clock, systemClock } from './clock.ts';
export { readCpuUse } from './health/cpu-use.ts';
export { createStartingHttp } from './health/http.ts';
export { WORKER_METRICS } from './health/metrics.ts';
export { JoinedIdentity } from './link/joined-identity.ts';
export { checkOptions, checkPlaintext, type WorkerAccess, type WorkerOptions } from './options.ts';
export { StartSteps } from './start-steps.ts';
export { runTestProof } from './tasks/test-proof.ts';
export { startWorker, type Worker } from './worker.ts';
