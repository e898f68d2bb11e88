/** Starts the process under attack (target-child.ts) and checks its resource usage. */

import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Settings } from '../../src/config/index.ts';
import type { CoordinatorOptions } from '../../src/coordinator/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';

/** The scalar options of `T`, which can be passed to a child process as JSON. */
type Plain<T> = { readonly [K in keyof T as NonNullable<T[K]> extends number | boolean | string ? K : never]?: T[K] };

export interface TargetOptions {
  readonly role: 'coordinator' | 'gateway';
  readonly connectionString: string;
  readonly artifactsDir: string;
  readonly logDir?: string;
  readonly coordinator?: Plain<CoordinatorOptions>;
  /** Gateway options. `keyed` enables authentication with API keys stored in the database. */
  readonly gateway?: Plain<GatewayOptions> & Partial<Settings> & { keyed?: boolean };
}

export interface ResourceUsage {
  readonly rssBytes: number;
  /**
   * Largest CPU time that the process used between two runs of a 20 ms timer, since the previous measurement. A high
   * value means that the event loop was blocked.
   */
  readonly blockingCpuMs: number;
}

export interface Target {
  readonly ports: Readonly<Record<string, number>>;
  /** Measures resource usage. Rejects if the process has exited. */
  usage(): Promise<ResourceUsage>;
  stop(): Promise<void>;
}

const START_MS = 60_000;
const RESPONSE_MS = 60_000;
/**
 * Heap limit of the process under attack. If that process buffers requests without a bound, it runs out of memory,
 * which fails the test.
 */
const HEAP_MB = 256;

export async function startTarget(options: TargetOptions): Promise<Target> {
  const file = new URL('./target-child.js', import.meta.url);
  const child = fork(file, [JSON.stringify(options)], {
    execArgv: [`--max-old-space-size=${HEAP_MB}`],
  });
  const { ports } = await nextMessage<{ ports: Record<string, number> }>(child, START_MS);
  return {
    ports,
    usage: async () => {
      const response = nextMessage<ResourceUsage>(child, RESPONSE_MS);
      child.send('vitals');
      return await response;
    },
    stop: async () => {
      if (child.exitCode !== null || child.signalCode !== null) return;
      const exited = once(child, 'exit');
      child.disconnect();
      await exited;
    },
  };
}

function nextMessage<T>(child: ChildProcess, limitMs: number): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(
      () => done(() => reject(new Error(`the target process did not respond within ${limitMs} ms`))),
      limitMs,
    );
    const onMessage = (message: unknown): void => done(() => resolve(message as T));
    const onExit = (code: number | null, signal: string | null): void =>
      done(() => reject(new Error(`the target process exited with ${code ?? signal}`)));
    const done = (settle: () => void): void => {
      clearTimeout(timer);
      child.off('message', onMessage);
      child.off('exit', onExit);
      settle();
    };
    child.once('message', onMessage);
    child.once('exit', onExit);
  });
}

export interface Limits {
  /** Maximum growth of the target's RSS during the attack. */
  readonly growthBytes: number;
  /** Pause between honest requests. */
  readonly pauseMs: number;
}

const BLOCKING_CPU_MS_MAX = 3_000;

/**
 * Asserts that the target's event loop was never blocked for `BLOCKING_CPU_MS_MAX` or longer. The limit is in CPU time,
 * which depends less on machine load than elapsed time does.
 */
export function assertResponsive({ blockingCpuMs }: ResourceUsage): void {
  assert.ok(
    blockingCpuMs < BLOCKING_CPU_MS_MAX,
    `one event loop iteration used ${Math.round(blockingCpuMs)} ms of CPU`,
  );
}

/** Repeats `honest` for as long as `attack` runs, then checks the target's event loop and memory growth. */
export async function runAttack(
  target: Target,
  { growthBytes, pauseMs }: Limits,
  honest: () => Promise<void>,
  attack: () => Promise<void>,
): Promise<void> {
  const before = await target.usage();
  let finished = false;
  const attacking = attack().finally(() => {
    finished = true;
  });
  attacking.catch(() => {});
  do {
    await honest();
    await sleep(pauseMs);
  } while (!finished);
  await attacking;
  const after = await target.usage();
  assertResponsive(after);
  assert.ok(
    after.rssBytes - before.rssBytes < growthBytes,
    `RSS grew by ${(after.rssBytes - before.rssBytes) >> 20} MiB`,
  );
}
