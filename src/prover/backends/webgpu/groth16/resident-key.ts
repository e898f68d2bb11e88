/**
 * Keeps proving keys in GPU memory and computes the unblinded Groth16 MSMs for a witness.
 *
 * There are three results:
 * - `a` and `b2`: the MSMs of the witness with the key's A and B2 points, respectively.
 * - `c`: the MSM of the witness with the C points, plus the MSM of the quotient's scalars with the H points.
 *
 * The blinding factors r and s never reach the GPU. CPU threads apply these factors and verify the resulting proofs.
 */
import { concatBytes, ZkraftError } from '../../../../common/core/index.ts';
import { foldedPointsOf, parseZkey, SCALAR_BYTES } from '../../../formats/index.ts';
import { type Gpu, GpuMemoryError, type Tuning } from '../device/index.ts';
import { type FixedPoints, GpuMsm, planTables, type Scalars } from '../msm/gpu-msm.ts';
import { tableBytes } from '../msm/plan.ts';
import { GpuQuotient } from '../quotient/gpu-quotient.ts';

/** MSM results, one affine point per witness, in zkey encoding: 64 bytes in G1, 128 in G2, all zeros for infinity. */
export interface KeyMsms {
  readonly a: Uint8Array;
  readonly b2: Uint8Array;
  readonly c: Uint8Array;
}

const MSM_NAMES = ['a', 'b2', 'c'] as const;
type MsmName = (typeof MSM_NAMES)[number];

/** The size of a key's MSM tables. The buffers of `GpuQuotient` are not counted. */
export interface TablesSize {
  readonly bytes: number;
  /** False if the tables hold only the key's own points. */
  readonly canShrink: boolean;
}

export interface ResidentKeyOptions {
  /**
   * Budget in bytes for the key's MSM tables (default 1 GiB). The tables exceed the budget if the key's points alone do
   * not fit in it.
   */
  readonly tableBytesMax?: number;
  /** Called when the key has been accepted, and awaited before its tables are allocated. */
  readonly makeRoom?: (tables: TablesSize) => Promise<void>;
}

export class ResidentKey {
  readonly tables: TablesSize;
  /** Number of proofs that `computeMsms` keeps in GPU memory at a time. Lower it to save memory. */
  proofsMax: number;
  readonly #gpu: Gpu;
  readonly #wires: number;
  readonly #firstOfC: number;
  readonly #quotient: GpuQuotient;
  readonly #msms: Readonly<Record<MsmName, GpuMsm>>;

  /**
   * Uploads a zkey file whose points are already validated. Rejects with `zkey_invalid` or `backend_unavailable`, and
   * then holds no GPU memory.
   */
  static async create(
    gpu: Gpu,
    { limbBits, productsPerSecond }: Tuning,
    zkey: Uint8Array,
    { tableBytesMax = 2 ** 30, makeRoom }: ResidentKeyOptions = {},
  ): Promise<ResidentKey> {
    const key = parseZkey(zkey, { level: 'header' });
    const folded = foldedPointsOf(key);
    const { a, b2, c, h } = { ...key.sections, ...(folded && { c: folded.c, h: folded.h }) };
    const sections: Readonly<Record<MsmName, readonly Uint8Array[]>> = { a: [a], b2: [b2], c: [c, h] };
    const bytesOf = (arrays: readonly Uint8Array[]): number => arrays.reduce((sum, { length }) => sum + length, 0);
    const pointsOf = (name: MsmName): FixedPoints => ({
      group: name === 'b2' ? 'g2' : 'g1',
      sections: sections[name],
      tableBytesMax: (tableBytesMax * bytesOf(sections[name])) / bytesOf([a, b2, c, h]),
      productsPerSecond,
    });
    const firstOfC = folded === undefined ? key.header.publics + 1 : 0;
    return await gpu.operation(async () => {
      const quotient = await GpuQuotient.create(gpu, limbBits, key, { productsPerSecond });
      const plans = MSM_NAMES.flatMap((name) => planTables(gpu, pointsOf(name))).map(({ plan }) => plan);
      const tables = {
        // Each point also has an index of 4 bytes.
        bytes: plans.reduce((sum, plan) => sum + tableBytes(plan) + 4 * plan.points, 0),
        canShrink: plans.some(({ stored }) => stored > 1),
      };
      await makeRoom?.(tables);
      const msm = (name: MsmName): Promise<GpuMsm> => GpuMsm.create(gpu, limbBits, pointsOf(name));
      const msms = { a: await msm('a'), b2: await msm('b2'), c: await msm('c') };
      return new ResidentKey(gpu, key.header.wires, firstOfC, quotient, msms, tables);
    });
  }

