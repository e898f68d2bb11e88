/** The flags of each benchmark. */
import { availableParallelism } from 'node:os';
import { SPARSE_DEPTH_MAX, THREADS_MAX } from '../src/common/index.ts';
import {
  ascending,
  count,
  existingFile,
  list,
  names,
  type Option,
  oneOf,
  option,
  optional,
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
export type SparseCircuitName = `merkle-sparse-${number}`;
/** The circuits that have a source, and one that consists mostly of Poseidon hashes. */
export const CEREMONY_CIRCUITS = [
  ...CIRCUIT_NAMES.filter((name) => name !== 'semaphore-20' && name !== 'authv2'),
  'merkle-append-20-256',
] as const;
/** In the order of a run. The beacon precedes the contribution, so that both tools apply it to the same key. */
export const CEREMONY_STEPS = ['init', 'beacon', 'contribute', 'verify'] as const;
export const CIRCUIT_MEASURES = ['task', 'first', 'repeat', 'witness', 'warm'] as const;
export const BROWSER_MEASURES = ['later', 'first', 'warmed', 'memory'] as const;
const BROWSER_NAMES = ['chromium', 'firefox', 'webkit'] as const;
export type BrowserName = (typeof BROWSER_NAMES)[number];
export const TREE_MEASURES = [
  'local',
  'library',
  'path',
  'update',
  'rollback',
  'task',
  'queue',
  'references',
  'follow',
] as const;

/** The settings of a worker that affect its speed, besides the two that `bench worker` varies. */
export const WORKER_SETTINGS = [
  'worker.memory_mb',
  'zkp.kernel',
  'zkp.rewrite_calculators',
  'zkp.gpu_adapter',
  'zkp.command',
] as const;

/** The simulated workers share one process, in which each has three connections. */
const WORKERS_MAX = 2_000;
export const LOG_LEAVES_MAX = 24;
const ROWS_MAX = 10_000_000;
export const smallCount = count(1_000);
export const treeDepth = count(32, 'invalid_depth');

export const allCores = (): number => Math.min(THREADS_MAX, availableParallelism());

const threads: Option<number> = {
  describe: 'Threads for each prover [default: all cores]',
  parse: (value, flag) => (value === undefined ? allCores() : count(THREADS_MAX)(value, flag)),
};

const sampling = (runs: number) => ({
  runs: option('Samples per process', runs, smallCount),
  // With three launches, one process with an unfavourable memory layout does not determine the median.
  launches: option('Fresh processes in which each side runs', 3, smallCount),
  node: optional('Comma-separated Node.js executables to measure [default: the current one]', list(text)),
});

const merkle = { depth: option('Depth of the Merkle circuit, 1 to 32', 20, treeDepth), threads };
const kernel = option(
  'Kernel tier of zkraft: auto, avx2, fma2 or int2. Further tiers, as in avx2,fma2, take turns with the first',
  'auto',
  (value, flag) => [...new Set(list(oneOf(['auto', 'avx2', 'fma2', 'int2']))(value, flag))],
);
const proving = { ...merkle, kernel };

const cacheDir = optional('Directory for the built-in circuits [default: bench in the data directory]', text);

const ownCircuit = (input: string) => ({
  zkey: optional('Proving key of your own circuit', existingFile),
  wasm: optional('Witness calculator of your own circuit', existingFile),
  input: optional(input, existingFile),
  'cache-dir': cacheDir,
});

const SPARSE_CIRCUITS = Array.from(
  { length: SPARSE_DEPTH_MAX - 1 },
  (_, i): SparseCircuitName => `merkle-sparse-${i + 2}`,
);
const CIRCUITS_TEXT = `merkle-20, semaphore-20, sha256, rsa, email, authv2, dense-16 to dense-20 and merkle-sparse-2 to merkle-sparse-${SPARSE_DEPTH_MAX}`;

const circuitSelection = (fallback: string) => ({
  circuits: optional(
    `List of ${CIRCUITS_TEXT} [default: ${fallback}, unless --zkey is set]`,
    names([...CIRCUIT_NAMES, ...SPARSE_CIRCUITS], CIRCUITS_TEXT),
  ),
  ...ownCircuit('JSON input for your own circuit'),
});

export const OPTIONS = {
  worker: {
    ...circuitSelection('merkle-20'),
    threads: optional(
      "Numbers of threads, such as 8,16,32 [default: 1, and each quarter of a worker's default]",
      ascending(THREADS_MAX),
    ),
    backends: optional(
      'List of backends; webgpu is experimental [default: those available, except a software GPU]',
      text,
    ),
    seconds: option('Least duration of the backlog in each step', 5, count(600)),
  },
  circuits: {
    ...circuitSelection('the first four, or semaphore-20,sha256 in browsers'),
    browser: {
      ...optional('Prove in these browsers instead of Node.js: chromium, firefox, webkit', names(BROWSER_NAMES)),
      conflicts: ['rapidsnark', 'node', 'kernel'],
    },
    measures: optional(
      `Measures to take [default: ${CIRCUIT_MEASURES}, or ${BROWSER_MEASURES} in browsers]`,
      names([...new Set([...CIRCUIT_MEASURES, ...BROWSER_MEASURES])]),
    ),
    contenders: option('JavaScript provers to measure', 'zkraft,snarkjs', names(['zkraft', 'snarkjs'])),
    kernel,
    rapidsnark: optional(
      'Also compare calls with a finished witness with the rapidsnark executable at this path',
      existingFile,
    ),
    runs: optional('Samples per prover [default: 3, 5 in browsers, or 1 if a sample takes 20 s]', smallCount),
    threads: optional(
      "Threads for each prover [default: all cores, or a prover's choice in browsers]",
      count(THREADS_MAX),
    ),
    node: optional('Node.js executable to measure [default: the current one]', text),
  },
  ceremony: {
    circuits: option(
      'List of merkle-20, merkle-append-20-256, sha256, rsa, email and dense-16 to dense-20',
      'merkle-20,sha256',
      names(CEREMONY_CIRCUITS),
    ),
    'cache-dir': cacheDir,
    measures: option('List of init, beacon, contribute and verify', 'init,contribute,verify', names(CEREMONY_STEPS)),
    contenders: option('Tools to measure', 'zkraft,snarkjs', names(['zkraft', 'snarkjs'])),
    runs: option('Samples of each command', 1, smallCount),
    threads: { ...threads, describe: 'Threads for each tool [default: all cores]' },
  },
  prove: { ...proving, ...sampling(5) },
  batch: { ...proving, batch: option('Proofs per batch', 256, smallCount), ...sampling(2) },
  append: { ...proving, batch: option('Leaves per proof, a power of two', 256, smallCount), ...sampling(2) },
  verify: {
    ...merkle,
    measures: option('Kinds of verification to time', 'single,batch', names(['single', 'batch'])),
    ...sampling(10),
  },
  kernel: sampling(10),
  trees: {
    kind: option('Kind of the trees: fixed or sparse', 'fixed', oneOf(['fixed', 'sparse'])),
    sizes: option('Tree sizes, as log2 of the number of leaves or entries', '10,15,20', ascending(LOG_LEAVES_MAX)),
    depth: optional(
      'Depth of the trees [default: 20, or the largest size if that is greater; 64 for sparse trees]',
      count(SPARSE_DEPTH_MAX, 'invalid_depth'),
    ),
    measures: optional(
      'List of local, path, update, rollback, task, queue, references and follow (fixed), and library (sparse) [default: all]. Or blocks alone, for private paths in Chromium',
      names([...TREE_MEASURES, 'blocks']),
    ),
    batch: option('Proofs in the queue and references measures', 200, smallCount),
    events: option("Events in the follow measure, at most the tree's capacity", 100_000, count(2 ** 20)),
    runs: option('Repetitions of each measure', 3, smallCount),
    threads,
  },
  transfer: { sizes: option('Sizes of the key, in MiB', '128,512,2048', ascending(65_536)) },
  cluster: {
    url: {
      ...optional('Measure real tasks on the network of this gateway, instead of starting a cluster', text),
      conflicts: ['measures', 'workers', 'rate', 'history', 'threads', 'zkey', 'wasm', 'cache-dir'],
    },
    circuit: optional('With --url: ID of the circuit [default: the Merkle circuit nearest to depth 20]', text),
    measures: option(
      'List of throughput, failover, fairness, isolation, proving and job',
      'throughput',
      names(['throughput', 'failover', 'fairness', 'isolation', 'proving', 'job']),
    ),
    seconds: optional(
      'Duration of each step [default: throughput and --url 15, fairness 60, isolation 90]',
      count(600),
    ),
    workers: optional(
      'Numbers of workers [default: throughput 1,8,64; job 1,8, with 64 slots each]',
      ascending(WORKERS_MAX),
    ),
    rate: optional('throughput: tasks/s in the latency steps [default: half the peak rate]', count(100_000)),
    history: optional('throughput: numbers of stored tasks to test with, such as 1000,5000', ascending(ROWS_MAX)),
    tasks: optional(
      'throughput: tasks in an extra long run that records memory use; fairness: size of each backlog [default: 20000]; job: rows [default: 30000]; with --url: size of the only backlog',
      count(ROWS_MAX),
    ),
    runs: optional('Samples [default: failover 10, fairness, isolation and --url 5, proving 3]', smallCount),
    threads,
    batch: option('proving and --url: proofs per batch', 100, smallCount),
    ...ownCircuit('JSON array of different inputs for your own circuit: at least --batch, or 2 with --url'),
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

export type OwnCircuit = Readonly<Record<'zkey' | 'wasm' | 'input', string>>;

/** Returns the paths in `--zkey`, `--wasm` and `--input`, if any. Throws `usage` if only some of them are set. */
export function ownCircuitOf({ zkey, wasm, input }: Partial<OwnCircuit>): OwnCircuit | undefined {
  if (zkey && wasm && input) return { zkey, wasm, input };
  if (!(zkey || wasm || input)) return undefined;
  const missing = zkey ? (wasm ? 'input' : 'wasm') : 'zkey';
  throw usage(missing, 'is missing; --zkey, --wasm and --input must be used together');
}
