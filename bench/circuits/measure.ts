/** Times the provers on one circuit. The provers take turns, so that changes in background load affect every prover. */
import { mkdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { VERSION, ZkraftError } from '../../src/common/index.ts';
import type { KernelChoice, Prover } from '../../src/prover/internal.ts';
import type { BenchContext } from '../harness/benchmark.ts';
import { runMeasured, watchChildrenCpu } from '../harness/external-process.ts';
import { usage } from '../harness/flags.ts';
import { watchOtherLoad } from '../harness/machine.ts';
import { interleave, type Sample } from '../harness/statistics.ts';
import { allCores, CIRCUIT_MEASURES, type Options, selectMeasures } from '../options.ts';
import { type RunningContender, startContender, summaryOf } from '../prover/compare.ts';
import { describeOurs } from '../prover/ours.ts';
import { loadSnarkjs, snarkjsArgs, snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import type { CircuitPaths } from './files.ts';
import { type CircuitSample, type Claim, MEASURES, type Measure, type ProverName } from './report.ts';

type CircuitsOptions = Options<'circuits'>;
type MeasureContext = Pick<BenchContext, 'main' | 'workDir' | 'signal' | 'onProgress'>;

/** One turn of a round. It starts new processes, and returns one sample for each. */
interface Step {
  readonly title: string;
  take(): Promise<CircuitSample[]>;
}

/** A command of one prover. */
interface Command extends Pick<CircuitSample, 'prover' | 'measure'> {
  call(): Promise<Omit<CircuitSample, 'prover' | 'measure'>>;
}

/** Returns zkraft's name in the samples of each kernel tier, with that tier. */
function tiersOf({ kernel: [first = 'auto', ...further] }: CircuitsOptions): (readonly [ProverName, KernelChoice])[] {
  return [['zkraft', first], ...[...new Set(further)].map((kernel) => [`zkraft with ${kernel}`, kernel] as const)];
}

/** The time for the rounds of one circuit. With the verification, a default run stays below two minutes. */
const BUDGET_MS = 90_000;
const DEFAULT_MEASURES = ['task', 'first'];
const WARM_UP_SAMPLES = 12;
const WARM_UP_MS = 3_000;
/** A sample this long needs no warm-up, because V8 optimizes the hot code in a small part of the time. */
const LONG_SAMPLE_MS = 20_000;
/** Least time for which the warm processes of a round take samples in turn. */
const ALTERNATION_MS = 2_500;

/** Returns the measures to take. Throws `usage` if there are none. */
export function measuresOf(options: CircuitsOptions): Measure[] {
  const { contenders, rapidsnark } = options;
  const measures = selectMeasures(
    { measures: options.measures ?? DEFAULT_MEASURES },
    CIRCUIT_MEASURES,
    'without --browser',
  );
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
  const measures = measuresOf(options);
  const commands = commandsOf(paths, options, context).filter(
    (command) => isSelected(command.prover, options) && measures.includes(command.measure),
  );
  const steps: Step[] = [
    ...commands.map(({ call, ...command }) => ({
      title: `${MEASURES[command.measure].title} of ${command.prover}`,
      take: async () => [{ ...command, ...(await call()) }],
    })),
    ...WARM_MEASURES.filter((measure) => measures.includes(measure)).map((measure) => ({
      title: `each ${MEASURES[measure].title}`,
      take: () => sampleWarm(measure, paths, options, context.signal),
    })),
  ];
  const series = await interleave(
    steps.map((step) => () => takeWithLoad(step)),
    0,
    options.runs ?? { budgetMs: BUDGET_MS },
    (fraction, i) => context.onProgress(fraction, `timing ${steps[i]?.title}`),
  );
  const samples = series.flat().flatMap(({ value }) => value);
  context.onProgress(1, 'verifying the proofs');
  const proofs = samples.filter(({ measure }) => measure !== 'witness');
  await checkProofs(paths, proofs);
  return samples;
}

const isSelected = (prover: ProverName, { contenders }: CircuitsOptions): boolean =>
  prover === 'rapidsnark' || contenders.includes(prover === 'snarkjs' ? prover : 'zkraft');

/** Adds the load of other processes to the samples of a step, where the system reports the CPU time of children. */
async function takeWithLoad(step: Step): Promise<CircuitSample[]> {
  const [otherLoad, childrenCpu] = [watchOtherLoad(), watchChildrenCpu()];
  const samples = await step.take();
  const ownCpuMs = childrenCpu();
  const otherLoadPercent = ownCpuMs === undefined ? undefined : otherLoad(ownCpuMs);
  return samples.map((sample) => ({ ...sample, otherLoadPercent }));
}

/** Returns the commands whose whole process is timed. */
function commandsOf(paths: CircuitPaths, options: CircuitsOptions, context: MeasureContext): Command[] {
  const { node = process.execPath, threads = allCores(), rapidsnark = '' } = options;
  const { workDir, main, signal } = context;
  const out = join(workDir, 'out');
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
      ...['--allow-insecure-key', '--threads', `${threads}`, '--zkp-kernel', kernel, '--data-dir', workDir, '--json'],
    ]);
    const printed = JSON.parse(stdout) as Pick<Prover, 'backend' | 'kernel'> & { timings_ms: { loadMs: number } };
    return { ...sample, ...describeOurs(printed), loadMs: printed.timings_ms.loadMs };
  }

  async function callSnarkjs() {
    const args = ['groth16', 'fullprove', paths.input, paths.wasm, paths.zkey, proofPath, publicPath];
    return await call(`snarkjs ${versionOf(snarkjsFile())}`, node, [...(await snarkjsArgs(threads, workDir)), ...args]);
  }

  const callRapidsnark = () => call('rapidsnark', rapidsnark, [paths.zkey, paths.wtns, proofPath, publicPath]);

  const ours = (measure: Measure, callWith: (kernel: KernelChoice) => ReturnType<Command['call']>): Command[] =>
    tiersOf(options).map(([prover, kernel]) => ({ prover, measure, call: () => callWith(kernel) }));

  return [
    ...ours('first', callZkraft),
    { prover: 'snarkjs', measure: 'first', call: callSnarkjs },
    ...ours('wtns', (kernel) => callZkraft(kernel, ['--wtns', paths.wtns])),
    { prover: 'rapidsnark', measure: 'wtns', call: callRapidsnark },
  ];
}

