/**
 * Both sides of `bench prove-throughput`: the prover's thread pool with the zkraft or the snarkjs backend.
 *
 * The pool runs one single-threaded snarkjs instance per thread. That avoids message passing and gives snarkjs a higher
 * throughput than its default configuration does.
 */
import { type BackendChoice, createProver } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import { describeOurs } from '../ours.ts';
import { circuitDirOf } from '../scalars.ts';

/**
 * Proofs per thread in one sample. Using several proofs reduces the share of the sample during which threads that
 * finish early are idle.
 */
const PROOFS_PER_THREAD = 3;

export async function makePooled(spec: ContenderSpec, backend: BackendChoice): Promise<Contender> {
  const { circuit, inputFor } = await readCircuitFiles(circuitDirOf(spec));
  const prover = await createProver({ backend, threads: spec.threads, kernel: spec.kernel ?? 'auto' });
  await prover.warm(circuit);
  const described = await describeOurs(prover.backend, spec.kernel);
  return {
    ...(backend === 'snarkjs' ? { name: `snarkjs, ${spec.threads} single-threaded instances` } : described),
    operations: spec.threads * PROOFS_PER_THREAD,
    run: async (sample, operations) => {
      const inputs = Array.from({ length: operations }, (_, i) => inputFor(sample * operations + i));
      await Promise.all(inputs.map((input) => prover.prove(circuit, input)));
      return undefined;
    },
    close: () => prover.close(),
  };
}
