/** Sets how far V8 lets a service's heap grow between major collections. The setting applies to the whole process. */
import { setFlagsFromString } from 'node:v8';

const TRANSFER_GROWTH_PERCENT = 300;

/** The growth while no file is transferred. 0 is the flag's default, which leaves the decision to V8's own heuristics. */
let usualPercent = 0;
let transfers = 0;

const apply = (): void =>
  setFlagsFromString(`--heap-growing-percent=${transfers > 0 ? TRANSFER_GROWTH_PERCENT : usualPercent}`);

/** Sets the growth for the time during which no file is transferred, as a percentage of the live size. */
export function setHeapGrowth(percent: number): void {
  usualPercent = percent;
  apply();
}

/**
 * Yields the chunks of a file, and meanwhile lets the heap grow to four times its live size. V8 counts buffers as growth
 * of the heap, but frees young buffers only once they total 32 MiB. With less room than that, it collects the whole
 * heap after every 6 to 10 MiB of the file, which triples a leader's CPU time and nearly doubles a worker's.
 */
export async function* withRoomForBuffers<Chunk>(chunks: AsyncIterable<Chunk>): AsyncGenerator<Chunk> {
  transfers += 1;
  if (transfers === 1) apply();
  try {
    yield* chunks;
  } finally {
    transfers -= 1;
    if (transfers === 0) apply();
  }
}
