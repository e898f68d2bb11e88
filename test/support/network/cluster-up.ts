/** Runs `zkraft cluster up` as a child process, with three coordinators, a gateway and two workers. */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { startService, zkraft } from '../cli.ts';
import { freePorts } from '../free-port.ts';
import { memoryDirectory } from '../memory-directory.ts';
import { removePrivatePostgres } from '../remove-postgres.ts';
import { putMerkleKeys } from '../shared-keys.ts';
import { HANG_TIMEOUT_MS, type TestProcess } from './process.ts';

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

export class ClusterUnderTest {
  readonly dir = memoryDirectory('zkraft-cluster-', 2 ** 31);
  readonly firstPort: number;
  #supervisor: TestProcess | undefined;
  gatewayUrl = '';
  databaseUrl = '';

  private constructor(firstPort: number) {
    this.firstPort = firstPort;
  }

  static async start(depth: number, ...flags: readonly string[]): Promise<ClusterUnderTest> {
    const first = await freePorts(PORTS);
    const cluster = new ClusterUnderTest(first);
    await putMerkleKeys(join(cluster.dir, 'artifacts'), [depth]);
    await cluster.up('--depths', String(depth), ...flags);
    return cluster;
  }

  async up(...flags: readonly string[]): Promise<void> {
    const args = ['up', '--dir', this.dir, '--first-port', String(this.firstPort), ...flags];
    this.#supervisor = await startService('cluster', args);
    this.gatewayUrl = this.#supervisor.ready.gateway_url as string;
    this.databaseUrl = this.#supervisor.ready.database_url as string;
  }

  async status(): Promise<ClusterStatus & { readonly code: number | null }> {
    const { code, json } = await zkraft(['cluster', 'status', '--dir', this.dir, '--json']);
    assert.equal(json().success, code === 0, 'the JSON and the exit code must agree');
    return { ...(json() as unknown as ClusterStatus), code };
  }

  /** Waits until every process is healthy and a coordinator is the leader. */
  async healthy(withinMs = HANG_TIMEOUT_MS): Promise<ClusterStatus> {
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
    await this.#supervisor?.kill();
  }

  /** Sends SIGINT to the `zkraft cluster up` process and returns its exit code. */
  async stop(): Promise<number | null | undefined> {
    return await this.#supervisor?.stop('SIGINT');
  }

  async remove(): Promise<void> {
    await this.stop();
    await removePrivatePostgres(join(this.dir, 'postgres'));
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 3 });
  }
}
