/**
 * The hostile participants of a chaos run. They expect no particular response, and count what they achieved, so that
 * a run in which an attack never happened cannot pass.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ChannelCredentials } from '@grpc/grpc-js';
import {
  type AttackOutcomes,
  attack as attackGateway,
  LOOP_CIRCUIT,
  NO_RETRY_AFTER,
} from '../../bench/internal/cluster/hostile-owner.ts';
import type { Client } from '../../src/client/index.ts';
import { sha256Hex, toBytesBE, type ZkraftError } from '../../src/common/index.ts';
import { type AssignmentItem, channelSockets, type Lease } from '../../src/common/rpc/index.ts';
import { ensureCertificates } from '../../src/dev/cluster/certificates.ts';
import { certificatesDir } from '../../src/dev/cluster/plan.ts';
import { compileCircuit, singlePartySetup } from '../../src/prover/internal.ts';
import { TASK_KINDS, type TaskPayload } from '../../src/tasks/index.ts';
import { FakeWorker, leasesOf } from '../coordinator/fake-worker.ts';
import { BAD_PROOFS } from '../hostile/bad-proofs.ts';
import { COORDINATORS, WORKERS } from '../support/network/components.ts';
import { DEPTH, type Network } from '../support/network/network.ts';
import type { SeededRandom } from '../support/seeded-random.ts';
import { auditWorkers } from './audit.ts';
import type { Clients } from './chaos-clients.ts';
import { HOSTILE_WORKER, ignoring, type Workload } from './chaos-workloads.ts';
import { pick } from './fault-plan.ts';

export const HOSTILE_OWNERS = ['mallory'] as const;
const PENDING_PROOFS_MAX = 60;
/** The owner cancels its tasks before this timeout in some rounds, and after it in others. */
const ENDLESS_TIMEOUT_MS = 12_000;
/** The first attack would end all later rounds. The others would use the CPU time that the honest owners need. */
const OMITTED_ATTACKS = [
  'filling the storage',
  'endless validations',
  'large appends',
  'inline trees',
  'bodies of many objects',
  'large cancelled inputs',
];

/** Returns the files of the hostile owner's circuit. */
export async function loopCircuit(): Promise<Record<'zkey' | 'wasm', Uint8Array>> {
  const { r1cs, wasm } = await compileCircuit({ text: LOOP_CIRCUIT });
  return { zkey: (await singlePartySetup(r1cs)).zkey, wasm };
}

/**
 * The benchmark's hostile owner, in rounds against one gateway. After each round it withdraws its work, so that the next
 * round's requests are accepted again. In every third round, its daily quota is used up.
 */
export async function hostileOwner(
  clients: Clients,
  admin: Client,
  random: SeededRandom,
  { zkey, wasm }: Awaited<ReturnType<typeof loopCircuit>>,
): Promise<Workload> {
  const { network, signal } = clients;
  const [name] = HOSTILE_OWNERS;
  const { client, options } = clients.connect(name, (await clients.createKey(admin, name)).key);
  const circuitId = 'endless';
  await client.addCircuit({
    circuit_id: circuitId,
    zkey,
    wasm,
    sample_input: { n: 1 },
    timeout: `${ENDLESS_TIMEOUT_MS}ms`,
  });
  const files = { zkey: sha256Hex(zkey), wasm: sha256Hex(wasm) };
  const target = { apiKey: options.apiKey, circuitId, files, depth: DEPTH, scale: 0.1, except: OMITTED_ATTACKS };
  const outcomes: AttackOutcomes = {};
  let rounds = 0;

  const round = async (): Promise<void> => {
    const dailyMax = rounds++ % 3 === 1 ? 1 : null;
    await admin.updateOwner(name, { pending_proofs_max: PENDING_PROOFS_MAX, daily_proofs_max: dailyMax });
    await client.resumeCircuit(circuitId);
    const roundMs = ENDLESS_TIMEOUT_MS / 2 + random.below(ENDLESS_TIMEOUT_MS);
    const end = new AbortController();
    const timer = setTimeout(() => end.abort(), roundMs);
    const aimed = { ...target, gatewayUrl: pick(random, network.gatewayUrls), fillAfterMs: roundMs / 2 };
    await attackGateway(aimed, outcomes, AbortSignal.any([signal, end.signal]));
    clearTimeout(timer);
    for (const { webhook_id: id } of await client.webhooks())
      await client.deleteWebhook(id).catch(ignoring('webhook_not_found'));
    await client.deleteTree('large').catch(ignoring('tree_not_found'));
    for (const { task_id: id } of (await client.submissions({ status: 'unfinished', limit: 100 })).submissions)
      await client.cancelTask(id).catch(ignoring('task_ended'));
  };
  const total = (outcome: string): number =>
    Object.values(outcomes).reduce((sum, counts) => sum + (counts[outcome] ?? 0), 0);
  return {
    name: 'hostile owner',
    pauseMs: 10_000,
    step: round,
    audit: async () => {
      const leases = await network.query(
        `SELECT FROM task_history JOIN tasks ON id = task_id
         WHERE owner = $1 AND kind = 'assigned' AND task_history.worker_id = ANY($2)`,
        [name, WORKERS],
      );
      const counts = {
        'endless attempts': leases.length,
        'stalled bodies': outcomes['unfinished bodies']?.held ?? 0,
        'rate limit rejections': total('rate_limited'),
        'pending quota rejections': total('backlog_full'),
        'daily quota rejections': total('proof_quota_exceeded'),
      };
      const missing = total(NO_RETRY_AFTER);
      return { counts, violations: missing > 0 ? [`${missing} responses were a ${NO_RETRY_AFTER}`] : [] };
    },
  };
}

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
  await ensureCertificates(network.dir, [{ name: HOSTILE_WORKER, kind: 'worker', certificates: ['grpc'] }], new Date());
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
    if (known?.state === 'ejected' || known?.state === 'quarantined') counts.releases += 1;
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
        `SELECT task_id, kind, code, status FROM task_history JOIN tasks ON id = task_id WHERE task_history.worker_id = $1`,
        [HOSTILE_WORKER],
      );
      const refuted = events.filter(({ code, status }) => FALSE_FAULTS.includes(code) && status === 'completed');
      const accepted = events.filter(({ kind }) => kind === 'completed');
      const { releases, ...attempted } = counts;
      return {
        counts: { ...attempted, 'false faults refuted': refuted.length },
        remarks: { 'times ejected or quarantined': releases },
        violations: accepted.map(({ task_id: taskId }) => `task ${taskId} was completed by the hostile worker`),
      };
    },
  };
}
