/** Converts a database URL or individual settings into a list of hosts, their TLS settings and a `pg` configuration. */

import { unescape as decode } from 'node:querystring';
import { Client, type ClientConfig } from 'pg';
import { ZkraftError } from '../common/index.ts';
import { DEFAULT_SETTINGS, findPathViolation } from '../config/index.ts';
import { resolveTls, TLS_PARAMETERS, type Tls } from './connection-tls.ts';

/** The `sslmode` for each value of PGSSLMODE. As in `pg`, every mode of libpq that prefers TLS verifies the server. */
const MODE_OF_VARIABLE: ReadonlyMap<string | undefined, string> = new Map([
  ['disable', 'disable'],
  ['no-verify', 'require'],
  ...['prefer', 'require', 'verify-ca', 'verify-full'].map((mode) => [mode, 'verify-full'] as const),
]);

type Query = Readonly<Record<string, string | undefined>>;

export interface DatabaseOptions {
  /** A `postgresql://` URL, which may list several hosts. If it is set, the other fields are ignored. */
  readonly connectionString?: string;
  readonly host?: string;
  readonly port?: number;
  readonly database?: string;
  readonly user?: string;
  readonly password?: string;
  /** A value of `database.ssl_mode`. */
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
  /** The credentials and the database name, which all hosts share. `protect` replaces its `ssl` for each connection. */
  readonly config: ClientConfig;
  readonly tls: Tls;
}

/** Throws `config_invalid` for an invalid URL or setting, without quoting it. The error calls the URL `urlName`. */
export function parseDatabaseOptions(
  options: DatabaseOptions,
  urlName = 'DATABASE_URL',
  env: NodeJS.ProcessEnv = process.env,
): Target {
  if (options.connectionString !== undefined) return parseUrl(options.connectionString, urlName, env);
  const host = options.host || DEFAULT_SETTINGS['database.host'];
  const port = options.port ?? DEFAULT_SETTINGS['database.port'];
  const violation = findPathViolation(host);
  if (violation !== undefined)
    throw new ZkraftError('config_invalid', `database.host ${violation}`, { field: 'database.host' });
  const config = {
    host,
    port,
    ...(options.database === undefined ? {} : { database: options.database }),
    ...(options.user === undefined ? {} : { user: options.user }),
    ...(options.password === undefined || options.password === '' ? {} : { password: options.password }),
    ssl: true,
  };
  const invalid = (problem: string) =>
    new ZkraftError('config_invalid', `the database connection ${problem}`, { field: 'database.ssl_mode' });
  const tls = resolveTls(options.sslMode === 'auto' ? {} : { sslmode: options.sslMode }, [host], env, invalid);
  return { hosts: [{ host, port }], needsPrimary: false, config, tls };
}

function parseUrl(url: string, name: string, env: NodeJS.ProcessEnv): Target {
  const invalid = (problem: string) =>
    new ZkraftError('config_invalid', `${name} ${problem}`, { field: 'database.url' });
  const parts = /^(postgres(?:ql)?:\/\/(?:[^/?]*@)?)([^/?]*)([^?]*)\??(.*)$/s.exec(url);
  if (parts === null) throw invalid('must begin with postgresql:// or postgres://');
  const [, start, authority = '', path, search = ''] = parts;
  // As in libpq, the last of several equal parameters counts.
  const query: Query = Object.fromEntries(new URLSearchParams(search));
  const attributes = query.target_session_attrs ?? 'any';
  if (!['any', 'read-write', 'primary'].includes(attributes))
    throw invalid('must have target_session_attrs=read-write, primary or any, because zkraft writes to the database');
  const others = search.split('&').filter((pair) => !TLS_PARAMETERS.includes(decode(pair.split('=')[0] ?? '')));
  // `pg` reads only one host.
  const config = { connectionString: `${start}${authority.split(',')[0]}${path}?${others.join('&')}`, ssl: true };
  let hosts: Host[];
  try {
    // The constructor parses the URL, but does not connect.
    new Client(config);
    hosts = hostsOf(authority, query);
  } catch {
    // Omit the cause, which contains the URL and thus the password.
    throw invalid('is invalid: it must have the form postgresql://user:password@host:port[,host:port...]/database');
  }
  const names = hosts.map(({ host }) => host);
  const violation = names.map(findPathViolation).find(Boolean);
  if (violation !== undefined) throw invalid(`has a host that ${violation}`);
  // The variable must not turn off what the URL asks for.
  const hasTlsParameter = [...TLS_PARAMETERS, 'sslnegotiation'].some((parameter) => parameter in query);
  const parameters = hasTlsParameter ? query : { sslmode: MODE_OF_VARIABLE.get(env.PGSSLMODE), ...query };
  const tls = resolveTls(parameters, names, env, invalid);
  return { hosts, needsPrimary: hosts.length > 1 || attributes !== 'any', config, tls };
}

/**
 * Reads `host:port,[address]:port` and the parameters `host` and `port`, which take precedence, as libpq does. A
 * single `port` parameter applies to all hosts. Throws if the lists are malformed.
 */
function hostsOf(authority: string, query: Query): Host[] {
  const entries = authority.split(',').map((entry) => {
    const match = /^(?:\[(.+)\]|([^:[\]]*))(?::(\d*))?$/.exec(entry);
    if (match === null) throw new SyntaxError('invalid host');
    return { host: decodeURIComponent(match[1] ?? match[2] ?? ''), port: match[3] ?? '' };
  });
  const names = query.host?.split(',') ?? entries.map(({ host }) => host);
  const ports = query.port?.split(',') ?? entries.map(({ port }) => port);
  if (ports.length !== 1 && ports.length !== names.length) throw new RangeError('the lists differ in length');
  // The defaults come from PGHOST and PGPORT, if they are set.
  const defaults = new Client();
  return names.map((name, i) => {
    const port = Number((ports[i] ?? ports[0]) || defaults.port);
    if (!Number.isInteger(port) || port < 1 || port > 65_535) throw new RangeError('invalid port');
    return { host: name || defaults.host, port };
  });
}
