/**
 * Stores circuit versions. A circuit exists while one of its versions is the default. Version rows are never deleted,
 * so that the verification key of every proof stays available. An advisory lock serializes each owner's changes.
 */

import { randomUUID } from 'node:crypto';
import type { CircuitStatus } from '../../api/circuits.ts';
import { fromHex, invariant, toHex, ZkraftError } from '../../common/index.ts';
import {
  type BlobStore,
  type CircuitCost,
  type CircuitRegistry,
  checkCircuitId,
  estimateCost,
  type PinnedCircuit,
  parseManifest,
} from '../../prover/internal.ts';
import { type AuditContext, writeAudit } from '../audit.ts';
import { ago } from '../clock.ts';
import type { Database } from '../database.ts';
import { param, type Run, type Sql, sql } from '../sql.ts';
import { lockQuota } from '../storage.ts';
import { requestPreload, WORKER_COLUMNS, type WorkerColumns, type WorkerSummary, workerSummaryOf } from './preloads.ts';

/** A circuit's identity. A built-in circuit has no owner. */
export interface CircuitName {
  readonly owner?: string;
  readonly circuitId: string;
}

/** The properties of a version that the scheduler needs. */
export interface ScheduledVersion extends PinnedCircuit, CircuitName {
  readonly cost: CircuitCost;
  /** Time limit for one proving attempt, if the owner set one. */
  readonly timeoutMs?: number;
  readonly isSuspended: boolean;
  /** Set once a registered version's sample, or one of its tasks, has given a valid proof. */
  readonly hasProved?: true;
}

/** A circuit version: an immutable manifest and the version's current state. */
export interface CircuitVersion extends ScheduledVersion {
  /** A version that is both retired and suspended has the status `retired`. */
  readonly status: CircuitStatus;
  readonly suspendedReason?: string;
  readonly isDefault: boolean;
  readonly createdAt: Date;
}

export interface VersionSummary
  extends Pick<CircuitVersion, 'owner' | 'circuitId' | 'digest' | 'status' | 'isDefault' | 'createdAt'>,
    WorkerSummary {
  readonly trustedSetup: PinnedCircuit['manifest']['trustedSetup'];
  readonly ptauFile?: string;
  readonly ptauDigest?: string;
  readonly verificationKeyId: string;
}

/** Limits for each owner. The built-in circuits together count as one owner. */
export interface CircuitQuota {
  readonly ownerCircuitsMax: number;
  /** Includes retired versions, because their manifests and verification keys are never removed. */
  readonly ownerVersionsMax: number;
  readonly ownerRegistrationsMax: number;
}

/** Value of the `owner` column for built-in circuits. No API key has an empty name. */
const BUILT_IN = '';
const REASON_CHARACTERS_MAX = 1_024;

interface StateColumns {
  digest: Buffer;
  owner: string;
  circuit_id: string;
  is_default: boolean;
  suspended_reason: string | null;
  retired_at: Date | null;
  created_at: Date;
}

const STATE_COLUMNS = sql`digest, owner, circuit_id, is_default, suspended_reason, retired_at, created_at`;

interface VersionColumns extends StateColumns {
  manifest: PinnedCircuit['manifest'];
  cost: CircuitCost | null;
  timeout_ms: number | null;
  has_proved: boolean;
}

const selectVersions = (condition: Sql) => sql<VersionColumns>`
SELECT ${STATE_COLUMNS}, manifest, cost, timeout_ms, has_proved FROM circuit_versions WHERE ${condition}`;

interface SummaryColumns extends StateColumns, WorkerColumns {
  setup: VersionSummary['trustedSetup'];
  ptau: string | null;
  ptau_digest: string | null;
  vkey: string;
}

export type DigestColumn = { digest: Buffer };

/**
 * The condition that the files of the retired version `v` have been added again. It holds until the registration is
 * pruned. Until then, the version keeps those files and can be activated.
 */
const IS_ADDED_AGAIN = sql`EXISTS (
  SELECT FROM circuit_registrations WHERE owner = v.owner AND finished_at > v.retired_at AND version_digest = v.digest)`;

const addAgain = ({ circuitId }: CircuitName): string =>
  `add its files again with zkraft circuits add ${circuitId} --stage and --zkey or --from, and then repeat the activation`;