  private constructor(
    gpu: Gpu,
    wires: number,
    firstOfC: number,
    quotient: GpuQuotient,
    msms: Readonly<Record<MsmName, GpuMsm>>,
    tables: TablesSize,
  ) {
    this.#gpu = gpu;
    this.#wires = wires;
    this.#firstOfC = firstOfC;
    this.#quotient = quotient;
    this.#msms = msms;
    this.tables = tables;
    const proofBytes = Math.max(wires, quotient.points) * SCALAR_BYTES;
    this.proofsMax = Math.max(1, Math.floor(gpu.report.limits.bindingBytesMax / proofBytes));
  }

  /** Size of one witness. */
  get witnessBytes(): number {
    return this.#wires * SCALAR_BYTES;
  }

  /**
   * Computes the MSMs for concatenated witnesses, with one canonical 32-byte value per wire, and then wipes the GPU's
   * copy of the witnesses. Rejects with `wtns_invalid` unless the length of `witnesses` is a positive multiple of the
   * key's witness size.
   */
  async computeMsms(witnesses: Uint8Array, signal?: AbortSignal): Promise<KeyMsms> {
    const { witnessBytes, proofsMax } = this;
    const proofs = witnesses.length / witnessBytes;
    if (!Number.isInteger(proofs) || proofs === 0) {
      const text = `expected a positive multiple of ${witnessBytes} witness bytes (${this.#wires} wires), got ${witnesses.length}`;
      const remedy = 'check that the witness matches the zkey';
      throw new ZkraftError('wtns_invalid', text, { field: 'witnesses', remedy });
    }
    const results: KeyMsms[] = [];
    for (let first = 0; first < proofs; first += proofsMax) {
      const chunk = witnesses.subarray(first * witnessBytes, (first + proofsMax) * witnessBytes);
      results.push(await this.#gpu.operation(() => this.#computeChunk(chunk, chunk.length / witnessBytes, signal)));
    }
    const joined = (name: MsmName): Uint8Array => concatBytes(results.map((result) => result[name]));
    return { a: joined('a'), b2: joined('b2'), c: joined('c') };
  }

  destroy(): void {
    this.#quotient.destroy();
    for (const name of MSM_NAMES) this.#msms[name].destroy();
  }

  async #computeChunk(witnesses: Uint8Array, proofs: number, signal: AbortSignal | undefined): Promise<KeyMsms> {
    const gpu = this.#gpu;
    const buffer = gpu.buffer(witnesses);
    const secrets = [buffer];
    try {
      const quotient = await this.#quotient.compute(buffer, proofs, signal && { signal });
      secrets.push(quotient);
      const wires: Scalars = { buffer, stride: this.#wires };
      const scalars: Readonly<Record<MsmName, readonly Scalars[]>> = {
        a: [wires],
        b2: [wires],
        c: [
          { ...wires, first: this.#firstOfC },
          { buffer: quotient, stride: this.#quotient.points },
        ],
      };
      const msm = (name: MsmName): Promise<Uint8Array> => this.#msms[name].compute(scalars[name], proofs, signal);
      return { a: await msm('a'), b2: await msm('b2'), c: await msm('c') };
    } finally {
      gpu.wipe(secrets);
      for (const secret of secrets) secret.destroy();
    }
  }
}

export interface KeysLimits {
  readonly keysMax: number;
  /** Maximum bytes of GPU memory for the tables of all keys. The newest key is kept even if it exceeds this limit. */
  readonly bytesMax: number;
}

export interface KeysReport {
  /** Digests of the keys in GPU memory, least recently used first. */
  readonly digests: readonly string[];
  readonly bytes: number;
}

const LIMITS: KeysLimits = { keysMax: 8, bytesMax: 2 ** 31 };

/**
 * An LRU cache of the proving keys in GPU memory, indexed by digest. The `lru-cache` package is unsuitable, because it
 * does not store an entry that exceeds the cache's size limit.
 *
 * If the card runs out of memory within the limits, the cache evicts the other keys one by one. It then gives the key
 * fewer proofs at a time, and finally smaller tables. See docs/design/prover.md#a-card-that-is-short-of-memory.
 */
export class ResidentKeys {
  readonly #gpu: Gpu;
  readonly #tuning: Tuning;
  readonly #limits: KeysLimits;
  /** Keys in order of use, least recent first. */
  readonly #keys = new Map<string, ResidentKey>();
  /** The reduced budgets of the keys whose tables were too large for the card. */
  readonly #tableBytesMax = new Map<string, number>();

  constructor(gpu: Gpu, tuning: Tuning, limits: KeysLimits = LIMITS) {
    this.#gpu = gpu;
    this.#tuning = tuning;
    this.#limits = limits;
  }

  get report(): KeysReport {
    return { digests: [...this.#keys.keys()], bytes: this.#bytes };
  }

  /**
   * Uploads a zkey file unless the key is already on the GPU. First evicts other keys, least recently used first, until
   * the new key is within the limits or is alone.
   */
  async load(digest: string, zkey: Uint8Array): Promise<void> {
    while (this.get(digest) === undefined) {
      let planned: TablesSize | undefined;
      const makeRoom = async (tables: TablesSize): Promise<void> => {
        planned = tables;
        const { keysMax, bytesMax } = this.#limits;
        const isFull = (): boolean => this.#keys.size >= keysMax || this.#bytes + tables.bytes > bytesMax;
        while (isFull() && this.#evictOtherThan(digest));
        await this.#reclaim();
      };
      try {
        const options = { tableBytesMax: this.#budgetOf(digest), makeRoom };
        this.#keys.set(digest, await ResidentKey.create(this.#gpu, this.#tuning, zkey, options));
      } catch (error) {
        const canRetry =
          error instanceof GpuMemoryError && (this.#evictOtherThan(digest) || this.#shrink(digest, planned));
        if (!canRetry) throw error;
        await this.#reclaim();
      }
    }
  }

  /**
   * Computes MSMs as `ResidentKey.computeMsms` does. Returns undefined if the key must be loaded first, which is also
   * the case if its tables have left no room for one proof.
   */
  async computeMsms(digest: string, witnesses: Uint8Array, signal?: AbortSignal): Promise<KeyMsms | undefined> {
    for (let key = this.get(digest); key !== undefined; key = this.get(digest)) {
      try {
        return await key.computeMsms(witnesses, signal);
      } catch (error) {
        if (!(error instanceof GpuMemoryError)) throw error;
        const proofs = Math.min(key.proofsMax, witnesses.length / key.witnessBytes);
        if (!this.#evictOtherThan(digest)) {
          if (proofs > 1) key.proofsMax = Math.ceil(proofs / 2);
          else if (!this.#shrink(digest, key.tables)) throw error;
        }
        await this.#reclaim();
      }
    }
    return undefined;
  }

  /** Returns a resident key and marks it as the most recently used. */
  get(digest: string): ResidentKey | undefined {
    const key = this.#keys.get(digest);
    if (key === undefined) return undefined;
    this.#keys.delete(digest);
    this.#keys.set(digest, key);
    return key;
  }

  get #bytes(): number {
    return [...this.#keys.values()].reduce((sum, { tables }) => sum + tables.bytes, 0);
  }

  #budgetOf(digest: string): number {
    return this.#tableBytesMax.get(digest) ?? this.#limits.bytesMax / 2;
  }

  /** Evicts the least recently used of the other keys. Returns false if there is none. */
  #evictOtherThan(digest: string): boolean {
    const oldest = [...this.#keys.keys()].find((other) => other !== digest);
    if (oldest !== undefined) this.#drop(oldest);
    return oldest !== undefined;
  }

  /**
   * Drops a key, and halves the tables of its next load. Returns false if that would save nothing. The next load then has
   * the whole budget again, because another program may have freed memory by then.
   */
  #shrink(digest: string, tables: TablesSize | undefined): boolean {
    this.#drop(digest);
    if (tables?.canShrink) this.#tableBytesMax.set(digest, Math.min(this.#budgetOf(digest), tables.bytes) / 2);
    else this.#tableBytesMax.delete(digest);
    return tables?.canShrink === true;
  }

  #drop(digest: string): void {
    this.#keys.get(digest)?.destroy();
    this.#keys.delete(digest);
  }

  /** Waits for an empty submission, because a destroyed buffer keeps its memory until the GPU has passed that point. */
  #reclaim(): Promise<void> {
    return this.#gpu.run([]);
  }
}
