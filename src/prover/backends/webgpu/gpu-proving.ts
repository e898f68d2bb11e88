/**
 * GPU-assisted proving. CPU threads generate witnesses, the GPU computes the MSMs in batches, and CPU threads apply the
 * blinding factors r and s and verify the proofs. The GPU therefore never sees r or s, and GPU errors cannot reach the
 * caller as invalid proofs.
 */

import { invariant, ZkraftError } from '../../../common/index.ts';
import { type PlainPoint, publicSignalsOf, type WasmThread, type WitnessMsms } from '../wasm/index.ts';
import type { GpuCalls, GpuHost } from './host/index.ts';
import type { G1Point, G2Point } from '../../bn254/index.ts';
import {
  G1_BYTES,
  G2_BYTES,
  readG1Montgomery,
  readG2Montgomery,
  readRange,
  viewOf,
  type Witness,
} from '../../formats/index.ts';
import type { TaskExecutor } from '../../threads/executor.ts';
import type {
  BlindSliceResult,
  ProvingTask,
  SharedCircuit,
  WitnessItem,
  WitnessSliceResult,
} from '../../threads/tasks.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { witnessRequests } from '../wasm/slice.ts';
import type { BatchSlice } from '../../batch/sources.ts';

/** Size of the MSM results for one witness: the points A, B2 and C + H, in zkey encoding. */
export const MSM_RESULT_BYTES = 2 * G1_BYTES + G2_BYTES;

/** A device that computes the Groth16 MSMs for batches of witnesses. */
export interface MsmAccelerator {
  /** Human-readable device name. */
  readonly name: string | undefined;
  /** True if the device is initialized. */
  readonly isOpen: boolean;
  /** Initializes the device, which can take seconds. Resolves to false if it is unavailable. */
  open(): Promise<boolean>;
  /**
   * Computes the MSMs for `count` concatenated witnesses (32 little-endian bytes per wire), loading the circuit's key
   * if necessary. The result has `MSM_RESULT_BYTES` bytes per witness. On rejection, the caller falls back to the CPU.
   */
  msms(circuit: SharedCircuit, witnesses: Uint8Array, count: number, signal?: AbortSignal): Promise<MsmBatchResult>;
  close(): Promise<void>;
}

export interface MsmBatchResult {
  readonly msms: Uint8Array;
  /** Milliseconds that the device spent on the request, excluding time in the queue. */
  readonly ms: number;
}

type WitnessTask = Extract<ProvingTask, { readonly kind: 'witness-slice' }>;
type BlindTask = Extract<ProvingTask, { readonly kind: 'blind-slice' }>;

/**
 * Generates and concatenates the witnesses for a group of batch items. Runs in a proving thread. An item that fails
 * gets an error entry and adds no witness bytes.
 */
export async function generateSliceWitnesses(
  witnesses: Pick<WitnessProvider, 'createEach' | 'wipe'>,
  { circuit, items, target }: WitnessTask,
): Promise<WitnessSliceResult> {
  const { prepared } = circuit;
  invariant(prepared !== undefined, 'the circuit must be prepared before proving');
  const requests = witnessRequests(witnesses, circuit, items);
  const witnessBytes = prepared.wires * 32;
  let count = 0;
  const generated: WitnessSliceResult['items'][number][] = [];
  for (const request of requests) {
    const startedAtMs = performance.now();
    let witness: Witness | undefined;
    try {
      witness = await request.create();
      target.set(witness.values, count * witnessBytes);
      const publicSignals = publicSignalsOf(prepared, witness);
      count += 1;
      generated.push({
        publicSignals,
        ...(request.leafIndex === undefined ? {} : { leafIndex: request.leafIndex }),
        witnessMs: performance.now() - startedAtMs,
      });
    } catch (error) {
      // Fail the whole slice, so that it is retried on the CPU, where each timeout is reported immediately.
      if (ZkraftError.from(error).code === 'witness_timeout') throw error;
      generated.push({ error: ZkraftError.from(error).toJSON() });
    } finally {
      witness?.values.fill(0);
    }
  }
  witnesses.wipe();
  return { items: generated };
}

/**
 * Turns MSM results into proofs by applying the blinding factors r and s, then verifies the proofs. Runs in a proving
 * thread. The entry for an invalid proof is undefined.
 */
