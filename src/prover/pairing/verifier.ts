/**
 * A single-threaded Groth16 verifier with a cache of prepared keys.
 *
 * The verifier has its own memory and its own kernel instance, so it shares no state with the prover whose output it
 * checks. The verifier also lends scratch space to the prover, for blinding.
 */
import { secureRandomBytes, ZkraftError } from '../../common/core/index.ts';
import type { G1Point } from '../bn254/core.ts';
import { isMalformedClaim, normalizeVerificationKey } from '../formats/core.ts';
import {
  createKernelMemory,
  instantiateKernels,
  type KernelModule,
  type Kernels,
  RESERVED_BYTES,
} from '../kernels/core.ts';
import { MemoryRegions, type Region } from '../kernels/memory-regions.ts';
import { type BatchItem, batchWorkBytes, type InvalidItem, verifyBatch } from './batch.ts';
import { type PreparedKey, preparationBytes, prepareVerificationKey } from './prepared-key.ts';
import { matchesKeyPoint, verificationWorkBytes, verify } from './verify.ts';

/** Maximum number of prepared verification keys in the cache. The least recently used key is evicted first. */
const KEYS_MAX = 32;
/** Size of the prepared keys beyond which all but the newest can be evicted. A public signal takes about 2 KB. */
const KEYS_BYTES_MAX = 64 * 1024 * 1024;
const BYTES_MAX = 512 * 1024 * 1024;

interface Entry {
  readonly prepared: PreparedKey;
  readonly region: Region;
  readonly work: Region;
}

export class Verifier {
  readonly #kernels: Kernels;
  readonly #regions: MemoryRegions;
  readonly #keys = new Map<string, Entry>();

  /**
   * Creates a verifier with exclusive use of `memory`. The memory must be a shared WebAssembly memory if and only if
   * `module` was built for shared memory.
   */
  static async create(module: KernelModule, memory = createKernelMemory()): Promise<Verifier> {
    return new Verifier(await instantiateKernels(module, memory));
  }

  constructor(kernels: Kernels) {
    this.#kernels = kernels;
    this.#regions = new MemoryRegions(kernels.memory, RESERVED_BYTES, BYTES_MAX);
  }

  /**
   * Precomputes and caches the data for a verification key, unless that data is already cached. Throws `vkey_invalid`
   * for a malformed key. A key that allows forgery is accepted; see `admitVerificationKey`.
   */
  prepare(key: unknown): void {
    this.#entry(key);
  }

  /** Verifies one proof. Throws `vkey_invalid`, `proof_malformed` or `public_signals_malformed`. */
  verify(key: unknown, proof: unknown, publicSignals: unknown): boolean {
    const { prepared, work } = this.#entry(key);
    return verify(this.#kernels, prepared, proof, publicSignals, work.at);
  }

  /**
   * Returns the invalid items in index order. The result for a malformed item includes an error. Throws `vkey_invalid`
   * if the key is malformed.
   */
  verifyBatch(key: unknown, items: readonly BatchItem[]): InvalidItem[] {
    const [first] = items;
    if (first !== undefined && items.length === 1) return this.#verifySingle(key, first);
    const { prepared } = this.#entry(key);
    const work = this.#regions.allocate(batchWorkBytes(this.#kernels, prepared, items.length));
    try {
      return verifyBatch(this.#kernels, prepared, items, secureRandomBytes, work.at);
    } finally {
      // No wipe is needed: proofs are public, and the random weights of a batch are never reused.
      this.#regions.free(work, { wipe: false });
    }
  }

  /**
   * Returns whether the G1 point `point` has the same discrete logarithm as the G2 point `name` of a verification key.
   */
  matchesKeyPoint(key: unknown, name: 'beta' | 'delta', point: G1Point): boolean {
    const { prepared, work } = this.#entry(key);
    return matchesKeyPoint(this.#kernels, prepared, name, point, work.at);
  }

  /** Verifies a batch of one item directly, which avoids the cost of random weights. */
  #verifySingle(key: unknown, { proof, publicSignals }: BatchItem): InvalidItem[] {
    this.prepare(key);
    try {
      return this.verify(key, proof, publicSignals) ? [] : [{ index: 0 }];
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (isMalformedClaim(error)) return [{ index: 0, error }];
      throw thrown;
    }
  }

  /** Calls `compute` with the verifier's kernels and the address of `bytesOf` bytes, which it wipes afterwards. */
  withSecretScratch<T>(bytesOf: (kernels: Kernels) => number, compute: (kernels: Kernels, at: number) => T): T {
    const region = this.#regions.allocate(bytesOf(this.#kernels));
    try {
      return compute(this.#kernels, region.at);
    } finally {
      this.#regions.free(region, { wipe: true });
    }
  }

  #entry(key: unknown): Entry {
    // Identify keys by their JSON text. A different property order only causes a cache miss.
    const name = JSON.stringify(key);
    let entry = this.#keys.get(name);
    if (entry === undefined) {
      entry = this.#prepareKey(key);
    } else {
      // Move the entry to the most recently used position.
      this.#keys.delete(name);
    }
    this.#keys.set(name, entry);
    for (const [oldest, { region, work }] of this.#keys) {
      if (oldest === name || (this.#keys.size <= KEYS_MAX && this.#regions.usedBytes <= KEYS_BYTES_MAX)) break;
      this.#keys.delete(oldest);
      this.#regions.free(region, { wipe: false });
      this.#regions.free(work, { wipe: false });
    }
    return entry;
  }

  #prepareKey(key: unknown): Entry {
    const parsed = normalizeVerificationKey(key);
    const region = this.#regions.allocate(preparationBytes(this.#kernels, parsed.nPublic));
    try {
      const prepared = prepareVerificationKey(this.#kernels, parsed, region.at);
      const work = this.#regions.allocate(verificationWorkBytes(this.#kernels, prepared));
      return { prepared, region, work };
    } catch (error) {
      this.#regions.free(region, { wipe: false });
      throw error;
    }
  }
}
