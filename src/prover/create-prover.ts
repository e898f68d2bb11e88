/**
 * Creates a prover. Its threads take longest to start, so they start first, and the rest of the code loads meanwhile.
 */
import { isDeepStrictEqual } from 'node:util';
import { ZkraftError } from '../common/core/index.ts';
import { availableMemoryBytes } from '../common/node/index.ts';
import type { ProverSettings, ProvingThreads } from './backends/backend.ts';
import { type BackendChoice, loadBackend } from './backends/registry.ts';
import type { ThreadCalls } from './backends/thread-calls.ts';
import { hasRelaxedSimd } from './kernels/core.ts';
import { isNativeKernel, selectKernels, selectProvingKernels } from './node/index.ts';
import type { ProvingThreadData } from './proving-thread.ts';
import { InlineExecutor } from './threads/executor.ts';
import { allowedThreads, checkThreads } from './threads/thread-count.ts';
import { type PoolOptions, ThreadPool } from './threads/thread-pool.ts';
import { DEFAULT_CIRCUITS_MAX, type Prover, type ProveStage } from './types.ts';

/** Number of threads that start with the prover. A first proof computes its witness and loads its key at once. */
const THREADS_MIN = 2;
/** Default of `ProverSettings.queueMax`. */
const QUEUE_MAX = 1024;

export interface ProverConfig extends ProverSettings {
  /**
   * Default: `auto`, which means `wasm`. The prover never substitutes another backend for one that cannot start.
   * `webgpu` is experimental.
   */
  readonly backend?: BackendChoice;
}

/**
 * Creates a prover and starts its threads. Rejects with `backend_unavailable` or `config_invalid`. Close the prover to
 * free its memory; idle threads do not prevent the process from exiting.
 *
 * @example
 * const circuit = await circuitFromFiles({ zkey: 'circuit.zkey', wasm: 'circuit.wasm' });
 * const prover = await createProver();
 * const { proof, publicSignals } = await prover.prove(circuit, { a: 6n });
 * console.log(await prover.verify(circuit.verificationKey, proof, publicSignals)); // true
 * await prover.close();
 */
export function createProver(config: ProverConfig = {}): Promise<Prover> {
  return createProverOn(startThreads, config);
}

/** Like `createProver`, on the threads that `start` returns, which a simulation can replace. */
export async function createProverOn(start: typeof startThreads, config: ProverConfig): Promise<Prover> {
  const { threads: count = allowedThreads(), queueMax = QUEUE_MAX, circuitsMax = DEFAULT_CIRCUITS_MAX } = config;
  checkThreads(count);
  const { tableBytesMax = 0, memoryBytesMax = defaultMemoryBytes(), gpuMemoryBytesMax = 0 } = config;
  for (const [field, value] of Object.entries({ queueMax, tableBytesMax, memoryBytesMax, gpuMemoryBytesMax })) {
    if (!Number.isInteger(value) || value < 0) {
      throw new ZkraftError('config_invalid', `${field} is ${value}; it must be a non-negative integer`, { field });
    }
  }
  if (!Number.isInteger(circuitsMax) || circuitsMax < 1) {
    throw new ZkraftError('config_invalid', `circuitsMax is ${circuitsMax}; it must be a positive integer`, {
      field: 'circuitsMax',
    });
  }
  const { hasSpareThread = false, backend: choice = 'auto', rewriteCalculators } = config;
  const settings = { ...config, circuitsMax, queueMax };
  const select = async () => {
    const { module } = await loadBackend(choice);
    if (module.usesKernels === false) return undefined;
    return await (module.provesWithKernels ? selectProvingKernels : selectKernels)(config.kernel);
  };
  const [threads, { name, module }, { PooledProver }, { Scheduler }] = await Promise.all([
    start(count, queueMax, async () => ({ kernels: await select(), rewriteCalculators }), hasSpareThread),
    loadBackend(choice),
    import('./prover.ts'),
    import('./backends/scheduler.ts'),
  ]);
  const scheduler = new Scheduler(threads, { queueMax, memoryBytesMax, hasSpareThread });
  try {
    if (isNativeKernel(config.kernel) && !module.provesWithKernels)
      config.onWarning?.(`the kernel is ${config.kernel}, which the ${name} backend does not use`);
    const kernels = await select();
    const context = { settings, threads, kernels, scheduler };
    const tier = module.provesWithKernels ? kernels?.tier : undefined;
    const backend = await module.create(context);
    return new PooledProver(name, backend, { tier, ...context });
  } catch (error) {
    await threads.close();
    throw error;
  }
}

/** Returns the default of `ProverSettings.memoryBytesMax`. */
function defaultMemoryBytes(): number {
  const bytes = availableMemoryBytes();
  return Math.max(Math.min(bytes, 2 ** 32), Math.floor(0.75 * bytes));
}

type PoolSize = Pick<PoolOptions, 'threads' | 'queueMax' | 'hasSpareThread'>;

function createPool(size: PoolSize): ThreadPool<ThreadCalls, ProveStage> {
  // The bundle's entry point serves the handlers of `createProvingCalls` in src/prover/proving-thread.ts.
  const file = new URL('../../bundles/proving-thread.cjs', import.meta.url);
  return new ThreadPool({ file, threadsMin: THREADS_MIN, ...size });
}

let early: { readonly options: PoolSize; readonly pool: ReturnType<typeof createPool> } | undefined;

/** Starts the threads of a prover with default settings, for a caller that does not know its settings yet. */
export function startThreadsEarly(): void {
  const options = { threads: allowedThreads(), queueMax: QUEUE_MAX, hasSpareThread: false };
  try {
    early ??= { options, pool: createPool(options) };
  } catch {
    // `createProver` tries again, and reports the failure.
  }
}

/** Creates a pool of up to `threads` proving threads. With 0, calls run on the calling thread. */
export async function startThreads(
  threads: number,
  queueMax: number,
  getData: () => Promise<ProvingThreadData>,
  hasSpareThread = false,
): Promise<ProvingThreads<ThreadCalls>> {
  if (threads === 0) {
    const { createProvingCalls } = await import('./proving-thread.ts');
    const shared = new Map<number, unknown>();
    return new InlineExecutor({ handlers: await createProvingCalls(await getData(), shared), shared, queueMax });
  }
  const wanted = { threads, queueMax, hasSpareThread };
  const taken = early;
  early = undefined;
  const fits = taken !== undefined && isDeepStrictEqual(taken.options, wanted);
  if (!fits) void taken?.pool.close();
  const pool = fits ? taken.pool : createPool(wanted);
  try {
    // On Node 20, selecting the kernels sets a V8 flag. V8 then ignores the cached code of Node's own modules, and a
    // thread takes twice as long to start.
    if (!hasRelaxedSimd()) await pool.waitForThreads();
    pool.setData(await getData());
    return pool;
  } catch (error) {
    await pool.close();
    throw error;
  }
}
