/**
 * Encrypts, reads and erases the private inputs of tasks. Also computes the keyed hashes of a submission. The hashes
 * are keyed with the task key, because a reader of the database could use an unkeyed hash to test guesses of the input.
 */

import { type ErrorCode, ZkraftError } from '../../common/index.ts';
import { kindOf, type TaskContent, type TaskPayload } from '../../tasks/index.ts';
import { hasDedicatedWorkers } from '../admin/owners.ts';
import { plainArray } from '../arrays.ts';
import { ago } from '../clock.ts';
import type { Database } from '../database.ts';
import type { DataKey, Keyring } from '../encryption.ts';
import { ReadBatcher } from '../read-batcher.ts';
import { raw, sql } from '../sql.ts';
import type { Submission } from './submission-types.ts';

/** A column for a query on `tasks`: the encrypted input, or null if the input was erased. */
export const INPUT_COLUMN = sql`(SELECT ciphertext FROM task_inputs WHERE task_id = tasks.id) AS ciphertext`;
/**
 * Like `INPUT_COLUMN`, but with the remainder of a completed task's input, and null if the encrypted input exceeds 2 KiB,
 * which no Merkle path does. Status responses do not use such inputs, and reading those inputs for one page of tasks
 * could take hundreds of megabytes.
 */
export const SMALL_INPUT_COLUMN = sql`(SELECT CASE WHEN octet_length(ciphertext) <= 2048 THEN ciphertext ELSE remainder END
  FROM task_inputs WHERE task_id = tasks.id) AS ciphertext`;
export type InputColumns = { id: string; ciphertext: Buffer | null };

const READ_ROWS_MAX = 512;
/** Keeps a step of the cleanup within the limit on buffers that test/store/aged.nightly.test.ts checks. */
const ERASE_ROWS_MAX = 400;

const KEY_ERRORS: readonly ErrorCode[] = ['encryption_key_missing', 'encryption_key_wrong', 'data_corrupt'];

const identityOf = (taskId: string): string => `task_inputs/${taskId}`;

/** The encrypted columns of `task_inputs`. */
export interface EncryptedInput {
  readonly ciphertext: Buffer;
  /** What remains of the input once the task has completed. It is encrypted now, because the projection needs no key. */
  readonly remainder: Buffer | null;
}

export function encryptInput(
  key: DataKey,
  taskId: string,
  { payload, input }: TaskContent<TaskPayload>,
): EncryptedInput {
  const { remainderBytes } = kindOf(payload);
  const identity = identityOf(taskId);
  return {
    ciphertext: key.encrypt(identity, input),
    remainder: remainderBytes === 0 ? null : key.encrypt(identity, input.subarray(0, remainderBytes)),
  };
}

/** Decrypts `row.ciphertext` for the task `row.id`. Returns undefined if the input is erased or corrupt. */
export function decryptInput(key: DataKey, row: InputColumns): Uint8Array | undefined {
  try {
    if (row.ciphertext === null) return undefined;
    const { buffer, byteOffset, length } = key.decrypt(identityOf(row.id), row.ciphertext);
    return new Uint8Array(buffer, byteOffset, length);
  } catch {
    return undefined;
  }
}

export const keyedRequestHash = (key: DataKey, owner: string, requestHash: Uint8Array): Buffer =>
  key.mac('task request', owner, requestHash);

export const groupKeyOf = (key: DataKey, { owner, circuitDigest, group }: Submission): Buffer =>
  key.mac('task group', owner, circuitDigest, group);

/**
 * Converts rows that include an input column, and adds each input that can be decrypted. A missing or wrong master key,
 * or a corrupt input, is not an error here, because statuses and proofs must stay readable.
 */
export async function withInputs<Row extends InputColumns, T extends object>(
  keyring: Keyring,
  rows: readonly Row[],
  convert: (row: Row) => T,
): Promise<(T & { readonly input?: Uint8Array })[]> {
  let key: DataKey | undefined;
  try {
    if (rows.some((row) => row.ciphertext !== null)) key = await keyring.tasks();
  } catch (error) {
    if (!KEY_ERRORS.includes(ZkraftError.from(error).code)) throw error;
  }
  return rows.map((row) => {
    const input = key && decryptInput(key, row);
    return Object.assign(convert({ ...row, ciphertext: null }), input && { input });
  });
}

/**
 * Erases a bounded number of expired inputs, and returns whether more may remain. Skips locked rows, so that several
 * gateways can erase inputs at the same time.
 */
export async function eraseInputs(database: Database, retentionMs: number): Promise<boolean> {
  const erase = sql`
    DELETE FROM task_inputs WHERE task_id = ANY(ARRAY(
      SELECT task_id FROM task_inputs WHERE ended_at <= ${ago(retentionMs)}
      ORDER BY ended_at LIMIT ${raw(ERASE_ROWS_MAX)} FOR UPDATE SKIP LOCKED))
    RETURNING task_id`;
  return (await database.query('erasing task inputs', erase)).length === ERASE_ROWS_MAX;
}

interface StoredInput {
  readonly input: Uint8Array | undefined;
  readonly isDedicated: boolean;
}

export class TaskInputs {
  readonly #database: Database;
  readonly #keyring: Keyring;
  readonly #reads = new ReadBatcher((ids) => this.#readAndDecrypt(ids), READ_ROWS_MAX);

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#keyring = keyring;
  }

  async read(taskIds: readonly string[], isShared: boolean): Promise<ReadonlyMap<string, Uint8Array>> {
    const found = await this.#reads.getAll(taskIds);
    const inputs = new Map<string, Uint8Array>();
    for (const id of taskIds) {
      const stored = found.get(id);
      if (stored === undefined) continue;
      const { input, isDedicated } = stored;
      if (isShared && isDedicated) throw new ZkraftError('forbidden', 'the owner of these tasks has dedicated workers');
      if (input !== undefined) inputs.set(id, input);
    }
    return inputs;
  }

  async #readAndDecrypt(ids: readonly string[]): Promise<ReadonlyMap<string, StoredInput>> {
    const rows = await this.#database.query(
      'reading task inputs',
      sql<InputColumns & { is_dedicated: boolean }>`
      SELECT task_id AS id, ciphertext, ${hasDedicatedWorkers(sql`task_inputs.owner`)} AS is_dedicated
      FROM task_inputs WHERE task_id = ANY(${plainArray(ids)}::uuid[]) AND ciphertext IS NOT NULL`,
    );
    if (rows.length === 0) return new Map();
    const key = await this.#keyring.tasks();
    const inputs = new Map(
      rows.map((row) => [row.id, { input: decryptInput(key, row), isDedicated: row.is_dedicated }]),
    );
    // The leader fails a task whose input is corrupt, so first check that the cached key is still current.
    const hasCorruptInput = [...inputs.values()].some(({ input }) => input === undefined);
    if (hasCorruptInput) await this.#keyring.confirm(key);
    return inputs;
  }
}
