/** Provers whose calls to their threads a test can observe, delay or corrupt. */

import type { ProvingThreads } from '../../src/prover/backends/backend.ts';
import type { ThreadCalls } from '../../src/prover/backends/thread-calls.ts';
import type { HostOptions } from '../../src/prover/backends/wasm/index.ts';
import type { SliceOutcome, SliceRequest } from '../../src/prover/backends/wasm/slice.ts';
import { createProverOn, type ProverConfig, startThreads } from '../../src/prover/create-prover.ts';
import type { Call, CallOptions } from '../../src/prover/threads/index.ts';
import type { Prover, ProveStage } from '../../src/prover/types.ts';

interface Interception extends ProverConfig, Pick<HostOptions, 'addressSpaceBytes'> {
  /** If true, the calls run one at a time on the test's thread, although the scheduler divides `threads` threads. */
  readonly isInline?: boolean;
  /** Receives the prover's WebAssembly memories by their IDs. */
  readonly memories?: Map<number, WebAssembly.Memory>;
}

/** Creates a prover that passes each call to `intercept`, together with a function that runs the call. */
export function interceptedProver(
  { isInline, memories, ...config }: Interception,
  intercept: (call: Call<ThreadCalls>, run: () => Promise<unknown>) => Promise<unknown> = (_, run) => run(),
): Promise<Prover> {
  return createProverOn(async (threads, ...rest) => {
    const real = await startThreads(isInline ? 0 : threads, ...rest);
    const run = async (call: Call<ThreadCalls>, options: CallOptions<ProveStage>): Promise<unknown> => {
      let started: Promise<unknown> | undefined;
      try {
        return await intercept(call, () => (started = real.run(call, options)));
      } finally {
        if (started === undefined) options.onReleased?.();
      }
    };
    return {
      threads,
      get waiting() {
        return real.waiting;
      },
      get running() {
        return real.running;
      },
      run: run as ProvingThreads<ThreadCalls>['run'],
      share: (memory) => {
        const id = real.share(memory);
        memories?.set(id, memory as WebAssembly.Memory);
        return id;
      },
      replaceThreads: () => real.replaceThreads(),
      close: () => real.close(),
    };
  }, config);
}

/** Hooks for each slice of a batch. A slice is a group of batch items that a thread proves in one call. */
export interface Watch {
  /** Thread count to report to the scheduler. Slices still run sequentially. Default 1. */
  readonly threads?: number;
  before?(slice: SliceRequest, memory: WebAssembly.Memory): void | Promise<void>;
  /** Returns the value to use in place of the slice's result. */
  after?(slice: SliceRequest, outcomes: SliceOutcome[]): SliceOutcome[];
}

/** Creates a prover that runs on the test's thread. */
export function watchedProver({ threads = 1, before, after }: Watch): Promise<Prover> {
  const memories = new Map<number, WebAssembly.Memory>();
  return interceptedProver({ threads, isInline: true, memories }, async (call, run) => {
    if (call.kind !== 'prove-slice') return await run();
    await before?.(call, memories.get(call.memory) as WebAssembly.Memory);
    const outcomes = (await run()) as SliceOutcome[];
    return after?.(call, outcomes) ?? outcomes;
  });
}
