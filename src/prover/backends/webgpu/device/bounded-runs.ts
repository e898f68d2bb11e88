/**
 * Splits GPU work into short submissions, because a submission cannot be cancelled and a long one can freeze the
 * display.
 */
import type { Dispatch, Gpu, Kernel } from './gpu.ts';

export interface Work extends Pick<Dispatch, 'buffers'> {
  readonly kernel: Kernel;
  readonly threads: number;
  /**
   * Integer parameters of the shader. `runBounded` prepends `first` and `end`, which delimit each dispatch's thread
   * range.
   */
  readonly numbers: readonly number[];
  /** Estimates a thread's cost in field multiplications. The cost must not increase with the thread index. */
  readonly productsAt: (thread: number) => number;
}

/** Target duration of one GPU submission, in milliseconds. */
const RUN_MS = 50;
/** Conservative default for field multiplications per second, measured on two cores with a software GPU driver. */
const PRODUCTS_PER_SECOND = 25_000_000;

/** Returns the budget of field multiplications per submission, given the throughput that `tune` measured. */
export const productsPerSubmission = (productsPerSecond = PRODUCTS_PER_SECOND): number =>
  Math.ceil((productsPerSecond * RUN_MS) / 1000);

/**
 * Runs `works` in order, in submissions of about `productsMax` field multiplications. One submission waits behind the
 * running one, so that the GPU is not idle until this thread has noticed the end of that one. For the same reason,
 * `readResults` is called as soon as the last one has been submitted.
 */
export async function runBounded(
  gpu: Gpu,
  works: readonly Work[],
  productsMax: number,
  signal?: AbortSignal,
  readResults?: () => Promise<void>,
): Promise<void> {
  let last = Promise.resolve();
  const enqueue = (submit: () => Promise<void>): Promise<void> => {
    signal?.throwIfAborted();
    const previous = last;
    last = submit();
    // It can fail while the previous one is awaited.
    last.catch(() => undefined);
    return previous;
  };
  try {
    for (const dispatches of submissionsOf(works, productsMax)) await enqueue(() => gpu.run(dispatches));
    if (readResults) await enqueue(readResults);
    await last;
  } finally {
    await last.catch(() => undefined);
  }
}

/** Divides `works` into submissions. A workgroup is never split, even if it alone exceeds the budget. */
function* submissionsOf(works: readonly Work[], productsMax: number): Generator<Dispatch[]> {
  let dispatches: Dispatch[] = [];
  let left = productsMax;
  for (const { kernel, buffers, threads, numbers, productsAt } of works) {
    for (let first = 0; first < threads; ) {
      const products = Math.max(1, productsAt(first));
      const productsPerWorkgroup = products * kernel.workgroupSize;
      if (productsPerWorkgroup > left && dispatches.length > 0) {
        yield dispatches;
        dispatches = [];
        left = productsMax;
      }
      const workgroups = Math.max(1, Math.floor(left / productsPerWorkgroup));
      const end = Math.min(threads, first + workgroups * kernel.workgroupSize);
      dispatches.push({ kernel, buffers, threads: end - first, numbers: [first, end, ...numbers] });
      left -= products * (end - first);
      first = end;
    }
  }
  if (dispatches.length > 0) yield dispatches;
}
