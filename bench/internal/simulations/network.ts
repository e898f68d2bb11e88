/**
 * Sends bursts of single tasks through a real cluster to one worker whose threads sleep. The worker, its scheduler, its
 * memories and the loading of keys are real, and the leader verifies every proof.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ChannelCredentials } from '@grpc/grpc-js';
import { createClient } from '../../../src/client/node.ts';
import { VERSION } from '../../../src/common/index.ts';
import { createLogger } from '../../../src/common/logging/index.ts';
import { writeCertificate } from '../../../src/deploy/certs.ts';
import { openDirectoryArtifacts } from '../../../src/prover/internal.ts';
import { createProverOn } from '../../../src/prover/prover.ts';
import { ThreadPool } from '../../../src/prover/threads/index.ts';
import { provingMemoryBytes, startWorker } from '../../../src/worker/index.ts';
import type { CircuitPaths } from '../../circuits/files.ts';
import { withCluster } from '../../cluster/launch.ts';
import type { Profile } from './profile.ts';
import { readInput } from './replay.ts';
import type { SleepingThreadData } from './sleeping-thread.ts';

const TASK_MS = 8_000;
/** Sizes of the measured bursts. */
const BURSTS = [210, 1, 2, 1, 2, 1, 2];

export async function network(
  paths: CircuitPaths,
  profile: Profile,
  { cores, gibPerCore }: { readonly cores: number; readonly gibPerCore: number },
  context: Parameters<typeof withCluster>[1],
) {
  const { signal, workDir, onProgress } = context;
  const input = await readInput(paths);
  const memoryBytes = provingMemoryBytes(cores, { memoryBytes: cores * gibPerCore * 2 ** 30 });
  await using prover = await createProverOn(
    async (threads, queueMax, data) => {
      const workerData: SleepingThreadData = { ...data, profile, taskMs: TASK_MS };
      return new ThreadPool({
        file: new URL('./sleeping-thread.js', import.meta.url),
        threads,
        threadsMin: 1,
        queueMax,
        workerData,
      });
    },
    { threads: cores, memoryBytesMax: memoryBytes },
  );
  return await withCluster({ depths: [] }, context, async (cluster) => {
    onProgress(0, 'registering the circuit');
    const client = createClient({ url: cluster.gatewayUrl });
    const files = { circuit_id: 'simulated', zkey: paths.zkey, wasm: paths.wasm, sample_input: input };
    const { circuit_id } = await client.addCircuit(files, { signal });
    const burst = async (count: number) => {
      onProgress(0, `proving a burst of ${count}`);
      const [startMs, ids] = [Date.now(), [] as string[]];
      const tasks = [];
      while (ids.length < count)
        ids.push((await client.submitProof({ circuit_id, input, fresh: true }, { signal })).task_id);
      const submitMs = Date.now() - startMs;
      for (const id of ids) tasks.push(await client.waitForTask(id, { signal }));
      if (tasks.some(({ status }) => status !== 'completed')) throw new Error('a task did not complete');
      const endMs = tasks.map((task) => Date.parse(task.completed_at ?? ''));
      return {
        tasks: count,
        'submission s': submitMs / 1000,
        'total s': (Math.max(...endMs) - startMs) / 1000,
        'slowest task s':
          Math.max(...tasks.map((task, i) => (endMs[i] as number) - Date.parse(task.created_at))) / 1000,
        retries: tasks.reduce((sum, { attempt }) => sum + attempt - 1, 0),
      };
    };
    const dir = join(cluster.dir, 'certs', 'grpc');
    const { certFile, keyFile } = await writeCertificate('simulated', [], {
      dir,
      force: false,
      now: new Date(),
      days: 2,
    });
    const [ca, key, certificate] = [join(dir, 'ca.crt'), keyFile, certFile].map((file) => readFileSync(file));
    const worker = await startWorker({
      id: 'simulated',
      coordinatorAddresses: cluster.coordinators,
      access: () => ({ credentials: ChannelCredentials.createSsl(ca, key, certificate) }),
      prover,
      concurrency: cores,
      memoryBytes,
      artifacts: await openDirectoryArtifacts(join(workDir, 'artifacts')),
      softwareVersion: VERSION,
      logger: createLogger({ level: 'warn', format: 'console', output: 'stderr' }),
    });
    try {
      const rows = [];
      // Start the threads and load the copies of the key, which takes real cores.
      for (const count of [1, cores, cores]) rows.push({ burst: 'warm-up', ...(await burst(count)) });
      for (const count of BURSTS) rows.push({ burst: 'measured', ...(await burst(count)) });
      return rows;
    } finally {
      await worker.close();
    }
  });
}
