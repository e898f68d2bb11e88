/**
 * The harness that scenarios use to submit tasks to a shared network and inspect its state.
 *
 * After each scenario, `settle` restores the network and audits all tasks. A failure is thus attributed to the scenario
 * that caused it, and the next scenario starts with a healthy cluster.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { callRaft, type RaftTarget } from '../../src/cli/commands/admin/raft-calls.ts';
import { type Client, type ClusterWorker, createClient, type Task } from '../../src/client/index.ts';
import { COORDINATORS, type ComponentName } from '../support/network/components.ts';
import { DEPTH, type Health, Network, type NetworkOptions, RELAXED_TIMEOUTS } from '../support/network/network.ts';
import { scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { auditDatabase, loadOracles, verifyProofs } from './audit.ts';
import { SteadyLoad } from './steady-load.ts';
import { makeRequests, type Request, type Submission, submitRequest } from './task-load.ts';

export type CoordinatorName = (typeof COORDINATORS)[number];

export interface Scenario {
  readonly name: string;
  readonly run: (harness: Harness) => Promise<void>;
}

const DEPTHS = [DEPTH];
const WAIT_TIMEOUT_MS = 90_000;
const POLL_INTERVAL_MS = 200;
const REQUESTS_MAX = 20_000;
/** Default interval between submissions. Two workers on a small machine can sustain the resulting rate. */
const SUBMIT_INTERVAL_MS = scaled(1_000, 200);

export class Harness {
  readonly network: Network;
  readonly random: SeededRandom;
  readonly abort: AbortController;
  readonly #report: (line: string) => void;
  readonly #requests: Iterator<Request>;
  readonly #submissions: Submission[] = [];
  #settled = 0;
  #loads: SteadyLoad[] = [];

  private constructor(network: Network, abort: AbortController, seed: number, report: (line: string) => void) {
    this.network = network;
    this.abort = abort;
    this.random = new SeededRandom(seed);
    this.#requests = makeRequests(this.random, REQUESTS_MAX, DEPTHS, `scenarios-${seed}`)[Symbol.iterator]();
    this.#report = report;
  }

  static async open(seed: number, report: (line: string) => void): Promise<Harness> {
    await loadOracles();
    const abort = new AbortController();
    const network = await Harness.network(abort, {
      gateways: 2,
      preload: [new URL('./failpoint.mjs', import.meta.url).href],
    });
    try {
      await network.start();
      const harness = new Harness(network, abort, seed, report);
      // Warm up, so that the workers have loaded the circuit before the first scenario.
      await harness.completed(await harness.submitMany(4));
      return harness;
    } catch (error) {
      await network.killAndWait();
      throw abort.signal.aborted ? abort.signal.reason : error;
    }
  }

  /** Prepares a network without starting it. The network's processes are killed when the test process exits. */
  static async network(abort: AbortController, overrides: Partial<NetworkOptions>): Promise<Network> {
    const onUnexpectedExit = (error: Error): void => abort.abort(error);
    const coordinators = { ...RELAXED_TIMEOUTS, ...overrides.coordinators };
    return await Network.prepare({
      depths: DEPTHS,
      onUnexpectedExit,
      ...overrides,
      coordinators,
      workers: { 'zkp-backend': 'wasm' },
    });
  }

  report(line: string): void {
    this.#report(line);
  }

  /** Returns an SDK client for the first gateway. */
  client(retriesMax = 4): Client {
    return createClient({ url: this.network.gatewayUrl, retry: { retriesMax } });
  }

