/** A worker with a GPU in a real network. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { launchWorker, openJoinedIdentity } from '../../src/launch/worker.ts';
import { WasmBackend } from '../../src/prover/backends/wasm/backend.ts';
import { start, zkraft } from '../support/cli.ts';
import { proverWithFakeGpu } from '../support/fake-accelerator.ts';
import { onEachGpuAdapter } from '../support/gpu-adapters.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

// The GPU is the CPU's kernels, and the threads are made slower than it.
test('the leader fills the slots that a GPU needs, and no task is retried when a merged call fails', async (t) => {
  const cluster = await ClusterUnderTest.start(4, '--workers', '0');
  t.after(() => cluster.remove());
  const client = createClient({ url: cluster.gatewayUrl });

  // Each task has another root, so that the leader forms no chunks.
  const ids: string[] = [];
  const submit = async (count: number): Promise<void> => {
    for (const end = ids.length + count; ids.length < end; ) {
      const task = { leaves: [1n, BigInt(ids.length + 2)], leaf_index: 0, depth: 4 };
      ids.push((await client.submitMerkleTask(task)).task_id);
    }
  };
  await submit(200);

  const { prove } = WasmBackend.prototype;
  t.mock.method(WasmBackend.prototype, 'prove', async function (this: WasmBackend, ...args: Parameters<typeof prove>) {
    await sleep(1_000);
    const result = await prove.apply(this, args);
    return { ...result, timings: { ...result.timings, proveMs: 1_000 + result.timings.proveMs } };
  });
  const { prover, gpu, warnings } = await proverWithFakeGpu(1, false);
  const flags = { 'data-dir': temporaryDirectory('gpu-worker'), 'metrics-port': 0 };
  const config = loadConfig({ flags: { ...flags, 'worker-token': (await client.createInvitation({})).token } });
  const joined = await openJoinedIdentity(config, silentLogger, new AbortController().signal);
  const worker = await launchWorker(config, { prover, logger: silentLogger, joined });
  try {
    await until(() => worker.health().running > 3 && (worker.health().proofs_on_gpu ?? 0) > 50);
    assert.ok((await client.getWorker(worker.health().worker_id)).slots > 3);

    gpu.onResponse = () => {
      if ((gpu.requestSizes.at(-1) ?? 0) < 2) return;
      gpu.onResponse = () => {};
      throw new ZkraftError('prover_crashed', 'injected GPU failure');
    };
    while (warnings.length === 0) await submit(20);
    for (const id of ids) {
      const { status, attempt } = await client.waitForTask(id);
      assert.deepEqual([status, attempt], ['completed', 1]);
    }
    const { proofs_completed, proofs_on_gpu } = worker.health();
    t.diagnostic(
      `${proofs_on_gpu} of ${proofs_completed} on the GPU, in calls of up to ${Math.max(...gpu.requestSizes)}`,
    );
  } finally {
    await worker.close();
    await Promise.all([joined?.close(), prover.close()]);
  }
});

onEachGpuAdapter(
  'a worker names its adapter while it starts, and then proves a task',
  async (_, adapter, t) => {
    const cluster = await ClusterUnderTest.start(4, '--workers', '0');
    t.after(() => cluster.remove());
    const client = createClient({ url: cluster.gatewayUrl });
    const { token } = await client.createInvitation({});
    const dataDir = temporaryDirectory('gpu-start');
    const status = async () => (await zkraft(['status', '--dir', dataDir, '--json'])).json();
    const startMs = Date.now();
    const worker = start(['worker', '--join', token, '--data-dir', dataDir, '--backend', 'webgpu'], adapter.env);
    try {
      while (!worker.hasExited && !worker.stdout.includes('"event":"ready"'))
        await sleep(500, null, { signal: t.signal });
      assert.ok(!worker.hasExited, worker.stderr);
      const timesMs = [...worker.stderr.matchAll(/"time":"(.*?)"/g)].map(([, time]) => Date.parse(time as string));
      const gapsMs = timesMs.map((timeMs, i) => timeMs - (timesMs[i - 1] ?? startMs));
      t.diagnostic(`first line after ${gapsMs[0]} ms, longest silence ${Math.max(...gapsMs)} ms`);
      assert.ok(worker.stderr.includes(`making a test proof on ${(await status()).gpu_adapter}"`), worker.stderr);
      assert.match(worker.stderr, /opening the GPU.*joining the network.*loading the key of merkle-4/s);
      const { task_id } = await client.submitMerkleTask({ leaves: [1n, 2n], leaf_index: 0, depth: 4 });
      assert.equal((await client.waitForTask(task_id)).status, 'completed');
    } finally {
      await worker.stop();
    }
  },
  { timeoutMs: 900_000 },
);
