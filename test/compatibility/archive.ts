/** Packs the recorded networks of a release, and unpacks one for another directory, other ports and another date. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createPublicKey, sign, X509Certificate } from 'node:crypto';
import { chmodSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';
import { AsnConvert } from '@peculiar/asn1-schema';
import { Certificate, Validity } from '@peculiar/asn1-x509';
import { replaceFileSync } from '../../src/common/index.ts';
import { chooseAccount } from '../../src/dev/postgres/account.ts';
import { restrictTo } from '../../src/dev/postgres/layout.ts';
import { freePorts } from '../support/free-port.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { ARCHIVED_KINDS, BACKUP_FILE, DATA, type Expected, type Kind, NETWORKS_FILE } from './data-set.ts';
import { Network, PORTS, type Site } from './network.ts';

/** The files of a PostgreSQL server depend on its version and platform, so the backup stands in for them. zkraft does not read the others. */
const NOT_ARCHIVED = ['network/postgres/server', 'network/postgres/postgres.log', 'network/logs/*', '*.sol'];
const PEM = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** Returns the contents of `NETWORKS_FILE` for the networks in `parent`. */
export function pack(parent: string): Buffer {
  const excluded = NOT_ARCHIVED.map((path) => `--exclude=${path}`);
  const options = ['--owner=0', '--group=0', '--numeric-owner', '--warning=no-file-ignored', ...excluded];
  const tar = execFileSync('tar', ['-c', ...options, '-C', parent, ...ARCHIVED_KINDS], { maxBuffer: 2 ** 30 });
  const params = { [constants.BROTLI_PARAM_QUALITY]: 10, [constants.BROTLI_PARAM_LGWIN]: 24 };
  return brotliCompressSync(tar, { params });
}

/** Unpacks a network of a data set into a temporary directory. */
export async function unpack(release: string, kind: Exclude<Kind, 'server'>): Promise<Site> {
  const site = { kind, dir: temporaryDirectory('data-set'), firstPort: await freePorts(PORTS) };
  const extract = ['-x', '--no-same-owner', '-C', site.dir];
  if (kind === 'backup') {
    execFileSync('tar', [...extract, '-zf', join(DATA, release, BACKUP_FILE)]);
    return site;
  }
  const input = brotliDecompressSync(readFileSync(join(DATA, release, NETWORKS_FILE)));
  execFileSync('tar', [...extract, '--strip-components=1', kind], { input });
  relocate(site);
  if (kind === 'cluster') await restoreServer(site);
  return site;
}

/** Replaces the directory and the ports of the recording in the text files, and moves the certificates' dates by its age. */
function relocate({ dir, firstPort }: Site): void {
  const { origin }: Required<Expected> = JSON.parse(readFileSync(join(dir, 'expected.json'), 'utf8'));
  const paths = readdirSync(dir, { recursive: true, encoding: 'utf8' }).map((path) => join(dir, path));
  const keys = paths.filter((path) => path.endsWith('ca.key')).map((path) => readFileSync(path, 'utf8'));
  const ageMs = Date.now() - origin.atMs;
  // Signatures are random, and the copies of a certificate must stay equal.
  const moved = new Map<string, string>();
  const moveCertificate = (found: string): string => {
    const isInJson = found.includes('\\n');
    const pem = found.replaceAll('\\n', '\n');
    const replacement = moved.get(pem) ?? postpone(pem, ageMs, keys);
    moved.set(pem, replacement);
    return isInJson ? replacement.replaceAll('\n', '\\n') : replacement;
  };
  const movePort = (port: string): string => {
    const offset = Number(port) - origin.firstPort;
    return offset >= 0 && offset < PORTS ? String(firstPort + offset) : port;
  };
  // The manifest of a backup has the digests of its files.
  for (const path of paths.filter((path) => /\.(json|yaml|crt)$/.test(path) && !path.startsWith(`${dir}/backup/`))) {
    const text = readFileSync(path, 'utf8')
      .replaceAll(origin.dir, dir)
      .replaceAll(encodeURIComponent(origin.dir), encodeURIComponent(dir))
      .replaceAll(/(?<=127\.0\.0\.1:|port"?: ?)\d+/g, movePort)
      .replaceAll(PEM, moveCertificate);
    // Some of the files are read-only.
    replaceFileSync(path, text, statSync(path).mode);
  }
}

/** Returns the certificate with both dates `ms` later, signed again by the one of the CA `keys` that issued it. */
function postpone(pem: string, ms: number, keys: readonly string[]): string {
  const original = new X509Certificate(pem);
  const key = keys.find((key) => original.verify(createPublicKey(key))) ?? assert.fail(`no CA for ${original.subject}`);
  const later = (date: string): Date => new Date(Date.parse(date) + 1_000 * Math.floor(ms / 1_000));
  const certificate = AsnConvert.parse(original.raw, Certificate);
  const { tbsCertificate } = certificate;
  tbsCertificate.validity = new Validity({ notBefore: later(original.validFrom), notAfter: later(original.validTo) });
  const signature = sign('sha256', Buffer.from(AsnConvert.serialize(tbsCertificate)), key);
  certificate.signatureValue = new Uint8Array(signature).buffer;
  return new X509Certificate(Buffer.from(AsnConvert.serialize(certificate))).toString().trim();
}

/** Gives postgres.json this machine's account and an empty server directory, and restores the database into that. */
async function restoreServer(site: Site): Promise<void> {
  const network = new Network(site);
  const account = chooseAccount(undefined);
  const record = network.path('network/postgres/postgres.json');
  writeFileSync(record, readFileSync(record, 'utf8').replace(/(?<="uid": )\d+/, String(account.uid)));
  for (const path of ['.', 'network', 'network/postgres']) chmodSync(network.path(path), 0o755);
  mkdirSync(network.path('network/postgres/server'));
  restrictTo(account, network.path('network/postgres/server'));
  await network.run('admin restore --dir network --from backup --only database', {});
}
