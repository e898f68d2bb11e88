/** The `blocks` measure of `bench trees`: the time in which a page finds a path in an exported lean tree. */
import { randomBytes } from 'node:crypto';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { createClient } from '../../src/client/index.ts';
import { fromBytesBE, PACKAGE_ROOT, VERSION, ZkraftError } from '../../src/common/index.ts';
import { findBrowser, runInBrowser } from '../browser/launch.ts';
import { withCluster } from '../cluster/launch.ts';
import { type BenchContext, failure } from '../harness/benchmark.ts';
import { answersOf } from '../harness/comparison.ts';
import { runMeasured } from '../harness/external-process.ts';
import { type Findings, formatNumber, type Result } from '../harness/report.ts';
import { interleave, median, roundsOf, significant, timingOf } from '../harness/statistics.ts';
import { versionOf } from '../prover/snarkjs-curve.ts';

const BASELINE = '@zk-kit/lean-imt';

/** Each defines `find`. The baseline builds its tree from the same files, as Semaphore's `Group` would. */
const FINDERS = {
  zkraft: `import { pathFromBlocks } from './dist/src/client/index.js';
    const find = (leaf, root) => pathFromBlocks('tree', { leaf, root });`,
  baseline: `import { LeanIMT } from '${BASELINE}';
    import { poseidon2 } from 'poseidon-lite/poseidon2';
    async function find(leaf, root) {
      const { size, blocks } = await (await fetch('tree/roots/' + root + '.json')).json();
      const download = async ({ sha256 }) => (await fetch('tree/blocks/' + sha256 + '.bin')).arrayBuffer();
      const views = (await Promise.all(blocks.map(download))).map((bytes) => new DataView(bytes));
      const leaves = Array.from({ length: size }, (_, i) =>
        [0, 8, 16, 24].reduce((high, at) => (high << 64n) | views[i >> 12].getBigUint64(32 * (i % 4096) + at), 0n));
      const tree = new LeanIMT((left, right) => poseidon2([left, right]), leaves);
      return tree.generateProof(tree.indexOf(leaf));
    }`,
};

const TIMER = `export default async ({ leaf, root }) => {
  const startedMs = performance.now();
  let [stallMs, tickedMs] = [0, startedMs];
  const tick = () => ([stallMs, tickedMs] = [Math.max(stallMs, performance.now() - tickedMs), performance.now()]);
  setInterval(tick, 4);
  const { siblings, index } = await find(BigInt(leaf), BigInt(root));
  tick();
  return { wallMs: performance.now() - startedMs, stallMs, path: { siblings: siblings.map(String), index } };
};`;

interface PageSample {
  readonly wallMs: number;
  readonly stallMs: number;
  readonly path: unknown;
}

/** Exports a tree of each size from a cluster, which has stopped before Chromium starts. */
export async function measureBlocks(
  { sizes, runs }: { readonly sizes: readonly number[]; readonly runs: number },
  context: BenchContext,
): Promise<Findings> {
  const { main, signal, onProgress, workDir } = context;
  const browser = await findBrowser('chromium', signal);
  const sides = await bundleSides(workDir);
  const trees = await withCluster({ depths: [] }, context, async ({ gatewayUrl }) => {
    const client = createClient({ url: gatewayUrl });
    const exported = [];
    for (const size of sizes) {
      onProgress(0, `exporting ${formatNumber(size)} leaves`);
      const leaves = Array.from({ length: size }, () => fromBytesBE(randomBytes(32)) >> 3n);
      const { tree_id: id } = (await client.importLeaves({ kind: 'lean' }, leaves, { signal })).tree;
      const dir = join(workDir, id);
      const args = ['trees', 'export', id, '--blocks', dir, '--yes', '--url', gatewayUrl];
      const exportOnce = () => runMeasured(main.command, [...main.args, ...args], signal);
      const whole = await exportOnce();
      const { leaf, root, siblings, index } = await client.treePath(id, size >> 1, { signal });
      await client.appendLeaves(id, [1n], { signal });
      const exports = { 'all leaves': whole, 'after one append': await exportOnce() };
      exported.push({ size, dir, exports, params: { leaf, root }, path: { siblings, index } });
    }
    return exported;
  });
  const [paths, exports]: [Result[], Result[]] = [[], []];
  let done = 0;
  for (const tree of trees) {
    const leaves = `${formatNumber(tree.size)} leaves`;
    const take = async ({ name, file }: (typeof sides)[number]): Promise<PageSample> => {
      onProgress(done++ / (2 * runs * trees.length), `${name}, ${leaves}`);
      const site = { 'find.js': file, tree: tree.dir };
      const page = { site, module: 'find.js', params: tree.params, timeoutMs: 60_000 + 2 * tree.size, signal };
      const { value } = await runInBrowser<PageSample>(browser, page);
      if (!isDeepStrictEqual(value.path, tree.path)) throw failure(`${name} did not find the gateway's path`);
      return value;
    };
    const operations = sides.map((side) => () => take(side));
    const series = (await interleave(operations, 0, runs)).map((samples) => samples.map(({ value }) => value));
    const rows = sides.map(({ name }, i) => {
      const own = series[i] as PageSample[];
      const stallMs = significant(median(own.map((sample) => sample.stallMs)));
      const figures = { ...timingOf(own, i === 0 ? undefined : series[0]), longest_stall_ms: stallMs };
      return { name, baseline: i > 0, figures, rounds: roundsOf(own) };
    });
    paths.unshift({ title: `finding a path among ${leaves} in ${browser.title}`, params: { runs }, rows });
    exports.push({
      title: `exporting ${leaves} as blocks`,
      params: { runs: 1 },
      rows: Object.entries(tree.exports).map(([name, sample]) => ({ name, figures: timingOf([sample]) })),
    });
  }
  return {
    answers: paths.flatMap(answersOf),
    results: [...paths, ...exports],
    notes: [
      'Each path is found in a new browser. Its time includes downloading all leaves from the loopback address, but not loading the library.',
    ],
  };
}

/** Writes a module for each side, and returns their names and files. */
async function bundleSides(directory: string) {
  try {
    const { build } = await import('esbuild');
    const library = `${BASELINE} ${versionOf(createRequire(import.meta.url).resolve(BASELINE))}`;
    const sides = [];
    for (const [side, finder] of Object.entries(FINDERS)) {
      const file = join(directory, `${side}.js`);
      const stdin = { contents: `${finder}\n${TIMER}`, resolveDir: PACKAGE_ROOT };
      await build({ stdin, outfile: file, bundle: true, format: 'esm', logLevel: 'silent' });
      sides.push({ name: side === 'zkraft' ? `zkraft ${VERSION}` : library, file });
    }
    return sides;
  } catch (cause) {
    throw new ZkraftError('bench_failed', 'the pages of the blocks measure cannot be built', {
      cause,
      remedy: `install esbuild, ${BASELINE} and poseidon-lite beside zkraft with npm`,
    });
  }
}
