/**
 * The queue of circuit registrations, which gateways lease and validate. Each owner's registrations run one at a time
 * in submission order, and owners take turns.
 */

import { randomUUID } from 'node:crypto';
import type { RegistrationStatus } from '../../api/circuits.ts';
import { fromHex, isUuid, toHex, ZkraftError } from '../../common/index.ts';
import type { CircuitCost, PinnedCircuit } from '../../prover/artifacts/types.ts';
import type { AuditContext } from '../audit.ts';
import { ago } from '../clock.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { onlyRow, param, type Run, raw, type Sql, sql } from '../sql.ts';
import { type PlannedFile, requireRoom } from '../storage.ts';
import { needsRepair } from './blobs/damage.ts';
import { requestPreload } from './preloads.ts';
import {
  audit,
  auditRejections,
  type CircuitName,
  type CircuitQuota,
  createCircuit,
  type DigestColumn,
  FINISH_REGISTRATION,
  hasDefault,
  hasInactiveKey,
  insertVersion,
  keyOf,
  lockOwner,
  ofCircuit,
  requireReady,
  setDefault,
  storableText,
} from './versions.ts';

/** The public part of a request to add a version. */
export interface RegistrationRequest {
  readonly circuit: CircuitName;
  /** Digests of the actor's uploads. */
  readonly files: { readonly zkey: string; readonly wasm?: string; readonly r1cs?: string; readonly ptau?: string };
  /** When only the proving key is replaced, the digest of the version on which the new version is based. */
  readonly baseDigest?: string;
  readonly publicInputNames?: readonly string[];
  /** The signals from the .sym file. The store erases them when the registration finishes, because they can be large. */
  readonly declarations?: readonly string[];
  /** Whether to keep the current default version. Ignored if the circuit has no default version. */
  readonly isStaged: boolean;
  readonly timeoutMs?: number;
}

export interface NewRegistration {
  readonly request: RegistrationRequest;
  /** Private JSON text: an input, or a string with a witness in base64. The store encrypts it, and erases it when the registration finishes. */
  readonly sampleInput?: string;
  /** Text that identifies all inputs of the validation, except the circuit's name and the sample input. */
  readonly identity: string;
  readonly by: AuditContext;
}

export interface Registration {
  readonly id: string;
  readonly circuitId: string;
  readonly status: RegistrationStatus;
  readonly stage: string;
  /** Completed fraction of the stage, from 0 to 1. */
  readonly progress: number;
  readonly error?: { readonly code: string; readonly message: string };
  /** Digest of the resulting version, once the status is `ready`. */
  readonly digest?: string;
}

/** A registration that one validator holds. Every write checks `leaseId`, so a previous holder changes nothing. */
export interface RegistrationLease {
  readonly id: string;
  readonly leaseId: string;
  /** Number of this attempt, from 1. */
  readonly attempt: number;
  readonly request: RegistrationRequest;
  readonly by: AuditContext;
  readSampleInput(): Promise<string | undefined>;
}

interface RegistrationColumns {
  id: string;
  circuit_id: string;
  status: Registration['status'];
  stage: string;
  progress: number;
  error_code: string | null;
  error_message: string | null;
  version_digest: Buffer | null;
}

const COLUMNS = sql`id, circuit_id, status, stage, progress, error_code, error_message, version_digest`;
const PRUNE_ROWS_MAX = 200;

interface LeaseColumns {
  id: string;
  attempt: number;
  request: RegistrationRequest;
  sample_input: Buffer | null;
  actor: string;
  request_id: string;
  key_id: string | null;
}

