/**
 * Converts errors from PostgreSQL and the `pg` driver into `ZkraftError`s.
 *
 * The original errors can contain column values, entire rows and network addresses. The converted errors keep only the
 * SQLSTATE or system error code, the names of tables and constraints and, for unexpected errors, the stack frames.
 */
import { systemCodeOf, ZkraftError } from '../common/index.ts';

interface PgErrorLike {
  readonly code?: unknown;
  readonly message?: unknown;
  readonly table?: unknown;
  readonly constraint?: unknown;
}

/** A failure that zkraft itself detects on a connection. The message is a description that is safe to show. */
export class ConnectionFailure extends Error {
  /** The setting at fault, if retrying cannot help. */
  readonly field: string | undefined;

  constructor(message: string, field?: string) {
    super(message);
    this.field = field;
  }
}

const SYSTEM_CODES = new Set([
  'ECONNREFUSED',
  'ECONNRESET',
  'ECONNABORTED',
  'EPIPE',
  'ENOENT',
  'EACCES',
  'EPERM',
  'ETIMEDOUT',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EHOSTUNREACH',
  'ENETUNREACH',
  'EADDRNOTAVAIL',
  'EMFILE',
]);

/** A pattern, a description and, if retrying cannot help, the setting at fault. */
type Cause = readonly [RegExp, string, string?];

/** Errors of PgBouncer, by message. It reports all of them with SQLSTATE 08P01. */
const POOLER_TEXTS: readonly Cause[] = [
  [
    /unsupported startup parameter/i,
    'the pooler rejects a startup parameter: remove parameters such as options from DATABASE_URL',
    'database.url',
  ],
  [/no more connections allowed/i, 'the pooler has too many clients: raise max_client_conn in PgBouncer'],
  [/query_wait_timeout/i, 'the pooler has no free server connection: raise default_pool_size in PgBouncer'],
  [/no such database/i, 'the pooler does not know the database: check [databases] in PgBouncer', 'database.database'],
  [
    /authentication failed|no such user/i,
    "the pooler's authentication failed: check database.user and database.password",
    'database.user',
  ],
  [/SSL required/i, 'the pooler requires TLS: set database.ssl_mode, or sslmode in DATABASE_URL', 'database.ssl_mode'],
  [/cannot connect to server|server login|server conn crashed/i, 'the pooler cannot reach PostgreSQL'],
];

const WITHOUT_TLS =
  'on a private network, add sslmode=disable to the database URL (without a URL, set database.ssl_mode to disable)';

/** Driver errors that have no code, by message. */
const DRIVER_TEXTS: readonly Cause[] = [
  [/timeout exceeded when trying to connect|connection timeout|timeout expired/i, 'timed out waiting for a connection'],
  [/Connection terminated|Connection ended|not queryable|closed the connection/i, 'the connection was lost'],
  [/error establishing an SSL connection|before secure TLS connection/i, 'the TLS handshake failed'],
  [/Query read timeout/i, 'the query timed out without a response'],
  [
    /does not support SSL/i,
    `the server does not support TLS: enable TLS on the server or, ${WITHOUT_TLS}`,
    'database.ssl_mode',
  ],
  [
    /self-signed certificate|unable to (get|verify)|certificate|altnames/i,
    `the server's TLS certificate could not be verified: check its expiry date and host name, and name its CA with sslrootcert=FILE in the database URL or with PGSSLROOTCERT; or, ${WITHOUT_TLS}`,
    'database.ssl_mode',
  ],
  [
    /SASL|password must be a string/i,
    'the password is missing or incorrect: check database.password',
    'database.password',
  ],
];

/** Server errors, by SQLSTATE. */
const STATES: readonly Cause[] = [
  [/^08/, 'the connection failed or was lost'],
  [/^57P0[1-5]$/, 'the server closed or refused the connection; it may be stopping, starting or restarting'],
  [
    /^25006$/,
    'the server is read-only: it may be a replica, low on disk space, or have default_transaction_read_only set',
  ],
  [/^57014$/, 'the statement timed out or was cancelled'],
  [/^55P03$/, 'timed out waiting for a lock'],
  [/^25P0[34]$/, 'the transaction timed out'],
  [
    /^53300$/,
    'the server has too many connections: lower database.max_open_conns, or raise max_connections or the connection limit of the role',
  ],
  [/^53100$/, "the server's disk is full: free disk space"],
  [/^53/, 'the server has run out of a resource such as memory: check the PostgreSQL log'],
  [/^40/, 'the transaction conflicted with another transaction'],
  [/^ZKKEY$/, 'the database was replaced or restored, and this process is reloading its data keys'],
  [
    /^ZKROL$/,
    "PostgreSQL's setting session_replication_role is replica, which disables zkraft's triggers and foreign keys: remove it from the server's configuration, and reload that",
  ],
  [
    /^28000$/,
    'the server does not admit this user, address or TLS mode: check database.user, database.ssl_mode and pg_hba.conf',
    'database.user',
  ],
  [/^28/, 'authentication failed: check the database URL, or database.user and database.password', 'database.user'],
  [/^3D000$/, 'the database does not exist: create it, or check database.database', 'database.database'],
  [
    /^42501$/,
    'the role lacks a privilege: make it the owner of the database, and grant again what was revoked',
    'database.user',
  ],
  [/^58/, 'the server encountered a system error: check the PostgreSQL log'],
];

