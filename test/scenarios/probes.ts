/** Helpers with which scenarios query the test network, wait for conditions and pause workers. */
import { setTimeout as sleep } from 'node:timers/promises';
import { COORDINATORS, type ComponentName, WORKERS } from '../support/network/components.ts';
import { DEPTH, type Network } from '../support/network/network.ts';

export interface ProbeResult {
  /** HTTP status, or 0 if there was no response. */
  readonly status: number;
  readonly retryAfter: string | null;
  readonly taskId?: string;
  readonly elapsedMs: number;
}

const RESPONSE_TIMEOUT_MS = 30_000;
const LEAVES = ['11', '12', '13'];

/** Submits a new task, without retries. */
export function submitOnce(network: Network): Promise<ProbeResult> {
  const body = JSON.stringify({ leaves: LEAVES, leaf_index: 1, depth: DEPTH, fresh: true });
  const headers = { 'content-type': 'application/json' };
  return request(`${network.gatewayUrl}/api/v1/tasks/merkle`, { method: 'POST', headers, body });
}

/** Sends one request to the gateway. Never rejects. */
export async function request(url: string, init: RequestInit = {}): Promise<ProbeResult> {
  const startedMs = performance.now();
  try {
    const response = await fetch(url, { ...init, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) });
    const { task_id: taskId } = (await response.json()) as { readonly task_id?: string };
    const retryAfter = response.headers.get('retry-after');
    return { status: response.status, retryAfter, taskId, elapsedMs: performance.now() - startedMs };
  } catch {
    return { status: 0, retryAfter: null, elapsedMs: performance.now() - startedMs };
  }
}

/**
 * Polls until `probe` returns a value other than false or undefined, and returns that value. Rejects after `timeoutMs`.
 */
export async function until<T>(
  description: string,
  probe: () => Promise<T | undefined | false>,
  timeoutMs = 60_000,
  intervalMs = 100,
): Promise<T> {
  const deadlineMs = performance.now() + timeoutMs;
  for (;;) {
    const found = await probe();
    if (found !== undefined && found !== false) return found;
    if (performance.now() > deadlineMs) throw new Error(`timed out after ${timeoutMs} ms waiting until ${description}`);
    await sleep(intervalMs);
  }
}

/** Returns a digest of each table's contents, independent of row order. */
export async function tableDigests(network: Network): Promise<Record<string, string>> {
  const tables = await network.query<{ name: string }>(
    `SELECT relname AS name FROM pg_class WHERE relkind = 'r' AND relnamespace = to_regnamespace('zkraft') ORDER BY relname`,
  );
  const digests: Record<string, string> = {};
  // Every gateway keeps writing to `service_reports`.
  for (const { name } of tables.filter(({ name }) => name !== 'service_reports')) {
    const [row] = await network.query<{ digest: string }>(
      `SELECT count(*) || ' rows, ' || md5(coalesce(string_agg(t::text, E'\\n' ORDER BY t::text), '')) AS digest FROM "${name}" AS t`,
    );
    digests[name] = row?.digest ?? '';
  }
  return digests;
}

/** Returns the IDs of tasks whose proofs were logged as accepted after `sinceMs` (Unix time in milliseconds). */
export function acceptedProofs(network: Network, sinceMs: number): string[] {
  const lines = COORDINATORS.flatMap((name) => network.log(name).split('\n'));
  const accepted = lines
    .filter((line) => line.includes('"proof verified and accepted"'))
    .map(
      (line) =>
        JSON.parse(line) as { readonly time: string | number; readonly task_id: string; readonly task_ids?: string[] },
    )
    .filter(({ time }) => new Date(time).getTime() > sinceMs);
  return [...new Set(accepted.flatMap((line) => line.task_ids ?? line.task_id))];
}

const REPORTS_ARRIVE_MS = 150;

/** Pauses both workers at a moment when at least one holds a lease. */
export async function holdProofs(network: Network): Promise<void> {
  await until('proofs are in flight', async () => {
    if (((await network.proofsInFlight()) ?? 0) === 0) return false;
    pauseWorkers(network);
    await sleep(REPORTS_ARRIVE_MS);
    if (((await network.proofsInFlight()) ?? 0) > 0) return true;
    releaseProofs(network);
    return false;
  });
}

export function pauseWorkers(network: Network): void {
  for (const name of WORKERS) network.component(name).pause();
}

export function releaseProofs(network: Network): void {
  for (const name of WORKERS) network.component(name).resume();
}

/** Waits until a leader has an active worker, and returns the leader's name. */
export function untilLeader(network: Network): Promise<ComponentName> {
  return until('a leader has an active worker', async () => {
    const nodes = await network.health();
    return COORDINATORS[nodes.findIndex((node) => node?.raft.is_leader && node.workers.active > 0)];
  });
}

/**
 * Kills the leader and a paused worker that holds a lease. Then resumes the other worker and restarts the killed
 * processes. The worker restarts only after its leases have expired, because it would keep those that it had not
 * started, and no task would be retried.
 */
export async function killLeaderAndWorker(network: Network): Promise<void> {
  const holders = async (): Promise<ComponentName[]> => {
    const leased = `SELECT worker_id AS worker FROM tasks WHERE status IN ('assigned', 'in_progress')`;
    return (await network.query<{ worker: ComponentName }>(leased)).map(({ worker }) => worker);
  };
  const holder = await until('a worker holds a lease', async () => (await holders())[0]);
  const [worker, leader] = [network.component(holder), network.component(await untilLeader(network))];
  await Promise.all([worker.kill(), leader.kill()]);
  releaseProofs(network);
  await leader.start();
  await until("the killed worker's leases have expired", async () => !(await holders()).includes(holder));
  await worker.start();
}

/** Waits until each worker has completed a task, and has therefore cached the circuit. */
export function workersWarm(network: Network): Promise<boolean> {
  const proved = `SELECT count(DISTINCT worker_id)::int AS workers FROM tasks WHERE status = 'completed'`;
  return until('both workers have completed a task', async () => {
    const [row] = await network.query<{ workers: number }>(proved);
    return row?.workers === WORKERS.length;
  });
}
