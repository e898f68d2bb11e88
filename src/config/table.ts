/**
 * The table of all settings, with their types, defaults and descriptions. docs/reference/settings.md is generated from
 * this table.
 *
 * A setting's key is its path in the YAML file. Its flag and environment variable are derived from the key:
 * `coordinator.raft.node_id` becomes `--coordinator-raft-node-id` and `ZKRAFT_COORDINATOR_RAFT_NODE_ID`.
 */

import { THREADS_MAX } from '../common/index.ts';
import { BACKEND_CHOICES } from '../prover/backends/registry.ts';
import { DEFAULT_CIRCUITS_MAX, DEFAULT_DEPTH } from '../prover/types.ts';
import type { Duration, JsonSchema } from './schema.ts';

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
   * Whether the value is a secret. Secrets are never printed or logged. To read a secret from a file, append `_FILE` to
   * the name of the setting's environment variable and set that variable to the file's path, or append
   * `_file` to its key in a settings file.
   */
  readonly secret?: boolean;
  /** Parser for a list item that is given as a string. By default the string is used unchanged. */
  readonly item?: (text: string) => unknown;
}

const setting = <T>(
  schema: Schema<T>,
  value: NoInfer<T>,
  text: string,
  extra: Pick<Setting, 'secret' | 'item'> = {},
): Setting<T> => ({ schema, default: value, text, ...extra });

const text = (maxLength = 256): Schema<string> => ({ type: 'string', maxLength });
const path = (maxLength = 1024): Schema<string> => ({ type: 'string', maxLength, format: 'path' });
const address: Schema<string> = { type: 'string', maxLength: 256, format: 'address' };
const textMatching = (pattern: string): Schema<string> => ({ type: 'string', pattern });
const count = (minimum: number, maximum: number): Schema<number> => ({ type: 'integer', minimum, maximum });
const flag: Schema<boolean> = { type: 'boolean' };
const duration = (minimum: Duration, maximum: Duration): Schema<Duration> => ({ type: 'duration', minimum, maximum });
/** An interval or timeout. Zero would cause a busy loop, and Node.js timers overflow after 24 days. */
const timer = duration('1ms', '576h');
/** A time for which rows are kept, up to 100 years. */
const retention = duration('0s', '876000h');
/**
 * The Raft clock ticks ten times per heartbeat timeout, so less than 50ms would need ticks of less than 5ms, which
 * timers cannot deliver accurately.
 */
const raftTimeout = duration('50ms', '1m');
const list = (maxItems = 64): Schema<readonly string[]> => ({ type: 'array', items: text(512), maxItems });
const addresses = (maxItems = 64): Schema<readonly string[]> => ({ type: 'array', items: address, maxItems });
const oneOf = <const T extends string>(...values: T[]): Schema<T> => ({ type: 'string', enum: values });

const port = count(0, 65_535);
const peers: Schema<readonly { readonly id: string; readonly address: string }[]> = {
  type: 'array',
  items: {
    type: 'object',
    properties: { id: text(64), address },
    required: ['id', 'address'],
    additionalProperties: false,
  },
  maxItems: 9,
};

/** Parses `id=host:port`. Other text is returned unchanged, so that schema validation rejects it. */
function parsePeer(text: string): unknown {
  const [, id, endpoint] = /^([^=]*)=(.*)$/.exec(text) ?? [];
  return id === undefined ? text : { id, address: endpoint };
}

