/**
 * Runs in the child process of an `onEachGpuAdapter` test. Each round sends three single proofs for each of three owners,
 * so that one merged call runs, one has been sent and one waits. Every second round kills the GPU process.
 */
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import { circuitFromFiles } from '../../../../src/prover/index.ts';
import { singlePartySetup } from '../../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { proverOnDevice } from '../../../support/fake-accelerator.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { writeWtns } from '../../../support/wtns.ts';
import { KillableGpu } from './batches-body.ts';

export interface MergedCallsRequest {
  readonly isFolded: boolean;
  readonly kills: number;
}

export interface MergedCallsResult {
  readonly rounds: readonly { readonly failures: readonly string[]; readonly onGpu: number }[];
  /** For each kill, the number of proofs in the call that caused it. */
  readonly killed: readonly number[];
}

export default async ({ isFolded, kills }: MergedCallsRequest): Promise<MergedCallsResult> => {
  const chain = chainCircuit(20);
  const { zkey } = await singlePartySetup(chain.r1cs, { threads: 1 });
  const circuit = await circuitFromFiles({ zkey: isFolded ? zkey : withoutFolded(zkey), allowInsecureKey: true });
  const gpu = new KillableGpu(new GpuHost({ backoff: { initialMs: 0, capMs: 0 } }), new SeededRandom(kills));
  await using prover = await proverOnDevice(gpu, 2, []);
  const rounds = [];
  for (let round = 0; round <= 2 * kills; round++) {
    await prover.warm(circuit);
    gpu.kills = round % 2;
    const witnesses = Array.from({ length: 9 }, (_, i) => chain.witness(BigInt(100 * round + i), BigInt(i)));
    const results = await Promise.all(
      witnesses.map((witness, i) => prover.proveWitness(circuit, writeWtns(witness), { owner: `owner ${i % 3}` })),
    );
    const failures = [];
    for (const [i, { proof }] of results.entries()) {
      // Verify against the signals of the request, not those of the result.
      const signals = (witnesses[i] as bigint[]).slice(1, 3);
      const isOwn = String(results[i]?.publicSignals) === String(signals);
      if (!isOwn || !(await prover.verify(circuit.verificationKey, proof, signals))) failures.push(`task ${i}`);
    }
    rounds.push({ failures, onGpu: results.filter(({ backend }) => backend === 'webgpu').length });
    gpu.killWithinMs = Math.ceil(Math.min(...results.map(({ timings }) => timings.proveMs)));
  }
  return { rounds, killed: gpu.killed };
};
