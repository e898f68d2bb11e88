/**
 * Stores CAs and certificates as pairs of files, `NAME.crt` and `NAME.key`. Private keys are created with mode 0600, and
 * each file is replaced atomically.
 *
 * The `write` functions serve `zkraft admin certs`, and replace files only if `force` is true. The `ensure` functions
 * serve `zkraft cluster`, and write only what is missing or due for renewal.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync, lstatSync } from 'node:fs';
import { chmod, rm } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import {
  diskFailure,
  hideFromGit,
  makePrivateDirectory,
  messageOf,
  readTextFile,
  replaceFile,
  shellPath,
  ZkraftError,
} from '../common/index.ts';
import {
  type CertificatePair,
  checkNodeName,
  constrainCa,
  createCa,
  defaultRole,
  hasRole,
  issueCertificate,
  listsExactly,
  type Role,
  type Validity,
} from '../common/x509/index.ts';
import { createKeyFile } from '../launch/encryption.ts';

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export interface WriteOptions extends Validity {
  readonly dir: string;
  /** Whether to replace existing files. */
  readonly force: boolean;
}

export interface Renewal {
  readonly now: Date;
  /** Whether to replace certificates that are still good. */
  readonly renew?: boolean | undefined;
}

export const CA_DAYS = 3_650;
/** Apple's clients accept at most 825 days. The hour by which a certificate is backdated counts as the 825th. */
export const GATEWAY_DAYS = 824;
export const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];
const CA_NAME = 'ca';
const RENEWAL_MS = 60 * 86_400_000;

export const caFiles = (dir: string): CertificateFiles => filesOf(dir, CA_NAME);

/** The CA's certificate without name constraints, for nodes. It exists only if `ca.crt`, for clients, has constraints. */
export const INTERNAL_CA = 'internal-ca.crt';

/** Returns the CA certificate in `dir` that coordinators, workers and `zkraft admin raft` should trust. */
export const nodeCaFile = (dir: string): string =>
  existsSync(join(dir, INTERNAL_CA)) ? join(dir, INTERNAL_CA) : caFiles(dir).certFile;

/**
 * Creates a CA in `dir`, whose `ca.crt` permits only `hosts` if they are given. Rejects with `usage`, `file_exists` or
 * `config_invalid`.
 */
export async function writeCa(
  name: string,
  { dir, force, ...validity }: WriteOptions,
  hosts?: readonly string[],
): Promise<CertificateFiles> {
  const files = caFiles(dir);
  const out = join(dir, '..');
  const isContainers = ['raft', 'grpc'].includes(basename(resolve(dir))) && existsSync(join(out, 'encryption-key'));
  if (isContainers || existsSync(join(dir, 'cluster.yaml'))) {
    throw new ZkraftError('usage', `zkraft cluster init manages the CA in ${dir}`, {
      field: 'dir',
      remedy:
        `replace it with zkraft cluster init --out ${shellPath(out)} --new-ca ${isContainers ? '--containers' : ''}`.trim(),
    });
  }
  const certFile = join(dir, INTERNAL_CA);
  checkOverwrite(files, force, 'all certificates issued by the old CA must then be reissued', certFile);
  const ca = await createCa(name, validity);
  await writePair(files, hosts ? { ...ca, cert: await constrainCa(ca, hosts, validity.now) } : ca, force);
  await (hosts ? writePair({ ...files, certFile }, ca, true) : rm(certFile, { force: true }));
  return files;
}

/** Creates a CA unless its certificate exists and `replace` is false, and returns whether it did. */
export async function ensureCa(files: CertificateFiles, name: string, now: Date, replace = false): Promise<boolean> {
  if (!replace && existsSync(files.certFile)) return false;
  await writePair(files, await createCa(name, { now, days: CA_DAYS }), true);
  return true;
}

/**
 * Issues a certificate that lasts for `days`, or until the CA expires, and returns whether it did. Keeps an existing one
 * with that lifetime, CA, `hosts` and `role` that is valid for another 60 days. The CA's key is read only to issue one.
 */
