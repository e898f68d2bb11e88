/**
 * Proves the inputs of one GPU call. CPU threads generate the witnesses, the GPU computes the MSMs, and CPU threads
 * apply the blinding factors r and s and verify the proofs. The GPU therefore never sees r or s, and its errors cannot
 * reach the caller as invalid proofs.
 */
import type { ZkraftError } from '../../../common/core/index.ts';
import { isOnDisk } from '../../formats/index.ts';
import { wipeBytes } from '../../kernels/memory-regions.ts';
import { runUntilReleased } from '../../threads/executor.ts';
import { type PackedError, unpackError } from '../../threads/stacks.ts';
import type { ProveResult } from '../../types.ts';
import { divide, PROVE_TIMEOUT_MS, type ProvingThreads } from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { Scheduler } from '../scheduler.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { PreparedCircuit } from '../wasm/index.ts';
import type { AssistedCalls, WitnessItem } from './assist-calls.ts';
import { MSM_RESULT_BYTES } from './groth16/msm-result.ts';
import type { GpuHost } from './host/index.ts';

/** Maximum number of inputs in one call to a thread, so that other requests do not wait long. */
const SLICE_ITEMS = { witness: 16, blind: 64 };
/** Time after which an unused buffer for witnesses is released. */
const BUFFER_IDLE_MS = 5_000;
/**
 * The GPU is idle while its calls wait for a thread, so they go before the threads' own proofs. A fast GPU always has such
 * calls, so without the time limit, a proof could wait for as long as the GPU has work.
 */
const PRIORITY = { isUrgent: true, overtakeMs: 2_000 };

/** The GPU as the backend uses it. It ends its calls in order. */
export interface MsmDevice {
  readonly name: string | undefined;
  readonly isSoftware?: boolean | undefined;
  /** See `GpuHost.failure`. */
  readonly failure?: string | undefined;
  /** Loads a validated key, unless the GPU holds it. The GPU may evict other keys. */
  loadKey(circuit: SharedCircuit, signal: AbortSignal): Promise<void>;
  /**
   * Computes the MSMs for concatenated witnesses (32 little-endian bytes per wire). `chains` has the lengths of the
   * consecutive runs of witnesses from one request, within which the GPU may reuse work. The result has
   * `MSM_RESULT_BYTES` bytes per witness, and the CPU time of the GPU process during the call. It is undefined if the key
   * is not loaded.
   */
  computeMsms(
    digest: string,
    witnesses: Uint8Array,
    chains: readonly number[],
    signal: AbortSignal,
  ): Promise<{ readonly msms: Uint8Array; readonly cpuMs: number } | undefined>;
  close(): Promise<void>;
}

/** Keeps wiped buffers for later calls. A new one costs a page fault for every 4 KiB, and lives until each thread has collected it. */
export class WitnessBuffers {
  readonly #idle = new Map<ArrayBufferLike, NodeJS.Timeout>();

  take(bytes: number): Uint8Array {
    for (const [buffer, timer] of this.#idle) {
      if (buffer.byteLength < bytes) continue;
      clearTimeout(timer);
      this.#idle.delete(buffer);
      return new Uint8Array(buffer, 0, bytes);
    }
    // Rounding up lets larger calls reuse the buffer. Pages that are never written take no memory.
    return new Uint8Array(new SharedArrayBuffer(2 ** Math.ceil(Math.log2(bytes))), 0, bytes);
  }

  giveBack({ buffer }: Uint8Array): void {
    this.#idle.set(buffer, setTimeout(() => this.#idle.delete(buffer), BUFFER_IDLE_MS).unref());
  }
}

export interface GpuProvingContext<Item> {
  readonly threads: ProvingThreads<AssistedCalls>;
  /** Receives and returns the promise of each call to a thread. */
  readonly track: <T>(call: Promise<T>) => Promise<T>;
  readonly scheduler: Scheduler;
  readonly buffers: WitnessBuffers;
  readonly circuit: SharedCircuit;
  readonly prepared: PreparedCircuit;
  readonly signal: AbortSignal;
  /** Like `MsmDevice.computeMsms`. `ms` is the time for which the call occupied the GPU. */
  readonly computeMsms: (witnesses: Uint8Array, chains: number[]) => Promise<{ msms: Uint8Array; ms: number }>;
  /** Receives an item's proof, or the error of its witness. It is not called for a proof that fails verification. */
  readonly onOutcome: (item: Item, outcome: ProveResult | ZkraftError) => void;
}

/**
 * Proves items, in which those of one request must be consecutive. Rejects if the GPU or a thread fails. In either
 * case, the witnesses have been wiped, and no further outcome follows.
 */