export async function blindSlice(
  thread: Pick<WasmThread, 'blind' | 'verifyBatch'>,
  { circuit, msms, items, gpuMs }: BlindTask,
): Promise<BlindSliceResult> {
  const { prepared, verificationKey } = circuit;
  invariant(prepared !== undefined, 'the circuit must be prepared before proving');
  const startedAtMs = performance.now();
  const proofs = items.map((_, i) => {
    const encoded = msms.subarray(i * MSM_RESULT_BYTES, (i + 1) * MSM_RESULT_BYTES);
    const points = readMsmResult(encoded);
    return points && thread.blind(prepared, points);
  });
  const blindedAtMs = performance.now();
  const blindedIndices = [...proofs.keys()].filter((i) => proofs[i] !== undefined);
  const claims = blindedIndices.map((i) => ({
    proof: proofs[i],
    publicSignals: (items[i] as WitnessItem).publicSignals,
  }));
  const bad = claims.length === 0 ? [] : await thread.verifyBatch(verificationKey, claims);
  const badItems = new Set(bad.map(({ index }) => blindedIndices[index]));
  const fraction = 1 / items.length;
  const [blindMs, verifyMs] = [(blindedAtMs - startedAtMs) * fraction, (performance.now() - blindedAtMs) * fraction];
  return items.map((item, i): BlindSliceResult[number] => {
    const proof = proofs[i];
    if (proof === undefined || badItems.has(i)) return undefined;
    const { publicSignals, leafIndex, witnessMs } = item;
    return {
      proof,
      publicSignals,
      ...(leafIndex === undefined ? {} : { leafIndex }),
      witnessMs,
      proveMs: gpuMs + blindMs,
      verifyMs,
    };
  });
}

/**
 * Decodes the three MSM points of one witness, or returns undefined if a coordinate is not below the field modulus.
 * Points that are not on the curve are detected later, when the proof is verified.
 */
function readMsmResult(bytes: Uint8Array): WitnessMsms | undefined {
  const view = viewOf(bytes);
  const g1 = (at: number): PlainPoint | null | undefined => plainG1(readG1Montgomery(view, at));
  const [a, c] = [g1(0), g1(G1_BYTES + G2_BYTES)];
  const b2 = plainG2(readG2Montgomery(view, G1_BYTES));
  if (a === undefined || b2 === undefined || c === undefined) return undefined;
  return { a, b2, c };
}

const plainG1 = (point: G1Point | undefined): PlainPoint | null | undefined => point && { x: [point.x], y: [point.y] };
const plainG2 = (point: G2Point | undefined): PlainPoint | null | undefined =>
  point && { x: [point.x.c0, point.x.c1], y: [point.y.c0, point.y.c1] };

const SLICE_TIMEOUT_MS = 600_000;

export interface GpuProvingContext {
  readonly executor: TaskExecutor<ProvingTask>;
  readonly circuit: SharedCircuit;
  readonly signal: AbortSignal;
  readonly gpu: MsmAccelerator;
}

/** Results in item order. An entry is undefined if its proof failed verification and must be redone on the CPU. */
export type GpuProofs = readonly (
  | BlindSliceResult[number]
  | Extract<WitnessSliceResult['items'][number], { error: unknown }>
)[];

export interface ProvedSlices {
  readonly proofs: readonly GpuProofs[];
  /** GPU time per proof in milliseconds. Undefined if no item had a valid witness. */
  readonly gpuMs: number | undefined;
}

