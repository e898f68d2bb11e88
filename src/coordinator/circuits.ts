/**
 * Caches circuit versions and their verification keys by digest.
 *
 * The coordinator always reads a verification key from the file that the version's manifest lists, never from a worker
 * or a task. The blob store verifies the file's digest. A cached version stays usable during a database outage, because
 * its manifest and key never change.
 */
import { LRUCache } from 'lru-cache';
import { type VerificationKey, ZkraftError } from '../common/index.ts';
import type { BlobStore } from '../prover/artifacts/types.ts';
import { parseVerificationKey } from '../prover/index.ts';
import type { ScheduledVersion, SchedulingStore } from '../store/index.ts';

export interface VerifyingCircuit {
  readonly verificationKey: VerificationKey;
  /** Names of the public signals, in order. */
  readonly publicSignals: readonly string[];
}

/** Age of a cache entry after which `refresh` reads the version again to detect a suspension or resumption. */
const REFRESH_MS = 1_000;
/** Limits of each cache. The size of an entry is the length of its JSON. */
const LIMITS = {
  max: 4_096,
  maxSize: 16 * 1024 * 1024,
  sizeCalculation: (entry: object) => JSON.stringify(entry).length,
};

type VersionStore = Pick<SchedulingStore, 'circuitVersions' | 'suspendCircuit'>;

export class CircuitCatalog {
  readonly #store: VersionStore;
  readonly #blobs: Pick<BlobStore, 'get'>;
  readonly #versions = new LRUCache<string, { circuit: ScheduledVersion | undefined; readMs: number }>(LIMITS);
  readonly #keys = new LRUCache<string, VerifyingCircuit>({
    ...LIMITS,
    ignoreFetchAbort: true,
    fetchMethod: (digest) => this.#readKey(digest),
  });

  constructor(store: VersionStore, blobs: Pick<BlobStore, 'get'>) {
    this.#store = store;
    this.#blobs = blobs;
  }

  /** Returns a version if it is cached. */
  cached(digest: string): ScheduledVersion | undefined {
    return this.#versions.get(digest)?.circuit;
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
    throw new ZkraftError(
      'circuit_unavailable',
      `circuit version ${digest} is not in the database; publish the keys that were in use when the task was submitted`,
    );
  }

  async suspend(digest: string, reason: string): Promise<void> {
    await this.#store.suspendCircuit(digest, reason);
    await this.#read([digest]);
  }

  verifying(digest: string): Promise<VerifyingCircuit> {
    return this.#keys.forceFetch(digest);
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
    return [...this.#keys.values()].map(({ verificationKey }) => verificationKey);
  }

  async #read(digests: readonly string[]): Promise<void> {
    const readMs = performance.now();
    const found = await this.#store.circuitVersions(digests);
    for (const digest of digests) {
      // A read that started later may have finished first.
      if ((this.#versions.get(digest)?.readMs ?? readMs) > readMs) continue;
      this.#versions.set(digest, { circuit: found.get(digest), readMs });
    }
  }

  async #readKey(digest: string): Promise<VerifyingCircuit> {
    const { circuitId, manifest } = await this.require(digest);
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
    return { verificationKey: parseVerificationKey(json), publicSignals: manifest.publicSignals };
  }
}
