/** Keeps the files of `zkraft cluster init --containers` in Secrets: creates the missing ones, and renews certificates. */
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { tryReadFile, ZkraftError } from '../common/index.ts';
import { COORDINATORS, initContainers } from '../deploy/init.ts';
import type { SecretData, SecretStore } from './secret-store.ts';

export const MASTER_KEY = 'master-key';
const TRIAL_DATABASE = 'trial-database';

/** Returns the URL of the trial's PostgreSQL. That server has no TLS, and a network policy admits only the release's pods. */
export const trialUrl = ({ password }: SecretData): string =>
  `postgres://zkraft:${password}@postgres/zkraft?sslmode=disable`;

const named = (...paths: string[]): SecretData =>
  Object.fromEntries(paths.map((path) => [path.replace('/', '-'), path]));
const ofBothCas = (...names: string[]): string[] =>
  ['raft', 'grpc'].flatMap((ca) => names.map((name) => `${ca}/${name}`));

/**
 * The file behind each key of each Secret. Secrets are written in this order, so that an interrupted run loses nothing
 * from which a stored value was derived.
 */
const FILES: Readonly<Record<string, SecretData>> = {
  [MASTER_KEY]: { key: 'encryption-key' },
  [TRIAL_DATABASE]: { password: 'database-password' },
  'api-key': { key: 'api-key' },
  'gateway-tokens': named('api-key.sha256', 'metrics-token'),
  'certificate-authorities': named(...ofBothCas('ca.crt', 'ca.key')),
  'coordinator-keys': named(
    'worker-token',
    'grpc/worker-ca.crt',
    'grpc/worker-ca.key',
    ...ofBothCas('ca.crt', ...COORDINATORS.flatMap((name) => [`${name}.crt`, `${name}.key`])),
  ),
};

export interface SecretsOptions {
  readonly now: Date;
  /** Whether the chart runs its own PostgreSQL server. */
  readonly isTrial: boolean;
  /** Whether data exists that only the existing master key can decrypt. */
  readonly hasData: boolean;
}

/** Returns the names of the Secrets that it wrote. Rejects with `encryption_key_missing` before it writes any. */
export async function ensureSecrets(store: SecretStore, { now, isTrial, hasData }: SecretsOptions): Promise<string[]> {
  const secrets = [];
  for (const [name, files] of Object.entries(FILES))
    if (isTrial || name !== TRIAL_DATABASE) secrets.push({ name, files, stored: await store.read(name) });
  if (!secrets[0]?.stored?.key && (hasData || secrets.some(({ stored }) => stored !== undefined))) {
    throw new ZkraftError(
      'encryption_key_missing',
      `the Secret ${MASTER_KEY} is missing or has no entry "key", and a new master key could not decrypt the existing data`,
      { remedy: `create it from your copy with kubectl create secret generic ${MASTER_KEY} --from-file=key=FILE` },
    );
  }

  const out = await mkdtemp(join(tmpdir(), 'zkraft-secrets-'));
  try {
    for (const { files, stored } of secrets) {
      for (const [key, path] of Object.entries(files)) {
        if (stored?.[key] === undefined) continue;
        await mkdir(dirname(join(out, path)), { recursive: true });
        await writeFile(join(out, path), stored[key]);
      }
    }
    await initContainers({ out, now });
    const written = [];
    for (const { name, files, stored } of secrets) {
      const data = { ...stored };
      for (const [key, path] of Object.entries(files)) {
        const text = tryReadFile(join(out, path));
        if (text !== undefined) data[key] = text;
      }
      if (name === TRIAL_DATABASE) data.url = trialUrl(data);
      if (isDeepStrictEqual(data, stored ?? {})) continue;
      await (stored === undefined ? store.create(name, data) : store.replace(name, data));
      written.push(name);
    }
    return written;
  } finally {
    await rm(out, { recursive: true });
  }
}
