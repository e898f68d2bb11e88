/** The zkraft side of `bench prove`, with the backend that `auto` selects. */
import { createProver } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import { describeOurs } from '../ours.ts';
import { circuitDirOf } from '../scalars.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { circuit, inputFor } = await readCircuitFiles(circuitDirOf(spec));
  const prover = await createProver({ backend: 'auto', threads: spec.threads, kernel: spec.kernel ?? 'auto' });
  await prover.warm(circuit);
  return {
    ...(await describeOurs(prover.backend, spec.kernel)),
    operations: 1,
    run: async (sample) => {
      await prover.prove(circuit, inputFor(sample));
      return undefined;
    },
    close: () => prover.close(),
  };
}
