/** Gives tests the `wasm` backend without the checks of `Prover`. */
import { publicSignalsOf, WasmHost, WasmThread } from '../../src/prover/backends/wasm/index.ts';
import type { BinaryFile, Witness } from '../../src/prover/formats/index.ts';
import { type KernelChoice, selectProvingKernels } from '../../src/prover/node/index.ts';
import type { ProofClaim } from '../../src/prover/types.ts';
import { keyRequest } from './key-request.ts';

interface UncheckedProver extends Pick<WasmThread, 'verify'> {
  /** Loads the key if necessary, and returns a proof without verifying it. */
  prove(key: { readonly digest: string; readonly zkey: BinaryFile }, witness: Witness): Promise<ProofClaim>;
}

export async function uncheckedProver(kernel?: KernelChoice): Promise<UncheckedProver> {
  const host = await WasmHost.create({ selected: await selectProvingKernels(kernel), circuitsMax: 2 });
  const thread = await WasmThread.create(host.threadData);
  return {
    verify: (...args) => thread.verify(...args),
    prove: async (key, witness) => {
      const { plan, ready, release } = host.use(keyRequest(key.digest, key.zkey), thread.runner);
      const area = host.allocate(plan.proof.bytes);
      try {
        const { circuit } = await ready;
        return { publicSignals: publicSignalsOf(circuit, witness), proof: thread.prove(circuit, witness, area.at) };
      } finally {
        host.free(area);
        release();
      }
    },
  };
}