/** Returns whether an unconverted error reports that `lock_timeout` or `statement_timeout` has expired. */
export const isTimeout = (thrown: unknown): boolean => ['55P03', '57014'].includes(systemCodeOf(thrown) as string);

/** Returns whether an error from `mapPgError` reports that the server's disk is full. */
export const isDiskFull = (error: unknown): boolean =>
  (error as { cause?: { sqlState?: unknown } }).cause?.sqlState === '53100';

/** Describes an error that makes the database unavailable. Returns undefined for any other error. */
function failureOf(thrown: unknown): ConnectionFailure | undefined {
  if (thrown instanceof ConnectionFailure) return thrown;
  // Node.js throws an AggregateError when all of a host's addresses fail. Report the first failure.
  if (thrown instanceof AggregateError && thrown.errors.length > 0) return failureOf(thrown.errors[0]);
  const { code, message } = (thrown ?? {}) as PgErrorLike;
  if (SYSTEM_CODES.has(code as string)) return new ConnectionFailure(`the server cannot be reached (${code})`);
  const find = (causes: readonly Cause[], text: unknown) =>
    typeof text === 'string' ? causes.find(([pattern]) => pattern.test(text)) : undefined;
  const cause =
    (code === '08P01' ? find(POOLER_TEXTS, message) : undefined) ?? find(STATES, code) ?? find(DRIVER_TEXTS, message);
  return cause && new ConnectionFailure(cause[1], cause[2]);
}

/** Combines the errors of all hosts, in the URL's order. Hosts are numbered, because errors contain no addresses. */
export function noPrimaryError(errors: readonly unknown[]): Error {
  const invalid = errors.find((error) => error instanceof ZkraftError);
  if (invalid !== undefined) return invalid;
  const failures = errors.map((error) => failureOf(error) ?? mapPgError(error, 'connecting'));
  return new ConnectionFailure(
    `no host is a usable primary (${failures.map(({ message }, i) => `host ${i + 1}: ${message}`).join('; ')})`,
    failures.find(({ field }) => field !== undefined)?.field,
  );
}

/**
 * Converts an exception from a query into a `ZkraftError`. `operation` completes the phrase "while ..." in the message.
 */
export function mapPgError(thrown: unknown, operation: string): ZkraftError {
  if (thrown instanceof ZkraftError) return thrown;
  const { code, message, table, constraint } = (thrown ?? {}) as PgErrorLike;
  const names = [table, constraint].filter((name): name is string => typeof name === 'string' && name !== '');
  if (code === '42P01' || code === '42703' || code === '42883') {
    return new ZkraftError(
      'schema_outdated',
      'a table, column or function is missing from the database: run zkraft admin migrate up',
      { cause: sanitizedCause(code, names) },
    );
  }
  if (typeof message === 'string' && /after calling end on the pool/i.test(message)) {
    return new ZkraftError('shutting_down', 'the database client is closed', { cause: sanitizedCause(code, names) });
  }
  const failure = failureOf(thrown);
  if (failure !== undefined) {
    return new ZkraftError('database_unavailable', `PostgreSQL request failed while ${operation}: ${failure.message}`, {
      cause: sanitizedCause(code, names),
      ...(failure.field !== undefined && { field: failure.field }),
    });
  }
  const kind = typeof code === 'string' ? `SQLSTATE ${code}` : 'an unknown error';
  return new ZkraftError(
    'internal',
    `PostgreSQL request failed with ${kind}${names.length > 0 ? ` (${names.join(', ')})` : ''} while ${operation}`,
    {
      cause: sanitizedCause(code, names, thrown instanceof Error ? thrown.stack : undefined),
    },
  );
}

/** Builds the `cause` of a store error. The cause omits the driver's message and details, and is safe to log. */
function sanitizedCause(code: unknown, names: readonly string[], stack?: string): Error {
  const cause = new Error([typeof code === 'string' ? code : 'driver error', ...names].join(' '));
  const frames = stack?.split('\n').filter((line) => line.startsWith('    at '));
  cause.stack = frames ? [cause.message, ...frames].join('\n') : cause.message;
  return Object.assign(cause, { sqlState: code });
}
