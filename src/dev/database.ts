/** Chooses and starts the database of a local network: embedded, a private server, or one that the user provides. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Logger, lockDir, messageOf, tryReadTextFile, ZkraftError } from '../common/index.ts';
import { parseMasterKeys } from '../launch/encryption.ts';
import { inspectDirectory } from '../raft/index.ts';
import { masterKeyId, parseDatabaseOptions, readSchemaVersion, sql, withConnection } from '../store/index.ts';
import { devRaftDir, encryptionKeyFile, postgresDir } from './local-network.ts';
import { describePostgresBinaries, startEmbeddedPostgres, startPrivatePostgres } from './postgres/index.ts';
import { type DatabaseKind, KIND_ENTRIES, LOCK, openDir, storedKind } from './postgres/layout.ts';

/** The value of `--database`, or of `--database-url`. */
export type DatabaseChoice = 'auto' | 'embedded' | 'server' | { readonly url: string };

export interface LocalDatabase {
  readonly kind: DatabaseKind;
  /** The URL of an external database may contain a password. */
  readonly connectionString: string;
  /** Directory of a private server's files. It is outside the network's directory if the server cannot reach that. */
  readonly serverDir?: string;
  /** Promise that resolves when the database has stopped for good, with the error to report if that was not requested. */
  readonly exited: Promise<ZkraftError>;
  /** Stops the database, unless it is external, and unlocks the directory. */
  stop(): Promise<void>;
}

const FLAGS = { embedded: '--database embedded', server: '--database server', external: '--database-url URL' };

/**
 * Locks the network's directory `dir` and starts its database. Rejects with `config_invalid` if the directory has another
 * kind of database, with `foreign_cluster` if an external database belongs to another network, or with `usage`, `already_running`,
 * `postgres_missing`, `postgres_failed`, `database_unavailable` or `cancelled`.
 */
export async function startLocalDatabase(
  dir: string,
  choice: DatabaseChoice,
  options: { readonly logger?: Logger; readonly signal?: AbortSignal | undefined } = {},
): Promise<LocalDatabase> {
  const stored = storedKind(postgresDir(dir));
  const requested = typeof choice === 'string' ? choice : 'external';
  if (stored !== undefined && stored !== requested && (requested !== 'auto' || stored === 'external')) {
    throw new ZkraftError(
      'config_invalid',
      `the network in ${dir} keeps its data in the database of zkraft dev ${FLAGS[stored]}`,
      {
        field: 'database',
        remedy: 'start it with that option, or rename that directory to start a new, empty network',
      },
    );
  }
  if (typeof choice !== 'string') return await openExternal(dir, choice.url, options.signal);
  const kind = stored ?? (choice !== 'auto' ? choice : (await describePostgresBinaries()) ? 'server' : 'embedded');
  if (kind === 'embedded') return { kind, ...(await startEmbeddedPostgres({ dir: postgresDir(dir), ...options })) };
  const server = await startPrivatePostgres({ dir: postgresDir(dir), restart: true, ...options });
  const message = `the private PostgreSQL server in ${dir} keeps exiting`;
  const remedy = 'see postgres/postgres.log there';
  return {
    kind,
    ...server,
    exited: server.exited.then((reason) => new ZkraftError('postgres_failed', `${message}: ${reason}`, { remedy })),
  };
}

/** The URL is not saved, so that the files of a cloned project cannot direct private inputs to another machine. */
async function openExternal(dir: string, connectionString: string, signal?: AbortSignal): Promise<LocalDatabase> {
  try {
    parseDatabaseOptions({ connectionString }, '--database-url');
  } catch (error) {
    throw new ZkraftError('usage', messageOf(error), { field: 'database-url' });
  }
  const lock = await lockDir(openDir(postgresDir(dir)), { ...LOCK, signal });
  try {
    if (await belongsToAnotherNetwork(dir, connectionString)) {
      throw new ZkraftError(
        'foreign_cluster',
        `the database of --database-url belongs to another network than the one in ${dir}, and zkraft dev would serve its data without an API key; nothing was changed. Create an empty database for this network, or select the other dev network with --data-dir`,
        { field: 'database-url' },
      );
    }
    writeFileSync(join(postgresDir(dir), KIND_ENTRIES.external), '');
  } catch (error) {
    lock.release();
    throw error;
  }
  return { kind: 'external', connectionString, exited: new Promise(() => {}), stop: async () => lock.release() };
}

const ownerQuery = (ownKeys: readonly string[]) => sql<{ cluster_id: string | null; has_other_keys: boolean }>`
SELECT (SELECT cluster_id FROM cluster),
  EXISTS (SELECT FROM api_keys) OR EXISTS (SELECT FROM data_keys WHERE master_key_id <> ALL(${ownKeys})) AS has_other_keys`;

/** A database belongs to the cluster that has claimed it. Before a claim, only its keys show that it is in use. */
async function belongsToAnotherNetwork(dir: string, connectionString: string): Promise<boolean> {
  const keyFile = encryptionKeyFile(dir);
  const ownKeys = parseMasterKeys(tryReadTextFile(keyFile) ?? '', `file ${keyFile}`).map(masterKeyId);
  const owner = await withConnection({ connectionString }, 'opening the database of --database-url', async (run) =>
    (await readSchemaVersion(run)) > 0 ? (await run(ownerQuery(ownKeys)))[0] : undefined,
  );
  if (owner === undefined) return false;
  if (owner.cluster_id === null) return owner.has_other_keys;
  const raftDir = devRaftDir(dir);
  return !existsSync(raftDir) || (await inspectDirectory(raftDir)).identity.clusterId !== owner.cluster_id;
}
