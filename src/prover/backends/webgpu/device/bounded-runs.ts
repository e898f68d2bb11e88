/**
 * Splits GPU work into short submissions, because a submission cannot be cancelled and a long one can freeze the
 * display.
 */
import type { Command, Dispatch, Gpu, Overwrite } from './gpu.ts';

export interface Work extends Pick<Dispatch, 'kernel' | 'buffers'> {
  readonly threads: number;
  /** The shader's uniforms, without `first` and `end`. */
  readonly numbers: readonly number[];
  /** Estimates a thread's cost in field multiplications. The cost must not increase with the thread index. */
  readonly productsAt: (thread: number) => number;
}

export type Step = Work | Overwrite;

/** Target duration of one GPU submission, in milliseconds. */
const RUN_MS = 50;
/** Limit on the commands of one submission, so that each can have timestamps. */
const COMMANDS_MAX = 1_024;

/**
 * Submits `steps` in order, and resolves without waiting for the last submission. Each one waits behind the running one,
 * so that the GPU is not idle until this thread has noticed the end of that.
 */
export async function submitBounded(gpu: Gpu, steps: readonly Step[], signal?: AbortSignal): Promise<void> {
  for (const commands of submissionsOf(steps, (gpu.productsPerSecond * RUN_MS) / 1000)) {
    await gpu.hasRoom();
    signal?.throwIfAborted();
    void gpu.submit(commands);
  }
}

/** Divides `steps` into submissions. A workgroup is never split, even if it alone exceeds the budget. */
function* submissionsOf(steps: readonly Step[], productsMax: number): Generator<Command[]> {
  let commands: Command[] = [];
  let left = productsMax;
  for (const step of steps) {
    if ('target' in step) {
      commands.push(step);
      continue;
    }
    const { kernel, buffers, threads, numbers, productsAt } = step;
    for (let first = 0; first < threads; ) {
      const products = Math.max(1, productsAt(first));
      const productsPerWorkgroup = products * kernel.workgroupSize;
      if ((productsPerWorkgroup > left && commands.length > 0) || commands.length >= COMMANDS_MAX) {
        yield commands;
        commands = [];
        left = productsMax;
      }
      const workgroups = Math.max(1, Math.floor(left / productsPerWorkgroup));
      const end = Math.min(threads, first + workgroups * kernel.workgroupSize);
      commands.push({ kernel, buffers, numbers: [first, end, ...numbers] });
      left -= products * (end - first);
      first = end;
    }
  }
  if (commands.length > 0) yield commands;
}
