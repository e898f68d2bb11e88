/** Runs the launcher and `bench circuits --browser` in each installed browser. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { findBrowser, type PageRequest, runInBrowser } from '../../bench/browser/launch.ts';
import { serveSite } from '../../bench/browser/server.ts';
import type { Report } from '../../bench/index.ts';
import { processStatFields, tryReadFile } from '../../src/common/index.ts';
import { start, zkraft } from '../support/cli.ts';
import { send, TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { CIRCUIT_FLAGS, directory, pageFlags, writeCircuit } from './browser-circuit.ts';
import { assertAbove, rowsOf } from './reports.ts';

const { signal } = new AbortController();
const temporary = join(directory, 't');
mkdirSync(temporary);
process.env.TMPDIR = temporary;

const commandOf = (pid: number): string => tryReadFile(`/proc/${pid}/cmdline`) ?? '';

/** The sessions of the browsers seen so far. Some of their processes overwrite their arguments and environment. */
const sessions = new Set<string | undefined>();

/** Returns the processes of the browsers that have a profile of this test. */
function browserPids(): number[] {
  const pids = readdirSync('/proc')
    .map(Number)
    .filter((pid) => pid > 0);
  const sessionOf = (pid: number) => processStatFields(pid)?.[3];
  for (const pid of pids) {
    const text = `${commandOf(pid)}${tryReadFile(`/proc/${pid}/environ`)}`;
    if (text.includes(`${temporary}/zkraft-browser-`)) sessions.add(sessionOf(pid));
  }
  sessions.delete(undefined);
  return pids.filter((pid) => sessions.has(sessionOf(pid)) && !'ZX'.includes(processStatFields(pid)?.[0] ?? 'X'));
}

const assertNothingLeft = () => assert.deepEqual([browserPids(), readdirSync(temporary)], [[], []]);

if (existsSync('/usr/bin/Xvfb')) {
  const display = new TestProcess('Xvfb', ['-displayfd', '1', '-nolisten', 'tcp'], { command: 'Xvfb' });
  after(() => display.stop());
  await until(() => display.stdout.endsWith('\n'));
  process.env.DISPLAY = `:${display.stdout.trim()}`;
}
const NAMES = ['chromium', 'firefox', 'webkit'] as const;
const browsers = await Promise.all(NAMES.map((name) => findBrowser(name, signal).catch(() => undefined)));
const [chromium] = browsers;

/** Times the sample circuit of the timing page in two rounds, and returns the report. */
const USE_TIMING_PAGE = `const frame = document.documentElement.appendChild(document.createElement('iframe'));
  await new Promise((onload) => Object.assign(frame, { onload, src: 'timing/index.html' }));
  const page = frame.contentDocument;
  page.getElementById('rounds').value = 2;
  page.forms[0].requestSubmit();
  while (page.getElementById('start').disabled) await new Promise((resolve) => setTimeout(resolve, 100));
  return page.getElementById('report').value + page.getElementById('errors').textContent;`;

const PAGE = ['bench', 'page', ...pageFlags()];

before(writeCircuit);

