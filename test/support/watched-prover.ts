/**
 * A prover that runs on the test's thread, with hooks to observe, delay or corrupt each slice of a batch. A slice is a
 * group of batch items that a thread proves in one task.
 */

import { WasmHost } from '../../src/prover/backends/wasm/index.ts';
import { selectKernels } from '../../src/prover/kernels/index.ts';
import { PooledProver } from '../../src/prover/prover.ts';
import { createInlineExecutor } from '../../src/prover/threads/proving-executors.ts';
import type { ProvingTask } from '../../src/prover/threads/tasks.ts';
import type { Prover } from '../../src/prover/types.ts';

export type SliceTask = Extract<ProvingTask, { readonly kind: 'prove-slice' }>;

export interface Watch {
  /** Thread count to report to the batch scheduler. Slices still run sequentially. Default 1. */
  readonly threads?: number;
  before?(task: SliceTask, memory: WebAssembly.Memory): void | Promise<void>;
  /** Returns the value to use in place of the slice's result. */
  after?(task: SliceTask, result: unknown): unknown;
}

export async function watchedProver(watch: Watch): Promise<Prover> {
  const host = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 2 });
  const inline = await createInlineExecutor(1_000, host.threadData);
  return new PooledProver({
    backend: 'wasm',
    circuitsMax: 2,
    mode: 'throughput',
    host,
    executor: {
      threads: watch.threads ?? 1,
      get waiting() {
        return inline.waiting;
      },
      get running() {
        return inline.running;
      },
      run: async (task, options) => {
        if (task.kind !== 'prove-slice') return await inline.run(task, options);
        try {
          await watch.before?.(task, host.kernels.memory);
        } catch (error) {
          options.onReleased?.();
          throw error;
        }
        const result = await inline.run(task, options);
        return watch.after ? watch.after(task, result) : result;
      },
      close: () => inline.close(),
    },
  });
}
