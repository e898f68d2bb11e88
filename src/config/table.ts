/**
 * The table of all settings, with their types, defaults and descriptions. docs/reference/settings.md is generated from
 * this table.
 *
 * A setting's key is its path in the YAML file. The setting's flag and primary environment variable are derived from
 * the key: `coordinator.raft.node_id` becomes `--coordinator-raft-node-id` and `COORDINATOR_RAFT_NODE_ID`.
 */
import type { JsonSchema } from './schema.ts';

declare const accepted: unique symbol;

/** Patterns for a number and a pre-release identifier in a semantic version. Numbers cannot have leading zeros. */
const VERSION_NUMBER = '(0|[1-9]\\d{0,8})';
const VERSION_LABEL = '(?!0\\d+(\\.|$))[0-9A-Za-z-]{1,32}';

/** A JSON Schema tagged with the TypeScript type that it accepts. */
export type Schema<T> = JsonSchema & { readonly [accepted]?: T };

export interface Setting<T = unknown> {
  readonly schema: Schema<T>;
  readonly default: T;
  readonly text: string;
  /**
   * Alternative environment variables, highest precedence first. The variable derived from the key overrides them all.
   */
  readonly env?: readonly string[];
  /**
   * Whether the value is a secret. Secrets are never printed or logged. To read a secret from a file, append `_FILE` to
   * the name of the setting's environment variable and set that variable to the file's path.
   */
  readonly secret?: boolean;
  /** Parser for a list item that is given as a string. By default the string is used unchanged. */
  readonly item?: (text: string) => unknown;
}

const setting = <T>(
  schema: Schema<T>,
  value: NoInfer<T>,
  text: string,
  extra: Pick<Setting, 'env' | 'secret' | 'item'> = {},
): Setting<T> => ({ schema, default: value, text, ...extra });

const text = (maxLength = 256): Schema<string> => ({ type: 'string', maxLength });
const textMatching = (pattern: string): Schema<string> => ({ type: 'string', pattern });
const count = (minimum: number, maximum: number): Schema<number> => ({ type: 'integer', minimum, maximum });
const flag: Schema<boolean> = { type: 'boolean' };
/** A duration such as 50ms, 1s or 5m. */
const duration = textMatching('^\\d{1,9}(ms|s|m|h)$');
const list = (maxItems = 64): Schema<readonly string[]> => ({ type: 'array', items: text(512), maxItems });
const oneOf = <const T extends string>(...values: T[]): Schema<T> => ({ type: 'string', enum: values });

const port = count(0, 65_535);
const peers: Schema<readonly { readonly id: string; readonly address: string }[]> = {
  type: 'array',
  items: {
    type: 'object',
    properties: { id: text(64), address: text() },
    required: ['id', 'address'],
    additionalProperties: false,
  },
  maxItems: 9,
};

/** Parses `id=host:port`. Other text is returned unchanged, so that schema validation rejects it. */
function parsePeer(text: string): unknown {
  const [, id, address] = /^([^=]*)=(.*)$/.exec(text) ?? [];
  return id === undefined ? text : { id, address };
}

