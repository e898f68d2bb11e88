/**
 * Converts between SDK types and the gateway's JSON. Required string and number fields of a response are type-checked;
 * proofs and public signals are not. Unknown fields are ignored.
 */
import { parseElement, R, ZkraftError } from '../common/core.ts';
import type {
  BatchResult,
  Calldata,
  Circuit,
  CircuitStatus,
  Delivery,
  DeliveryPage,
  Fault,
  GatewayHealth,
  Groth16Proof,
  MerkleBatchRequest,
  MerkleTaskRequest,
  OwnerPage,
  OwnerSettings,
  OwnerUsage,
  ProofRequest,
  Registration,
  Submission,
  SubmissionPage,
  SubmittedTask,
  Task,
  TaskEvent,
  TaskPage,
  TaskStatus,
  TransitionRequest,
  Tree,
  TreePage,
  TreePath,
  TreeVersion,
  TreeVersionPage,
  TrustedSetup,
  Usage,
  UsageTotals,
  Webhook,
} from './types.ts';

type Json = Readonly<Record<string, unknown>>;

const STATUSES: ReadonlySet<unknown> = new Set<TaskStatus>([
  'pending',
  'assigned',
  'in_progress',
  'completed',
  'failed',
  'cancelled',
]);

/** Builds the body of a submission. JSON encoding omits the undefined fields. */
export function submitBody(request: MerkleTaskRequest | MerkleBatchRequest): Json {
  const { path, leafIndex } = request as MerkleTaskRequest;
  const { items, leafIndices } = request as MerkleBatchRequest;
  return {
    leaves: request.leaves?.map(String),
    depth: request.depth,
    tree_id: request.treeId,
    version: request.version,
    path: path && {
      root: String(path.root),
      leaf: String(path.leaf),
      leaf_index: path.leafIndex,
      siblings: path.siblings.map(String),
      // The gateway uses `index` and `zero_value` to reject a path from a kind of tree that the circuit does not
      // support.
      index: path.index,
      zero_value: path.zeroValue?.toString(),
    },
    leaf_index: leafIndex,
    leaf_indices: leafIndices,
    items: items?.map((item) => ({ leaf_index: item.leafIndex, external_hash: String(item.externalHash) })),
    priority: request.priority,
    external_hash: request.externalHash?.toString(),
    circuit_version: request.circuitVersion,
    fresh: request.fresh,
  };
}

export function proveBody(request: ProofRequest): Json {
  const exact = (field: 'input' | 'inputs' | 'expectedPublicSignals') =>
    request[field] === undefined ? undefined : exactJson(request[field], field);
  return {
    circuit_id: request.circuitId,
    circuit_version: request.circuitVersion,
    input: exact('input'),
    inputs: exact('inputs'),
    expected_public_signals: exact('expectedPublicSignals'),
    priority: request.priority,
    fresh: request.fresh,
  };
}

export const transitionBody = (request: TransitionRequest): Json => ({
  tree_id: request.treeId,
  from_version: request.fromVersion,
  to_version: request.toVersion,
  circuit_version: request.circuitVersion,
  priority: request.priority,
  fresh: request.fresh,
});

const NESTING_MAX = 64;

/**
 * Converts the numbers in signal values to decimal strings. Throws for values that JSON might not represent exactly: a
 * number that is not a safe integer, and an instance of a class, whose `toJSON` may write a number in a base other than
 * 10. Errors never quote a value.
 */
export function exactJson(value: unknown, field: string, depth = 0): unknown {
  const invalid = (reason: string) => new ZkraftError('invalid_input', `${field} ${reason}`, { field });
  if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
  if (typeof value === 'bigint' || Number.isSafeInteger(value)) return String(value);
  if (typeof value === 'number') {
    throw invalid('is a number but not a safe integer; write an integer of 2^53 or more as a string');
  }
  if (depth > NESTING_MAX) throw invalid(`is nested more than ${NESTING_MAX} levels deep`);
  // Reject a Node.js buffer (the only typed array with `toJSON`), because some witness calculators read a buffer as one
  // number instead of an array.
  if (Array.isArray(value) || (ArrayBuffer.isView(value) && !('toJSON' in value))) {
    return Array.from(value as unknown[], (item, i) => exactJson(item, `${field}[${i}]`, depth + 1));
  }
  if (typeof value !== 'object' || Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) !== null) {
    throw invalid('must be a string, a bigint, a number, a boolean, an array or a plain object');
  }
  return Object.fromEntries(
    Object.entries(value).map(([name, item]) => [name, exactJson(item, `${field}.${name}`, depth + 1)]),
  );
}

