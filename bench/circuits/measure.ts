/** Times the provers on one circuit. The provers take turns, so that changes in background load affect every prover. */
import { mkdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { VERSION, ZkraftError } from '../../src/common/index.ts';
import type { KernelChoice, Prover } from '../../src/prover/internal.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import { usage } from '../harness/flags.ts';
import type { Sample } from '../harness/statistics.ts';
import { allCores, CIRCUIT_MEASURES, type Options, selectMeasures } from '../options.ts';
import { type RunningContender, startContender } from '../prover/compare.ts';
import { describeOurs } from '../prover/ours.ts';
import { loadSnarkjs, snarkjsArgs, snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import type { CircuitPaths } from './files.ts';
import { type CircuitSample, type Claim, MEASURES, type Measure, type ProverName } from './report.ts';

type CircuitsOptions = Options<'circuits'>;
type MeasureContext = Pick<BenchContext, 'main' | 'workDir' | 'signal' | 'onProgress'>;

/** One way of running one prover. Each round of the benchmark takes one sample from every step. */
interface Step {
  readonly prover: ProverName;
  readonly measures: readonly [Measure, ...Measure[]];
  sample(round: number): Promise<Omit<CircuitSample, 'prover' | 'measures'>>;
  close?(): Promise<void>;
}

/** Returns zkraft's name in the samples of each kernel tier, with that tier. */
function tiersOf({ kernel: [first = 'auto', ...further] }: CircuitsOptions): (readonly [ProverName, KernelChoice])[] {
  return [['zkraft', first], ...further.map((kernel) => [`zkraft with ${kernel}`, kernel] as const)];
}

/** A warm measure with a prover, the contender that its process runs, and its kernel tier, by default the first. */
type WarmStep = readonly [Measure, ProverName, contender: string, kernel?: KernelChoice];

function warmSteps(options: CircuitsOptions): WarmStep[] {
  const proving = (measure: Measure): WarmStep[] => [
    ...tiersOf(options).map(([prover, kernel]): WarmStep => [measure, prover, 'circuit', kernel]),
    [measure, 'snarkjs', 'snarkjs circuit'],
  ];
  return [
    ['witness', 'zkraft', 'circuit witness'],
    ['witness', 'original calculator', 'circuit witness'],
    ...proving('warm'),
    ...proving('task'),
    ['task', 'zkraft without tables', 'circuit'],
  ];
}

const DEFAULT_RUNS = 3;
const WARM_UP_SAMPLES = 12;
const WARM_UP_MS = 3_000;
/**
 * A sample this long needs no warm-up, because V8 optimizes the hot code in a small part of the time. It also averages
 * out brief changes in load, so it is repeated only if `--runs` is set.
 */
export const LONG_SAMPLE_MS = 20_000;

/** Returns the measures to take. Throws `usage` if there are none. */
export function measuresOf(options: CircuitsOptions): Measure[] {
  const { contenders, rapidsnark } = options;
  const measures = selectMeasures(options, CIRCUIT_MEASURES, 'without --browser');
  const selected: Measure[] = measures.filter((measure) => measure !== 'witness' || contenders.includes('zkraft'));
  // rapidsnark's command cannot compute a witness or keep a key loaded, so it has a measure of its own.
  if (rapidsnark !== undefined) return [...selected, 'wtns'];
  if (selected.length === 0) throw usage('contenders', `must include zkraft for the measures ${measures.join(', ')}`);
  return selected;
}

/** Reads a JSON file. Some releases of rapidsnark pad their output files with NUL bytes. */
const readJson = async (path: string): Promise<unknown> =>
  JSON.parse((await readFile(path, 'utf8')).replace(/\0+$/, ''));

/** Returns the samples of all rounds. Rejects with `bench_failed` if a prover fails or writes an invalid proof. */
export async function measureCircuit(
  paths: CircuitPaths,
  options: CircuitsOptions,
  context: MeasureContext,
): Promise<CircuitSample[]> {
  const { runs = DEFAULT_RUNS, contenders } = options;
  const steps = [
    ...commandSteps(paths, options, context),
    ...warmSteps(options).map((step) => warmStep(step, paths, options, context.signal)),
  ]
    .filter(({ measures }) => measures.some((measure) => measuresOf(options).includes(measure)))
    .filter(({ prover }) => prover === 'rapidsnark' || contenders.includes(prover === 'snarkjs' ? prover : 'zkraft'));
  const samples: CircuitSample[] = [];
  try {
    for (let round = 0; round < runs; round++) {
      for (const [i, { prover, measures, sample }] of steps.entries()) {
        if (options.runs === undefined && (samples[i]?.wallMs ?? 0) >= LONG_SAMPLE_MS) continue;
        const stage = `${MEASURES[measures[0]].title} (${prover}), run ${round + 1} of ${runs}`;
        context.onProgress((round + i / steps.length) / runs, stage);
        samples.push({ prover, measures, ...(await sample(round)) });
      }
    }
  } finally {
    for (const step of steps) await step.close?.();
  }
  context.onProgress(1, 'verifying the proofs');
  const proofs = samples.filter(({ measures }) => !measures.includes('witness'));
  await checkProofs(paths, proofs);
  return samples;
}

/** Returns the steps that time a whole process. */
function commandSteps(paths: CircuitPaths, options: CircuitsOptions, context: MeasureContext): Step[] {
  const { node = process.execPath, threads = allCores(), rapidsnark = '' } = options;
  const { workDir, main, signal } = context;
  const [out, dataDir] = [join(workDir, 'out'), join(workDir, 'data')];
  const [proofPath, publicPath] = [join(out, 'proof.json'), join(out, 'public.json')];

  async function call(name: string, command: string, args: readonly string[]) {
    // Remove the previous proof, so that a prover that writes nothing cannot pass the verification.
    await rm(out, { recursive: true, force: true });
    await mkdir(out);
    const measured = await runMeasured(command, args, signal);
    const [proof, publicSignals] = await Promise.all([proofPath, publicPath].map(readJson)).catch((cause) => {
      throw new ZkraftError('bench_failed', `${name} did not write its proof and public signals as JSON`, { cause });
    });
    return { ...measured, name, proof, publicSignals };
  }

  async function callZkraft(kernel: KernelChoice, witness = ['--wasm', paths.wasm, '--input', paths.input]) {
    const { stdout, ...sample } = await call(`zkraft ${VERSION}`, node, [
      ...[...main.args, 'prove', '--zkey', paths.zkey, ...witness, '--out', out],
      // The proofs are discarded, so a development key is harmless.
      ...['--allow-insecure-key', '--threads', `${threads}`, '--zkp-kernel', kernel, '--data-dir', dataDir, '--json'],
    ]);
    const printed = JSON.parse(stdout) as Pick<Prover, 'backend' | 'kernel'> & { timings_ms: { loadMs: number } };
    return { ...sample, ...describeOurs(printed), loadMs: printed.timings_ms.loadMs };
  }

  async function firstCall(kernel: KernelChoice, witness?: string[]) {
    await rm(dataDir, { recursive: true, force: true });
    return await callZkraft(kernel, witness);
  }

  async function repeatCall(kernel: KernelChoice, round: number) {
    if (round === 0 && !measuresOf(options).includes('first')) await firstCall(kernel);
    return await callZkraft(kernel);
  }

  async function callSnarkjs() {
    const args = ['groth16', 'fullprove', paths.input, paths.wasm, paths.zkey, proofPath, publicPath];
    return await call(`snarkjs ${versionOf(snarkjsFile())}`, node, [...(await snarkjsArgs(threads, workDir)), ...args]);
  }

  const callRapidsnark = () => call('rapidsnark', rapidsnark, [paths.zkey, paths.wtns, proofPath, publicPath]);

  const ours = (measure: Measure, sample: (kernel: KernelChoice, round: number) => ReturnType<Step['sample']>) =>
    tiersOf(options).map(
      ([prover, kernel]): Step => ({ prover, measures: [measure], sample: (round) => sample(kernel, round) }),
    );

  return [
    ...ours('first', (kernel) => firstCall(kernel)),
    { prover: 'snarkjs', measures: ['first', 'repeat'], sample: callSnarkjs },
    ...ours('repeat', repeatCall),
    ...ours('wtns', (kernel) => firstCall(kernel, ['--wtns', paths.wtns])),
    { prover: 'rapidsnark', measures: ['wtns'], sample: callRapidsnark },
  ];
}

/** Returns a step that times an operation in one long-running process, which starts in the first round. */
function warmStep(
  [measure, prover, contender, kernel]: WarmStep,
  paths: CircuitPaths,
  { node = process.execPath, threads = allCores(), kernel: [first = 'auto'] }: CircuitsOptions,
  signal: AbortSignal,
): Step {
  const params = { ...paths, measure, prover };
  // `sampleAfterWarmUp` replaces the contender's own warm-up.
  const request = { contender, params, threads, kernel: kernel ?? first, circuitDir: '', warmUp: 0 } as const;
  let started: RunningContender | undefined;
  return {
    prover,
    measures: [measure],
    async sample(round) {
      started ??= await startContender(request, node, signal);
      const sample = await (round === 0 ? sampleAfterWarmUp(started) : started.sample(round));
      return { ...sample, name: started.ready.name, ...JSON.parse((await started.result()) ?? '') };
    },
    close: async () => await started?.close(),
  };
}

/** Warms up a new contender process and returns its first sample. */
export async function sampleAfterWarmUp(contender: Pick<RunningContender, 'sample'>): Promise<Sample> {
  for (let taken = 0, elapsedMs = 0; taken < WARM_UP_SAMPLES && elapsedMs < WARM_UP_MS; taken++) {
    const sample = await contender.sample(0);
    if (taken === 0 && sample.wallMs >= LONG_SAMPLE_MS) return sample;
    elapsedMs += sample.wallMs;
  }
  return await contender.sample(0);
}

/** Throws `bench_failed` unless snarkjs accepts every proof and all proofs have the same public signals. */
export async function checkProofs(paths: CircuitPaths, samples: readonly (Claim & { name: string })[]): Promise<void> {
  const verificationKey = await readJson(paths.verificationKey);
  const { snarkjs } = await loadSnarkjs(1);
  for (const { name, proof, publicSignals } of samples) {
    // rapidsnark writes null for a circuit without public signals.
    const signals = publicSignals ?? [];
    if (!(await snarkjs.groth16.verify(verificationKey, signals, proof).catch(() => false))) {
      throw new ZkraftError('bench_failed', `${name} generated an invalid proof`);
    }
    if (JSON.stringify(signals) !== JSON.stringify(samples[0]?.publicSignals ?? [])) {
      throw new ZkraftError('bench_failed', `${name} and ${samples[0]?.name} produced different public signals`);
    }
  }
}
