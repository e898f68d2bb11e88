/** The zkraft side of `bench verify-batch`, which calls the public `Prover.verifyBatch`. */
import { ZkraftError } from '../../../src/common/index.ts';
import { createProver } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readProofs } from '../circuit-files.ts';
import { describeOurs } from '../ours.ts';
import { circuitDirOf } from '../scalars.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { verificationKey, proofs } = await readProofs(circuitDirOf(spec));
  const prover = await createProver({ backend: 'auto', threads: 0 });
  return {
    ...(await describeOurs(prover.backend)),
    grain: proofs.length,
    run: async (_, operations) => {
      for (let done = 0; done < operations; done += proofs.length) {
        const bad = await prover.verifyBatch(verificationKey, proofs);
        if (bad.length > 0)
          throw new ZkraftError('bench_failed', 'batch verification rejected at least one valid proof');
      }
      return undefined;
    },
    close: () => prover.close(),
  };
}