/**
 * Validates leaves and formats them in hexadecimal, which is cheaper than decimal to format and to parse. `firstIndex`
 * is the index of the first leaf in error messages.
 */
export function leafLines(leaves: readonly unknown[], firstIndex: number): string[] {
  return Array.from(leaves, (leaf, i) => {
    if (typeof leaf === 'bigint' && leaf >= 0n && leaf < R) return `0x${leaf.toString(16)}`;
    const written = typeof leaf === 'bigint' ? String(leaf) : leaf;
    return `0x${parseElement(written, `leaves[${firstIndex + i}]`, 'invalid_leaf').toString(16)}`;
  });
}

export function checkInteger(value: number, field: string, min: number, max: number): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  throw new ZkraftError('invalid_request', `${field} must be an integer from ${min} to ${max}, got ${value}`, {
    field,
  });
}

export function readEvent(body: Json): TaskEvent {
  const data = object(body, 'data');
  return {
    id: text(body, 'id'),
    type: text(body, 'type') as TaskEvent['type'],
    timestamp: text(body, 'timestamp'),
    taskId: text(data, 'task_id'),
    status: text(data, 'status') as TaskEvent['status'],
    circuitId: text(data, 'circuit_id'),
    batchId: optionalText(data, 'batch_id'),
    position: optionalNumber(data, 'position'),
    code: optionalText(data, 'code'),
    raw: body,
  };
}

export function readWebhook(body: Json): Webhook {
  return {
    webhookId: text(body, 'webhook_id'),
    url: text(body, 'url'),
    eventTypes: list(body, 'event_types'),
    description: text(body, 'description'),
    enabled: body.enabled === true,
    previousSecretExpiresAt: optionalText(body, 'previous_secret_expires_at'),
    createdAt: text(body, 'created_at'),
    raw: body,
  };
}

export const readWebhooks = (body: Json): Webhook[] => list(body, 'webhooks').map(readWebhook);

export function readDelivery(body: Json): Delivery {
  return {
    deliveryId: text(body, 'delivery_id'),
    webhookId: text(body, 'webhook_id'),
    status: text(body, 'status') as Delivery['status'],
    event: object(body, 'event') as Delivery['event'],
    attemptCount: number(body, 'attempt_count'),
    attempts: list(body, 'attempts').map((attempt) => ({
      at: text(attempt, 'at'),
      durationMs: number(attempt, 'duration_ms'),
      httpStatus: optionalNumber(attempt, 'http_status'),
      error: optionalText(attempt, 'error'),
    })),
    nextAttemptAt: optionalText(body, 'next_attempt_at'),
    createdAt: text(body, 'created_at'),
    raw: body,
  };
}

export function readDeliveries(body: Json): DeliveryPage {
  return { deliveries: list(body, 'deliveries').map(readDelivery), nextCursor: optionalText(body, 'next_cursor') };
}

const readTransitionState = (body: Json) => ({
  sequence: number(body, 'sequence'),
  ...defined({
    transitionTaskId: optionalText(body, 'transition_task_id'),
    proved: body.proved as boolean | undefined,
  }),
});

const readLink = (body: Json) =>
  defined({ link: body.link as Task['link'], calldata: body.calldata as Task['calldata'] });

export function readTree(body: Json): Tree {
  return {
    treeId: text(body, 'tree_id'),
    name: optionalText(body, 'name') ?? null,
    kind: text(body, 'kind') as Tree['kind'],
    depth: number(body, 'depth'),
    zeroValue: optionalText(body, 'zero_value') ?? '0',
    publicLeaves: body.public_leaves === true,
    proveTransitions: body.prove_transitions === true,
    circuitVersions: (body.circuit_versions ?? null) as Tree['circuitVersions'],
    ...readTransitionState(body),
    size: number(body, 'size'),
    version: number(body, 'version'),
    oldestVersion: number(body, 'oldest_version'),
    root: optionalText(body, 'root') ?? null,
    storageBytes: number(body, 'storage_bytes'),
    createdAt: text(body, 'created_at'),
    raw: body,
  };
}

