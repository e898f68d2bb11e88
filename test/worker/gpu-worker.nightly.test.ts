/** A worker with a GPU in a real network. The GPU is the CPU's kernels, and the threads are made slower than it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { launchWorker, openJoinedIdentity } from '../../src/launch/worker.ts';
import { WasmBackend } from '../../src/prover/backends/wasm/backend.ts';
import { proverWithFakeGpu } from '../support/fake-accelerator.ts';
import { ClusterUnderTest } from '../support/network/cluster-up.ts';
import { until } from '../support/polling.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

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
    return await prove.apply(this, args);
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
