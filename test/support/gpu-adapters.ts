/**
 * Runs tests on each software GPU adapter that `npm run gpu:adapters` has unpacked.
 *
 * Environment variables select the driver at process startup. Code that uses the GPU therefore goes in a separate
 * "body" module, whose default export runs in a child process.
 *
 * ZKRAFT_GPU_ADAPTERS selects adapters as a comma-separated list. The name `host` uses the machine's own drivers.
 */

import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { it, type TestContext } from 'node:test';
import { fileURLToPath } from 'node:url';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import type { DriverFault } from './faulty-driver.ts';

export interface GpuAdapter {
  readonly name: string;
  /** Environment variables that select this adapter's driver. Empty for `host`. */
  readonly env: Readonly<Record<string, string>>;
}

/** Calls a module's default export with `input` in a child process that uses the adapter, and returns the result. */
export type RunOnAdapter = <Result>(module: URL, input?: unknown) => Promise<Result>;

const DIRECTORY = resolve(process.env.ZKRAFT_GPU_ADAPTERS_DIR || join(PACKAGE_ROOT, '.cache/gpu-adapters'));
const RUNNER = fileURLToPath(new URL('./gpu-adapter-child.js', import.meta.url));
const HOST: GpuAdapter = { name: 'host', env: {} };

const isRequired = process.env.ZKRAFT_GPU_ADAPTERS_REQUIRED === '1';
/** Number of adapters required in CI. Their shader compilers differ, so they expose different bugs. */
const REQUIRED_COUNT = 2;

export const gpuAdapters: readonly GpuAdapter[] = selectAdapters(process.env.ZKRAFT_GPU_ADAPTERS);

function selectAdapters(names: string | undefined): readonly GpuAdapter[] {
  const path = join(DIRECTORY, 'adapters.json');
  const unpacked = existsSync(path)
    ? (JSON.parse(readFileSync(path, 'utf8')) as { adapters: readonly GpuAdapter[] }).adapters
    : [];
  if (!names) return unpacked;
  const known = [...unpacked, HOST];
  return names.split(',').map((name) => {
    const adapter = known.find((candidate) => candidate.name === name.trim());
    if (adapter) return adapter;
    throw new Error(
      `unknown adapter "${name}" in ZKRAFT_GPU_ADAPTERS; available: ${known.map((candidate) => candidate.name).join(', ')}`,
    );
  });
}

/**
 * Declares a test for each adapter that is not in `tooSlow`. `timeoutMs` applies to each test.
 *
 * With ZKRAFT_GPU_ADAPTERS_REQUIRED=1, this function also declares a failing test if there are fewer than two adapters.
 * Without that setting, the function declares a skipped test if there are no adapters.
 */
export function onEachGpuAdapter(
  title: string,
  test: (run: RunOnAdapter, adapter: GpuAdapter, t: TestContext) => Promise<void>,
  { timeoutMs = 600_000, tooSlow = [] }: { readonly timeoutMs?: number; readonly tooSlow?: readonly string[] } = {},
): void {
  if (gpuAdapters.length < (isRequired ? REQUIRED_COUNT : 1)) {
    const missing = `found ${gpuAdapters.length} of ${REQUIRED_COUNT} GPU adapters; run npm run gpu:adapters`;
    it(`${title}, on GPU adapters`, { skip: isRequired ? false : missing }, () => {
      assert.ok(gpuAdapters.length >= REQUIRED_COUNT, missing);
    });
  }
  for (const adapter of gpuAdapters) {
    if (tooSlow.includes(adapter.name)) continue;
    it(`${title}, on ${adapter.name}`, { timeout: timeoutMs + 5_000 }, (t) =>
      test((module, input) => runOnGpuAdapter(adapter, module, input, timeoutMs), adapter, t),
    );
  }
}

/** Returns the environment variables with which the driver of every GPU process has a fault. */
export const withDriverFault = (fault: DriverFault): Record<string, string> => ({
  NODE_OPTIONS: `--import=${new URL('./faulty-driver.js', import.meta.url)}`,
  DRIVER_FAULT: JSON.stringify(fault),
});

/** Implements `RunOnAdapter`. Kills the child once it has responded or `timeoutMs` has elapsed. */
async function runOnGpuAdapter<Result>(
  adapter: GpuAdapter,
  module: URL,
  input: unknown,
  timeoutMs: number,
): Promise<Result> {
  const child = fork(RUNNER, [module.href], {
    env: { ...process.env, ...adapter.env, NODE_TEST_CONTEXT: undefined },
    execArgv: [],
    serialization: 'advanced',
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  });
  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = (stderr + text).slice(-10_000);
  });
  let timer: NodeJS.Timeout | undefined;
  try {
    return await new Promise<Result>((resolve, reject) => {
      const fail = (reason: string) => reject(new Error(`on ${adapter.name}: ${reason}\n${stderr}`));
      timer = setTimeout(() => fail(`no result within ${timeoutMs} ms`), timeoutMs);
      child.on('error', reject);
      child.on('close', (code, signal) => fail(`the child process exited with ${signal ?? code}`));
      child.on('message', (response: { result: Result } | { error: string }) => {
        if ('error' in response) fail(response.error);
        else resolve(response.result);
      });
      child.send({ input });
    });
  } finally {
    clearTimeout(timer);
    child.kill('SIGKILL');
  }
}