export async function ensureCertificate(
  ca: CertificateFiles,
  files: CertificateFiles,
  name: string,
  hosts: readonly string[],
  { now, renew }: Renewal,
  role: Role = defaultRole(hosts),
  days = CA_DAYS,
): Promise<boolean> {
  const isGood = async (): Promise<boolean> => {
    const certificate = new X509Certificate(readTextFile(files.certFile));
    const issuer = new X509Certificate(readTextFile(ca.certFile));
    const fromMs = Date.parse(certificate.validFrom);
    const toMs = Date.parse(certificate.validTo);
    return (
      certificate.checkPrivateKey(createPrivateKey(readTextFile(files.keyFile))) &&
      certificate.verify(issuer.publicKey) &&
      listsExactly(certificate, hosts) &&
      hasRole(certificate.toLegacyObject().subject, role) &&
      // A certificate that is not valid yet was issued while the clock was ahead.
      fromMs <= now.getTime() &&
      toMs >= now.getTime() + RENEWAL_MS &&
      toMs >= Math.min(Date.parse(issuer.validTo), fromMs + days * 86_400_000)
    );
  };
  if (!renew && (await isGood().catch(() => false))) return false;
  await writePair(files, await issueCertificate(await readCa(ca), name, hosts, { now, days, role }), true);
  return true;
}

/** Issues a node certificate from the CA in `dir`. Rejects with `usage`, `file_exists` or `config_invalid`. */
export async function writeCertificate(
  name: string,
  hosts: readonly string[],
  { dir, force, ...options }: WriteOptions & { readonly role?: Role },
): Promise<CertificateFiles> {
  if ([`${CA_NAME}.crt`, INTERNAL_CA].includes(`${checkNodeName(name).toLowerCase()}.crt`)) {
    throw new ZkraftError('usage', `the name "${name}" is reserved for the CA`, {
      field: 'name',
      remedy: 'choose another node name',
    });
  }
  const files = filesOf(dir, name);
  checkOverwrite(files, force, 'restart the node afterwards to load the new certificate');
  const pair = await issueCertificate(await readCa(caFiles(dir)), name, hosts, options);
  await writePair(files, pair, force);
  return files;
}

export async function readCa({ certFile, keyFile }: CertificateFiles): Promise<CertificatePair> {
  const dir = dirname(certFile);
  const read = (file: string): string => {
    try {
      return readTextFile(file);
    } catch (error) {
      throw new ZkraftError('config_invalid', `cannot read the CA in ${dir} (${messageOf(error)})`, {
        field: 'dir',
        cause: error,
        remedy: `restore the file, or create a CA with zkraft admin certs init --dir ${shellPath(dir)}`,
      });
    }
  };
  return { cert: read(certFile), key: read(keyFile) };
}

export const filesOf = (dir: string, name: string): CertificateFiles => ({
  certFile: join(dir, `${name}.crt`),
  keyFile: join(dir, `${name}.key`),
});

/** Unlike `existsSync`, also finds a link whose target is missing. */
const isTaken = (path: string): boolean =>
  existsSync(`${dirname(path)}/`) && lstatSync(path, { throwIfNoEntry: false }) !== undefined;

function checkOverwrite(
  { certFile, keyFile }: CertificateFiles,
  force: boolean,
  consequence: string,
  ...others: string[]
): void {
  if (force) return;
  const file = [certFile, keyFile, ...others].find(isTaken);
  if (file === undefined) return;
  throw new ZkraftError('file_exists', `${file} already exists`, {
    field: 'force',
    remedy: `use --force to replace it (${consequence})`,
  });
}

/** Writes the key first, so that an interrupted write never leaves a certificate without a key file. */
async function writePair(
  { certFile, keyFile }: CertificateFiles,
  { cert, key }: CertificatePair,
  force: boolean,
): Promise<void> {
  try {
    await makePrivateDirectory(dirname(keyFile));
    // Without `force`, fail if another process has created the key in the meantime.
    await (force ? replaceFile(keyFile, key) : createKeyFile(keyFile, key.trimEnd()));
    await hideFromGit(keyFile);
    await replaceFile(certFile, cert);
    await chmod(certFile, 0o644);
  } catch (error) {
    throw diskFailure(error, certFile, 'config_invalid');
  }
}
