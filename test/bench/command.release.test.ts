import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { BENCHMARKS, type Report } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { zkraft } from '../support/cli.ts';
import { assertAbove, benchReport, valuesOf } from './reports.ts';

const directory = mkdtempSync(join(tmpdir(), 'zkraft-bench-test-'));
const once = ['--runs', '1', '--launches', '1'];
const quick = ['--depth', '2', ...once, '--data-dir', join(directory, 'data')];

after(() => rmSync(directory, { recursive: true, force: true }));

function checkComparisons({ results, headline }: Report, titles: readonly string[]): void {
  assert.deepEqual(
    results.map(({ title }) => title),
    titles,
  );
  assert.match(headline.figure, /times as (fast|long) as/);
  for (const { rows } of results) {
    assert.match(rows.map(({ name }) => name).join(), /^zkraft \d.*,(snarkjs|circomlibjs|wasmcurves) \d/);
    assertAbove(rows, 'peak_rss_mb', 10);
    for (const kind of ['wall', 'cpu']) {
      const [ours = 0, baseline = 0] = valuesOf(rows, `${kind}_ms`);
      assert.equal(rows[1]?.figures[`ratio_${kind}`], Number((baseline / ours).toPrecision(4)));
    }
  }
}

describe('zkraft bench', () => {
  it('bench prove generates missing keys, names its stages, and prints the paths of the reports that it writes', async () => {
    const [out, html] = [join(directory, 'report.json'), join(directory, 'report.html')];
    const run = await zkraft(['bench', 'prove', ...quick, '--out', out, '--html', html]);
    assert.equal(run.code, 0, run.stderr + run.stdout);
    assert.match(run.stderr, /generating the keys of merkle-2.*warming up for one Merkle proof/s);
    assert.ok(run.stderr.endsWith(`JSON report: ${out}\nHTML report: ${html}\n`), run.stderr);
    const report: Report = JSON.parse(readFileSync(out, 'utf8'));
    checkComparisons(report, ['one Merkle proof']);
    assert.deepEqual(report.results[0]?.params, { depth: 2, threads: availableParallelism(), launches: 1, runs: 1 });
    for (const text of [run.stdout, readFileSync(html, 'utf8')]) assert.ok(text.includes(report.headline.figure));
  });

  for (const [args, ...titles] of [
    [['batch', ...quick, '--batch', '8'], 'one Merkle proof in a batch'],
    [
      ['append', ...quick, '--batch', '2'],
      'one appended leaf in a single link',
      'one appended leaf in a chain of 2 links',
    ],
    [['verify', ...quick], 'one verification', 'one verification in a batch'],
    [['hash', ...once], 'one Poseidon hash'],
  ] as const) {
    it(`bench ${args[0]} --json prints only a comparison with the baseline`, async () => {
      checkComparisons(await benchReport(...args), titles);
    });
  }

  it('bench ceremony compares each command with snarkjs, and can leave snarkjs out', async () => {
    const args = ['ceremony', '--circuits', 'merkle-20', '--cache-dir', join(directory, 'cache'), '--measures'];
    const steps = ['init', 'beacon', 'contribute', 'verify'];
    checkComparisons(
      await benchReport(...args, steps.join()),
      steps.map((step) => `ceremony ${step} of merkle-20`),
    );
    const { results, headline } = await benchReport(...args, 'verify', '--contenders', 'zkraft');
    assert.deepEqual([results.length, results[0]?.rows.length], [1, 1]);
    assert.match(headline.figure, /with zkraft/);
  });

  it('bench transfer measures each step of moving a key', async () => {
    const { results } = await benchReport('transfer', '--sizes', '9');
    const [hash, ...steps] = results[0]?.rows ?? [];
    assert.deepEqual([hash?.name, steps.length], ['SHA-256', 4]);
    assertAbove(steps, 'ratio_cpu', 1);
  });

  it('bench rejects invalid arguments with exit code 2', async () => {
    for (const args of [
      [],
      ['speed'],
      ['field'],
      ['gpu'],
      ['prove', '--depth', 'x'],
      ['prove', '--speed', '9'],
      ['hash', '--depth', '2'],
    ]) {
      const run = await zkraft(['bench', ...args]);
      assert.equal(run.code, 2, `${args}: ${run.stderr}`);
    }
  });

  it('bench reports file_not_found if the --node executable does not exist', async () => {
    const missing = join(directory, 'no-such-program');
    const run = await zkraft(['bench', 'hash', '--runs', '1', '--launches', '1', '--node', missing, '--json']);
    assert.equal(run.code, 2, run.stdout);
    const { error } = run.json() as { error: { code: string; field: string; message: string } };
    assert.deepEqual([error.code, error.field], ['file_not_found', 'node']);
    assert.ok(error.message.includes(missing));
  });

  it('bench measures each --node executable', async () => {
    const { results } = await benchReport('hash', ...once, '--node', `${process.execPath},${process.execPath}`);
    assert.deepEqual(
      results.map(({ params }) => params.node),
      [process.versions.node, process.versions.node],
    );
  });

  it('bench kills its child processes on SIGINT', { skip: process.platform === 'win32' }, async () => {
    const main = join(PACKAGE_ROOT, 'dist/src/cli/main.js');
    const args = ['bench', 'hash', '--runs', '1000', '--launches', '1', '--json'];
    const child = spawn(process.execPath, [main, ...args], { stdio: ['ignore', 'ignore', 'ignore'] });
    const ended = new Promise<number | null>((resolve) => child.on('close', resolve));
    let children: number[] = [];
    for (let tries = 0; children.length < 2; tries++) {
      assert.ok(tries < 1200 && child.exitCode === null, 'the bench never started both sides');
      await new Promise((r) => setTimeout(r, 50));
      children = childrenOf(child.pid as number);
    }
    child.kill('SIGINT');
    assert.equal(await ended, 130);
    for (let tries = 0; children.some(isAlive) && tries < 100; tries++) await new Promise((r) => setTimeout(r, 20));
    assert.deepEqual(children.filter(isAlive), []);
  });

  it('the help text and the guide list every benchmark', async () => {
    const help = await zkraft(['bench', '--help']);
    const guide = readFileSync(join(PACKAGE_ROOT, 'docs/guides/bench.md'), 'utf8');
    for (const { name } of BENCHMARKS) {
      assert.ok(help.stdout.includes(`zkraft bench ${name} `), name);
      assert.match(guide, new RegExp(`^\\| \\[?\`${name}\``, 'm'));
    }
  });
});

it('npm run bench:kernels -- field --json prints only a comparison with the baseline', () => {
  const args = [join(PACKAGE_ROOT, 'dist/scripts/bench-kernels.js'), 'field', ...once, '--json'];
  const report = JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }));
  checkComparisons(report, ['one multiplication in Fq', 'one addition in G1']);
});

function childrenOf(pid: number): number[] {
  const { stdout } = spawnSync('ps', ['-A', '-o', 'pid=,ppid='], { encoding: 'utf8' });
  return stdout
    .trim()
    .split('\n')
    .map((line) => line.trim().split(/\s+/).map(Number))
    .filter(([, parent]) => parent === pid)
    .map(([child = 0]) => child);
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}