export function readTrees(body: Json): TreePage {
  return { trees: list(body, 'trees').map(readTree), nextCursor: optionalText(body, 'next_cursor') };
}

export function readVersion(body: Json): TreeVersion {
  const readUpdate = (update: Json) => ({ leafIndex: number(update, 'leaf_index'), leaf: text(update, 'leaf') });
  return {
    version: number(body, 'version'),
    root: optionalText(body, 'root') ?? null,
    size: number(body, 'size'),
    createdAt: text(body, 'created_at'),
    ...readTransitionState(body),
    change: body.change as TreeVersion['change'],
    ...(body.updates === undefined ? {} : { updates: list(body, 'updates').map(readUpdate) }),
    raw: body,
  };
}

export function readVersions(body: Json): TreeVersionPage {
  return { versions: list(body, 'versions').map(readVersion), nextCursor: optionalText(body, 'next_cursor') };
}

export function readPath(body: Json): TreePath {
  return {
    root: text(body, 'root'),
    version: number(body, 'version'),
    leaf: text(body, 'leaf'),
    leafIndex: number(body, 'leaf_index'),
    siblings: list<string>(body, 'siblings'),
    pathIndices: list<number>(body, 'path_indices'),
    ...defined({ index: optionalNumber(body, 'index'), zeroValue: optionalText(body, 'zero_value') }),
    raw: body,
  };
}

const readTreeReference = (body: Json) =>
  defined({ treeId: optionalText(body, 'tree_id'), version: optionalNumber(body, 'version') });

export function readSubmitted(body: Json, created: boolean): SubmittedTask {
  return {
    taskId: text(body, 'task_id'),
    status: status(body),
    message: optionalText(body, 'message') ?? '',
    requestId: optionalText(body, 'request_id') ?? '',
    created,
    ...readTreeReference(body),
  };
}

export function readTask(body: Json): Task {
  return {
    taskId: text(body, 'task_id'),
    status: status(body),
    circuitId: text(body, 'circuit_id'),
    attempt: number(body, 'attempt'),
    createdAt: text(body, 'created_at'),
    requestId: optionalText(body, 'request_id') ?? '',
    ...defined({
      proof: body.proof as Groth16Proof | undefined,
      publicSignals: body.public_signals as readonly string[] | undefined,
      merkleRoot: optionalText(body, 'merkle_root'),
      circuitType: optionalText(body, 'circuit_type'),
      trustedSetup: optionalText(body, 'trusted_setup') as TrustedSetup | undefined,
      verificationKeyId: optionalText(body, 'verification_key_id'),
      error: optionalText(body, 'error'),
      code: optionalText(body, 'code'),
      workerId: optionalText(body, 'worker_id'),
      startedAt: optionalText(body, 'started_at'),
      completedAt: optionalText(body, 'completed_at'),
      cancelRequestedAt: optionalText(body, 'cancel_requested_at'),
      resubmittedFrom: optionalText(body, 'resubmitted_from'),
      fromVersion: optionalNumber(body, 'from_version'),
      size: body.size as number | undefined,
      counts: body.counts as Task['counts'],
      batchId: optionalText(body, 'batch_id'),
      position: body.position as number | undefined,
      circuitVersion: optionalText(body, 'circuit_version'),
      waitingReason: optionalText(body, 'waiting_reason'),
      fault: optionalText(body, 'fault') as Fault | undefined,
    }),
    ...readTreeReference(body),
    ...readLink(body),
    raw: body,
  };
}

const readTaskSummary = (task: Json) => ({
  taskId: text(task, 'task_id'),
  status: status(task),
  circuitId: text(task, 'circuit_id'),
  ...readTreeReference(task),
  priority: number(task, 'priority'),
  attempt: number(task, 'attempt'),
  createdAt: text(task, 'created_at'),
  ...defined({
    circuitVersion: optionalText(task, 'circuit_version'),
    merkleRoot: optionalText(task, 'merkle_root'),
    leafIndex: optionalNumber(task, 'leaf_index'),
    error: optionalText(task, 'error'),
    code: optionalText(task, 'code'),
    fault: optionalText(task, 'fault') as Fault | undefined,
    batchId: optionalText(task, 'batch_id'),
    position: optionalNumber(task, 'position'),
    workerId: optionalText(task, 'worker_id'),
    startedAt: optionalText(task, 'started_at'),
    completedAt: optionalText(task, 'completed_at'),
  }),
});

