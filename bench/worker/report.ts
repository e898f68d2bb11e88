/** Turns the samples of `zkraft bench worker` into the cost of a million proofs, comparisons and a recommendation. */
import { plural, shellWord } from '../../src/common/index.ts';
import { CORE_HOURS_NOTE, costFigures, costText } from '../harness/cost.ts';
import { disturbanceWarnings, peakOtherLoad } from '../harness/machine.ts';
import {
  type Answer,
  type Estimate,
  type Findings,
  figuresOf,
  type Params,
  type Result,
  type Row,
} from '../harness/report.ts';
import { estimateOf, geometricMean, mean, ratioOf, roundsOf, speedupText } from '../harness/statistics.ts';
import type { Turn } from './prover-process.ts';

/** The settings that the benchmark varies. */
export interface Setup {
  /** Says how the setup differs from a worker's default. */
  readonly name: string;
  readonly backend: string;
  readonly threads: number;
  /** The value of `zkp.kernel` if the threads prove with the addon. A setup has `avx2` only if `native` does not select it. */
  readonly kernel?: 'native' | 'avx2';
  /** True if the GPU proves everything. A worker has no such setting. */
  readonly forceGpu?: boolean;
}

export interface CircuitTurns {
  readonly facts: Params & { readonly circuit: string };
  /** The turns of each workload and setup, in the order of the rounds. */
  readonly series: readonly { readonly workload: string; readonly setup: Setup; readonly turns: readonly Turn[] }[];
}

export interface Conditions {
  /** The setups that every circuit has. The first is a worker's default. */
  readonly setups: readonly [Setup, ...Setup[]];
  readonly cores: number;
  /** The settings of the run that a worker needs too, by the names of their flags. */
  readonly flags?: Readonly<Record<string, unknown>>;
  readonly isGpuEmulated?: boolean;
}

/** A setup keeps one process, so its interval omits the few percent by which equal processes differ. */
const SPEEDUP_MIN = 1.05;
/** A smaller gain than this does not justify depending on a GPU driver. */
const GPU_SPEEDUP_MIN = 1.1;

const NOTES = [
  'Proofs/s: the rate with all slots full. A task is a witness, its proof and the verification, with the key loaded. The network is not included.',
  'Merkle tasks run in chunks of up to 16, as a leader assigns them, and with the keys that zkraft setup makes. Adjacent leaves share more work than random ones. Other circuits prove one input repeatedly.',
  CORE_HOURS_NOTE,
  "Speedup: the rate over the default's in the same round.",
  `The recommendation departs from the settings of the run only if the whole interval of a speedup is above ${SPEEDUP_MIN}, and the machine was idle. On a host that has not joined a network, add --join-file FILE.`,
];
const GPU_NOTES = [
  'GPU alone: the GPU gets every proof, and the threads only compute witnesses, blind and verify. GPU and CPU: both share the proofs, as on a worker.',
  `The memory and the core-hours exclude the GPU. It is recommended only on hardware, and if it is at least ${GPU_SPEEDUP_MIN} times as fast as the best other setup.`,
];

const seriesOf = (setup: Setup, { series }: CircuitTurns) => series.filter((each) => each.setup === setup);
const ratesOf = (turns: readonly Turn[]): number[] => turns.map(({ proofsPerSecond }) => proofsPerSecond);

/**
 * Returns the mean load of other processes in each round. A turn is so short that even on an idle machine, some background
 * task fills a part of one. That only widens the intervals.
 */
function loadByRound({ series }: CircuitTurns): Pick<Turn, 'otherLoadPercent'>[] {
  return (series[0]?.turns ?? []).map((_, round) => {
    const loads = series.flatMap(({ turns }) => turns[round]?.otherLoadPercent ?? []);
    return { otherLoadPercent: loads.length > 0 ? mean(loads) : undefined };
  });
}

/** Compares two setups on all workloads of the circuits. Geometric means give slow and fast ones the same weight. */
function speedupOf(setup: Setup, reference: Setup, circuits: readonly CircuitTurns[]): Estimate {
  const scoresOf = (each: Setup): number[] => {
    const rates = circuits.flatMap((circuit) => seriesOf(each, circuit)).map(({ turns }) => ratesOf(turns));
    const rounds = Math.min(...rates.map(({ length }) => length));
    return Array.from({ length: rounds }, (_, round) => geometricMean(rates.map((own) => own[round] as number)));
  };
  return ratioOf(scoresOf(setup), scoresOf(reference));
}

/** Returns the setup that only sets `zkp.kernel` to `kernel`. */
const setupWith = (kernel: Setup['kernel'], setups: readonly Setup[]): Setup | undefined =>
  setups.find((setup) => setup.kernel === kernel && setup.backend === 'wasm');

