/** The zkraft side of `bench verify`, which calls the public `Prover.verify` and `Prover.verifyBatch`. */
import { ZkraftError } from '../../../src/common/index.ts';
import { createProver, type ProofClaim } from '../../../src/prover/internal.ts';
import { readProofs } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { describeOurs } from '../ours.ts';

export async function makeSingle(spec: ContenderSpec): Promise<Contender> {
  const { verificationKey, proofs } = await readProofs(spec.circuitDir);
  const prover = await createProver({ backend: 'auto', threads: 0 });
  return {
    ...describeOurs(prover),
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

export async function makeBatch(spec: ContenderSpec): Promise<Contender> {
  const { verificationKey, proofs } = await readProofs(spec.circuitDir);
  const prover = await createProver({ backend: 'auto', threads: 0 });
  return {
    ...describeOurs(prover),
    grain: proofs.length,
    run: async (_, operations) => {
      for (let done = 0; done < operations; done += proofs.length) {
        const bad = await prover.verifyBatch(verificationKey, proofs);
        if (bad.length > 0) throw new ZkraftError('bench_failed', 'batch verification rejected a valid proof');
      }
      return undefined;
    },
    close: () => prover.close(),
  };
}
