/** The flags of the contributors' benchmarks. */

import { THREADS_MAX } from '../../src/common/index.ts';
import { ascending, count, names, option, optional, text, type ValuesOf } from '../harness/flags.ts';
import { allCores, CIRCUIT_NAMES, cacheDir, smallCount } from '../options.ts';

/** The circuits that have a source, and one that consists mostly of Poseidon hashes. */
const CEREMONY_CIRCUITS = [
  ...CIRCUIT_NAMES.filter((name) => name !== 'semaphore-20' && name !== 'authv2'),
  'merkle-append-20-256',
] as const;
/** In the order of a run. The beacon precedes the contribution, so that both tools apply it to the same key. */
export const CEREMONY_STEPS = ['init', 'beacon', 'contribute', 'verify'] as const;

/** The simulated workers share one process, in which each has three connections. */
const WORKERS_MAX = 2_000;
const ROWS_MAX = 10_000_000;
const threads = option('Threads for each prover', allCores(), count(THREADS_MAX));
const treeDepth = count(32, 'invalid_depth');

const sampling = {
  runs: option('Samples per process', 10, smallCount),
  launches: option('Fresh processes in which each side runs', 3, smallCount),
  node: optional('Node.js executable to measure [default: the current one]', text),
};

export const INTERNAL_OPTIONS = {
  gpu: {
    circuits: option('List of circuits, as for zkraft bench circuits', 'merkle-20', names(CIRCUIT_NAMES)),
    'cache-dir': cacheDir,
    form: optional(
      'Form of the shaders: wide, narrow or interpreted [default: the fastest]',
      names(['wide', 'narrow', 'interpreted']),
    ),
    seconds: option('Least duration of each measurement', 3, count(600)),
    threads,
  },
  verify: {
    depth: option('Depth of the Merkle circuit, 1 to 32', 20, treeDepth),
    threads: option('Threads of snarkjs, which verifies fastest with one; zkraft always uses one', 1, smallCount),
    measures: option('Kinds of verification to time', 'single,batch', names(['single', 'batch'])),
    ...sampling,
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
    runs: option('Samples of each command', 3, smallCount),
    threads,
  },
  cluster: {
    measures: option(
      'List of throughput, failover, fairness, isolation and job',
      'throughput',
      names(['throughput', 'failover', 'fairness', 'isolation', 'job']),
    ),
    seconds: optional('Duration of each step [default: throughput 15, fairness 60, isolation 90]', count(600)),
    workers: optional(
      'Numbers of workers [default: throughput 1,8,64; job 1,8, with 64 slots each]',
      ascending(WORKERS_MAX),
    ),
    rate: optional('throughput: tasks/s in the latency steps [default: half the peak rate]', count(100_000)),
    tasks: optional('fairness: size of each backlog [default: 20000]; job: rows [default: 30000]', count(ROWS_MAX)),
    runs: optional('Samples [default: failover 10, fairness and isolation 5]', smallCount),
    threads,
  },
};

/** The parsed flags of one benchmark. */
export type InternalOptions<Name extends keyof typeof INTERNAL_OPTIONS> = ValuesOf<(typeof INTERNAL_OPTIONS)[Name]>;
export type ClusterOptions = InternalOptions<'cluster'>;
