/**
 * Validates circuit registrations. A validator leases a registration from the database, copies the uploaded files to a
 * temporary directory and passes the file paths to a child process. The gateway itself never parses or executes the
 * files.
 */

import type { Stats } from 'node:fs';
import { lstat, mkdtemp, readdir, rename, rm, stat, utimes } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  backoffMs,
  type ErrorCode,
  formatBytes,
  freeDiskBytes,
  invariant,
  type Logger,
  ZkraftError,
} from '../../common/index.ts';
import type { Settings } from '../../config/index.ts';
import { type CircuitManifest, encodeManifest, saveBlob, validateCircuit } from '../../prover/internal.ts';
import type { NetworkArtifacts, RegistrationLease, UploadStore, ValidationCapacity } from '../../store/index.ts';
import type { GatewayMetrics } from '../metrics.ts';
import type { CircuitLimits } from '../options.ts';
import { inputValuesMax } from '../tasks/prove-request.ts';

const LEASE_MS = 30_000;
/** Interval at which a validator renews its lease, reports progress and detects cancellation. */
const RENEW_MS = 1_000;
/** Interval at which an idle validator looks for registrations that other gateways accepted or abandoned. */
const POLL_MS = 3_000;
const ATTEMPTS_MAX = 3;
const DIRECTORY_PREFIX = 'zkraft-registration-';
/** Consecutive retries of a copy that receive no data. They last almost two minutes, enough for a database failover. */
const COPY_RETRIES = { max: 15, initialMs: 250, capMs: 10_000 };
const OUTAGES: ReadonlySet<ErrorCode> = new Set(['database_unavailable', 'storage_unavailable', 'overloaded']);

/**
 * Errors that do not indicate a problem with the uploaded files. The error messages may contain local paths, so the
 * messages are logged but not returned to the client.
 */
const INFRASTRUCTURE_ERRORS: ReadonlySet<ErrorCode> = new Set([
  ...OUTAGES,
  'file_not_found',
  'prover_crashed',
  'internal',
]);

export interface ValidatorDependencies
  extends Pick<
    Settings,
    'circuits.validation_memory_bytes_max' | 'server.body_limit_bytes' | 'zkp.rewrite_calculators'
  > {
  readonly artifacts: NetworkArtifacts;
  readonly uploads: Pick<UploadStore, 'commit' | 'requireComplete'>;
  readonly circuitLimits: CircuitLimits;
  readonly logger: Logger;
  readonly metrics: Pick<GatewayMetrics, 'validations'>;
  /** Replacement for `validateCircuit`, for tests. */
  readonly validate?: typeof validateCircuit;
}

/** The state of one validation attempt. */
interface Attempt {
  readonly lease: RegistrationLease;
  readonly stop: AbortController;
  directory?: string;
  /** Total size of the files that the attempt copies to `directory`. */
  fileBytes: number;
  stage: string;
  progress: number;
}

type Outcome = 'ready' | 'rejected' | 'error' | 'interrupted';

export class Validators {
  readonly #deps: ValidatorDependencies;
  readonly #attempts = new Set<Attempt>();
  #loops: Promise<void>[] = [];
  #idle = new AbortController();
  #isClosed = false;

  constructor(deps: ValidatorDependencies) {
    this.#deps = deps;
  }

