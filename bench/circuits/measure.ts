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
import { allCores, CIRCUIT_MEASURES, contendersOf, type Options, selectMeasures } from '../options.ts';
import { type RunningContender, startContender, summaryOf } from '../prover/compare.ts';
import { describeOurs } from '../prover/ours.ts';
import { loadSnarkjs, snarkjsArgs, snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import { isDecided } from './baseline.ts';
import type { CircuitPaths } from './files.ts';
import { type CircuitSample, type Claim, MEASURES, type Measure, type ProverName } from './report.ts';

type CircuitsOptions = Options<'circuits'>;
type MeasureContext = Pick<BenchContext, 'main' | 'workDir' | 'signal' | 'onProgress'>;

/** The files of a circuit, and of the earlier version with which it is compared. */
export interface Versions {
  readonly current: CircuitPaths;
  readonly baseline?: CircuitPaths | undefined;
}

/** One turn of a round. It starts new processes, and returns one sample for each. */
interface Step {
  readonly title: string;
  take(): Promise<CircuitSample[]>;
}

/** A command of one prover. */
interface Command extends Pick<CircuitSample, 'prover' | 'measure'> {
  call(): Promise<Omit<CircuitSample, 'prover' | 'measure'>>;
}

/** One side of a comparison. */
interface Side {
  readonly prover: ProverName;
  readonly paths: CircuitPaths;
  readonly kernel: KernelChoice;
}

/** Returns the sides on which zkraft proves: the circuit, its earlier version, and the circuit with each further kernel tier. */
function ourSides({ current, baseline }: Versions, [first = 'auto', ...further]: readonly KernelChoice[]): Side[] {
  return [
    { prover: 'zkraft', paths: current, kernel: first },
    ...(baseline ? [{ prover: 'baseline', paths: baseline, kernel: first } as const] : []),
    ...[...new Set(further)].map((kernel) => ({ prover: `zkraft with ${kernel}`, paths: current, kernel }) as const),
  ];
}

/** The time for the rounds of one circuit. With the verification, a default run stays below two minutes. */
const BUDGET_MS = 90_000;
const DEFAULT_MEASURES = ['task', 'first'];
/** A round has only one first call, which is too few for a gate to decide within its time limit. */
const GATE_MEASURES = ['task'];
const WARM_UP_SAMPLES = 12;
const WARM_UP_MS = 3_000;
/** A sample this long needs no warm-up, because V8 optimizes the hot code in a small part of the time. */
const LONG_SAMPLE_MS = 20_000;
/** Least time for which the warm processes of a round take samples in turn. */
const ALTERNATION_MS = 2_500;
/** A gate needs more rounds than an estimate does, so its rounds are shorter. */
const GATE_ALTERNATION_MS = 1_000;

/** Returns the measures to take. Throws `usage` if there are none. */
export function measuresOf(options: CircuitsOptions): Measure[] {
  const [contenders, { rapidsnark }] = [contendersOf(options), options];
  const byDefault = options['fail-if-slower'] === undefined ? DEFAULT_MEASURES : GATE_MEASURES;
  const measures = selectMeasures({ measures: options.measures ?? byDefault }, CIRCUIT_MEASURES, 'without --browser');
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
  versions: Versions,
  options: CircuitsOptions,
  context: MeasureContext,
): Promise<CircuitSample[]> {
  const measures = measuresOf(options);
  const commands = commandsOf(versions, options, context).filter(
    (command) => isSelected(command.prover, options) && measures.includes(command.measure),
  );
  const steps: Step[] = [
    ...commands.map(({ call, ...command }) => ({
      title: `${MEASURES[command.measure].title} of ${command.prover}`,
      take: async () => [{ ...command, ...(await call()) }],
    })),
    ...WARM_MEASURES.filter((measure) => measures.includes(measure)).map((measure) => {
      const sides = warmSides(measure, versions, options);
      return {
        title: `each ${MEASURES[measure].title}`,
        // The order alternates, so that no side is always the first.
        take: () => sampleWarm(measure, sides, options, context.signal).finally(() => sides.reverse()),
      };
    }),
  ];
  const isEnough = (values: readonly CircuitSample[][][]): boolean =>
    isDecided(values.flat(2), values[0]?.length ?? 0, measures, options);
  const isGate = options['fail-if-slower'] !== undefined;
  const series = await interleave(
    steps.map((step) => () => takeWithLoad(step)),
    0,
    options.runs ?? (isGate ? { budgetMs: options['time-limit'], isEnough } : { budgetMs: BUDGET_MS }),
    (fraction, i) => context.onProgress(fraction, `timing ${steps[i]?.title}`),
  );
  const samples = series.flat().flatMap(({ value }) => value);
  context.onProgress(1, 'verifying the proofs');
  const proofs = samples.filter(({ measure }) => measure !== 'witness');
  const isBaseline = ({ prover }: CircuitSample): boolean => prover === 'baseline';
  await checkProofs(
    versions.current,
    proofs.filter((sample) => !isBaseline(sample)),
  );
  if (versions.baseline) await checkProofs(versions.baseline, proofs.filter(isBaseline));
  return samples;
}

const isSelected = (prover: ProverName, options: CircuitsOptions): boolean =>
  prover === 'rapidsnark' || contendersOf(options).includes(prover === 'snarkjs' ? prover : 'zkraft');

/** Adds the load of other processes to the samples of a step, where the system reports the CPU time of children. */
async function takeWithLoad(step: Step): Promise<CircuitSample[]> {
  const [otherLoad, childrenCpu] = [watchOtherLoad(), watchChildrenCpu()];
  const samples = await step.take();
  const ownCpuMs = childrenCpu();
  const otherLoadPercent = ownCpuMs === undefined ? undefined : otherLoad(ownCpuMs);
  return samples.map((sample) => ({ ...sample, otherLoadPercent }));
}

/** Returns the commands whose whole process is timed. */
function commandsOf(versions: Versions, options: CircuitsOptions, context: MeasureContext): Command[] {
  const paths = versions.current;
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

  async function callZkraft(measure: Measure, { zkey, wasm, input, wtns }: CircuitPaths, kernel: KernelChoice) {
    const witness = measure === 'wtns' ? ['--wtns', wtns] : ['--wasm', wasm, '--input', input];
    const { stdout, ...sample } = await call(`zkraft ${VERSION}`, node, [
      ...[...main.args, 'prove', '--zkey', zkey, ...witness, '--out', out],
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

  const ours = (measure: Measure): Command[] =>
    ourSides(versions, options.kernel).map(({ prover, paths, kernel }) => ({
      prover,
      measure,
      call: () => callZkraft(measure, paths, kernel),
    }));

  return [
    ...ours('first'),
    { prover: 'snarkjs', measure: 'first', call: callSnarkjs },
    ...ours('wtns'),
    { prover: 'rapidsnark', measure: 'wtns', call: callRapidsnark },
  ];
}

const WARM_MEASURES = ['witness', 'task'] as const;

/** A side of a warm measure, with the contender that its process runs. */
type WarmSide = Side & { readonly contender: string };

function warmSides(measure: Measure, versions: Versions, options: CircuitsOptions): WarmSide[] {
  const other = (prover: ProverName): Side => ({ prover, paths: versions.current, kernel: 'auto' });
  if (measure === 'witness') {
    const sides = [...ourSides(versions, []), other('original calculator')];
    return sides.map((side) => ({ ...side, contender: 'circuit witness' }));
  }
  return [
    ...ourSides(versions, options.kernel).map((side) => ({ ...side, contender: 'circuit' })),
    { ...other('snarkjs'), contender: 'snarkjs circuit' },
  ].filter(({ prover }) => isSelected(prover, options));
}

/** Starts a process for each prover, lets them take samples in turn, and returns the summary of each process. */
async function sampleWarm(
  measure: Measure,
  order: readonly WarmSide[],
  options: CircuitsOptions,
  signal: AbortSignal,
): Promise<CircuitSample[]> {
  const { node = process.execPath, threads = allCores() } = options;
  const sides: { prover: ProverName; running: RunningContender; taken: Sample[] }[] = [];
  try {
    for (const { prover, paths, contender, kernel } of order) {
      // `warmUp` below replaces the contender's own warm-up.
      const request = { contender, params: { ...paths, prover }, threads, kernel, circuitDir: '', warmUp: 0 };
      const side = { prover, running: await startContender(request, node, signal), taken: [] as Sample[] };
      sides.push(side);
      side.taken.push(...(await warmUp(side.running)));
    }
    const endMs = performance.now() + (options['fail-if-slower'] === undefined ? ALTERNATION_MS : GATE_ALTERNATION_MS);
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
