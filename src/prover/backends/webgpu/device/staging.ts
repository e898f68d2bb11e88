/** A pool of the mappable buffers through which payloads reach the GPU. Drivers create such buffers slowly. */
import { GpuMemoryError } from './gpu.ts';

/** Sizes are powers of two up to this size, and multiples of it beyond, so that a buffer fits later payloads. */
const STEP_BYTES = 64 * 2 ** 20;
/** Time after the last payload at which the unused buffers are destroyed. */
const IDLE_MS = 10_000;

export interface Staging {
  readonly buffer: GPUBuffer;
  /** Resolves with the buffer's memory once it is mapped and zero. Rejects with a `GpuMemoryError`. */
  readonly mapped: Promise<Uint8Array>;
}

export class StagingPool {
  readonly #device: GPUDevice;
  readonly #wipe: (memory: Uint8Array) => Promise<void>;
  readonly #free: Staging[] = [];
  readonly #idle = setTimeout(() => this.clear(), IDLE_MS).unref();

  constructor(device: GPUDevice, wipe: (memory: Uint8Array) => Promise<void>) {
    this.#device = device;
    this.#wipe = wipe;
  }

  /** Returns a buffer of at least `bytes`. A new one replaces the unused ones, which are all too small. */
  take(bytes: number): Staging {
    const fitting = this.#free.findIndex(({ buffer }) => buffer.size >= bytes);
    if (fitting >= 0) return this.#free.splice(fitting, 1)[0] as Staging;
    void this.clear();
    const device = this.#device;
    const rounded = Math.min(2 ** Math.ceil(Math.log2(Math.max(bytes, 8))), Math.ceil(bytes / STEP_BYTES) * STEP_BYTES);
    const size = Math.max(bytes, Math.min(rounded, device.limits.maxBufferSize));
    // These scopes keep a failure from the call that is running. The mapping reports it instead.
    const filters = ['out-of-memory', 'validation'] as const;
    for (const filter of filters) device.pushErrorScope(filter);
    const buffer = device.createBuffer({ size, usage: GPUBufferUsage.MAP_WRITE | GPUBufferUsage.COPY_SRC });
    const mapped = map(buffer);
    for (const _ of filters) device.popErrorScope().catch(() => undefined);
    return { buffer, mapped };
  }

  /** Takes back an unmapped buffer, and wipes its first `bytes` as soon as the GPU has finished reading it. */
  release(buffer: GPUBuffer, bytes: number): void {
    const mapped = map(buffer).then(async (memory) => {
      await this.#wipe(memory.subarray(0, bytes));
      return memory;
    });
    mapped.catch(() => undefined);
    this.#free.push({ buffer, mapped });
    this.#idle.refresh();
  }

  /** Destroys the unused buffers, once they are wiped. */
  async clear(): Promise<void> {
    await Promise.allSettled(this.#free.splice(0).map(({ buffer, mapped }) => mapped.finally(() => buffer.destroy())));
  }
}

async function map(buffer: GPUBuffer): Promise<Uint8Array> {
  try {
    await buffer.mapAsync(GPUMapMode.WRITE);
    return new Uint8Array(buffer.getMappedRange());
  } catch {
    buffer.destroy();
    throw new GpuMemoryError();
  }
}
