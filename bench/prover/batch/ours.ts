/** The zkraft side of the batch benchmark. Each timed sample proves one whole batch. */
import { ZkraftError } from '../../../src/common/index.ts';
import { createProver } from '../../../src/prover/internal.ts';
import { readCircuitFiles } from '../circuit-files.ts';
import type { Contender, ContenderSpec } from '../contender.ts';
import { describeOurs } from '../ours.ts';
import { batchOf, externalHashOf, neighbours } from './leaves.ts';

export const makeBatch = (spec: ContenderSpec) => makeWith(spec, 'auto');
export const makeGpuBatch = (spec: ContenderSpec) => makeWith(spec, 'webgpu');

/** Creates the contender for adjacent leaves. Each sample includes building the tree. */
async function makeWith(spec: ContenderSpec, backend: 'auto' | 'webgpu'): Promise<Contender> {
  const { depth, count: operations } = batchOf(spec);
  const leaves = neighbours(operations, depth);
  const { circuit } = await readCircuitFiles(spec.circuitDir);
  const prover = await createProver({ backend, forceGpu: true, threads: spec.threads, kernel: spec.kernel });
  await prover.warm(circuit);
  const { device: gpu } = prover;
  return {
    ...(gpu === undefined ? describeOurs(prover) : { name: `webgpu: ${gpu}` }),
    operations,
    run: async (sample) => {
      const items = Array.from({ length: operations }, (_, i) => ({
        leafIndex: i % leaves.length,
        externalHash: externalHashOf(sample, i),
      }));
      let proved = 0;
      for await (const item of prover.proveMerkleBatch(circuit, { leaves, depth, items })) {
        if ('error' in item) throw item.error;
        if (item.result.backend !== prover.backend)
          throw new ZkraftError('bench_failed', 'the GPU failed and the CPU took over', {
            remedy: 'run zkraft info --gpu-test',
          });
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
