import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import type { BatchesRequest, BatchesResult } from './batches-body.ts';

const BODY = new URL('./batches-body.js', import.meta.url);
const OPTIONS = { timeoutMs: 3_600_000, tooSlow: ['swiftshader'] };

describe('batch proving on a GPU', () => {
  onEachGpuAdapter(
    'CPU threads finish a batch if the GPU process dies, and later batches use the GPU again',
    async (run) => {
      const spec: BatchesRequest = { seed: 2, depths: [2], sizes: [20, 20, 1, 3, 20], kills: 2 };
      const { proofsByBackend, failures, killed } = await run<BatchesResult>(BODY, spec);
      assert.deepEqual(
        { proofsByBackend, failures, killed },
        { proofsByBackend: { wasm: 40, webgpu: 24 }, failures: [], killed: [20, 20] },
      );
    },
    OPTIONS,
  );

  onEachGpuAdapter(
    'all 1,000 proofs in batches of mixed sizes and depths verify',
    async (run) => {
      const sizes = [1, 2, 3, 64, 128, 255, 7, 120, 30, 200, 190];
      const spec: BatchesRequest = { seed: 1, depths: [2, 5], sizes };
      const { failures, warnings } = await run<BatchesResult>(BODY, spec);
      assert.deepEqual([failures, warnings], [[], []]);
    },
    OPTIONS,
  );

  onEachGpuAdapter(
    'every proof verifies although the GPU process is killed 50 times',
    async (run) => {
      const spec: BatchesRequest = { seed: 1, depths: [2, 3], sizes: Array(55).fill(20), kills: 50 };
      const { failures, killed } = await run<BatchesResult>(BODY, spec);
      assert.deepEqual([failures, killed.length], [[], 50]);
    },
    OPTIONS,
  );
});