for (const [i, name] of NAMES.entries()) {
  const browser = browsers[i];
  const skip = !browser && `${name} is not installed, or has no display`;

  it(`bench circuits takes every measure in ${name}, and leaves no process or file`, { skip }, async () => {
    const args = ['bench', 'circuits', ...CIRCUIT_FLAGS, '--browser', name, '--runs', '2', '--json'];
    args.push('--measures', 'later,first,warmed,memory');
    const { code, stdout } = await zkraft(args, { TMPDIR: temporary, DISPLAY: process.env.DISPLAY });
    assert.equal(code, 0, stdout);
    const report: Report = JSON.parse(stdout);
    for (const title of [/^later/, /^first/, /^warmed/])
      assertAbove(rowsOf(report, title).slice(1), 'ratio_wall_low', 0);
    assertAbove(rowsOf(report, /costs/), 'code_kb', 100);
    if (name === 'chromium') assertAbove(rowsOf(report, /costs/), 'added_memory_mb', 5);
    assertNothingLeft();
  });

  describe(`the launcher with ${name}`, { skip }, () => {
    /** Runs the body of an async function, which can call `ping` to run `onPing` in this process. */
    async function run(body: string, options: Partial<PageRequest> = {}, onPing = () => {}) {
      using listener = await serveSite({}, { intercept: (_, __, response) => Boolean(response.end(onPing)) });
      const ping = `const ping = () => fetch('${listener.url}', { mode: 'no-cors' });`;
      writeFileSync(join(directory, 'main.js'), `${ping} export default async (params) => { ${body} }`);
      const request = { site: { '.': directory }, module: 'main.js', timeoutMs: 120_000, signal, ...options };
      return await runInBrowser(browser as NonNullable<typeof browser>, request).finally(assertNothingLeft);
    }
    const FOREVER = 'await ping(); await new Promise(() => {});';

    it('a page is not isolated, and its memory is measured', async () => {
      const body = `globalThis.kept = new Uint8Array(params * 2 ** 20).fill(1);
        await new Promise((resolve) => setTimeout(resolve, 2000));
        return crossOriginIsolated;`;
      const { value, addedMb = 0 } = await run(body, { params: 400, measuresMemory: true });
      assert.equal(value, false);
      assert.ok(addedMb > 350 && addedMb < 600, `${addedMb}`);
    });

    it("a request for another host ends at the benchmark's own server", async () => {
      // This name never resolves, so only the proxy can answer.
      const { value } = await run(`return (await fetch('http://zkraft.invalid/', { mode: 'no-cors' })).type;`);
      assert.equal(value, 'opaque');
    });

    it('the written timing page works below any path of a static host', async () => {
      const timing = join(directory, name);
      assert.equal((await zkraft([...PAGE, '--out', timing])).code, 0);
      const { value } = await run(USE_TIMING_PAGE, { site: { '.': directory, timing } });
      assert.match(`${value}`, /^zkraft \(.*first proof.*\nsnarkjs \(.*first proof/m);
    });

    it('an error in the page, a hang and an abort each end the browser', async () => {
      const thrown = `throw Object.assign(new Error('no key'), { code: 'zkey_invalid' });`;
      await assert.rejects(run(thrown), { code: 'bench_failed', message: /reported: no key \[zkey_invalid\]/ });
      await assert.rejects(run('for (;;);', { timeoutMs: 500 }), { code: 'bench_failed', message: /within 500 ms/ });
      const abort = new AbortController();
      await assert.rejects(
        run(FOREVER, { signal: abort.signal }, () => abort.abort(new Error('stop'))),
        /stop/,
      );
    });

    it('a crash of the page or of the browser is an error, without waiting for the time limit', async () => {
      const kill = (pattern: RegExp) => () => {
        const pids = browserPids().filter((pid) => pattern.test(commandOf(pid)));
        assert.ok(pids.length > 0, `no process matches ${pattern}`);
        for (const pid of pids) send(pid, 'SIGKILL');
      };
      await assert.rejects(run(FOREVER, {}, kill(/--type=renderer|-isForBrowser|WebKitWebProcess/)), {
        message: /crashed/,
      });
      await assert.rejects(run(FOREVER, {}, kill(/--headless|MiniBrowser/)), {
        message: /exited with SIGKILL|crashed/,
      });
    });
  });
}

for (const [name, code] of [
  ['SIGINT', 130],
  ['SIGKILL', null],
] as const) {
  it(`no browser outlives a benchmark that gets ${name}`, {
    skip: !chromium && 'chromium is not installed',
  }, async () => {
    const run = start(['bench', 'circuits', ...CIRCUIT_FLAGS, '--browser', 'chromium'], { TMPDIR: temporary });
    await until(() => browserPids().length > 3, 'the browser to start');
    assert.equal(await run.stop(name), code);
    if (name === 'SIGINT') assertNothingLeft();
    await until(() => browserPids().length === 0, 'the browser to end');
  });
}

it('a missing browser is named with its Debian package, before a circuit is prepared', {
  skip: process.platform !== 'linux',
}, async () => {
  // Mozilla's archive unpacks to a directory with this name.
  mkdirSync(join(directory, 'firefox'), { recursive: true });
  const { code, stderr } = await zkraft(['bench', 'circuits', '--browser', 'firefox'], { PATH: directory });
  assert.notEqual(code, 0);
  assert.equal(
    stderr,
    'zkraft: Firefox is not installed; on Debian, run apt-get install firefox-esr [file_not_found]\n',
  );
});

it('bench page writes a complete static site, and refuses a directory with files or a port in use', async () => {
  const out = join(directory, 'site');
  assert.equal((await zkraft([...PAGE, '--out', out])).code, 0);
  for (const file of [
    'index.html',
    'sample.zkey',
    'frame.js',
    'snarkjs.min.js',
    'snarkjs-licence.txt',
    'zkraft/prover-worker.js',
  ]) {
    assert.ok(existsSync(join(out, file)), file);
  }
  assert.match((await zkraft([...PAGE, '--out', out])).stderr, /file_exists/);
  using server = await serveSite({});
  assert.match((await zkraft([...PAGE, '--port', server.url.port])).stderr, /port_in_use/);
});
