/** Validation of worker requests. Each error names the invalid field and the rule that the field violates. */
import {
  type ErrorCode,
  isLowerCaseUuid,
  knownNotes,
  SLOTS_MAX,
  toHex,
  VERSION,
  type WorkerFigures,
  ZkraftError,
} from '../../common/index.ts';
import {
  CHUNK_SIZE_MAX,
  type CircuitPreparation,
  FIRST_WORKER_PROTOCOL,
  type HeldChunks,
  type Lease,
  type RegisterWorkerRequest,
  RemoteError,
  type ReportCompletionRequest,
  type TaskProof,
  type WorkerUsage,
} from '../../common/rpc/index.ts';
import type { LogStatus } from '../../raft/index.ts';
import { WORKER_CIRCUITS_MAX } from '../scheduler/index.ts';
import type { CommandBody, LeaseRef, Worker } from '../state/index.ts';

/** The IDs `.` and `..` are excluded, because an administrator could not name them in a URL. */
const WORKER_ID = /^(?!\.\.?$)[A-Za-z0-9._-]{1,128}$/;
const TEXT_CHARS_MAX = 128;
const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u;
const BACKENDS_MAX = 8;
const TASK_KINDS_MAX = 16;
/** Limit on the leases, or on the chunks, that a registration or heartbeat lists. */
const HELD_MAX = 1_024;

function rejectField(field: string, problem: string, code: ErrorCode = 'invalid_request'): never {
  throw new ZkraftError(code, `${field} ${problem}`, { field });
}

export function checkWorkerId(id: string): string {
  if (!WORKER_ID.test(id))
    rejectField(
      'worker_id',
      'must be 1 to 128 characters from [A-Za-z0-9._-], other than . and ..',
      'invalid_worker_id',
    );
  return id;
}

/** Converts a uint64 field to a number, and rejects values that would lose precision. */
export function checkCount(value: bigint, field: string): number {
  if (value > BigInt(Number.MAX_SAFE_INTEGER)) rejectField(field, 'must not exceed 2^53 - 1');
  return Number(value);
}

function checkText(text: string, field: string): string {
  if (text.length > TEXT_CHARS_MAX) rejectField(field, `is longer than ${TEXT_CHARS_MAX} characters`);
  // Reject unprintable characters, because operators view this text in a terminal, which interprets escape sequences.
  if (UNPRINTABLE.test(text)) rejectField(field, 'must contain only printable characters');
  return text;
}

export function checkLease(lease: Lease | undefined, field = 'lease'): LeaseRef {
  if (lease === undefined) return rejectField(field, 'is missing');
  if (!isLowerCaseUuid(lease.taskId)) rejectField(`${field}.task_id`, 'must be a lower-case UUID');
  return {
    taskId: lease.taskId,
    workerId: checkWorkerId(lease.workerId),
    attempt: lease.attempt,
    epoch: checkCount(lease.epoch, `${field}.epoch`),
  };
}

export function checkLeases(leases: readonly Lease[], workerId: string): LeaseRef[] {
  if (leases.length > HELD_MAX) rejectField('held_leases', `has ${leases.length} entries; the limit is ${HELD_MAX}`);
  return leases.map((lease, i) => {
    const checked = checkLease(lease, `held_leases[${i}]`);
    if (checked.workerId !== workerId)
      rejectField(`held_leases[${i}].worker_id`, 'must be the ID of the calling worker');
    return checked;
  });
}

/** Returns the number of tasks that the worker holds, by epoch. */
export function checkChunks({ chunks }: HeldChunks): Map<number, number> {
  if (chunks.length > HELD_MAX) rejectField('held_chunks', `has ${chunks.length} entries; the limit is ${HELD_MAX}`);
  return new Map(chunks.map(({ epoch, tasks }, i) => [checkCount(epoch, `held_chunks[${i}].epoch`), tasks]));
}

/** Checks a completion report. The caller is authorised once, for the worker that the first lease names. */
export function checkCompletion({ proofs }: ReportCompletionRequest): TaskProof[] {
  const first = proofs[0]?.lease;
  if (first === undefined) rejectField('proofs[0].lease', 'is missing');
  if (proofs.length > CHUNK_SIZE_MAX) rejectField('proofs', `must have at most ${CHUNK_SIZE_MAX} entries`);
  const taskIds = new Set<string>();
  for (const [i, { lease }] of proofs.entries()) {
    const isSameAssignment = lease?.workerId === first.workerId && lease.epoch === first.epoch;
    if (!isSameAssignment) rejectField(`proofs[${i}].lease`, 'must belong to the same assignment as the first lease');
    if (taskIds.has(lease.taskId)) rejectField(`proofs[${i}].lease`, 'must not repeat a task');
    taskIds.add(lease.taskId);
  }
  return proofs;
}

export function checkSlots(slots: number): number {
  if (slots < 1 || slots > SLOTS_MAX) rejectField('slots', `must be 1 to ${SLOTS_MAX}`);
  return slots;
}

/**
 * A worker with an older protocol could never get a task, so it is refused with `forbidden`, on which a starting worker
 * exits. A worker with a newer protocol may register, and waits for the upgrade of the coordinators.
 */