/** Proves slices with GPU assistance. Rejects without partial results if the GPU or a thread fails. */
export async function proveWithGpu(context: GpuProvingContext, slices: readonly BatchSlice[]): Promise<ProvedSlices> {
  const { executor, circuit, signal, gpu } = context;
  const limits = { signal, timeoutMs: SLICE_TIMEOUT_MS, accepted: true };
  const witnessBytes = circuit.key.header.wires * 32;
  const targets = slices.map(({ from, to }) => new Uint8Array(new SharedArrayBuffer((to - from) * witnessBytes)));
  const released: Promise<void>[] = [];
  let witnessSlices: WitnessSliceResult[];
  let generated: WitnessItem[][];
  let witnesses: Buffer;
  try {
    witnessSlices = await Promise.all(
      slices.map(async ({ window, from, to }, i) => {
        const [items, target] = [window.items(from, to), targets[i] as Uint8Array];
        const task: WitnessTask = { kind: 'witness-slice', backend: 'wasm', circuit, items, target };
        let onReleased = (): void => {};
        released.push(new Promise((resolve) => (onReleased = resolve)));
        return (await executor.run(task, { ...limits, onReleased })) as WitnessSliceResult;
      }),
    );
    generated = witnessSlices.map(({ items }) => items.filter((item): item is WitnessItem => !('error' in item)));
    witnesses = Buffer.concat(
      targets.map((target, i) => target.subarray(0, (generated[i]?.length ?? 0) * witnessBytes)),
    );
  } finally {
    // After a failure, other threads can still write witnesses until the executor releases their tasks.
    await Promise.all(released);
    for (const { buffer } of targets) new BigUint64Array(buffer).fill(0n);
  }
  const count = witnesses.length / witnessBytes;
  if (count === 0) return { proofs: witnessSlices.map(({ items }) => items as GpuProofs), gpuMs: undefined };

  let response: MsmBatchResult;
  try {
    response = await gpu.msms(circuit, witnesses, count, signal);
  } finally {
    witnesses.fill(0);
  }
  const gpuMs = response.ms / count;
  let at = 0;
  const proofs = witnessSlices.map(async ({ items }, i): Promise<GpuProofs> => {
    const sliceItems = generated[i] as WitnessItem[];
    const msms = response.msms.slice(at * MSM_RESULT_BYTES, (at + sliceItems.length) * MSM_RESULT_BYTES);
    at += sliceItems.length;
    const task: BlindTask = { kind: 'blind-slice', backend: 'wasm', circuit, msms, items: sliceItems, gpuMs };
    const blinded = sliceItems.length === 0 ? [] : ((await executor.run(task, limits)) as BlindSliceResult);
    let next = 0;
    return items.map((item) => ('error' in item ? item : blinded[next++]));
  });
  return { proofs: await Promise.all(proofs), gpuMs };
}

type GpuMsmResults = NonNullable<GpuCalls['msm']['result']>;

/** Order and sizes of the points in the MSM result of one witness. */
const MSM_LAYOUT = [
  ['a', G1_BYTES],
  ['b2', G2_BYTES],
  ['c', G1_BYTES],
] as const;

/** Computes MSMs in the GPU child process. Sends a proving key to that process only if the key is not loaded there. */
export class GpuAccelerator implements MsmAccelerator {
  readonly #host: GpuHost;
  readonly #onWarning: (message: string) => void;

  constructor(host: GpuHost, onWarning: (message: string) => void = () => {}) {
    this.#host = host;
    this.#onWarning = onWarning;
  }

  get name(): string | undefined {
    return this.#host.device;
  }

  get isOpen(): boolean {
    return this.#host.isOpen;
  }

  open(): Promise<boolean> {
    return this.#host.run('report', null).then(
      () => true,
      () => false,
    );
  }

  async msms(
    circuit: SharedCircuit,
    witnesses: Uint8Array,
    count: number,
    signal?: AbortSignal,
  ): Promise<MsmBatchResult> {
    const { digest } = circuit;
    try {
      const args = { digest, witnesses };
      let response = await this.#host.run('msm', args, { signal });
      if (response === null) {
        await this.#host.run('load-key', { digest, zkey: readRange(circuit.key.file).slice() }, { signal });
        response = await this.#host.run('msm', args, { signal });
      }
      invariant(response !== null, 'the GPU process must still hold the proving key that it has just loaded');
      return { msms: interleaveByWitness(response, count), ms: response.ms };
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (!signal?.aborted) this.#onWarning(`GPU proving failed for ${circuit.circuitId}: ${error.message}`);
      throw error;
    }
  }

  async close(): Promise<void> {
    await this.#host.close();
  }
}

function interleaveByWitness(msms: GpuMsmResults, count: number): Uint8Array {
  const all = new Uint8Array(count * MSM_RESULT_BYTES);
  let at = 0;
  for (let i = 0; i < count; i++) {
    for (const [name, bytes] of MSM_LAYOUT) {
      all.set(msms[name].subarray(i * bytes, (i + 1) * bytes), at);
      at += bytes;
    }
  }
  return all;
}
