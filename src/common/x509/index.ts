/**
 * Creates X.509 v3 certificates with ECDSA P-256 keys (RFC 5280, RFC 5480): a CA that cannot have intermediate CAs, a
 * constrained certificate of that CA for clients, and certificates that are valid for one role.
 */
import { createPrivateKey, KeyObject, webcrypto, X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import type { JsonGeneralName } from '@peculiar/x509';
import { ZkraftError } from '../core/errors.ts';
import { sha256Hex } from '../node/digest.ts';

/** A certificate and its unencrypted private key, both PEM-encoded. */
export interface CertificatePair {
  readonly cert: string;
  readonly key: string;
}

/** A validity period. It starts one hour before `now`, to allow for clock skew, and ends `days` after `now`. */
export interface Validity {
  readonly now: Date;
  readonly days: number;
}

/**
 * What the holder of a certificate may do. The subject carries it as the organizational unit `zkraft-ROLE`.
 *
 * - `coordinator`: be a Raft peer, administer Raft, and serve its hosts.
 * - `operator`: administer Raft.
 * - `server`: serve its hosts, as a gateway, the workers' port and PostgreSQL do.
 * - `worker`: connect to the workers' port.
 */
export const ROLES = ['coordinator', 'operator', 'server', 'worker'] as const;
export type Role = (typeof ROLES)[number];

export const isServerRole = (role: Role): boolean => role === 'coordinator' || role === 'server';

/** Returns the role that `issueCertificate` gives if none is requested. It never has access to Raft. */
export const defaultRole = (hosts: readonly string[]): Role => (hosts.length > 0 ? 'server' : 'worker');

/** A certificate's subject, as Node.js reports it. */
export type SubjectFields = { readonly [Field in 'CN' | 'OU']?: string | readonly string[] | undefined };

export const hasRole = (subject: SubjectFields | undefined, role: Role): boolean =>
  [subject?.OU].flat().includes(`zkraft-${role}`);

/**
 * A reserved name (RFC 6761) for servers and constraints that have only IP addresses. Without a DNS name, constraints
 * would permit all DNS names, and OpenSSL would test a common name such as 10.0.0.1 as one.
 */
const NO_DNS_NAME = 'zkraft.invalid';
const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const DAY_MS = 86_400_000;
const CLOCK_SKEW_MS = 3_600_000;
const DAYS_MAX = 36_500;
/** Maximum length of a common name, as specified by X.520. */
const NAME_CHARS_MAX = 64;
const HOSTS_MAX = 64;
const DNS_LABEL = /^(?!-)[A-Za-z0-9-]{1,63}(?<!-)$/;

/** Creates a self-signed CA. Rejects with `usage` for an invalid name or validity period. */
export async function createCa(name: string, validity: Validity): Promise<CertificatePair> {
  if (name.length === 0 || name.length > NAME_CHARS_MAX || /\p{Cc}/u.test(name)) {
    throw usage('name', `the CA name must have 1 to ${NAME_CHARS_MAX} printable characters`);
  }
  const { x509 } = await import('./libraries.ts');
  const keys = await generateKeys();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: new x509.Name([{ CN: [{ utf8String: name }] }]),
    ...validityDates(validity),
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return toPem(certificate.rawData, keys.privateKey);
}

/**
 * Returns a second self-signed PEM certificate for the name and key of a CA from `createCa`. A client that trusts it
 * accepts the CA's certificates only for TLS servers, and only for `hosts` and their subdomains.
 */
export async function constrainCa(ca: CertificatePair, hosts: readonly string[], now: Date): Promise<string> {
  const signingKey = await importCaKey(ca, now);
  const { x509 } = await import('./libraries.ts');
  const { subjectName, notBefore, notAfter, publicKey, extensions } = new x509.X509Certificate(ca.cert);
  const { id, value } = await constraintsOf(hosts);
  const certificate = await x509.X509CertificateGenerator.create({
    subject: subjectName,
    issuer: subjectName,
    notBefore,
    notAfter,
    publicKey,
    signingKey,
    signingAlgorithm: ALGORITHM,
    extensions: [
      ...extensions,
      new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
      new x509.Extension(id, true, value),
    ],
  });
  return new X509Certificate(new Uint8Array(certificate.rawData)).toString();
}

/** Returns whether a PEM certificate has exactly the constraints that `constrainCa` gives it for `hosts`. */
export const isConstrainedTo = async (cert: string, hosts: readonly string[]): Promise<boolean> =>
  new X509Certificate(cert).raw.includes(Buffer.from((await constraintsOf(hosts)).value));

/** Returns whether two PEM certificates are well-formed and certify the same public key. */
export function haveSameKey(a: string, b: string): boolean {
  try {
    return new X509Certificate(a).publicKey.equals(new X509Certificate(b).publicKey);
  } catch {
    return false;
  }
}

/** Returns the `hosts` that the name constraints of a PEM CA certificate, if it has any, do not permit. */
export async function hostsOutside(cert: string, hosts: readonly string[]): Promise<string[]> {
  const { permits } = await import('./name-constraints.ts');
  const { raw } = new X509Certificate(cert);
  return hosts.filter((host) => !permits(raw, altNameOf(host).value));
}

async function constraintsOf(hosts: readonly string[]) {
  const { constraintsFor } = await import('./name-constraints.ts');
  return constraintsFor([NO_DNS_NAME, ...hosts.map((host) => altNameOf(host).value)]);
}

/**
 * Issues a certificate whose common name is `name`, and which expires no later than the CA. A server's certificate lists
 * `hosts`, and is also valid for TLS clients. The other roles have no hosts, and are valid only for TLS clients.
 *
 * Rejects with `usage` for an invalid argument and with `config_invalid` for an unusable CA.
 */
export async function issueCertificate(
  ca: CertificatePair,
  name: string,
  hosts: readonly string[],
  { role = defaultRole(hosts), ...validity }: Validity & { readonly role?: Role | undefined },
): Promise<CertificatePair> {
  if (!isServerRole(role) && hosts.length > 0)
    throw usage('hosts', `a certificate with the role ${role} cannot be used by a server`, 'omit --hosts');
  const signingKey = await importCaKey(ca, validity.now);
  const { privateKey, publicKey } = await generateKeys();
  const subject = { name: checkNodeName(name), role, publicKey, altNames: subjectAltNames(hosts) };
  return toPem(await signCertificate(ca, signingKey, subject, validityDates(validity)), privateKey);
}

/**
 * Issues a PEM certificate for an existing P-256 key. The certificate is valid only for TLS clients, lists no hosts,
 * and expires at `notAfter` or with the CA. It is valid from the start of the CA's validity, so that a fast clock cannot
 * postdate it. Rejects with `config_invalid` for an unusable CA.
 */
export async function issueClientCertificate(
  ca: CertificatePair,
  name: string,
  key: KeyObject,
  now: Date,
  notAfter: Date,
): Promise<string> {
  const spki = key.export({ type: 'spki', format: 'der' });
  const publicKey = await webcrypto.subtle.importKey('spki', spki, ALGORITHM, true, ['verify']);
  const subject = { name, publicKey, altNames: [] };
  const dates = {
    notBefore: new Date(new X509Certificate(ca.cert).validFrom),
    notAfter: wholeSeconds(notAfter.getTime()),
  };
  const der = await signCertificate(ca, await importCaKey(ca, now), subject, dates);
  return new X509Certificate(new Uint8Array(der)).toString();
}

/** Returns the hex SHA-256 of a public key's DER SubjectPublicKeyInfo, which is the pin of RFC 7469. */
export const keyFingerprint = (key: KeyObject): string => sha256Hex(key.export({ type: 'spki', format: 'der' }));

/** Parses all certificates of a PEM bundle. */
export const parseCertificates = (pem: string): X509Certificate[] =>
  (pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []).map(
    (block) => new X509Certificate(block),
  );

interface Subject {
  readonly name: string;
  readonly publicKey: webcrypto.CryptoKey;
  readonly altNames: readonly JsonGeneralName[];
  /** Absent for a joined worker, whose CA certifies nothing else. */
  readonly role?: Role;
}

export interface CertificateExpiry {
  /** The setting that names the file. */
  readonly setting: string;
  readonly isCa: boolean;
  readonly expiresAtMs: number;
}

/** Describes the certificate that expires first in a PEM file, of the CA certificates and of the others. */
export function expiriesOf(setting: string, pem = ''): CertificateExpiry[] {
  const all = parseCertificates(pem).map(({ ca, validTo }) => ({
    setting,
    isCa: ca,
    expiresAtMs: Date.parse(validTo),
  }));
  all.sort((a, b) => a.expiresAtMs - b.expiresAtMs);
  return [false, true].flatMap((wanted) => all.find(({ isCa }) => isCa === wanted) ?? []);
}

/** Returns a DER end-entity certificate that expires no later than the CA. */
async function signCertificate(
  ca: CertificatePair,
  signingKey: webcrypto.CryptoKey,
  { name, publicKey, altNames, role }: Subject,
  { notBefore, notAfter }: { readonly notBefore: Date; readonly notAfter: Date },
): Promise<ArrayBuffer> {
  const { x509 } = await import('./libraries.ts');
  const issuer = new x509.X509Certificate(new X509Certificate(ca.cert).raw);
  // Tools derive key identifiers in different ways, and a certificate must refer to its issuer by the issuer's own
  // identifier. Derive an identifier only if the CA certificate has none.
  const { keyId } =
    issuer.getExtension(x509.SubjectKeyIdentifierExtension) ??
    (await x509.SubjectKeyIdentifierExtension.create(issuer.publicKey));
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const certificate = await x509.X509CertificateGenerator.create({
    subject: new x509.Name([
      ...(role ? [{ OU: [{ utf8String: `zkraft-${role}` }] }] : []),
      { CN: [{ utf8String: name }] },
    ]),
    issuer: issuer.subjectName,
    notBefore,
    notAfter: notAfter < issuer.notAfter ? notAfter : issuer.notAfter,
    publicKey,
    signingKey,
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension(altNames.length > 0 ? [serverAuth, clientAuth] : [clientAuth]),
      ...(altNames.length > 0 ? [new x509.SubjectAlternativeNameExtension([...altNames])] : []),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
      new x509.AuthorityKeyIdentifierExtension(keyId),
    ],
  });
  return certificate.rawData;
}