export function readTasks(body: Json): TaskPage {
  return { tasks: list(body, 'tasks').map(readTaskSummary), nextCursor: optionalText(body, 'next_cursor') };
}

export function readSubmissions(body: Json): SubmissionPage {
  const read = (entry: Json) => ({
    ...readTaskSummary(entry),
    ...defined({ progress: entry.progress as Submission['progress'] }),
  });
  return { submissions: list(body, 'submissions').map(read), nextCursor: optionalText(body, 'next_cursor') };
}

/**
 * Reads a response whose SDK type has the same fields in camelCase. Checks only that `listField` is a list.
 */
export function readCamelCase<T>(body: Json, listField: string): T {
  list(body, listField);
  const convert = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(convert);
    if (typeof value !== 'object' || value === null) return value;
    const rename = (name: string) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [rename(name), convert(item)]));
  };
  const { success: _success, request_id: _requestId, ...fields } = body;
  return convert(fields) as T;
}

export interface ResultsPage {
  readonly results: readonly BatchResult[];
  /** The `after` value for the next page, or undefined on the last page. */
  readonly nextAfter: number | undefined;
}

export function readResults(body: Json): ResultsPage {
  return {
    results: list(body, 'results').map((result: Json) => ({
      position: number(result, 'position'),
      taskId: text(result, 'task_id'),
      status: status(result),
      ...readLink(result),
      ...defined({
        leafIndex: optionalNumber(result, 'leaf_index'),
        externalHash: optionalText(result, 'external_hash'),
        proof: result.proof as Groth16Proof | undefined,
        publicSignals: result.public_signals as readonly string[] | undefined,
        error: optionalText(result, 'error'),
        code: optionalText(result, 'code'),
        fault: optionalText(result, 'fault') as Fault | undefined,
        circuitVersion: optionalText(result, 'circuit_version'),
      }),
    })),
    nextAfter: body.next_after === undefined ? undefined : number(body, 'next_after'),
  };
}

export const readCalldata = (body: Json): Calldata => list<unknown>(body, 'arguments') as Calldata;

export function readCircuits(body: Json) {
  return { circuits: list(body, 'circuits').map(readCircuit), nextCursor: optionalText(body, 'next_cursor') };
}

export const readCircuitResponse = (body: Json): Circuit => readCircuit(object(body, 'circuit'));

const readCircuitVersion = (body: Json) => ({
  circuitVersion: text(body, 'circuit_version'),
  status: text(body, 'status') as CircuitStatus,
  isDefault: body.is_default === true,
  trustedSetup: text(body, 'trusted_setup') as TrustedSetup,
  verificationKeyId: text(body, 'verification_key_id'),
  createdAt: text(body, 'created_at'),
});

function readCircuit(circuit: Json): Circuit {
  const cost = object(circuit, 'cost');
  return {
    circuitId: text(circuit, 'circuit_id'),
    circuitType: text(circuit, 'circuit_type'),
    ...readCircuitVersion(circuit),
    ...defined({
      depth: optionalNumber(circuit, 'depth'),
      suspendedReason: optionalText(circuit, 'suspended_reason'),
      contributions: optionalNumber(circuit, 'contributions'),
      ptauDigest: optionalText(circuit, 'ptau_digest'),
      timeoutMs: optionalNumber(circuit, 'timeout_ms'),
    }),
    proofSystem: text(circuit, 'proof_system'),
    curve: text(circuit, 'curve'),
    setupCheck: text(circuit, 'setup_check'),
    publicSignals: list<string>(circuit, 'public_signals'),
    signals: list(circuit, 'signals'),
    constraints: number(circuit, 'constraints'),
    manifestId: text(circuit, 'manifest_id'),
    versions: list(circuit, 'versions').map(readCircuitVersion),
    files: object(circuit, 'files'),
    cost: {
      measured: cost.measured === true,
      witnessMs: number(cost, 'witness_ms'),
      proveMs: number(cost, 'prove_ms'),
      loadMs: number(cost, 'load_ms'),
      keyBytes: number(cost, 'key_bytes'),
      proofBytes: number(cost, 'proof_bytes'),
    },
    raw: circuit,
  };
}

