/** Replays real proofs on virtual cores. Every call really runs, and every proof passes the prover's own verification. */
import { readFile } from 'node:fs/promises';
import type { ThreadCalls } from '../../../src/prover/backends/thread-calls.ts';
import { circuitFromFiles } from '../../../src/prover/internal.ts';
import { createProverOn, type ProverConfig } from '../../../src/prover/prover.ts';
import { createProvingCalls } from '../../../src/prover/proving-thread.ts';
import { handleCall } from '../../../src/prover/threads/calls.ts';
import type { CircuitPaths } from '../../circuits/files.ts';
import { median } from '../../harness/statistics.ts';
import { type Profile, record } from './profile.ts';
import { type ThreadCall, timed, VirtualThreads } from './virtual-threads.ts';

export const readInput = async (paths: CircuitPaths) => JSON.parse(await readFile(paths.input, 'utf8'));

/** Loads the circuit on `cores` virtual cores. Returns a function that replays one task and adds it to the profile. */
async function openReplay(paths: CircuitPaths, cores: number, profile: Profile, config: ProverConfig) {
  let handlers: Partial<ThreadCalls> = {};
  let [workMs, witnessMs, isRecording] = [0, 0, true];
  const threads = new VirtualThreads(cores, async (call) => {
    const performed = await timed(() => handleCall<ThreadCalls, ThreadCall>(handlers, call));
    if (isRecording) record(profile, call, performed);
    workMs += performed.ms;
    if (call.kind === 'write-witness') witnessMs = performed.ms;
    if (call.kind === 'prove') witnessMs = (performed.result as { witnessMs: number }).witnessMs;
    return performed;
  });
  const prover = await createProverOn(async (_threads, _queueMax, data) => {
    handlers = await createProvingCalls(data, threads.shared);
    return threads;
  }, config);
  const [circuit, input] = [await circuitFromFiles({ zkey: paths.zkey, wasm: paths.wasm }), await readInput(paths)];
  await threads.simulate(() => prover.warm(circuit));
  return async (isMeasured: boolean) => {
    [workMs, isRecording] = [0, isMeasured];
    const taskMs = await threads.simulate(async () => {
      const { proof, publicSignals } = await prover.prove(circuit, input);
      profile.claim = { proof, publicSignals };
    });
    return { taskMs, proofMs: taskMs - witnessMs, workMs };
  };
}

/** Replays a warm task on one core and on each number of `cores` in turn. Returns the medians and the profile. */
export async function replay(paths: CircuitPaths, cores: readonly number[], runs: number, config: ProverConfig = {}) {
  const profile: Profile = { steps: {}, results: {}, taskMs: 0 };
  const sides = [];
  for (const count of [1, ...cores]) {
    const run = await openReplay(paths, count, profile, config);
    await run(false);
    sides.push({ count, run, samples: [] as Awaited<ReturnType<typeof run>>[] });
  }
  for (let turn = 0; turn < runs; turn++) for (const { run, samples } of sides) samples.push(await run(true));
  const medians = sides.map(({ count, samples }) => {
    const of = (key: 'taskMs' | 'proofMs' | 'workMs') => median(samples.map((sample) => sample[key]));
    return { count, taskMs: of('taskMs'), proofMs: of('proofMs'), workMs: of('workMs') };
  });
  const one = medians[0] as (typeof medians)[number];
  profile.taskMs = one.workMs;
  const rows = medians.map(({ count, taskMs, proofMs, workMs }) => ({
    cores: count,
    'task ms': taskMs,
    'without witness': proofMs,
    'speed-up': one.proofMs / proofMs,
    'relative work': workMs / one.workMs,
  }));
  return { rows, profile };
}

/** Measures the calls of a circuit at three degrees of splitting. */
export const measureProfile = async (paths: CircuitPaths, config?: ProverConfig): Promise<Profile> =>
  (await replay(paths, [8, 64], 2, config)).profile;