function checkProtocol(protocol: number): void {
  if (protocol >= FIRST_WORKER_PROTOCOL) return;
  throw new ZkraftError(
    'forbidden',
    `the worker speaks protocol ${protocol}, but this network needs protocol ${FIRST_WORKER_PROTOCOL}`,
    { field: 'protocol', remedy: `install zkraft ${VERSION} on the worker, and start it again` },
  );
}

export function checkRegistration(
  request: RegisterWorkerRequest,
  credentials: Pick<Worker, 'keyHash' | 'identity' | 'invitation'>,
): Extract<CommandBody, { kind: 'worker_added' }> {
  checkProtocol(request.protocol);
  const id = checkWorkerId(request.workerId);
  const slots = checkSlots(request.slots);
  if (request.backends.length < 1 || request.backends.length > BACKENDS_MAX) {
    rejectField('backends', `must have 1 to ${BACKENDS_MAX} entries`);
  }
  if (request.taskKinds.length < 1 || request.taskKinds.length > TASK_KINDS_MAX) {
    rejectField('task_kinds', `must have 1 to ${TASK_KINDS_MAX} entries`);
  }
  if (request.cachedCircuits.length > WORKER_CIRCUITS_MAX)
    rejectField('cached_circuits', `must have at most ${WORKER_CIRCUITS_MAX} entries`);
  if (request.memoryBytes === 0n) rejectField('memory_bytes', 'must be positive');
  const softwareVersion = checkText(request.softwareVersion, 'software_version');
  if (softwareVersion === '') rejectField('software_version', 'is missing');
  return {
    kind: 'worker_added',
    worker: {
      id,
      slots,
      memoryBytes: checkCount(request.memoryBytes, 'memory_bytes'),
      protocol: request.protocol,
      softwareVersion,
      backends: request.backends.map((backend, i) => checkText(backend.name, `backends[${i}].name`)),
      cachedCircuits: request.cachedCircuits.map((circuit, i) =>
        toHex(checkDigest(circuit.manifestDigest, `cached_circuits[${i}].manifest_digest`)),
      ),
      kernel: readUsage(request.usage)?.kernel,
      host: checkText(request.host, 'host'),
      ...credentials,
      chunkMax: Math.max(1, request.chunkMax),
      taskKinds: request.taskKinds.map((kind, i) => checkText(kind, `task_kinds[${i}]`)),
    },
    held: checkLeases(request.heldLeases, id),
  };
}

export function checkLoadedCircuits(digests: readonly Uint8Array[]): string[] {
  if (digests.length > WORKER_CIRCUITS_MAX)
    rejectField('loaded_circuits', `must have at most ${WORKER_CIRCUITS_MAX} entries`);
  return digests.map((digest, i) => toHex(checkDigest(digest, `loaded_circuits[${i}]`)));
}

/** Returns the downloaded bytes by manifest digest. */
export function checkPreparations(preparations: readonly CircuitPreparation[]): Map<string, number> {
  if (preparations.length > WORKER_CIRCUITS_MAX)
    rejectField('preparations', `must have at most ${WORKER_CIRCUITS_MAX} entries`);
  return new Map(
    preparations.map(({ manifestDigest, downloadedBytes }, i) => [
      toHex(checkDigest(manifestDigest, `preparations[${i}].manifest_digest`)),
      Number(downloadedBytes),
    ]),
  );
}

export function checkDigest(digest: Uint8Array, field: string): Uint8Array {
  if (digest.length !== 32) rejectField(field, 'must be a 32-byte SHA-256 digest');
  return digest;
}

/** Builds the error of a node that is not serving as leader. The error names the leader if `status` does. */
export function notLeaderError(status: LogStatus | undefined): RemoteError {
  // Omit the redirect if this node is elected but not yet serving, because the redirect would point back to this node.
  const redirect = status?.state === 'Leader' ? undefined : status;
  return new RemoteError('not_leader', 'this coordinator is not the leader, or is not yet ready to lead', {
    ...(redirect?.leaderId === undefined ? {} : { leaderId: redirect.leaderId }),
    ...(redirect?.leaderAddress === undefined ? {} : { leaderGrpcAddress: redirect.leaderAddress }),
    remedy: 'retry the request on the current leader',
  });
}

/** A worker of a later release may name a kernel tier that this one does not know. */
const KERNEL_NAME = /^[a-z0-9]{1,16}$/;

/** Reads a worker's own figures. They are only displayed, so a bad value is clamped or omitted instead of rejected. */
export function readUsage(usage: WorkerUsage | undefined): WorkerFigures | undefined {
  if (usage === undefined) return undefined;
  const { kernel = '' } = usage;
  const clamp = (value: number | bigint): number => Math.min(Number.MAX_SAFE_INTEGER, Math.max(0, Number(value) || 0));
  return {
    threads: usage.threads,
    busy_threads: usage.busyThreads,
    memory_used_bytes: clamp(usage.memoryUsedBytes),
    proofs_completed: clamp(usage.proofsCompleted),
    proofs_failed: clamp(usage.proofsFailed),
    proofs_per_minute: clamp(usage.proofsPerMinute),
    uptime_seconds: usage.uptimeSeconds,
    ...(KERNEL_NAME.test(kernel) && { kernel }),
    cpus: usage.cpus,
    ...(usage.cpuPercent !== undefined && { cpu_percent: Math.min(100, usage.cpuPercent) }),
    notes: knownNotes(usage.notes),
  };
}
