/**
 * Converts a database URL or individual settings into a `pg` configuration, and opens maintenance connections.
 *
 * In both the URL and the settings, TLS modes mean the same as in libpq: `require` encrypts without verification,
 * `verify-ca` verifies the certificate chain, and `verify-full` also verifies the host name. `prefer` and `allow` are
 * rejected, because `pg` cannot fall back between encrypted and unencrypted connections.
 */

import { Client, type ClientConfig } from 'pg';
import { ZkraftError } from '../common/index.ts';
import { DEFAULT_SETTINGS } from '../config/index.ts';
import { mapPgError } from './pg-errors.ts';

const SSL_MODES = ['disable', 'require', 'verify-ca', 'verify-full'] as const;

export interface DatabaseOptions {
  /** A `postgresql://` URL. If it is set, the other fields are ignored. */
  readonly connectionString?: string;
  readonly host?: string;
  readonly port?: number;
  readonly database?: string;
  readonly user?: string;
  readonly password?: string;
  readonly sslMode?: string;
}

const CONNECT_MS = 5_000;

/** Builds a `pg` configuration. Throws `config_invalid` for an invalid URL or TLS mode, without quoting the URL. */
export function clientConfig(options: DatabaseOptions, applicationName = 'zkraft'): ClientConfig {
  const common: ClientConfig = {
    application_name: applicationName,
    connectionTimeoutMillis: CONNECT_MS,
    keepAlive: true,
    keepAliveInitialDelayMillis: 10_000,
  };
  if (options.connectionString !== undefined) {
    const config = { ...common, connectionString: libpqUrl(options.connectionString) };
    try {
      // Construct a client only to validate the URL. The constructor parses the URL and reads the certificate files
      // named in the URL, but does not connect.
      new Client(config);
    } catch {
      // Omit the cause, which contains the URL and thus the password.
      throw new ZkraftError(
        'config_invalid',
        'DATABASE_URL is invalid: it must have the form postgresql://user:password@host:port/database, and any certificate files named in the URL must be readable',
        { field: 'database.url' },
      );
    }
    return config;
  }
  const mode = options.sslMode ?? DEFAULT_SETTINGS['database.ssl_mode'];
  return {
    ...common,
    host: options.host ?? DEFAULT_SETTINGS['database.host'],
    port: options.port ?? DEFAULT_SETTINGS['database.port'],
    ...(options.database === undefined ? {} : { database: options.database }),
    ...(options.user === undefined ? {} : { user: options.user }),
    ...(options.password === undefined || options.password === '' ? {} : { password: options.password }),
    ssl: sslOf(mode, 'database.ssl_mode'),
  };
}

function sslOf(mode: string, field: string): ClientConfig['ssl'] {
  switch (mode) {
    case 'disable':
      return false;
    case 'require':
      return { rejectUnauthorized: false };
    case 'verify-ca':
      return { checkServerIdentity: () => undefined };
    case 'verify-full':
      return {};
    default:
      throw new ZkraftError('config_invalid', `${field} is "${mode}"; it must be one of ${SSL_MODES.join(', ')}`, {
        field,
      });
  }
}

/** Validates the URL and enables libpq's TLS semantics, which differ from the defaults of `pg`. */
function libpqUrl(url: string): string {
  if (!/^(postgres|postgresql):\/\//.test(url)) {
    throw new ZkraftError('config_invalid', 'DATABASE_URL must begin with postgresql:// or postgres://', {
      field: 'database.url',
    });
  }
  const mode = /[?&]sslmode=([^&]*)/.exec(url)?.[1];
  if (mode === undefined) return url;
  sslOf(mode, 'sslmode in DATABASE_URL');
  if (/[?&]uselibpqcompat=/.test(url)) return url;
  return `${url}&uselibpqcompat=true`;
}

/** The `application_name` that distinguishes maintenance connections from those of coordinators and gateways. */
export const MAINTENANCE_CONNECTION = 'zkraft-dump';

/**
 * Disables `transaction_timeout` (PostgreSQL 17 and later) for the connection. A value set for the role or database
 * could otherwise abort a dump's long transaction.
 */
const NO_TRANSACTION_TIMEOUT = `
  SELECT set_config('transaction_timeout', '0', false) WHERE current_setting('server_version_num')::int >= 170000`;

/**
 * Runs `work` on a new connection that has no statement or transaction timeout. Errors are converted by `mapPgError`;
 * `operation` completes the phrase "while ..." in the error messages.
 */
export async function withConnection<T>(
  options: DatabaseOptions,
  operation: string,
  work: (client: Client) => Promise<T>,
  applicationName = MAINTENANCE_CONNECTION,
): Promise<T> {
  const client = new Client(clientConfig(options, applicationName));
  // Ignore error events, which would crash the process without a listener. The affected query reports the failure.
  client.on('error', () => {});
  try {
    await client.connect();
    await client.query('SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0');
    await client.query(NO_TRANSACTION_TIMEOUT);
    return await work(client);
  } catch (error) {
    throw mapPgError(error, operation);
  } finally {
    await client.end().catch(() => {});
  }
}
