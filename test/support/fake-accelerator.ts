/** A fake GPU accelerator that computes the MSMs with the CPU kernels on the calling thread. */
import { setTimeout as wait } from 'node:timers/promises';
import {
  computeMsm,
  computeQuotient,
  entireTable,
  g1Of,
  g2Of,
  type MsmName,
  type PlainPoint,
  type PreparedCircuit,
  scalarsOffset,
  WasmHost,
} from '../../src/prover/backends/wasm/index.ts';
import { type GpuMode, GpuPolicy } from '../../src/prover/batch/gpu-policy.ts';
import { MSM_RESULT_BYTES, type MsmAccelerator, type MsmBatchResult } from '../../src/prover/backends/webgpu/gpu-proving.ts';
import { G1 } from '../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery } from '../../src/prover/formats/index.ts';
import { selectKernels } from '../../src/prover/kernels/index.ts';
import { PooledProver } from '../../src/prover/prover.ts';
import { createInlineExecutor } from '../../src/prover/threads/proving-executors.ts';
import type { SharedCircuit } from '../../src/prover/threads/tasks.ts';
import type { Prover } from '../../src/prover/types.ts';

export class FakeAccelerator implements MsmAccelerator {
  readonly #host: WasmHost;
  readonly name = 'kernels';
  isOpen = true;
  /** The result that `open` returns. */
  opened: Promise<boolean> = Promise.resolve(true);
  readonly requestSizes: number[] = [];
  /** Hook that runs before the `msms` method returns. It may modify the MSM results or throw. */
  onResponse: (msms: Uint8Array, signal?: AbortSignal) => void | Promise<void> = () => {};
  /** Device time to report per proof. */
  perProofMs = 1;

  constructor(host: WasmHost) {
    this.#host = host;
  }

  open(): Promise<boolean> {
    return this.opened;
  }

  async msms(
    circuit: SharedCircuit,
    witnesses: Uint8Array,
    count: number,
    signal?: AbortSignal,
  ): Promise<MsmBatchResult> {
    this.requestSizes.push(count);
    // Yield to the event loop, as a real GPU request would.
    await wait(1);
    const prepared = circuit.prepared as PreparedCircuit;
    const witnessBytes = witnesses.length / count;
    const msms = new Uint8Array(count * MSM_RESULT_BYTES);
    for (let i = 0; i < count; i++) {
      msms.set(
        this.#computeMsms(prepared, witnesses.subarray(i * witnessBytes, (i + 1) * witnessBytes)),
        i * MSM_RESULT_BYTES,
      );
    }
    await this.onResponse(msms, signal);
    return { msms, ms: this.perProofMs * count };
  }

  async close(): Promise<void> {}

  #computeMsms(circuit: PreparedCircuit, witness: Uint8Array): Uint8Array {
    const { kernels } = this.#host;
    const { proof } = circuit;
    const area = this.#host.allocateArea(proof.bytes);
    try {
      const { at } = area;
      const workAt = at + proof.work;
      new Uint8Array(kernels.memory.buffer).set(witness, at);
      computeQuotient(kernels, circuit, at);
      const msm = (name: MsmName): PlainPoint | null =>
        computeMsm(kernels, circuit, entireTable(circuit, name), at + scalarsOffset(circuit, name), workAt).point;
      const c = G1.add(g1Of(msm('c')), g1Of(msm('h')));
      return Buffer.concat([g1ToMontgomery([g1Of(msm('a'))]), g2ToMontgomery([g2Of(msm('b2'))]), g1ToMontgomery([c])]);
    } finally {
      this.#host.freeArea(area);
    }
  }
}

/** Creates a prover that runs on the calling thread and uses a `FakeAccelerator`. */
export async function proverWithFakeGpu(
  mode: GpuMode,
  threads = 1,
): Promise<{ prover: Prover; gpu: FakeAccelerator; isIdle: () => boolean }> {
  const host = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 2 });
  const gpu = new FakeAccelerator(host);
  const inline = await createInlineExecutor(1_000, host.threadData);
  const executor = {
    threads,
    get waiting() {
      return inline.waiting;
    },
    get running() {
      return inline.running;
    },
    run: inline.run.bind(inline),
    close: () => inline.close(),
  };
  const gpuPolicy = new GpuPolicy(gpu, mode);
  return {
    prover: new PooledProver({ backend: 'wasm', circuitsMax: 2, mode: 'throughput', host, executor, gpuPolicy }),
    gpu,
    isIdle: () => inline.running + inline.waiting === 0,
  };
}
