import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { BENCHMARKS, type Report } from '../../bench/index.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { zkraft } from '../support/cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { assertAbove, assertRatio, internalReport, rowsOf } from './reports.ts';

const directory = temporaryDirectory('bench-test');
const twice = ['--runs', '1', '--launches', '2'];
const HASH = ['bench', 'trees', '--measures', 'hash'];

function checkComparisons({ results, answers }: Report, titles: readonly string[]): void {
  assert.deepEqual(
    results.map(({ title }) => title),
    titles,
  );
  assert.match(answers[0]?.figure ?? '', /\) times as (fast|slow) as (snarkjs|circomlibjs)/);
  for (const { rows } of results) {
    assert.match(rows.map(({ name }) => name).join(), /^zkraft \d.*,(snarkjs|circomlibjs) \d/);
    assertAbove(rows, 'peak_rss_mb', 10);
    assertRatio(rows[0], rows[1]);
  }
}

describe('zkraft bench', () => {
  it('bench trees --measures hash starts no cluster, and prints the paths of the reports that it writes', async () => {
    const [out, html] = [join(directory, 'report.json'), join(directory, 'report.html')];
    const run = await zkraft([...HASH, '--runs', '1', '--out', out, '--html', html]);
    assert.equal(run.code, 0, run.stderr + run.stdout);
    assert.match(run.stderr, /timing Poseidon hashes/);
    assert.doesNotMatch(run.stderr, /cluster/);
    assert.ok(run.stderr.endsWith(`JSON report: ${out}\nHTML report: ${html}\n`), run.stderr);
    const report: Report = JSON.parse(readFileSync(out, 'utf8'));
    checkComparisons(report, ['one Poseidon hash']);
    assert.deepEqual(report.results[0]?.params, { threads: 1, launches: 3 });
    for (const text of [run.stdout, readFileSync(html, 'utf8')])
      assert.ok(text.replaceAll(/\s+/g, ' ').includes(`${report.answers[0]?.figure}`), text);
  });

  it('bench rejects invalid arguments with exit code 2', async () => {
    for (const args of [
      [],
      ['speed'],
      ['field'],
      ['gpu'],
      ['hash'],
      ['trees', '--depth', 'x'],
      ['trees', '--speed', '9'],
    ]) {
      const run = await zkraft(['bench', ...args]);
      assert.equal(run.code, 2, `${args}: ${run.stderr}`);
    }
  });

  it('bench kills its child processes on SIGINT', { skip: process.platform === 'win32' }, async () => {
    const main = join(PACKAGE_ROOT, 'dist/src/cli/main.js');
    const args = [...HASH, '--runs', '1000', '--json'];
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
      assert.match(guide, new RegExp(`^\\| \\[\`zkraft bench ${name}\``, 'm'));
    }
  });
});

describe('npm run bench:internal', () => {
  it('verify generates missing keys, and compares both kinds of verification with snarkjs in the --node executable', async () => {
    const args = ['verify', '--depth', '2', ...twice, '--data-dir', join(directory, 'data'), '--node'];
    const report = await internalReport(...args, process.execPath);
    checkComparisons(report, ['one verification', 'one verification in a batch']);
    assert.equal(report.node, process.versions.node);
    const stdout = /"file_not_found".*no-such-program/s;
    await assert.rejects(internalReport(...args, join(directory, 'no-such-program')), { code: 2, stdout });
  });

  it('ceremony compares each command with snarkjs, and can leave snarkjs out', async () => {
    const args = ['ceremony', '--circuits', 'merkle-20', '--runs', '1', '--cache-dir', directory, '--measures'];
    const steps = ['init', 'beacon', 'contribute', 'verify'];
    const compared = await internalReport(...args, steps.join());
    for (const step of steps)
      assertAbove(rowsOf(compared, new RegExp(`^ceremony ${step} of`)).slice(1), 'ratio_wall', 0);
    const { results, answers } = await internalReport(...args, 'verify', '--contenders', 'zkraft');
    assert.deepEqual([results.length, results[0]?.rows.length], [1, 1]);
    assert.match(answers[0]?.figure ?? '', /with zkraft/);
  });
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
