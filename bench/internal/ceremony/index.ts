/**
 * `npm run bench:internal -- ceremony`: compares the commands of a phase 2 ceremony with those of snarkjs.
 *
 * A run is one ceremony for each tool. The tools take turns, and each continues from the key that the other wrote, so
 * the timed commands also check each other's results.
 */
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileDigest, VERSION } from '../../../src/common/index.ts';
import { parseR1cs } from '../../../src/prover/formats/index.ts';
import { domainSizeOf } from '../../../src/prover/setup/index.ts';
import { cached, compileBuiltIn } from '../../circuits/fixtures.ts';
import { type BenchContext, failure, partOf } from '../../harness/benchmark.ts';
import { answersOf } from '../../harness/comparison.ts';
import { readIntoPageCache, runMeasured } from '../../harness/external-process.ts';
import type { Findings, Result } from '../../harness/report.ts';
import { type Sample, timingOf } from '../../harness/statistics.ts';
import { snarkjsArgs, snarkjsFile, versionOf } from '../../prover/snarkjs-curve.ts';
import { CEREMONY_STEPS, type InternalOptions } from '../options.ts';
import { writePtau } from './ptau.ts';

type CeremonyOptions = InternalOptions<'ceremony'>;
type Step = (typeof CEREMONY_STEPS)[number];
type Tool = CeremonyOptions['contenders'][number];
type Inputs = Readonly<Record<'r1cs' | 'ptau', string>>;
type StepSample = Sample & { readonly step: Step; readonly tool: Tool };

const BEACON_HASH = '0123456789abcdef'.repeat(4);
/** The least that the tools accept, so that hashing the beacon takes no noticeable time. */
const BEACON_ITERATIONS_EXP = '10';

/** The arguments of each step. `key` is the key that it reads, and `out` the key that it writes. */
const COMMANDS: Record<Step, (files: Inputs & Record<'key' | 'out', string>) => Record<Tool, string[]>> = {
  init: ({ r1cs, ptau, out }) => ({
    zkraft: ['init', '--r1cs', r1cs, '--ptau', ptau, '--out', out],
    snarkjs: ['groth16', 'setup', r1cs, ptau, out],
  }),
  beacon: ({ key, out }) => ({
    zkraft: ['beacon', key, '--out', out, '--hash', BEACON_HASH, '--iterations-exp', BEACON_ITERATIONS_EXP],
    snarkjs: ['zkey', 'beacon', key, out, BEACON_HASH, BEACON_ITERATIONS_EXP],
  }),
  contribute: ({ key, out }) => ({
    zkraft: ['contribute', key, '--out', out],
    snarkjs: ['zkey', 'contribute', key, out, '--entropy=benchmark'],
  }),
  verify: ({ r1cs, ptau, key }) => ({
    zkraft: ['verify', key, '--r1cs', r1cs, '--ptau', ptau],
    snarkjs: ['zkey', 'verify', r1cs, ptau, key],
  }),
};

/** Measures each circuit, and saves the findings after each. */
export async function ceremony(options: CeremonyOptions, context: BenchContext): Promise<Findings> {
  const { circuits, measures, contenders, threads, runs } = options;
  const { signal } = context;
  const cacheDir = join(options['cache-dir'] ?? join(context.dataDir, 'bench'), 'ceremony');
  const results: Result[] = [];
  for (const [i, circuit] of circuits.entries()) {
    const onProgress = (fraction: number, stage: string): void =>
      partOf(context, i, circuits.length).onProgress(fraction, `${circuit}: ${stage}`);
    const r1cs = await cached(join(cacheDir, `${circuit}.r1cs`), async (path, scratch) => {
      const compiled = await compileBuiltIn(circuit, scratch, { signal, onStage: (stage) => onProgress(0, stage) });
      await writeFile(path, compiled.r1cs);
    });
    const { constraints, publics } = parseR1cs(await readFile(r1cs));
    const domainSize = domainSizeOf({ constraints, publics });
    const ptau = await cached(join(cacheDir, `insecure-${Math.log2(domainSize)}.ptau`), (path) => {
      onProgress(0, 'generating the powers of tau');
      return writePtau(path, { domainSize, signal });
    });
    await readIntoPageCache(ptau, signal);

    const samples: StepSample[] = [];
    for (let run = 0; run < runs; run++) {
      const inRun = (fraction: number, stage: string) => onProgress(fraction, `${stage}, run ${run + 1} of ${runs}`);
      samples.push(
        ...(await runCeremony({ r1cs, ptau }, options, partOf({ ...context, onProgress: inRun }, run, runs))),
      );
    }
    for (const measure of measures) {
      const samplesOf = (tool: Tool) => samples.filter((sample) => sample.step === measure && sample.tool === tool);
      const rows = contenders.map((tool) => {
        const baseline = tool === 'snarkjs';
        const name = `${tool} ${baseline ? versionOf(snarkjsFile()) : VERSION}`;
        const reference = baseline && contenders.includes('zkraft') ? samplesOf('zkraft') : undefined;
        return { name, baseline, figures: timingOf(samplesOf(tool), reference) };
      });
      const params = { measure, circuit, constraints, domain: domainSize, threads, runs };
      results.push({ title: `ceremony ${measure} of ${circuit}`, params, rows });
    }
    await context.save(findingsOf(results));
  }
  return findingsOf(results);
}

/** Runs each step once with each tool. Rejects with `bench_failed` if a command fails or the tools' keys differ. */
async function runCeremony(inputs: Inputs, options: CeremonyOptions, context: BenchContext): Promise<StepSample[]> {
  const { measures, contenders, threads } = options;
  const { workDir, main, signal } = context;
  const samples: StepSample[] = [];
  let keys: string[] = [];
  const steps = CEREMONY_STEPS.slice(0, 1 + CEREMONY_STEPS.findLastIndex((step) => measures.includes(step)));
  for (const [i, step] of steps.entries()) {
    // The later steps need a key with a contribution, which zkraft makes if those steps are not measured.
    const fallback: Tool[] = step === 'beacon' ? [] : ['zkraft'];
    const tools = measures.includes(step) ? contenders : fallback;
    if (tools.length === 0) continue;
    const written: string[] = [];
    for (const [turn, tool] of tools.entries()) {
      context.onProgress((i + turn / tools.length) / steps.length, `${step} (${tool})`);
      const out = join(workDir, `${tool}-${step}.zkey`);
      const othersKey = keys[(turn + 1) % keys.length] ?? '';
      const args = COMMANDS[step]({ ...inputs, key: othersKey, out })[tool];
      const { stdout: _, ...sample } = await (tool === 'zkraft'
        ? runMeasured(main.command, [...main.args, 'ceremony', ...args, '--threads', `${threads}`], signal)
        : runMeasured(process.execPath, [...(await snarkjsArgs(threads, workDir)), ...args], signal));
      samples.push({ step, tool, ...sample });
      written.push(out);
    }
    if (
      (step === 'init' || step === 'beacon') &&
      new Set(await Promise.all(written.map((path) => fileDigest(path)))).size > 1
    ) {
      throw failure(`zkraft and snarkjs wrote different keys in the step ${step}`);
    }
    for (const key of keys) await rm(key);
    keys = step === 'verify' ? [] : written;
  }
  for (const key of keys) await rm(key);
  return samples;
}

function findingsOf(results: readonly Result[]): Findings {
  return {
    answers: results.flatMap(answersOf),
    results,
    notes: [
      'Each time is a whole process. No run is discarded as a warm-up.',
      'The powers-of-tau file is generated from known secrets, and has the smallest size that the circuit allows.',
    ],
  };
}