  start(): void {
    if (this.#deps['circuits.validation_memory_bytes_max'] === 0) return;
    this.#loops = Array.from({ length: this.#deps.circuitLimits.validators }, () => this.#loop());
  }

  /** Returns what a validation can get once the others have ended, and abandoned copies have been removed. */
  async capacity(): Promise<ValidationCapacity> {
    const freeBytes = await freeTemporaryBytes();
    const copies = await validationDirectories();
    const sizes = await Promise.all(copies.map(directoryBytes));
    const diskBytes = freeBytes === undefined ? undefined : sizes.reduce((sum, bytes) => sum + bytes, freeBytes);
    return { memoryBytes: this.#deps['circuits.validation_memory_bytes_max'], diskBytes };
  }

  /** Makes idle validators look for a registration now. */
  wake(): void {
    this.#idle.abort();
    this.#idle = new AbortController();
  }

  /** Aborts the validations in progress and returns their registrations to the queue. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.wake();
    for (const { stop } of this.#attempts) stop.abort();
    await Promise.all(this.#loops);
  }

  async #loop(): Promise<void> {
    const { artifacts, logger } = this.#deps;
    let hasWarned = false;
    while (!this.#isClosed) {
      // Take the signal before the query, so that a call to `wake` during the query is not lost.
      const { signal } = this.#idle;
      try {
        const lease = await artifacts.registrations.lease(LEASE_MS);
        hasWarned = false;
        if (lease) {
          await this.#run(lease);
          continue;
        }
      } catch (thrown) {
        const reason = ZkraftError.from(thrown).message;
        if (!hasWarned) logger.warn({ reason }, 'cannot process circuit registrations; retrying');
        hasWarned = true;
      }
      await sleep(POLL_MS, undefined, { signal, ref: false }).catch(() => {});
    }
  }

  async #run(lease: RegistrationLease): Promise<void> {
    const { artifacts, logger, metrics } = this.#deps;
    if (this.#isClosed) return artifacts.registrations.release(lease);
    const attempt: Attempt = { lease, stop: new AbortController(), fileBytes: 0, stage: 'copying', progress: 0 };
    this.#attempts.add(attempt);
    const renewing = this.#renew(attempt);
    try {
      const outcome = await this.#validate(attempt).catch((thrown) => this.#recordFailure(attempt, thrown));
      metrics.validations.inc({ outcome });
      logger.info({ ...logFields(lease), outcome }, 'circuit validation ended');
    } finally {
      attempt.stop.abort();
      this.#attempts.delete(attempt);
      await renewing;
      if (attempt.directory) await rm(attempt.directory, { recursive: true, force: true });
    }
  }

  /** Renews the lease until the attempt stops, and stops the attempt if the lease is lost. */
  async #renew(attempt: Attempt): Promise<void> {
    const { lease, stop } = attempt;
    const { registrations } = this.#deps.artifacts;
    while (await sleep(RENEW_MS, true, { signal: stop.signal }).catch(() => false)) {
      if (attempt.directory) {
        await utimes(attempt.directory, new Date(), new Date()).catch(() => {});
        const copiedBytes = await directoryBytes(attempt.directory);
        if (attempt.stage === 'copying') attempt.progress = Math.min(1, copiedBytes / attempt.fileBytes);
      }
      // Validation continues during a database outage. The store rejects the result if the lease was lost meanwhile.
      const isHeld = await registrations.renew(lease, LEASE_MS, attempt.stage, attempt.progress).catch(() => true);
      if (!isHeld) stop.abort();
    }
  }

  async #validate(attempt: Attempt): Promise<Outcome> {
    const { artifacts, uploads, circuitLimits, validate = validateCircuit } = this.#deps;
    const { lease } = attempt;
    const { signal } = attempt.stop;
    const { circuit, files, baseDigest, publicInputNames, declarations } = lease.request;
    if (lease.attempt > ATTEMPTS_MAX) throw attemptsExhausted('the gateway stopped or lost its database connection');
    const base = baseDigest
      ? await artifacts.circuits.findVersion(circuit.owner, circuit.circuitId, baseDigest)
      : undefined;
    const uploaded = Object.values(files).map((digest) => uploads.requireComplete(lease.by.actor, digest));
    attempt.fileBytes = validationDiskBytes(await Promise.all(uploaded), base?.manifest);
    const directory = await mkdtemp(join(tmpdir(), `${DIRECTORY_PREFIX}${lease.id}-`));
    attempt.directory = directory;
    await takeEarlierCopies(lease.id, directory);
    await removeAbandonedDirectories();
    const diskBytes = ((await freeTemporaryBytes()) ?? attempt.fileBytes) + (await directoryBytes(directory));
    if (diskBytes < attempt.fileBytes) throw validationDiskFull(attempt.fileBytes, diskBytes);

    const paths: Record<string, string> = {};
    for (const [name, digest] of Object.entries(files)) {
      const id = await this.#resume(attempt, directory, () =>
        uploads.commit(lease.by.actor, digest, directory, signal),
      );
      paths[name] = join(directory, id);
    }
    if (base) {
      const { wasm, r1cs } = base.manifest.files;
      invariant(r1cs, 'a key can be replaced only in a version that has an r1cs file');
      const source = {
        read: (digest: string, offset?: number) => artifacts.blobs.read(digest, offset, lease.by.actor),
      };
      for (const [name, file] of Object.entries({ ...(wasm && { wasm }), r1cs })) {
        paths[name] = join(directory, name);
        await this.#resume(attempt, directory, () => saveBlob(source, file, join(directory, name), signal)).catch(
          async (error) => {
            const { code, remedy } = ZkraftError.from(error);
            if (code !== 'artifact_corrupt') throw error;
            await artifacts.circuits.suspectFiles(base.digest);
            throw new ZkraftError(code, `the stored ${name} file of ${circuit.circuitId} is damaged`, { remedy });
          },
        );
      }
    }
    invariant(paths.zkey, 'every registration has a zkey file');
    const sample = JSON.parse((await lease.readSampleInput()) ?? 'null');

    const { manifest, vkey, cost } = await validate({
      ...circuit,
      paths: { ...paths, zkey: paths.zkey },
      zkeyDigest: files.zkey,
      ...(base && { base: base.manifest }),
      rewriteCalculators: this.#deps['zkp.rewrite_calculators'],
      ...(publicInputNames && { publicInputNames }),
      ...(declarations && { declarations }),
      ...(typeof sample === 'string'
        ? { sampleWitness: Buffer.from(sample, 'base64') }
        : sample && { sampleInput: sample }),
      witnessWiresMax: inputValuesMax(this.#deps),
      memoryBytesMax: this.#deps['circuits.validation_memory_bytes_max'],
      timeoutMs: circuitLimits.validationTimeoutMs,
      signal,
      onProgress: (stage, progress) => Object.assign(attempt, { stage, progress }),
    });
    await artifacts.blobs.put(vkey);
    const digest = await artifacts.blobs.put(encodeManifest(manifest));
    // A key replacement has no sample input with which to measure the cost, so reuse the base version's measured cost.
    const bestCost = base?.cost.measured ? base.cost : cost;
    const hasProved = cost.measured;
    return (await artifacts.registrations.complete(lease, { ...circuit, digest, manifest }, bestCost, hasProved))
      ? 'ready'
      : 'interrupted';
  }

  /** Calls `copy`, which continues an unfinished file in `directory`, until no outage interrupts it. */
  async #resume<T>({ lease, stop: { signal } }: Attempt, directory: string, copy: () => Promise<T>): Promise<T> {
    let copiedBytes = 0;
    for (let retry = 0; ; retry++) {
      try {
        return await copy();
      } catch (thrown) {
        const { code, message: reason } = ZkraftError.from(thrown);
        const bytes = await directoryBytes(directory);
        if (bytes > copiedBytes) {
          retry = 0;
          copiedBytes = bytes;
        }
        // Wait for an outage only if there is a partial copy to keep. If nothing has been copied, the cause may be permanent,
        // such as a wrong S3 setting, so let the attempt fail at once.
        if (!OUTAGES.has(code) || bytes === 0 || retry === COPY_RETRIES.max) throw thrown;
        this.#deps.logger.warn({ ...logFields(lease), code, reason, bytes }, 'a copy was interrupted; resuming');
      }
      await sleep(backoffMs(retry, COPY_RETRIES), undefined, { signal });
    }
  }

  async #recordFailure(attempt: Attempt, thrown: unknown): Promise<Outcome> {
    const { lease, stop } = attempt;
    const { registrations } = this.#deps.artifacts;
    if (stop.signal.aborted) {
      await registrations.release(lease);
      return 'interrupted';
    }
    let error = ZkraftError.from(thrown);
    if (error.code === 'disk_full' && attempt.directory) {
      // If the disk became full during the copy, the original message has a local path and no amounts.
      await rm(attempt.directory, { recursive: true, force: true });
      error = validationDiskFull(attempt.fileBytes, (await freeTemporaryBytes()) ?? 0);
    }
    if (!INFRASTRUCTURE_ERRORS.has(error.code)) {
      await registrations.fail(lease, error);
      return error.code === 'validation_failed' ? 'error' : 'rejected';
    }
    this.#deps.logger.warn(
      { ...logFields(lease), code: error.code, reason: error.message },
      'circuit validation failed',
    );
    attempt.stage = `waiting to retry after ${error.code}`;
    if (lease.attempt >= ATTEMPTS_MAX) await registrations.fail(lease, attemptsExhausted(error.code));
    // Record the stage and let the lease expire instead of releasing it, which delays the next attempt.
    else await registrations.renew(lease, LEASE_MS, attempt.stage, 0);
    return 'error';
  }
}

