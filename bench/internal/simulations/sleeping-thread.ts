/** A proving thread that loads keys and verifies as usual, but sleeps instead of proving, and so needs no core. */
import { setTimeout as sleep } from 'node:timers/promises';
import { createProvingCalls, type ProvingThreadData } from '../../../src/prover/proving-thread.ts';
import { serveCalls } from '../../../src/prover/threads/calls.ts';
import { imitate, type Profile } from './profile.ts';
import type { ThreadCall } from './virtual-threads.ts';

export interface SleepingThreadData extends ProvingThreadData {
  readonly profile: Profile;
  /** Duration of a whole task on one thread. All calls are stretched alike. */
  readonly taskMs: number;
}

const IMITATED = ['prove', 'prove-slice', 'write-witness', 'estimate-msms', 'quotient', 'msm', 'finish', 'wipe'];

export default serveCalls(async ({ profile, taskMs, ...data }: SleepingThreadData, shared) => {
  const handler = (call: ThreadCall): Promise<unknown> => {
    const { ms, result } = imitate(profile, call);
    return sleep((ms * taskMs) / profile.taskMs, result);
  };
  return {
    ...(await createProvingCalls(data, shared)),
    ...Object.fromEntries(IMITATED.map((kind) => [kind, handler])),
  };
});