const leaseNext = (leaseId: string, leaseMs: number) => sql<LeaseColumns>`
UPDATE circuit_registrations SET status = 'validating', stage = 'starting', progress = 0, attempt = attempt + 1,
  lease_id = ${leaseId}, lease_expires_at = now() + ${leaseMs} * interval '1 millisecond'
WHERE id = (
  SELECT id FROM circuit_registrations r
  WHERE finished_at IS NULL AND (lease_expires_at IS NULL OR lease_expires_at <= now())
    AND NOT EXISTS (SELECT FROM circuit_registrations WHERE owner = r.owner AND finished_at IS NULL AND seq < r.seq)
  ORDER BY greatest(created_at, (SELECT max(finished_at) FROM circuit_registrations WHERE owner = r.owner)), seq
  LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING id, attempt, request, sample_input, actor, request_id, key_id`;

type UsageColumns = { registrations: number; circuits: number; versions: number; is_known: boolean };

/** Unfinished registrations count as circuits and versions, so that a successful validation never exceeds a limit. */
const selectUsage = (owner: Sql, circuitId: string) => sql<UsageColumns>`
WITH queued AS (SELECT circuit_id FROM circuit_registrations WHERE owner = ${owner} AND finished_at IS NULL),
  ids AS (SELECT circuit_id FROM circuit_versions WHERE owner = ${owner} AND is_default UNION SELECT circuit_id FROM queued)
SELECT (SELECT count(*)::int FROM queued) AS registrations, (SELECT count(*)::int FROM ids) AS circuits,
  (SELECT count(*)::int FROM circuit_versions WHERE owner = ${owner}) AS versions,
  ${circuitId} IN (SELECT circuit_id FROM ids) AS is_known`;

const pruneOld = (retentionMs: number, message: string): Sql => sql`
WITH old AS (
  SELECT id, finished_at IS NOT NULL AS is_finished FROM circuit_registrations
  WHERE coalesce(finished_at, created_at) <= ${ago(retentionMs)}
  LIMIT ${raw(PRUNE_ROWS_MAX)} FOR UPDATE SKIP LOCKED
), expired AS (
  UPDATE circuit_registrations SET status = 'failed', error_code = 'validation_failed', error_message = ${message},
    ${FINISH_REGISTRATION}
  WHERE id IN (SELECT id FROM old WHERE NOT is_finished) RETURNING *
), audited AS (${auditRejections(sql`expired`, 'validation_failed')}
), deleted AS (
  DELETE FROM circuit_registrations WHERE id IN (SELECT id FROM old WHERE is_finished)
)
SELECT FROM old`;

const sampleIdentity = (id: string): string => `circuit_registrations/${id}`;

/** The queue of registrations to validate. All times come from the database's clock. */
export class RegistrationStore {
  readonly #database: Database;
  readonly #keyring: Keyring;

  constructor(database: Database, keyring: Keyring) {
    this.#database = database;
    this.#keyring = keyring;
  }

