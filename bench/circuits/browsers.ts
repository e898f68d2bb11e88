/** `zkraft bench circuits --browser`: times zkraft's and snarkjs's browser builds, each run in a new browser. */
import { readFile } from 'node:fs/promises';
import { gzipSync } from 'node:zlib';
import { VERSION } from '../../src/common/index.ts';
import { type Browser, findBrowser, runInBrowser } from '../browser/launch.ts';
import { timingSite } from '../browser/site.ts';
import { LATER_PROOFS, type TimingRequest, type Timings, timeLimitMs } from '../browser/timings.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { Findings } from '../harness/report.ts';
import { BROWSER_MEASURES, type BrowserName, type Options, selectMeasures } from '../options.ts';
import { snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import { type BrowserRun, type BrowserSample, browserFindings } from './browser-report.ts';
import type { CircuitPaths } from './files.ts';
import { checkProofs, LONG_SAMPLE_MS } from './measure.ts';
import { selectedCircuits } from './selection.ts';

const DEFAULT_CIRCUITS = ['semaphore-20', 'sha256'] as const;
const DEFAULT_RUNS = 5;

/** Measures each circuit in each browser, and saves the findings after each. */
export async function circuitsInBrowsers(
  names: readonly BrowserName[],
  options: Options<'circuits'>,
  context: BenchContext,
): Promise<Findings> {
  const measures = selectMeasures(options, BROWSER_MEASURES, 'with --browser');
  if (measures.join() === 'memory' && names.join() !== 'chromium') {
    throw usage('measures', 'must include a time, because memory is measured only in Chromium');
  }
  const browsers: Browser[] = [];
  for (const name of names) browsers.push(await findBrowser(name, context.signal));
  const runs: BrowserRun[] = [];
  for await (const { paths, facts, part } of selectedCircuits(options, DEFAULT_CIRCUITS, context)) {
    for (const [i, browser] of browsers.entries()) {
      const kinds = (['cold', 'warmed', 'memory'] as const).filter((kind) => {
        if (kind === 'cold') return measures.includes('first') || measures.includes('later');
        return measures.includes(kind) && (kind !== 'memory' || browser.name === 'chromium');
      });
      const plan = { browser, kinds, hasLater: measures.includes('later'), timeoutMs: timeLimitMs(facts.zkey_bytes) };
      const samples = await takeSamples(plan, paths, options, partOf(part, i, browsers.length));
      runs.push({ browser: browser.title, facts, samples });
      await context.save(browserFindings(measures, runs));
    }
  }
  return browserFindings(measures, runs);
}

interface Plan {
  readonly browser: Browser;
  readonly kinds: readonly BrowserSample['kind'][];
  readonly hasLater: boolean;
  readonly timeoutMs: number;
}

/** The provers take turns. Rejects with `bench_failed` if a browser or a prover fails, or a proof is invalid. */
async function takeSamples(
  { browser, kinds, hasLater, timeoutMs }: Plan,
  paths: CircuitPaths,
  options: Options<'circuits'>,
  { signal, onProgress }: BenchContext,
): Promise<BrowserSample[]> {
  const { runs = DEFAULT_RUNS, contenders, threads } = options;
  const libraries = timingSite();
  const site = { ...libraries, 'circuit.zkey': paths.zkey, 'circuit.wasm': paths.wasm };
  const circuit = {
    zkey: 'circuit.zkey',
    wasm: 'circuit.wasm',
    input: JSON.parse(await readFile(paths.input, 'utf8')),
  };
  const isLibrary = (file: string) => file === libraries['snarkjs.min.js'] || file.startsWith(`${libraries.zkraft}/`);
  const steps = kinds.flatMap((kind) => contenders.map((prover) => ({ kind, prover })));
  const samples: BrowserSample[] = [];
  for (let round = 0; round < runs; round++) {
    for (const [i, { kind, prover }] of steps.entries()) {
      if (options.runs === undefined && (samples[i]?.proofs[0]?.wallMs ?? 0) >= LONG_SAMPLE_MS) continue;
      onProgress(
        (round + i / steps.length) / runs,
        `${prover} in ${browser.title} (${kind}), run ${round + 1} of ${runs}`,
      );
      const laterProofs = { cold: hasLater ? LATER_PROOFS : 0, warmed: 0, memory: LATER_PROOFS }[kind];
      const params: TimingRequest = { ...circuit, prover, threads, warms: kind === 'warmed', laterProofs };
      const page = { site, module: 'measure.js', params, timeoutMs, measuresMemory: kind === 'memory', signal };
      const { value, files, addedMb } = await runInBrowser<Timings>(browser, page);
      let codeBytes = 0;
      for (const file of [...files].filter(isLibrary)) codeBytes += gzipSync(await readFile(file)).length;
      const name = prover === 'zkraft' ? `zkraft ${VERSION} (${value.tier})` : `snarkjs ${versionOf(snarkjsFile())}`;
      samples.push({ ...value, kind, prover, name, codeBytes, addedMb });
    }
  }
  onProgress(1, 'verifying the proofs');
  await checkProofs(
    paths,
    samples.flatMap(({ name, proofs }) => proofs.map((proof) => ({ ...proof, name }))),
  );
  return samples;
}
