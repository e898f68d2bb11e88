/** Prepares the data directory of `zkraft dev` and `zkraft cluster up`. */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import {
  confirmHolder,
  describeHolder,
  hideFromGit,
  type Logger,
  makePrivateDirectory,
  readTextFile,
  ZkraftError,
} from '../common/index.ts';
import { createKeyFile, parseMasterKeys } from '../launch/encryption.ts';
import type { ServiceStack } from '../launch/lifecycle.ts';
import {
  merkleCircuitId,
  openDirectoryArtifacts,
  publishCircuit,
  readDirectoryArtifacts,
  setUpCircuit,
} from '../prover/internal.ts';
import { checkDirectoryFormat } from '../raft/index.ts';
import { generateMasterKey, migrate, openStore, type Store, type StoreOptions } from '../store/index.ts';
import { type DatabaseChoice, type LocalDatabase, startLocalDatabase } from './database.ts';
import { devRaftDir, encryptionKeyFile, postgresDir, privatePaths } from './local-network.ts';
import { LOCK } from './postgres/layout.ts';

export interface DatabaseOptions {
  /** The network's directory, which must exist. */
  readonly dir: string;
  /** Defaults to `server`. */
  readonly database?: DatabaseChoice;
  /** Merkle tree depths for which keys are published. */
  readonly depths: readonly number[];
  /** An artifact directory, which need not exist, whose keys are copied instead of being generated again. */
  readonly reusedKeysDir?: string;
  readonly store?: Pick<StoreOptions, 'maxConnections' | 's3'>;
  readonly logger: Logger;
  readonly signal?: AbortSignal | undefined;
  /** Progress callback, with `fraction` from 0 to 1. */
  readonly onProgress: (fraction: number, stage: string) => void;
}

export interface PreparedDatabase {
  readonly postgres: LocalDatabase;
  readonly store: Store;
  /** A promise that rejects when the database has stopped for good. */
  readonly failed: Promise<never>;
}

/** Rejects with `already_running` if a network runs in `dir`. The error names the setting or flag `field`. */
export async function checkDirectoryUnused(dir: string, field: string, signal: AbortSignal | undefined): Promise<void> {
  const holder = await confirmHolder(postgresDir(dir), { ...LOCK, signal });
  if (holder === undefined) return;
  const remedy = `stop that process, or choose another directory with --${field.replace('.', '-')}`;
  throw new ZkraftError('already_running', `${dir} is in use by ${describeHolder(holder)}: ${remedy}`, { field });
}

/**
 * Throws `config_invalid` if the network in `dir` has a Raft directory of another format. Call it before starting the
 * network's database, which changes that database's files. The error names the setting or flag `field`.
 */
export function checkDataFormat(dir: string, field: string): void {
  const remedy = `use the release that created it, or move ${dir} aside to start a new network`;
  for (const raftDir of [devRaftDir(dir), join(dir, 'coordinator-1', 'raft')])
    checkDirectoryFormat(raftDir, { field, remedy });
}

/** Creates a network's directory, and hides its private data from Git. Errors name the setting or flag `field`. */
export async function createDataDirectory(dir: string, field: string, subdirectories: string[] = []): Promise<void> {
  for (const name of ['.', ...subdirectories]) {
    await makePrivateDirectory(join(dir, name)).catch((cause: Error) => {
      throw new ZkraftError('config_invalid', `cannot create ${field} ${dir}: ${cause.message}`, { field, cause });
    });
  }
  for (const path of privatePaths(dir)) await hideFromGit(path);
}

/**
 * Starts the directory's database, migrates it and publishes the keys. Closing `services` closes the
 * store and stops the database.
 */
export async function startDatabase(services: ServiceStack, options: DatabaseOptions): Promise<PreparedDatabase> {
  const { dir, logger, signal, onProgress } = options;
  onProgress(0, 'starting PostgreSQL');
  const postgres = await startLocalDatabase(dir, options.database ?? 'server', { logger, signal });
  services.addClosable('postgres', () => postgres.stop());
  const failed = postgres.exited.then((error) => Promise.reject(error));
  // Prevent an unhandled rejection: the promise also rejects during a normal shutdown, when it may have no handler.
  failed.catch(() => {});
  onProgress(0.05, 'migrating the database');
  const { connectionString } = postgres;
  await migrate(connectionString, 'up', {
    onProgress: (_, step) => onProgress(0.05, `migrating the database: ${step}`),
  });
  const store = await openStoreWithKeyFile(dir, { ...options.store, connectionString, logger });
  services.addClosable('store', () => store.close());
  await publishKeys(store, { ...options, onProgress: (fraction, stage) => onProgress(0.1 + 0.9 * fraction, stage) });
  return { postgres, store, failed };
}

/**
 * Opens the store with the master keys in the directory's key file. If the key file is missing, creates it, but only if
 * the database has no encrypted data. Rejects with `encryption_key_missing` or `encryption_key_wrong` if the file lacks
 * a required key.
 */
export async function openStoreWithKeyFile(dir: string, options: StoreOptions): Promise<Store> {
  const file = encryptionKeyFile(dir);
  const exists = existsSync(file);
  const text = exists ? readTextFile(file) : generateMasterKey();
  const encryptionKeys = parseMasterKeys(text, `file ${file}`);
  const store = await openStore({ ...options, encryptionKeys });
  try {
    const absent = (await store.encryption.status()).find((key) => !key.configured);
    if (absent !== undefined) {
      const problem = exists ? 'does not contain that key' : 'is missing';
      throw new ZkraftError(
        exists ? 'encryption_key_wrong' : 'encryption_key_missing',
        `the database in ${dir} requires the master key with ID ${absent.id}, but ${file} ${problem}`,
        { remedy: `restore the file from your copy, or move ${dir} aside to start without the stored trees and tasks` },
      );
    }
    if (encryptionKeys.length === 0) {
      throw new ZkraftError('encryption_key_missing', `${file} is empty`, {
        remedy: 'delete the file to generate a new key',
      });
    }
    if (!exists) await createKeyFile(file, text);
    return store;
  } catch (error) {
    await store.close();
    throw error;
  }
}

/** Generates any Merkle circuit keys that are missing from `dir`, and publishes the circuits to the database. */
export async function publishKeys(
  store: Store,
  { dir, depths, reusedKeysDir, onProgress, signal }: Omit<DatabaseOptions, 'logger'>,
): Promise<void> {
  const local = await openDirectoryArtifacts(join(dir, 'artifacts'));
  const share = 1 / depths.length;
  for (const [i, depth] of depths.entries()) {
    if (reusedKeysDir !== undefined) {
      // Keys that are missing or damaged there are generated.
      await publishCircuit(readDirectoryArtifacts(reusedKeysDir), local, merkleCircuitId(depth)).catch(() => {});
    }
    const circuit = await setUpCircuit({
      circuitId: merkleCircuitId(depth),
      artifacts: local,
      onProgress: (stage, fraction) => {
        if (stage !== 'done') onProgress(share * (i + fraction), `keys for depth ${depth}: ${stage}`);
      },
      ...(signal === undefined ? {} : { signal }),
    });
    await publishCircuit(local, store.artifacts, circuit.circuitId);
    onProgress(share * (i + 1), `keys for depth ${depth}`);
    signal?.throwIfAborted();
  }
}
