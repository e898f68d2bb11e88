/** A fake GPU accelerator that computes the MSMs with the CPU kernels on the calling thread. */
import { setTimeout as wait } from 'node:timers/promises';
import { Scheduler } from '../../src/prover/backends/scheduler.ts';
import type { SharedCircuit } from '../../src/prover/backends/shared-circuits.ts';
import { WasmBackend } from '../../src/prover/backends/wasm/backend.ts';
import {
  computeMsm,
  computeQuotient,
  entireTable,
  type MsmName,
  type PreparedCircuit,
  scalarsOffset,
  WasmHost,
  WasmThread,
} from '../../src/prover/backends/wasm/index.ts';
import { WebGpuBackend } from '../../src/prover/backends/webgpu/backend.ts';
import type { MsmDevice } from '../../src/prover/backends/webgpu/gpu-proving.ts';
import { MSM_RESULT_BYTES } from '../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { Fq, G1, type G1Point, type G2Point } from '../../src/prover/bn254/index.ts';
import { startThreads } from '../../src/prover/create-prover.ts';
import { g1Of, g2Of, type PlainPoint } from '../../src/prover/msm/index.ts';
import { selectKernels } from '../../src/prover/node/index.ts';
import { PooledProver } from '../../src/prover/prover.ts';
import type { Prover } from '../../src/prover/types.ts';

/** Returns integers as 32 little-endian bytes each, in two's complement. */
export const encodeSigned = (values: readonly bigint[]): Buffer =>
  Buffer.concat(
    values.map((value) => Buffer.from(BigInt.asUintN(256, value).toString(16).padStart(64, '0'), 'hex').reverse()),
  );

/** Encodes a point as the GPU returns it, with Z = -2. Y and ZZZ are negative. */
export const encodeG1 = (point: G1Point): Buffer =>
  encodeSigned(point ? [Fq.mul(point.x, 4n), -Fq.mul(point.y, 8n), 4n, -8n] : [1n, 1n, 0n, 0n]);

export function encodeG2(point: G2Point): Buffer {
  if (point === null) return Buffer.alloc(256);
  const { x, y } = point;
  return encodeSigned([Fq.mul(x.c0, 4n), Fq.mul(x.c1, 4n), -Fq.mul(y.c0, 8n), -Fq.mul(y.c1, 8n), 4n, 0n, -8n, 0n]);
}

export class FakeAccelerator implements MsmDevice {
  readonly #host: WasmHost;
  readonly #thread: WasmThread;
  readonly name = 'kernels';
  readonly keys = new Map<string, SharedCircuit>();
  readonly requestSizes: number[] = [];
  /** Hook that runs before `computeMsms` returns. It may modify the MSM results or throw. */
  onResponse: (msms: Uint8Array, signal?: AbortSignal) => void | Promise<void> = () => {};

  constructor(host: WasmHost, thread: WasmThread) {
    this.#thread = thread;
    this.#host = host;
  }

  async loadKey(circuit: SharedCircuit): Promise<void> {
    this.keys.set(circuit.digest, circuit);
  }

  readonly computeMsms: MsmDevice['computeMsms'] = async (digest, witnesses, chains, signal) => {
    const count = chains.reduce((sum, length) => sum + length);
    const circuit = this.keys.get(digest);
    if (circuit === undefined) return undefined;
    this.requestSizes.push(count);
    // Yield to the event loop, as a real GPU request would.
    await wait(1);
    const { circuit: prepared } = await this.#host.use(circuit, this.#thread.runner).ready;
    const witnessBytes = witnesses.length / count;
    const msms = new Uint8Array(count * MSM_RESULT_BYTES);
    for (let i = 0; i < count; i++) {
      msms.set(
        this.#msmsOf(prepared, witnesses.subarray(i * witnessBytes, (i + 1) * witnessBytes)),
        i * MSM_RESULT_BYTES,
      );
    }
    await this.onResponse(msms, signal);
    return { msms, cpuMs: 0 };
  };

  async close(): Promise<void> {}

  #msmsOf(circuit: PreparedCircuit, witness: Uint8Array): Uint8Array {
    const { kernels } = this.#host;
    const { proof } = circuit;
    const area = this.#host.allocate(proof.bytes);
    try {
      const { at } = area;
      const workAt = at + proof.work;
      new Uint8Array(kernels.memory.buffer).set(witness, at);
      computeQuotient(kernels, circuit, at);
      const msm = (name: MsmName): PlainPoint | null =>
        computeMsm(kernels, circuit, entireTable(circuit, name), at + scalarsOffset(circuit, name), workAt).point;
      const c = G1.add(g1Of(msm('c')), g1Of(msm('h')));
      return Buffer.concat([encodeG1(g1Of(msm('a'))), encodeG2(g2Of(msm('b2'))), encodeG1(c)]);
    } finally {
      this.#host.free(area);
    }
  }
}

/** Creates a prover that uses a `FakeAccelerator`. By default, it runs on the calling thread and forces the GPU. */
export async function proverWithFakeGpu(
  threadCount = 0,
  forceGpu = true,
): Promise<{ prover: Prover; gpu: FakeAccelerator; warnings: string[] }> {
  const host = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 2 });
  const gpu = new FakeAccelerator(host, await WasmThread.create(host.threadData));
  const warnings: string[] = [];
  return { prover: await proverOnDevice(gpu, threadCount, warnings, forceGpu), gpu, warnings };
}

/** Creates a `webgpu` prover that appends its warnings to `warnings`. */
export async function proverOnDevice(
  gpu: MsmDevice,
  threadCount: number,
  warnings: string[],
  forceGpu = true,
): Promise<Prover> {
  const selected = await selectKernels('auto');
  const threads = await startThreads(threadCount, 1_000, async () => ({ kernels: selected }));
  const scheduler = new Scheduler(threads, { queueMax: 1_000, memoryBytesMax: 2 ** 32 });
  const cpu = new WasmBackend({ selected, circuitsMax: 8 }, threads, scheduler);
  const settings = { forceGpu, queueMax: 1_000, onWarning: (message: string) => warnings.push(message) };
  const backend = new WebGpuBackend(gpu, cpu, { threads, scheduler, settings });
  return new PooledProver('webgpu', backend, { threads, scheduler });
}
