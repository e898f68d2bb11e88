/**
 * Entry point of the Helm chart's jobs: `node dist/src/kubernetes/main.js PROGRAM JSON`. The JSON argument holds the
 * chart's values for the program, and the environment holds the settings. See README.md.
 */
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { createBackup, listBackups, restoreBackup, rotateBackups } from '../backup/index.ts';
import { createClient } from '../client/index.ts';
import { messageOf, ZkraftError } from '../common/index.ts';
import { createLogger } from '../common/logging/index.ts';
import { loadConfig, SETTING_KEYS, SETTINGS } from '../config/index.ts';
import { databaseOptions, openServiceStore } from '../launch/database.ts';
import { masterKeysOf, parseMasterKeys } from '../launch/encryption.ts';
import { s3OptionsOf } from '../launch/s3.ts';
import { createVerifier } from '../prover/verifier/node.ts';
import {
  advisoryLockKey,
  checkMasterKeys,
  masterKeyId,
  migrate,
  readSchemaVersion,
  sql,
  withConnection,
} from '../store/index.ts';
import { type ChartPool, reconcileInvitations } from './invitations.ts';
import { clusterSecrets } from './secret-store.ts';
import { ensureSecrets, MASTER_KEY, trialUrl } from './secrets.ts';

const BACKUPS = '/backups';
const INVITATIONS_INTERVAL_MS = 5_000;
/** Time for which a restore waits for the database to start and for the services to stop. */
const RESTORE_WAIT_MS = 240_000;
/** Time for which the test waits for its proof. It allows for a pool that starts from zero on a new node. */
const TEST_WAIT_MS = 900_000;

const logger = createLogger({ level: 'info', format: 'console', output: 'stdout' });
const stop = new AbortController();
const { signal } = stop;
// The first process of a container ignores signals for which it has no handler.
process.once('SIGTERM', () => stop.abort());

interface Preparation {
  /** The path of each `settings` value of the chart, and the settings that result from it. */
  readonly settings: readonly (readonly [string, object])[];
  readonly databaseSecret: string;
  readonly isTrial: boolean;
  /** The Secret with the credentials for S3, or the empty string. */
  readonly s3Secret: string;
  readonly restore: Restore;
}

interface Restore {
  /** The name of the backup to restore, `latest`, or the empty string for no restore. */
  readonly from: string;
  readonly replaceDatabase: string;
  readonly confirmLosses: boolean;
}

