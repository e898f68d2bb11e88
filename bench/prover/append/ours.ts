/** The zkraft side of `bench append`. One operation is one appended leaf. */
import { ZkraftError } from '../../../src/common/index.ts';
import { createProver, proveTransition } from '../../../src/prover/internal.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { describeOurs } from '../ours.ts';
import { planAppends } from './links.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { circuit } = await readCircuitFiles(spec.circuitDir);
  const links = Number(spec.params.links);
  const prover = await createProver({ backend: 'wasm', threads: spec.threads, kernel: spec.kernel });
  await prover.warm(circuit);
  return {
    ...describeOurs(prover),
    operations: links * Number(spec.params.batch),
    run: async () => {
      let proved = 0;
      for await (const _ of proveTransition(prover, await planAppends(spec, links), () => circuit)) proved += 1;
      if (proved !== links) throw new ZkraftError('bench_failed', `the chain has ${proved} of ${links} proofs`);
      return undefined;
    },
    close: () => prover.close(),
  };
}