  /** Returns the next request. All requests of a run are distinct. */
  request(): Request {
    return (this.#requests.next() as { value: Request }).value;
  }

  /** Submits a task, records it for the audit and returns its ID. */
  async submit(client: Client = this.client(), request: Request = this.request()): Promise<string> {
    const { task_id: taskId } = await submitRequest(client, request);
    this.#submissions.push({ request, taskIds: new Set([taskId]) });
    return taskId;
  }

  async submitMany(count: number): Promise<string[]> {
    const ids: string[] = [];
    for (let i = 0; i < count; i += 1) ids.push(await this.submit());
    return ids;
  }

  async completed(ids: readonly string[]): Promise<Task[]> {
    const tasks = await Promise.all(ids.map((id) => this.client(20).waitForTask(id, { timeoutMs: WAIT_TIMEOUT_MS })));
    for (const { task_id: taskId, status, error } of tasks) assert.equal(status, 'completed', `${taskId}: ${error}`);
    return tasks;
  }

  /** Starts submitting tasks to all gateways until `endLoad` is called. */
  steadyLoad(intervalMs = SUBMIT_INTERVAL_MS): SteadyLoad {
    const { signal } = this.abort;
    const load = new SteadyLoad({
      requests: this.#requests,
      urls: this.network.gatewayUrls,
      intervalMs,
      unfinishedTasks: () => this.network.unfinishedTasks(),
      signal,
    });
    this.#loads.push(load);
    return load;
  }

  async endLoad(load: SteadyLoad) {
    this.#loads = this.#loads.filter((node) => node !== load);
    const { submissions, summary } = await load.end();
    this.#submissions.push(...submissions);
    return { ...summary, ids: submissions.flatMap(({ taskIds }) => [...taskIds]) };
  }

  /** Returns a coordinator's health, or undefined if it does not respond. */
  async health(name: CoordinatorName): Promise<Health | undefined> {
    return await this.network.healthOf(name);
  }

  /**
   * Polls until `probe` returns a value other than false or undefined. Rejects on a timeout or an unexpected process
   * exit.
   */
  async until<T>(
    description: string,
    probe: () => Promise<T | undefined | false>,
    timeoutMs = WAIT_TIMEOUT_MS,
    network = this.network,
  ): Promise<T> {
    const deadlineMs = performance.now() + timeoutMs;
    for (;;) {
      this.abort.signal.throwIfAborted();
      const found = await probe();
      if (found !== undefined && found !== false) return found;
      if (performance.now() > deadlineMs) {
        const states = (await network.health()).map((node) => JSON.stringify(node));
        throw new Error(
          `timed out after ${timeoutMs} ms waiting until ${description}; peer proxies that refuse connections: [${network.closedLinks}]; coordinator health:\n${states.join('\n')}`,
        );
      }
      await sleep(POLL_INTERVAL_MS);
    }
  }

  /** Waits until a coordinator that is not in `excluded` reports itself as leader, and returns its name. */
  async leader(excluded: readonly ComponentName[] = []): Promise<CoordinatorName> {
    return await this.until('a leader is elected', async () => {
      const found = (await this.network.health()).findIndex(
        (node, i) => node?.raft.is_leader === true && !excluded.includes(COORDINATORS[i] as ComponentName),
      );
      return COORDINATORS[found];
    });
  }

  /** Returns the coordinators other than the leader, in peer-list order. */
  async followers(): Promise<CoordinatorName[]> {
    const leader = await this.leader();
    return COORDINATORS.filter((name) => name !== leader);
  }

  /** Waits until all coordinators are healthy, caught-up voters in the same term, and both workers are active. */
  async waitUntilHealthy(): Promise<void> {
    await this.until('the cluster is healthy', async () => {
      const all = await this.network.health();
      const [term] = all.map((node) => node?.raft.term);
      const applied = all.map((node) => node?.raft.applied_index ?? -1);
      const hasOneLeader = all.filter((node) => node?.raft.is_leader === true).length === 1;
      const hasSameTerm = all.every((node) => node?.status === 'healthy' && node.raft.term === term);
      const allVote = all.every((node) => ['Leader', 'Follower'].includes(node?.raft.state ?? ''));
      const workers = all.find((node) => node?.raft.is_leader === true)?.workers;
      // Allow a larger gap in applied indexes under load, when the followers usually trail the leader.
      const isCaughtUp = Math.max(...applied) - Math.min(...applied) <= (this.#loads.length > 0 ? 50 : 2);
      return hasOneLeader && hasSameTerm && allVote && isCaughtUp && workers?.total === 2 && workers.active === 2;
    });
  }

  /** Stops the load, heals partitions and restarts stopped components. */
  async removeFaults(): Promise<void> {
    for (const load of this.#loads.splice(0)) await this.endLoad(load);
    this.network.healPartition();
    for (const component of this.network.components.values()) if (!component.isRunning) await component.start();
  }

  /** Removes the faults, waits for all tasks to finish and audits the results. */
  async settle(): Promise<void> {
    await this.removeFaults();
    await this.until(
      'all tasks have finished',
      async () => (await this.network.unfinishedTasks().catch(() => 1)) === 0,
    );
    await this.waitUntilHealthy();
    const violations = await auditDatabase(this.network, this.#submissions);
    const fresh = this.#submissions.slice(this.#settled);
    const proofs = await verifyProofs(this.network.gatewayUrl, fresh);
    assert.deepEqual([...violations, ...proofs.violations], []);
    assert.equal(proofs.verified, fresh.length);
    this.#settled = this.#submissions.length;
  }

  /** The number of tasks audited so far. */
  get settled(): number {
    return this.#settled;
  }

  /** Returns the completion times of tasks in Unix milliseconds, according to the leader's clock. */
  async completionTimes(ids: readonly string[]): Promise<number[]> {
    const rows = await this.network.query<{ ms: string }>(
      'SELECT extract(epoch FROM completed_at) * 1000 AS ms FROM tasks WHERE id = ANY($1) AND completed_at IS NOT NULL',
      [ids],
    );
    return rows.map(({ ms }) => Number(ms));
  }

  /** Returns a coordinator metric summed over all labels, or 0 if the metric is absent. */
  async metric(name: CoordinatorName, metric: string): Promise<number> {
    const text = await (await fetch(`${this.network.coordinatorUrl(name)}/metrics`)).text();
    const lines = text.split('\n').filter((line) => line.startsWith(`${metric} `) || line.startsWith(`${metric}{`));
    return lines.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(' ') + 1)), 0);
  }

  /** Transfers leadership, like `zkraft admin raft transfer-leadership`, and waits for the new leader. */
  async transferLeadership(to: CoordinatorName): Promise<void> {
    await callRaft(this.raftTarget(await this.leader()), 'transferLeadership', { to });
    await this.until(`${to} leads`, async () => (await this.health(to))?.raft.is_leader);
  }

  raftTarget(name: CoordinatorName): RaftTarget {
    const read = (file: string): string => this.#certificate('raft', file);
    const identity = { cert: read(`${name}.crt`), key: read(`${name}.key`), ca: read('ca.crt') };
    return { address: this.network.raftAddress(name), security: { mode: 'mutual-tls', ...identity } };
  }

  /** Lists the workers that the leader knows, and waits for a leader if necessary. */
  async workers(): Promise<readonly ClusterWorker[]> {
    return (await this.client().workers({ retriesMax: 10 })).workers;
  }

  log(name: ComponentName): string {
    return this.network.log(name);
  }

  /**
   * Returns the terms in which more than one coordinator logged itself as leader, which would violate election safety.
   */
  termsWithTwoLeaders(): string[] {
    const led = new Map<number, Set<string>>();
    for (const name of COORDINATORS) {
      for (const line of this.log(name).split('\n')) {
        if (!line.includes('"role":"leader"')) continue;
        const { role, term } = JSON.parse(line) as { role?: string; term: number };
        if (role === 'leader') led.set(term, new Set([...(led.get(term) ?? []), name]));
      }
    }
    assert.ok(led.size > 0, 'the logs record no leader');
    return [...led].flatMap(([term, names]) => (names.size > 1 ? [`term ${term}: ${[...names].join(', ')}`] : []));
  }

  /**
   * Stops the network, checks its logs and removes its files. If `keep` is true, this method instead kills the
   * processes, skips the checks and keeps the files.
   */
  async close(keep: boolean): Promise<void> {
    try {
      if (keep) return;
      // Coordinators log state hashes only at intervals, so run tasks until there are hashes to compare.
      await this.until('a state hash is logged', async () => {
        await this.completed(await this.submitMany(1));
        return this.network.comparedStates().compared > 0;
      });
      await this.network.stop();
      // Ignore `upgrade_needed` errors, because the rolling upgrade scenario provokes them deliberately.
      const faults = this.network.loggedErrors().filter((line) => !line.includes('"code":"upgrade_needed"'));
      assert.deepEqual(faults, []);
      const { compared, violations } = this.network.comparedStates();
      assert.deepEqual(violations, []);
      this.report(`${this.settled} tasks audited, ${compared} state hashes compared`);
      assert.deepEqual(this.termsWithTwoLeaders(), []);
    } finally {
      await this.network.killAndWait();
      if (keep) this.report(`logs and data are kept in ${this.network.dir}`);
      else await this.network.remove();
    }
  }

  #certificate(caName: 'raft' | 'grpc', file: string): string {
    return readFileSync(join(this.network.dir, 'certs', caName, file), 'utf8');
  }
}

/** Formats durations as a list, or as percentiles if there are more than five. */
export function formatDurations(ms: readonly number[]): string {
  const sorted = [...ms].map(Math.round).sort((a, b) => a - b);
  const at = (quantile: number): number | undefined =>
    sorted[Math.min(sorted.length - 1, Math.floor(quantile * sorted.length))];
  return sorted.length <= 5
    ? `${sorted.join(', ')} ms`
    : `${sorted.length} samples, median ${at(0.5)} ms, p90 ${at(0.9)} ms, max ${sorted.at(-1)} ms`;
}
