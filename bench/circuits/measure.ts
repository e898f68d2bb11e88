/** Times the provers on one circuit. The provers take turns, so that changes in background load affect every prover. */
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { VERSION, ZkraftError } from '../../src/common/index.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured } from '../harness/external-process.ts';
import type { Sample } from '../harness/statistics.ts';
import { CIRCUIT_MEASURES, type Options } from '../options.ts';
import { type RunningContender, startContender } from '../prover/compare.ts';
import { loadSnarkjs, snarkjsCli, snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import type { CircuitPaths } from './files.ts';
import { MEASURE_TITLES, type Measure, type ProofSample, type ProverName } from './report.ts';
import type { Claim } from './warm.ts';

type CircuitsOptions = Options<'circuits'>;
type MeasureContext = Pick<BenchContext, 'main' | 'workDir' | 'signal' | 'onProgress'>;

/** One way of running one prover. Each round of the benchmark takes one sample from every step. */
interface Step {
  readonly prover: ProverName;
  readonly measures: readonly [Measure, ...Measure[]];
  sample(round: number): Promise<Omit<ProofSample, 'prover' | 'measures'> & Claim>;
  close?(): Promise<void>;
}

const WARM_UP_PROOFS = 12;
const WARM_UP_MS = 3_000;
/**
 * The warm-up is skipped if the first proof takes at least this long, because V8 optimizes the hot code in a small part
 * of that time.
 */
const LONG_PROOF_MS = 20_000;

/** Reads a JSON file. Some releases of rapidsnark pad their output files with NUL bytes. */
const readJson = async (path: string): Promise<unknown> =>
  JSON.parse((await readFile(path, 'utf8')).replace(/\0+$/, ''));

/** Returns the samples of all rounds. Rejects with `bench_failed` if a prover fails or writes an invalid proof. */
export async function measureCircuit(
  paths: CircuitPaths,
  options: CircuitsOptions,
  context: MeasureContext,
): Promise<ProofSample[]> {
  const { runs, contenders } = options;
  const steps = [
    ...commandSteps(paths, options, context),
    ...contenders.map((prover) => warmStep(prover, paths, options, context.signal)),
  ].filter(({ measures }) => measures.some((measure) => options.measures.includes(measure)));
  const samples: (ProofSample & Claim)[] = [];
  try {
    for (let round = 0; round < runs; round++) {
      for (const { prover, measures, sample } of steps) {
        context.onProgress(
          samples.length / (runs * steps.length),
          `${MEASURE_TITLES[measures[0]].toLowerCase()} with ${prover}, run ${round + 1} of ${runs}`,
        );
        samples.push({ prover, measures, ...(await sample(round)) });
      }
    }
  } finally {
    for (const step of steps) await step.close?.();
  }
  context.onProgress(1, 'verifying the proofs');
  await checkProofs(await readJson(paths.verificationKey), samples);
  return samples;
}

/** Returns the steps that time a whole process. */
function commandSteps(paths: CircuitPaths, options: CircuitsOptions, context: MeasureContext): Step[] {
  const { node = process.execPath, threads, rapidsnark, contenders } = options;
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

  async function callZkraft() {
    const { stdout, ...sample } = await call(`zkraft ${VERSION}`, node, [
      ...[...main.args, 'prove', '--zkey', paths.zkey, '--wasm', paths.wasm, '--input', paths.input, '--out', out],
      // The proofs are discarded, so a development key is harmless.
      ...['--allow-insecure-key', '--threads', `${threads}`, '--data-dir', dataDir, '--json'],
    ]);
    return { ...sample, loadMs: (JSON.parse(stdout) as { timings_ms: { loadMs: number } }).timings_ms.loadMs };
  }

  async function firstCall() {
    await rm(dataDir, { recursive: true, force: true });
    return await callZkraft();
  }

  async function repeatCall(round: number) {
    if (round === 0 && !options.measures.includes('first')) await firstCall();
    return await callZkraft();
  }

  async function callSnarkjs() {
    // snarkjs starts one thread for each entry of `os.cpus()`, and has no option for the thread count.
    const preload = join(workDir, 'threads.cjs');
    await writeFile(preload, `require('node:os').cpus = () => new Array(${threads}).fill({});`);
    const args = ['groth16', 'fullprove', paths.input, paths.wasm, paths.zkey, proofPath, publicPath];
    return await call(`snarkjs ${versionOf(snarkjsFile())}`, node, ['--require', preload, snarkjsCli(), ...args]);
  }

  const steps: Step[] = [];
  if (contenders.includes('zkraft')) steps.push({ prover: 'zkraft', measures: ['first'], sample: firstCall });
  if (contenders.includes('snarkjs'))
    steps.push({ prover: 'snarkjs', measures: ['first', 'repeat'], sample: callSnarkjs });
  if (contenders.includes('zkraft')) steps.push({ prover: 'zkraft', measures: ['repeat'], sample: repeatCall });
  if (rapidsnark !== undefined) {
    const sample = () => call('rapidsnark', rapidsnark, [paths.zkey, paths.wtns, proofPath, publicPath]);
    steps.push({ prover: 'rapidsnark', measures: CIRCUIT_MEASURES, sample });
  }
  return steps;
}

/** Returns a step that times proofs in one long-running process, which starts in the first round. */
function warmStep(
  prover: ProverName,
  paths: CircuitPaths,
  { node = process.execPath, threads }: CircuitsOptions,
  signal: AbortSignal,
): Step {
  const contender = prover === 'zkraft' ? 'witness' : 'snarkjs witness';
  // `sampleAfterWarmUp` replaces the contender's own warm-up.
  const request = { contender, params: paths, threads, kernel: 'auto', circuitDir: '', warmUp: 0 } as const;
  let started: RunningContender | undefined;
  return {
    prover,
    measures: ['warm'],
    async sample(round) {
      started ??= await startContender(request, node, signal);
      const sample = await (round === 0 ? sampleAfterWarmUp(started) : started.sample(round));
      return { ...sample, name: started.ready.name, ...(JSON.parse((await started.result()) ?? '') as Claim) };
    },
    close: async () => await started?.close(),
  };
}

/** Warms up a new contender process and returns its first sample. */
export async function sampleAfterWarmUp(contender: Pick<RunningContender, 'sample'>): Promise<Sample> {
  for (let proofs = 0, elapsedMs = 0; proofs < WARM_UP_PROOFS && elapsedMs < WARM_UP_MS; proofs++) {
    const sample = await contender.sample(0);
    if (proofs === 0 && sample.wallMs >= LONG_PROOF_MS) return sample;
    elapsedMs += sample.wallMs;
  }
  return await contender.sample(0);
}

/** Throws `bench_failed` unless snarkjs accepts every proof and all proofs have the same public signals. */
async function checkProofs(verificationKey: unknown, samples: readonly (ProofSample & Claim)[]): Promise<void> {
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
