/**
 * The baseline of `bench verify`: snarkjs on `--threads` threads. Loading snarkjs is not
 * timed. With `--threads 1`, snarkjs starts no worker threads, which can make verification faster.
 */
import { ZkraftError } from '../../../src/common/index.ts';
import type { ProofClaim } from '../../../src/prover/internal.ts';
import { readProofs } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { loadSnarkjs } from '../snarkjs-curve.ts';

export async function makeSnarkjs(spec: ContenderSpec): Promise<Contender> {
  const { verificationKey, proofs } = await readProofs(spec.circuitDir);
  const { snarkjs, curve, name } = await loadSnarkjs(spec.threads);
  return {
    name: spec.threads === 1 ? `${name}, single-threaded` : name,
    run: async (sample, operations) => {
      for (let i = 0; i < operations; i++) {
        const { proof, publicSignals } = proofs[(sample + i) % proofs.length] as ProofClaim;
        if (!(await snarkjs.groth16.verify(verificationKey, publicSignals, proof))) {
          throw new ZkraftError('bench_failed', `${name} rejected a valid proof`);
        }
      }
      return undefined;
    },
    close: () => curve.terminate(),
  };
}