/** Returns the temporary disk space that a validation needs. A new key for `base` also needs that version's other files. */
export const validationDiskBytes = (uploads: readonly { readonly bytes: number }[], base?: CircuitManifest): number =>
  [...uploads, base?.files.wasm, base?.files.r1cs].reduce((sum, file) => sum + (file?.bytes ?? 0), 0);

export const validationDiskFull = (neededBytes: number, freeBytes: number): ZkraftError =>
  new ZkraftError(
    'disk_full',
    `validating the files needs ${formatBytes(neededBytes)} in a gateway's temporary directory, which has ${formatBytes(freeBytes)} free`,
    {
      field: 'files',
      remedy:
        'wait until other validations have ended, or ask the operator to free space there or to set TMPDIR to a larger disk; then register the files again',
    },
  );

const freeTemporaryBytes = (): Promise<number | undefined> => freeDiskBytes(tmpdir()).catch(() => undefined);

async function validationDirectories(prefix = DIRECTORY_PREFIX): Promise<string[]> {
  const names = await readdir(tmpdir()).catch(() => []);
  return names.filter((name) => name.startsWith(prefix)).map((name) => join(tmpdir(), name));
}

async function directoryBytes(directory: string): Promise<number> {
  const names = await readdir(directory).catch(() => []);
  const files = await Promise.all(names.map((name) => stat(join(directory, name)).catch(() => undefined)));
  return files.reduce((sum, file) => sum + (file?.size ?? 0), 0);
}

