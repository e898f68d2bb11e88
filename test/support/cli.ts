/** Runs the compiled CLI in child processes. */

import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { ZKRAFT_ENCRYPTION_KEY } from './encryption.ts';
import { putMerkleKeys } from './shared-keys.ts';

const MAIN = join(PACKAGE_ROOT, 'dist', 'src', 'cli', 'main.js');

export interface Finished {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
  /** Parses standard output as JSON. */
  json(): Record<string, unknown>;
}

/** Starts the CLI with the tests' master key, unless `env` sets ZKRAFT_ENCRYPTION_KEY or ZKRAFT_ENCRYPTION_KEY_FILE. */
export function start(args: readonly string[], env: NodeJS.ProcessEnv, cwd = PACKAGE_ROOT): ChildProcess {
  if (!existsSync(MAIN)) throw new Error('dist/ is missing; run npm run build');
  return spawn(process.execPath, [MAIN, ...args], {
    cwd,
    stdio: ['ignore', 'pipe', 'pipe'],
    // Keep the user's saved login out of the tests.
    env: {
      ...process.env,
      XDG_CONFIG_HOME: '/nonexistent',
      ...(env.ZKRAFT_ENCRYPTION_KEY_FILE === undefined && { ZKRAFT_ENCRYPTION_KEY }),
      ...env,
    },
  });
}

export async function zkraft(args: readonly string[], env: NodeJS.ProcessEnv = {}, cwd?: string): Promise<Finished> {
  const child = start(args, env, cwd);
  const out: Buffer[] = [];
  const err: Buffer[] = [];
  child.stdout?.on('data', (chunk: Buffer) => out.push(chunk));
  child.stderr?.on('data', (chunk: Buffer) => err.push(chunk));
  const code = await new Promise<number | null>((done, fail) => {
    child.on('close', done);
    child.on('error', fail);
  });
  const stdout = Buffer.concat(out).toString();
  return {
    code,
    stdout,
    stderr: Buffer.concat(err).toString(),
    json: () => JSON.parse(stdout) as Record<string, unknown>,
  };
}

export interface DevProcess {
  readonly pid: number;
  readonly ready: Readonly<Record<string, string>>;
  readonly gatewayUrl: string;
  /** Sends a signal (default SIGINT) and waits for the process to exit. */
  stop(signal?: NodeJS.Signals): Promise<{ code: number | null }>;
}

/**
 * Starts `zkraft dev --json` on free ports and waits until it is ready. If the process exits first, rejects with the
 * process's output.
 */
export async function startDev(
  dataDir: string,
  extraArgs: readonly string[] = [],
  depths = [4, 8],
): Promise<DevProcess> {
  await putMerkleKeys(join(dataDir, 'artifacts'), depths);
  const ports = ['server-port', 'coordinator-grpc-port', 'coordinator-http-port', 'metrics-port'].flatMap((flag) => [
    `--${flag}`,
    '0',
  ]);
  const child = start(['dev', '--json', '--data-dir', dataDir, '--depths', depths.join(), ...ports, ...extraArgs], {});
  const output: string[] = [];
  child.stderr?.on('data', (chunk: Buffer) => output.push(chunk.toString()));
  const exited = new Promise<number | null>((done) => child.on('exit', (code) => done(code)));
  const ready = await new Promise<Record<string, string>>((done, fail) => {
    createInterface({ input: child.stdout as NodeJS.ReadableStream }).on('line', (line) => {
      output.push(line);
      const event = JSON.parse(line.startsWith('{"') ? line : '{}') as Record<string, string>;
      if (event.event === 'ready') done(event);
    });
    void exited.then((code) => fail(new Error(`zkraft dev exited with ${code}:\n${output.join('\n')}`)));
  });
  return {
    pid: child.pid as number,
    ready,
    gatewayUrl: ready.gateway_url as string,
    stop: async (signal = 'SIGINT') => {
      child.kill(signal);
      const code = await exited;
      return { code };
    },
  };
}

export interface ServiceProcess {
  readonly pid: number;
  /** The `ready` event that the service printed, which includes the addresses on which it listens. */
  readonly ready: Readonly<Record<string, string>>;
  /** Sends a signal (default SIGTERM) and returns the exit code. Sends SIGKILL if the process does not exit in time. */
  stop(signal?: NodeJS.Signals): Promise<number | null>;
}

/** Time after which a service that has not started or stopped is assumed to hang. */
const HANG_TIMEOUT_MS = 120_000;

/**
 * Starts `zkraft gateway`, `coordinator` or `worker` and waits until it is ready. If the process exits first, rejects
 * with the process's output.
 */
export async function startService(
  command: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
): Promise<ServiceProcess> {
  const child = start([command, '--json', ...args], env);
  const output: string[] = [];
  child.stderr?.on('data', (chunk: Buffer) => output.push(chunk.toString()));
  const exited = new Promise<number | null>((done) => child.on('exit', (code) => done(code)));
  let timer: NodeJS.Timeout | undefined;
  try {
    const ready = await new Promise<Record<string, string>>((done, fail) => {
      timer = setTimeout(() => fail(new Error(`zkraft ${command} was not ready in time`)), HANG_TIMEOUT_MS);
      createInterface({ input: child.stdout as NodeJS.ReadableStream }).on('line', (line) => {
        output.push(line);
        const event = JSON.parse(line.startsWith('{"') ? line : '{}') as Record<string, string>;
        if (event.event === 'ready') done(event);
      });
      // Wait for 'close', because 'exit' can arrive before the last output.
      child.on('close', (code) => fail(new Error(`zkraft ${command} exited with ${code}:\n${output.join('\n')}`)));
    });
    return {
      pid: child.pid as number,
      ready,
      stop: async (signal = 'SIGTERM') => {
        child.kill(signal);
        const killTimer = setTimeout(() => child.kill('SIGKILL'), HANG_TIMEOUT_MS);
        const code = await exited;
        clearTimeout(killTimer);
        return code;
      },
    };
  } catch (error) {
    child.kill('SIGKILL');
    throw error;
  } finally {
    clearTimeout(timer);
  }
}
