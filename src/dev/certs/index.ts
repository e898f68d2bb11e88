/**
 * Stores a development CA and its certificates in one directory: `ca.crt`, `ca.key`, and `NAME.crt` and `NAME.key` for
 * each node. Private keys are created with mode 0600.
 *
 * Existing files are replaced only if `force` is true. Each file is replaced atomically.
 */
import { randomBytes, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { link, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { makeDirectory, ZkraftError } from '../../common/index.ts';
import {
  type CertificatePair,
  checkNodeName,
  createCa,
  issueCertificate,
  type Validity,
} from '../../common/x509/index.ts';

export { type CertificatePair, createCa, issueCertificate } from '../../common/x509/index.ts';

export interface CertificateFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

export interface WriteOptions extends Validity {
  readonly dir: string;
  /** Whether to replace existing files. */
  readonly force: boolean;
}

const CA_NAME = 'ca';
const RENEWAL_MS = 60 * 86_400_000;

export const caFiles = (dir: string): CertificateFiles => filesOf(dir, CA_NAME);

/** Creates a CA in `dir`. Rejects with `usage`, `file_exists` or `config_invalid`. */
export async function writeCa(name: string, { dir, force, ...validity }: WriteOptions): Promise<CertificateFiles> {
  const files = caFiles(dir);
  checkOverwrite(files, force, 'all certificates issued by the old CA must then be reissued');
  const pair = await createCa(name, validity);
  await makeDirectory(dir, 0o700);
  await writePair(files, pair, force);
  return files;
}

/** Returns true if a node's certificate or key file is missing, or if the certificate expires within 60 days. */
export async function needsCertificate(name: string, dir: string, now: Date): Promise<boolean> {
  const { certFile, keyFile } = filesOf(dir, name);
  if (!existsSync(certFile) || !existsSync(keyFile)) return true;
  const { validFrom, validTo } = new X509Certificate(await readFile(certFile));
  // A certificate that is not valid yet was issued while the clock was ahead.
  return Date.parse(validFrom) > now.getTime() || Date.parse(validTo) - now.getTime() < RENEWAL_MS;
}

/** Issues a node certificate from the CA in `dir`. Rejects with `usage`, `file_exists` or `config_invalid`. */
export async function writeCertificate(
  name: string,
  hosts: readonly string[],
  { dir, force, ...validity }: WriteOptions,
): Promise<CertificateFiles> {
  if (checkNodeName(name).toLowerCase() === CA_NAME) {
    throw new ZkraftError('usage', `the name "${name}" is reserved for the CA; choose another node name`, {
      field: 'name',
    });
  }
  const files = filesOf(dir, name);
  checkOverwrite(files, force, 'restart the node afterwards to load the new certificate');
  const pair = await issueCertificate(await readCa(dir), name, hosts, validity);
  await writePair(files, pair, force);
  return files;
}

async function readCa(dir: string): Promise<CertificatePair> {
  const { certFile, keyFile } = caFiles(dir);
  const read = (file: string): Promise<string> =>
    readFile(file, 'utf8').catch((error: Error) => {
      throw new ZkraftError(
        'config_invalid',
        `cannot read the CA in ${dir} (${error.message}); create one with zkraft admin certs init --dir ${dir}`,
        { field: 'dir', cause: error },
      );
    });
  return { cert: await read(certFile), key: await read(keyFile) };
}

const filesOf = (dir: string, name: string): CertificateFiles => ({
  certFile: join(dir, `${name}.crt`),
  keyFile: join(dir, `${name}.key`),
});

function checkOverwrite({ certFile, keyFile }: CertificateFiles, force: boolean, consequence: string): void {
  if (force) return;
  for (const file of [certFile, keyFile]) if (existsSync(file)) throw fileExists(file, consequence);
}

/** Writes the key first, so that an interrupted write never leaves a certificate without a key file. */
async function writePair(
  { certFile, keyFile }: CertificateFiles,
  { cert, key }: CertificatePair,
  force: boolean,
): Promise<void> {
  await write(keyFile, key, 0o600, force);
  await write(certFile, cert, 0o644, force);
}

async function write(file: string, text: string, mode: number, force: boolean): Promise<void> {
  const temporary = `${file}.${randomBytes(6).toString('hex')}.tmp`;
  try {
    await writeFile(temporary, text, { mode, flag: 'wx' });
    // Without `force`, create a hard link. Unlike `rename`, `link` fails if another process has created the file in the
    // meantime.
    if (force) await rename(temporary, file);
    else await link(temporary, file);
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'EEXIST')
      throw fileExists(file, 'another process has just created it');
    throw new ZkraftError('config_invalid', `cannot write ${file}: ${(error as Error).message}`, {
      field: 'dir',
      cause: error,
    });
  } finally {
    await rm(temporary, { force: true });
  }
}

const fileExists = (file: string, consequence: string): ZkraftError =>
  new ZkraftError('file_exists', `${file} already exists; use --force to replace it (${consequence})`, {
    field: 'force',
  });