  /**
   * Queues a registration, or returns an identical unfinished one. If an identical validation has already produced a
   * version that is not retired, and none of the version's files has been uploaded again or needs repair, applies the request to that
   * version and returns a ready registration. `admit` runs only if a new validation is needed. Can reject with
   * `circuit_limit_exceeded`, or with `circuit_suspended` if the version is the default and is suspended.
   */
  async submit(registration: NewRegistration, quota: CircuitQuota, admit: () => Promise<unknown>) {
    const { request, sampleInput, by } = registration;
    const { circuit } = request;
    const id = randomUUID();
    const key = await this.#keyring.tasks();
    const hash = await this.#validationHash(registration);
    const [owner, circuitId] = keyOf(circuit);
    const requestJson = JSON.stringify(request);
    const insert = async (run: Run, ciphertext: Buffer | null): Promise<Registration> => {
      await audit(run, circuit, 'register', by, { registration_id: id, ...request.files });
      const rows = await run(sql<RegistrationColumns>`
        INSERT INTO circuit_registrations (owner, circuit_id, validation_hash, actor, request, id, request_id, key_id, sample_input)
        VALUES (${owner}, ${circuitId}, ${hash}, ${by.actor}, ${requestJson}, ${id}, ${by.requestId}, ${by.keyId}, ${ciphertext})
        RETURNING ${COLUMNS}`);
      return registrationOf(onlyRow(rows));
    };
    const reuse = async (run: Run): Promise<Registration | undefined> => {
      await lockOwner(run, circuit);
      const circuitOwner = param(owner);
      const isSame = sql`owner = ${circuitOwner} AND circuit_id = ${circuitId} AND validation_hash = ${hash}`;
      const [queued] = await run(sql<RegistrationColumns>`
        SELECT ${COLUMNS} FROM circuit_registrations
        WHERE ${isSame} AND actor = ${by.actor} AND request = ${requestJson} AND finished_at IS NULL`);
      if (queued) return registrationOf(queued);
      // Do not reuse a version if the actor has an uncommitted upload of one of the version's files, or if a file needs
      // repair. A new validation commits the uploads, and stores the manifest and the verification key again.
      const [validated] = await run(sql<DigestColumn>`
        SELECT digest FROM circuit_versions v WHERE ${isSame} AND retired_at IS NULL AND NOT EXISTS (
          SELECT FROM circuit_files f JOIN uploads u ON u.digest = f.blob_digest
          WHERE f.version_digest = v.digest AND u.owner = ${by.actor} AND u.blob_digest IS NULL)
        AND NOT EXISTS (
          SELECT FROM circuit_files f WHERE f.version_digest = v.digest AND ${needsRepair(sql`f.blob_digest`, circuitOwner)})`);
      if (!validated) return undefined;
      await insert(run, null);
      return finish(run, { id, request, by }, toHex(validated.digest), false);
    };
    const operation = 'registering a circuit';
    const existing = await this.#database.transaction(operation, reuse);
    if (existing) return existing;
    // `admit` may need its own database connection, so call `admit` between the two transactions.
    await admit();
    return this.#database.transaction(operation, async (run) => {
      const concurrent = await reuse(run);
      if (concurrent) return concurrent;
      await checkQuota(run, circuit, quota);
      return insert(run, sampleInput === undefined ? null : key.encrypt(sampleIdentity(id), Buffer.from(sampleInput)));
    });
  }

  /**
   * Rejects with the error that uploading `files` and submitting the registration would certainly give:
   * `circuit_limit_exceeded`, `circuit_suspended` or `storage_quota_exceeded`. Changes nothing.
   */
  async check(registration: NewRegistration, quota: CircuitQuota, files: readonly PlannedFile[], bytesMax: number) {
    const { circuit, isStaged } = registration.request;
    const run = this.#database.runner('checking a registration');
    // The other limits do not apply to a request that has been validated before.
    const unlimited = Number.POSITIVE_INFINITY;
    await checkQuota(run, circuit, { ...quota, ownerRegistrationsMax: unlimited, ownerVersionsMax: unlimited });
    const hash = await this.#validationHash(registration);
    const [validated] = await run(sql<DigestColumn>`
      SELECT digest FROM circuit_versions WHERE ${ofCircuit(circuit)} AND validation_hash = ${hash} AND is_default`);
    if (validated && !isStaged) await requireReady(run, toHex(validated.digest));
    await requireRoom(run, registration.by.actor, files, bytesMax);
  }

  async #validationHash({ request, identity, sampleInput = '' }: NewRegistration) {
    return (await this.#keyring.tasks()).mac('circuit validation', ...keyOf(request.circuit), identity, sampleInput);
  }

  async find(actor: string, id: string): Promise<Registration | undefined> {
    if (!isUuid(id)) return undefined;
    const [row] = await this.#database.query(
      'finding a registration',
      sql<RegistrationColumns>`SELECT ${COLUMNS} FROM circuit_registrations WHERE id = ${id} AND actor = ${actor}`,
    );
    return row && registrationOf(row);
  }

  /** Cancels the actor's registration unless it has finished, and returns its current state. */
  async cancel(id: string, by: AuditContext): Promise<Registration | undefined> {
    if (!isUuid(id)) return undefined;
    await this.#database.transaction('cancelling a registration', async (run) => {
      const [row] = await run(sql<{ request: RegistrationRequest }>`
        UPDATE circuit_registrations SET status = 'cancelled', ${FINISH_REGISTRATION}
        WHERE id = ${id} AND actor = ${by.actor} AND finished_at IS NULL RETURNING request`);
      if (row) await audit(run, row.request.circuit, 'cancel_registration', by, { registration_id: id });
    });
    return this.find(by.actor, id);
  }

  /** Leases a registration that is pending or whose lease has expired. */
  async lease(leaseMs: number): Promise<RegistrationLease | undefined> {
    // A gateway that cannot decrypt sample inputs must not use up the attempts of a registration.
    await this.#keyring.check();
    const leaseId = randomUUID();
    const [row] = await this.#database.query('leasing a registration', leaseNext(leaseId, leaseMs));
    if (!row) return undefined;
    const { id, attempt, request, sample_input: ciphertext } = row;
    return {
      id,
      leaseId,
      attempt,
      request,
      by: { actor: row.actor, requestId: row.request_id, keyId: row.key_id ?? undefined },
      readSampleInput: async () =>
        ciphertext ? (await this.#keyring.tasks()).decrypt(sampleIdentity(id), ciphertext).toString() : undefined,
    };
  }

  /** Extends a lease and records progress. Returns false if the lease was lost or the registration was cancelled. */
  async renew({ id, leaseId }: RegistrationLease, leaseMs: number, stage: string, progress: number): Promise<boolean> {
    const rows = await this.#database.query(
      'renewing the lease of a registration',
      sql`UPDATE circuit_registrations SET lease_expires_at = now() + ${leaseMs} * interval '1 millisecond',
            stage = ${storableText(stage, 128)}, progress = least(1, greatest(0, ${progress}::real))
          WHERE id = ${id} AND lease_id = ${leaseId} RETURNING id`,
    );
    return rows.length > 0;
  }

  /** Returns a registration to the queue without counting the attempt. */
  async release({ id, leaseId }: RegistrationLease): Promise<void> {
    await this.#database.query(
      'releasing a registration',
      sql`UPDATE circuit_registrations SET status = DEFAULT, stage = DEFAULT, progress = DEFAULT, attempt = attempt - 1,
            lease_id = NULL, lease_expires_at = NULL
          WHERE id = ${id} AND lease_id = ${leaseId}`,
    );
  }

  /**
   * Atomically adds the version and finishes the registration. The version's blobs must already be stored. Returns
   * false if the lease was lost.
   */
  complete(lease: RegistrationLease, version: PinnedCircuit, cost: CircuitCost, hasProved = false): Promise<boolean> {
    const { circuit } = lease.request;
    return this.#database.transaction('adding a circuit version', async (run) => {
      await lockOwner(run, circuit);
      const [held] = await run(sql<{ validation_hash: Buffer }>`
        SELECT validation_hash FROM circuit_registrations WHERE id = ${lease.id} AND lease_id = ${lease.leaseId} FOR UPDATE`);
      if (!held) return false;
      const isNew = await insertVersion(run, { ...version, ...circuit });
      // A measured cost replaces the stored cost. An estimated cost is stored only if the version has no cost yet.
      await run(sql`
        UPDATE circuit_versions SET validation_hash = ${held.validation_hash}, has_proved = has_proved OR ${hasProved},
          cost = CASE WHEN ${cost.measured} OR cost IS NULL THEN ${JSON.stringify(cost)}::jsonb ELSE cost END
        WHERE digest = ${fromHex(version.digest)}`);
      await finish(run, lease, version.digest, isNew);
      return true;
    });
  }

  async fail({ id, leaseId }: RegistrationLease, { code, message }: NonNullable<Registration['error']>): Promise<void> {
    await this.#database.query(
      'recording a failed registration',
      sql`WITH failed AS (
        UPDATE circuit_registrations
        SET status = 'failed', error_code = ${code}, error_message = ${storableText(message, 4_096)}, ${FINISH_REGISTRATION}
        WHERE id = ${id} AND lease_id = ${leaseId} RETURNING *
      ) ${auditRejections(sql`failed`, code)}`,
    );
  }

  /**
   * Fails registrations that are still unfinished `retentionMs` after submission, and deletes registrations that
   * finished at least `retentionMs` ago. Processes a bounded number of rows, and returns true if more may remain.
   */
  async prune(retentionMs: number): Promise<boolean> {
    const message =
      'the registration expired before a gateway validated it; set circuits.validation_memory_bytes_max above 0 on a gateway, and register the files again';
    const rows = await this.#database.query('pruning registrations', pruneOld(retentionMs, message));
    return rows.length === PRUNE_ROWS_MAX;
  }
}

