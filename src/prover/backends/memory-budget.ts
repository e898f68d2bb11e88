/**
 * Keeps the kernels' memory and the untrusted witness calculators within one limit.
 *
 * WebAssembly memory never shrinks, so evicting a key makes no room for a calculator, which has its own memory. The
 * budget therefore stops idle keys from growing into the room that calculators have needed. If the kernels' memory is
 * too large anyway, the prover replaces it.
 */
import { ZkraftError } from '../../common/index.ts';
import { unlessAborted } from '../threads/executor.ts';

/** Time for which new work is held back, so that the running work can finish before the memory is replaced. */
const DRAIN_MS = 3_000;

export interface KernelMemory {
  /** Returns the current size in bytes. */
  size(): number;
  /** Frees the memory and all keys in it. No work may be running. */
  replace(): Promise<void>;
}

export class MemoryBudget {
  readonly #bytesMax: number;
  readonly #memory: KernelMemory;
  #calculatorBytes = 0;
  #peakBytes = 0;
  #running = 0;
  #onIdle = (): void => {};
  #replacing: Promise<void> | undefined;

  constructor(bytesMax: number, memory: KernelMemory) {
    this.#bytesMax = bytesMax;
    this.#memory = memory;
  }

  /** Size to which the kernels' memory may grow for running work. */
  get kernelBytesMax(): number {
    return this.#sizeLeaving(this.#calculatorBytes);
  }

  /** Size beyond which idle keys are evicted before the kernels' memory grows. */
  get cacheBytesMax(): number {
    return this.#sizeLeaving(Math.max(this.#calculatorBytes, Math.min(this.#peakBytes, this.#bytesMax / 2)));
  }

  /**
   * Admits work whose calculator needs `bytes`, which is 0 for a trusted calculator. Call the returned function when
   * the work has ended. Rejects with `overloaded` or `prover_aborted`.
   */
  async admit(bytes: number, signal: AbortSignal | undefined): Promise<() => void> {
    while (this.#replacing) await unlessAborted(this.#replacing, signal);
    const isShort = (kernelBytes: number): boolean => kernelBytes > this.#sizeLeaving(this.#calculatorBytes + bytes);
    if (bytes > 0 && isShort(this.#memory.size()) && !isShort(0)) {
      this.#replacing = this.#replaceIfDrained().finally(() => (this.#replacing = undefined));
      await unlessAborted(this.#replacing, signal);
    }
    if (bytes > 0 && isShort(this.#memory.size())) {
      const used = this.#memory.size() + this.#calculatorBytes;
      const message = `prover memory limit reached: ${used} of ${this.#bytesMax} bytes are in use and a witness calculator needs ${bytes} more; run fewer proofs at once`;
      throw new ZkraftError('overloaded', message);
    }
    this.#running += 1;
    this.#calculatorBytes += bytes;
    this.#peakBytes = Math.max(this.#peakBytes, this.#calculatorBytes);
    return () => {
      this.#calculatorBytes -= bytes;
      if (--this.#running === 0) this.#onIdle();
    };
  }

  /** Without calculators, only the allocator's own limit applies, which ignores the gaps between allocations. */
  #sizeLeaving(calculatorBytes: number): number {
    return calculatorBytes === 0 ? Number.POSITIVE_INFINITY : this.#bytesMax - calculatorBytes;
  }

  async #replaceIfDrained(): Promise<void> {
    if (this.#running > 0) {
      await new Promise<void>((resolve) => {
        this.#onIdle = resolve;
        setTimeout(resolve, DRAIN_MS).unref();
      });
    }
    if (this.#running === 0) await this.#memory.replace();
  }
}
