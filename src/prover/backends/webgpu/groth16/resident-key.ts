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
import type { Gpu, Tuning } from '../device/index.ts';
import { GpuMsm, type Scalars } from '../msm/gpu-msm.ts';
import { GpuQuotient } from '../quotient/gpu-quotient.ts';

/** MSM results, one affine point per witness, in zkey encoding: 64 bytes in G1, 128 in G2, all zeros for infinity. */
export interface KeyMsms {
  readonly a: Uint8Array;
  readonly b2: Uint8Array;
  readonly c: Uint8Array;
}

const MSM_NAMES = ['a', 'b2', 'c'] as const;
type MsmName = (typeof MSM_NAMES)[number];

export interface ResidentKeyOptions {
  /**
   * Budget in bytes for the key's MSM tables (default 1 GiB). The tables exceed the budget if the key's points alone do
   * not fit in it.
   */
  readonly tableBytesMax?: number;
}

export class ResidentKey {
  /** Bytes of GPU memory that the key's MSM tables occupy. The buffers of `GpuQuotient` are not counted. */
  readonly bytes: number;
  readonly #gpu: Gpu;
  readonly #wires: number;
  readonly #firstOfC: number;
  readonly #quotient: GpuQuotient;
  readonly #msms: Readonly<Record<MsmName, GpuMsm>>;

  /** Uploads a zkey file whose points are already validated. Rejects with `zkey_invalid` or `backend_unavailable`. */
  static async create(
    gpu: Gpu,
    { limbBits, productsPerSecond }: Tuning,
    zkey: Uint8Array,
    { tableBytesMax = 2 ** 30 }: ResidentKeyOptions = {},
  ): Promise<ResidentKey> {
    const key = parseZkey(zkey, { level: 'header' });
    const folded = foldedPointsOf(key);
    const { a, b2, c, h } = { ...key.sections, ...(folded && { c: folded.c, h: folded.h }) };
    const sections: Readonly<Record<MsmName, readonly Uint8Array[]>> = { a: [a], b2: [b2], c: [c, h] };
    const all = [a, b2, c, h].reduce((sum, { length }) => sum + length, 0);
    const quotient = await GpuQuotient.create(gpu, limbBits, key, { productsPerSecond });
    const created: Partial<Record<MsmName, GpuMsm>> = {};
    try {
      for (const name of MSM_NAMES) {
        const bytes = sections[name].reduce((sum, { length }) => sum + length, 0);
        created[name] = await GpuMsm.create(gpu, limbBits, {
          group: name === 'b2' ? 'g2' : 'g1',
          sections: sections[name],
          tableBytesMax: (tableBytesMax * bytes) / all,
          productsPerSecond,
        });
      }
    } catch (thrown) {
      for (const resource of [quotient, ...Object.values(created)]) resource.destroy();
      throw thrown;
    }
    const firstOfC = folded === undefined ? key.header.publics + 1 : 0;
    return new ResidentKey(gpu, key.header.wires, firstOfC, quotient, created as Record<MsmName, GpuMsm>);
  }

  private constructor(
    gpu: Gpu,
    wires: number,
    firstOfC: number,
    quotient: GpuQuotient,
    msms: Readonly<Record<MsmName, GpuMsm>>,
  ) {
    this.#gpu = gpu;
    this.#wires = wires;
    this.#firstOfC = firstOfC;
    this.#quotient = quotient;
    this.#msms = msms;
    this.bytes = MSM_NAMES.reduce((total, name) => total + msms[name].bytes, 0);
  }

  /**
   * Computes the MSMs for concatenated witnesses, with one canonical 32-byte value per wire, and then wipes the GPU's
   * copy of the witnesses. Rejects with `wtns_invalid` unless the length of `witnesses` is a positive multiple of the
   * key's witness size.
   */
  async computeMsms(witnesses: Uint8Array, signal?: AbortSignal): Promise<KeyMsms> {
    const witnessBytes = this.#wires * SCALAR_BYTES;
    const proofs = witnesses.length / witnessBytes;
    if (!Number.isInteger(proofs) || proofs === 0) {
      const text = `expected a positive multiple of ${witnessBytes} witness bytes (${this.#wires} wires), got ${witnesses.length}`;
      const remedy = 'check that the witness matches the zkey';
      throw new ZkraftError('wtns_invalid', text, { field: 'witnesses', remedy });
    }
    const proofBytes = Math.max(witnessBytes, this.#quotient.points * SCALAR_BYTES);
    const chunkSize = Math.max(1, Math.floor(this.#gpu.report.limits.bindingBytesMax / proofBytes));
    const results: KeyMsms[] = [];
    for (let first = 0; first < proofs; first += chunkSize) {
      const chunk = witnesses.subarray(first * witnessBytes, (first + chunkSize) * witnessBytes);
      results.push(await this.#computeChunk(chunk, chunk.length / witnessBytes, signal));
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
 */
export class ResidentKeys {
  readonly #gpu: Gpu;
  readonly #tuning: Tuning;
  readonly #limits: KeysLimits;
  /** Keys in order of use, least recent first. */
  readonly #keys = new Map<string, ResidentKey>();

  constructor(gpu: Gpu, tuning: Tuning, limits: KeysLimits = LIMITS) {
    this.#gpu = gpu;
    this.#tuning = tuning;
    this.#limits = limits;
  }

  get report(): KeysReport {
    return { digests: [...this.#keys.keys()], bytes: this.#bytes };
  }

  /**
   * Uploads a zkey file unless the key is already on the GPU. After an upload, evicts other keys, least recently used
   * first, until the cache is within its limits or holds only the new key.
   */
  async load(digest: string, zkey: Uint8Array): Promise<void> {
    if (this.get(digest) !== undefined) return;
    const key = await ResidentKey.create(this.#gpu, this.#tuning, zkey, { tableBytesMax: this.#limits.bytesMax / 2 });
    this.#keys.set(digest, key);
    for (const oldest of this.#keys.keys()) {
      const fits = this.#keys.size <= this.#limits.keysMax && this.#bytes <= this.#limits.bytesMax;
      if (fits || oldest === digest) break;
      this.#drop(oldest);
    }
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
    return [...this.#keys.values()].reduce((sum, { bytes }) => sum + bytes, 0);
  }

  #drop(digest: string): void {
    this.#keys.get(digest)?.destroy();
    this.#keys.delete(digest);
  }
}
