/** The baseline of `bench prove`: snarkjs, using its own thread pool. The circuit files are preloaded into memory. */
import { ZkraftError } from '../../../src/common/index.ts';
import { readRange } from '../../../src/prover/formats/index.ts';
import type { CircuitInput } from '../../../src/prover/internal.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { loadSnarkjs } from '../snarkjs-curve.ts';

/** Creates the contender. `inputOf` overrides the inputs stored with the circuit files. */
export async function makeSnarkjs(
  spec: ContenderSpec,
  inputOf?: (sample: number) => CircuitInput | Promise<CircuitInput>,
): Promise<Contender> {
  const { circuit, inputFor } = await readCircuitFiles(spec.circuitDir);
  const { snarkjs, curve, name } = await loadSnarkjs(spec.threads);
  const wasm = { type: 'mem', data: circuit.wasm } as const;
  const zkey = { type: 'mem', data: readRange(circuit.zkey) } as const;
  return {
    name,
    operations: 1,
    run: async (sample) => {
      const input = await (inputOf ?? inputFor)(sample);
      const { proof, publicSignals } = await snarkjs.groth16.fullProve(input, wasm, zkey);
      if (!(await snarkjs.groth16.verify(circuit.verificationKey, publicSignals, proof))) {
        throw new ZkraftError('bench_failed', `${name} generated an invalid proof`);
      }
      return undefined;
    },
    close: () => curve.terminate(),
  };
}
