/** Finds test files, and runs one compiled test file in its own process group. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { constants } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { END_LINE, RESULT_PREFIX, type TestResult } from './reporter.ts';

const REPORTER = new URL('./reporter.js', import.meta.url).href;
const SHARED_PROCESS = fileURLToPath(new URL('./shared-process.js', import.meta.url));
const OUTPUT_CHARS_MAX = 20_000;
const OUTPUT_DRAIN_MS = 5_000;
const TICK_MS = 10;

export interface RunOptions {
  /** Root directory of the checkout that contains the test file. The checkout must already be built. */
  readonly root: string;
  readonly timeoutMs: number;
  /** Further files that the same process runs afterwards. The result covers them too. */
  readonly others?: readonly string[];
  /** The `[HOST:]PORT` on which the process waits for a debugger. It then has no timeout, and shares standard error. */
  readonly inspect?: string;
  /** A regular expression. Tests whose title does not match are not run or reported. */
  readonly titlePattern?: string;
  readonly env?: NodeJS.ProcessEnv;
  /** Receives each result as soon as the test has ended. */
  readonly onTest?: (test: TestResult) => void;
}

export interface FileResult {
  readonly path: string;
  readonly durationMs: number;
  /** The CPU time of the process, and of the descendants for which it waited. Known only on Linux. */
  readonly cpuMs?: number;
  /** The result of each test. A crash, an early exit or a timeout of the process is reported as an additional failed test. */
  readonly tests: readonly TestResult[];
  /** The last `OUTPUT_CHARS_MAX` characters of standard output and standard error, without the result lines. */
  readonly output: string;
}

const running = new Set<() => void>();
process.on('exit', () => {
  for (const kill of running) kill();
});

let takenCpuMs = 0;

/** Returns the CPU time of the children that have exited since the last call: `cutime` and `cstime` in proc(5). */
function takeChildCpuMs(): number | undefined {
  if (process.platform !== 'linux') return undefined;
  const stat = readFileSync('/proc/self/stat', 'utf8');
  const [userTicks, systemTicks] = stat.slice(stat.lastIndexOf(')')).split(' ').slice(14, 16);
  const cpuMs = (Number(userTicks) + Number(systemTicks)) * TICK_MS - takenCpuMs;
  takenCpuMs += cpuMs;
  return cpuMs;
}

/** Turns termination signals into a normal exit, so that `exit` handlers stop child processes and remove files. */
export function exitOnSignals(): void {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => process.exit(128 + constants.signals[signal]));
  }
}

/** Returns the source paths of all test files, relative to `root`. */
export function listTestFiles(root: string): string[] {
  return readdirSync(join(root, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.test.ts'))
    .map((path) => `test/${path}`)
    .sort();
}

export async function runFile(path: string, options: RunOptions): Promise<FileResult> {
  const { root, timeoutMs, others = [], inspect, titlePattern, env, onTest } = options;
  // Do not count the build or the start of the database.
  if (running.size === 0) takeChildCpuMs();
  const startedMs = performance.now();
  const filter = titlePattern === undefined ? [] : [`--test-name-pattern=${titlePattern}`];
  const debug = inspect === undefined ? [] : [`--inspect-brk=${inspect}`, '--enable-source-maps'];
  const program =
    others.length > 0 ? [SHARED_PROCESS, path, ...others] : [join(root, 'dist', path.replace(/\.ts$/, '.js'))];
  const child = spawn(process.execPath, [...debug, `--test-reporter=${REPORTER}`, ...filter, ...program], {
    cwd: root,
    detached: true,
    env: { ...process.env, NODE_TEST_CONTEXT: undefined, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const tests: TestResult[] = [];
  let output = '';
  let isComplete = false;
  if (inspect !== undefined) child.stderr.pipe(process.stderr);
  for (const input of inspect === undefined ? [child.stdout, child.stderr] : [child.stdout]) {
    createInterface({ input }).on('line', (line) => {
      if (line === END_LINE) {
        isComplete = true;
        return;
      }
      const [text, json] = line.split(RESULT_PREFIX);
      if (text) output = `${output}${text}\n`.slice(-OUTPUT_CHARS_MAX);
      if (!json?.endsWith('}')) return;
      const test = JSON.parse(json) as TestResult;
      if (test.detail === 'test name does not match pattern') return;
      tests.push(test);
      onTest?.(test);
    });
  }

  const killGroup = (): void => {
    try {
      process.kill(-(child.pid as number), 'SIGKILL');
    } catch {
      // Every process of the group has already exited.
    }
  };
  running.add(killGroup);
  const timer = inspect === undefined ? setTimeout(killGroup, timeoutMs) : undefined;
  const closed = once(child, 'close');
  const [code, signal] = await once(child, 'exit');
  const cpuMs = takeChildCpuMs();
  clearTimeout(timer);
  killGroup();
  running.delete(killGroup);
  // Limit the wait for output, because a leaked process outside the group could keep the pipes open indefinitely.
  await Promise.race([closed, sleep(OUTPUT_DRAIN_MS, undefined, { ref: false })]);
  child.stdout.destroy();
  child.stderr.destroy();

  const durationMs = performance.now() - startedMs;
  const hasUnexplainedCode = code !== 0 && !tests.some(({ status }) => status === 'failed');
  if (signal !== null || hasUnexplainedCode || !isComplete) {
    let detail = durationMs >= timeoutMs ? `Timed out after ${timeoutMs / 1000} s` : `Exited with ${signal ?? code}`;
    if (code === 0) detail += ' before its last test had ended, or has no test';
    const silent = [path, ...others].filter((file) => !tests.some((test) => (test.path ?? path) === file));
    if (silent.length > 0) detail += `. No result from ${silent.join(', ')}`;
    tests.push({ title: 'test process', status: 'failed', durationMs, detail });
  }
  return { path, durationMs, cpuMs, tests, output };
}
