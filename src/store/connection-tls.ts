import { type ConnectionOptions, createSecureContext, rootCertificates } from 'node:tls';
import type { Client } from 'pg';
import { isLoopback, messageOf, readTextFile, systemCodeOf, tryReadFile } from '../common/index.ts';
import { findPathViolation } from '../config/index.ts';
import { ConnectionFailure } from './pg-errors.ts';

const SSL_MODES = ['disable', 'require', 'verify-ca', 'verify-full'] as const;
type SslMode = (typeof SSL_MODES)[number];

/** The parameters of a URL that `resolveTls` applies, and that `pg` must therefore not see. */
export const TLS_PARAMETERS = ['ssl', 'sslmode', 'sslrootcert', 'sslcert', 'sslkey'];

/** The value of `sslrootcert` that names the system's CAs instead of a file. */
const SYSTEM = 'system';
/** The CA bundles of Debian, Red Hat, SUSE, and Alpine and macOS. */
const SYSTEM_BUNDLES = [
  '/etc/ssl/certs/ca-certificates.crt',
  '/etc/pki/tls/certs/ca-bundle.crt',
  '/etc/ssl/ca-bundle.pem',
  '/etc/ssl/cert.pem',
];

export interface Tls {
  modeOf(host: string): SslMode;
  /** Returns the `ssl` option of `pg`. */
  optionsOf(host: string): ConnectionOptions | false;
  /** Returns the trusted CAs in PEM format. */
  cas(): string;
  /** The files of the client's certificate and key. */
  readonly certFile: string | undefined;
  readonly keyFile: string | undefined;
  readonly needsChannelBinding: boolean;
}

/**
 * Reads the parameters of a URL, and the variables PGSSLROOTCERT and PGCHANNELBINDING in place of missing ones. Throws
 * the result of `invalid` for an unusable value. The problem does not quote the value, which may hold a secret.
 */
export function resolveTls(
  parameters: Readonly<Record<string, string | undefined>>,
  hosts: readonly string[],
  env: NodeJS.ProcessEnv,
  invalid: (problem: string) => Error,
): Tls {
  const { ssl, sslmode, sslrootcert, sslcert, sslkey, sslnegotiation } = parameters;
  const binding = parameters.channel_binding ?? (env.PGCHANNELBINDING || 'prefer');
  if (!['disable', 'prefer', 'require'].includes(binding))
    throw invalid('has an invalid channel_binding (or PGCHANNELBINDING); it must be disable, prefer or require');
  if (sslmode !== undefined && !SSL_MODES.includes(sslmode as SslMode))
    throw invalid(`has an invalid sslmode; it must be one of ${SSL_MODES.join(', ')}`);
  if (ssl !== undefined && ssl !== 'true') throw invalid('has the parameter ssl; replace it with sslmode');

  const needsChannelBinding = binding === 'require';
  // A loopback address can be a tunnel to another machine.
  const asksForTls = needsChannelBinding || sslnegotiation === 'direct' || ssl || sslrootcert || sslcert || sslkey;
  const requestedFor = (host: string): SslMode => {
    if (host.startsWith('/')) return 'disable';
    return (sslmode as SslMode | undefined) ?? (isLoopback(host) && !asksForTls ? 'disable' : 'verify-full');
  };
  const usesTls = hosts.some((host) => requestedFor(host) !== 'disable');
  const rootCert = sslrootcert || (usesTls && env.PGSSLROOTCERT) || undefined;
  // As in libpq, `require` verifies the chain if there is a CA.
  const modeOf = (host: string): SslMode =>
    requestedFor(host) === 'require' && rootCert !== undefined ? 'verify-ca' : requestedFor(host);
  // Anybody can obtain a certificate for some name from a public CA.
  if (rootCert === SYSTEM && sslmode !== undefined && sslmode !== 'verify-full')
    throw invalid('has sslrootcert=system (or PGSSLROOTCERT), which needs sslmode=verify-full; use that mode');
  if (rootCert === undefined && sslmode === 'verify-ca')
    throw invalid("has sslmode=verify-ca, which needs sslrootcert; add sslrootcert=FILE with the server's CA");

  const read = (name: string, path: string | undefined): string | undefined => {
    if (!path) return undefined;
    const violation = findPathViolation(path);
    if (violation !== undefined) throw invalid(`has a path in ${name} that ${violation}`);
    try {
      return readTextFile(path);
    } catch (error) {
      const reason = systemCodeOf(error) ?? messageOf(error);
      throw invalid(`has a file in ${name} that cannot be read (${reason}); check its path and its mode`);
    }
  };
  const ca = rootCert === SYSTEM ? systemCas(env) : read(sslrootcert ? 'sslrootcert' : 'PGSSLROOTCERT', rootCert);
  // Node.js would replace an empty list with its own CAs.
  if (ca === '') throw invalid("has an empty file in sslrootcert; put the server's CA there");
  const files = { ca, cert: read('sslcert', sslcert), key: read('sslkey', sslkey) };
  let context: ConnectionOptions = {};
  try {
    // The connections share a context, because parsing the system's CAs blocks the event loop.
    if (Object.values(files).some(Boolean)) context = { secureContext: createSecureContext(files) };
  } catch {
    throw invalid('must name a certificate and its unencrypted key, in PEM format, in sslcert and sslkey');
  }

  const options: Record<SslMode, ConnectionOptions | false> = {
    disable: false,
    require: { ...context, rejectUnauthorized: false },
    'verify-ca': { ...context, rejectUnauthorized: true, checkServerIdentity: () => undefined },
    'verify-full': { ...context, rejectUnauthorized: true },
  };
  return {
    modeOf,
    optionsOf: (host) => options[modeOf(host)],
    cas: () => ca ?? nodeCas(env),
    certFile: sslcert,
    keyFile: sslkey,
    needsChannelBinding,
  };
}

