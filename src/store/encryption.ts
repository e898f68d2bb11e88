/**
 * Encryption of private data at rest. Data keys encrypt the records: one key for all tasks (the task key), and one key
 * for each tree. The table `data_keys` holds each data key wrapped (encrypted) with a master key, which is never in the
 * database. See docs/design/store.md.
 */
import { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes } from 'node:crypto';
import { FairCache, ZkraftError } from '../common/index.ts';
import { type AuditContext, withOutcome, writeAudit } from './audit.ts';
import type { Database } from './database.ts';
import { type Run, raw, type Sql, sql } from './sql.ts';

const CIPHER = 'aes-256-gcm';
/** First byte of every record. A SQL migration cannot rewrite a record, so later releases must keep reading this format. */
const RECORD_FORMAT = 1;
const KEY_BYTES = 32;
const FINGERPRINT_BYTES = 8;
const SALT_BYTES = 12;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** The part of a header from which the record's AES key is derived. */
const PREFIX_BYTES = 1 + FINGERPRINT_BYTES + SALT_BYTES;
const HEADER_BYTES = PREFIX_BYTES + NONCE_BYTES;
/** Maximum number of records that share a salt. A batch needs one or two salts. */
const SALT_RECORDS_MAX = 1_024;

/** An AES key, and the start of the headers of the records that it encrypts. */
interface RecordKey {
  readonly prefix: Uint8Array;
  readonly key: Buffer;
}

/** A key with a new salt, and random nonces, of which the first `usedBytes` are spent. */
interface Salting extends RecordKey {
  readonly nonces: Buffer;
  usedBytes: number;
}

/** Throws `data_corrupt` if `stored` starts with another byte than `format`. `subject` names it in the message. */
export function checkFormat(subject: string, stored: Uint8Array, format: number): void {
  if (stored.length === 0 || stored[0] === format) return;
  throw new ZkraftError(
    'data_corrupt',
    `${subject} in the database has format ${stored[0]}, but this release reads only format ${format}`,
    { remedy: 'upgrade zkraft if a newer release wrote it, or else restore the database from a backup' },
  );
}

/**
 * A 32-byte key that encrypts records and computes keyed hashes. An encrypted record is 49 bytes longer than its
 * plaintext: `format | fingerprint | salt | nonce | ciphertext | tag`.
 */
export class DataKey {
  /** Public identifier of the key. */
  readonly fingerprint: Buffer;
  readonly #encryptionKey: Buffer;
  readonly #macKey: Buffer;
  #salting: Salting | undefined;
  /** The key of the record that was decrypted last. Records that were written together are usually read together. */
  #lastRead: RecordKey | undefined;

  constructor(secret: Uint8Array) {
    const derive = (label: string, bytes: number) =>
      Buffer.from(hkdfSync('sha256', secret, '', `zkraft ${label}`, bytes));
    this.fingerprint = derive('fingerprint', FINGERPRINT_BYTES);
    this.#encryptionKey = derive('encryption', KEY_BYTES);
    this.#macKey = derive('mac', KEY_BYTES);
  }

  /**
   * Encrypts a record. `identity` names the record and is authenticated, so one record cannot be substituted for
   * another.
   */
  encrypt(identity: string, plaintext: Uint8Array): Buffer {
    const salting = this.#currentSalting();
    const nonce = salting.nonces.subarray(salting.usedBytes, salting.usedBytes + NONCE_BYTES);
    salting.usedBytes += NONCE_BYTES;
    const cipher = createCipheriv(CIPHER, salting.key, nonce).setAAD(Buffer.from(identity));
    return Buffer.concat([salting.prefix, nonce, cipher.update(plaintext), cipher.final(), cipher.getAuthTag()]);
  }

  /** Decrypts a record. Throws `data_corrupt` unless this key encrypted these exact bytes for `identity`. */
  decrypt(identity: string, record: Uint8Array): Buffer {
    checkFormat('an encrypted record', record, RECORD_FORMAT);
    try {
      const prefix = record.subarray(0, PREFIX_BYTES);
      const isSameSalt = this.#lastRead !== undefined && Buffer.compare(this.#lastRead.prefix, prefix) === 0;
      if (!isSameSalt) this.#lastRead = this.#derive(new Uint8Array(prefix));
      const { key } = this.#lastRead as RecordKey;
      const nonce = record.subarray(PREFIX_BYTES, HEADER_BYTES);
      const body = record.subarray(HEADER_BYTES);
      const decipher = createDecipheriv(CIPHER, key, nonce, { authTagLength: TAG_BYTES });
      decipher.setAAD(Buffer.from(identity)).setAuthTag(body.subarray(-TAG_BYTES));
      const plaintext = decipher.update(body.subarray(0, -TAG_BYTES));
      decipher.final();
      return plaintext;
    } catch {
      // The message omits the identity, because the identity of a tree page reveals a range of leaf indices.
      throw new ZkraftError('data_corrupt', 'an encrypted record in the database is damaged or was modified', {
        remedy: 'restore the database from a backup',
      });
    }
  }

