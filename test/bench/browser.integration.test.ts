import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { join } from 'node:path';
import { it } from 'node:test';
import { serveSite } from '../../bench/browser/server.ts';
import { type BrowserSample, browserFindings } from '../../bench/circuits/browser-report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

const sample = (prover: BrowserSample['prover'], kind: BrowserSample['kind'], times: number[]): BrowserSample => ({
  ...{ prover, name: prover, kind, threads: 2, codeBytes: 300_000, stallMs: (times[0] ?? 0) / 10, longTasks: 1 },
  proofs: times.map((wallMs) => ({ wallMs, proof: {}, publicSignals: [] })),
  addedMb: kind === 'memory' ? times[0] : undefined,
});

/** Three rounds, in which snarkjs's figures are 10% below, at and 10% above their geometric means. */
const SAMPLES = [1 / 1.1, 1, 1.1].flatMap((factor) => [
  sample('zkraft', 'cold', [500, 300, 100, 90]),
  sample('snarkjs', 'cold', [1500 * factor, 1000 * factor]),
  sample('zkraft', 'warmed', [200]),
  sample('snarkjs', 'warmed', [1200 * factor]),
  sample('zkraft', 'memory', [110, 1]),
  sample('snarkjs', 'memory', [440 * factor, 1]),
]);
const MEASURES = ['later', 'first', 'warmed', 'memory'] as const;
const runOf = (circuit: string, browser: string, samples = SAMPLES) => ({
  browser: { product: browser, title: `${browser} 1.0` },
  facts: { circuit, constraints: 1, zkey_bytes: 1 },
  samples,
});

it('the report of browsers takes each figure from its own kind of run, and gives each ratio an interval', () => {
  const { results, answers } = browserFindings(MEASURES, [runOf('c', 'Chromium')]);
  assert.deepEqual(
    answers.map(({ subject, figure }) => `${subject}: ${figure}`),
    [
      'later proof of c in Chromium: zkraft is 10 (7 to 13) times as fast as snarkjs',
      'first proof of c in Chromium: zkraft is 3.0 (2.3 to 3.9) times as fast as snarkjs',
      'warmed proof of c in Chromium: zkraft is 6 (4 to 8) times as fast as snarkjs',
      'costs of c in Chromium: zkraft adds 110 MiB, 0.25 (0.19 to 0.32) times as much as snarkjs',
    ],
  );
  assert.deepEqual(
    results[0]?.rows.map(({ name, baseline, figures }) => [
      name,
      baseline,
      figures.later_proof_ms,
      figures.first_proof_ms,
    ]),
    [
      ['zkraft', false, 100, 500],
      ['snarkjs', true, 1000, 1500],
    ],
  );
  assert.deepEqual(
    results[1]?.rows[1]?.rounds?.map(({ wall_ms }) => Math.round(wall_ms)),
    [909, 1000, 1100],
  );
  const { code_kb, longest_stall_ms, long_tasks, added_memory_mb } = results.at(-1)?.rows[0]?.figures ?? {};
  assert.deepEqual([code_kb, longest_stall_ms, long_tasks, added_memory_mb], [300, 50, 6, 110]);
});

it('with one prover, the answer is its own figure', () => {
  const samples = SAMPLES.filter(({ prover }) => prover === 'snarkjs');
  const { answers } = browserFindings(['later', 'memory'], [runOf('c', 'Chromium', samples)]);
  assert.deepEqual(
    answers.map(({ figure }) => figure),
    ['1.0 s (0.7 to 1.3) with snarkjs', 'snarkjs adds 440 MiB'],
  );
});

it('the server of a page sends only the files of its site', async () => {
  const site = { '.': join(PACKAGE_ROOT, 'bench'), licence: join(PACKAGE_ROOT, 'LICENSE') };
  using server = await serveSite(site, { base: '/base/' });
  const statusOf = async (path: string) => (await once(get(server.url, { path }), 'response'))[0].resume().statusCode;
  for (const path of ['/base/README.md?x', '/base/licence']) assert.equal(await statusOf(path), 200, path);
  const refused = ['/README.md', '/base/../LICENSE', '/base/results/../../LICENSE', '/base/results', '/base/licence/x'];
  for (const path of [...refused, '/base/constructor', 'http://other/base/licence']) {
    assert.equal(await statusOf(path), 404, path);
  }
});