/**
 * Applies a registration's options to its version and marks the registration ready. Requires the owner's lock.
 *
 * Only a new version replaces the default, and only if its key is new or that of the default. A script that still adds
 * old files therefore cannot undo a key rotation, even if other options make those files another version.
 */
async function finish(
  run: Run,
  { id, request, by }: Pick<RegistrationLease, 'id' | 'request' | 'by'>,
  digest: string,
  isNew: boolean,
): Promise<Registration> {
  const { circuit, isStaged, timeoutMs = null } = request;
  const version = onlyRow(
    await run(sql<{ is_default: boolean }>`
      UPDATE circuit_versions SET timeout_ms = ${timeoutMs} WHERE digest = ${fromHex(digest)} RETURNING is_default`),
  );
  // Success would tell the caller that the circuit accepts tasks.
  if (version.is_default && !isStaged) await requireReady(run, digest);
  const isFirst = !(await hasDefault(run, circuit));
  const activated = isFirst || (isNew && !isStaged && !(await hasInactiveKey(run, circuit, digest)));
  if (activated) await (isFirst ? createCircuit : setDefault)(run, circuit, digest);
  if (isNew || isStaged) await requestPreload(run, digest);
  const verb = request.baseDigest === undefined ? 'add' : 'set_key';
  await audit(run, circuit, verb, by, { registration_id: id, circuit_version: digest, activated });
  const rows = await run(sql<RegistrationColumns>`
    UPDATE circuit_registrations
    SET status = 'ready', stage = 'done', progress = 1, version_digest = ${fromHex(digest)}, ${FINISH_REGISTRATION}
    WHERE id = ${id} RETURNING ${COLUMNS}`);
  return registrationOf(onlyRow(rows));
}