  /** Returns the HMAC-SHA-256 of `purpose` and `parts`, each prefixed with its length in bytes. */
  mac(purpose: string, ...parts: readonly (string | Uint8Array)[]): Buffer {
    const hmac = createHmac('sha256', this.#macKey);
    const length = Buffer.allocUnsafe(4);
    for (const part of [purpose, ...parts]) {
      length.writeUInt32BE(Buffer.byteLength(part));
      hmac.update(length).update(part);
    }
    return hmac.digest();
  }

  /**
   * Returns the key for the next record, with at least one unused nonce. A single AES-GCM key may encrypt only 2^32 messages
   * with random nonces (NIST SP 800-38D, section 8.3), and a data key is never replaced, so each salt gives another key.
   */
  #currentSalting(): Salting {
    if (this.#salting !== undefined && this.#salting.usedBytes < this.#salting.nonces.length) return this.#salting;
    const random = randomBytes(SALT_BYTES + SALT_RECORDS_MAX * NONCE_BYTES);
    const prefix = Buffer.concat([Buffer.of(RECORD_FORMAT), this.fingerprint, random.subarray(0, SALT_BYTES)]);
    this.#salting = { nonces: random.subarray(SALT_BYTES), usedBytes: 0, ...this.#derive(prefix) };
    // Keep no nonces for later: a virtual machine that is resumed twice from one snapshot would use them twice.
    queueMicrotask(() => {
      this.#salting = undefined;
    });
    return this.#salting;
  }

  #derive(prefix: Uint8Array): RecordKey {
    return { prefix, key: createHmac('sha256', this.#encryptionKey).update(prefix).digest() };
  }
}

/** Returns a new master key in the format of the `encryption.key` setting. */
export const generateMasterKey = (): string => randomBytes(KEY_BYTES).toString('hex');

/** Returns the public ID of a master key: 16 hexadecimal digits. */
export const masterKeyId = (secret: Uint8Array): string => new DataKey(secret).fingerprint.toString('hex');

/**
 * Throws `encryption_key_missing` or `encryption_key_wrong` unless every required master key is configured. `subject`
 * names the encrypted data in the message, for example `the backup`.
 */
export function checkMasterKeys(subject: string, requiredIds: readonly string[], configuredIds: readonly string[]) {
  const absent = requiredIds.filter((id) => !configuredIds.includes(id));
  if (absent.length === 0) return;
  const requirement = `${subject} requires the master key with ID ${absent.join(' and the key with ID ')}`;
  throw configuredIds.length === 0
    ? new ZkraftError('encryption_key_missing', `${requirement}, but encryption.key is not set`, {
        remedy: 'set ZKRAFT_ENCRYPTION_KEY_FILE to the path of the existing key file',
      })
    : new ZkraftError(
        'encryption_key_wrong',
        `${requirement}, but encryption.key contains only ${configuredIds.join(', ')}`,
        { remedy: 'add the required key to encryption.key (ZKRAFT_ENCRYPTION_KEY_FILE)' },
      );
}

export const noMasterKey = (): ZkraftError =>
  new ZkraftError('encryption_key_missing', 'encryption.key is not set', {
    remedy:
      'create a key with zkraft admin encryption generate --out FILE, and set ZKRAFT_ENCRYPTION_KEY_FILE to that file for every gateway and coordinator',
  });

export interface MasterKeyStatus {
  readonly id: string;
  /** Whether this process has the key. */
  readonly configured: boolean;
  /** Whether new data keys are wrapped with the key. */
  readonly active: boolean;
  /** Number of data keys that the key wraps. */
  readonly dataKeys: number;
}

/** ID of the task key's row. The master key that wraps this row is the active master key. */
const TASK_KEY_ID = '00000000-0000-0000-0000-000000000000';
/** Time after which the keyring reads the task key again, to detect a rotation or a replaced database. */
const REFRESH_MS = 2_000;
const TREE_KEYS_CACHED_MAX = 10_000;
const ROTATION_ROWS_MAX = 500;

interface DataKeyColumns {
  id: string;
  master_key_id: string;
  wrapped: Buffer;
}

const selectKey = (id: string) =>
  sql<DataKeyColumns>`SELECT id, master_key_id, wrapped FROM data_keys WHERE id = ${id}`;
/** Reads the task key and the IDs of all master keys in use, with one index probe for each master key. */
const SELECT_TASK_KEY = sql<DataKeyColumns & { used_ids: string[] }>`
WITH RECURSIVE used (id) AS (
  SELECT min(master_key_id) FROM data_keys
  UNION ALL
  SELECT (SELECT min(master_key_id) FROM data_keys WHERE master_key_id > used.id) FROM used WHERE used.id IS NOT NULL
)
SELECT id, master_key_id, wrapped, ARRAY(SELECT id FROM used WHERE id IS NOT NULL) AS used_ids
FROM data_keys WHERE id = '${raw(TASK_KEY_ID)}'`;
const COUNT_KEYS = sql<{ master_key_id: string; count: number; active: boolean }>`
SELECT master_key_id, count(*)::int AS count, bool_or(id = '${raw(TASK_KEY_ID)}') AS active
FROM data_keys GROUP BY 1 ORDER BY 1`;

/**
 * Creates, unwraps and caches data keys. A method that needs a master key that is not configured rejects with
 * `encryption_key_missing` or `encryption_key_wrong`.
 */
export class Keyring {
  readonly #run: Run;
  /** Master keys by ID, in the configured order. */
  readonly #masterKeys: ReadonlyMap<string, DataKey>;
  /**
   * Cached data keys by tree ID. A tree's ID is random and the tree's key never changes, so an entry is valid for any
   * database that contains the tree.
   */
  readonly #treeKeys = new FairCache<DataKey>({ max: TREE_KEYS_CACHED_MAX });
  #taskKey: DataKey | undefined;
  #refreshAtMs = 0;
  #refreshing: Promise<unknown> | undefined;
  #creating: Promise<DataKey> | undefined;

  constructor(database: Database, masterKeys: readonly Uint8Array[] = []) {
    this.#run = database.runner('accessing the data keys');
    this.#masterKeys = new Map(masterKeys.map((secret) => [masterKeyId(secret), new DataKey(secret)]));
  }

  /**
   * Returns the task key, and creates it on first use. Call this method outside transactions, because the method may
   * need its own database connection. Just after the database is replaced, the result can be the previous database's
   * key; see `confirm`.
   */
  async tasks(): Promise<DataKey> {
    if (this.#taskKey !== undefined) {
      // Check the keys in the background. A key error clears the cached task key, so the next call reports the error.
      this.check().catch(() => {});
      return this.#taskKey;
    }
    this.#creating ??= (async () => {
      const existing = await this.#readTaskKey();
      if (existing !== undefined) return existing;
      await this.#insertTaskKey(this.#run);
      return (await this.#readTaskKey()) ?? Promise.reject(databaseReplaced());
    })().finally(() => {
      this.#creating = undefined;
    });
    return this.#creating;
  }

  /**
   * Rejects with `database_unavailable` if `taskKey` is no longer the database's task key. Call this method before
   * concluding that a task's record is corrupt.
   */
  async confirm(taskKey: DataKey): Promise<void> {
    if (!(await this.#readTaskKey())?.fingerprint.equals(taskKey.fingerprint)) throw databaseReplaced();
  }

  /** Like `tasks`, but reads or creates the key in the transaction of `run`, which may be rolled back. */
  async tasksWithin(run: Run): Promise<DataKey> {
    const read = async () => (await run(selectKey(TASK_KEY_ID)))[0];
    const row = (await read()) ?? ((await this.#insertTaskKey(run).then(read)) as DataKeyColumns);
    return new DataKey(this.#unwrap(row));
  }

  /**
   * Creates a tree's key in the transaction of `run`. The key is wrapped with the database's active master key, so
   * every process that can read the existing data can also read the new tree.
   */
  async create(id: string, run: Run): Promise<DataKey> {
    // The lock makes a concurrent rotation wait for this transaction, so that the rotation sees the new key.
    const lockTaskKey = async () => (await run(sql<DataKeyColumns>`${selectKey(TASK_KEY_ID)} FOR SHARE`))[0];
    const row = (await lockTaskKey()) ?? ((await this.#insertTaskKey(run).then(lockTaskKey)) as DataKeyColumns);
    const secret = randomBytes(KEY_BYTES);
    await run(this.#insertion(id, row.master_key_id, secret));
    return new DataKey(secret);
  }

  /**
   * Returns a tree's key. Rejects with `tree_not_found` if the key was deleted and is not cached. A caller may omit
   * `owner` if the tree has just been opened.
   */
  async get(id: string, owner?: string, run: Run = this.#run): Promise<DataKey> {
    const cached = this.#treeKeys.get(id);
    if (cached !== undefined) return cached;
    const [row] = await run(selectKey(id));
    if (row === undefined) throw new ZkraftError('tree_not_found', `tree ${id} was deleted`);
    const key = new DataKey(this.#unwrap(row));
    this.#treeKeys.set(id, key, owner);
    return key;
  }

  /**
   * Checks that every master key that the database uses is configured. A database without data keys passes. For any
   * other database, a successful check is cached for `REFRESH_MS`.
   */
  async check(): Promise<void> {
    if (this.#taskKey !== undefined && performance.now() < this.#refreshAtMs) return;
    this.#refreshing ??= this.#readTaskKey().finally(() => {
      this.#refreshing = undefined;
    });
    await this.#refreshing;
  }

  /** Lists the configured master keys in order, followed by any others that the database uses. */
  async status(): Promise<MasterKeyStatus[]> {
    const used = new Map((await this.#run(COUNT_KEYS)).map((row) => [row.master_key_id, row]));
    return [...new Set([...this.#masterKeys.keys(), ...used.keys()])].map((id) => ({
      id,
      configured: this.#masterKeys.has(id),
      active: used.get(id)?.active ?? false,
      dataKeys: used.get(id)?.count ?? 0,
    }));
  }

  /**
   * Makes the first configured master key active and rewraps every data key with it. Returns the number of rewrapped
   * keys. Each statement commits separately, so a later call completes an interrupted rotation.
   */
  async rotate(by: AuditContext, signal?: AbortSignal): Promise<number> {
    // In an empty database, creating the task key is what activates the first master key.
    if ((await this.#readTaskKey()) === undefined) await this.#insertTaskKey(this.#run);
    const targetId = this.#firstMasterKeyId();
    const attempt = await writeAudit(this.#run, by, 'encryption.rotate', targetId);
    return await withOutcome(this.#run, attempt, this.#rewrapAll(targetId, signal));
  }

  async #rewrapAll(targetId: string, signal: AbortSignal | undefined): Promise<number> {
    // The task key has the lowest ID, so the first update activates the target key. The scan can miss the key of a tree
    // that is created just before that update, so repeat the scan until no key is left to rewrap.
    for (let count = 0, fromId = TASK_KEY_ID; ; ) {
      signal?.throwIfAborted();
      const rows = await this.#run(sql<DataKeyColumns>`
        SELECT id, master_key_id, wrapped FROM data_keys WHERE master_key_id <> ${targetId} AND id >= ${fromId}
        ORDER BY id LIMIT ${raw(ROTATION_ROWS_MAX)}`);
      if (rows.length === 0 && fromId === TASK_KEY_ID) return count;
      const ids = rows.map((row) => row.id);
      const wrapped = rows.map((row) => this.#wrap(row.id, targetId, this.#unwrap(row)));
      await this.#run(sql`
        UPDATE data_keys k SET master_key_id = ${targetId}, wrapped = n.wrapped
        FROM unnest(${ids}::uuid[], ${wrapped}::bytea[]) AS n (id, wrapped) WHERE k.id = n.id`);
      count += rows.length;
      fromId = rows.at(-1)?.id ?? TASK_KEY_ID;
    }
  }

  async #readTaskKey(): Promise<DataKey | undefined> {
    const [row] = await this.#run(SELECT_TASK_KEY);
    this.#taskKey = undefined;
    if (row === undefined) return undefined;
    if (!row.used_ids.every((id) => this.#masterKeys.has(id))) this.#treeKeys.clear();
    checkMasterKeys('the database', row.used_ids, [...this.#masterKeys.keys()]);
    this.#taskKey = new DataKey(this.#unwrap(row));
    this.#refreshAtMs = performance.now() + REFRESH_MS;
    return this.#taskKey;
  }

  async #insertTaskKey(run: Run): Promise<void> {
    const insertion = this.#insertion(TASK_KEY_ID, this.#firstMasterKeyId(), randomBytes(KEY_BYTES));
    await run(sql`${insertion} ON CONFLICT DO NOTHING`);
  }

  #insertion(id: string, masterId: string, secret: Uint8Array): Sql {
    return sql`INSERT INTO data_keys (id, master_key_id, wrapped, fingerprint)
      VALUES (${id}, ${masterId}, ${this.#wrap(id, masterId, secret)}, ${new DataKey(secret).fingerprint})`;
  }

  #wrap(id: string, masterId: string, secret: Uint8Array): Buffer {
    return this.#masterKey(masterId).encrypt(`data_keys/${id}`, secret);
  }

  #unwrap(row: DataKeyColumns): Buffer {
    return this.#masterKey(row.master_key_id).decrypt(`data_keys/${row.id}`, row.wrapped);
  }

  #masterKey(id: string): DataKey {
    checkMasterKeys('the database', [id], [...this.#masterKeys.keys()]);
    return this.#masterKeys.get(id) as DataKey;
  }

  #firstMasterKeyId(): string {
    const [id] = this.#masterKeys.keys();
    if (id === undefined) throw noMasterKey();
    return id;
  }
}

const databaseReplaced = (): ZkraftError =>
  new ZkraftError('database_unavailable', 'the database was replaced or restored during the request', {
    remedy: 'retry later',
  });
