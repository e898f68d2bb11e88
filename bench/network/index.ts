/**
 * `zkraft bench network`: the throughput of a registered circuit through a network, compared with `proveBatch` of the
 * local library on the same inputs and cores. docs/guides/bench.md describes the method.
 */
import { isDeepStrictEqual } from 'node:util';
import { createClient } from '../../src/client/node.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { circuitFromFiles, createProver } from '../../src/prover/index.ts';
import type { ClusterBenchContext } from '../cluster/index.ts';
import { type BenchCluster, withProvingCluster } from '../cluster/launch.ts';
import { usageOf, usageWithChildren } from '../cluster/usage.ts';
import { interleave } from '../harness/interleave.ts';
import { describeMachine } from '../harness/machine.ts';
import { significant } from '../harness/statistics.ts';
import type { NetworkOptions } from './options.ts';
import { type NetworkReport, throughputOf } from './report.ts';
import { ownWorkload, semaphoreWorkload } from './workload.ts';

export { parseNetworkOptions } from './options.ts';
export { type NetworkReport, networkReportLines } from './report.ts';

const WARM_UP_ROUNDS = 1;
const BATCH_MS_MAX = 120 * 60_000;

/** Runs the benchmark. Rejects with `bench_failed`, `cancelled`, or an error of the prover, gateway or cluster. */
export async function runNetworkBench(
  { circuit: own, batch, runs, threads }: NetworkOptions,
  context: ClusterBenchContext & { readonly cacheDir: string },
): Promise<NetworkReport> {
  const { signal, cacheDir } = context;
  const onStage = (stage: string): void => context.onProgress?.(0, stage);
  const { name, zkey, wasm, inputs } = await (own
    ? ownWorkload(batch, own)
    : semaphoreWorkload(batch, cacheDir, { signal, onStage }));
  const circuit = await circuitFromFiles({ zkey, wasm });

  return await withProvingCluster({ threads, depths: [] }, context, async (cluster, database) => {
    onStage('registering the circuit');
    const client = createClient({ url: cluster.gatewayUrl });
    const { circuitId } = await client.addCircuit(
      { circuitId: 'bench', zkey, wasm, sampleInput: inputs[0] },
      { signal },
    );
    await using prover = await createProver({ threads });

    // The local prover runs first. Its public signals become the expected public signals of the network's batch.
    const expectedPublicSignals: (readonly string[])[] = [];
    const proveLocally = async (): Promise<void> => {
      for await (const item of prover.proveBatch(circuit, inputs, { signal })) {
        if ('error' in item) throw item.error;
        expectedPublicSignals[item.position] = item.result.publicSignals;
      }
    };
    const proveOnNetwork = async (): Promise<void> => {
      const { taskId } = await client.submitProof(
        { circuitId, inputs, expectedPublicSignals, fresh: true },
        { signal },
      );
      const received: unknown[] = [];
      for await (const item of client.batchResults(taskId, { signal, timeoutMs: BATCH_MS_MAX })) {
        if (item.status !== 'completed') throw failure(`item ${item.position} did not complete: ${item.error}`);
        received.push(item.publicSignals);
      }
      if (!isDeepStrictEqual(received, expectedPublicSignals))
        throw failure('the network and the local library returned different public signals');
    };

    const serverPid = await database.serverPid();
    const rounds = WARM_UP_ROUNDS + runs;
    let batchesStarted = 0;
    const withCpuTimes = (prove: () => Promise<void>) => async () => {
      context.onProgress?.(batchesStarted++ / (2 * rounds), 'proving');
      const before = cpuTimes(cluster, serverPid);
      await prove();
      return Object.fromEntries(
        [...cpuTimes(cluster, serverPid)].map(([key, ms]) => [key, ms - (before.get(key) ?? 0)]),
      );
    };
    const samples = await interleave([proveLocally, proveOnNetwork].map(withCpuTimes), WARM_UP_ROUNDS, runs);
    const created = await database.count();
    if (created !== rounds * batch) throw failure(`${rounds * batch} submitted items created ${created} tasks`);
    const sideOf = (i: number) =>
      throughputOf(samples[i]?.map(({ wallMs, result }) => ({ wallMs, cpuMs: result })) ?? [], batch);
    const [local, network] = [sideOf(0), sideOf(1)];
    return {
      bench: 'network',
      machine: describeMachine(),
      node: process.versions.node,
      circuit: name,
      threads,
      batch,
      runs,
      local,
      network,
      ratio: significant(network.proofs_per_s / local.proofs_per_s),
    };
  });
}

/** Returns the CPU time of each process so far. The `benchmark` process contains the local prover and the client. */
function cpuTimes(cluster: BenchCluster, serverPid: number | undefined): ReadonlyMap<string, number> {
  const usages = [
    ['benchmark', usageOf(process.pid)],
    ...cluster.processes.map(({ name }) => [name, usageOf(cluster.pidOf(name) ?? 0)] as const),
    ['postgres', usageWithChildren(serverPid ?? 0)],
  ] as const;
  return new Map(usages.flatMap(([name, usage]) => (usage ? [[name, usage.cpuMs] as const] : [])));
}

const failure = (message: string): ZkraftError => new ZkraftError('bench_failed', message);