/** Returns `name` if it is valid both as a common name and as a portable file name. Throws `usage` otherwise. */
export function checkNodeName(name: string): string {
  if (/^[A-Za-z0-9][A-Za-z0-9._-]*$/.test(name) && name.length <= NAME_CHARS_MAX && !name.endsWith('.')) return name;
  throw usage(
    'name',
    `invalid node name "${name}"`,
    `use up to ${NAME_CHARS_MAX} letters, digits, dots, hyphens and underscores, starting with a letter or digit and not ending with a dot`,
  );
}

/**
 * Returns the CA's private key. Throws `config_invalid` unless `cert` is a CA certificate that has not expired at `now`
 * and `key` is the matching P-256 key.
 */
function importCaKey({ cert, key }: CertificatePair, now: Date): Promise<webcrypto.CryptoKey> {
  const invalid = (message: string, cause?: unknown): ZkraftError =>
    new ZkraftError('config_invalid', message, { field: 'dir', cause });
  let certificate: X509Certificate;
  let privateKey: KeyObject;
  try {
    certificate = new X509Certificate(cert);
    privateKey = createPrivateKey(key);
  } catch (error) {
    throw invalid('the CA must consist of a PEM certificate and an unencrypted PEM private key', error);
  }
  if (privateKey.asymmetricKeyDetails?.namedCurve !== 'prime256v1') {
    throw invalid('the CA key is not an ECDSA P-256 key; issue certificates with the tool that created this CA');
  }
  if (!certificate.checkPrivateKey(privateKey))
    throw invalid('the CA key does not match the CA certificate; restore the matching key or create a new CA');
  if (!certificate.ca)
    throw invalid(
      'the issuer certificate is not a CA certificate, so it cannot sign node certificates; create a CA with zkraft admin certs init',
    );
  if (Date.parse(certificate.validTo) <= now.getTime()) {
    throw invalid(
      `the CA expired on ${certificate.validTo}; if zkraft cluster init created it, repeat that with --new-ca; otherwise run zkraft admin certs init --force, then reissue all certificates`,
    );
  }
  const pkcs8 = privateKey.export({ type: 'pkcs8', format: 'der' });
  return webcrypto.subtle.importKey('pkcs8', pkcs8, ALGORITHM, false, ['sign']);
}

