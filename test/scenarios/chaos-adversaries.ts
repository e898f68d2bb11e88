/**
 * The hostile participants of a chaos run. They expect no particular response, and count what they achieved, so that
 * a run in which an attack never happened cannot pass.
 */
import { readFileSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ChannelCredentials } from '@grpc/grpc-js';
import type { Client } from '../../src/client/index.ts';
import { type ErrorCode, toBytesBE, ZkraftError } from '../../src/common/index.ts';
import { type AssignmentItem, channelSockets, type Lease } from '../../src/common/rpc/index.ts';
import { ensureCertificates } from '../../src/dev/cluster/certificates.ts';
import { certificatesDir } from '../../src/dev/cluster/plan.ts';
import { TASK_KINDS, type TaskPayload } from '../../src/tasks/index.ts';
import { FakeWorker, leasesOf } from '../coordinator/fake-worker.ts';
import { BAD_PROOFS } from '../hostile/bad-proofs.ts';
import { BENIGN_INPUT, type hostileCircuit, TRIGGER_INPUT } from '../support/hostile-calculators.ts';
import { COORDINATORS, WORKERS } from '../support/network/components.ts';
import { DEPTH, type Network } from '../support/network/network.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { auditWorkers } from './audit.ts';
import type { Clients } from './chaos-clients.ts';
import { ignoring, type Workload } from './chaos-workloads.ts';
import { pick } from './fault-plan.ts';

/** The hostile owner has a second name, whose quotas it exhausts without ending its other attacks. */
export const HOSTILE_OWNERS = ['mallory', 'mallory-limited'] as const;
const QUOTAS = { pending_proofs_max: 8, daily_proofs_max: 40 };
const QUOTA_CODES: readonly ErrorCode[] = ['backlog_full', 'proof_quota_exceeded', 'storage_quota_exceeded'];
const QUOTA_SUBMISSIONS = 5;
/** More tasks than the workers have slots. */
const SLOW_TASKS = 8;
/** The owner cancels its tasks before this timeout in some rounds, and after it in others. */
const SLOW_TIMEOUT_MS = 12_000;
const FLOOD_REQUESTS = 150;
const STALLED_BODIES = 12;
const STALLED_BODY_BYTES = 2 ** 22;
const STALL_MS = 6_000;
/** A loopback address that is not exempt from the rate limit. */
const HOSTILE_ADDRESS = '127.0.0.2';