const logFields = ({ id, request, attempt, by }: RegistrationLease) => ({
  registration_id: id,
  circuit_id: request.circuit.circuitId,
  attempt,
  request_id: by.requestId,
});

const attemptsExhausted = (cause: string): ZkraftError =>
  new ZkraftError(
    'validation_failed',
    `the circuit could not be validated in ${ATTEMPTS_MAX} attempts (last failure: ${cause})`,
    { remedy: 'check the logs, memory and temporary disk space of the gateways, and register the files again' },
  );

const isOurs = ({ uid }: Stats): boolean => uid === (process.getuid?.() ?? uid);

/** Moves the files that earlier attempts at a registration have left on this host into `directory`. */
async function takeEarlierCopies(registrationId: string, directory: string): Promise<void> {
  for (const earlier of await validationDirectories(`${DIRECTORY_PREFIX}${registrationId}-`)) {
    const found = await lstat(earlier).catch(() => undefined);
    if (!found || !isOurs(found)) continue;
    for (const name of await readdir(earlier).catch(() => [])) {
      const path = join(directory, name);
      const moved = await rename(join(earlier, name), path).then(
        () => lstat(path),
        () => undefined,
      );
      // If the earlier attempt has just removed its directory, another user can have created one with that name.
      if (moved && !isOurs(moved)) await rm(path, { recursive: true });
    }
  }
}

/**
 * Removes the temporary directories that crashed gateways left behind. A directory in use is kept, because its
 * validator regularly updates the modification time.
 */
async function removeAbandonedDirectories(): Promise<void> {
  for (const path of await validationDirectories()) {
    try {
      const found = await stat(path);
      if (isOurs(found) && Date.now() - found.mtimeMs >= LEASE_MS) await rm(path, { recursive: true });
    } catch {
      // Another validator removed the directory first.
    }
  }
}
