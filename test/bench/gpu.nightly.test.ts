/** Runs `zkraft bench worker` on a GPU adapter, also with faults that a preloaded script injects into the GPU process. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe } from 'node:test';
import { pathsIn } from '../../bench/circuits/files.ts';
import type { Report } from '../../bench/index.ts';
import { sha256Hex } from '../../src/common/index.ts';
import { readBudget } from '../../src/worker/index.ts';
import { zkraft } from '../support/cli.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { type GpuAdapter, onEachGpuAdapter } from '../support/gpu-adapters.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assertAbove, rowsOf } from './reports.ts';

const directory = temporaryDirectory('bench-gpu');
const { zkey, wasm, input } = pathsIn(directory);
const SECRET = '918273645';
const OPTIONS = { timeoutMs: 900_000, tooSlow: ['swiftshader'] };

/** Runs the benchmark. `fault` is code that the GPU process runs before it sends each `result`. */
async function bench({ env }: GpuAdapter, fault = '') {
  const preload = join(directory, 'fault.cjs');
  writeFileSync(
    preload,
    `if (process.argv[1]?.includes('gpu-process')) {
      const send = process.send.bind(process);
      process.send = (message, ...rest) => { const { result } = message; if (result) { ${fault} } return send(message, ...rest); };
    }`,
  );
  const run = await zkraft(
    [
      ...['bench', 'worker', '--zkey', zkey, '--wasm', wasm, '--input', input, '--data-dir', join(directory, 'data')],
      ...[
        '--backends',
        'wasm,webgpu',
        '--threads',
        `${readBudget().concurrency}`,
        '--runs',
        '2',
        '--seconds',
        '1',
        '--zkp-kernel',
        'fma2',
      ],
    ],
    { ...env, NODE_OPTIONS: `--require ${preload}` },
  );
  const [, path] = /attach to an issue: (.*)/.exec(run.stderr) ?? assert.fail(run.stderr);
  const text = readFileSync(`${path}`, 'utf8');
  for (const secret of [directory, SECRET, sha256Hex(readFileSync(input))]) assert.ok(!text.includes(secret), text);
  const report: Report = JSON.parse(text);
  return { ...run, report, rows: rowsOf(report, /worker/) };
}

const ON_CPU = 'zkraft worker --zkp-kernel=fma2';

describe('zkraft bench worker', () => {
  before(async () => {
    const compiled = await cachedCompile(SQUARE_CIRCUIT);
    writeFileSync(zkey, (await cachedSetup(compiled.r1cs)).zkey);
    writeFileSync(wasm, compiled.wasm);
    writeFileSync(input, JSON.stringify({ a: SECRET }));
  });

  onEachGpuAdapter(
    'bench worker compares the CPU, the GPU and both in turns, and describes the GPU in a report file',
    async (_, adapter) => {
      const { code, stderr, report, rows } = await bench(adapter);
      assert.equal(code, 0, stderr);
      assert.deepEqual(
        rows.map(({ name }) => name),
        ['the default', 'GPU alone', 'GPU and CPU'],
      );
      assertAbove(rows.slice(1), 'speedup_low', 0);
      assert.equal(rows[1]?.figures.gpu_share_percent, 100);
      assert.ok(Number(report.gpu?.correct_known_answers) > 1_000 && report.gpu?.driver && report.gpu.limb_bits);
      if (adapter.name !== 'host') assert.equal(report.command, ON_CPU);
    },
    OPTIONS,
  );

  for (const [what, fault, expected] of [
    [
      'a wrong known answer',
      `if (typeof result === 'number') message = { ...message, type: 'failed', error: { code: 'self_check_failed', message: '2 * 2 returned 5' } };
      console.error('cannot read ${directory}/cache');`,
      /test of the GPU failed: .*returned 5/,
    ],
    ['an invalid proof', 'result.msms?.copyWithin(0, 384, 512);', /GPU alone.*incorrect result/],
    ['a crash', "if (result.msms) process.kill(process.pid, 'SIGKILL');", /GPU alone.*GPU process died/],
  ] as const) {
    onEachGpuAdapter(
      `bench worker reports ${what} of the GPU, recommends the CPU and exits with 1`,
      async (_, adapter) => {
        const { code, stdout, report, rows } = await bench(adapter, fault);
        assert.match(`${report.failures}`, expected);
        assert.match(stdout, /^FAILED: /m);
        assert.deepEqual([code, rows.length, report.command], [1, 1, ON_CPU]);
        assert.ok(report.gpu?.driver);
      },
      OPTIONS,
    );
  }
});