/** An owner that holds slots with an endless witness calculator, stalls bodies, floods and exhausts its quotas. */
export async function hostileOwner(
  clients: Clients,
  admin: Client,
  random: SeededRandom,
  { zkey, wasm }: Awaited<ReturnType<typeof hostileCircuit>>,
): Promise<Workload> {
  const { network, signal } = clients;
  const connect = async (name: string) => clients.connect(name, (await clients.createKey(admin, name)).key);
  const [{ name, client, options }, limited] = [await connect(HOSTILE_OWNERS[0]), await connect(HOSTILE_OWNERS[1])];
  await admin.updateOwner(limited.name, QUOTAS);
  const { tree_id: treeId } = await client.createTree({ depth: 32 });
  const circuit = { circuit_id: 'endless', zkey, wasm, sample_input: BENIGN_INPUT };
  await client.addCircuit({ ...circuit, timeout: `${SLOW_TIMEOUT_MS}ms` });
  const counts = { 'stalled bodies': 0, 'flood requests rejected': 0, 'quota rejections': 0 };
  const violations = new Set<string>();

  /** Sends a request, or only the first quarter of a large body. Resolves with the status, or 0 after `STALL_MS`. */
  const send = (gatewayUrl: string, path: string, body?: { readonly type: string; readonly part: Buffer }) =>
    new Promise<number | undefined>((resolve) => {
      const headers = {
        authorization: `Bearer ${options.apiKey}`,
        ...(body && { 'content-type': body.type, 'content-length': STALLED_BODY_BYTES }),
      };
      const method = body ? 'POST' : 'GET';
      const sent = request(`${gatewayUrl}/api/v1/${path}`, {
        method,
        headers,
        agent: false,
        localAddress: HOSTILE_ADDRESS,
      });
      const timer = setTimeout(() => {
        resolve(0);
        sent.destroy();
      }, STALL_MS);
      sent.on('response', (response) => {
        if (response.statusCode === 429 && response.headers['retry-after'] === undefined)
          violations.add(`a 429 response to ${method} ${path} has no Retry-After header`);
        response.on('error', () => {}).resume();
        resolve(response.statusCode);
      });
      sent.on('error', () => {});
      sent.on('close', () => {
        clearTimeout(timer);
        resolve(undefined);
      });
      if (body) sent.write(body.part);
      else sent.end();
    });

  const holdSlots = async (): Promise<void> => {
    const holdMs = SLOW_TIMEOUT_MS / 2 + random.below(SLOW_TIMEOUT_MS);
    const inputs = Array.from({ length: SLOW_TASKS }, (_, a) => ({ ...TRIGGER_INPUT, a }));
    await client.resumeCircuit(circuit.circuit_id);
    const submitting = client.submitProof({ circuit_id: circuit.circuit_id, inputs, fresh: true });
    const batch = await submitting.catch(ignoring('circuit_suspended'));
    if (batch === undefined) return;
    await sleep(holdMs, undefined, { signal });
    await client.cancelTask(batch.task_id).catch(ignoring('task_ended'));
  };
  const stallBodies = async (): Promise<void> => {
    const gatewayUrl = pick(random, network.gatewayUrls);
    const part = Buffer.alloc(STALLED_BODY_BYTES / 4, ' ');
    const stalls = Array.from({ length: STALLED_BODIES }, (_, i) =>
      i % 2 === 0
        ? send(gatewayUrl, 'tasks/prove', { type: 'application/json', part })
        : send(gatewayUrl, `trees/${treeId}/leaves`, { type: 'text/plain', part: Buffer.from('1\n') }),
    );
    counts['stalled bodies'] += (await Promise.all(stalls)).filter((status) => status === 0).length;
  };
  const flood = async (): Promise<void> => {
    const gatewayUrl = pick(random, network.gatewayUrls);
    const paths = ['events', 'tasks?limit=100', 'usage', `trees/${treeId}`];
    const requests = Array.from({ length: FLOOD_REQUESTS }, () => send(gatewayUrl, pick(random, paths)));
    counts['flood requests rejected'] += (await Promise.all(requests)).filter((status) => status === 429).length;
  };
  const exhaustQuotas = async (): Promise<void> => {
    const batch = { leaves: ['1'], depth: DEPTH, leaf_indices: [0, 0, 0, 0], fresh: true };
    const accepted: string[] = [];
    for (let i = 0; i < QUOTA_SUBMISSIONS; i += 1) {
      await limited.client.submitMerkleBatch(batch, { retriesMax: 0 }).then(
        ({ task_id: taskId }) => accepted.push(taskId),
        (error: unknown) => (counts['quota rejections'] += Number(QUOTA_CODES.includes(ZkraftError.from(error).code))),
      );
    }
    for (const taskId of accepted) await limited.client.cancelTask(taskId).catch(ignoring('task_ended'));
  };

  const attacks = [exhaustQuotas, flood, stallBodies, holdSlots];
  let steps = 0;
  return {
    name: 'hostile owner',
    pauseMs: 5_000,
    step: async () => await attacks[steps++ % attacks.length]?.(),
    audit: async () => {
      const leases = await network.query(
        `SELECT FROM task_events JOIN tasks ON id = task_id
         WHERE owner = $1 AND kind = 'assigned' AND task_events.worker_id = ANY($2)`,
        [name, WORKERS],
      );
      return { counts: { 'endless attempts': leases.length, ...counts }, violations: [...violations] };
    },
  };
}

const HOSTILE_WORKER = 'hostile';
const SESSION_MS = 10_000;
const POLL_MS = 100;
const HEARTBEAT_MS = 500;
const FALSE_FAULTS = ['unsatisfied_constraint', 'public_signals_mismatch', 'witness_timeout'];

/**
 * A worker with a valid certificate that proves nothing. It rejects tasks, keeps them, reports false faults and sends
 * invalid proofs. An operator releases it between its sessions, so that it is active throughout the run.
 *
 * `falseFaults` receives each reported fault by task ID. A false fault can replace the error code of a task that fails anyway.
 */