/** Returns the CAs that Node.js trusts. Like Node.js, it ignores an unreadable file. */
const nodeCas = (env: NodeJS.ProcessEnv): string =>
  [...rootCertificates, tryReadFile(env.NODE_EXTRA_CA_CERTS ?? '') ?? ''].join('\n');

/** Returns the operating system's CAs, and those of Node.js, because a container image may have no others. */
function systemCas(env: NodeJS.ProcessEnv): string {
  const bundles = env.SSL_CERT_FILE ? [env.SSL_CERT_FILE] : SYSTEM_BUNDLES;
  return [nodeCas(env), bundles.map((file) => tryReadFile(file)).find(Boolean) ?? ''].join('\n');
}

/** Applies `tls` to a client that is about to connect to `host`. */
export function protect(client: Client, host: string, tls: Tls): void {
  // `pg` takes the option when a client is created, but a pool creates clients before their host is known.
  for (const holder of [client, client.connection]) Object.assign(holder, { ssl: tls.optionsOf(host) });
  if (tls.needsChannelBinding) requireChannelBinding(client);
}

/**
 * Ends the connection unless the server completes SCRAM-SHA-256-PLUS, which proves that the other end of this TLS channel
 * knows the password. `pg` only prefers that method. These listeners run before its own, which would send the password.
 */
function requireChannelBinding(client: Client): void {
  const { connection } = Object.assign(client, { enableChannelBinding: true });
  const refuse = (): void => {
    connection.stream.destroy();
    const message =
      'the server did not authenticate with channel binding, which channel_binding=require demands: enable TLS and scram-sha-256 on the server, or replace that parameter with sslmode=verify-full';
    connection.emit('error', new ConnectionFailure(message, 'database.url'));
  };
  connection.on('authenticationCleartextPassword', refuse);
  connection.on('authenticationMD5Password', refuse);
  connection.on('authenticationSASL', ({ mechanisms }: { mechanisms: string[] }) => {
    if (!mechanisms.includes('SCRAM-SHA-256-PLUS')) refuse();
  });
  // A server can also skip the authentication, or its last step, in which `pg` checks the server's signature.
  connection.once('readyForQuery', refuse);
  connection.once('authenticationSASLFinal', () => connection.off('readyForQuery', refuse));
}