function validityDates({ now, days }: Validity) {
  if (!Number.isSafeInteger(days) || days < 1 || days > DAYS_MAX) {
    throw usage('days', `days must be an integer from 1 to ${DAYS_MAX}; got ${days}`);
  }
  const nowMs = now.getTime();
  return { notBefore: wholeSeconds(nowMs - CLOCK_SKEW_MS), notAfter: wholeSeconds(nowMs + days * DAY_MS) };
}

/** Rounds a time down, because RFC 5280 does not allow fractional seconds in validity dates. */
const wholeSeconds = (ms: number): Date => new Date(Math.floor(ms / 1_000) * 1_000);

/** Returns whether a certificate from `issueCertificate` lists `hosts` and no others. */
export const listsExactly = (certificate: X509Certificate, hosts: readonly string[]): boolean =>
  hosts.every((host) => (isIP(host) ? certificate.checkIP(host) : certificate.checkHost(host))) &&
  (certificate.subjectAltName?.split(', ').length ?? 0) === subjectAltNames(hosts).length;

function subjectAltNames(hosts: readonly string[]): JsonGeneralName[] {
  if (hosts.length > HOSTS_MAX) {
    throw usage('hosts', `a certificate can list at most ${HOSTS_MAX} hosts; got ${hosts.length}`);
  }
  const lacksDnsName = hosts.length > 0 && !hosts.some(isDnsName);
  return [...new Set(hosts), ...(lacksDnsName ? [NO_DNS_NAME] : [])].map(altNameOf);
}

