/**
 * Proves the inputs of one GPU call. CPU threads generate the witnesses, the GPU computes the MSMs, and CPU threads
 * apply the blinding factors r and s and verify the proofs. The GPU therefore never sees r or s, and its errors cannot
 * reach the caller as invalid proofs.
 */
import { randomFillSync } from 'node:crypto';
import type { ZkraftError } from '../../../common/core/index.ts';
import { G1_BYTES, G2_BYTES, isOnDisk } from '../../formats/index.ts';
import { runUntilReleased } from '../../threads/executor.ts';
import { type PackedError, unpackError } from '../../threads/stacks.ts';
import type { ProveResult } from '../../types.ts';
import { divide, PROVE_TIMEOUT_MS, type ProvingThreads } from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { Scheduler } from '../scheduler.ts';
import type { SharedCircuit } from '../shared-circuits.ts';
import type { LoadedCircuit } from '../wasm/index.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { MSM_RESULT_BYTES, type WitnessItem } from './assist-calls.ts';
import type { GpuHost } from './host/index.ts';

/** Maximum number of inputs in one call to a thread, so that other requests do not wait long. */
const SLICE_ITEMS = 16;
/**
 * The GPU is idle while its calls wait for a thread, so they go before the threads' own proofs. A fast GPU always has such
 * calls, so without the time limit, a proof could wait for as long as the GPU has work.
 */
const PRIORITY = { isUrgent: true, overtakeMs: 2_000 };

/** The GPU as the backend uses it. It runs its calls in order, and receives one while it runs another. */
export interface MsmDevice {
  readonly name: string | undefined;
  readonly isSoftware?: boolean | undefined;
  /** See `GpuHost.failure`. */
  readonly failure?: string | undefined;
  /** Loads a validated key, unless the GPU holds it. The GPU may evict other keys. */
  loadKey(circuit: SharedCircuit, signal: AbortSignal): Promise<void>;
  /**
   * Computes the MSMs for `count` concatenated witnesses (32 little-endian bytes per wire). The result has
   * `MSM_RESULT_BYTES` bytes per witness, and the CPU time of the GPU process. It is undefined if the key is not loaded.
   */
  computeMsms(
    digest: string,
    witnesses: Uint8Array,
    count: number,
    signal: AbortSignal,
  ): Promise<{ readonly msms: Uint8Array; readonly cpuMs: number } | undefined>;
  close(): Promise<void>;
}

export interface GpuProvingContext {
  readonly threads: ProvingThreads<AssistedCalls>;
  /** Receives and returns the promise of each call to a thread. */
  readonly track: <T>(call: Promise<T>) => Promise<T>;
  readonly scheduler: Scheduler;
  readonly circuit: LoadedCircuit;
  readonly signal: AbortSignal;
  /** Limit on the threads that run the witness calculator. Default: none. */
  readonly calculatorsMax?: number | undefined;
  /** Like `MsmDevice.computeMsms`. `ms` is the time for which the call occupied the GPU. */
  readonly computeMsms: (witnesses: Uint8Array, count: number) => Promise<{ msms: Uint8Array; ms: number }>;
}

/**
 * Returns, for each input, its proof or the error of its witness. An entry is undefined if its proof failed
 * verification. Rejects without partial results if the GPU or a thread fails.
 */
export async function proveWithGpu(
  { threads, track, scheduler, circuit, signal, calculatorsMax, computeMsms }: GpuProvingContext,
  inputs: readonly ProofInput[],
): Promise<(ProveResult | ZkraftError | undefined)[]> {
  const limits = { signal, job: signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: true, ...PRIORITY };
  const witnessBytes = circuit.key.header.wires * 32;
  const evenItems = Math.min(SLICE_ITEMS, Math.ceil(inputs.length / Math.max(1, threads.threads)));
  const sliceItems = Math.max(evenItems, Math.ceil(inputs.length / (calculatorsMax ?? inputs.length)));
  const witnesses = new Uint8Array(new SharedArrayBuffer(inputs.length * witnessBytes));
  const generating = divide(inputs, sliceItems).map((inputs, i) => {
    const target = witnesses.subarray(i * sliceItems * witnessBytes, (i + 1) * sliceItems * witnessBytes);
    const call = { kind: 'witness-slice', circuit, inputs, target } as const;
    return scheduler.run(circuit, { signal, accepted: true, isAssist: true }, () =>
      track(runUntilReleased(threads, call, limits)),
    );
  });
  let generated: (WitnessItem | { readonly error: PackedError })[];
  let valid: WitnessItem[];
  let computed = { msms: new Uint8Array() as Uint8Array, ms: 0 };
  try {
    const slices = await Promise.all(generating);
    generated = slices.flat();
    valid = generated.filter(hasWitness);
    // Close the gaps that failed inputs have left at the ends of their slices.
    let end = 0;
    for (const [i, slice] of slices.entries()) {
      const start = i * sliceItems * witnessBytes;
      const bytes = slice.filter(hasWitness).length * witnessBytes;
      if (end < start) witnesses.copyWithin(end, start, start + bytes);
      end += bytes;
    }
    if (valid.length > 0) computed = await computeMsms(witnesses.subarray(0, end), valid.length);
  } finally {
    // After a failure, other threads can still write witnesses until their calls are released.
    await Promise.allSettled(generating);
    new BigUint64Array(witnesses.buffer).fill(0n);
  }

  const { msms, ms } = computed;
  let end = 0;
  const blinding = divide(valid, evenItems).map((items) => {
    const start = end;
    end += items.length * MSM_RESULT_BYTES;
    const gpuMs = ms / valid.length;
    return track(threads.run({ kind: 'blind-slice', circuit, msms: msms.slice(start, end), items, gpuMs }, limits));
  });
  const proofs = (await Promise.all(blinding)).flat();
  return generated.map((item) => {
    if (!hasWitness(item)) return unpackError(item.error);
    const proved = proofs.shift();
    if (proved === undefined) return undefined;
    const { proof, publicSignals, ...timings } = proved;
    return { proof, publicSignals, backend: 'webgpu', timings: { queueMs: 0, ...timings } };
  });
}

const hasWitness = (item: WitnessItem | { readonly error: PackedError }): item is WitnessItem => !('error' in item);

/** Order and sizes of the points in the MSM result of one witness. */
const MSM_LAYOUT = [
  ['a', G1_BYTES],
  ['b2', G2_BYTES],
  ['c', G1_BYTES],
] as const;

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
  async computeMsms(digest, witnesses, count, signal) {
    const response = await gpu.run('msm', { digest }, { payload: witnesses, signal });
    if (response === null) return undefined;
    const msms = new Uint8Array(count * MSM_RESULT_BYTES);
    let at = 0;
    for (let i = 0; i < count; i++) {
      for (const [name, bytes] of MSM_LAYOUT) {
        msms.set(response[name].subarray(i * bytes, (i + 1) * bytes), at);
        at += bytes;
      }
    }
    return { msms, cpuMs: response.cpuMs };
  },
  close: () => gpu.close(),
});

/** Returns `count` concatenated witnesses of random values below 2^253. They cost the GPU at least as much as real ones. */
export function sampleWitnesses(wires: number, count: number): Uint8Array {
  const witnesses = randomFillSync(new Uint8Array(32 * wires * count));
  for (let at = 31; at < witnesses.length; at += 32) witnesses[at] = (witnesses[at] as number) & 0x1f;
  return witnesses;
}
