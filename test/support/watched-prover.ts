/**
 * A prover that runs on the test's thread, with hooks to observe, delay or corrupt each slice of a batch. A slice is a
 * group of batch items that a thread proves in one call.
 */

import type { ProvingThreads } from '../../src/prover/backends/backend.ts';
import type { ThreadCalls } from '../../src/prover/backends/thread-calls.ts';
import { WasmBackend } from '../../src/prover/backends/wasm/backend.ts';
import { WasmHost } from '../../src/prover/backends/wasm/index.ts';
import type { SliceOutcome, SliceRequest } from '../../src/prover/backends/wasm/slice.ts';
import { selectKernels } from '../../src/prover/kernels/index.ts';
import { PooledProver, startThreads } from '../../src/prover/prover.ts';
import type { Call, CallOptions } from '../../src/prover/threads/index.ts';
import type { Prover, ProveStage } from '../../src/prover/types.ts';

export interface Watch {
  /** Thread count to report to the batch scheduler. Slices still run sequentially. Default 1. */
  readonly threads?: number;
  before?(slice: SliceRequest, memory: WebAssembly.Memory): void | Promise<void>;
  /** Returns the value to use in place of the slice's result. */
  after?(slice: SliceRequest, outcomes: SliceOutcome[]): SliceOutcome[];
}

export async function watchedProver(watch: Watch): Promise<Prover> {
  const host = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 2 });
  const inline = await startThreads(0, 1_000, { kernels: host.threadData });
  const run = async (call: Call<ThreadCalls>, options: CallOptions<ProveStage>): Promise<unknown> => {
    if (call.kind !== 'prove-slice') return await inline.run(call, options);
    try {
      await watch.before?.(call, host.kernels.memory);
    } catch (error) {
      options.onReleased?.();
      throw error;
    }
    const outcomes = await inline.run(call, options);
    return watch.after?.(call, outcomes) ?? outcomes;
  };
  const threads: ProvingThreads<ThreadCalls> = {
    threads: watch.threads ?? 1,
    get waiting() {
      return inline.waiting;
    },
    get running() {
      return inline.running;
    },
    run: run as ProvingThreads<ThreadCalls>['run'],
    close: () => inline.close(),
  };
  return new PooledProver('wasm', new WasmBackend(host, threads, 'throughput'), threads);
}
