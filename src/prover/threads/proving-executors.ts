/** Creates executors that run proving tasks in worker threads or on the calling thread. */
import { ZkraftError } from '../../common/index.ts';
import { WasmThread, type WasmThreadData } from '../backends/wasm/index.ts';
import { builtInWitnesses } from '../circuits/witnesses.ts';
import type { TaskExecutor } from './executor.ts';
import { InlineExecutor } from './executor.ts';
import type { ProvingThreadData } from '../proving-thread.ts';
import { TaskHandler } from '../backends/thread-calls.ts';
import type { ProvingTask } from './tasks.ts';
import { ThreadPool } from './thread-pool.ts';

export interface ThreadsOptions {
  readonly threads: number;
  readonly queueMax: number;
  /** Kernels and shared memory for the `wasm` backend, passed to each thread. */
  readonly wasm: WasmThreadData | undefined;
}

export function createThreads({ threads, queueMax, wasm }: ThreadsOptions): TaskExecutor<ProvingTask> {
  const workerData: ProvingThreadData = wasm ? { wasm } : {};
  const file = new URL('../../../bundles/proving-thread.cjs', import.meta.url);
  return new ThreadPool<ProvingTask>({ file, threads, queueMax, workerData });
}

export async function createInlineExecutor(
  queueMax: number,
  wasm: WasmThreadData | undefined,
): Promise<TaskExecutor<ProvingTask>> {
  const handler = new TaskHandler(wasm && (await WasmThread.create(wasm)), builtInWitnesses(wasm?.kernel));
  return new InlineExecutor<ProvingTask>({
    queueMax,
    handle: async (task, onEvent) => {
      try {
        return { ok: await handler.handle(task, (stage) => onEvent({ stage })) };
      } catch (error) {
        return { error: ZkraftError.from(error).toJSON() };
      }
    },
  });
}
