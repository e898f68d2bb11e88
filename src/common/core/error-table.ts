/**
 * The table of all error codes. docs/reference/errors.md is generated from this table.
 *
 * Each row gives the HTTP status, the gRPC status, whether an unchanged request can succeed later (`retryable`), the
 * CLI exit code, a description and, if there is general advice, a remedy.
 *
 * Exit codes: 1 general failure, 2 invalid input or usage, 3 negative result (a proof does not verify), 4 a required
 * service or resource is unavailable, 130 interrupted.
 */
export interface ErrorRow {
  readonly http: number;
  readonly grpc: GrpcCode;
  readonly retryable: boolean;
  readonly exit: number;
  readonly text: string;
  /** The advice for an error that has none of its own, as a clause without a final period. */
  readonly remedy?: string;
}

export type GrpcCode =
  | 'INVALID_ARGUMENT'
  | 'NOT_FOUND'
  | 'ALREADY_EXISTS'
  | 'PERMISSION_DENIED'
  | 'UNAUTHENTICATED'
  | 'FAILED_PRECONDITION'
  | 'RESOURCE_EXHAUSTED'
  | 'ABORTED'
  | 'CANCELLED'
  | 'DEADLINE_EXCEEDED'
  | 'UNAVAILABLE'
  | 'DATA_LOSS'
  | 'UNIMPLEMENTED'
  | 'INTERNAL';

const row = (
  http: number,
  grpc: GrpcCode,
  retryable: boolean,
  exit: number,
  text: string,
  remedy?: string,
): ErrorRow => ({
  http,
  grpc,
  retryable,
  exit,
  text,
  remedy,
});

// The most common classes of error.
const badInput = (text: string, remedy?: string) => row(400, 'INVALID_ARGUMENT', false, 2, text, remedy);
const notFound = (text: string, remedy?: string) => row(404, 'NOT_FOUND', false, 2, text, remedy);
const wrongState = (text: string, remedy?: string) => row(409, 'FAILED_PRECONDITION', false, 2, text, remedy);
const unavailable = (text: string, remedy?: string) => row(503, 'UNAVAILABLE', true, 4, text, remedy);
const failure = (text: string, remedy?: string) => row(500, 'INTERNAL', false, 1, text, remedy);

