/** The zkraft side of the batch benchmarks. Each timed sample proves one whole batch. */
import { ZkraftError } from '../../../src/common/index.ts';
import {
  type BatchItem,
  type CircuitArtifacts,
  createProver,
  type MerkleItem,
  type Prover,
  type ProverConfig,
} from '../../../src/prover/index.ts';
import type { Contender, ContenderSpec } from '../../harness/contender.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import { describeOurs } from '../ours.ts';
import { circuitDirOf } from '../scalars.ts';
import { batchOf, externalHashOf, neighbours } from './leaves.ts';

type BackendConfig = Pick<ProverConfig, 'backend'>;
type Prove = (prover: Prover, circuit: CircuitArtifacts, sample: number) => AsyncIterable<BatchItem>;

const itemsOf = (leafIndices: readonly number[], sample: number): MerkleItem[] =>
  leafIndices.map((leafIndex, i) => ({ leafIndex, externalHash: externalHashOf(sample, i) }));

async function makeBatch(
  spec: ContenderSpec,
  operations: number,
  prove: Prove,
  by: BackendConfig = { backend: 'auto' },
): Promise<Contender> {
  const { circuit } = await readCircuitFiles(circuitDirOf(spec));
  const prover = await createProver({ ...by, threads: spec.threads, kernel: spec.kernel ?? 'auto' });
  await prover.warm(circuit);
  const { device: gpu } = prover;
  return {
    ...(gpu === undefined
      ? await describeOurs(prover.backend, spec.kernel)
      : { name: `webgpu: ${gpu}`, tier: 'webgpu' }),
    operations,
    run: async (sample) => {
      let proved = 0;
      for await (const item of prove(prover, circuit, sample)) {
        if ('error' in item) throw item.error;
        proved += 1;
      }
      if (proved !== operations)
        throw new ZkraftError('bench_failed', `the batch returned ${proved} of ${operations} proofs`);
      // If a GPU is in use, report CPU time and memory as unknown, because the GPU process is not measured.
      return gpu === undefined ? undefined : { cpuMs: undefined, peakRssMb: undefined };
    },
    close: () => prover.close(),
  };
}

/** Creates the contender for adjacent leaves. Each sample includes building the tree. */
export async function makeNeighbours(spec: ContenderSpec, by?: BackendConfig): Promise<Contender> {
  const { depth, count } = batchOf(spec);
  const leaves = neighbours(count, depth);
  const leafIndices = Array.from({ length: count }, (_, i) => i % leaves.length);
  const prove: Prove = (prover, circuit, sample) =>
    prover.proveMerkleBatch(circuit, { leaves, depth, items: itemsOf(leafIndices, sample) });
  return await makeBatch(spec, count, prove, by);
}