export async function hostileWorker(
  network: Network,
  admin: Client,
  random: SeededRandom,
  falseFaults: Map<string, string[]>,
): Promise<Workload> {
  await ensureCertificates(network.dir, [{ name: HOSTILE_WORKER, certificates: ['grpc'] }], new Date());
  const pem = (file: string): Buffer => readFileSync(join(certificatesDir(network.dir, 'grpc'), file));
  const credentials = ChannelCredentials.createSsl(
    pem('ca.crt'),
    pem(`${HOSTILE_WORKER}.key`),
    pem(`${HOSTILE_WORKER}.crt`),
  );
  const counts = { rejections: 0, stalls: 0, 'invalid proofs': 0, releases: 0 };

  const reportFalseFault = async (worker: FakeWorker, lease: Lease): Promise<void> => {
    const code = pick(random, FALSE_FAULTS);
    // One report is final by design if no other worker is eligible, so the task could otherwise fail legitimately.
    if ([...auditWorkers((await admin.workers({ retriesMax: 0 })).workers)].length > 0)
      return await reject(worker, lease);
    falseFaults.set(lease.taskId, [...(falseFaults.get(lease.taskId) ?? []), code]);
    await worker.fail(lease, code);
  };
  const reject = async (worker: FakeWorker, lease: Lease): Promise<void> => {
    await worker.fail(lease, 'overloaded');
    counts.rejections += 1;
  };
  /** Keeps the lease until the session ends. */
  const stall = async (worker: FakeWorker, lease: Lease): Promise<void> => {
    worker.held.push(lease);
    await worker.start(lease);
    counts.stalls += 1;
  };
  const sendInvalidProof = async (worker: FakeWorker, lease: Lease, payload: TaskPayload): Promise<void> => {
    const { make } = pick(random, BAD_PROOFS);
    // Start from a valid proof of another statement. The hostile owner's statements repeat, so skip them.
    const [row] = await network.query<{ proof: Buffer; signals: Buffer }>(
      `SELECT proof, public_signals AS signals FROM tasks
       WHERE status = 'completed' AND payload ->> 'kind' = 'merkle' AND owner <> ALL($1) LIMIT 1`,
      [HOSTILE_OWNERS],
    );
    if (row === undefined) return await reject(worker, lease);
    const other = { proof: row.proof, signals: [row.signals.subarray(0, 32), row.signals.subarray(32)] };
    const values = payload.kind === 'merkle' ? [payload.root, payload.externalHash] : ['1', '1'];
    const own = { proof: row.proof, signals: values.map((value) => toBytesBE(BigInt(value))) };
    const { proof, signals } = make({ own, other });
    await worker.complete(lease, proof, signals).catch((error: ZkraftError) => {
      counts['invalid proofs'] += Number(error.code === 'proof_invalid');
    });
  };
  const attacks = [reject, sendInvalidProof, stall];
  let turns = 0;
  const attack = async (worker: FakeWorker, lease: Lease, item: AssignmentItem): Promise<void> => {
    const payload = JSON.parse(item.payload) as TaskPayload;
    // Only a registered circuit can have an input or circuit fault.
    if (payload.kind === 'circuit' && random.below(4) > 0) await reportFalseFault(worker, lease);
    else await attacks[turns++ % attacks.length]?.(worker, lease, payload);
  };

  const session = async (): Promise<void> => {
    const known = await admin.getWorker(HOSTILE_WORKER).catch(ignoring('worker_not_found'));
    if (known?.state === 'paused' || known?.state === 'quarantined') counts.releases += 1;
    if (known !== undefined) await admin.releaseWorker(HOSTILE_WORKER);
    const leader = COORDINATORS[(await network.health()).findIndex((node) => node?.raft.is_leader)];
    if (leader === undefined) return;
    const port = Number(network.grpcAddress(leader).split(':')[1]);
    const sockets = channelSockets(credentials);
    const worker = new FakeWorker(port, HOSTILE_WORKER, undefined, undefined, sockets.credentials);
    try {
      await worker.join(4, HEARTBEAT_MS, 2, [...TASK_KINDS]);
      const endMs = performance.now() + SESSION_MS;
      while (performance.now() < endMs && worker.streamEnd === undefined) {
        for (const assignment of worker.assignments.splice(0)) {
          for (const [i, lease] of leasesOf(assignment).entries())
            attack(worker, lease, assignment.items[i] as AssignmentItem).catch(() => {});
        }
        await sleep(POLL_MS);
      }
    } finally {
      worker.disconnect();
      sockets.end();
    }
  };
  return {
    name: 'hostile worker',
    pauseMs: 3_000,
    // A fault can end a session at any point. The counts show whether enough sessions worked.
    step: () => session().catch(() => {}),
    audit: async () => {
      const events = await network.query<{ task_id: string; kind: string; code: string; status: string }>(
        `SELECT task_id, kind, code, status FROM task_events JOIN tasks ON id = task_id WHERE task_events.worker_id = $1`,
        [HOSTILE_WORKER],
      );
      const refuted = events.filter(({ code, status }) => FALSE_FAULTS.includes(code) && status === 'completed');
      const accepted = events.filter(({ kind }) => kind === 'completed');
      const { releases, ...attempted } = counts;
      return {
        counts: { ...attempted, 'false faults refuted': refuted.length },
        remarks: { 'times paused or quarantined': releases },
        violations: accepted.map(({ task_id: taskId }) => `task ${taskId} was completed by the hostile worker`),
      };
    },
  };
}