export const ERROR_TABLE = {
  // Client requests.
  invalid_json: badInput('The request body is not valid JSON.', 'send one JSON object in UTF-8'),
  invalid_request: badInput(
    'The request is malformed, or one of its fields, headers or arguments is missing, unknown or invalid.',
    'correct the named field',
  ),
  invalid_leaves: badInput(
    'The list of leaves or rows is empty, malformed or too long. A task takes up to 1000 leaves, and a tree up to 2^24.',
    'correct the list as the message describes',
  ),
  invalid_leaf: badInput(
    'Each leaf must be a decimal or 0x string whose value is less than the order of the BN254 scalar field. A leaf whose value is zero cannot be proved.',
    'correct the named leaf',
  ),
  invalid_leaf_index: badInput(
    'A leaf index is not an integer from 0 to the number of leaves minus 1, or a batch does not have 1 to 1000 indices.',
    'use the index of an existing leaf',
  ),
  invalid_depth: badInput(
    'The depth of a fixed tree must be from 1 to 32 and large enough to hold the leaves. The depth of a sparse tree must be from 2 to 254.',
    'choose a depth in the allowed range',
  ),
  invalid_entry: badInput(
    'Each key and value of a sparse tree must be a decimal or 0x string whose value is less than the order of the BN254 scalar field. A change may name each key only once.',
    'correct the named entry',
  ),
  wrong_tree_kind: badInput(
    'The operation is for another kind of tree. A sparse tree has entries, which keys select. A fixed or lean tree has leaves, which indices select.',
    'check the kind of the tree with zkraft trees show TREE',
  ),
  invalid_priority: badInput('The priority must be an integer from 0 to 9.', 'correct or omit the priority'),
  invalid_external_hash: badInput(
    'The external hash must be a decimal or 0x string whose value is less than the order of the BN254 scalar field.',
    'write it as a decimal or 0x string; hash other data to a field element first',
  ),
  invalid_idempotency_key: badInput(
    'The Idempotency-Key header must be sent at most once, with 1 to 128 printable ASCII characters.',
    'send one key, such as a UUID',
  ),
  idempotency_conflict: row(
    409,
    'ALREADY_EXISTS',
    false,
    2,
    'The idempotency key was already used for a different request.',
    'use a new key',
  ),
  invalid_task_id: badInput(
    'The task ID is not a UUID, or an abbreviated ID is too short or ambiguous.',
    'use the complete ID',
  ),
  task_not_found: notFound('The task does not exist or belongs to another owner.', 'check the ID and the API key'),
  key_not_found: notFound('No API key has this ID.', 'run zkraft admin keys ls to list the keys'),
  cancellation_pending: row(
    503,
    'ABORTED',
    true,
    4,
    'An identical task is being cancelled.',
    'retry shortly to create a new task',
  ),
  task_ended: row(
    409,
    'FAILED_PRECONDITION',
    false,
    1,
    'The task has already finished or expired, and cannot be cancelled or changed.',
  ),
  deadline_required: wrongState(
    'The deadline of the task has passed, so a resubmission must say which deadline the new task has.',
    "as the task's owner, resubmit it with expires_in, or with a null expires_at (zkraft tasks resubmit --expires-in or --no-deadline)",
  ),
  task_not_completed: wrongState(
    'The task has no proof, because it is not completed.',
    'wait for the task, or resubmit it if it has failed',
  ),
  task_not_failed: wrongState('Only a failed or cancelled task can be resubmitted.'),
  task_not_finished: wrongState('Only a finished task or batch can be deleted.', 'wait for it or cancel it first'),
  task_input_erased: row(
    410,
    'FAILED_PRECONDITION',
    false,
    2,
    'The private input of the task was erased, so the task cannot be resubmitted.',
    'submit the original request again',
  ),
  circuit_not_found: notFound(
    'The circuit or version does not exist, or belongs to another owner.',
    'register a circuit with zkraft circuits add CIRCUIT --zkey FILE --wasm FILE, or generate the keys of a built-in circuit with zkraft setup',
  ),
  circuit_suspended: row(
    409,
    'FAILED_PRECONDITION',
    false,
    4,
    'The circuit was suspended by its owner, by an administrator or after repeated circuit faults.',
    'add a corrected version, or run zkraft circuits resume CIRCUIT',
  ),
  circuit_retired: row(
    410,
    'FAILED_PRECONDITION',
    false,
    2,
    'The circuit version is retired and accepts no new tasks. Its verification key remains available.',
    'use another version',
  ),
  circuit_in_use: wrongState(
    'The default version of a circuit cannot be retired, and a built-in circuit cannot be removed. An activation fails if its expected default has been replaced, and stops waiting for the workers if another version is requested.',
    'activate another version, or suspend the circuit',
  ),
  circuit_limit_exceeded: row(
    429,
    'RESOURCE_EXHAUSTED',
    false,
    2,
    'The request would exceed the limit on circuits, circuit versions or unfinished registrations per owner. The message names the limit.',
  ),
  single_party_key: row(
    409,
    'FAILED_PRECONDITION',
    false,
    4,
    'One party generated the keys of the circuit and could forge proofs. Only a local network accepts such keys by default.',
    'install a ceremony key with zkraft circuits set-key CIRCUIT --zkey FILE --ptau FILE, or set circuits.allow_single_party_keys',
  ),
  registration_not_found: notFound(
    'The circuit registration does not exist, belongs to another owner, or finished more than a day ago.',
    'check the ID and the API key',
  ),
  validation_failed: failure(
    'No gateway could finish validating the circuit, although its files may be valid.',
    'check the gateway logs, and register the files again',
  ),
  circuit_preparing: unavailable(
    'The development network is generating the keys of a circuit for its first use.',
    'retry shortly',
  ),
  verifier_unavailable: wrongState(
    'The Solidity verifier of the circuit could not be compiled or deployed, because of its number of public signals.',
  ),
  circuit_unavailable: row(
    409,
    'FAILED_PRECONDITION',
    false,
    4,
    'No usable keys are published for the required circuit.',
    'run zkraft setup with --publish for the tree depth, or choose another depth',
  ),
  events_expired: row(
    410,
    'FAILED_PRECONDITION',
    false,
    2,
    'The event stream cannot resume at this ID, because the event is older than 24 hours or the database was restored.',
    'open a new stream, then read the status of your unfinished tasks',
  ),
  tasks_deleted: row(
    410,
    'FAILED_PRECONDITION',
    false,
    2,
    'An export would be incomplete, because tasks that were submitted since its start have expired or were deleted.',
    'start at the time that the error names, or add --allow-incomplete',
  ),
  webhook_not_found: notFound(
    'The webhook does not exist or belongs to another owner.',
    'run zkraft webhooks ls to list the webhooks',
  ),
  webhook_disabled: wrongState('The webhook is disabled.', 'enable it first'),
  delivery_not_found: notFound("The delivery is not in the webhook's delivery log."),
  tree_not_found: notFound(
    'The tree does not exist or belongs to another owner.',
    'run zkraft trees ls to list the trees',
  ),
  tree_version_not_found: notFound(
    'The version with this number, root or tag does not exist yet or is no longer retained (see trees.version_retention).',
    'use a retained version, or the latest one',
  ),
  tree_version_conflict: row(
    409,
    'ABORTED',
    false,
    2,
    'The tree does not have the expected_version or the expected_root.',
    'read the tree again before changing it. In an import, the tree differs from the file: --start appends a file of new leaves, and --sync makes the tree equal to the file',
  ),
  tree_root_mismatch: row(
    422,
    'FAILED_PRECONDITION',
    false,
    2,
    'The change would not give the tree the resulting_root, so nothing was changed.',
    "check the data, its order and the tree's shape",
  ),
  tree_diverged: row(
    409,
    'FAILED_PRECONDITION',
    false,
    3,
    'The tree cannot follow its contract: the roots differ, an event does not fit the tree, the mapping fails, another client changed the tree, or a reorganization is older than the retained versions. The message says where.',
  ),
  tree_syncing: wrongState(
    'The version is an intermediate state of zkraft trees import --sync, so it has no paths and accepts no other change.',
    'wait for the sync, repeat it if it was interrupted, or roll the tree back to its sync_base',
  ),
  tree_name_taken: row(
    409,
    'ALREADY_EXISTS',
    false,
    2,
    'The owner already has a tree with this name.',
    'choose another name',
  ),
  tree_full: wrongState(
    'The leaves do not fit. A tree holds at most 2^24 leaves, and a fixed tree also holds at most 2^depth. A sparse tree holds at most 2^22 entries.',
    'use a deeper tree, or divide the data among several trees',
  ),
  key_collision: wrongState(
    'Two keys are equal in their low depth - 1 bits, so the sparse tree cannot hold both, or a tree of the default depth was given a longer key. Nothing was changed.',
    'use a deeper tree',
  ),
  chain_too_long: badInput(
    'The transition chain would cover too many versions or leaves, or have too many links.',
    'prove a shorter range, make smaller changes or publish a larger circuit',
  ),
  tree_busy: row(
    429,
    'ABORTED',
    true,
    4,
    'Another change holds the lock of the tree, possibly on a gateway that has stopped responding.',
    'retry later',
  ),
  tree_in_use: wrongState(
    'The tree has unfinished tasks.',
    'wait for the tasks or cancel them before deleting the tree',
  ),
  tree_has_tags: wrongState(
    'The tree has tags, whose versions could no longer be proved. Nothing was deleted.',
    'if you want that, set delete_tagged (--yes)',
  ),
  duplicate_leaf: wrongState(
    'The change, the import or the sync would give a member another position in the tree. Nothing was changed.',
    'leave out the repeated leaf or, to store it twice, set allow_duplicates (--allow-duplicates)',
  ),
  change_restores_members: wrongState(
    'The change would bring back a leaf or a key that has left the tree. Nothing was changed.',
    'if you want that, set restore_members (--yes)',
  ),
  change_reuses_positions: wrongState(
    'The append would fill an index that held another member. Nothing was changed.',
    'if you want that, set reuse_positions (--yes)',
  ),
  rollback_restores_members: wrongState(
    'The rollback would bring back a removed or replaced member, or change the entries of a sparse tree. Nothing was changed.',
    'if you want that, set restore_members (--yes)',
  ),
  leaf_not_found: notFound(
    'The selected version of the tree does not contain the leaf.',
    'check the leaf, the tree and the version',
  ),
  storage_quota_exceeded: row(
    429,
    'RESOURCE_EXHAUSTED',
    false,
    2,
    "The request would exceed the owner's storage quota (server.storage_bytes_max), or its limit on trees, uploads, webhooks or pending deliveries.",
    'delete data, or wait for it to expire',
  ),
  route_not_found: notFound('The route does not exist. A gateway lists its routes at /openapi.json.'),
  method_not_allowed: row(
    405,
    'INVALID_ARGUMENT',
    false,
    2,
    'The route does not support this HTTP method. The Allow header lists the supported methods.',
  ),
  unsupported_media_type: row(
    415,
    'INVALID_ARGUMENT',
    false,
    2,
    'The request body must be uncompressed application/json in UTF-8. An append to a tree may also be text/plain.',
  ),
  body_too_large: row(
    413,
    'INVALID_ARGUMENT',
    false,
    2,
    'The HTTP request body or gRPC message exceeds its size limit (server.body_limit_bytes for most gateway routes), an append to a tree has too many lines, or a request needs more memory than a gateway gives one client. The SDK also reports this code if a proxy refuses a request as too large.',
    'send the data in smaller requests',
  ),
  header_too_large: row(
    431,
    'INVALID_ARGUMENT',
    false,
    2,
    'The request headers exceed the limit of 16 KiB.',
    'send fewer or shorter headers',
  ),
  request_timeout: row(
    408,
    'DEADLINE_EXCEEDED',
    true,
    4,
    'A timeout expired while receiving a request, waiting for a response or waiting for an operation to finish.',
    'check the connection and the service, then retry',
  ),
  rate_limited: row(
    429,
    'RESOURCE_EXHAUSTED',
    true,
    4,
    'The client has exceeded its request rate or its share of a resource of the gateway, which the message names.',
    'retry after the delay in the Retry-After header',
  ),
  backlog_full: row(
    429,
    'RESOURCE_EXHAUSTED',
    true,
    4,
    "The submission would exceed the owner's limit on pending proofs (server.pending_tasks_max, or zkraft admin owners set).",
    'retry later',
  ),
  proof_quota_exceeded: row(
    429,
    'RESOURCE_EXHAUSTED',
    false,
    4,
    "The submission would exceed the owner's limit on proofs per day (server.daily_proofs_max, or zkraft admin owners set).",
    'retry after midnight UTC',
  ),
  unauthenticated: row(
    401,
    'UNAUTHENTICATED',
    false,
    2,
    'The API key or token is missing or invalid.',
    'send it as Authorization: Bearer KEY',
  ),
  host_not_allowed: row(
    421,
    'PERMISSION_DENIED',
    false,
    2,
    'Without an API key, a server on loopback accepts only loopback names in the Host header.',
    'use localhost or, on a gateway, send an API key',
  ),
  forbidden: row(
    403,
    'PERMISSION_DENIED',
    false,
    2,
    'The caller does not have permission for this operation.',
    'use an API key or a certificate that has the permission',
  ),

  // Service availability.
  database_unavailable: unavailable(
    'PostgreSQL is unreachable, read-only or too slow, or concurrent changes prevented the operation.',
    'retry later',
  ),
  encryption_key_missing: unavailable(
    'The process has no master key for private data.',
    'the operator must set encryption.key (ZKRAFT_ENCRYPTION_KEY_FILE) on every gateway and coordinator',
  ),
  encryption_key_wrong: unavailable(
    'The database or backup requires a master key that is not in encryption.key.',
    'the operator must add that key; zkraft admin encryption status lists the key IDs',
  ),
  data_corrupt: row(
    500,
    'DATA_LOSS',
    false,
    1,
    'An encrypted record in the database is damaged or was modified.',
    'restore the database from a backup',
  ),
  overloaded: row(
    503,
    'RESOURCE_EXHAUSTED',
    true,
    4,
    'The service or prover has reached a capacity limit, such as a full queue.',
    'retry later',
  ),
  shutting_down: unavailable(
    'The service is shutting down, or the prover or verifier has been closed.',
    'retry with a running instance',
  ),
  coordinator_unavailable: unavailable(
    'The coordinator is unreachable, the connection was lost, or a worker used all its registration attempts (worker.register_retries).',
    'check the address and that the coordinators are running',
  ),
  gateway_unavailable: unavailable(
    'The gateway cannot be reached, or the connection was lost.',
    'check the gateway URL and that the gateway is running',
  ),
  rpc_unavailable: unavailable(
    'The JSON-RPC node of the chain that a tree follows is unreachable, is behind, or rejects requests.',
    'check the RPC URL and the limits of its provider',
  ),
  not_leader: row(
    503,
    'FAILED_PRECONDITION',
    true,
    4,
    'This coordinator is not the leader. The error detail identifies the leader, if known.',
    'send the request to the leader',
  ),
  clock_skew: unavailable(
    "The clock of a zkraft process differs from the database's clock by more than 5 minutes.",
    'correct the wrong clock, then retry',
  ),
  no_leader: unavailable(
    'No leader of the coordinator cluster is currently known.',
    'retry later, and check that a majority of the coordinators is running',
  ),

  outcome_unknown: row(
    503,
    'ABORTED',
    false,
    4,
    'Leadership changed or the node stopped during the operation. The operation may still commit, so check its outcome before retrying.',
  ),

  // Cluster membership.
  peer_not_found: notFound(
    'No member of the Raft cluster has this name.',
    'run zkraft admin raft list-peers to list the members',
  ),
  membership_busy: row(
    409,
    'ABORTED',
    true,
    4,
    'Another membership change is in progress, or the leader has not yet committed an entry in its term.',
    'retry later',
  ),
  membership_refused: row(
    409,
    'FAILED_PRECONDITION',
    false,
    1,
    'The membership change or leadership transfer is unsafe or not possible. The message gives the reason.',
  ),
  peer_refused: row(
    403,
    'PERMISSION_DENIED',
    false,
    1,
    'A Raft connection was rejected because one side is not a cluster member or has an unexpected cluster ID, node identity, certificate or protocol version. The message gives the reason.',
  ),
  peer_unreachable: unavailable(
    'The connection to the Raft address of a node failed, was closed by that node or timed out.',
    'check the address and that the node is running',
  ),
  transfer_failed: row(
    503,
    'ABORTED',
    true,
    4,
    'The target of a leadership transfer did not become the leader in time.',
  ),

  // Workers and leases.
  unknown_worker: row(
    409,
    'FAILED_PRECONDITION',
    true,
    4,
    'The worker session is not registered. The worker must register again.',
  ),
  worker_not_found: notFound(
    'No worker with this ID is registered.',
    'run zkraft admin workers ls to list the workers',
  ),
  worker_id_taken: row(
    409,
    'ALREADY_EXISTS',
    true,
    4,
    'Another worker is registered with this ID.',
    'give each worker a unique ID',
  ),
  invalid_worker_id: badInput('The worker ID must be 1 to 128 characters from [A-Za-z0-9._-].'),
  worker_quarantined: row(
    403,
    'PERMISSION_DENIED',
    false,
    1,
    'The worker is quarantined and receives no tasks.',
    'run zkraft admin workers release WORKER to return it to service',
  ),
  worker_released: row(
    409,
    'ABORTED',
    false,
    1,
    'An administrator released the worker while a command waited for it to drain, so it can receive tasks again.',
    'drain the worker again before you stop it',
  ),
  worker_revoked: row(
    403,
    'PERMISSION_DENIED',
    false,
    2,
    "The worker's certificate was revoked.",
    'join again with a new token from zkraft admin workers invite',
  ),
  join_token_rejected: row(
    401,
    'UNAUTHENTICATED',
    false,
    2,
    'The join token has expired, is used up, was cancelled or is unknown.',
    'create another with zkraft admin workers invite',
  ),
  join_ca_mismatch: row(
    401,
    'UNAUTHENTICATED',
    false,
    2,
    'The server does not use the CA that the join token names, so the worker did not send the secret.',
    'check that the token is for this cluster',
  ),
  join_deferred: row(
    503,
    'UNAVAILABLE',
    true,
    4,
    'The invitation has no free place, or is quarantined. The worker waits, and joins as soon as it can.',
  ),
  joining_disabled: wrongState(
    'Workers cannot join with a token, because the coordinators have no worker CA (coordinator.worker_ca_cert_file).',
  ),
  pool_not_found: notFound(
    'The pool does not exist, or none of its workers may serve this owner.',
    'ask the operator which pools you can use, or name none',
  ),
  pool_in_use: wrongState(
    'A pool cannot be removed while it has an invitation, a worker or an unfinished task.',
    'cancel its invitations, revoke its workers, and let its tasks finish',
  ),
  invitation_not_found: notFound(
    'No invitation has this ID.',
    'run zkraft admin workers invitations to list the invitations',
  ),
  stale_lease: row(
    409,
    'ABORTED',
    false,
    1,
    "The worker no longer holds the lease on the task, so the coordinator ignored the worker's report. The worker must discard the task.",
  ),
  delivery_failed: row(
    503,
    'UNAVAILABLE',
    true,
    1,
    'The task could not be delivered to the worker, or the worker did not acknowledge the task in time.',
  ),
  lease_expired: row(
    503,
    'DEADLINE_EXCEEDED',
    true,
    1,
    'The worker lost its lease on the task, for example because it did not renew the lease or start the task in time, or was removed from the cluster.',
  ),
  preparation_timeout: row(
    504,
    'DEADLINE_EXCEEDED',
    true,
    1,
    'The worker did not download and load the circuit in time.',
  ),
  task_skipped: row(
    503,
    'ABORTED',
    true,
    1,
    'The worker returned the task because another task of the same assignment timed out, or because its backend failed a test or did not pass one in time.',
  ),
  attempts_exhausted: row(
    500,
    'ABORTED',
    false,
    1,
    'The task failed on every allowed attempt.',
    'correct the cause of the last error, then resubmit the task',
  ),
  deadline_exceeded: row(
    504,
    'DEADLINE_EXCEEDED',
    false,
    1,
    'The task was unfinished at its deadline.',
    'if you still need the proof, resubmit the task with a new deadline or none',
  ),
  task_cancelled: row(409, 'CANCELLED', false, 1, 'The task was cancelled.'),

  // Proving.
  invalid_input: badInput(
    'A circuit input or a field of a task assignment is missing, unknown, malformed or out of range, or has the wrong number of values.',
    "correct the named value; a circuit's input must match the signals of its main component",
  ),
  wrong_path: badInput(
    'The root computed from the leaves, or from a leaf and its Merkle path, differs from the given root, so membership cannot be proved.',
    'take the leaf, the path and the root from the same version of the tree',
  ),
  unsatisfied_constraint: badInput(
    'The inputs do not satisfy the circuit.',
    'check the input against the failed constraint',
  ),
  public_signals_mismatch: badInput(
    'A public signal differs from its value in expected_public_signals.',
    'correct the input or the expected value',
  ),
  public_inputs_changed: row(
    422,
    'FAILED_PRECONDITION',
    false,
    2,
    'The witness calculator produced a witness for other public inputs than the submitted ones.',
    'use the unmodified wasm file from circom',
  ),
  witness_timeout: row(
    422,
    'FAILED_PRECONDITION',
    false,
    2,
    'The witness calculator exceeded its time limit.',
    'check the input, or compute the witness locally and prove that',
  ),
  witness_memory_exceeded: row(
    422,
    'FAILED_PRECONDITION',
    false,
    2,
    'The witness calculator exceeded its memory limit.',
    'check the input, or compute the witness locally and prove that',
  ),
  proof_invalid: row(
    422,
    'INVALID_ARGUMENT',
    false,
    3,
    'The proof does not verify for these public signals and key.',
    'check that the proof, the public signals and the key belong together',
  ),
  transition_invalid: row(
    422,
    'INVALID_ARGUMENT',
    false,
    3,
    "A link of a tree transition is malformed, does not continue the verifier's state, or has an invalid proof.",
    'apply each link once, in order',
  ),
  proof_malformed: badInput(
    'The proof is not a well-formed BN254 Groth16 proof: its encoding or one of its points is invalid.',
    'use the proof as the prover wrote it, and check that it is not swapped with the public signals',
  ),
  public_signals_malformed: badInput(
    'The public signals are not a list of the expected number of BN254 scalar field elements.',
    'use the public signals as the prover wrote them',
  ),
  prover_timeout: row(
    504,
    'DEADLINE_EXCEEDED',
    true,
    1,
    'Proving or another prover operation, such as key generation, exceeded its time limit.',
  ),
  prover_aborted: row(499, 'CANCELLED', false, 130, 'Proving or another prover operation was cancelled.'),
  prover_crashed: row(
    500,
    'INTERNAL',
    true,
    1,
    'A prover thread or the child process that drives the GPU crashed, could not start or returned no result.',
  ),
  external_prover_failed: row(
    500,
    'INTERNAL',
    true,
    1,
    'The program of zkp.command crashed, could not start or gave no valid proof. Rarely, the cause is instead a witness calculator that does not fit the key.',
  ),
  witness_or_prover_failed: failure(
    'An external prover gave no valid proof for a witness that may be unchecked. Either the witness violates a constraint, or the prover does not work for this circuit.',
    "run snarkjs wtns check; if the witness is correct, the worker's operator must repair the program of zkp.command and requeue the task",
  ),
  out_of_memory: row(
    503,
    'RESOURCE_EXHAUSTED',
    true,
    4,
    'The process could not allocate memory or address space. The message gives the remedy.',
  ),
  self_check_failed: row(
    500,
    'INTERNAL',
    true,
    1,
    'A newly generated proof failed verification and was discarded, because of the key or of an input that the witness calculator does not check, or the GPU failed a known-answer test.',
  ),
  backend_unavailable: row(
    409,
    'FAILED_PRECONDITION',
    false,
    4,
    'The selected prover backend or kernel cannot run on this machine, or failed a correctness check.',
    'select another backend or kernel (in a service, zkp.backend or zkp.kernel)',
  ),

  // Keys, circuits and files.
  circuit_too_large: row(
    413,
    'RESOURCE_EXHAUSTED',
    false,
    1,
    'Proving the circuit needs more memory than the prover can use.',
    'add memory or, above the 4 GiB that WebAssembly can address, prove with the command backend (zkp.backend and zkp.command)',
  ),
  zkey_invalid: badInput('The file is not a valid BN254 Groth16 proving key.', 'check the path, or get the key again'),
  zkey_chunks_mismatch: badInput(
    'The chunks NAME.zkeyb to NAME.zkeyk are not all from the same proving key.',
    'download all chunks again',
  ),
  zkey_curve_unsupported: badInput('The proving key is for BLS12-381. zkraft supports only BN254.'),
  r1cs_invalid: badInput(
    'The file is not a valid BN254 R1CS file, or its circuit is too large for key generation without a powers-of-tau file.',
    'use the file that circom --r1cs --prime bn128 writes',
  ),
  ptau_invalid: badInput(
    'The powers-of-tau file is malformed, damaged or has no contribution.',
    'download a public file again',
  ),
  ptau_unsuitable: badInput(
    'The powers-of-tau file uses another curve, is too small for this circuit or has not been prepared for phase 2. The message names a suitable file.',
  ),
  wtns_invalid: badInput(
    'The witness does not satisfy the constraints of the proving key, or is not a usable .wtns file.',
    'to find a violated constraint, run snarkjs wtns check with the r1cs file of that key',
  ),
  circuit_wasm_invalid: badInput(
    'The file is not a valid circom 2 witness calculator, or it belongs to a different circuit than the proving key.',
    'use the wasm file and the key of one compilation',
  ),
  circuit_wasm_outdated: badInput(
    'The witness calculator was compiled by circom 1.',
    'compile the circuit with circom 2, or prove from a witness file; a network takes one for a circuit that was added without a calculator',
  ),
  vkey_invalid: badInput(
    'The verification key is not a valid BN254 Groth16 key.',
    'export it again from the proving key',
  ),
  key_refused: row(
    400,
    'FAILED_PRECONDITION',
    false,
    2,
    'The proving or verification key is well-formed but unsafe to use: it allows forged proofs, has an invalid point, or its components are inconsistent.',
    'use an intact key from a verified ceremony',
  ),
  compile_failed: badInput(
    'The circom compiler could not compile the circuit. The message contains the compiler output.',
    'correct the source or the include paths',
  ),
  artifact_not_found: row(
    404,
    'NOT_FOUND',
    false,
    4,
    'A required circuit file, or the list of leaves of a tree, was not found in storage.',
  ),
  artifact_corrupt: row(
    500,
    'DATA_LOSS',
    true,
    1,
    'A stored or downloaded circuit file is missing, incomplete or malformed, or a file failed an integrity check.',
    "to repair a network's copy, repeat the command that added the file (zkraft circuits add --stage, zkraft circuits set-key --stage or zkraft setup --publish) with the original files",
  ),
  upload_not_found: notFound(
    'The upload does not exist, has expired or belongs to another owner.',
    'start the upload again',
  ),
  upload_incomplete: wrongState('Some parts of the upload have not been sent.', 'send the missing parts'),
  upload_digest_mismatch: badInput(
    'The uploaded content does not match the declared SHA-256 digest, so the upload was discarded.',
    'compute the digest again, and repeat the upload',
  ),
  storage_unavailable: unavailable(
    'The S3 bucket or local directory for circuit files is unreachable or misconfigured.',
  ),
  download_failed: unavailable(
    'A worker could not download a circuit file from the leader or from S3, or a library could not download a file from its URL. The message gives the reason.',
  ),
  artifact_too_large: row(
    413,
    'RESOURCE_EXHAUSTED',
    false,
    2,
    'A circuit file or a Raft snapshot exceeds its size limit, or a compressed file expands beyond its limit.',
  ),
  file_not_found: row(
    400,
    'NOT_FOUND',
    false,
    2,
    'A required file or directory does not exist or cannot be accessed.',
    'check the path and its permissions',
  ),
  file_corrupt: badInput(
    'A compressed file, a chunk of a proving key or an exported block of a tree is truncated or damaged.',
    'download it again',
  ),
  file_invalid: badInput(
    'An input or output path has the wrong file type, size or contents, or cannot be written.',
    'check the path and the contents of the file',
  ),

  // Startup and operations.
  usage: badInput(
    'A command-line argument or an option of a library call is missing or invalid.',
    'correct the named argument or option',
  ),
  config_invalid: row(
    500,
    'FAILED_PRECONDITION',
    false,
    2,
    'A setting is unknown, invalid or in conflict with another setting, or the setting names a file or directory that cannot be used.',
    'correct the named option or setting (docs/reference/settings.md)',
  ),
  bind_unauthenticated: row(
    500,
    'FAILED_PRECONDITION',
    false,
    2,
    'A service is configured to listen on a non-loopback address without authentication.',
    'enable authentication or use a loopback address',
  ),
  plaintext_refused: row(
    400,
    'FAILED_PRECONDITION',
    false,
    2,
    'A secret would cross the network without TLS, to or from an address beyond loopback. Nothing was sent.',
    'use TLS or, on a network that you trust, allow plaintext',
  ),
  port_in_use: row(
    500,
    'FAILED_PRECONDITION',
    false,
    4,
    'A port that zkraft needs to listen on is already in use.',
    'stop the process that uses the port, or choose another port',
  ),
  already_set_up: wrongState(
    'The circuit already has keys. Existing keys are never overwritten.',
    'use those keys, or choose another data directory or database',
  ),
  already_running: row(
    500,
    'FAILED_PRECONDITION',
    false,
    4,
    'Another process is using the data directory, Raft directory or database, or is already running the same operation.',
    'stop that process or wait for it to finish',
  ),
  postgres_missing: row(
    500,
    'FAILED_PRECONDITION',
    false,
    4,
    'No usable PostgreSQL binaries of the required version were found, the command does not support the embedded database, or zkraft cannot start a database on this platform.',
    'install PostgreSQL or use an existing server',
  ),
  postgres_failed: failure(
    'The embedded database or local PostgreSQL server that zkraft manages could not be set up or started, or exited unexpectedly.',
  ),
  cluster_failed: failure(
    'A process of a local cluster or a test network failed to start or could not be stopped, or the coordinators did not form a cluster.',
    'see the logs in the cluster directory',
  ),
  network_not_found: row(
    500,
    'FAILED_PRECONDITION',
    false,
    4,
    'The command found no running network.',
    'start one with zkraft dev or zkraft cluster up, or name one with --url, --dir or zkraft login',
  ),
  schema_outdated: row(
    503,
    'FAILED_PRECONDITION',
    true,
    4,
    'The database schema is missing or incompatible with this release.',
    'run zkraft admin migrate up, or upgrade zkraft if the schema is newer',
  ),
  migration_failed: failure(
    'A migration failed and was rolled back, or the migration files are invalid or do not match the migrations already applied.',
  ),
  foreign_cluster: row(
    500,
    'FAILED_PRECONDITION',
    false,
    1,
    'The database and the Raft log belong to different clusters, so the database was not modified.',
    'check the database settings and the Raft directory',
  ),
  upgrade_needed: row(
    500,
    'FAILED_PRECONDITION',
    false,
    1,
    'The Raft log or snapshot contains a state version, command or task kind that this release does not support.',
    'upgrade zkraft',
  ),
  upgrade_pending: row(
    503,
    'FAILED_PRECONDITION',
    true,
    1,
    'Some coordinators run a release that does not support this operation.',
    'upgrade all coordinators, then retry',
  ),
  log_corrupt: row(
    500,
    'DATA_LOSS',
    false,
    1,
    'The Raft log or a snapshot on this node is corrupt or has an unsupported format, or the log lacks entries that were already applied to PostgreSQL.',
  ),
  log_write_failed: failure(
    'A write to the Raft log or to a snapshot failed or stalled. The node stops without retrying the write.',
  ),
  disk_full: row(
    507,
    'RESOURCE_EXHAUSTED',
    true,
    4,
    'The disk is full or nearly full, so the write was rejected.',
    'free some space and retry',
  ),
  backup_failed: row(500, 'INTERNAL', true, 1, 'The backup failed and its partial output was removed.'),
  backup_invalid: row(
    500,
    'DATA_LOSS',
    false,
    1,
    'The backup is incomplete or has an unsupported format, or one of its files is missing or modified. Nothing was restored.',
  ),
  restore_failed: failure(
    'The restore failed. The message gives the cause, and says whether the database was already restored.',
  ),
  target_not_empty: row(
    409,
    'ALREADY_EXISTS',
    false,
    2,
    'The restore target already contains data and was not overwritten.',
    'use an empty target, or replace existing zkraft data with --replace-database or --replace-raft-dir',
  ),
  file_exists: row(
    409,
    'ALREADY_EXISTS',
    false,
    2,
    'The output would replace a file that is not an earlier output of the same kind, or its directory is not empty. Nothing was overwritten.',
    'choose another output path',
  ),
  job_outdated: row(
    409,
    'FAILED_PRECONDITION',
    false,
    2,
    "The proofs in a job's directory are for a circuit version or a tree that has since changed. They were kept.",
    'add --restart to prove every row with the current versions',
  ),
  bench_failed: failure(
    'A benchmark could not be completed, for example because a process crashed, tasks failed or the compared implementations produced different results.',
  ),
  cancelled: row(499, 'CANCELLED', false, 130, 'The operation was cancelled by its caller or interrupted by a signal.'),
  internal: row(
    500,
    'INTERNAL',
    true,
    1,
    'An unexpected error occurred.',
    'if a server returned the error, search the log of that server for the request ID',
  ),
} as const satisfies Record<string, ErrorRow>;

export type ErrorCode = keyof typeof ERROR_TABLE;

export const isErrorCode = (code: string): code is ErrorCode => Object.hasOwn(ERROR_TABLE, code);

/** Returns the description and the remedy of a code, as sentences. */
export function explainCode(code: ErrorCode): string {
  const { text, remedy } = ERROR_TABLE[code];
  return remedy === undefined ? text : `${text} ${remedy.charAt(0).toUpperCase()}${remedy.slice(1)}.`;
}
