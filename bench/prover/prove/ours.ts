/** The zkraft side of `bench prove`, with the backend that `auto` selects. */
import { createProver } from '../../../src/prover/internal.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { describeOurs } from '../ours.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { circuit, inputFor } = await readCircuitFiles(spec.circuitDir);
  const prover = await createProver({ backend: 'auto', threads: spec.threads, kernel: spec.kernel });
  await prover.warm(circuit);
  return {
    ...describeOurs(prover),
    operations: 1,
    run: async (sample) => {
      await prover.prove(circuit, inputFor(sample));
      return undefined;
    },
    close: () => prover.close(),
  };
}