/** Returns the default, unless the intervals show that another setup is faster. */
function fastestSetup(circuits: readonly CircuitTurns[], { setups, isGpuEmulated }: Conditions): Setup {
  const [standard, ...others] = setups;
  const leastSpeedup = (setup: Setup, reference: Setup): number => speedupOf(setup, reference, circuits).low ?? 0;
  const onCpu = others.filter((setup) => setup.backend !== 'webgpu' && leastSpeedup(setup, standard) > SPEEDUP_MIN);
  const [fastest = standard] = onCpu.sort((a, b) => leastSpeedup(b, standard) - leastSpeedup(a, standard));
  // `native` also suits other hosts, so `avx2` has to be clearly faster to replace it.
  const native = setupWith('native', onCpu);
  const prefersNative = native && fastest.kernel === 'avx2' && leastSpeedup(fastest, native) <= SPEEDUP_MIN;
  const best = prefersNative ? native : fastest;
  const onGpu = others.find(({ backend, forceGpu }) => backend === 'webgpu' && !forceGpu && !isGpuEmulated);
  return onGpu && leastSpeedup(onGpu, best) >= GPU_SPEEDUP_MIN ? onGpu : best;
}

function commandOf({ backend, threads, kernel }: Setup, { setups: [standard], flags }: Conditions): string {
  const settings = {
    ...(threads !== standard.threads && { threads }),
    ...(backend !== standard.backend && { backend }),
    // The program's paths can be private, so the user fills them in.
    ...(backend === 'command' && { 'zkp-command': 'COMMAND' }),
    ...flags,
    ...(kernel && { 'zkp-kernel': kernel }),
  };
  const words = Object.entries(settings).map(([flag, value]) => `--${flag}=${shellWord(String(value))}`);
  return ['zkraft worker', ...words].join(' ');
}

function comparisonResult(circuit: CircuitTurns, { setups }: Conditions): Result {
  const [standard] = setups;
  const rows = setups.map((setup) => {
    const series = seriesOf(setup, circuit);
    const rates = series.map(({ workload, turns }) =>
      figuresOf(`${workload.replace(' ', '_')}_per_s`, estimateOf(ratesOf(turns))),
    );
    const turns = series.flatMap((each) => each.turns);
    const figures = {
      ...Object.assign({}, ...rates),
      ...(setup === standard ? { speedup: undefined } : figuresOf('speedup', speedupOf(setup, standard, [circuit]))),
      gpu_share_percent: setup.backend === 'webgpu' ? Math.round(mean(turns.map((t) => t.gpuSharePercent))) : undefined,
      peak_rss_mb: Math.round(Math.max(...turns.map(({ peakRssMb }) => peakRssMb))),
    };
    return { name: setup.name, baseline: setup === standard, figures };
  });
  const params = { ...circuit.facts, runs: circuit.series[0]?.turns.length ?? 0 };
  return { title: `settings of a worker that proves ${circuit.facts.circuit}`, params, rows };
}

export function workerFindings(circuits: readonly CircuitTurns[], conditions: Conditions): Findings {
  const { setups, cores } = conditions;
  const [standard, ...others] = setups;
  const otherLoadPercent = peakOtherLoad(circuits.flatMap(loadByRound));
  const costsWith = (setup: Setup) =>
    circuits.flatMap((circuit) =>
      seriesOf(setup, circuit).map(({ workload, turns }) => ({
        circuit: circuit.facts.circuit,
        workload,
        figures: costFigures(ratesOf(turns), Math.min(cores, setup.threads)),
        rounds: roundsOf(turns.map(({ proofsPerSecond, cpuMs }) => ({ wallMs: 1_000 / proofsPerSecond, cpuMs }))),
      })),
    );
  const costRows = (setup: Setup): Row[] =>
    costsWith(setup).map(({ circuit, workload, figures, rounds }) => {
      const words = [circuits.length > 1 && circuit, workload, setup !== standard && setup.name];
      return { name: words.filter(Boolean).join(', '), figures, rounds };
    });
  const title = `this host, by default with ${plural(standard.threads, 'thread')} of WebAssembly`;
  const [only] = circuits.length === 1 ? circuits : [];
  const fastest = fastestSetup(circuits, conditions);
  const rows = [...new Set([standard, fastest])].flatMap(costRows);
  const summary: Result = { title, params: only?.facts ?? {}, rows };
  const isDisturbed = disturbanceWarnings(otherLoadPercent ?? 0, summary).length > 0;
  const [native, avx2] = [setupWith('native', setups), setupWith('avx2', setups)];
  const referencesOf = (setup: Setup): Setup[] => {
    // A setup with a GPU also uses the native CPU kernels, and the default does not. A comparison with the default
    // would therefore credit the GPU with the speedup of those kernels.
    if (setup.backend === 'webgpu') return [setupWith(setup.kernel, setups) ?? standard];
    return setup === native && avx2 ? [standard, avx2] : [standard];
  };
  const answers: Answer[] = [
    ...costsWith(standard).map(({ circuit, workload, figures }) => ({
      subject: `${workload} of ${circuit}`,
      figure: costText(figures, 'host'),
    })),
    ...others.flatMap((setup) =>
      referencesOf(setup).map((reference) => ({
        subject: setup.name,
        figure: speedupText(speedupOf(setup, reference, circuits), reference.name, SPEEDUP_MIN),
      })),
    ),
  ];
  return {
    answers,
    results: [summary, ...circuits.map((circuit) => comparisonResult(circuit, conditions))],
    notes: setups.some(({ backend }) => backend === 'webgpu') ? [...NOTES, ...GPU_NOTES] : NOTES,
    warnings: isDisturbed ? ['the run was disturbed, so the recommendation keeps the settings of the run.'] : [],
    otherLoadPercent,
    command: commandOf(isDisturbed ? standard : fastest, conditions),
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