export function readRegistration(body: Json): Registration {
  return {
    registrationId: text(body, 'registration_id'),
    status: text(body, 'status') as Registration['status'],
    progress: optionalNumber(body, 'progress') ?? 0,
    circuitId: text(body, 'circuit_id'),
    ...defined({
      circuitVersion: optionalText(body, 'circuit_version'),
      stage: optionalText(body, 'stage'),
      error: optionalText(body, 'error'),
      code: optionalText(body, 'code'),
    }),
    raw: body,
  };
}

export const readOwnerSettings = (body: Json): OwnerSettings => ({
  owner: text(body, 'owner'),
  weight: number(body, 'weight'),
  pendingProofsMax: optionalNumber(body, 'pending_proofs_max') ?? null,
  dailyProofsMax: optionalNumber(body, 'daily_proofs_max') ?? null,
  raw: body,
});

const readTotals = (body: Json): UsageTotals => ({
  proofs: number(body, 'proofs'),
  failed: number(body, 'failed'),
  provingSeconds: number(body, 'proving_seconds'),
});

const readOwnerUsage = (body: Json): OwnerUsage => ({
  ...readOwnerSettings(body),
  ...readTotals(body),
  treeBytes: number(body, 'tree_bytes'),
  fileBytes: number(body, 'file_bytes'),
});

export const readUsage = (body: Json): Usage => ({
  ...readOwnerUsage(body),
  from: text(body, 'from'),
  to: text(body, 'to'),
  days: list(body, 'days').map((totals) => ({ day: text(totals, 'day'), ...readTotals(totals) })),
});

export const readOwners = (body: Json): OwnerPage => ({
  from: text(body, 'from'),
  to: text(body, 'to'),
  owners: list(body, 'owners').map(readOwnerUsage),
  ...defined({ nextCursor: optionalText(body, 'next_cursor') }),
});

export const readUpload = (body: Json) => ({
  uploadId: text(body, 'upload_id'),
  partBytes: number(body, 'part_bytes'),
  missingParts: list<number>(body, 'missing_parts'),
});

export function readHealth(body: Json, healthy: boolean): GatewayHealth {
  return {
    healthy,
    status: optionalText(body, 'status') ?? (healthy ? 'ok' : 'unavailable'),
    version: optionalText(body, 'version'),
    checks: (body.checks as Readonly<Record<string, string>> | undefined) ?? {},
  };
}

const malformed = (field: string): ZkraftError =>
  new ZkraftError(
    'internal',
    `the gateway response has a missing or malformed ${field} field; check that the client and gateway versions are compatible`,
    {
      field,
    },
  );

function text(body: Json, field: string): string {
  const value = body?.[field];
  if (typeof value !== 'string') throw malformed(field);
  return value;
}

function optionalText(body: Json, field: string): string | undefined {
  const value = body[field];
  return typeof value === 'string' ? value : undefined;
}

function number(body: Json, field: string): number {
  const value = body[field];
  if (typeof value !== 'number') throw malformed(field);
  return value;
}

function optionalNumber(body: Json, field: string): number | undefined {
  const value = body[field];
  return typeof value === 'number' ? value : undefined;
}

function object(body: Json, field: string): Json {
  const value = body?.[field];
  if (typeof value !== 'object' || value === null) throw malformed(field);
  return value as Json;
}

function list<T = Json>(body: Json, field: string): readonly T[] {
  const value = body[field];
  if (!Array.isArray(value)) throw malformed(field);
  return value;
}

function status(body: Json): TaskStatus {
  if (!STATUSES.has(body.status)) throw malformed('status');
  return body.status as TaskStatus;
}

/** Returns a copy of `fields` without the properties that are undefined. */
function defined<T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as {
    [K in keyof T]?: Exclude<T[K], undefined>;
  };
}
