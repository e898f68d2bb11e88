/**
 * Keeps Dawn from occupying a CPU core while it waits for the GPU. See docs/design/prover.md#waiting-for-the-gpu.
 *
 * While one of its promises is pending, Dawn's Node binding polls the device and reschedules itself with the global
 * `setImmediate`, without ever sleeping. It has no option for that, but looks the function up each time.
 */
import { setImmediate, setTimeout } from 'node:timers';
import type { Gpu } from './gpu.ts';

/** A sleep lasts this part of the time for which a submission has been running, so long work is polled less often. */
const SLEEP_SHARE = 1 / 16;
const SLEEP_MS_MIN = 1;
const SLEEP_MS_MAX = 16;
/**
 * Number of polls between two sleeps. The further polls answer at once what needs no work from the GPU, such as the check
 * for errors at the end of a call.
 */
const POLLS_PER_WAKE = 3;

/** Replaces the global `setImmediate`. Call this only in a process that exists to use `gpu`. */
export function sleepBetweenPolls(gpu: Gpu): void {
  let polls = 0;
  const schedule = (poll: (...args: unknown[]) => void, ...args: unknown[]): unknown => {
    polls += 1;
    if (polls % POLLS_PER_WAKE !== 0) return setImmediate(poll, ...args);
    const sleepMs = Math.min(SLEEP_MS_MAX, Math.max(SLEEP_MS_MIN, Math.floor(SLEEP_SHARE * gpu.busyMs)));
    return setTimeout(poll, sleepMs, ...args);
  };
  Object.assign(globalThis, { setImmediate: schedule });
}
