/**
 * `zkraft/testing`: starts a development network for the tests of an application.
 *
 * The network is `zkraft dev` in a child process (src/cli/test-network.ts), so it shares no event loop, module registry
 * or fake timers with the test runner. The child stops when its standard input ends, which happens however the caller
 * exits. It has its own process group, so that it can still clean up after a signal to the caller's group.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { clearTimeout, setTimeout } from 'node:timers';
import { fileURLToPath } from 'node:url';
import { type Client, createClient } from '../client/node.ts';
import { printable, ZkraftError } from '../common/core/index.ts';

export interface NetworkOptions {
  /**
   * A directory that keeps the network's circuits, trees, tasks and keys after it stops. One network can use it at a
   * time. Default: a temporary directory, which is removed.
   */
  readonly dataDir?: string | undefined;
  /** The URL of an empty PostgreSQL database, or of the one that `dataDir` used before. Default: the embedded database. */
  readonly databaseUrl?: string | undefined;
  /**
   * The only depths of fixed trees that get keys, all before `startNetwork` resolves. Default: any depth gets its keys
   * when a request first needs them.
   */
  readonly depths?: readonly number[] | undefined;
  /** Settings by their names in docs/reference/settings.md, such as `{ 'worker.concurrency': 1 }`. */
  readonly settings?: Readonly<Record<string, string | number | boolean | readonly string[]>> | undefined;
  /** Cancels the start. It does not stop a network that is ready. */
  readonly signal?: AbortSignal | undefined;
}

export interface TestNetwork {
  /** The URL of the gateway, such as `http://127.0.0.1:41873`. */
  readonly url: string;
  /** The API key that requests need on a system other than Linux. On Linux, this user needs none, and it is undefined. */
  readonly apiKey: string | undefined;
  /** A client of `zkraft/client/node`, so `addCircuit` accepts file paths. */
  readonly client: Client;
  /** Stops the network, and resolves when its process has exited and its temporary directory is gone. Idempotent. */
  stop(): Promise<void>;
  /** Calls `stop`. */
  [Symbol.asyncDispose](): Promise<void>;
}

const FREE_PORTS = { 'server.port': 0, 'coordinator.grpc_port': 0, 'coordinator.http_port': 0, 'metrics.port': 0 };
/** Longer than the child's own limit, so this applies only if its event loop is blocked. */
const STOP_MS_MAX = 70_000;
const LOG_CHARS_MAX = 4_000;

/**
 * Starts a gateway, a coordinator, a worker and a database on free ports of the loopback address, and resolves when they
 * are ready. Any number of networks can run at once. The network reads no settings from files or the environment, and
 * writes its warnings to standard error. It does not keep the caller's process alive, and stops when that process ends,
 * even by SIGKILL.
 *
 * Rejects with the error of `zkraft dev`, such as `config_invalid`, `already_running` or `postgres_missing`, with
 * `cluster_failed` if the network's process dies, or with `cancelled`.
 *
 * @example
 * await using network = await startNetwork();
 * await network.client.addCircuit({ circuit_id: 'product', zkey: 'circuit.zkey', wasm: 'circuit.wasm' });
 * const { proof } = await network.client.prove({ circuit_id: 'product', input: { a: 6n, b: 7n } });
 */
export async function startNetwork(options: NetworkOptions = {}): Promise<TestNetwork> {
  const { dataDir, signal } = options;
  const cancelled = () => new ZkraftError('cancelled', 'startNetwork was cancelled', { cause: signal?.reason });
  if (signal?.aborted) throw cancelled();
  // The child creates the directory, so it never exists without a process that will remove it.
  const temporaryDir = dataDir === undefined ? join(tmpdir(), `zkraft-test-${randomBytes(8).toString('hex')}`) : '';
  const program = fileURLToPath(new URL('../cli/test-network.js', import.meta.url));
  const dir = resolve(dataDir ?? temporaryDir);
  const flags = flagsOf(options, dir);
  // Other users can read a command line, and the URL can contain a password.
  const env = { ...process.env, ZKRAFT_TESTING_DATABASE_URL: options.databaseUrl };
  const child = spawn(process.execPath, [program, temporaryDir, ...flags], { detached: true, env });

  let log = '';
  let failure: ZkraftError | undefined;
  const exited = new Promise<ZkraftError>((done) => {
    const fail = (reason: string, cause?: Error): void => {
      const message = `the process of the test network ${reason}${log && `. Its last output was:\n${log.trimEnd()}\n`}`;
      done(failure ?? new ZkraftError('cluster_failed', message, { cause, remedy: 'check the memory and the limits' }));
    };
    child.on('error', (error) => fail(`could not start (${error.message})`, error));
    child.on('close', (code, killedBy) => fail(`exited with ${killedBy ?? `code ${code}`}`));
  }).finally(() => {
    // A child that was killed has not removed it.
    if (temporaryDir !== '') rmSync(temporaryDir, { recursive: true, force: true, maxRetries: 3 });
  });
  // Without file descriptors to spare, `spawn` creates no streams.
  if (child.pid === undefined) throw await exited;
  const handles = [child, child.stdin as Socket, child.stdout as Socket, child.stderr as Socket];
  child.stdin.on('error', () => {});
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    log = (log + text).slice(-LOG_CHARS_MAX);
    process.stderr.write(text);
  });

  let isStopping = false;
  async function stop(): Promise<void> {
    isStopping = true;
    for (const handle of handles) handle.ref();
    child.stdin.end();
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS_MAX);
    await exited.finally(() => clearTimeout(timer));
  }

  const abort = (): void => void child.stdin.end();
  signal?.addEventListener('abort', abort);
  const url = await new Promise<string>((ready, reject) => {
    exited.then((error) => reject(signal?.aborted ? cancelled() : error), reject);
    createInterface({ input: child.stdout }).on('line', (line) => {
      const event = parseEvent(line);
      if (event?.success === false) failure = ZkraftError.fromJSON(event.error);
      if (event?.event === 'ready' && !signal?.aborted) ready(event.gateway_url);
    });
  }).finally(() => signal?.removeEventListener('abort', abort));
  for (const handle of handles) handle.unref();
  // Otherwise the tests would report only that the gateway cannot be reached.
  const report = (error: Error) => isStopping || process.stderr.write(`zkraft/testing: ${printable(error.message)}\n`);
  void exited.then(report, report);
  const keyFile = join(dir, 'api-key');
  const apiKey = existsSync(keyFile) ? readFileSync(keyFile, 'utf8').trim() : undefined;
  return { url, apiKey, client: createClient({ url, apiKey }), stop, [Symbol.asyncDispose]: stop };
}

function flagsOf({ databaseUrl, depths, settings }: NetworkOptions, dataDir: string): string[] {
  if (settings?.['data.dir'] !== undefined) {
    throw new ZkraftError('config_invalid', 'settings cannot contain data.dir', {
      field: 'data.dir',
      remedy: 'use the option dataDir',
    });
  }
  return Object.entries({
    ...FREE_PORTS,
    ...settings,
    'data.dir': dataDir,
    ...(databaseUrl === undefined && { database: 'embedded' }),
    ...(depths && { depths: depths.join() || 'none' }),
  }).flatMap(([key, values]) => [values].flat().map((value) => `--${key.replaceAll(/[._]/g, '-')}=${value}`));
}

/** Returns undefined for a line that is not JSON, such as one from a module that NODE_OPTIONS preloads. */
function parseEvent(line: string) {
  try {
    return JSON.parse(line);
  } catch {
    return undefined;
  }
}
