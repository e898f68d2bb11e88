/** A `ThreadPool` handler that responds, hangs or crashes on request. */
import { parentPort, threadId } from 'node:worker_threads';
import type { PoolRequest, PoolResponse } from '../../../src/prover/threads/thread-pool.ts';

export type TestTask =
  | { readonly do: 'echo'; readonly value: unknown }
  | { readonly do: 'wait'; readonly ms: number }
  /** Posts each event as a message, except for the last `withheld` events. The response contains all events. */
  | { readonly do: 'emit'; readonly events: readonly unknown[]; readonly withheld?: number }
  /** Blocks until the first element of the shared array `gate` is non-zero. */
  | { readonly do: 'block'; readonly gate: Int32Array }
  | { readonly do: 'fail' }
  | { readonly do: 'spin' }
  | { readonly do: 'exit' }
  | { readonly do: 'throw-later' };

export default async function handle({ id, task }: PoolRequest<TestTask>): Promise<PoolResponse> {
  switch (task.do) {
    case 'echo':
      return { ok: { value: task.value, threadId } };
    case 'wait':
      await new Promise((resolve) => setTimeout(resolve, task.ms));
      return { ok: threadId };
    case 'block':
      Atomics.wait(task.gate, 0, 0);
      return { ok: threadId };
    case 'emit':
      for (const event of task.events.slice(0, task.events.length - (task.withheld ?? 0))) {
        parentPort?.postMessage({ taskId: id, event });
      }
      await new Promise((resolve) => setTimeout(resolve, 100));
      return { ok: undefined, events: task.events };
    case 'fail':
      return { error: { code: 'wrong_path', message: 'injected failure', field: 'root' } };
    case 'spin':
      for (;;);
    case 'exit':
      process.exit(7);
      break;
    case 'throw-later':
      setTimeout(() => {
        throw new Error('injected uncaught exception');
      }, 1);
      await new Promise((resolve) => setTimeout(resolve, 10_000));
      return { ok: undefined };
  }
  return { ok: undefined };
}
