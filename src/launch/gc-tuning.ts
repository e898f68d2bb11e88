/**
 * Tunes V8's garbage collector for services with a small live heap and a high allocation rate. A V8 version that lacks
 * one of these flags prints a warning to standard error and continues.
 */
import { setFlagsFromString } from 'node:v8';
import { setHeapGrowth } from '../common/index.ts';

const GROWTH_PERCENT = 120;

/**
 * Limits a coordinator's heap growth between major collections to 120%. By default, V8 lets the heap grow to four
 * times its live size. With 40%, major collections took 7% of the leader's main thread during a large job.
 * The limit is not suitable for provers, which have a large live heap.
 */
export function keepHeapSmall(): void {
  setHeapGrowth(GROWTH_PERCENT);
}

/**
 * Lets a gateway's heap grow to four times its live size. Request data stays reachable until the connection's next
 * request, and is therefore often promoted to the old generation. Each major collection blocks requests for 20 ms. At
 * 200 requests/s, the larger heap costs about 40 MB and extends the interval between major collections from 5 s to 20
 * s.
 */
export function keepOldHeapLarge(): void {
  setHeapGrowth(300);
}

/**
 * Disables parallel collection of V8's young generation. When that generation is only a few megabytes and the CPUs are
 * busy, waiting for helper threads takes longer than the collection itself. In measurements, this flag cut p90 pauses
 * from 4.5-8 ms to 1-5 ms.
 */
export function keepPausesShort(): void {
  setFlagsFromString('--no-parallel-scavenge');
}
