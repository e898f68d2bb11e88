/** A `ThreadPool` thread that responds, hangs or crashes on request. */
import { setTimeout as wait } from 'node:timers/promises';
import { threadId } from 'node:worker_threads';
import { ZkraftError } from '../../../src/common/index.ts';
import { serveCalls } from '../../../src/prover/threads/index.ts';

let data: unknown;
let shared: ReadonlyMap<number, unknown>;

const handlers = {
  data: () => data,
  read: ({ id }: { readonly id: number }) => shared.get(id),
  /** Writes this thread's ID to the shared array `cell`, and never returns. */
  occupy({ cell }: { readonly cell: Int32Array }) {
    for (;;) Atomics.store(cell, 0, threadId);
  },
  echo: ({ value }: { readonly value: unknown }) => ({ value, threadId }),
  wait: ({ ms }: { readonly ms: number }) => wait(ms, threadId),
  /** Posts each event as a message, except for the last `withheld` events. The response contains all events. */
  async emit(
    call: { readonly events: readonly unknown[]; readonly withheld?: number },
    emit: (event: unknown) => void,
  ) {
    for (const event of call.events.slice(0, call.events.length - (call.withheld ?? 0))) emit(event);
    await wait(100);
  },
  /** Blocks until the first element of the shared array `gate` is non-zero. */
  block({ gate }: { readonly gate: Int32Array }) {
    Atomics.wait(gate, 0, 0);
    return threadId;
  },
  fail() {
    throw new ZkraftError('wrong_path', 'injected failure', { field: 'root' });
  },
  spin() {
    for (;;);
  },
  exit: () => process.exit(7),
  async 'throw-later'() {
    setTimeout(() => {
      throw new Error('injected uncaught exception');
    }, 1);
    await wait(10_000);
  },
};

export type TestCalls = typeof handlers;

const serve = serveCalls((given, values) => {
  data = given;
  shared = values;
  return handlers;
});

const serveWithAllEvents: typeof serve = async (request) => {
  const response = await serve(request);
  return response && request.call.kind === 'emit' ? { ...response, events: request.call.events } : response;
};

export default serveWithAllEvents;
