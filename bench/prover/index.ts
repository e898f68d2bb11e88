/**
 * The benchmarks that compare one operation of zkraft with a baseline in warm processes. Each function lists the cases
 * of one benchmark, and `contender-process.ts` maps the name of a contender to its module.
 */
import { builtInCircuit, type KernelChoice, merkleCircuitId } from '../../src/prover/internal.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import { stallWarnings } from '../harness/machine.ts';
import type { Findings, Params, Result } from '../harness/report.ts';
import { comparisonText, significant, timingOf } from '../harness/statistics.ts';
import type { Options } from '../options.ts';
import { PROOFS, prepareCircuitFiles, prepareProofs } from './circuit-files.ts';
import { compare, startContender } from './compare.ts';
import type { ContenderName } from './contender-process.ts';

export interface Case<Name = ContenderName> {
  /** The operation whose time is reported. */
  readonly title: string;
  readonly params: Params;
  readonly sides: readonly [ours: Name, baseline: Name];
  /** Minimum number of untimed operations, which give V8 time to optimize the hot code in the background. */
  readonly warmUp: number;
}

interface Plan {
  readonly cases: readonly Case<string>[];
  /** The entry point of the contenders' processes. Default: `contender-process.js` in this directory. */
  readonly script?: URL;
  /** The built-in circuit that the contenders read, and whether they also need proofs for it. */
  readonly circuit?: { readonly id: string; readonly depth: number; readonly needsProofs?: boolean };
  /** Index of the case that the headline describes. Default: 0. */
  readonly headline?: number;
  readonly notes?: readonly string[];
}

const WARM_PROVING_NOTES = [
  'These times exclude startup and key loading. The keys come from zkraft setup, which makes zkraft faster.',
  'zkraft bench circuits measures whole commands with standard keys.',
];
const LINKS_PER_THREAD = 4;

export const merkle = (depth: number) => ({ id: merkleCircuitId(depth), depth });

/** One Merkle proof with the keys in memory. Both sides generate the witness, prove and verify. */
export function prove(options: Options<'prove'>, context: BenchContext): Promise<Findings> {
  const { depth, threads } = options;
  const cases: Case[] = [
    { title: 'one Merkle proof', params: { depth, threads }, sides: ['prove', 'snarkjs prove'], warmUp: 12 },
  ];
  return measure({ cases, circuit: merkle(depth), notes: WARM_PROVING_NOTES }, options, context);
}

/**
 * A batch of adjacent leaves of one tree, each with its own external hash. Both sides generate witnesses, prove and
 * verify. snarkjs has no batch mode, so it proves a few of the same leaves individually.
 */
export function batch(options: Options<'batch'>, context: BenchContext): Promise<Findings> {
  const { depth, threads } = options;
  const params = { depth, threads, batch: options.batch };
  const cases: Case[] = [
    { title: 'one Merkle proof in a batch', params, sides: ['batch', 'snarkjs batch'], warmUp: 3 },
  ];
  return measure({ cases, circuit: merkle(depth), notes: WARM_PROVING_NOTES }, options, context);
}

/**
 * Appended leaves with the circuit `merkle-append-<depth>-<batch>`. Both sides plan the links, generate the witnesses,
 * prove and verify. zkraft proves a single link, and then a chain with several links per thread. snarkjs always proves
 * a single link with all its threads.
 */
export function append(options: Options<'append'>, context: BenchContext): Promise<Findings> {
  const { depth, threads, batch: leaves } = options;
  const id = `merkle-append-${depth}-${leaves}`;
  if (!builtInCircuit(id))
    throw usage('batch', `must be a power of two that a tree of depth ${depth} can hold; received ${leaves}`);
  const chain = Math.min(threads * LINKS_PER_THREAD, 2 ** depth / leaves);
  const cases = [...new Set([1, chain])].map(
    (links): Case => ({
      title: `one appended leaf in ${links === 1 ? 'a single link' : `a chain of ${links} links`}`,
      params: { depth, threads, batch: leaves, links },
      sides: ['append', 'snarkjs append'],
      warmUp: 2,
    }),
  );
  return measure({ cases, circuit: { id, depth }, headline: -1, notes: WARM_PROVING_NOTES }, options, context);
}

