/** `zkraft bench circuits --browser`: times zkraft's and snarkjs's browser builds, each run in a new browser. */
import { readFile } from 'node:fs/promises';
import { gzipSync } from 'node:zlib';
import { VERSION } from '../../src/common/index.ts';
import { type Browser, findBrowser, runInBrowser } from '../browser/launch.ts';
import { timingSite } from '../browser/site.ts';
import { LATER_PROOFS, type TimingRequest, type Timings, timeLimitMs } from '../browser/timings.ts';
import { type BenchContext, partOf } from '../harness/benchmark.ts';
import { usage } from '../harness/flags.ts';
import type { CircuitIdentity, Findings } from '../harness/report.ts';
import { interleave } from '../harness/statistics.ts';
import { BROWSER_MEASURES, type BrowserName, contendersOf, type Options, selectMeasures } from '../options.ts';
import { snarkjsFile, versionOf } from '../prover/snarkjs-curve.ts';
import { type BrowserRun, type BrowserSample, browserFindings } from './browser-report.ts';
import type { CircuitPaths } from './files.ts';
import { checkProofs } from './measure.ts';
import { prepareCircuit, selectCircuits } from './selection.ts';

/** One browser run gives both. Each other measure needs runs of its own. */
const DEFAULT_MEASURES = ['later', 'first'];
/** The time for one circuit in one browser, unless the least number of rounds takes longer. */
const BUDGET_MS = 75_000;

/** Measures each circuit in each browser, and saves the findings after each. */
export async function circuitsInBrowsers(
  names: readonly BrowserName[],
  options: Options<'circuits'>,
  context: BenchContext,
): Promise<Findings> {
  const measures = selectMeasures(
    { measures: options.measures ?? DEFAULT_MEASURES },
    BROWSER_MEASURES,
    'with --browser',
  );
  if (measures.join() === 'memory' && names.join() !== 'chromium') {
    throw usage('measures', 'must include a time, because memory is measured only in Chromium');
  }
  const browsers: Browser[] = [];
  for (const name of names) browsers.push(await findBrowser(name, context.signal));
  const runs: BrowserRun[] = [];
  const circuits: CircuitIdentity[] = [];
  const findings = (): Findings => ({ circuits, ...browserFindings(measures, runs) });
  for (const circuit of selectCircuits(options, 'semaphore-20', context)) {
    const { paths, facts, identity } = await prepareCircuit(circuit);
    circuits.push(identity);
    for (const [i, browser] of browsers.entries()) {
      const kinds = (['cold', 'warmed', 'memory'] as const).filter((kind) => {
        if (kind === 'cold') return measures.includes('first') || measures.includes('later');
        return measures.includes(kind) && (kind !== 'memory' || browser.name === 'chromium');
      });
      const plan = { browser, kinds, hasLater: measures.includes('later'), timeoutMs: timeLimitMs(facts.zkey_bytes) };
      const samples = await takeSamples(plan, paths, options, partOf(circuit.part, i, browsers.length));
      runs.push({ browser, facts, samples });
      await context.save(findings());
    }
  }
  return findings();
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
  const { runs = { budgetMs: BUDGET_MS }, threads } = options;
  const contenders = contendersOf(options);
  const libraries = timingSite();
  const site = { ...libraries, 'circuit.zkey': paths.zkey, 'circuit.wasm': paths.wasm };
  const circuit = {
    zkey: 'circuit.zkey',
    wasm: 'circuit.wasm',
    input: JSON.parse(await readFile(paths.input, 'utf8')),
  };
  const isLibrary = (file: string) => file === libraries['snarkjs.min.js'] || file.startsWith(`${libraries.zkraft}/`);
  const steps = kinds.flatMap((kind) => contenders.map((prover) => ({ kind, prover })));
  const operations = steps.map(({ kind, prover }) => async (): Promise<BrowserSample> => {
    const laterProofs = { cold: hasLater ? LATER_PROOFS : 0, warmed: 0, memory: LATER_PROOFS }[kind];
    const params: TimingRequest = { ...circuit, prover, threads, warms: kind === 'warmed', laterProofs };
    const page = { site, module: 'measure.js', params, timeoutMs, measuresMemory: kind === 'memory', signal };
    const { value, files, addedMb } = await runInBrowser<Timings>(browser, page);
    let codeBytes = 0;
    for (const file of [...files].filter(isLibrary)) codeBytes += gzipSync(await readFile(file)).length;
    const name = prover === 'zkraft' ? `zkraft ${VERSION} (${value.tier})` : `snarkjs ${versionOf(snarkjsFile())}`;
    return { ...value, kind, prover, name, codeBytes, addedMb };
  });
  const series = await interleave(operations, 0, runs, (fraction, i) =>
    onProgress(fraction, `${steps[i]?.prover} in ${browser.title}`),
  );
  const samples = series.flat().map(({ value }) => value);
  onProgress(1, 'verifying the proofs');
  await checkProofs(
    paths,
    samples.flatMap(({ name, proofs }) => proofs.map((proof) => ({ ...proof, name }))),
  );
  return samples;
}
