/** The surroundings of the generator of `bench cluster --rate`, in virtual time. */
import type { Ending, World } from '../../bench/cluster/open-loop.ts';
import { untilAborted } from '../../src/common/index.ts';
import type { VirtualClock } from '../coordinator/simulation/clock.ts';
import { SeededRandom } from '../support/seeded-random.ts';

export function virtualWorld(clock: VirtualClock, prove: () => Promise<Ending>, seed = 1): World {
  const random = new SeededRandom(seed);
  return {
    now: () => clock.nowMs,
    sleep: (ms, signal) => untilAborted(clock.sleep(ms), signal).catch(() => {}),
    random: () => random.below(2 ** 32) / 2 ** 32,
    prove: (signal) =>
      untilAborted(prove(), signal).catch((error) => (signal.aborted ? { kind: 'unfinished' } : Promise.reject(error))),
    signal: new AbortController().signal,
  };
}
