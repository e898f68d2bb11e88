/**
 * Converts a database URL or individual settings into a list of hosts and a `pg` configuration.
 *
 * In both the URL and the settings, TLS modes mean the same as in libpq: `require` encrypts without verification,
 * `verify-ca` verifies the certificate chain, and `verify-full` also verifies the host name. `prefer` and `allow` are
 * rejected, because `pg` cannot fall back between encrypted and unencrypted connections.
 */

import { Client, type ClientConfig } from 'pg';
import { ZkraftError } from '../common/index.ts';
import { DEFAULT_SETTINGS } from '../config/index.ts';

const SSL_MODES = ['disable', 'require', 'verify-ca', 'verify-full'] as const;

export interface DatabaseOptions {
  /** A `postgresql://` URL, which may list several hosts. If it is set, the other fields are ignored. */
  readonly connectionString?: string;
  readonly host?: string;
  readonly port?: number;
  readonly database?: string;
  readonly user?: string;
  readonly password?: string;
  readonly sslMode?: string;
}

/** The role in the URL of the embedded database of `zkraft dev`, which runs one transaction at a time. */
export const EMBEDDED_ROLE = 'zkraft_embedded';
/** Time for which a client of the embedded database waits for its turn, in addition to its other time limits. */
export const EMBEDDED_WAIT_MS = 240_000;

export const isEmbedded = ({ connectionString = '' }: DatabaseOptions): boolean =>
  connectionString.startsWith(`postgresql://${EMBEDDED_ROLE}@/`);

export interface Host {
  /** A host name, an IP address or the directory of a Unix socket. */
  readonly host: string;
  readonly port: number;
}

export interface Target {
  /** The hosts in their configured order. There is at least one. */
  readonly hosts: readonly Host[];
  /** Whether a server that does not accept writes must be passed over. */
  readonly needsPrimary: boolean;
  /** The credentials, database name and TLS settings, which all hosts share. */
  readonly config: ClientConfig;
}

/** Throws `config_invalid` for an invalid URL or TLS mode, without quoting the URL, which it calls `urlName`. */
export function parseDatabaseOptions(options: DatabaseOptions, urlName = 'DATABASE_URL'): Target {
  if (options.connectionString !== undefined) return parseUrl(options.connectionString, urlName);
  const host = options.host ?? DEFAULT_SETTINGS['database.host'];
  const port = options.port ?? DEFAULT_SETTINGS['database.port'];
  const config = {
    host,
    port,
    ...(options.database === undefined ? {} : { database: options.database }),
    ...(options.user === undefined ? {} : { user: options.user }),
    ...(options.password === undefined || options.password === '' ? {} : { password: options.password }),
    ssl: sslOf(options.sslMode ?? DEFAULT_SETTINGS['database.ssl_mode'], 'database.ssl_mode'),
  };
  return { hosts: [{ host, port }], needsPrimary: false, config };
}

function parseUrl(url: string, name: string): Target {
  const invalidUrl = (problem: string) =>
    new ZkraftError('config_invalid', `${name} ${problem}`, { field: 'database.url' });
  const parts = /^(postgres(?:ql)?:\/\/(?:[^/?]*@)?)([^/?]*)([^?]*\??(.*))$/s.exec(url);
  if (parts === null) throw invalidUrl('must begin with postgresql:// or postgres://');
  const [, start, authority = '', rest, search] = parts;
  const query = new URLSearchParams(search);
  const attributes = query.get('target_session_attrs') ?? 'any';
  if (!['any', 'read-write', 'primary'].includes(attributes)) {
    throw invalidUrl(
      'must have target_session_attrs=read-write, primary or any, because zkraft writes to the database',
    );
  }
  const mode = query.get('sslmode');
  if (mode !== null) sslOf(mode, `sslmode in ${name}`);
  // The TLS modes of `pg` differ from those of libpq by default.
  const compatibility = mode === null || query.has('uselibpqcompat') ? '' : '&uselibpqcompat=true';
  // `pg` reads only one host.
  const config = { connectionString: `${start}${authority.split(',')[0]}${rest}${compatibility}` };
  try {
    // The constructor parses the URL and reads the certificate files named in it, but does not connect.
    new Client(config);
    const hosts = hostsOf(authority, query);
    // Unlike libpq, `pg` would apply PGSSLMODE to a Unix socket, on which PostgreSQL has no TLS.
    const withoutTls = hosts.every(({ host }) => host.startsWith('/')) && { ssl: false };
    return { hosts, needsPrimary: hosts.length > 1 || attributes !== 'any', config: { ...config, ...withoutTls } };
  } catch {
    // Omit the cause, which contains the URL and thus the password.
    throw invalidUrl(
      'is invalid: it must have the form postgresql://user:password@host:port[,host:port...]/database, and any certificate files named in the URL must be readable',
    );
  }
}

/**
 * Reads `host:port,[address]:port` and the parameters `host` and `port`, which take precedence, as libpq does. A
 * single `port` parameter applies to all hosts. Throws if the lists are malformed.
 */
function hostsOf(authority: string, query: URLSearchParams): Host[] {
  const entries = authority.split(',').map((entry) => {
    const match = /^(?:\[(.+)\]|([^:[\]]*))(?::(\d*))?$/.exec(entry);
    if (match === null) throw new SyntaxError('invalid host');
    return { host: decodeURIComponent(match[1] ?? match[2] ?? ''), port: match[3] ?? '' };
  });
  const names = query.get('host')?.split(',') ?? entries.map(({ host }) => host);
  const ports = query.get('port')?.split(',') ?? entries.map(({ port }) => port);
  if (ports.length !== 1 && ports.length !== names.length) throw new RangeError('the lists differ in length');
  // The defaults come from PGHOST and PGPORT, if they are set.
  const defaults = new Client();
  return names.map((name, i) => {
    const port = Number((ports[i] ?? ports[0]) || defaults.port);
    if (!Number.isInteger(port) || port < 1 || port > 65_535) throw new RangeError('invalid port');
    return { host: name || defaults.host, port };
  });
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
