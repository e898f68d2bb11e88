/** Turns the steps of `zkraft bench worker` into one table for each circuit, and a recommendation. */
import { plural } from '../../src/common/index.ts';
import { type Figures, type Findings, formatNumber, type Headline, type Params } from '../harness/report.ts';
import { significant } from '../harness/statistics.ts';

/** The settings that the benchmark varies. */
export interface Setup {
  readonly backend: string;
  readonly threads: number;
  /** Set if the threads prove with the native tier instead of WebAssembly. */
  readonly kernel?: 'avx2';
  /** True if the GPU proves everything. A worker has no such setting. */
  readonly forceGpu?: boolean;
}

export interface Step extends Setup {
  readonly figures: Figures & { readonly proofs_per_s: number };
}

export interface CircuitSteps {
  readonly params: Params & { readonly circuit: string };
  readonly steps: Step[];
}

/** More threads cost memory, so a smaller gain than this does not justify them. */
const TOLERANCE_PERCENT = 5;
/** A smaller gain than this can be noise, and does not justify depending on a GPU driver. */
const GPU_GAIN_PERCENT = 10;

const NOTES = [
  'Proofs/s, Loaded: the rate, and the median time of a task, under an endless backlog. Alone: the time of a task on an idle worker.',
  'A task is a witness, its proof and the verification, for a registered circuit whose key is loaded. Batches of similar inputs and built-in circuits can be faster. The network is not included.',
  `The recommendation has the fewest threads within ${TOLERANCE_PERCENT}% of the best rate. On a host that has not joined a network, add --join TOKEN.`,
];
const AVX2_NOTE =
  'avx2: the wasm backend with the native kernel tier, which the threads of any GPU row use too. Its speedup is the rate over that of wasm with the same threads.';
const GPU_NOTES = [
  'GPU alone: the GPU gets every proof, and the threads only compute witnesses, blind and verify. webgpu: the GPU and the threads share the proofs, as on a worker.',
  "Speedup of a GPU row: the rate over that of the same threads alone. GPU share: the GPU's part of the proofs. Slots: the number of tasks in progress. The memory excludes the GPU and its process.",
  `snarkjs accepted the last proofs from the GPU. webgpu is recommended only on hardware, and if it gains at least ${GPU_GAIN_PERCENT}%.`,
];

/** Names what proves in a setup. If one of its steps fails, all of them are discarded. */
export const proverOf = ({ backend, kernel }: Setup): string => (backend === 'wasm' && kernel) || backend;
const seriesOf = (setup: Setup): string => (setup.forceGpu ? 'GPU alone' : proverOf(setup));
export const nameOf = (setup: Setup): string => `${seriesOf(setup)}, ${plural(setup.threads, 'thread')}`;

const rateOf = (setup: Setup, { steps }: CircuitSteps): number =>
  steps.find((step) => nameOf(step) === nameOf(setup))?.figures.proofs_per_s ?? 0;

/** Compares a GPU's step with the same threads and tier alone, and the native tier with WebAssembly. */
function speedupOf({ backend, threads, kernel, figures }: Step, circuit: CircuitSteps): number | undefined {
  const isGpu = backend === 'webgpu';
  const cpuRate = rateOf({ backend: 'wasm', threads, ...(isGpu && kernel && { kernel }) }, circuit);
  return (isGpu || kernel) && cpuRate > 0 ? significant(figures.proofs_per_s / cpuRate, 3) : undefined;
}

/** Compares the GPU and the threads together with the threads alone, if both were measured. */
function gpuHeadline(circuit: CircuitSteps): Headline | undefined {
  const shared = circuit.steps.find((step) => seriesOf(step) === 'webgpu');
  const speedup = shared && speedupOf(shared, circuit);
  if (speedup === undefined) return undefined;
  const share = significant(shared?.figures.gpu_share_percent ?? 0, 2);
  return {
    subject: 'the GPU and the CPU together',
    figure: `${speedup} times the CPU's rate, with ${share}% of the proofs from the GPU and ${significant(100 - share)}% from the CPU`,
  };
}

const shellWord = (text: string): string => (/^[\w.-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

export interface Conditions {
  /** The settings of the run that a worker needs too, by the names of their flags. */
  readonly flags?: Readonly<Record<string, unknown>>;
  readonly isGpuEmulated?: boolean;
}

/** Builds the findings. Every circuit must have a step that does not use the GPU. */
export function workerFindings(
  circuits: readonly CircuitSteps[],
  { flags = {}, isGpuEmulated = false }: Conditions = {},
): Findings {
  const first = circuits[0] as CircuitSteps;
  // The geometric mean gives slow and fast circuits the same weight. A setup that lacks a circuit scores 0.
  const scoreOf = (setup: Setup): number =>
    circuits.reduce((product, circuit) => product * rateOf(setup, circuit) ** (1 / circuits.length), 1);
  const onCpu = first.steps.filter(({ backend }) => backend !== 'webgpu');
  const worthGpu = Math.max(...onCpu.map(scoreOf)) * (1 + GPU_GAIN_PERCENT / 100);
  const onGpu = first.steps.filter((step) => seriesOf(step) === 'webgpu' && scoreOf(step) >= worthGpu);
  const steps = isGpuEmulated ? onCpu : [...onCpu, ...onGpu];
  const enough = Math.max(...steps.map(scoreOf)) * (1 - TOLERANCE_PERCENT / 100);
  const best = steps
    .filter((step) => scoreOf(step) >= enough)
    .sort((a, b) => a.threads - b.threads || scoreOf(b) - scoreOf(a))[0] as Step;
  const settings = Object.entries({ ...flags, ...(best.kernel && { 'zkp-kernel': best.kernel }) }).map(
    ([flag, value]) => ` --${flag}=${shellWord(String(value))}`,
  );
  const provers = circuits.flatMap((circuit) => circuit.steps.map(proverOf));
  return {
    headline: {
      subject: `throughput of ${first.params.circuit} with the recommended command`,
      figure: `${formatNumber(best.figures.proofs_per_s)} proofs/s`,
    },
    beside: gpuHeadline(first),
    results: circuits.map((circuit) => ({
      title: `a worker that proves ${circuit.params.circuit}`,
      params: circuit.params,
      axis: 'threads',
      rows: circuit.steps.map((step) => {
        const { proofs_per_s, gpu_share_percent, ...others } = step.figures;
        const speedup = speedupOf(step, circuit);
        return {
          name: nameOf(step),
          series: seriesOf(step),
          figures: { proofs_per_s, speedup, gpu_share_percent, ...others, threads: step.threads },
        };
      }),
    })),
    notes: [
      ...NOTES,
      ...(provers.includes('avx2') ? [AVX2_NOTE] : []),
      ...(provers.includes('webgpu') ? GPU_NOTES : []),
    ],
    command: `zkraft worker --threads ${best.threads} --backend ${best.backend}${settings.join('')}`,
  };
}

/**
 * Removes the absolute paths from a message, because they can name the user or a project. Those of the system's devices
 * and libraries stay. `known` lists paths that may contain spaces.
 */
export function withoutPaths(message: string, known: readonly (string | undefined)[]): string {
  return known
    .reduce<string>((text, path = '') => (path.includes(' ') ? text.replaceAll(path, '/path') : text), message)
    .replace(/(?<![\w.)])(?!\/(dev|usr)\/)(file:|[A-Z]:)?[/\\][^\s'"():;,]+/g, 'PATH');
}
