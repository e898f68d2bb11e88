/** Runs the compiled CLI in child processes. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer, request as httpRequest } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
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

/** The flags with which `zkraft dev` listens on free ports. */
export const FREE_PORTS = ['server', 'coordinator-grpc', 'coordinator-http', 'metrics'].map(
  (name) => `--${name}-port=0`,
);

/** Starts `zkraft dev` on free ports, with cached keys for `depths`, and waits until it is ready. */
export async function startDev(dataDir: string, flags: readonly string[] = [], depths = [4, 8]): Promise<DevProcess> {
  await putMerkleKeys(join(dataDir, 'artifacts'), depths);
  const dev = await startService('dev', ['--data-dir', dataDir, '--depths', depths.join(), ...FREE_PORTS, ...flags]);
  return Object.assign(dev, { gatewayUrl: dev.ready.gateway_url as string });
}

/**
 * Runs the CLI in `cwd` through a proxy of the gateway, and rejects unless it exits with 0. `command` is split at spaces.
 * `onResponse` receives `METHOD PATH STATUS` after the gateway has responded and before the CLI has the response.
 */
export async function zkraftThroughProxy(
  command: string,
  gatewayUrl: string,
  cwd: string,
  onResponse: (exchange: string, kill: () => void) => void,
) {
  const proxy = createServer((request, response) => {
    const { method, url, headers } = request;
    const upstream = httpRequest(`${gatewayUrl}${url}`, { method, headers }, (reply) => {
      onResponse(`${method} ${url} ${reply.statusCode}`, () => running.child.kill('SIGKILL'));
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    response.on('close', () => upstream.destroy());
    request.pipe(upstream.on('error', () => response.destroy()));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const running = promisify(execFile)(process.execPath, [MAIN, ...command.split(' '), '--url', url], { cwd });
  return await running.finally(() => proxy.close().closeAllConnections());
}
