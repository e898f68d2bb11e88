/**
 * Converts errors from PostgreSQL and the `pg` driver into `ZkraftError`s.
 *
 * The original errors can contain column values, entire rows and network addresses. The converted errors keep only the
 * SQLSTATE or system error code, the names of tables and constraints and, for unexpected errors, the stack frames.
 */
import { ZkraftError } from '../common/index.ts';

interface PgErrorLike {
  readonly code?: unknown;
  readonly message?: unknown;
  readonly table?: unknown;
  readonly constraint?: unknown;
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

/** Driver errors that have no code. Each row holds a message pattern, a description and any setting at fault. */
const DRIVER_TEXTS: readonly (readonly [RegExp, string, string?])[] = [
  [/Connection terminated|Connection ended|not queryable|closed the connection/i, 'the connection was lost'],
  [/timeout exceeded when trying to connect|connection timeout/i, 'timed out waiting for a connection'],
  [/Query read timeout/i, 'the query timed out without a response'],
  [
    /does not support SSL/i,
    'the server does not support TLS: enable TLS on the server, or set database.ssl_mode to disable',
    'database.ssl_mode',
  ],
  [
    /self-signed certificate|unable to (get|verify)|certificate|altnames/i,
    "the server's TLS certificate could not be verified: check the certificate's expiry date and host name, and that this process trusts the issuing CA",
    'database.ssl_mode',
  ],
  [
    /SASL|password must be a string/i,
    'the password is missing or incorrect: check database.password',
    'database.password',
  ],
];

/**
 * Server errors. Each row holds a SQLSTATE pattern and a description. If retrying cannot help, the row also names the
 * setting at fault.
 */
const STATES: readonly (readonly [RegExp, string, string?])[] = [
  [/^08/, 'the connection failed or was lost'],
  [/^57P0[1-5]$/, 'the server closed or refused the connection; it may be stopping, starting or restarting'],
  [/^25006$/, 'the server is read-only: it may be a replica or low on disk space'],
  [/^57014$/, 'the statement timed out or was cancelled'],
  [/^55P03$/, 'timed out waiting for a lock'],
  [/^25P0[34]$/, 'the transaction timed out'],
  [/^53300$/, 'the server has too many connections: lower database.max_open_conns or raise max_connections'],
  [/^53/, 'the server has run out of a resource such as disk space or memory: check the PostgreSQL log'],
  [/^40/, 'the transaction conflicted with another transaction'],
  [/^ZKKEY$/, 'the database was replaced or restored, and this process is reloading its data keys'],
  [/^28/, 'authentication failed: check database.user and database.password', 'database.user'],
  [/^3D000$/, 'the database does not exist: create it, or check database.database', 'database.database'],
  [/^58/, 'the server encountered a system error: check the PostgreSQL log'],
];

/**
 * Converts an exception from a query into a `ZkraftError`. `operation` completes the phrase "while ..." in the message.
 */
export function mapPgError(thrown: unknown, operation: string): ZkraftError {
  if (thrown instanceof ZkraftError) return thrown;
  const { code, message, table, constraint } = (thrown ?? {}) as PgErrorLike;
  const text = typeof message === 'string' ? message : '';
  const names = [table, constraint].filter((name): name is string => typeof name === 'string' && name !== '');

  const unavailable = (reason: string, field?: string): ZkraftError =>
    new ZkraftError('database_unavailable', `PostgreSQL request failed while ${operation}: ${reason}`, {
      cause: sanitizedCause(code, names),
      ...(field !== undefined && { field }),
    });

  if (typeof code === 'string') {
    if (SYSTEM_CODES.has(code)) return unavailable(`the server cannot be reached (${code})`);
    const state = STATES.find(([pattern]) => pattern.test(code));
    if (state) return unavailable(state[1], state[2]);
    if (code === '42P01' || code === '42703' || code === '42883') {
      return new ZkraftError(
        'schema_outdated',
        'a table, column or function is missing from the database: run zkraft admin migrate up',
        {
          cause: sanitizedCause(code, names),
        },
      );
    }
  }
  // Node.js throws an AggregateError when all of a host's addresses fail. Report the first failure.
  if (thrown instanceof AggregateError && thrown.errors.length > 0) return mapPgError(thrown.errors[0], operation);
  if (/after calling end on the pool/i.test(text)) {
    return new ZkraftError('shutting_down', 'the database client is closed', { cause: sanitizedCause(code, names) });
  }
  const known = DRIVER_TEXTS.find(([pattern]) => pattern.test(text));
  if (known) return unavailable(known[1], known[2]);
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
  return cause;
}