/** Runs before Helm changes anything: checks the values and the database, provides the Secrets and migrates the schema. */
async function prepare({ settings, databaseSecret, isTrial, s3Secret, restore }: Preparation): Promise<void> {
  for (const [path, values] of settings) checkSettings(path, values);
  if (s3Secret) await requireSecret('s3.secret', s3Secret, ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY']);
  if (!isTrial) await requireSecret('database.secret', databaseSecret, ['url']);
  const found = await inspectDatabase(databaseSecret, isTrial).catch((thrown: unknown) => {
    const { code, message } = ZkraftError.from(thrown);
    // The trial profile's PostgreSQL is installed after this job, so the services create the schema when they start.
    if (isTrial && code === 'database_unavailable') return undefined;
    const remedy = `check the URL in the Secret ${databaseSecret}, which also needs an entry for the file in sslrootcert`;
    throw new ZkraftError('config_invalid', `database.secret: ${message}`, { remedy });
  });
  if (restore.from && found && (found.hasSchema || restore.replaceDatabase) && restore.replaceDatabase !== found.name) {
    const message = `restore.replaceDatabase must be ${found.name}, to confirm that the restore may replace the contents of that database`;
    throw new ZkraftError('config_invalid', message);
  }
  const hasData = Boolean(restore.from || found?.keyIds.length);
  const written = await ensureSecrets(clusterSecrets, { now: new Date(), isTrial, hasData });
  logger.info({ written }, 'the Secrets are up to date');
  const keys = parseMasterKeys((await clusterSecrets.read(MASTER_KEY))?.key ?? '', `the Secret ${MASTER_KEY}`);
  if (found === undefined || restore.from) return;
  checkMasterKeys(
    `the Secret ${MASTER_KEY} is not that of this database: the database`,
    found.keyIds,
    keys.map(masterKeyId),
  );
  const { current } = await migrate(found.database, 'up', {
    onProgress: (_, step) => logger.info({ step }, 'migrating'),
  });
  logger.info({ version: current }, 'the schema is up to date');
}

async function requireSecret(field: string, name: string, keys: readonly string[]): Promise<void> {
  const secret = await clusterSecrets.read(name);
  if (keys.every((key) => secret?.[key])) return;
  const files = keys.map((key) => `--from-file=${key}=FILE`).join(' ');
  const command = `kubectl --namespace NAMESPACE create secret generic ${name} ${files}`;
  throw new ZkraftError('config_invalid', `${field}: the Secret ${name} is missing or incomplete`, {
    remedy: `create it in the release's namespace with ${command}`,
  });
}

/** Describes the database whose URL is in a Secret, with the IDs of its master keys. Undefined if the Secret is missing. */
async function inspectDatabase(secretName: string, isTrial: boolean) {
  const secret = await clusterSecrets.read(secretName);
  if (secret === undefined) return undefined;
  // The trial's Secret may still hold the URL of an earlier release, which `ensureSecrets` replaces later.
  const entries = isTrial ? { url: trialUrl(secret) } : secret;
  // Write each entry of the Secret to a file, because the URL's sslrootcert can name a CA file that is stored beside it.
  for (const [key, text] of Object.entries(entries)) await writeFile(join(tmpdir(), key), text);
  const database = databaseOptions(loadConfig({ env: { ZKRAFT_DATABASE_URL_FILE: join(tmpdir(), 'url') } }));
  return await withConnection(database, 'checking the database', async (run) => {
    const hasSchema = (await readSchemaVersion(run)) > 0;
    const keys = hasSchema
      ? await run(sql<{ master_key_id: string }>`SELECT DISTINCT master_key_id FROM data_keys`)
      : [];
    const [row] = await run(sql<{ current_database: string }>`SELECT current_database()`);
    return { database, hasSchema, keyIds: keys.map((key) => key.master_key_id), name: row?.current_database };
  });
}

/** Throws `config_invalid`, and names the value, if a service would reject the settings or they contain a secret. */
function checkSettings(path: string, values: object): void {
  try {
    const config = loadConfig({ file: 'values', text: JSON.stringify(values) });
    const secret = SETTING_KEYS.find((key) => 'secret' in SETTINGS[key] && config.sourceOf(key) !== 'default');
    if (secret !== undefined) throw new Error(`${secret} is a secret, which values must not contain; remove it`);
  } catch (error) {
    throw new ZkraftError('config_invalid', `${path}: ${messageOf(error)}`);
  }
}

async function invitations(pools: readonly ChartPool[]): Promise<void> {
  const store = await openServiceStore(loadConfig({ env: process.env }), logger);
  for (let logged = ''; !signal.aborted; await sleep(INVITATIONS_INTERVAL_MS, 0, { signal }).catch(() => {})) {
    const problem = await reconcileInvitations(pools, store.workerRequests, clusterSecrets, logger).then(
      () => '',
      messageOf,
    );
    if (problem !== '' && problem !== logged) logger.warn(`could not check the invitations; will retry: ${problem}`);
    if (problem === '' && logged !== '') logger.info('the invitations are up to date');
    logged = problem;
  }
  await store.close();
}

async function backup({ keep, withoutFiles }: { keep: number; withoutFiles: boolean }): Promise<void> {
  const config = loadConfig({ env: process.env });
  const [database, s3] = [databaseOptions(config), s3OptionsOf(config)];
  const { dir, bytes } = await withConnection(database, 'excluding other backups', async (run) => {
    // A run would take another's unfinished backup for an abandoned one. The volume may be too full for a lock file.
    await run(sql`BEGIN`);
    await run(sql`SELECT pg_advisory_xact_lock(${advisoryLockKey('backup')})`);
    return await rotateBackups({
      dir: BACKUPS,
      keep,
      now: new Date(),
      create: (to) => createBackup({ to, database, s3, withoutFiles, raftDir: undefined, env: process.env, signal }),
      onRemove: (name, reason) => logger[reason === 'number' ? 'info' : 'warn']({ name, reason }, 'removed a backup'),
    });
  });
  logger.info({ dir, bytes, kept: (await listBackups(BACKUPS)).complete }, 'backup complete');
}

async function restore({ from, replaceDatabase, confirmLosses }: Restore): Promise<void> {
  const { complete } = await listBackups(BACKUPS);
  const name = from === 'latest' ? complete.at(-1) : complete.find((other) => other === from);
  if (name === undefined) {
    const message = `restore.from: the volume has no backup "${from}"; it has ${complete.join(', ') || 'none'}`;
    throw new ZkraftError('backup_invalid', message);
  }
  const config = loadConfig({ env: process.env });
  for (const endMs = performance.now() + RESTORE_WAIT_MS; ; await sleep(5_000, 0, { signal })) {
    try {
      const { database, undone } = await restoreBackup({
        from: join(BACKUPS, name),
        only: 'database',
        database: databaseOptions(config),
        encryptionKeys: masterKeysOf(config),
        s3: s3OptionsOf(config),
        raftDir: undefined,
        replaceDatabase: replaceDatabase || undefined,
        replaceOption: (database) => `restore.replaceDatabase=${database}`,
        confirmsLosses: confirmLosses,
        confirmOption: 'restore.confirmLosses=true',
        forceNewCluster: true,
        env: process.env,
        signal,
      });
      return logger.info({ name, tasks: database?.tasks, undone }, 'restore complete');
    } catch (thrown) {
      const { code, message } = ZkraftError.from(thrown);
      if (!['already_running', 'database_unavailable'].includes(code) || performance.now() > endMs) throw thrown;
      logger.info(`waiting: ${message}`);
    }
  }
}

/** Submits a Merkle task with a random statement, so that no earlier proof can answer it, and verifies the proof. */
async function test({ url, depth }: { url: string; depth: number }): Promise<void> {
  // The chart declares the connections within the cluster private.
  const client = createClient({ url, apiKey: process.env.ZKRAFT_API_KEY?.trim(), allowPlaintext: true });
  const externalHash = String(Math.floor(Math.random() * 2 ** 52));
  const request = { leaves: ['1', '2'], leaf_index: 1, depth, external_hash: externalHash };
  const { task_id: id } = await client.submitMerkleTask(request, { signal }).catch((error: ZkraftError) => {
    if (error.code !== 'single_party_key') throw error;
    const remedy = `install a ceremony key with zkraft circuits set-key merkle-${depth} --zkey FILE --ptau FILE, or set the value allowSinglePartyKeys to true if every verifier trusts that party`;
    throw new ZkraftError(error.code, error.problem, { remedy });
  });
  logger.info({ task_id: id }, 'waiting for the proof');
  const task = await client.waitForTask(id, { signal, timeoutMs: TEST_WAIT_MS });
  if (task.status !== 'completed') throw new Error(`the task is ${task.status}; run zkraft tasks show ${id}`);
  const key = await client.verificationKey(task.circuit_id, task.circuit_version, { signal });
  const { proof, public_signals: signals } = task;
  const isValid = signals.includes(externalHash) && (await (await createVerifier()).verify(key, proof, signals));
  if (!isValid) throw new Error(`the proof of task ${id} is invalid`);
  logger.info({ task_id: id, circuit_id: task.circuit_id }, 'the proof is valid');
}

const PROGRAMS = { prepare, invitations, backup, restore, test };
const [program, values = ''] = process.argv.slice(2);
try {
  await PROGRAMS[program as keyof typeof PROGRAMS](JSON.parse(values));
} catch (error) {
  for (const line of ZkraftError.from(error).lines) logger.error(line);
  process.exitCode = 1;
}
