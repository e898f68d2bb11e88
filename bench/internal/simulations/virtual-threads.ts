/**
 * Proving threads on virtual cores. Calls run one at a time on the calling thread, and their durations advance a virtual
 * clock, as does the real CPU time of the prover's main thread. Memory bandwidth and the start of threads are ignored.
 */
import { setImmediate } from 'node:timers/promises';
import { threadCpuMs } from '../../../src/common/node/index.ts';
import type { ProvingThreads } from '../../../src/prover/backends/backend.ts';
import type { ThreadCalls } from '../../../src/prover/backends/thread-calls.ts';
import type { Call } from '../../../src/prover/threads/index.ts';

/** Time that the main thread takes to send a call and receive its result. */
const DISPATCH_MS = 0.15;

export type ThreadCall = Call<ThreadCalls>;

export interface Performed {
  readonly ms: number;
  readonly result: unknown;
}

/** Runs `action`, and returns its result with the CPU time of this thread. */
export async function timed(action: () => unknown): Promise<Performed> {
  // Asking for the CPU time of the process makes Linux update that of the thread.
  const now = (): number => process.cpuUsage() && threadCpuMs();
  const startMs = now();
  const result = await action();
  return { ms: now() - startMs, result };
}

export class VirtualThreads implements ProvingThreads<ThreadCalls> {
  readonly threads: number;
  readonly shared = new Map<number, unknown>();
  readonly #perform: (call: ThreadCall) => Performed | Promise<Performed>;
  readonly #queue: { readonly call: ThreadCall; readonly finish: (result: unknown) => void }[] = [];
  readonly #running: { readonly endMs: number; readonly finish: () => void }[] = [];

  constructor(threads: number, perform: (call: ThreadCall) => Performed | Promise<Performed>) {
    this.threads = threads;
    this.#perform = perform;
  }

  get waiting(): number {
    return this.#queue.length;
  }

  get running(): number {
    return this.#running.length;
  }

  readonly run = ((call, { onReleased }) =>
    new Promise((finish) => this.#queue.push({ call, finish })).finally(
      onReleased,
    )) as ProvingThreads<ThreadCalls>['run'];

  share(value: unknown): number {
    return this.shared.set(this.shared.size + 1, value).size;
  }

  async replaceThreads(): Promise<void> {}

  async close(): Promise<void> {}

  /** Runs `work` to its end, and returns the virtual milliseconds that it took. */
  async simulate(work: () => Promise<unknown>): Promise<number> {
    let [nowMs, isDone] = [0, false];
    let working: Promise<unknown> | undefined;
    let next = (): void => {
      working = work().finally(() => (isDone = true));
    };
    while (!isDone) {
      nowMs += (await timed(() => setImmediate(next()))).ms;
      for (const { call, finish } of this.#queue.splice(0, this.threads - this.running)) {
        const { ms, result } = await this.#perform(call);
        nowMs += DISPATCH_MS;
        this.#running.push({ endMs: nowMs + ms, finish: () => finish(result) });
      }
      const first = this.#running.sort((a, b) => b.endMs - a.endMs).pop();
      nowMs = Math.max(nowMs, first?.endMs ?? 0);
      next = () => first?.finish();
    }
    await working;
    return nowMs;
  }
}
