/**
 * Caches circuit versions and their verification keys by digest.
 *
 * The coordinator always reads a verification key from the file that the version's manifest lists, never from a worker
 * or a task. The blob store verifies the file's digest. A cached version stays usable during a database outage, because
 * its manifest and key never change.
 */
import { FairCache, type VerificationKey, ZkraftError } from '../common/index.ts';
import type { BlobStore } from '../prover/artifacts/types.ts';
import { parseVerificationKey } from '../prover/internal.ts';
import type { ScheduledVersion, SchedulingStore } from '../store/index.ts';

export interface VerifyingCircuit {
  readonly verificationKey: VerificationKey;
  /** Names of the public signals, in order. */
  readonly publicSignals: readonly string[];
}

/** Age of a cache entry after which `refresh` reads the version again to detect a suspension or resumption. */
const REFRESH_MS = 1_000;
/** Limits of each cache. The size of an entry is the length of its JSON. */
const LIMITS = { max: 4_096, sizeMax: 16 * 1024 * 1024 };

type VersionStore = Pick<SchedulingStore, 'circuitVersions' | 'suspendCircuit' | 'markCircuitProved'>;

export class CircuitCatalog {
  /** The specs of the delivered tasks that supply a witness. Their proofs show nothing about a version's calculator. */
  readonly witnessTasks = new WeakSet<object>();
  readonly #store: VersionStore;
  readonly #blobs: Pick<BlobStore, 'get'>;
  readonly #versions = new FairCache<{ circuit: ScheduledVersion | undefined; readMs: number }>(LIMITS);
  readonly #keys = new FairCache<VerifyingCircuit>(LIMITS);
  /** Reads of keys in progress, which concurrent callers share. */
  readonly #keyReads = new Map<string, Promise<VerifyingCircuit>>();
  /** The versions for which this process has accepted a proof. `isStored` is false if recording that in the database failed. */
  readonly #proved = new FairCache<{ isStored: boolean }>({ max: LIMITS.max });

  readonly #labelled: readonly string[];

  /** `labelled` is the setting `metrics.circuits`. */
  constructor(store: VersionStore, blobs: Pick<BlobStore, 'get'>, labelled: readonly string[] = []) {
    this.#labelled = labelled;
    this.#store = store;
    this.#blobs = blobs;
  }

  /** Returns a version if it is cached. */
  cached(digest: string): ScheduledVersion | undefined {
    return this.#versions.get(digest)?.circuit;
  }

  /** Returns the name of a version's circuit in metrics. Owners choose their circuits' IDs, and others can read metrics. */
  labelOf(digest: string): string {
    const circuit = this.cached(digest);
    if (circuit?.owner === undefined) return circuit?.circuitId ?? 'other';
    const name = `${circuit.owner}/${circuit.circuitId}`;
    return this.#labelled.includes(name) ? name : 'other';
  }

  /** Reads the given versions from the database, except those that were read within the last `REFRESH_MS`. */
  async refresh(digests: readonly string[]): Promise<void> {
    const oldestMs = performance.now() - REFRESH_MS;
    const stale = digests.filter((digest) => (this.#versions.get(digest)?.readMs ?? oldestMs) <= oldestMs);
    if (stale.length > 0) await this.#read(stale);
  }

  /** Returns a version, from the cache if possible. Rejects with `circuit_unavailable` for an unknown digest. */
  async require(digest: string): Promise<ScheduledVersion> {
    if (this.cached(digest) === undefined) await this.#read([digest]);
    const circuit = this.cached(digest);
    if (circuit !== undefined) return circuit;
    throw new ZkraftError('circuit_unavailable', `circuit version ${digest} is not in the database`, {
      remedy: 'publish the keys that were in use when the task was submitted',
    });
  }

  async suspend(digest: string, reason: string): Promise<void> {
    await this.#store.suspendCircuit(digest, reason);
    await this.#read([digest]);
  }

  /** Returns whether a registered version has produced a valid proof, under any leader or in its validation. */
  async hasProved(digest: string): Promise<boolean> {
    if (this.#proved.get(digest) !== undefined) return true;
    const { owner, hasProved = false } = await this.require(digest);
    return owner !== undefined && hasProved;
  }

  /** Records a valid proof of a registered version. `hasProved` reflects it at once, even if the write then fails. */
  async markProved(digest: string): Promise<void> {
    const circuit = this.cached(digest);
    if (circuit?.owner === undefined || circuit.hasProved || this.#proved.get(digest)?.isStored) return;
    const mark = { isStored: true };
    this.#proved.set(digest, mark, circuit.owner);
    try {
      await this.#store.markCircuitProved(digest);
    } catch (error) {
      mark.isStored = false;
      throw error;
    }
  }

  verifying(digest: string): Promise<VerifyingCircuit> {
    const cached = this.#keys.get(digest);
    if (cached !== undefined) return Promise.resolve(cached);
    const read = this.#keyReads.get(digest) ?? this.#readKey(digest).finally(() => this.#keyReads.delete(digest));
    this.#keyReads.set(digest, read);
    return read;
  }

  /**
   * Caches a version's verification key in case the database becomes unavailable. Ignores errors, because `verifying`
   * repeats a failed read when the key is needed.
   */
  async prefetch(digest: string): Promise<void> {
    await this.verifying(digest).catch(() => {});
  }

  /** The verification keys that are currently cached. */
  get verificationKeys(): readonly VerificationKey[] {
    return this.#keys.entries().map(([, { verificationKey }]) => verificationKey);
  }

  async #read(digests: readonly string[]): Promise<void> {
    const readMs = performance.now();
    const found = await this.#store.circuitVersions(digests);
    for (const digest of digests) {
      // A read that started later may have finished first.
      if ((this.#versions.get(digest)?.readMs ?? readMs) > readMs) continue;
      const entry = { circuit: found.get(digest), readMs };
      this.#versions.set(digest, entry, entry.circuit?.owner, JSON.stringify(entry).length);
    }
  }

  async #readKey(digest: string): Promise<VerifyingCircuit> {
    const { owner, circuitId, manifest } = await this.require(digest);
    const bytes = await this.#blobs.get(manifest.files.vkey.digest);
    let json: unknown;
    try {
      json = JSON.parse(new TextDecoder().decode(bytes));
    } catch (error) {
      throw new ZkraftError(
        'vkey_invalid',
        `the verification key of circuit ${circuitId} is not valid JSON, so the coordinator cannot verify proofs for this circuit`,
        { cause: error },
      );
    }
    const key = { verificationKey: parseVerificationKey(json), publicSignals: manifest.publicSignals };
    this.#keys.set(digest, key, owner, JSON.stringify(key).length);
    return key;
  }
}
