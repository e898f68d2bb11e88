/**
 * Runs a module in a new browser with an empty profile, and returns its result. Needs Linux.
 *
 * No automation protocol is used, because a debugger can change how a browser compiles WebAssembly. The page reports
 * over HTTP instead.
 */
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { existsSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { homedir, tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { processStatFields, tryReadFile, ZkraftError } from '../../src/common/index.ts';
import { runMeasured } from '../harness/external-process.ts';
import { duration } from '../harness/report.ts';
import type { BrowserName } from '../options.ts';
import { type Site, serveSite } from './server.ts';

export interface Browser {
  readonly name: BrowserName;
  /** Such as "Firefox". */
  readonly product: string;
  /** The product and its version, such as "Firefox 153.0". */
  readonly title: string;
  readonly executable: string;
}

export interface PageRequest {
  readonly site: Site;
  /** Path in `site` of an ES module. Its default export is called with `params`, once the browser is idle. */
  readonly module: string;
  /** A JSON value. */
  readonly params?: unknown;
  /** Time limit for that call. */
  readonly timeoutMs: number;
  /** Samples the browser's memory, which slows the page. */
  readonly measuresMemory?: boolean;
  readonly signal: AbortSignal;
}

export interface PageResult<Value> {
  /** What the module's function resolved to, after a conversion to JSON and back. */
  readonly value: Value;
  /** Paths on disk of the files that the browser downloaded. */
  readonly files: ReadonlySet<string>;
  /** With `measuresMemory`: the peak of the browser's memory during the call, less its memory before, in MiB. */
  readonly addedMb: number | undefined;
}

const START_MS_MAX = 90_000;
const EXIT_MS_MAX = 10_000;
/** A browser is idle once it uses at most 20 ms of CPU time in 400 ms. One that stays busy for 10 s is used anyway. */
const IDLE = { ticks: 2, intervalMs: 400, intervalsMax: 25 };
const HEARTBEAT_MS = 3_000;
const MEMORY_INTERVAL_MS = 50;
const STDERR_CHARS_MAX = 600;
const RESULT_BYTES_MAX = 2 ** 26;

const onPath = (...commands: string[]): string[] =>
  commands.flatMap((command) => (process.env.PATH ?? '').split(delimiter).map((path) => join(path, command)));

interface Product {
  readonly title: string;
  readonly debianPackage: string;
  candidates(): string[];
  /** Returns the arguments. The page's server is also the proxy, which refuses the browser's requests to other hosts. */
  prepare(profile: string, server: URL): string[];
}

const PRODUCTS: Readonly<Record<BrowserName, Product>> = {
  chromium: {
    title: 'Chromium',
    debianPackage: 'chromium',
    candidates: () => onPath('chromium', 'chromium-browser', 'google-chrome'),
    prepare: (profile, { host }) => [
      ...['--headless', `--user-data-dir=${profile}`, '--no-first-run', '--disable-gpu'],
      // The sandbox cannot start as root or in most containers. The browser opens only the benchmark's own page.
      '--no-sandbox',
      ...['--disable-background-networking', '--disable-component-update', `--proxy-server=${host}`],
      '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
    ],
  },
  firefox: {
    title: 'Firefox',
    debianPackage: 'firefox-esr',
    candidates: () => onPath('firefox-esr', 'firefox'),
    prepare(profile, { hostname, port }) {
      const proxy = { type: 1, http: hostname, http_port: +port, ssl: hostname, ssl_port: +port };
      const preferences = [
        ...Object.entries({ ...proxy, failover_direct: false, allow_bypass: false }).map(([key, value]) => [
          `network.proxy.${key}`,
          value,
        ]),
        ['network.dns.disabled', true],
      ];
      const lines = preferences.map((pair) => `user_pref(${JSON.stringify(pair).slice(1, -1)});\n`);
      writeFileSync(join(profile, 'user.js'), lines.join(''));
      return ['--headless', '--no-remote', '--profile', profile];
    },
  },
  webkit: {
    title: 'WebKitGTK',
    debianPackage: 'webkit2gtk-driver',
    candidates: () =>
      ['/usr/libexec', '/usr/lib', ...readdirSync('/usr/lib').map((name) => `/usr/lib/${name}`)].flatMap((directory) =>
        ['webkit2gtk-4.1', 'webkit2gtk-4.0', 'webkitgtk-6.0'].map((name) => join(directory, name, 'MiniBrowser')),
      ),
    prepare: (_, { origin, hostname }) => [`--proxy=${origin}`, `--ignore-host=${hostname}`],
  },
};

/** Finds an installed browser. Rejects with `file_not_found` if there is none, and with `usage` if it cannot run here. */
export async function findBrowser(name: BrowserName, signal: AbortSignal): Promise<Browser> {
  const { title, debianPackage, candidates } = PRODUCTS[name];
  const refusal = (code: 'usage' | 'file_not_found', message: string, remedy: string) =>
    new ZkraftError(code, message, { field: 'browser', remedy });
  if (process.platform !== 'linux') {
    throw refusal('usage', '--browser needs Linux', 'run zkraft bench page, and open its address in your browser');
  }
  const executable = candidates().find((path) => existsSync(path) && statSync(path).isFile());
  if (executable === undefined) {
    throw refusal('file_not_found', `${title} is not installed`, `on Debian, run apt-get install ${debianPackage}`);
  }
  if (name === 'webkit' && !process.env.DISPLAY && !process.env.WAYLAND_DISPLAY) {
    const remedy = "put xvfb-run -a before the command; it is in Debian's package xvfb";
    throw refusal('usage', `${title} needs a display`, remedy);
  }
  // The variable keeps WebKit from writing a cache to the user's home directory.
  const args = ['GST_REGISTRY_DISABLE=yes', executable, '--version'];
  const limit = AbortSignal.any([signal, AbortSignal.timeout(START_MS_MAX)]);
  const { stdout } = await runMeasured('/usr/bin/env', args, limit).catch(() => {
    signal.throwIfAborted();
    throw new ZkraftError('bench_failed', `${executable} --version failed`, { remedy: `check that ${title} starts` });
  });
  const version = /\d+(\.\d+)+/.exec(stdout)?.[0];
  return { name, executable, product: title, title: version === undefined ? title : `${title} ${version}` };
}

/** The response to `start` stays open, so that the server notices if the page's process dies. */
const pageOf = ({ module }: PageRequest): string => `<!doctype html><title>zkraft bench</title><script type="module">
  const post = (path, body) => fetch(path, { method: 'POST', body: JSON.stringify(body) });
  try {
    const { default: run } = await import(${JSON.stringify(`./${module}`)});
    const { params } = await (await post('params')).json();
    globalThis.started = await post('start');
    await post('result', { value: await run(params) });
  } catch (error) {
    await post('result', { error: String(error?.message ?? error) + (error?.code ? ' [' + error.code + ']' : '') });
  }
</script>`;

/**
 * Opens a page in a new browser, and calls a function in it. The browser's processes and its profile are gone when the
 * promise settles. Rejects with `bench_failed` if the function throws or the browser crashes or hangs, and with the
 * signal's reason after an abort.
 *
 * @example
 * const browser = await findBrowser('chromium', signal);
 * const site = { page: directory };
 * const { value } = await runInBrowser<number>(browser, { site, module: 'page/main.js', timeoutMs: 60_000, signal });
 */
export async function runInBrowser<Value>(browser: Browser, page: PageRequest): Promise<PageResult<Value>> {
  const { signal, timeoutMs } = page;
  signal.throwIfAborted();
  let resolve: (value: Value) => void;
  let reject: (error: unknown) => void;
  const outcome = new Promise<Value>((...settle) => {
    [resolve, reject] = settle;
  });
  const fail = (what: string, remedy?: string) =>
    reject(new ZkraftError('bench_failed', `${browser.title} ${what}`, { field: 'browser', remedy }));
  const finished = new AbortController();
  const pause = (ms: number) => sleep(ms, undefined, { signal: finished.signal });
  let isOpen = false;
  let addedMb: number | undefined;

  async function start(response: ServerResponse): Promise<void> {
    isOpen = true;
    response.on('close', () => fail('crashed, or closed the page', 'check that the machine has enough free memory'));
    for (let i = 0, before = -Infinity; i < IDLE.intervalsMax; i++) {
      const ticks = sumOverSession(pid, cpuTicksOf);
      if (ticks - before <= IDLE.ticks) break;
      before = ticks;
      await pause(IDLE.intervalMs);
    }
    const idleMb = page.measuresMemory ? sumOverSession(pid, memoryMbOf) : undefined;
    // Browsers wait for the first bytes of a body before they report a response.
    response.writeHead(200, { 'content-type': 'application/octet-stream' }).write(Buffer.alloc(2048));
    // Firefox closes the connection of a crashed page only when data arrives.
    const heartbeat = setInterval(() => response.write(' '), HEARTBEAT_MS);
    finished.signal.addEventListener('abort', () => clearInterval(heartbeat));
    pause(timeoutMs).then(
      () => fail(`did not finish within ${duration(timeoutMs)}`),
      () => {},
    );
    while (idleMb !== undefined) {
      await pause(MEMORY_INTERVAL_MS);
      addedMb = Math.max(addedMb ?? 0, sumOverSession(pid, memoryMbOf) - idleMb);
    }
  }

  async function finish(request: IncomingMessage): Promise<void> {
    if (!(Number(request.headers['content-length']) <= RESULT_BYTES_MAX)) return fail('sent too large a result');
    const { value, error } = (await json(request)) as { value: Value; error?: string };
    if (error === undefined) resolve(value);
    else fail(`reported: ${error}`);
  }

  function intercept(path: string, request: IncomingMessage, response: ServerResponse): boolean {
    if (path === 'index.html') response.setHeader('content-type', 'text/html; charset=utf-8').end(pageOf(page));
    else if (path === 'params') response.end(JSON.stringify({ params: page.params }));
    else if (path === 'start') start(response).catch(reject);
    else if (path === 'result') finish(request).catch(reject);
    else return false;
    return true;
  }

  const files = new Set<string>();
  // The random path hides a private input from the machine's other users.
  const options = {
    base: `/${randomUUID()}/`,
    intercept,
    onFile: (file: string) => files.add(file),
    cacheSeconds: 600,
  };
  const server = await serveSite(page.site, options);
  const { pid, stop } = startBrowser(browser, server.url, fail);
  const onAbort = () => reject(signal.reason);
  signal.addEventListener('abort', onAbort);
  pause(START_MS_MAX).then(
    () => isOpen || fail(`did not open the page within ${duration(START_MS_MAX)}`),
    () => {},
  );
  try {
    if (signal.aborted) onAbort();
    return { value: await outcome, files, addedMb };
  } finally {
    signal.removeEventListener('abort', onAbort);
    finished.abort();
    server[Symbol.dispose]();
    await stop();
  }
}

/** Runs a command, and kills its process group when descriptor 3 closes, as it does however this process ends. */
const SUPERVISOR = '(read _ <&3; kill -KILL 0) 2>&- & exec "$@" 3<&-';

/** Starts a browser in its own session. All its files go to one temporary directory, which `stop` removes. */
function startBrowser({ name, executable }: Browser, url: URL, onExit: (what: string) => void) {
  const profile = mkdtempSync(join(tmpdir(), 'zkraft-browser-'));
  const directories = ['HOME', 'TMPDIR', 'XDG_CACHE_HOME', 'XDG_CONFIG_HOME', 'XDG_DATA_HOME'];
  const env = {
    XAUTHORITY: join(homedir(), '.Xauthority'),
    ...process.env,
    ...Object.fromEntries(directories.map((variable) => [variable, profile])),
    // Otherwise GTK starts a message bus, which outlives the browser.
    DBUS_SESSION_BUS_ADDRESS: 'disabled:',
  };
  const args = ['-c', SUPERVISOR, 'sh', executable, ...PRODUCTS[name].prepare(profile, url), url.href];
  const child = spawn('/bin/sh', args, { detached: true, stdio: ['ignore', 'ignore', 'pipe', 'pipe'], env });
  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = (stderr + text).slice(-STDERR_CHARS_MAX);
  });
  child.on('error', ({ message }) => onExit(`could not start: ${message}`));
  child.on('exit', (code, killedBy) =>
    onExit(`exited with ${killedBy ?? `code ${code}`}${stderr && `: ${stderr.trim()}`}`),
  );
  // This also waits for helpers that have left the process group, because they inherit standard error.
  const closed = new Promise((resolve) => child.on('close', resolve));
  const removeProfile = () => rmSync(profile, { recursive: true, force: true, maxRetries: 5 });
  function kill(): void {
    try {
      // The supervisor keeps the group's ID in use, even if the browser has exited.
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL');
    } catch {
      // The group no longer exists.
    }
  }
  process.on('exit', kill).on('exit', removeProfile);
  async function stop(): Promise<void> {
    kill();
    process.off('exit', kill);
    await Promise.race([closed, sleep(EXIT_MS_MAX, undefined, { ref: false })]);
    process.off('exit', removeProfile);
    removeProfile();
  }
  return { pid: child.pid, stop };
}

/** Sums a figure over the processes of a session. */
function sumOverSession(leader: number | undefined, figureOf: (pid: number) => number): number {
  const pids = readdirSync('/proc').map(Number);
  const members = pids.filter((pid) => pid > 0 && Number(processStatFields(pid)?.[3]) === leader);
  return members.reduce((sum, pid) => sum + figureOf(pid), 0);
}

function cpuTicksOf(pid: number): number {
  const [user = 0, system = 0] = processStatFields(pid)?.slice(11, 13).map(Number) ?? [];
  return user + system;
}

/** Returns the proportional set size, without the pages of files, which the kernel can drop. */
function memoryMbOf(pid: number): number {
  const sizes = (tryReadFile(`/proc/${pid}/smaps_rollup`) ?? '').matchAll(/^Pss_(?:Anon|Shmem): +(\d+)/gm);
  return [...sizes].reduce((sum, [, kb]) => sum + Number(kb) / 1024, 0);
}