const releaseOneVersion = (graceMs: number): Sql => sql`
WITH released AS (
  UPDATE circuit_versions SET has_files = false WHERE digest = (
    SELECT digest FROM circuit_versions v
    WHERE has_files AND retired_at <= ${ago(graceMs)} AND NOT ${IS_ADDED_AGAIN}
      AND digest NOT IN (SELECT circuit_digest FROM task_counts GROUP BY 1 HAVING sum(pending + running) > 0)
      AND NOT EXISTS (SELECT FROM circuit_registrations
                      WHERE finished_at IS NULL AND request ->> 'baseDigest' = encode(v.digest, 'hex'))
    ORDER BY retired_at LIMIT 1 FOR UPDATE SKIP LOCKED)
  RETURNING digest, decode(manifest #>> '{files,vkey,digest}', 'hex') AS vkey_digest
), deleted AS (
  DELETE FROM circuit_files USING released WHERE version_digest = digest AND blob_digest NOT IN (digest, vkey_digest)
)
SELECT FROM released`;

/** Assignments that every statement makes when it finishes a registration. */
export const FINISH_REGISTRATION = sql`finished_at = now(), sample_input = NULL, request = request - 'declarations',
  lease_id = NULL, lease_expires_at = NULL`;

/**
 * Versions of built-in and registered circuits. The methods of `CircuitRegistry` see only the default versions of built-in
 * circuits. Changes are idempotent, and the caller must check that the actor may make them.
 */
export class CircuitStore implements CircuitRegistry {
  readonly #database: Database;
  readonly #blobs: BlobStore;

  constructor(database: Database, blobs: BlobStore) {
    this.#database = database;
    this.#blobs = blobs;
  }

  async pin(
    circuitId: string,
    digest: string,
    by: AuditContext = { actor: 'setup', requestId: randomUUID() },
  ): Promise<PinnedCircuit> {
    const earlier = await this.find(circuitId);
    if (earlier) return earlier;
    const manifest = parseManifest(await this.#blobs.get(digest));
    if (manifest.circuitId !== circuitId) {
      const text = `manifest ${digest} describes circuit ${manifest.circuitId}, not ${circuitId}`;
      throw new ZkraftError('invalid_request', text, { field: 'circuitId' });
    }
    for (const { digest: file } of Object.values(manifest.files)) {
      if (await this.#blobs.has(file)) continue;
      throw new ZkraftError(
        'artifact_not_found',
        `cannot pin circuit ${circuitId}: its manifest refers to blob ${file}, which is not stored`,
      );
    }
    const version = { circuitId, digest, manifest };
    await this.#change(version, 'publish', by, async (run) => {
      if (await hasDefault(run, version)) return [];
      await insertVersion(run, version);
      return setDefault(run, version, digest);
    });
    const pinned = await this.find(circuitId);
    invariant(pinned, `circuit ${circuitId} must exist after it was pinned`);
    return pinned;
  }

  async find(circuitId: string): Promise<PinnedCircuit | undefined> {
    checkCircuitId(circuitId);
    const version = await this.findVersion(undefined, circuitId);
    return version && pinnedOf(version);
  }

