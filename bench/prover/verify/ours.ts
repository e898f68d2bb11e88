/** The zkraft side of `bench verify`, which calls the public `Prover.verify`. */
import { ZkraftError } from '../../../src/common/index.ts';
import { createProver, type ProofClaim } from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readProofs } from '../circuit-files.ts';
import { describeOurs } from '../ours.ts';
import { circuitDirOf } from '../scalars.ts';

export async function makeOurs(spec: ContenderSpec): Promise<Contender> {
  const { verificationKey, proofs } = await readProofs(circuitDirOf(spec));
  const prover = await createProver({ backend: 'auto', threads: 0 });
  return {
    ...(await describeOurs(prover.backend)),
    run: async (sample, operations) => {
      for (let i = 0; i < operations; i++) {
        const { proof, publicSignals } = proofs[(sample + i) % proofs.length] as ProofClaim;
        if (!(await prover.verify(verificationKey, proof, publicSignals))) {
          throw new ZkraftError('bench_failed', 'zkraft rejected a valid proof');
        }
      }
      return undefined;
    },
    close: () => prover.close(),
  };
}
