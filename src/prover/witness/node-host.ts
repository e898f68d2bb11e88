/** What a witness calculator gets from Node.js: a time limit, and garbage collection on demand. */
import { setFlagsFromString } from 'node:v8';
import { type Context, createContext, runInNewContext, Script } from 'node:vm';
import { formatMs, systemCodeOf, timerMs, ZkraftError } from '../../common/core/index.ts';
import { threadCpuMs } from '../../common/node/index.ts';

/**
 * A calculator is not blamed for a timeout if its CPU time, plus a margin for the scheduler, is below this share. The
 * default time limit is at least 50 times the calculator's cost, so this share is enough for a normal run.
 */
const STARVED = { share: 0.05, marginMs: 50 };

/** Throws `backend_unavailable` if this runtime cannot run or interrupt WebAssembly. */
export function requireDeadlines(): void {
  if (typeof WebAssembly === 'undefined') {
    const remedy = 'remove --jitless and --no-expose-wasm from NODE_OPTIONS and the command line';
    throw new ZkraftError('backend_unavailable', 'WebAssembly is turned off in this process', { remedy });
  }
  if (process.versions.bun === undefined) return;
  const message = 'Bun cannot stop a witness calculator at its time limit';
  const remedy = 'run workers, and proofs with witnessLimits, on Node';
  throw new ZkraftError('backend_unavailable', message, { field: 'witnessLimits', remedy });
}

let caller: { readonly script: Script; readonly context: Context } | undefined;

/**
 * Calls a synchronous function, and throws `witness_timeout` if it has not returned after `timeoutMs`. The timeout of
 * `node:vm` interrupts WebAssembly with an exception that the module cannot catch, and leaves the thread usable.
 * Throws `prover_timeout` instead if the host gave the thread almost no CPU time.
 */
export function withDeadline<T>(timeoutMs: number, run: () => T): T {
  requireDeadlines();
  caller ??= { script: new Script('run()'), context: createContext() };
  const { script, context } = caller;
  context.run = run;
  const startCpuMs = threadCpuMs();
  try {
    return script.runInContext(context, { timeout: Math.max(1, Math.ceil(timerMs(timeoutMs))), displayErrors: false });
  } catch (error) {
    if (systemCodeOf(error) !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw error;
    const message = `the witness calculator did not finish within ${formatMs(timeoutMs)}`;
    const cpuMs = threadCpuMs() - startCpuMs;
    const wasStarved = cpuMs > 0 && cpuMs + STARVED.marginMs < STARVED.share * timeoutMs;
    if (wasStarved) {
      throw new ZkraftError(
        'prover_timeout',
        `${message}, of which the host let it run for ${formatMs(Math.ceil(cpuMs))}`,
        {
          remedy: 'give the process more CPU time, or use fewer threads',
        },
      );
    }
    const remedy = 'check the circuit for an endless loop, or raise its timeout';
    throw new ZkraftError('witness_timeout', message, { field: 'wasm', remedy });
  } finally {
    context.run = undefined;
  }
}

let collect: (() => void) | undefined;

/** Frees this thread's unreachable WebAssembly memories and modules, which have no method to release them. */
export function collectGarbage(): void {
  if (collect === undefined) {
    setFlagsFromString('--expose-gc');
    collect = runInNewContext('gc') as () => void;
  }
  collect();
  // V8 frees buffers in the background. A second collection waits until the first has freed them.
  collect();
}