export const SETTINGS = {
  'data.dir': setting(
    path(256),
    './.zkraft',
    "Directory for circuit keys, a worker's identity and the database of zkraft dev.",
  ),

  'coordinator.id': setting(
    text(64),
    'coordinator-1',
    'Name of this coordinator in logs and health reports, and its default Raft node ID.',
  ),
  'coordinator.private_network': setting(
    flag,
    false,
    'Allow gRPC and Raft without TLS, and workers without a token, beyond loopback. A token or TLS that is configured is still required. Without them, any host on the network can read private inputs and administer Raft. The gRPC, HTTP and Raft ports then listen on 0.0.0.0 by default, but the HTTP port stays on loopback if both worker.token and coordinator.grpc_host are set.',
  ),
  'coordinator.grpc_host': setting(
    address,
    '127.0.0.1',
    'Listen address of the gRPC service for workers. A non-loopback address requires both worker.token and tls.cert_file, or else coordinator.private_network. The Raft port also uses this address if it is set and coordinator.raft.peers has remote peers.',
  ),
  'coordinator.grpc_port': setting(port, 9090, 'Port of the gRPC service for workers; 0 selects a free port.'),
  'coordinator.advertise_address': setting(
    address,
    '',
    'gRPC address (host:port) to which workers are redirected when this coordinator is the leader. If empty, the listen address is used or, for a wildcard address, the host of this node in coordinator.raft.peers.',
  ),
  'coordinator.http_port': setting(port, 8090, 'Port for coordinator health and metrics; 0 selects a free port.'),
  'coordinator.poll_interval': setting(
    timer,
    '2s',
    'Interval at which the leader polls the database for deadlines, and for pending tasks and cancellations in case a notification was lost.',
  ),
  'coordinator.heartbeat_timeout': setting(
    duration('100ms', '24h'),
    '30s',
    'Time without a heartbeat after which a worker is declared dead. A lease on a task also expires if the worker does not renew it for this long. Workers are told to send a heartbeat every 5s, or every sixth of this time if that is shorter.',
  ),
  'coordinator.stale_task_timeout': setting(
    timer,
    '5m',
    'Maximum time a worker may hold an assigned task without starting it. After this time, the coordinator revokes the assignment. The limit covers downloading and loading the circuit, and is extended for large circuits. A worker that already has the circuit gets no more time to load it than to prove it.',
  ),
  'coordinator.cleanup_interval': setting(
    timer,
    '1m',
    'Interval at which the leader reconciles the task statuses in the database with the Raft state. This interval does not affect how soon leases expire.',
  ),
  'coordinator.worker_ca_cert_file': setting(
    { type: 'string', pattern: '^(.{1,1024}crt)?$', format: 'path' } as Schema<string>,
    '',
    'PEM certificate of the CA that issues certificates to workers that join with a token (see zkraft admin workers invite). The path must end in crt; the private key is read from the same path with the ending key. It must be a separate CA, and the same on all coordinators. If empty, workers cannot join with a token.',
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
  ),
  'coordinator.raft.raft_port': setting(
    port,
    7000,
    'Port for Raft peers and zkraft admin raft commands; 0 disables the port, which is allowed only for a single coordinator.',
  ),
  'coordinator.raft.raft_dir': setting(path(), '/var/lib/zkp/raft', 'Directory for the Raft log and snapshots.'),
  'coordinator.raft.bootstrap': setting(
    flag,
    true,
    'Allow a node without a Raft log to create a new cluster. If coordinator.raft.peers is set, only the first listed node creates the cluster, and only if no reachable peer already belongs to one.',
  ),
  'coordinator.raft.peers': setting(
    peers,
    [],
    'Node IDs and Raft addresses of all coordinators, including this one, such as c1=10.0.0.1:7000,c2=10.0.0.2:7000. The leader automatically adds a listed node that is running but has not yet joined a cluster. Leave empty for a single coordinator.',
    { item: parsePeer },
  ),
  'coordinator.raft.heartbeat_timeout': setting(
    raftTimeout,
    '1s',
    'Time without contact from the leader after which a follower starts an election (plus random jitter). The leader sends heartbeats at intervals of one tenth of this time.',
  ),
  'coordinator.raft.election_timeout': setting(
    raftTimeout,
    '1s',
    'Time a candidate waits for votes before it starts another election (plus random jitter).',
  ),
  'coordinator.raft.commit_timeout': setting(
    duration('0s', '1m'),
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
    path(),
    '',
    'PEM certificate presented on Raft connections, including by zkraft admin raft commands. On a coordinator, its subject needs the node ID as the common name, and OU=zkraft-coordinator. The commands also accept OU=zkraft-operator.',
  ),
  'coordinator.raft.key_file': setting(path(), '', 'PEM private key for coordinator.raft.cert_file.'),
  'coordinator.raft.ca_file': setting(path(), '', 'PEM CA certificate for verifying Raft peers.'),
  'coordinator.raft.snapshot_interval': setting(
    timer,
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
    'PostgreSQL connection string, which may list a primary and its standbys as HOST:PORT,HOST:PORT. Overrides database.host, port, database, user, password and ssl_mode.',
    { secret: true },
  ),
  'database.host': setting(text(1024), 'localhost', 'PostgreSQL host name or Unix socket directory.'),
  'database.port': setting(count(1, 65_535), 5432, 'PostgreSQL port.'),
  'database.database': setting(text(), 'zkp_network', 'PostgreSQL database name.'),
  'database.user': setting(text(), 'zkp_user', 'PostgreSQL user name.'),
  'database.password': setting(text(1024), '', 'Password for database.user.', { secret: true }),
  'database.ssl_mode': setting(
    oneOf('auto', 'disable', 'require', 'verify-full'),
    'auto',
    'TLS mode for PostgreSQL: disable (no TLS), require (TLS without certificate verification) or verify-full (verify the certificate and host name). auto, like a URL without sslmode, means verify-full beyond loopback, and disable on loopback and Unix sockets.',
  ),
  'database.max_open_conns': setting(
    count(2, 1000),
    25,
    "Maximum size of the database connection pool. Outside the pool, a service opens one connection to listen for PostgreSQL notifications, and the leader opens one to read ready tasks and one to write task updates. A gateway opens up to ten more to change trees, and one to find the sessions that block it. One owner may use half of a gateway's pool.",
  ),
  'database.max_idle_conns': setting(
    count(0, 1000),
    5,
    'Number of database connections that the pool keeps open when idle. Additional idle connections are closed after a delay.',
  ),
  'database.conn_max_lifetime': setting(
    timer,
    '5m',
    'Maximum age of a pooled database connection before it is replaced.',
  ),

  'server.host': setting(
    address,
    '127.0.0.1',
    'Listen address of the gateway. A non-loopback address requires authentication, and one of tls.cert_file, server.trust_proxy and server.private_network.',
  ),
  'server.private_network': setting(
    flag,
    false,
    'Let the gateway listen beyond loopback without TLS. Whoever can read the traffic on that network can then read API keys and private inputs.',
  ),
  'server.port': setting(port, 8080, 'Port of the gateway; 0 selects a free port.'),
  'server.read_timeout': setting(timer, '30s', 'Maximum time to receive the headers and body of a request.'),
  'server.write_timeout': setting(
    timer,
    '30s',
    'Time after which the gateway closes a connection on which sending a response makes no progress. Time spent waiting in a long poll does not count.',
  ),
  'server.idle_timeout': setting(timer, '120s', 'Time after which an idle keep-alive connection is closed.'),
  'server.body_limit_bytes': setting(
    count(1024, 64 * 1024 * 1024),
    5 * 1024 * 1024,
    'Maximum size of a request body, in bytes. Uploads and tree appends have their own limits. One input of a registered circuit may take 1 MiB once encoded, or a fifth of this limit up to 2,000,000 bytes. For a witness, that is 32,768 to 62,500 wires.',
  ),
  'server.pending_tasks_max': setting(
    count(1_000, 100_000_000),
    1_000_000,
    'Maximum number of pending proofs per owner (API key name); each item of a batch counts. Further submissions are rejected with backlog_full. zkraft admin owners set overrides the limit for one owner.',
  ),
  'server.daily_proofs_max': setting(
    count(0, 1_000_000_000),
    0,
    'Maximum number of proofs per owner and UTC day, including unfinished, failed and cancelled tasks; 0 means no limit. Further submissions are rejected with proof_quota_exceeded. zkraft admin owners set overrides the limit for one owner.',
  ),
  'server.storage_bytes_max': setting(
    count(0, Number.MAX_SAFE_INTEGER),
    64 * 2 ** 30,
    'Maximum bytes per owner of tasks, logs, stored trees and circuit files together. A retained task counts as about 4 KB plus its input, and a leaf as about 73 bytes. Further submissions, uploads and changes are rejected with storage_quota_exceeded.',
  ),
  'server.task_input_retention': setting(
    retention,
    '24h',
    'Time for which the private input of a failed or cancelled task is kept, so that the task can be resubmitted. The input of a completed task is erased at once, and only its leaf index is kept for this time.',
  ),
  'server.task_retention': setting(
    retention,
    '720h',
    'Time after a task or batch ends at which a gateway deletes it with its proofs, event history and idempotency keys; 0s keeps tasks indefinitely. A transition chain is kept for as long as its tree. Audit rows about tasks, trees, circuits and webhooks expire after the same time. Usage totals are not affected.',
  ),
  'server.trust_proxy': setting(
    addresses(),
    [],
    'IP addresses or CIDR ranges of proxies whose X-Forwarded-For header is trusted. Setting this also lets one address use all connections, and disables the check that the Host header is a loopback name.',
  ),

  'tls.cert_file': setting(
    path(),
    '',
    'PEM certificate chain of this process. A gateway then accepts only HTTPS, and a coordinator only TLS on its gRPC port. A worker presents it to coordinators that require mutual TLS. The Raft port has its own certificate.',
  ),
  'tls.key_file': setting(path(), '', 'PEM private key for tls.cert_file.'),
  'tls.ca_file': setting(
    path(),
    '',
    'PEM certificate of the CA for connections between workers and coordinators. A worker then connects with TLS and verifies the coordinator. A coordinator then requires a certificate from each worker. Gateways ignore it.',
  ),

  'encryption.key': setting(
    text(1024),
    '',
    'Master keys that protect leaves and private inputs in PostgreSQL: 64 hexadecimal digits each, separated by commas or line breaks. Gateways and coordinators need the same keys; workers need none. A new database uses the first key, and zkraft admin encryption rotate switches an existing database to the first key.',
    { secret: true },
  ),

  's3.bucket': setting(
    textMatching('^([^\\s/]{1,255}(/\\S{0,256})?)?$'),
    '',
    'Existing S3 bucket for uploaded circuit files, as BUCKET or BUCKET/PREFIX (default prefix zkraft/). If empty, the files are stored in PostgreSQL. The region comes from AWS_REGION (default us-east-1), and the credentials from the usual AWS sources: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a credentials file or an IAM role. Gateways and coordinators need the same values; workers need none.',
  ),
  's3.endpoint': setting(
    textMatching('^(https?://[^\\s@?#]{1,1024})?$'),
    '',
    'URL of an S3-compatible service, which gateways and workers must be able to reach. Requests to it name the bucket in the path. If empty, Amazon S3 is used.',
  ),

  'webhooks.allowed_private_addresses': setting(
    addresses(),
    [],
    'Private, loopback or otherwise reserved IP addresses or CIDR ranges to which webhooks may send requests. Every owner can then reach them. Use the same value on every gateway.',
  ),

  'trees.version_retention': setting(
    retention,
    '720h',
    'Time for which a tree version is retained after the next version is created. After the first 24 hours, it no longer counts against the storage quota, and the oldest versions go early once such versions take a quarter of that quota. Tagged versions, the newest 100, and those that unfinished tasks use are always retained. Use the same value on every gateway.',
  ),

  'circuits.allow_single_party_keys': setting(
    flag,
    false,
    'Accept tasks for keys that one party generated, such as those of zkraft setup. That party could forge proofs. In zkraft cluster up, and in zkraft dev on loopback without server.trust_proxy, the default is true. The alternative is to install a ceremony key (see zkraft circuits set-key).',
  ),
  'circuits.validation_memory_bytes_max': setting(
    count(0, Number.MAX_SAFE_INTEGER),
    8 * 2 ** 30,
    "Memory limit, at least 128 MiB, for each of the two child processes in which a gateway validates circuits, with their files in the temporary directory (TMPDIR). The gateway's container needs twice this memory in addition to 1 GiB of its own; on a smaller container or machine, the default is reduced to fit. With 0, this gateway leaves validation to the other gateways.",
  ),

  'auth.mode': setting(
    oneOf('keys', 'local', 'none'),
    'keys',
    "Gateway authentication. With keys, every client needs an API key (see zkraft admin keys create). With local, the default of zkraft dev and zkraft cluster up, the gateway's own user and root need none. With none, every user of the machine is an administrator, and server.host must be a loopback address.",
  ),
  'auth.keys': setting(
    list(1000),
    [],
    'Static API keys, accepted in addition to those in the database. Each entry is OWNER:DIGEST, where DIGEST is the hexadecimal SHA-256 of the key. These keys have every scope except admin and access.',
    { secret: true },
  ),
  'auth.first_key_sha256': setting(
    textMatching('^([0-9a-f]{64})?$'),
    '',
    'Hexadecimal SHA-256 of an API key for the owner operator, with the scopes admin and access. The coordinator that creates a new cluster stores it, once. Gateways and later starts ignore it. zkraft cluster init generates it.',
    { secret: true },
  ),

  'rate_limit.enabled': setting(
    flag,
    true,
    'Limit the request rate per API key owner, or per client address if authentication is disabled. Submit, read and cancel requests are counted separately.',
  ),
  'rate_limit.requests_per_second': setting(
    { type: 'number', minimum: 0.1, maximum: 100_000 } as Schema<number>,
    200,
    'Sustained requests per second allowed for each client and scope (submit, read or cancel). Requests without a valid API key are limited to at most 10 per second for each address.',
  ),
  'rate_limit.burst': setting(
    count(1, 100_000),
    400,
    'Maximum burst of requests for each client and scope (the token bucket size).',
  ),
  'rate_limit.whitelist': setting(addresses(), [], 'IP addresses or CIDR ranges that are exempt from the rate limit.'),

  'cors.enabled': setting(flag, false, 'Allow cross-origin requests from browsers.'),
  'cors.allowed_origins': setting(
    addresses(),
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
    ['Content-Type', 'Authorization', 'Idempotency-Key', 'Last-Event-ID', 'X-Request-ID', 'traceparent', 'tracestate'],
    'Headers allowed in cross-origin requests.',
  ),

  'worker.id': setting(
    text(128),
    '',
    'Unique worker ID. With mutual TLS it must be the certificate name, optionally followed by a hyphen and a suffix. If empty, the certificate name or host name plus a random suffix is used. When a worker joins with a token, the coordinator appends a suffix to this name.',
  ),
  'worker.coordinator_address': setting(
    addresses(16),
    ['127.0.0.1:9090'],
    'gRPC addresses (host:port) of the coordinators. The worker connects to whichever coordinator is the leader.',
  ),
  'worker.concurrency': setting(
    count(0, THREADS_MAX),
    0,
    `Number of threads that compute, up to ${THREADS_MAX}; 0 chooses the number based on the available CPUs and memory.`,
  ),
  'worker.heartbeat_interval': setting(
    timer,
    '5s',
    'Fallback heartbeat interval, used only if the coordinator does not assign one (see coordinator.heartbeat_timeout).',
  ),
  'worker.register_retries': setting(
    count(0, 1_000_000),
    0,
    'Number of consecutive failed registrations after which the worker exits; 0 retries indefinitely.',
  ),
  'worker.task_timeout': setting(
    timer,
    '24h',
    'Maximum duration of one proving attempt on this worker. The shorter of this setting and the deadline that the coordinator assigns applies.',
  ),
  // The default covers proofs of 10 minutes, and costs an idle worker nothing.
  'worker.drain_timeout': setting(
    duration('0s', '24h'),
    '15m',
    'Time for which a stopping worker may finish and deliver its running proofs. Give its service manager a grace period that is one minute longer.',
  ),
  'worker.memory_mb': setting(
    count(0, 16_777_216),
    0,
    'Memory in MiB that the worker offers for proving keys and running proofs, at least 64; 0 means the maximum: that of the container or machine, less 384 MiB and 64 MiB per thread, but at least half.',
  ),
  'worker.token': setting(
    text(8192),
    '',
    'Secret of 16 or more characters that workers present and coordinators require. A worker also accepts a join token here.',
    { secret: true },
  ),
  'worker.allow_plaintext': setting(
    flag,
    false,
    'Let a worker without TLS connect to coordinators beyond loopback. Whoever can read the traffic on that network can then read worker.token and private inputs. A worker that has tls.ca_file or has joined with a token still uses TLS.',
  ),
  'worker.cache_bytes_max': setting(
    count(2 ** 20, Number.MAX_SAFE_INTEGER),
    20 * 2 ** 30,
    'Maximum bytes of circuit files that a worker keeps in data.dir. The worker removes files that no running task needs, starting with those of the owner that holds most.',
  ),

  'zkp.curve': setting(oneOf('bn254'), 'bn254', 'Elliptic curve. Only bn254 is supported.'),
  'zkp.backend': setting(
    oneOf(...BACKEND_CHOICES),
    'auto',
    'Backend that creates proofs. The value auto means wasm, webgpu (experimental) adds a GPU to the threads, and command runs zkp.command. A backend that cannot run on this machine is an error. Coordinators verify with wasm unless the value is snarkjs.',
  ),
  'zkp.command': setting(
    list(),
    [],
    'Program and arguments of the command backend, such as prover,{zkey},{wtns},{proof},{public}. The four placeholders stand for the paths of the proving key, the witness and the two JSON files that the program must write. No shell is used.',
  ),
  'zkp.gpu_adapter': setting(
    text(256),
    '',
    'The GPU to use (experimental). One or two digits are an index in the list of zkraft info --gpu-test; any other value, such as 4090, is part of a name. If empty, zkraft requests the high-performance WebGPU adapter.',
  ),
  'zkp.gpu_memory_mb': setting(
    count(0, 16_777_216),
    0,
    'GPU memory in MiB that the webgpu backend may use for proving keys, tables and working buffers (experimental). With 0, the backend chooses an amount for the card.',
  ),
  'zkp.kernel': setting(
    oneOf('auto', 'native', 'avx512', 'avx2', 'fma2', 'int2'),
    'auto',
    'Implementation of field arithmetic. The value auto selects WebAssembly: fma2 (with fused multiply-add) if it works on this machine, and int2 otherwise. The value native selects a faster addon for Linux on x64: avx512 if the CPU supports it, and avx2 otherwise. A tier can also be selected by its name. Only proofs of the wasm and webgpu backends use the addon, and fail if it cannot run; everything else, including gateways and coordinators, treats native, avx512 and avx2 as auto.',
  ),
  'zkp.rewrite_calculators': setting(
    flag,
    true,
    "Replace circom's field routines in a recognized witness calculator with faster ones that give the same results. If false, workers, local proving and the gateway's validation run every calculator unchanged.",
  ),
  'zkp.compile_cache_size': setting(
    count(1, 64),
    DEFAULT_CIRCUITS_MAX,
    'Maximum number of circuits whose proving keys a worker keeps loaded in memory. Workers compile nothing.',
  ),
  'zkp.max_proof_size_mb': setting(
    count(1, 64),
    1,
    'Maximum size in MiB of any gRPC message that a coordinator accepts from a worker. A proof itself always takes 256 bytes, plus 32 bytes per public signal.',
  ),
  'zkp.merkle_tree_depth': setting(
    count(1, 32),
    DEFAULT_DEPTH,
    'Default Merkle tree depth for requests that specify no depth. If the leaves do not fit, the gateway chooses a larger depth.',
  ),

  'logging.level': setting(
    oneOf('trace', 'debug', 'info', 'warn', 'error', 'fatal', 'silent'),
    'info',
    'Lowest severity that is logged.',
  ),
  'logging.format': setting(
    oneOf('auto', 'json', 'console'),
    'auto',
    'Log format: json (one object per line), console (readable text), or auto (console on a terminal, otherwise json).',
  ),
  'logging.output': setting(
    path(),
    'stderr',
    'Log destination: stdout, stderr or a file path. To rotate a file, rename it, and then send SIGHUP or create a new file.',
  ),

  'metrics.enabled': setting(flag, true, 'Serve Prometheus metrics on the gateway, the coordinator and workers.'),
  'metrics.host': setting(
    address,
    '127.0.0.1',
    'Listen address for the health and metrics endpoints of a coordinator or worker. A non-loopback address requires worker.token or, on a coordinator, coordinator.private_network.',
  ),
  'metrics.port': setting(
    port,
    9464,
    "Port for a worker's health and metrics; 0 selects a free port, as does the default if it is in use.",
  ),
  'metrics.token': setting(
    textMatching('^([!-~]{16,256})?$'),
    '',
    "Bearer token of 16 to 256 characters for the gateway's metrics. A client that needs an API key can read them with this token, or with a key that has the admin scope.",
    { secret: true },
  ),
  'metrics.circuits': setting<readonly string[]>(
    { type: 'array', items: textMatching('^[A-Za-z0-9._-]{1,64}/[A-Za-z0-9._-]{1,64}$'), maxItems: 64 },
    [],
    "Registered circuits, each as OWNER/ID, that a coordinator's metrics name in the label circuit. All others count as other, because the readers of metrics may not be their owners.",
  ),
  'metrics.path': setting(textMatching('^/[A-Za-z0-9/_-]{1,64}$'), '/metrics', 'HTTP path of the Prometheus metrics.'),
} as const satisfies Record<string, Setting>;

export type SettingKey = keyof typeof SETTINGS;
export type SettingValue<K extends SettingKey> = (typeof SETTINGS)[K] extends Setting<infer T> ? T : never;

/**
 * The values of all settings, with durations in milliseconds. Services receive these values, and their components
 * declare what they read with `Pick<Settings, 'section.key'>`.
 */
export type Settings = { readonly [K in SettingKey]: SettingValue<K> extends Duration ? number : SettingValue<K> };

export const SETTING_KEYS = Object.keys(SETTINGS) as SettingKey[];

/** Returns a setting's flag name without the leading dashes, for example `coordinator-grpc-port`. */
export const flagOf = (key: SettingKey): string => key.replaceAll(/[._]/g, '-');

/** Returns the first component of a key. Help output and documentation group settings by this section. */
export const sectionOf = (key: SettingKey): string => key.slice(0, key.indexOf('.'));
