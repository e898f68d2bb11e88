/** Runs `zkraft cluster up` as a child process, with three coordinators, a gateway and two workers. */

import { type ChildProcess, spawn } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { freePortBlock, PACKAGE_ROOT } from '../../../src/common/index.ts';
import { removePrivatePostgres } from '../../../src/dev/postgres/index.ts';
import { zkraft } from '../cli.ts';
import { memoryDirectory } from '../memory-directory.ts';
import { putMerkleKeys } from '../shared-keys.ts';

export interface ClusterProcess {
  readonly name: string;
  readonly kind: 'coordinator' | 'gateway' | 'worker';
  readonly pid?: number;
  readonly url: string;
  readonly health: string;
  readonly activity: string;
}

export interface ClusterStatus {
  readonly leader?: string;
  readonly processes: readonly ClusterProcess[];
}

const PORTS = 80;
const START_LIMIT_MS = 120_000;

export class ClusterUnderTest {
  readonly dir = memoryDirectory('zkraft-cluster-', 2 ** 31);
  readonly firstPort: number;
  #child: ChildProcess | undefined;
  #output: string[] = [];
  #exited: Promise<number | null> = Promise.resolve(null);
  gatewayUrl = '';
  databaseUrl = '';

  private constructor(firstPort: number) {
    this.firstPort = firstPort;
  }

  static async start(depth: number, ...flags: readonly string[]): Promise<ClusterUnderTest> {
    // Stay below the ephemeral port range, so that the kernel does not assign these ports to outgoing connections.
    // The range used here does not overlap the ranges of `freePort` and the fault scenarios.
    const first = await freePortBlock(20_000, 25_000, PORTS);
    if (first === undefined) throw new Error(`cannot find ${PORTS} consecutive free ports`);
    const cluster = new ClusterUnderTest(first);
    await putMerkleKeys(join(cluster.dir, 'artifacts'), [depth]);
    await cluster.up('--depths', String(depth), ...flags);
    return cluster;
  }

  async up(...flags: readonly string[]): Promise<void> {
    const args = ['cluster', 'up', '--json', '--dir', this.dir, '--first-port', String(this.firstPort), ...flags];
    const child = spawn(process.execPath, [join(PACKAGE_ROOT, 'dist/src/cli/main.js'), ...args], {
      cwd: PACKAGE_ROOT,
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.#child = child;
    this.#output = [];
    child.stderr.on('data', (chunk: Buffer) => this.#output.push(chunk.toString()));
    this.#exited = new Promise((done) => child.on('exit', (code) => done(code)));
    await new Promise<void>((ready, fail) => {
      const timer = setTimeout(
        () => fail(new Error(`the cluster did not become ready:\n${this.#output.join('')}`)),
        START_LIMIT_MS,
      );
      createInterface({ input: child.stdout }).on('line', (line) => {
        this.#output.push(`${line}\n`);
        const event = JSON.parse(line.startsWith('{"') ? line : '{}') as Record<string, string>;
        if (event.event !== 'ready') return;
        clearTimeout(timer);
        this.gatewayUrl = event.gateway_url as string;
        this.databaseUrl = event.database_url as string;
        ready();
      });
      void this.#exited.then((code) =>
        fail(new Error(`zkraft cluster up exited with ${code}:\n${this.#output.join('')}`)),
      );
    });
  }

  async status(): Promise<ClusterStatus & { readonly code: number | null }> {
    const { code, json } = await zkraft(['cluster', 'status', '--dir', this.dir, '--json']);
    return { ...(json() as unknown as ClusterStatus), code };
  }

  /** Waits until every process is healthy and a coordinator is the leader. */
  async healthy(withinMs = START_LIMIT_MS): Promise<ClusterStatus> {
    const endMs = performance.now() + withinMs;
    for (;;) {
      const status = await this.status();
      if (status.code === 0 && status.leader !== undefined) return status;
      if (performance.now() > endMs) throw new Error(`not healthy: ${JSON.stringify(status, null, 1)}`);
      await new Promise((resolve) => setTimeout(resolve, 1_000));
    }
  }

  async leader(): Promise<ClusterProcess & { readonly pid: number }> {
    const { leader, processes } = await this.healthy();
    const found = processes.find(({ name }) => name === leader);
    if (found?.pid === undefined) throw new Error('the cluster has no leader');
    return { ...found, pid: found.pid };
  }

  /** Kills the `zkraft cluster up` process with SIGKILL, which orphans the services that it started. */
  async killSupervisor(): Promise<void> {
    this.#child?.kill('SIGKILL');
    await this.#exited;
  }

  /** Sends SIGINT to the `zkraft cluster up` process and returns its exit code. */
  async stop(): Promise<number | null> {
    this.#child?.kill('SIGINT');
    return await this.#exited;
  }

  async remove(): Promise<void> {
    if (this.#child?.exitCode === null && this.#child.signalCode === null) await this.stop();
    await removePrivatePostgres(join(this.dir, 'postgres'));
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 3 });
  }
}