const WARM_MEASURES = ['witness', 'task'] as const;

/** Returns the provers of a warm measure, each with the contender that its process runs and its kernel tier. */
function warmProvers(measure: Measure, options: CircuitsOptions): (readonly [ProverName, string, KernelChoice])[] {
  if (measure === 'witness') {
    return (['zkraft', 'original calculator'] as const).map((prover) => [prover, 'circuit witness', 'auto']);
  }
  const ours = tiersOf(options).map(([prover, kernel]) => [prover, 'circuit', kernel] as const);
  return [...ours, ['snarkjs', 'snarkjs circuit', 'auto'] as const].filter(([prover]) => isSelected(prover, options));
}

/** Starts a process for each prover, lets them take samples in turn, and returns the summary of each process. */
async function sampleWarm(
  measure: Measure,
  paths: CircuitPaths,
  options: CircuitsOptions,
  signal: AbortSignal,
): Promise<CircuitSample[]> {
  const { node = process.execPath, threads = allCores() } = options;
  const sides: { prover: ProverName; running: RunningContender; taken: Sample[] }[] = [];
  try {
    for (const [prover, contender, kernel] of warmProvers(measure, options)) {
      // `warmUp` below replaces the contender's own warm-up.
      const request = { contender, params: { ...paths, prover }, threads, kernel, circuitDir: '', warmUp: 0 };
      const side = { prover, running: await startContender(request, node, signal), taken: [] as Sample[] };
      sides.push(side);
      side.taken.push(...(await warmUp(side.running)));
    }
    const endMs = performance.now() + ALTERNATION_MS;
    const needsSample = ({ taken: [first] }: (typeof sides)[number]): boolean =>
      first === undefined || (first.wallMs < LONG_SAMPLE_MS && performance.now() < endMs);
    for (let waiting = sides.filter(needsSample); waiting.length > 0; waiting = sides.filter(needsSample)) {
      for (const { running, taken } of waiting) taken.push(await running.sample(0));
    }
    const samples: CircuitSample[] = [];
    for (const { prover, running, taken } of sides) {
      const result = JSON.parse((await running.result()) ?? '');
      samples.push({ prover, measure, name: running.ready.name, ...summaryOf(taken), ...result });
    }
    return samples;
  } finally {
    for (const { running } of sides) await running.close();
  }
}

/** Warms up a new contender process. Returns its first operation as a sample if that was too long to need a warm-up. */
export async function warmUp(contender: Pick<RunningContender, 'sample'>): Promise<Sample[]> {
  for (let taken = 0, elapsedMs = 0; taken < WARM_UP_SAMPLES && elapsedMs < WARM_UP_MS; taken++) {
    const sample = await contender.sample(0);
    if (taken === 0 && sample.wallMs >= LONG_SAMPLE_MS) return [sample];
    elapsedMs += sample.wallMs;
  }
  return [];
}

/** Throws `bench_failed` unless snarkjs accepts every proof and all proofs have the same public signals. */
export async function checkProofs(
  paths: Pick<CircuitPaths, 'verificationKey'>,
  samples: readonly (Claim & { name: string })[],
): Promise<void> {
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