  async list(): Promise<readonly PinnedCircuit[]> {
    return (await this.#select(sql`owner = '' AND is_default ORDER BY circuit_id`)).map(pinnedOf);
  }

  /**
   * Returns a version of a built-in circuit or of one of the owner's circuits. If `digest` is omitted, returns the
   * default version. `digest` may be a prefix; rejects with `invalid_request` if several versions have that prefix.
   */
  async findVersion(owner: string | undefined, circuitId: string, digest?: string) {
    const condition = sql`owner IN (${owner ?? BUILT_IN}, '') AND circuit_id = ${circuitId}`;
    if (digest !== undefined) return await this.#byPrefix(digest, 'circuit_version', condition);
    return (await this.#select(sql`${condition} AND is_default ORDER BY owner DESC`))[0];
  }

  /** Like `findVersion`, but searches all built-in circuits. An error names `field`. */
  findBuiltInVersion(digest: string, field: string): Promise<CircuitVersion | undefined> {
    return this.#byPrefix(digest, field, sql`owner = ''`);
  }

  async #byPrefix(prefix: string, field: string, condition: Sql) {
    const [lowest, highest] = ['0', 'f'].map((digit) => fromHex(prefix.padEnd(64, digit)));
    const [version, other] = await this.#select(sql`
      ${condition} AND digest BETWEEN ${lowest} AND ${highest} ORDER BY digest LIMIT 2`);
    if (version === undefined || other === undefined) return version;
    const message = `${field} ${prefix} is ambiguous: it matches ${version.digest} and ${other.digest}`;
    throw new ZkraftError('invalid_request', message, { field, remedy: 'give more digits' });
  }

  /** Lists the default versions of the built-in circuits and the owner's circuits, in ID order. */
  listDefaults(owner: string, afterId: string | undefined, limit: number): Promise<readonly CircuitVersion[]> {
    return this.#select(sql`
      owner IN (${owner}, '') AND is_default AND circuit_id > ${afterId ?? ''} ORDER BY circuit_id LIMIT ${limit}`);
  }

  /** Lists all versions of these circuits, newest first. */
  async listVersions(circuits: readonly CircuitName[]): Promise<readonly VersionSummary[]> {
    const owners = circuits.map(({ owner }) => owner ?? BUILT_IN);
    const circuitIds = circuits.map(({ circuitId }) => circuitId);
    const rows = await this.#database.query(
      'listing circuit versions',
      sql<SummaryColumns>`
        SELECT ${STATE_COLUMNS}, manifest ->> 'trustedSetup' AS setup, manifest ->> 'ptauFile' AS ptau,
          manifest ->> 'ptauDigest' AS ptau_digest, manifest #>> '{files,vkey,digest}' AS vkey, ${WORKER_COLUMNS}
        FROM circuit_versions WHERE (owner, circuit_id) IN (SELECT * FROM unnest(${owners}::text[], ${circuitIds}::text[]))
        ORDER BY created_at DESC, digest`,
    );
    return rows.map((row) => ({
      ...stateOf(row),
      trustedSetup: row.setup,
      ...(row.ptau !== null && { ptauFile: row.ptau }),
      ...(row.ptau_digest !== null && { ptauDigest: row.ptau_digest }),
      verificationKeyId: row.vkey,
      ...workerSummaryOf(row),
    }));
  }

  /** Returns whether any built-in or registered circuit exists. */
  async hasAny(): Promise<boolean> {
    return (await this.#select(sql`is_default LIMIT 1`)).length > 0;
  }

  /** Returns whether a built-in circuit or one of the owner's has ever had a version with this ID and digest prefix. */
  async hasExisted(owner: string, circuitId: string | undefined, prefix = ''): Promise<boolean> {
    const [lowest, highest] = ['0', 'f'].map((digit) => fromHex(prefix.padEnd(64, digit)));
    const hasId = circuitId === undefined ? sql`true` : sql`circuit_id = ${circuitId}`;
    const find = sql`
      SELECT FROM circuit_versions WHERE owner IN (${owner}, '') AND ${hasId} AND digest BETWEEN ${lowest} AND ${highest} LIMIT 1`;
    return (await this.#database.query('looking for a circuit', find)).length > 0;
  }

  /** Returns versions of any owner and status by digest. Unknown digests are omitted. */
  async byDigests(digests: readonly string[]): Promise<ReadonlyMap<string, CircuitVersion>> {
    const versions = await this.#select(sql`digest = ANY(${digests.map((digest) => fromHex(digest))}::bytea[])`);
    return new Map(versions.map((version) => [version.digest, version]));
  }

  /** Marks the files of a version as suspect, so that a gateway checks them and a new upload replaces them. */
  async suspectFiles(digest: string): Promise<void> {
    const update = sql`UPDATE circuit_files SET is_suspect = true WHERE version_digest = ${fromHex(digest)}`;
    await this.#database.query('reporting a damaged file', update);
  }

  async markProved(digest: string): Promise<void> {
    const update = sql`UPDATE circuit_versions SET has_proved = true WHERE digest = ${fromHex(digest)} AND NOT has_proved`;
    await this.#database.query("recording a circuit version's first proof", update);
  }

  /** Suspends one version on behalf of the coordinator. */
  async suspendVersion(digest: string, reason: string): Promise<void> {
    const version = (await this.byDigests([digest])).get(digest);
    if (version) await this.suspend(version, reason, { actor: 'coordinator', requestId: randomUUID() }, digest);
  }

  /** Suspends every existing version of the circuit. */
  suspend(circuit: CircuitName, reason: string, by: AuditContext, onlyDigest?: string): Promise<void> {
    const only = param(onlyDigest);
    return this.#change(circuit, 'suspend', by, (run) =>
      run(sql<DigestColumn>`
        UPDATE circuit_versions SET suspended_reason = ${storableText(reason, REASON_CHARACTERS_MAX)}
        WHERE ${ofCircuit(circuit)} AND suspended_reason IS NULL AND (${only}::text IS NULL OR digest = decode(${only}, 'hex'))
        RETURNING digest`),
    );
  }

  resume(circuit: CircuitName, by: AuditContext): Promise<void> {
    return this.#change(circuit, 'resume', by, (run) =>
      run(sql<DigestColumn>`
        UPDATE circuit_versions SET suspended_reason = NULL
        WHERE ${ofCircuit(circuit)} AND suspended_reason IS NOT NULL RETURNING digest`),
    );
  }

  /**
   * Makes a version the default. Rejects with `circuit_suspended`, or with `circuit_retired` unless the files of the
   * retired version have been added again. With `expectedDefault`, a digest or a prefix of one, rejects with
   * `circuit_in_use` if the default is neither that version nor this one.
   */
  activate(version: CircuitVersion, by: AuditContext, expectedDefault = ''): Promise<void> {
    return this.#change(version, 'activate', by, async (run) => {
      const [row] = await run(sql<DigestColumn>`
        SELECT digest FROM circuit_versions WHERE ${ofCircuit(version)} AND is_default`);
      const current = row && toHex(row.digest);
      if (current !== undefined && current !== version.digest && !current.startsWith(expectedDefault)) {
        const message = `the version of ${version.circuitId} was not activated, because version ${current} has become the default meanwhile`;
        throw new ZkraftError('circuit_in_use', message, {
          field: 'expected_default',
          remedy: `check that version with zkraft circuits show ${version.circuitId}, and repeat the activation if you want to replace it`,
        });
      }
      if (current !== undefined) {
        await run(sql`
          UPDATE circuit_versions v SET retired_at = NULL
          WHERE digest = ${fromHex(version.digest)} AND has_files AND ${IS_ADDED_AGAIN}`);
      }
      await requireReady(run, version.digest, addAgain(version));
      const changed = await setDefault(run, version, version.digest);
      if (changed.length > 0) await requestPreload(run, version.digest);
      return changed;
    });
  }

  /** Asks the workers that serve a circuit to load one of its versions. Rejects as `activate` does. */
  preload(version: CircuitVersion, by: AuditContext): Promise<void> {
    const digest = fromHex(version.digest);
    return this.#change(version, 'preload', by, async (run) => {
      const [addedAgain] = await run(sql`
        SELECT FROM circuit_versions v WHERE digest = ${digest} AND has_files AND suspended_reason IS NULL AND ${IS_ADDED_AGAIN}`);
      if (!addedAgain) await requireReady(run, version.digest, addAgain(version));
      await requestPreload(run, version.digest);
      return [{ digest: Buffer.from(digest) }];
    });
  }

  /** Closes a version to new tasks. Rejects with `circuit_in_use` if the version is the default. */
  retire(version: CircuitVersion, by: AuditContext): Promise<void> {
    const digest = fromHex(version.digest);
    return this.#change(version, 'retire', by, async (run) => {
      if ((await run(sql`SELECT FROM circuit_versions WHERE digest = ${digest} AND is_default`)).length > 0) {
        throw new ZkraftError('circuit_in_use', `the default version of ${version.circuitId} cannot be retired`, {
          remedy: 'activate another version first',
        });
      }
      return run(sql<DigestColumn>`
        UPDATE circuit_versions SET retired_at = now() WHERE digest = ${digest} AND retired_at IS NULL RETURNING digest`);
    });
  }

  /** Retires every version and cancels the circuit's unfinished registrations. */
  remove(circuit: CircuitName, by: AuditContext): Promise<void> {
    const isRemoved = ofCircuit(circuit);
    return this.#change(circuit, 'remove', by, (run) =>
      run(sql<DigestColumn>`
        WITH cancelled AS (
          UPDATE circuit_registrations SET status = 'cancelled', ${FINISH_REGISTRATION} WHERE ${isRemoved} AND finished_at IS NULL
          RETURNING *
        ), audited AS (${auditRejections(sql`cancelled`, 'cancelled')}
        ), unpooled AS (DELETE FROM circuit_pools WHERE ${isRemoved})
        UPDATE circuit_versions SET retired_at = now(), is_default = false
        WHERE ${isRemoved} AND retired_at IS NULL RETURNING digest`),
    );
  }

  /**
   * Allows the removal of the proving files of one version that was retired at least `graceMs` ago and that no
   * unfinished task or registration uses. Returns false if there is no such version.
   */
  async releaseFiles(graceMs: number): Promise<boolean> {
    const released = await this.#database.query('releasing the files of retired circuits', releaseOneVersion(graceMs));
    return released.length > 0;
  }

  async #select(condition: Sql): Promise<CircuitVersion[]> {
    return (await this.#database.query('reading circuits', selectVersions(condition))).map(versionOf);
  }

  /** Runs `update`, which returns the digests of the changed versions. Writes an audit row if any version changed. */
  #change(circuit: CircuitName, verb: string, by: AuditContext, update: (run: Run) => Promise<DigestColumn[]>) {
    return this.#database.transaction('changing a circuit', async (run) => {
      await lockOwner(run, circuit);
      const [first, ...others] = await update(run);
      if (first === undefined) return;
      const detail = others.length > 0 ? { versions: others.length + 1 } : { circuit_version: toHex(first.digest) };
      await audit(run, circuit, verb, by, detail);
    });
  }
}

/** Returns the values of the columns `owner` and `circuit_id`. */
export const keyOf = ({ owner = BUILT_IN, circuitId }: CircuitName): [string, string] => [owner, circuitId];

/** Builds the condition that a row belongs to a circuit. A statement can use the result more than once. */
export const ofCircuit = ({ owner = BUILT_IN, circuitId }: CircuitName): Sql =>
  sql`owner = ${param(owner)} AND circuit_id = ${param(circuitId)}`;

/** Truncates text and replaces NUL characters, which PostgreSQL rejects. */
export const storableText = (text: string, max: number): string => text.slice(0, max).replaceAll('\0', ' ');

export const lockOwner = (run: Run, { owner = BUILT_IN }: CircuitName) => lockQuota(run, owner, 'circuits');

/** Writes an audit row whose target is `OWNER/ID`, or the ID alone for a built-in circuit. */
export const audit = (run: Run, circuit: CircuitName, verb: string, by: AuditContext, detail: object) =>
  writeAudit(run, by, `circuit.${verb}`, keyOf(circuit).filter(Boolean).join('/'), detail);

export async function hasDefault(run: Run, circuit: CircuitName): Promise<boolean> {
  return (await run(sql`SELECT FROM circuit_versions WHERE ${ofCircuit(circuit)} AND is_default`)).length > 0;
}

/** Makes a version the default. Returns its row, or no row if the version already was the default. */
export async function setDefault(run: Run, circuit: CircuitName, digest: string): Promise<DigestColumn[]> {
  // The unique index is checked after each row, so a single statement cannot move `is_default` between rows.
  const update = sql`UPDATE circuit_versions SET is_default = NOT is_default WHERE ${ofCircuit(circuit)}`;
  await run(sql`${update} AND digest <> ${fromHex(digest)} AND is_default`);
  return run(sql<DigestColumn>`${update} AND digest = ${fromHex(digest)} AND NOT is_default RETURNING digest`);
}

/**
 * Inserts a version unless it exists, and records the version's blobs in `circuit_files`. Returns whether the version is
 * new. An existing version keeps its status.
 */
export async function insertVersion(run: Run, version: PinnedCircuit & CircuitName): Promise<boolean> {
  const { owner = BUILT_IN, circuitId, manifest } = version;
  const digest = fromHex(version.digest);
  const files = [version, ...Object.values(manifest.files)].map((file) => fromHex(file.digest));
  await run(sql`UPDATE circuit_versions SET has_files = true WHERE digest = ${digest} AND NOT has_files`);
  const inserted = await run(sql`
    INSERT INTO circuit_versions (owner, circuit_id, digest, manifest)
    VALUES (${owner}, ${circuitId}, ${digest}, ${JSON.stringify(manifest)}) ON CONFLICT (digest) DO NOTHING RETURNING digest`);
  await run(sql`
    INSERT INTO circuit_files (version_digest, blob_digest, owner, bytes)
    SELECT ${digest}, file, counted.* FROM unnest(${files}::bytea[]) AS file LEFT JOIN LATERAL (
      SELECT ${owner}::text, bytes FROM blobs JOIN blob_objects o ON o.id = object_id WHERE digest = file AND NOT permanent
    ) AS counted ON true ON CONFLICT DO NOTHING`);
  return inserted.length > 0;
}

/**
 * Makes a version the default of a circuit that has none, because it is new or was removed. Rejects with `circuit_retired`
 * if the version had been retired before the circuit's last removal.
 */
export async function createCircuit(run: Run, circuit: CircuitName, digest: string): Promise<void> {
  await run(sql`
    UPDATE circuit_versions SET retired_at = NULL, suspended_reason = NULL WHERE digest = ${fromHex(digest)}
      AND retired_at = (SELECT max(retired_at) FROM circuit_versions WHERE ${ofCircuit(circuit)})`);
  await requireReady(run, digest, 'add another version first, or add these files under another ID');
  await setDefault(run, circuit, digest);
}

/** Returns whether a version's key is that of another version, but not of the default: a staged or a replaced key. */
export async function hasInactiveKey(run: Run, circuit: CircuitName, digest: string): Promise<boolean> {
  const version = param(fromHex(digest));
  const key = sql`manifest #>> '{files,vkey,digest}'`;
  const rows = await run(sql`
    SELECT FROM circuit_versions WHERE ${ofCircuit(circuit)} AND digest <> ${version}
      AND ${key} = (SELECT ${key} FROM circuit_versions WHERE digest = ${version})
    HAVING NOT bool_or(is_default)`);
  return rows.length > 0;
}

/** Returns an error that explains why a version accepts no new tasks, or undefined if the version is ready. */
export function statusError(
  { status, circuitId, digest, suspendedReason }: CircuitVersion,
  ifRetired = `use a version that zkraft circuits show ${circuitId} lists as ready`,
): ZkraftError | undefined {
  if (status === 'ready') return undefined;
  return status === 'retired'
    ? new ZkraftError('circuit_retired', `version ${digest} of ${circuitId} is retired`, {
        field: 'circuit_version',
        remedy: ifRetired,
      })
    : new ZkraftError('circuit_suspended', `circuit ${circuitId} is suspended (${suspendedReason})`, {
        field: 'circuit_id',
        remedy: `add a corrected version, or run zkraft circuits resume ${circuitId}`,
      });
}

/** Returns the `statusError` of the version with this digest. */
export async function readinessError(run: Run, digest: string, ifRetired?: string): Promise<ZkraftError | undefined> {
  const [row] = await run(selectVersions(sql`digest = ${fromHex(digest)}`));
  return row && statusError(versionOf(row), ifRetired);
}

/** Rejects if the version with this digest is suspended or retired. `ifRetired` replaces the remedy for the latter. */
export async function requireReady(run: Run, digest: string, ifRetired?: string): Promise<void> {
  const error = await readinessError(run, digest, ifRetired);
  if (error) throw error;
}

const pinnedOf = ({ circuitId, digest, manifest }: CircuitVersion): PinnedCircuit => ({ circuitId, digest, manifest });

const stateOf = (
  row: StateColumns,
): Omit<VersionSummary, 'trustedSetup' | 'verificationKeyId' | keyof WorkerSummary> => ({
  ...(row.owner !== BUILT_IN && { owner: row.owner }),
  circuitId: row.circuit_id,
  digest: toHex(row.digest),
  status: row.retired_at !== null ? 'retired' : row.suspended_reason !== null ? 'suspended' : 'ready',
  isDefault: row.is_default,
  createdAt: row.created_at,
});

const versionOf = (row: VersionColumns): CircuitVersion => ({
  ...stateOf(row),
  manifest: row.manifest,
  cost: row.cost ?? estimateCost(row.manifest),
  ...(row.timeout_ms !== null && { timeoutMs: row.timeout_ms }),
  isSuspended: row.suspended_reason !== null,
  ...(row.has_proved && { hasProved: true }),
  ...(row.suspended_reason !== null && { suspendedReason: row.suspended_reason }),
});

/** Builds the statement that records `code` as the outcome of each registration in `ended`, a query of the same WITH clause. */
export const auditRejections = (ended: Sql, code: string): Sql => sql`
  INSERT INTO audit (actor, action, target, request_id, detail)
  SELECT actor, 'circuit.reject', concat_ws('/', nullif(owner, ''), circuit_id), request_id,
    jsonb_strip_nulls(jsonb_build_object('registration_id', id, 'code', ${code}::text, 'key_id', key_id))
  FROM ${ended}`;
