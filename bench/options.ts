/** The flags of each benchmark. */
import { availableParallelism } from 'node:os';
import {
  MERKLE_DEPTH_MAX,
  parseDurationMs,
  readCgroupLimits,
  SPARSE_DEPTH_MAX,
  THREADS_MAX,
} from '../src/common/index.ts';
import {
  ascending,
  count,
  durationMs,
  existingFile,
  list,
  names,
  oneOf,
  option,
  optional,
  rates,
  text,
  usage,
  type ValuesOf,
} from './harness/flags.ts';

export const CIRCUIT_NAMES = [
  'merkle-20',
  'semaphore-20',
  'sha256',
  'rsa',
  'email',
  'authv2',
  'dense-16',
  'dense-17',
  'dense-18',
  'dense-19',
  'dense-20',
] as const;
export type MerkleCircuitName = `merkle-${number}`;
export type SparseCircuitName = `merkle-sparse-${number}`;
export const CIRCUIT_MEASURES = ['task', 'first', 'witness'] as const;
export const BROWSER_MEASURES = ['later', 'first', 'warmed', 'memory'] as const;
const BROWSER_NAMES = ['chromium', 'firefox', 'webkit'] as const;
export type BrowserName = (typeof BROWSER_NAMES)[number];
/** The measures of `bench trees`, with their help texts. */
const TREE_MEASURES = {
  hash: 'Poseidon, beside circomlibjs',
  import: 'time and storage of trees import',
  path: 'reading a path',
  update: 'changing one leaf',
  local: 'an import, beside trees root',
  library: 'a sparse import, beside @iden3/js-merkletree',
  follow: 'following a simulated contract',
  blocks: 'finding a path privately in Chromium; cannot be combined',
};

/** The settings of a worker that affect its speed, besides those that `bench worker` varies. */
export const WORKER_SETTINGS = [
  'worker.memory_mb',
  'zkp.kernel',
  'zkp.rewrite_calculators',
  'zkp.gpu_adapter',
  'zkp.gpu_memory_mb',
  'zkp.command',
] as const;

const LOG_LEAVES_MAX = 24;
export const smallCount = count(1_000);

export const allCores = (): number => Math.min(THREADS_MAX, availableParallelism(), Math.ceil(readCgroupLimits().cpus));

export const cacheDir = optional('Directory for the built-in circuits [default: bench in the data directory]', text);

const ownCircuit = (input: string) => ({
  zkey: optional('Proving key of your own circuit', existingFile),
  wasm: optional('Witness calculator of your own circuit', existingFile),
  input: optional(input, existingFile),
  'cache-dir': cacheDir,
});

const depths = (first: number, last: number): number[] => Array.from({ length: last - first + 1 }, (_, i) => first + i);
const ALL_CIRCUITS = new Set([
  ...depths(1, MERKLE_DEPTH_MAX).map((depth): MerkleCircuitName => `merkle-${depth}`),
  ...CIRCUIT_NAMES,
  ...depths(2, SPARSE_DEPTH_MAX).map((depth): SparseCircuitName => `merkle-sparse-${depth}`),
]);
const CIRCUITS_TEXT = `merkle-1 to merkle-${MERKLE_DEPTH_MAX}, semaphore-20, sha256, rsa, email, authv2, dense-16 to dense-20 and merkle-sparse-2 to merkle-sparse-${SPARSE_DEPTH_MAX}`;

const rounds = optional(
  'Rounds, in each of which everything that is compared takes a turn [default: 3 to 10, as many as fit in about 80 s]',
  smallCount,
);

const circuitSelection = (fallback: string) => ({
  circuits: optional(
    `List of ${CIRCUITS_TEXT} [default: ${fallback}, unless --zkey is set]`,
    names([...ALL_CIRCUITS], CIRCUITS_TEXT),
  ),
  ...ownCircuit('JSON input for your own circuit'),
});

const gate = {
  'fail-if-slower': optional(
    'Exit with 0 if the slowdown is surely below this percentage, with 3 if surely above, and otherwise with 4',
    (value, flag) => {
      if (/^\d{1,4}(\.\d+)?%?$/.test(value)) return Number.parseFloat(value);
      throw usage(flag, `must be a percentage, such as 10; received ${value}`);
    },
  ),
  by: option('The time by which to compare versions: cpu or wall', 'cpu', oneOf(['cpu', 'wall'])),
};