/**
 * Verification with a key that is already loaded. Both sides parse proofs in snarkjs's JSON format, validate their
 * points and compute the pairings. zkraft uses one thread. snarkjs has no batch verification.
 */
export function verify(options: Options<'verify'>, context: BenchContext): Promise<Findings> {
  const { depth, threads, measures } = options;
  const cases: Record<(typeof measures)[number], Case> = {
    single: { title: 'one verification', params: { depth, threads }, sides: ['verify', 'snarkjs verify'], warmUp: 200 },
    batch: {
      title: 'one verification in a batch',
      params: { depth, threads, proofs: PROOFS },
      sides: ['verify batch', 'snarkjs verify'],
      warmUp: 4 * PROOFS,
    },
  };
  const circuit = { ...merkle(depth), needsProofs: true };
  return measure({ cases: measures.map((name) => cases[name]), circuit }, options, context);
}

/**
 * Two-input Poseidon on one thread. zkraft hashes several pairs at once in SIMD lanes, and its time includes decoding
 * the inputs and encoding the outputs. circomlibjs hashes one pair at a time in its internal representation.
 */
export function hash(options: Options<'kernel'>, context: BenchContext): Promise<Findings> {
  const cases: Case[] = [{ title: 'one Poseidon hash', params: {}, sides: ['hash', 'circomlibjs hash'], warmUp: 2 }];
  return measure({ cases }, options, context);
}

/** Measures every case with each Node executable. Each kernel tier is a contender, and ratios refer to the first. */
export async function measure(
  { cases, script, circuit, headline = 0, notes = [] }: Plan,
  options: Options<'kernel'> & { readonly threads?: number; readonly kernel?: readonly KernelChoice[] },
  context: BenchContext,
): Promise<Findings> {
  const { runs, launches, threads = 1, node: executables = [process.execPath], kernel: kernels = ['auto'] } = options;
  const circuitDir = context.workDir;
  if (circuit) await prepareCircuitFiles(circuit, context);
  if (circuit?.needsProofs) {
    context.onProgress(0, 'generating the proofs to verify');
    await prepareProofs(circuitDir);
  }
  const results: Result[] = [];
  const versions = new Set<string | undefined>();
  for (const executable of executables) {
    for (const { title, params, sides, warmUp } of cases) {
      const { onProgress, signal } = partOf(context, results.length, executables.length * cases.length);
      const onRound = (fraction: number): void => onProgress(fraction, `timing ${title}`);
      onProgress(0, `warming up for ${title}`);
      const start = (contender: string, kernel: KernelChoice) => () =>
        startContender({ contender, params, threads, kernel, circuitDir, warmUp }, executable, signal, script);
      const starts = [...kernels.map((kernel) => start(sides[0], kernel)), start(sides[1], 'auto')];
      const measured = await compare(starts, { launches, runs, onRound });
      const rows = measured.map(({ ready, samples }, i) => {
        const { wall_ms, ...others } = timingOf(samples, i === 0 ? undefined : measured[0]?.samples);
        const figures = { wall_ms, operations_per_s: significant(1000 / wall_ms), ...others };
        return { name: ready.name, baseline: i >= kernels.length, figures };
      });
      const node = measured[0]?.ready.node ?? '';
      versions.add(node);
      results.push({ title, params: { ...params, launches, runs, ...(executables.length > 1 && { node }) }, rows });
    }
  }
  const { title, rows } = results.at(headline) as Result;
  return {
    node: [...versions].join(', '),
    headline: { subject: title, figure: comparisonText(rows) },
    results,
    notes,
    warnings: stallWarnings(results),
  };
}