async function checkQuota(run: Run, circuit: CircuitName, quota: CircuitQuota): Promise<void> {
  const [owner, circuitId] = keyOf(circuit);
  const { registrations, circuits, versions, is_known } = onlyRow(await run(selectUsage(param(owner), circuitId)));
  const check = (subject: string, used: number, max: number, remedy: string): void => {
    if (used < max) return;
    throw new ZkraftError('circuit_limit_exceeded', `the limit on ${subject} is reached (${used} of ${max})`, {
      remedy,
    });
  };
  check(
    'unfinished registrations',
    registrations,
    quota.ownerRegistrationsMax,
    'wait for a registration to finish, or cancel one',
  );
  if (!is_known) {
    check('circuits', circuits, quota.ownerCircuitsMax, 'remove a circuit');
  }
  check(
    'circuit versions',
    versions + registrations,
    quota.ownerVersionsMax,
    'retired versions count, so register further versions as another owner',
  );
}

const registrationOf = (row: RegistrationColumns): Registration => ({
  id: row.id,
  circuitId: row.circuit_id,
  status: row.status,
  stage: row.stage,
  progress: row.progress,
  ...(row.error_code !== null && { error: { code: row.error_code, message: row.error_message as string } }),
  ...(row.version_digest !== null && { digest: toHex(row.version_digest) }),
});
