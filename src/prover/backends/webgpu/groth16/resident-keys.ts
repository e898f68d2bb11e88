/**
 * An LRU cache of the proving keys in GPU memory, indexed by digest. The `lru-cache` package is unsuitable, because it
 * does not store an entry that exceeds the cache's size limit.
 *
 * If the card runs out of memory within the limit, the cache evicts the other keys one by one. It then gives the key
 * fewer proofs at a time, and finally smaller tables. See docs/design/prover.md#the-cards-memory.
 */
import type { ZkeyFile } from '../../../formats/index.ts';
import { type AdapterReport, type Gpu, GpuMemoryError, Scratch, totalOf } from '../device/index.ts';
import type { Form } from '../wgsl/index.ts';
import { type PlannedKey, planKey, ResidentKey, type Witnesses } from './resident-key.ts';

/** The parts of the memory that the working buffers may take, and the tables of one key. The keys share what the buffers leave. */
const SHARES = { scratch: 1 / 4, tables: 1 / 2 };

/** WebGPU does not tell how much memory a card has. Its limit on buffers is only a hint, so the default stays moderate. */
const defaultBytesMax = ({ limits, software }: AdapterReport): number =>
  software ? 2 ** 30 : Math.min(2 ** 32, Math.max(2 ** 30, 2 * limits.bufferBytesMax));

interface Entry extends Pick<PlannedKey, 'bytes' | 'tableBytes' | 'canShrink'> {
  readonly key: ResidentKey;
}

export class ResidentKeys {
  readonly #gpu: Gpu;
  readonly #form: Form;
  readonly #bytesMax: number;
  readonly #scratch: Scratch;
  /** Keys in order of use, least recent first. */
  readonly #keys = new Map<string, Entry>();
  /** The reduced budgets of the keys whose tables were too large for the card. */
  readonly #tableBytesMax = new Map<string, number>();

  /** The newest key and one proof with it are kept even if they exceed `bytesMax`. */
  constructor(gpu: Gpu, form: Form, bytesMax = defaultBytesMax(gpu.report)) {
    this.#gpu = gpu;
    this.#form = form;
    this.#bytesMax = bytesMax;
    this.#scratch = new Scratch(gpu, SHARES.scratch * bytesMax);
  }

  /** The digests of the keys, least recently used first, and their total size. */
  get report(): { readonly digests: readonly string[]; readonly bytes: number } {
    return { digests: [...this.#keys.keys()], bytes: totalOf([...this.#keys.values()].map(({ bytes }) => bytes)) };
  }

  /** Uploads a key unless it is on the GPU. First evicts other keys, until the new key is within the limit or is alone. */
  async load(digest: string, file: ZkeyFile): Promise<void> {
    while (!this.has(digest)) {
      const planned = planKey(this.#gpu, file, this.#budgetOf(digest));
      const { bytes, tableBytes, canShrink } = planned;
      while (this.report.bytes + bytes > this.#bytesMax - this.#scratch.bytesMax && this.#evictOtherThan(digest));
      await this.#reclaim();
      try {
        const key = await ResidentKey.create(this.#gpu, this.#form, planned);
        this.#keys.set(digest, { key, bytes, tableBytes, canShrink });
      } catch (error) {
        const canRetry =
          error instanceof GpuMemoryError && (this.#evictOtherThan(digest) || this.#shrink(digest, planned));
        if (!canRetry) throw error;
      }
    }
  }

  /**
   * Like `ResidentKey.submit`. Returns undefined if the key must be loaded first, which is also the case if its tables have
   * left no room for one proof.
   */
  async submit(
    digest: string,
    witnesses: Witnesses,
    signal?: AbortSignal,
  ): Promise<(() => Promise<Uint8Array>) | undefined> {
    while (this.has(digest)) {
      const entry = this.#keys.get(digest) as Entry;
      const { key } = entry;
      try {
        return await key.submit(this.#scratch, witnesses, signal);
      } catch (error) {
        if (!(error instanceof GpuMemoryError)) throw error;
        const proofs = Math.min(key.proofsMax, totalOf(witnesses.chains));
        if (!this.#evictOtherThan(digest)) {
          if (proofs > 1) key.proofsMax = 2 ** Math.ceil(Math.log2(proofs / 2));
          else if (!this.#shrink(digest, entry)) throw error;
        }
        await this.#reclaim();
      }
    }
    return undefined;
  }

  /** Returns whether a key is resident, and then marks it as the most recently used. */
  has(digest: string): boolean {
    const entry = this.#keys.get(digest);
    this.#keys.delete(digest);
    if (entry) this.#keys.set(digest, entry);
    return entry !== undefined;
  }

  #budgetOf(digest: string): number {
    return this.#tableBytesMax.get(digest) ?? SHARES.tables * this.#bytesMax;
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
  #shrink(digest: string, { tableBytes, canShrink }: Omit<Entry, 'key'>): boolean {
    this.#drop(digest);
    if (canShrink) this.#tableBytesMax.set(digest, Math.min(this.#budgetOf(digest), tableBytes) / 2);
    else this.#tableBytesMax.delete(digest);
    return canShrink;
  }

  #drop(digest: string): void {
    // The working buffers may have grown for this key.
    this.#scratch.clear();
    this.#keys.get(digest)?.key.destroy();
    this.#keys.delete(digest);
  }

  /** Waits for an empty submission, because a destroyed buffer keeps its memory until the GPU has passed that point. */
  #reclaim(): Promise<void> {
    return this.#gpu.submit([]);
  }
}
