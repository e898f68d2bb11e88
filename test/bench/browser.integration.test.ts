import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { join } from 'node:path';
import { it } from 'node:test';
import { serveSite } from '../../bench/browser/server.ts';
import { type BrowserSample, browserFindings } from '../../bench/circuits/browser-report.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';

it('the report of browsers takes each figure from its own kind of run', () => {
  const sample = (prover: BrowserSample['prover'], kind: BrowserSample['kind'], times: number[]): BrowserSample => ({
    ...{ prover, name: prover, kind, threads: 2, codeBytes: 300_000, stallMs: (times[0] ?? 0) / 10, longTasks: 1 },
    proofs: times.map((wallMs) => ({ wallMs, proof: {}, publicSignals: [] })),
    addedMb: kind === 'memory' ? times[0] : undefined,
  });
  const samples = [
    sample('zkraft', 'cold', [500, 300, 100, 90]),
    sample('zkraft', 'cold', [700, 200, 200, 200]),
    sample('zkraft', 'cold', [400, 50, 50, 50]),
    sample('snarkjs', 'cold', [1500, 1000]),
    sample('zkraft', 'warmed', [200]),
    sample('snarkjs', 'warmed', [1200]),
    sample('zkraft', 'memory', [110, 1]),
    sample('snarkjs', 'memory', [440, 1]),
  ];
  const run = { browser: 'Chromium 1.0', facts: { circuit: 'c', constraints: 1, zkey_bytes: 1 }, samples };
  const { results, headline } = browserFindings(['later', 'first', 'warmed', 'memory'], [run]);
  assert.deepEqual(results[0]?.rows, [
    {
      name: 'c, Chromium',
      figures: { later_ms: 100, later_speedup: 10, first_ms: 500, first_speedup: 3, warmed_ms: 200, warmed_speedup: 6 },
    },
  ]);
  const costs = { code_kb: 300, longest_stall_ms: 50, long_tasks: 4, added_memory_mb: 110, memory_ratio: 0.25 };
  assert.deepEqual(results.at(-1)?.rows[0]?.figures, costs);
  assert.equal(headline.figure, '100 ms, 10 times as fast as snarkjs');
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