export const OPTIONS = {
  worker: {
    ...circuitSelection('merkle-20'),
    threads: optional(
      "Numbers of threads to compare with a worker's default, such as 8,16 [default: half of it]",
      ascending(THREADS_MAX),
    ),
    backends: optional(
      'Backends to compare with wasm: webgpu (experimental), command, snarkjs [default: a hardware GPU and zkp.command]',
      text,
    ),
    runs: rounds,
    seconds: option('Least duration of each turn', 1, count(600)),
  },
  circuits: {
    ...circuitSelection('merkle-20, or semaphore-20 in browsers'),
    'baseline-zkey': optional('Proving key of an earlier version, to measure in the same rounds', existingFile),
    'baseline-wasm': optional('Witness calculator of that version', existingFile),
    'baseline-input': optional('JSON input for that version [default: the input of the circuit]', existingFile),
    ...gate,
    'time-limit': {
      ...option('Time for which a gate takes rounds until it can decide', '90s', parseDurationMs),
      conflicts: ['runs'],
    },
    browser: {
      ...optional('Prove in these browsers instead of Node.js: chromium, firefox, webkit', names(BROWSER_NAMES)),
      conflicts: ['rapidsnark', 'node', 'kernel', 'baseline-zkey', 'baseline-wasm', 'baseline-input', 'fail-if-slower'],
    },
    measures: optional(
      'What to time: task (a witness and its proof, with the key loaded), first (a whole command) and witness. In browsers: later (proofs after the first), first, warmed (the first after prover.warm) and memory [default: task,first; task in a gate; later,first in browsers]',
      names([...new Set([...CIRCUIT_MEASURES, ...BROWSER_MEASURES])]),
    ),
    contenders: optional(
      'JavaScript provers to measure [default: zkraft,snarkjs, or zkraft with a baseline]',
      names(['zkraft', 'snarkjs']),
    ),
    kernel: option(
      'Kernel tier of zkraft: auto, native, avx512, avx2, fma2 or int2. Further tiers, as in auto,native, are compared with the first',
      'auto',
      list(oneOf(['auto', 'native', 'avx512', 'avx2', 'fma2', 'int2'])),
    ),
    rapidsnark: optional(
      'Also compare calls with a finished witness with the rapidsnark executable at this path',
      existingFile,
    ),
    runs: rounds,
    threads: optional(
      "Threads for each prover [default: all cores, or a prover's choice in browsers]",
      count(THREADS_MAX),
    ),
    node: optional('Node.js executable to measure [default: the current one]', text),
  },
  compare: gate,
  trees: {
    kind: option('Kind of the trees: fixed or sparse', 'fixed', oneOf(['fixed', 'sparse'])),
    sizes: option('Tree sizes, as log2 of the number of leaves or entries', '10,18', ascending(LOG_LEAVES_MAX)),
    depth: optional(
      'Depth of the trees [default: 20, or the largest size if that is greater; 64 for sparse trees]',
      count(SPARSE_DEPTH_MAX, 'invalid_depth'),
    ),
    measures: option(
      `List of ${Object.entries(TREE_MEASURES)
        .map(([name, help]) => `${name} (${help})`)
        .join(', ')}`,
      'hash,import,path,update',
      names(Object.keys(TREE_MEASURES) as (keyof typeof TREE_MEASURES)[]),
    ),
    events: option("Events in the follow measure, at most the tree's capacity", 100_000, count(2 ** 20)),
    runs: option('Repetitions of each measure', 3, smallCount),
  },
  cluster: {
    url: {
      ...optional("Measure the network at this gateway's URL [default: start a cluster with one worker here]", text),
      conflicts: ['threads', 'zkey', 'wasm', 'cache-dir'],
    },
    circuit: optional('With --url: ID of the circuit [default: the Merkle circuit nearest to depth 20]', text),
    ...ownCircuit('JSON array of two or more different inputs, for --zkey or --circuit'),
    template: {
      ...optional("With --circuit: a job's template, in place of --input", existingFile),
      conflicts: ['input'],
    },
    rows: optional("The job's rows, for --template", existingFile),
    rate: { ...optional('Measure the latency at these tasks per second, such as 0.5,20', rates), conflicts: ['runs'] },
    p95: {
      ...optional('Find the highest rate with this latency, such as 2s, and the workers for --rate', durationMs),
      conflicts: ['runs'],
    },
    threads: optional("Threads of the local cluster's worker [default: a worker's default]", count(THREADS_MAX)),
    runs: rounds,
    seconds: optional(
      'Seconds of each turn [default: 6], or of each rate [default: about 20, or more for a low rate]',
      count(3_600),
    ),
  },
};

/** The parsed flags of one benchmark. */
export type Options<Name extends keyof typeof OPTIONS> = ValuesOf<(typeof OPTIONS)[Name]>;

/** Returns the measures that `--measures` selects from `available`. Throws `usage` if it names another. */
export function selectMeasures<Measure extends string>(
  { measures }: { readonly measures: readonly string[] | undefined },
  available: readonly Measure[],
  condition: string,
): Measure[] {
  const other = measures?.find((measure) => !available.includes(measure as Measure));
  if (other) throw usage('measures', `accepts only ${available.join(', ')} ${condition}; received ${other}`);
  return available.filter((measure) => measures?.includes(measure) ?? true);
}

export const contendersOf = (options: Options<'circuits'>): readonly ('zkraft' | 'snarkjs')[] =>
  options.contenders ?? (options['baseline-zkey'] === undefined ? ['zkraft', 'snarkjs'] : ['zkraft']);

export type OwnCircuit = Readonly<Record<'zkey' | 'wasm' | 'input', string>>;

/** Returns the paths in `--zkey`, `--wasm` and `--input`, if any. Throws `usage` if only some of them are set. */
export function ownCircuitOf({ zkey, wasm, input }: Partial<OwnCircuit>): OwnCircuit | undefined {
  if (zkey && wasm && input) return { zkey, wasm, input };
  if (!(zkey || wasm || input)) return undefined;
  const missing = zkey ? (wasm ? 'input' : 'wasm') : 'zkey';
  throw usage(missing, 'is missing; --zkey, --wasm and --input must be used together');
}