function altNameOf(host: string): JsonGeneralName {
  if (isDnsName(host)) return { type: 'dns', value: host };
  if (isIP(host) === 4) return { type: 'ip', value: host };
  if (isIP(host) === 0) throw usage('hosts', `host "${host}" is not a DNS name or an IP address`);
  // Drop the zone ID, and let the URL parser convert an embedded IPv4 address to hexadecimal groups.
  return { type: 'ip', value: new URL(`http://[${host.split('%', 1)[0]}]`).hostname.slice(1, -1) };
}

/** Checks DNS name syntax. The first label may be a wildcard if at least two labels follow it. */
export function isDnsName(name: string): boolean {
  const labels = name.split('.');
  const [first = '', ...rest] = labels;
  // Reject a name whose last label is numeric, because such a name is an IPv4 address, possibly a mistyped one.
  if (name.length > 253 || /^\d+$/.test(labels.at(-1) ?? '')) return false;
  return (DNS_LABEL.test(first) || (first === '*' && rest.length >= 2)) && rest.every((label) => DNS_LABEL.test(label));
}

const generateKeys = () => webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);

const toPem = (der: ArrayBuffer, privateKey: webcrypto.CryptoKey): CertificatePair => ({
  cert: new X509Certificate(new Uint8Array(der)).toString(),
  key: KeyObject.from(privateKey).export({ type: 'pkcs8', format: 'pem' }).toString(),
});

const usage = (field: string, message: string, remedy?: string): ZkraftError =>
  new ZkraftError('usage', message, { field, remedy });
