/** Starts the process under attack (target-child.ts) and checks its resource usage. */

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { Settings } from '../../src/config/index.ts';
import type { CoordinatorOptions } from '../../src/coordinator/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { TestProcess } from '../support/network/process.ts';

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

/**
 * Heap limit of the process under attack. If that process buffers requests without a bound, it runs out of memory,
 * which fails the test.
 */
const HEAP_MB = 256;

export async function startTarget(options: TargetOptions): Promise<Target> {
  const file = fileURLToPath(new URL('./target-child.js', import.meta.url));
  const args = [`--max-old-space-size=${HEAP_MB}`, file, JSON.stringify(options)];
  const target = new TestProcess(`the ${options.role} under attack`, args, { ipc: true });
  return { ports: await target.call('ports'), usage: () => target.call('usage'), stop: () => target.kill() };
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