export const SETTINGS = {
  'data.dir': setting(
    text(),
    './.zkraft',
    "Directory for circuit keys, results of key checks, a worker's identity, and the database of zkraft dev.",
    {
      env: ['ZKRAFT_DATA_DIR'],
    },
  ),

  'coordinator.id': setting(
    text(64),
    'coordinator-1',
    'Name of this coordinator in logs and health reports, and its default Raft node ID.',
  ),
  'coordinator.private_network': setting(
    flag,
    false,
    'Trust every host that can reach this coordinator. Allows plaintext Raft and workers without a token beyond loopback, and makes the gRPC, HTTP and Raft ports listen on 0.0.0.0 by default. Any such host can then read private inputs and administer Raft.',
  ),
  'coordinator.grpc_host': setting(
    text(),
    '127.0.0.1',
    'Listen address of the gRPC service for workers. A non-loopback address requires coordinator.worker_token or coordinator.private_network.',
  ),
  'coordinator.grpc_port': setting(port, 9090, 'Port of the gRPC service for workers; 0 selects a free port.', {
    env: ['GRPC_PORT'],
  }),
  'coordinator.advertise_address': setting(
    text(),
    '',
    'gRPC address (host:port) to which workers are redirected when this coordinator is the leader. If empty, the listen address is used or, for a wildcard address, the host of this node in coordinator.raft.peers.',
  ),
  'coordinator.http_host': setting(
    text(),
    '127.0.0.1',
    'Listen address for coordinator health and metrics. A non-loopback address requires coordinator.worker_token or coordinator.private_network.',
  ),
  'coordinator.http_port': setting(port, 8090, 'Port for coordinator health and metrics; 0 selects a free port.', {
    env: ['HTTP_PORT'],
  }),
  'coordinator.poll_interval': setting(
    duration,
    '2s',
    'Interval at which the leader polls the database for pending tasks and cancellations, in case a notification was lost.',
  ),
  'coordinator.heartbeat_interval': setting(
    duration,
    '5s',
    'Interval at which workers must send heartbeats. The coordinator sends this value to each worker at registration.',
  ),
  'coordinator.heartbeat_timeout': setting(
    duration,
    '30s',
    'Time without a heartbeat after which a worker is declared dead. A lease on a task also expires if the worker does not renew it for this long.',
  ),
  'coordinator.reassign_timeout': setting(
    duration,
    '10s',
    "Time without a heartbeat after which a worker's tasks are reassigned, provided that another worker has a free slot. At least twice coordinator.heartbeat_interval applies.",
  ),
  'coordinator.stale_task_timeout': setting(
    duration,
    '5m',
    'Maximum time a worker may hold an assigned task without starting it. After this time, the coordinator revokes the assignment. The limit covers downloading and loading the circuit, and is extended for large circuits.',
  ),
  'coordinator.cleanup_interval': setting(
    duration,
    '1m',
    'Interval at which the leader reconciles the task statuses in the database with the Raft state. This interval does not affect how soon leases expire.',
  ),
  'coordinator.task_timeout': setting(
    duration,
    '5m',
    'Maximum duration of one proving attempt, measured from when the worker starts the task. The limit is extended for slow circuits, and does not apply to a circuit with its own timeout.',
  ),
  'coordinator.max_attempts': setting(
    count(1, 100),
    5,
    'Maximum number of proving attempts before a task fails permanently.',
  ),
  'coordinator.verify_threads': setting(
    count(1, 64),
    1,
    'Number of threads that verify the proofs submitted by workers.',
  ),
  'coordinator.verify_wait': setting(
    duration,
    '25ms',
    'Maximum time for which the coordinator delays a proof in order to verify it in a batch with others (capped at 1s). If the interval between proofs exceeds this time, each proof is verified without delay.',
  ),
  'coordinator.worker_token': setting(
    text(512),
    '',
    'Shared secret that workers must present. If empty, no token is checked, and the coordinator must listen on loopback unless coordinator.private_network is set.',
    {
      secret: true,
    },
  ),
  'coordinator.tls_cert_file': setting(
    text(1024),
    '',
    'PEM certificate chain for the gRPC port. If set, the port accepts only TLS.',
  ),
  'coordinator.tls_key_file': setting(text(1024), '', 'PEM private key for coordinator.tls_cert_file.'),
  'coordinator.tls_client_ca_file': setting(
    text(1024),
    '',
    'PEM CA certificate for verifying clients of the gRPC port. If set, workers must present a certificate signed by this CA.',
  ),
  'coordinator.worker_ca_cert_file': setting(
    text(1024),
    '',
    'PEM certificate of the CA that issues certificates to workers that join with a token (see zkraft admin workers invite). It must be a separate CA, and the same on all coordinators. If empty, workers cannot join with a token.',
  ),
  'coordinator.worker_ca_key_file': setting(text(1024), '', 'PEM private key for coordinator.worker_ca_cert_file.'),
  'coordinator.worker_certificate_lifetime': setting(
    duration,
    '2160h',
    'Validity period of the certificates of workers that join with a token (at least 1m). A worker renews its certificate after a third of this time.',
  ),
  'coordinator.admin_token': setting(
    text(512),
    '',
    'Token that clients such as zkraft admin workers must present to administer workers. If empty, only loopback clients may administer workers.',
    { secret: true },
  ),
  'coordinator.min_worker_version': setting(
    // Require a strict semantic version. If `semver` could not parse the minimum, the version check would accept every
    // worker.
    textMatching(`^(${VERSION_NUMBER}(\\.${VERSION_NUMBER}){2}(-${VERSION_LABEL}(\\.${VERSION_LABEL}){0,5})?)?$`),
    '',
    'Minimum zkraft version that a worker needs to receive tasks. If empty, there is no minimum.',
  ),
  'coordinator.grpc_reflection': setting(flag, false, 'Enable gRPC reflection for tools such as grpcurl.'),

  'coordinator.raft.node_id': setting(
    text(64),
    '',
    'Name of this node in the Raft cluster. If empty, coordinator.id is used.',
    {
      env: ['RAFT_NODE_ID'],
    },
  ),
  'coordinator.raft.raft_host': setting(
    text(),
    '127.0.0.1',
    'Listen address for Raft. A non-loopback address requires coordinator.raft.tls_enabled or coordinator.private_network. With TLS, the default is 0.0.0.0 if coordinator.raft.peers gives this node a non-loopback address.',
  ),
  'coordinator.raft.raft_port': setting(
    port,
    7000,
    'Port for Raft peers and zkraft admin raft commands; 0 disables the port, which is allowed only for a single coordinator.',
    { env: ['COORDINATOR_RAFT_PORT', 'RAFT_PORT'] },
  ),
  'coordinator.raft.raft_dir': setting(text(1024), '/var/lib/zkp/raft', 'Directory for the Raft log and snapshots.', {
    env: ['COORDINATOR_RAFT_DIR', 'RAFT_DIR'],
  }),
  'coordinator.raft.bootstrap': setting(
    flag,
    true,
    'Allow a node without a Raft log to create a new cluster. If coordinator.raft.peers is set, only the first listed node creates the cluster, and only if no reachable peer already belongs to one.',
    {
      env: ['RAFT_BOOTSTRAP'],
    },
  ),
  'coordinator.raft.peers': setting(
    peers,
    [],
    'Node IDs and Raft addresses of all coordinators, including this one, such as c1=10.0.0.1:7000,c2=10.0.0.2:7000. The leader automatically adds a listed node that is running but has not yet joined a cluster. Leave empty for a single coordinator.',
    { item: parsePeer },
  ),
  'coordinator.raft.heartbeat_timeout': setting(
    duration,
    '1s',
    'Time without contact from the leader after which a follower starts an election (plus random jitter). The leader sends heartbeats at intervals of one tenth of this time.',
  ),
  'coordinator.raft.election_timeout': setting(
    duration,
    '1s',
    'Time a candidate waits for votes before it starts another election (plus random jitter).',
  ),
  'coordinator.raft.commit_timeout': setting(
    duration,
    '50ms',
    'Maximum delay before the leader sends a new commit index to followers when there are no new log entries to replicate.',
  ),
  'coordinator.raft.max_append_entries': setting(
    count(1, 10_000),
    64,
    'Maximum number of log entries in one message to a follower.',
  ),
  'coordinator.raft.tls_enabled': setting(
    flag,
    false,
    'Enable mutual TLS on the Raft port, using coordinator.raft.cert_file, key_file and ca_file. Required beyond loopback, unless coordinator.private_network is set.',
  ),
  'coordinator.raft.cert_file': setting(
    text(1024),
    '',
    'PEM certificate presented on Raft connections, including by zkraft admin raft commands. On a coordinator, the name in the certificate must match the node ID.',
  ),
  'coordinator.raft.key_file': setting(text(1024), '', 'PEM private key for coordinator.raft.cert_file.'),
  'coordinator.raft.ca_file': setting(text(1024), '', 'PEM CA certificate for verifying Raft peers.'),
  'coordinator.raft.snapshot_interval': setting(
    duration,
    '120s',
    'Interval between Raft snapshots. A snapshot is skipped if no log entries have been applied since the last snapshot.',
  ),
  'coordinator.raft.snapshot_threshold': setting(
    count(16, 10_000_000),
    8192,
    'A node takes a snapshot once it has applied this many entries since its last snapshot, regardless of coordinator.raft.snapshot_interval.',
  ),

  'database.url': setting(
    text(2048),
    '',
    'PostgreSQL connection string. Overrides database.host, port, database, user, password and ssl_mode.',
    { secret: true },
  ),
  'database.host': setting(text(1024), 'localhost', 'PostgreSQL host name or Unix socket directory.'),
  'database.port': setting(count(1, 65_535), 5432, 'PostgreSQL port.'),
  'database.database': setting(text(), 'zkp_network', 'PostgreSQL database name.', { env: ['DATABASE_NAME'] }),
  'database.user': setting(text(), 'zkp_user', 'PostgreSQL user name.'),
  'database.password': setting(text(1024), '', 'Password for database.user.', { secret: true }),
  'database.ssl_mode': setting(
    oneOf('disable', 'require', 'verify-full'),
    'disable',
    'TLS mode for PostgreSQL: disable (no TLS), require (TLS without certificate verification) or verify-full (verify the certificate and host name).',
  ),
  'database.max_open_conns': setting(
    count(2, 1000),
    25,
    'Maximum size of the database connection pool. Outside the pool, a service opens one connection to listen for PostgreSQL notifications, and the leader opens one to read ready tasks and one to write task updates. A gateway opens up to five more to change trees.',
  ),
  'database.max_idle_conns': setting(
    count(0, 1000),
    5,
    'Number of database connections that the pool keeps open when idle. Additional idle connections are closed after a delay.',
  ),
  'database.conn_max_lifetime': setting(
    duration,
    '5m',
    'Maximum age of a pooled database connection before it is replaced.',
  ),

  'server.host': setting(
    text(),
    '127.0.0.1',
    'Listen address of the gateway. A non-loopback address requires auth.mode=keys.',
  ),
  'server.port': setting(port, 8080, 'Port of the gateway; 0 selects a free port.', { env: ['GATEWAY_PORT'] }),
  'server.read_timeout': setting(duration, '30s', 'Maximum time to receive the headers and body of a request.'),
  'server.write_timeout': setting(
    duration,
    '30s',
    'Time after which the gateway closes a connection on which sending a response makes no progress. Time spent waiting in a long poll does not count.',
  ),
  'server.idle_timeout': setting(duration, '120s', 'Time after which an idle keep-alive connection is closed.'),
  'server.body_limit_bytes': setting(
    count(1024, 64 * 1024 * 1024),
    5 * 1024 * 1024,
    'Maximum size of a request body, in bytes.',
  ),
  'server.long_poll_max': setting(
    duration,
    '30s',
    'Maximum duration of a long poll (a request with ?wait=). Longer waits are reduced to this limit.',
  ),
  'server.long_polls_max': setting(
    count(1, 100_000),
    1000,
    'Maximum number of concurrent long polls (requests with ?wait=) and event streams on one gateway. One client may use half of this limit, rounded up.',
  ),
  'server.pending_tasks_max': setting(
    count(1_000, 100_000_000),
    1_000_000,
    'Maximum number of pending proofs per owner (API key name); each item of a batch counts. Further submissions are rejected with backlog_full. zkraft admin owners set overrides the limit for one owner.',
  ),
  'server.daily_proofs_max': setting(
    count(0, 1_000_000_000),
    0,
    'Maximum number of proofs per owner and UTC day, including unfinished tasks; 0 means no limit. Further submissions are rejected with proof_quota_exceeded. zkraft admin owners set overrides the limit for one owner.',
  ),
  'server.task_input_bytes_max': setting(
    count(1024, 2_000_000),
    1024 * 1024,
    'Maximum size in bytes of one input for a registered circuit, counting 32 bytes per value plus the signal names. The body limit of POST /tasks/prove is at least three times this size.',
  ),
  'server.task_input_retention': setting(
    duration,
    '24h',
    'Time after a task ends at which a gateway erases its private input (the Merkle path or the input signals). The proof remains available, but the task can no longer be resubmitted.',
  ),
  'server.task_retention': setting(
    duration,
    '720h',
    'Time after a task or batch ends at which a gateway deletes it with its proofs, event history, idempotency keys and audit rows; 0s keeps tasks indefinitely. Usage totals are not affected.',
  ),
  'server.maintenance_interval': setting(
    duration,
    '10s',
    'Interval at which a gateway removes expired tasks and task inputs, unused circuit files, expired tree versions and the remaining rows of deleted trees (at least 100ms).',
  ),
  'server.trust_proxy': setting(
    list(),
    [],
    'IP addresses or CIDR ranges of proxies whose X-Forwarded-For header is trusted. Setting this also disables the per-address connection limit and the check that the Host header is a loopback name.',
  ),
  'server.tls_cert_file': setting(
    text(1024),
    '',
    'PEM certificate chain for the gateway. If set, the gateway accepts only HTTPS.',
  ),
  'server.tls_key_file': setting(text(1024), '', 'PEM private key for server.tls_cert_file.'),

  'encryption.key': setting(
    text(1024),
    '',
    'Master keys that protect leaves and private inputs in PostgreSQL: 64 hexadecimal digits each, separated by commas or line breaks. Gateways and coordinators need the same keys; workers need none. A new database uses the first key, and zkraft admin encryption rotate switches an existing database to the first key.',
    { secret: true },
  ),

  's3.bucket': setting(
    text(),
    '',
    'Existing S3 bucket for uploaded circuit files. If empty, the files are stored in PostgreSQL. Gateways and coordinators need the same s3 settings; workers need none.',
  ),
  's3.endpoint': setting(
    textMatching('^(https?://[^\\s@?#]{1,1024})?$'),
    '',
    'URL of an S3-compatible service, which gateways and workers must be able to reach. If empty, Amazon S3 is used.',
  ),
  's3.region': setting(textMatching('^[A-Za-z0-9-]{1,63}$'), 'us-east-1', 'Region of the S3 bucket.'),
  's3.prefix': setting(text(), 'zkraft/', 'Text that precedes the key of each new S3 object.'),
  's3.path_style': setting(
    flag,
    false,
    'Put the bucket name in the URL path instead of the host name, as most self-hosted S3 servers require.',
  ),
  's3.access_key_id': setting(
    text(),
    '',
    'Access key ID for S3. If empty, the default credentials of the AWS SDK are used (environment, profile or IAM role).',
  ),
  's3.secret_access_key': setting(text(1024), '', 'Secret key for s3.access_key_id.', { secret: true }),

  'uploads.owner_bytes_max': setting(
    count(0, Number.MAX_SAFE_INTEGER),
    16 * 2 ** 30,
    'Maximum bytes of uploads and circuit files per owner. Each distinct file counts once. Further uploads are rejected with storage_quota_exceeded.',
  ),
  'uploads.part_timeout': setting(
    duration,
    '5m',
    'Maximum time to receive one 8 MiB part of an upload, if longer than server.read_timeout.',
  ),

  'events.retention': setting(
    duration,
    '24h',
    'Time for which events are kept, so that an event stream can resume. Use the same value on every gateway.',
  ),
  'webhooks.allowed_private_addresses': setting(
    list(),
    [],
    'Private, loopback or otherwise reserved IP addresses or CIDR ranges to which webhooks may send requests. Every owner can then reach them. Use the same value on every gateway.',
  ),
  'webhooks.owner_webhooks_max': setting(count(0, 100), 10, 'Maximum number of webhooks per owner.'),
  'webhooks.concurrency': setting(
    count(1, 256),
    16,
    'Maximum number of concurrent webhook requests from one gateway. One owner may use a quarter of this limit, rounded up.',
  ),
  'webhooks.timeout': setting(
    duration,
    '15s',
    'Time limit for an endpoint to respond to a webhook request, at most 1h. Use the same value on every gateway.',
  ),
  'webhooks.retry_delay': setting(
    duration,
    '5s',
    'Delay before the first retry of a webhook delivery, at least 100ms. The delay doubles with each retry up to 6h, and is randomly shortened by up to half.',
  ),
  'webhooks.retry_period': setting(
    duration,
    '72h',
    'Time after which a webhook delivery that has not succeeded fails, at least 1m.',
  ),
  'webhooks.log_retention': setting(duration, '168h', 'Time for which a finished delivery stays in the delivery log.'),

  'trees.versions_kept': setting(
    count(1, 1_000_000_000),
    100,
    'Number of newest versions of each stored tree that are retained regardless of age. Use the same value on every gateway.',
  ),
  'trees.version_retention': setting(
    duration,
    '24h',
    'Minimum time for which a tree version is retained after the next version is created. A version that an unfinished task uses is always retained. Use the same value on every gateway.',
  ),
  'trees.owner_bytes_max': setting(
    count(0, Number.MAX_SAFE_INTEGER),
    8 * 2 ** 30,
    'Maximum bytes of stored trees per owner, including retained versions. A leaf counts as about 73 bytes. Further changes are rejected with storage_quota_exceeded.',
  ),
  'trees.owner_trees_max': setting(count(0, 100_000), 1_000, 'Maximum number of stored trees per owner.'),
  'trees.hash_threads_max': setting(
    count(1, 64),
    4,
    'Maximum number of threads with which a gateway hashes trees. The gateway starts threads on demand, at most one per CPU.',
  ),
  'trees.upload_timeout': setting(
    duration,
    '5m',
    'Maximum time to receive a text/plain append to a tree, if longer than server.read_timeout.',
  ),

  'circuits.allow_single_party_keys': setting(
    flag,
    false,
    'Accept tasks for keys that one party generated, such as those of zkraft setup, even if the gateway listens beyond loopback or trusts a proxy. That party could forge proofs. The alternative is to install a ceremony key with zkraft circuits set-key.',
  ),
  'circuits.owner_circuits_max': setting(count(0, 10_000), 100, 'Maximum number of registered circuits per owner.'),
  'circuits.owner_versions_max': setting(
    count(1, 100_000),
    1_000,
    'Maximum number of circuit versions per owner. Retired versions count, because their verification keys are kept.',
  ),
  'circuits.owner_registrations_max': setting(
    count(1, 1_000),
    10,
    'Maximum number of unfinished circuit registrations per owner.',
  ),
  'circuits.validators': setting(
    count(0, 8),
    1,
    'Number of circuit registrations that this gateway validates at once, each in a child process with its files in the temporary directory (TMPDIR). With 0, other gateways must validate.',
  ),
  'circuits.proof_timeout_max': setting(
    duration,
    '10m',
    "Longest time limit for a proving attempt that an owner can register with a circuit, up to 24h. A witness calculator that never finishes occupies a worker's slot for that time.",
  ),
  'circuits.validation_timeout': setting(duration, '1h', 'Time limit for the process that validates a circuit.'),
  'circuits.validation_memory_bytes_max': setting(
    count(2 ** 27, Number.MAX_SAFE_INTEGER),
    4 * 2 ** 30,
    "Memory limit for each process that validates a circuit. A gateway's container needs this memory in addition to its own.",
  ),

  'auth.mode': setting(
    oneOf('none', 'keys'),
    'none',
    'Gateway authentication: keys (clients need an API key; see zkraft admin keys create) or none (allowed only if server.host is a loopback address).',
  ),
  'auth.keys': setting(
    list(1000),
    [],
    'Static API keys, accepted in addition to those in the database. Each entry is OWNER:DIGEST, where DIGEST is the hexadecimal SHA-256 of the key. These keys have every scope except admin.',
    { secret: true },
  ),

  'rate_limit.enabled': setting(
    flag,
    true,
    'Limit the request rate per API key owner, or per client address if authentication is disabled. Submit, read and cancel requests are counted separately.',
  ),
  'rate_limit.requests_per_second': setting(
    { type: 'number', minimum: 0.1, maximum: 100_000 } as Schema<number>,
    10,
    'Sustained requests per second allowed for each client and scope (submit, read or cancel).',
  ),
  'rate_limit.burst': setting(
    count(1, 100_000),
    20,
    'Maximum burst of requests for each client and scope (the token bucket size).',
  ),
  'rate_limit.whitelist': setting(list(), [], 'IP addresses or CIDR ranges that are exempt from the rate limit.'),

  'cors.enabled': setting(flag, false, 'Allow cross-origin requests from browsers.'),
  'cors.allowed_origins': setting(
    list(),
    [],
    'Origins allowed to send cross-origin requests, such as https://app.example; * allows all.',
  ),
  'cors.allowed_methods': setting(
    list(),
    ['GET', 'POST', 'PUT', 'PATCH', 'DELETE'],
    'HTTP methods allowed in cross-origin requests.',
  ),
  'cors.allowed_headers': setting(
    list(),
    ['Content-Type', 'Authorization', 'Idempotency-Key', 'Last-Event-ID', 'X-Request-ID'],
    'Headers allowed in cross-origin requests.',
  ),

  'worker.id': setting(
    text(128),
    '',
    'Unique worker ID. With mutual TLS it must be the certificate name, optionally followed by a hyphen and a suffix. If empty, the certificate name or host name plus a random suffix is used. When a worker joins with a token, the coordinator appends a suffix to this name.',
  ),
  'worker.coordinator_address': setting(
    list(16),
    ['127.0.0.1:9090'],
    'gRPC addresses (host:port) of the coordinators. The worker connects to whichever coordinator is the leader.',
    {
      env: ['COORDINATOR_ADDRESS'],
    },
  ),
  'worker.concurrency': setting(
    count(0, 256),
    0,
    'Number of prover threads; 0 chooses the number based on the available CPUs and memory.',
  ),
  'worker.heartbeat_interval': setting(
    duration,
    '5s',
    'Fallback heartbeat interval, used only if the coordinator does not assign one (see coordinator.heartbeat_interval).',
  ),
  'worker.register_retries': setting(
    count(0, 1_000_000),
    0,
    'Number of consecutive failed registrations after which the worker exits; 0 retries indefinitely.',
  ),
  'worker.task_timeout': setting(
    duration,
    '24h',
    'Maximum duration of one proving attempt on this worker. The shorter of this setting and the deadline that the coordinator assigns applies.',
  ),
  'worker.memory_mb': setting(
    count(0, 16_777_216),
    0,
    'Memory in MiB that the worker offers for proving keys and running proofs; 0 uses the memory of the container or machine, less a reserve of up to 384 MiB.',
  ),
  'worker.preload_circuits': setting(
    count(0, 8),
    3,
    'Maximum number of circuits whose keys a worker loads before it reports ready. The worker chooses the circuits that it downloaded last, and then the built-in Merkle circuits, within half of its memory.',
  ),
  'worker.token': setting(text(512), '', 'Secret that authenticates the worker. Must match coordinator.worker_token.', {
    secret: true,
  }),
  'worker.join_token': setting(
    text(8192),
    '',
    'Token from zkraft admin workers invite. The worker uses it to obtain a certificate, which it keeps in data.dir and renews. Later starts need no token.',
    { secret: true },
  ),
  'worker.cache_bytes_max': setting(
    count(2 ** 20, Number.MAX_SAFE_INTEGER),
    20 * 2 ** 30,
    'Maximum bytes of circuit files that a worker keeps in data.dir. The worker removes the least recently used files that no running task needs.',
  ),
  'worker.tls_ca_file': setting(
    text(1024),
    '',
    'PEM CA certificate for verifying coordinators. If set, connections to coordinators use TLS.',
  ),
  'worker.tls_cert_file': setting(text(1024), '', 'PEM client certificate for coordinators that require mutual TLS.'),
  'worker.tls_key_file': setting(text(1024), '', 'PEM private key for worker.tls_cert_file.'),
  'worker.http_host': setting(
    text(),
    '127.0.0.1',
    'Listen address for worker health and metrics. A non-loopback address requires worker.token or a join token.',
  ),

  'zkp.curve': setting(oneOf('bn254'), 'bn254', 'Elliptic curve. Only bn254 is supported.'),
  'zkp.backend': setting(
    oneOf('auto', 'wasm', 'webgpu', 'snarkjs'),
    'auto',
    'Backend for proving, verifying and hashing; auto selects the fastest available. Coordinators and gateways never use the GPU, so they treat webgpu as wasm.',
  ),
  'zkp.gpu_adapter': setting(
    text(256),
    '',
    'Substring of the name of the GPU to use (see zkraft info --gpu-test). If empty, zkraft requests the high-performance WebGPU adapter.',
  ),
  'zkp.kernel': setting(
    oneOf('auto', 'fma2', 'fma4', 'int2'),
    'auto',
    'Implementation of field arithmetic in WebAssembly: fma2 (fused multiply-add), int2 (portable integer fallback) or fma4 (four SIMD lanes; experimental). The value auto selects fma2 if it works on this machine, and int2 otherwise.',
    { env: ['ZKRAFT_KERNEL'] },
  ),
  'zkp.compile_cache_size': setting(
    count(1, 64),
    8,
    'Maximum number of circuits whose keys a prover caches in memory.',
  ),
  'zkp.table_memory_mb': setting(
    count(0, 4096),
    1024,
    "Memory budget in MiB for one proving key's points and precomputed tables. If the points alone exceed the budget, each proof reads them from the key file.",
  ),
  'zkp.max_proof_size_mb': setting(
    count(1, 64),
    1,
    'Maximum size of a gRPC message that the coordinator accepts from a worker, in MiB.',
  ),
  'zkp.merkle_tree_depth': setting(
    count(1, 32),
    8,
    'Default Merkle tree depth for requests that specify no depth. If the leaves do not fit, the gateway chooses a larger depth.',
  ),

  'logging.level': setting(
    oneOf('trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'),
    'info',
    'Lowest severity that is logged.',
    { env: ['LOG_LEVEL'] },
  ),
  'logging.format': setting(
    oneOf('auto', 'json', 'console'),
    'auto',
    'Log format: json (one object per line), console (readable text), or auto (console on a terminal, otherwise json).',
    {
      env: ['LOG_FORMAT'],
    },
  ),
  'logging.output': setting(text(1024), 'stderr', 'Log destination: stdout, stderr or a file path.', {
    env: ['LOG_OUTPUT'],
  }),

  'metrics.enabled': setting(flag, true, 'Serve Prometheus metrics on the gateway, the coordinator and workers.'),
  'metrics.port': setting(
    port,
    9464,
    'Port for worker health and metrics; 0 selects a free port. The gateway and coordinator serve metrics on their HTTP ports.',
  ),
  'metrics.token': setting(
    textMatching('^([!-~]{16,256})?$'),
    '',
    "Bearer token of 16 to 256 characters for the gateway's metrics. If auth.mode is keys, reading them requires this token or an API key with the admin scope.",
    { secret: true },
  ),
  'metrics.path': setting(textMatching('^/[A-Za-z0-9/_-]{1,64}$'), '/metrics', 'HTTP path of the Prometheus metrics.'),
} as const satisfies Record<string, Setting>;

export type SettingKey = keyof typeof SETTINGS;
export type SettingValue<K extends SettingKey> = (typeof SETTINGS)[K] extends Setting<infer T> ? T : never;

export const SETTING_KEYS = Object.keys(SETTINGS) as SettingKey[];

/** Returns a setting's flag name without the leading dashes, for example `coordinator-grpc-port`. */
export const flagOf = (key: SettingKey): string => key.replaceAll(/[._]/g, '-');

/** Returns the environment variables that set `key`, highest precedence first. */
export function envOf(key: SettingKey): readonly string[] {
  const derived = key.toUpperCase().replaceAll('.', '_');
  const extra: readonly string[] = (SETTINGS[key] as Setting).env ?? [];
  return [derived, ...extra.filter((name) => name !== derived)];
}

/** Returns the first component of a key. Help output and documentation group settings by this section. */
export const sectionOf = (key: SettingKey): string => key.slice(0, key.indexOf('.'));
