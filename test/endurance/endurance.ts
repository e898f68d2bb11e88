/**
 * Keeps all prover threads busy with random Merkle proofs and measures the resident set size (RSS) after each proof.
 * Every proof is checked with `prover.verify`. snarkjs checks some of the proofs at the end, so that the memory use of
 * snarkjs does not affect the measurement.
 */
import { createProver, type Groth16Proof } from '../../src/prover/index.ts';
import { makeMerkleKeys } from '../support/merkle-circuits.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import type { Sample } from './memory-growth.ts';

export interface EnduranceOptions {
  readonly proofs: number;
  readonly depth: number;
  readonly threads: number;
  /** Number of proofs per memory sample. */
  readonly sampleInterval: number;
  /** One in every `snarkjsInterval` proofs is saved for verification by snarkjs. */
  readonly snarkjsInterval: number;
  readonly onSample: (sample: Sample) => void;
}

export interface EnduranceResult {
  readonly samples: readonly Sample[];
  readonly proofs: number;
  readonly elapsedMs: number;
  readonly verifiedBySnarkjs: number;
}

const LEAVES_MAX = 64;

/** Generates the proofs. Rejects if proving fails, or if a proof does not verify or has the wrong external hash. */
export async function runEndurance(options: EnduranceOptions): Promise<EnduranceResult> {
  const { proofs, depth, threads, sampleInterval, snarkjsInterval } = options;
  const keys = await makeMerkleKeys(depth);
  try {
    const circuit = keys.circuits.get(depth);
    if (circuit === undefined) throw new Error('the circuit was not set up');
    const key = circuit.verificationKey;
    await using prover = await createProver({ backend: 'wasm', threads });
    await prover.warm(circuit);

    const random = new SeededRandom(500);
    const samples: Sample[] = [];
    const saved: { readonly proof: Groth16Proof; readonly publicSignals: readonly string[] }[] = [];
    const startedAtMs = performance.now();
    let [started, done, rssBytes] = [0, 0, 0];
    const proveOne = async (number: number): Promise<void> => {
      const count = 1 + random.below(Math.min(LEAVES_MAX, 2 ** depth));
      const leaves = Array.from({ length: count }, () => 1n + random.u64());
      const statement = { leaves, leafIndex: random.below(count), depth, externalHash: BigInt(number) };
      const { proof, publicSignals } = await prover.proveMerkle(circuit, statement);
      if (publicSignals[1] !== String(number))
        throw new Error(`proof ${number} has the wrong public signals: ${publicSignals.join(', ')}`);
      if (!(await prover.verify(key, proof, publicSignals))) throw new Error(`proof ${number} does not verify`);
      if (number % snarkjsInterval === 0) saved.push({ proof, publicSignals });
      done += 1;
      rssBytes = Math.max(rssBytes, process.memoryUsage.rss());
      if (done % sampleInterval === 0) {
        const sample = { proofs: done, elapsedMs: performance.now() - startedAtMs, rssBytes };
        samples.push(sample);
        options.onSample(sample);
        rssBytes = 0;
      }
    };
    // Keep `threads + 1` proofs in flight, so that a thread does not have to wait for its next task.
    const loop = async (): Promise<void> => {
      while (started < proofs) await proveOne(started++);
    };
    await Promise.all(Array.from({ length: threads + 1 }, loop));
    const elapsedMs = performance.now() - startedAtMs;

    for (const { proof, publicSignals } of saved) {
      if (!(await snarkjsVerify(key, publicSignals, proof))) throw new Error('snarkjs rejected a proof');
    }
    return { samples, proofs: done, elapsedMs, verifiedBySnarkjs: saved.length };
  } finally {
    await closeSnarkjs();
    await keys.remove();
  }
}