export async function proveWithGpu<Item extends { readonly input: ProofInput; readonly request: object }>(
  { threads, track, scheduler, buffers, circuit, prepared, signal, computeMsms, onOutcome }: GpuProvingContext<Item>,
  items: readonly Item[],
): Promise<void> {
  const limits = { signal, job: signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: true, ...PRIORITY };
  const { verificationKey, ...calculator } = circuit;
  const witnessBytes = circuit.key.header.wires * 32;
  const evenItems = Math.ceil(items.length / scheduler.threads);
  // As on the threads, an untrusted calculator gets one thread for each request.
  const slicesMax = circuit.witnessLimits ? chainsOf(items).length : items.length;
  const sliceItems = Math.max(Math.min(SLICE_ITEMS.witness, evenItems), Math.ceil(items.length / slicesMax));
  const witnesses = buffers.take(items.length * witnessBytes);
  const part = (from: number, count: number) => witnesses.subarray(from * witnessBytes, (from + count) * witnessBytes);
  const generating = divide(items, sliceItems).map((slice, i) => {
    const inputs = slice.map(({ input }) => input);
    const target = part(i * sliceItems, slice.length);
    const call = { kind: 'witness-slice', circuit: calculator, inputs, target } as const;
    const generate = () => runUntilReleased(threads, call, limits);
    return track(scheduler.run(circuit, { signal, accepted: true, isAssist: true }, generate));
  });
  let blinding: Promise<void>[] = [];
  try {
    const valid: Item[] = [];
    const generated: WitnessItem[] = [];
    for (const [i, slice] of (await Promise.all(generating)).entries()) {
      const [from, to] = [i * sliceItems, valid.length];
      for (const [j, entry] of slice.entries()) {
        const item = items[from + j] as Item;
        if (hasWitness(entry)) {
          valid.push(item);
          generated.push(entry);
        } else onOutcome(item, unpackError(entry.error));
      }
      // Close the gaps that failed inputs have left at the ends of their slices.
      if (to < from)
        witnesses.copyWithin(to * witnessBytes, from * witnessBytes, (from + valid.length - to) * witnessBytes);
    }
    wipeBytes(witnesses.subarray(valid.length * witnessBytes));
    if (valid.length > 0) {
      const { msms, ms } = await computeMsms(part(0, valid.length), chainsOf(valid));
      const blindItems = Math.min(SLICE_ITEMS.blind, evenItems);
      const common = { kind: 'blind-slice', prepared, verificationKey, gpuMs: ms / valid.length } as const;
      blinding = divide(generated, blindItems).map(async (slice, i) => {
        const from = i * blindItems;
        // A view would be cloned with its whole buffer.
        const own = new Uint8Array(msms.subarray(from * MSM_RESULT_BYTES, (from + slice.length) * MSM_RESULT_BYTES));
        const call = { items: slice, msms: own, witnesses: part(from, slice.length), ...common };
        for (const [j, proved] of (await track(threads.run(call, limits))).entries()) {
          if (proved === undefined) continue;
          const { proof, publicSignals, witnessMs, proveMs, verifyMs } = proved;
          const timings = { queueMs: 0, witnessMs, proveMs, verifyMs };
          onOutcome(valid[from + j] as Item, { proof, publicSignals, backend: 'webgpu', timings });
        }
      });
      await Promise.all(blinding);
    }
    buffers.giveBack(witnesses);
  } catch (error) {
    // Other threads can still write witnesses until their calls are released. A cancelled thread may wipe its part even
    // later, so the buffer is not reused.
    await Promise.allSettled([...generating, ...blinding]);
    wipeBytes(witnesses);
    throw error;
  }
}

/** Returns the lengths of the runs of items that belong to one request. */
function chainsOf(items: readonly { readonly request: object }[]): number[] {
  const chains: number[] = [];
  for (const [i, { request }] of items.entries())
    chains.push(request === items[i - 1]?.request ? (chains.pop() as number) + 1 : 1);
  return chains;
}

const hasWitness = (item: WitnessItem | { readonly error: PackedError }): item is WitnessItem => !('error' in item);

/** Returns the device of a GPU process. */
export const deviceOf = (gpu: GpuHost): MsmDevice => ({
  name: gpu.device,
  isSoftware: gpu.isSoftware,
  get failure() {
    return gpu.failure;
  },
  async loadKey({ digest, key: { file } }, signal) {
    if (await gpu.run('has-key', { digest }, { signal })) return;
    // The GPU process reads a key on disk itself, because copying it would block this thread for seconds.
    await gpu.run('load-key', { digest, zkey: isOnDisk(file) ? file : file.slice() }, { signal });
  },
  computeMsms: async (digest, payload, chains, signal) =>
    (await gpu.run('msm', { digest, chains }, { payload, signal })) ?? undefined,
  close: () => gpu.close(),
});
