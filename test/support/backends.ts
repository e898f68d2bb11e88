/** Selects and loads proving backends for tests. snarkjs is selected only if the wasm backend is unavailable. */
import type { ProverBackend } from '../../src/prover/backends/backend.ts';
import { WasmHost, WasmThread } from '../../src/prover/backends/wasm/index.ts';
import { describeBackends } from '../../src/prover/index.ts';
import { selectKernels } from '../../src/prover/kernels/index.ts';
import type { BackendName } from '../../src/prover/types.ts';
import { keyRequest, prepareTaskRunner } from './prepare-runner.ts';

export async function backendsUnderTest(): Promise<readonly BackendName[]> {
  const described = await describeBackends({ gpuAdapter: 'nonexistent' });
  const names = described.filter(({ available }) => available).map(({ name }) => name);
  const native = names.filter((name) => name !== 'snarkjs');
  return native.length > 0 ? native : names;
}

/** Loads a backend on the calling thread, so that tests can bypass the validation in `Prover`. */
export async function loadBackend(name: BackendName): Promise<ProverBackend> {
  if (name === 'snarkjs') return (await import('../../src/prover/backends/snarkjs/index.ts')).snarkjsBackend;
  if (name !== 'wasm') throw new Error(`loadBackend does not support the backend ${name}`);
  return await preparingWasm();
}

/** Wraps the `wasm` backend so that `prove` first prepares the proving key. Normally `Prover` performs that step. */
async function preparingWasm(): Promise<ProverBackend> {
  const host = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 2 });
  const thread = await WasmThread.create(host.threadData);
  return {
    name: 'wasm',
    warm: (key) => thread.warm(key),
    verify: (...args) => thread.verify(...args),
    verifyBatch: (...args) => thread.verifyBatch(...args),
    prove: async (key, witness) => {
      const { plan, ready, release } = host.use(keyRequest(key.digest, key.zkey), prepareTaskRunner(thread));
      const area = host.allocateArea(plan.proof.bytes);
      try {
        const { circuit } = await ready;
        return await thread.prove({ ...key, prepared: { circuit, areaAt: area.at } }, witness);
      } finally {
        host.freeArea(area);
        release();
      }
    },
  };
}
