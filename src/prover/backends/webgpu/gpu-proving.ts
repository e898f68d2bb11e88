/**
 * Proves one group of inputs with a GPU. CPU threads generate the witnesses, the GPU computes the MSMs, and CPU threads
 * apply the blinding factors r and s and verify the proofs. The GPU therefore never sees r or s, and its errors cannot
 * reach the caller as invalid proofs.
 */
import { type ErrorJson, invariant, ZkraftError } from '../../../common/index.ts';
import { G1_BYTES, G2_BYTES, readRange } from '../../formats/index.ts';
import type { ProveResult } from '../../types.ts';
import { divide, PROVE_TIMEOUT_MS, type ProvingThreads } from '../backend.ts';
import type { ProofInput } from '../proof-steps.ts';
import type { Scheduler } from '../scheduler.ts';
import type { LoadedCircuit } from '../wasm/index.ts';
import type { AssistedCalls } from './assist-calls.ts';
import { MSM_RESULT_BYTES, type WitnessItem } from './assist-calls.ts';
import type { GpuHost } from './host/index.ts';

/** Maximum number of inputs in one call to a thread, so that other requests do not wait long. */
const SLICE_ITEMS = 16;

/**
 * Computes the MSMs for `count` concatenated witnesses (32 little-endian bytes per wire). The result has
 * `MSM_RESULT_BYTES` bytes per witness, and `ms` is the device's time in milliseconds, excluding time in the queue.
 */
export type ComputeMsms = (
  circuit: LoadedCircuit,
  witnesses: Uint8Array,
  count: number,
  signal: AbortSignal,
) => Promise<{ readonly msms: Uint8Array; readonly ms: number }>;

export interface GpuProvingContext {
  readonly threads: ProvingThreads<AssistedCalls>;
  readonly scheduler: Scheduler;
  readonly circuit: LoadedCircuit;
  readonly signal: AbortSignal;
  readonly computeMsms: ComputeMsms;
}

/**
 * Returns, for each input, its proof or the error of its witness. An entry is undefined if its proof failed
 * verification. Rejects without partial results if the GPU or a thread fails.
 */
export async function proveWithGpu(
  { threads, scheduler, circuit, signal, computeMsms }: GpuProvingContext,
  inputs: readonly ProofInput[],
): Promise<(ProveResult | ZkraftError | undefined)[]> {
  const limits = { signal, job: signal, timeoutMs: PROVE_TIMEOUT_MS, accepted: true };
  const witnessBytes = circuit.key.header.wires * 32;
  const slices = divide(inputs, Math.min(SLICE_ITEMS, Math.ceil(inputs.length / Math.max(1, threads.threads))));
  const targets = slices.map(({ length }) => new Uint8Array(new SharedArrayBuffer(length * witnessBytes)));
  const released: Promise<void>[] = [];
  let generated: (WitnessItem | { readonly error: ErrorJson })[];
  let witnesses: Buffer;
  const { release } = await scheduler.admit({ circuit, allocate: () => null }, { signal, accepted: true });
  try {
    const results = await Promise.all(
      slices.map((inputs, i) => {
        let onReleased = (): void => {};
        released.push(new Promise((resolve) => (onReleased = resolve)));
        const target = targets[i] as Uint8Array;
        return threads.run({ kind: 'witness-slice', circuit, inputs, target }, { ...limits, onReleased });
      }),
    );
    generated = results.flat();
    witnesses = Buffer.concat(
      results.map((items, i) => (targets[i] as Uint8Array).subarray(0, items.filter(hasWitness).length * witnessBytes)),
    );
  } finally {
    // After a failure, other threads can still write witnesses until their calls are released.
    await Promise.all(released);
    release();
    for (const { buffer } of targets) new BigUint64Array(buffer).fill(0n);
  }

  const valid = generated.filter(hasWitness);
  const { msms, ms } =
    valid.length === 0
      ? { msms: new Uint8Array(), ms: 0 }
      : await computeMsms(circuit, witnesses, valid.length, signal).finally(() => witnesses.fill(0));
  let end = 0;
  const blinding = divide(valid, slices[0]?.length ?? 1).map((items) => {
    const start = end;
    end += items.length * MSM_RESULT_BYTES;
    const gpuMs = ms / valid.length;
    return threads.run({ kind: 'blind-slice', circuit, msms: msms.slice(start, end), items, gpuMs }, limits);
  });
  const proofs = (await Promise.all(blinding)).flat();
  return generated.map((item) => {
    if (!hasWitness(item)) return ZkraftError.fromJSON(item.error);
    const proved = proofs.shift();
    if (proved === undefined) return undefined;
    const { proof, publicSignals, ...timings } = proved;
    return { proof, publicSignals, backend: 'webgpu', timings: { queueMs: 0, ...timings } };
  });
}

const hasWitness = (item: WitnessItem | { readonly error: ErrorJson }): item is WitnessItem => !('error' in item);

/** Order and sizes of the points in the MSM result of one witness. */
const MSM_LAYOUT = [
  ['a', G1_BYTES],
  ['b2', G2_BYTES],
  ['c', G1_BYTES],
] as const;

/** Computes MSMs in the GPU process. Sends a proving key to that process only if the key is not loaded there. */
export const computeMsmsIn =
  (gpu: GpuHost): ComputeMsms =>
  async ({ digest, key }, witnesses, count, signal) => {
    let response = await gpu.run('msm', { digest, witnesses }, { signal });
    if (response === null) {
      await gpu.run('load-key', { digest, zkey: readRange(key.file).slice() }, { signal });
      response = await gpu.run('msm', { digest, witnesses }, { signal });
    }
    invariant(response !== null, 'the GPU process must still hold the proving key that it has just loaded');
    const msms = new Uint8Array(count * MSM_RESULT_BYTES);
    let at = 0;
    for (let i = 0; i < count; i++) {
      for (const [name, bytes] of MSM_LAYOUT) {
        msms.set(response[name].subarray(i * bytes, (i + 1) * bytes), at);
        at += bytes;
      }
    }
    return { msms, ms: response.ms };
  };
