/** Runs the compiled CLI in child processes. */

import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { ZKRAFT_ENCRYPTION_KEY } from './encryption.ts';
import { type ProcessOptions, TestProcess } from './network/process.ts';
import { putMerkleKeys } from './shared-keys.ts';

export const MAIN = join(PACKAGE_ROOT, 'dist', 'src', 'cli', 'main.js');

export interface Finished {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
  /** Parses standard output as JSON. */
  json(): Record<string, unknown>;
}

/** Starts the CLI with the tests' master key, unless `env` sets ZKRAFT_ENCRYPTION_KEY or ZKRAFT_ENCRYPTION_KEY_FILE. */
export function start(args: readonly string[], env: NodeJS.ProcessEnv = {}, options: ProcessOptions = {}): TestProcess {
  return new TestProcess(`zkraft ${args[0]}`, [MAIN, ...args], {
    cwd: PACKAGE_ROOT,
    // Keep the user's saved login out of the tests.
    env: {
      ...process.env,
      XDG_CONFIG_HOME: '/nonexistent',
      ...(env.ZKRAFT_ENCRYPTION_KEY_FILE === undefined && { ZKRAFT_ENCRYPTION_KEY }),
      ...env,
    },
    ...options,
  });
}

/** Runs a command to its end. */
export async function zkraft(args: readonly string[], env?: NodeJS.ProcessEnv, cwd = PACKAGE_ROOT): Promise<Finished> {
  const command = start(args, env, { cwd });
  const code = await command.closed;
  const { stdout, stderr } = command;
  return { code, stdout, stderr, json: () => JSON.parse(stdout) as Record<string, unknown> };
}

/**
 * Starts a command that prints a `ready` event, such as `gateway`, `worker` or `cluster up`, and waits for that event.
 * If the process exits first, rejects with the process's output.
 */
export function startService(command: string, args: readonly string[], env?: NodeJS.ProcessEnv): Promise<TestProcess> {
  return start([command, ...args, '--json'], env).untilReady();
}

export type DevProcess = TestProcess & { readonly gatewayUrl: string };

/** Starts `zkraft dev` on free ports, with cached keys for `depths`, and waits until it is ready. */
export async function startDev(dataDir: string, flags: readonly string[] = [], depths = [4, 8]): Promise<DevProcess> {
  await putMerkleKeys(join(dataDir, 'artifacts'), depths);
  const listeners = ['server', 'coordinator-grpc', 'coordinator-http', 'metrics'];
  const ports = listeners.flatMap((name) => [`--${name}-port`, '0']);
  const dev = await startService('dev', ['--data-dir', dataDir, '--depths', depths.join(), ...ports, ...flags]);
  return Object.assign(dev, { gatewayUrl: dev.ready.gateway_url as string });
}
