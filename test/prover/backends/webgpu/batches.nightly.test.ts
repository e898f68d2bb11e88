import assert from 'node:assert/strict';
import { describe } from 'node:test';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import type { BatchesRequest, BatchesResult } from './batches-body.ts';
import type { MergedCallsRequest, MergedCallsResult } from './merged-calls-body.ts';

const BODY = new URL('./batches-body.js', import.meta.url);
const OPTIONS = { timeoutMs: 3_600_000, tooSlow: ['swiftshader'] };

describe('single proofs in merged calls', () => {
  for (const isFolded of [false, true]) {
    onEachGpuAdapter(
      `killing the GPU process loses no task and swaps no result, with a ${isFolded ? 'folded' : 'standard'} key`,
      async (run, { name }) => {
        const kills = name === 'swiftshader' ? 1 : 4;
        const body = new URL('./merged-calls-body.js', import.meta.url);
        const { rounds, killed } = await run<MergedCallsResult>(body, { isFolded, kills } satisfies MergedCallsRequest);
        assert.deepEqual(killed, Array(kills).fill(3));
        for (const [i, { failures, onGpu }] of rounds.entries()) {
          assert.deepEqual(failures, []);
          // Every second round has a kill, which can come after the first of its three calls has ended.
          assert.ok(i % 2 === 0 ? onGpu === 9 : onGpu < 9, `round ${i} has ${onGpu} proofs from the GPU`);
        }
      },
      { timeoutMs: 3_600_000 },
    );
  }
});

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
