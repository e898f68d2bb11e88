/** Runs the compiled CLI in the test's process or in child processes. */

import { execFile } from 'node:child_process';
import { Console } from 'node:console';
import { createServer, request as httpRequest } from 'node:http';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { ZKRAFT_ENCRYPTION_KEY } from './encryption.ts';
import { listen } from './listen.ts';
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

function finished(code: number | null, stdout: string, stderr: string): Finished {
  return { code, stdout, stderr, json: () => JSON.parse(stdout) as Record<string, unknown> };
}

/** Adds the tests' master key, unless `env` sets ZKRAFT_ENCRYPTION_KEY or ZKRAFT_ENCRYPTION_KEY_FILE. */
const withDefaults = (env: NodeJS.ProcessEnv): NodeJS.ProcessEnv => ({
  // Keep the user's saved login out of the tests.
  XDG_CONFIG_HOME: '/nonexistent',
  ...(env.ZKRAFT_ENCRYPTION_KEY_FILE === undefined && { ZKRAFT_ENCRYPTION_KEY }),
  ...env,
});

/** Starts the executable. */
export function start(args: readonly string[], env: NodeJS.ProcessEnv = {}, options: ProcessOptions = {}): TestProcess {
  return new TestProcess(`zkraft ${args[0]}`, [MAIN, ...args], {
    cwd: PACKAGE_ROOT,
    env: { ...process.env, ...withDefaults(env) },
    ...options,
  });
}

/** Runs the executable to its end. Prefer `callCli`, unless the test concerns the process or the bundle. */
export async function zkraft(args: readonly string[], env?: NodeJS.ProcessEnv, cwd = PACKAGE_ROOT): Promise<Finished> {
  const command = start(args, env, { cwd });
  const code = await command.closed;
  return finished(code, command.stdout, command.stderr);
}

let lastCall: Promise<unknown> = Promise.resolve();

/**
 * Runs a command in this process, after all earlier calls have ended. Until it ends, the whole process has the command's
 * environment, working directory and standard streams. The result omits logs, which go directly to a file descriptor.
 */
export function callCli(
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
  cwd = PACKAGE_ROOT,
  stdin: string | PassThrough = '',
  stdout = new PassThrough(),
): Promise<Finished> {
  const call = lastCall.then(async () => {
    const { main } = await import('../../src/cli/program.ts');
    const input = typeof stdin === 'string' ? new PassThrough().end(stdin) : stdin;
    const stderr = new PassThrough();
    const output = Promise.all([text(stdout), text(stderr)]);
    using _directory = enterDirectory(cwd);
    using _variables = replaceProperties(process.env, withDefaults(env));
    // The reporter of node:test keeps the original stream, so its output is not captured.
    using _streams = replaceProperties(process, { stdin: input, stdout, stderr });
    using _console = replaceProperties(globalThis, { console: new Console(stdout, stderr) });
    const code = await main(args);
    stdout.end();
    stderr.end();
    return finished(code, ...(await output));
  });
  lastCall = call.catch(() => {});
  return call;
}

function enterDirectory(directory: string): Disposable {
  const previous = process.cwd();
  process.chdir(directory);
  return { [Symbol.dispose]: () => process.chdir(previous) };
}

/** Gives `target` the properties of `values` until the result is disposed. An undefined value removes the property. */
function replaceProperties(target: object, values: object): Disposable {
  const define = (name: string, descriptor: PropertyDescriptor | undefined): void => {
    if (descriptor === undefined) Reflect.deleteProperty(target, name);
    else Object.defineProperty(target, name, descriptor);
  };
  const previous = Object.keys(values).map((name) => [name, Object.getOwnPropertyDescriptor(target, name)] as const);
  for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(values))) {
    define(name, descriptor.value === undefined ? undefined : descriptor);
  }
  return {
    [Symbol.dispose]() {
      for (const [name, descriptor] of previous) define(name, descriptor);
    },
  };
}

/** Returns `result` if its exit code is 0. Otherwise, throws an error that has its `code`, `stdout` and `stderr`. */
export function succeeded(result: Finished): Finished {
  if (result.code === 0) return result;
  throw Object.assign(new Error(`zkraft exited with ${result.code}:\n${result.stdout}${result.stderr}`), result);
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
 * A page of results holds at most 20, so that a batch takes several pages however soon it is proved.
 */
export async function zkraftThroughProxy(
  command: string,
  gatewayUrl: string,
  cwd: string,
  onResponse: (exchange: string, kill: () => void) => void,
) {
  const proxy = createServer((request, response) => {
    const { method, url, headers } = request;
    const path = url?.replace(/(\/results\?.*limit=)\d+/, (_, start) => `${start}20`);
    const upstream = httpRequest(`${gatewayUrl}${path}`, { method, headers }, (reply) => {
      onResponse(`${method} ${url} ${reply.statusCode}`, () => running.child.kill('SIGKILL'));
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    response.on('close', () => upstream.destroy());
    request.pipe(upstream.on('error', () => response.destroy()));
  });
  const { url } = await listen(proxy);
  const running = promisify(execFile)(process.execPath, [MAIN, ...command.split(' '), '--url', url], { cwd });
  return await running.finally(() => proxy.close().closeAllConnections());
}

/** The flags of a `zkraft gateway` on a free port that has the defaults of a local network. */
export const LOCAL_GATEWAY = ['--server-port=0', '--auth-mode=local', '--circuits-allow-single-party-keys=true'];
