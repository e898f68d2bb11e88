import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { GpuPolicy } from '../../../src/prover/batch/gpu-policy.ts';
import type { MsmAccelerator } from '../../../src/prover/backends/webgpu/gpu-proving.ts';

describe('GpuPolicy', () => {
  const unusedGpu: MsmAccelerator = {
    name: undefined,
    isOpen: true,
    open: async () => true,
    msms: () => Promise.reject(new Error('unused')),
    close: async () => {},
  };
  it('GpuPolicy splits a batch so that the GPU and CPU would finish together', () => {
    const policy = new GpuPolicy(unusedGpu);
    assert.equal(policy.nextBatchSize('k', 100, 1000), 4, 'the first request must be a small trial');
    policy.recordCost('k', 'gpu', 10);
    policy.recordCost('k', 'cpu', 30);
    assert.equal(policy.nextBatchSize('k', 100, 1000), 75);
    assert.equal(policy.usesCpu('k'), true);
    policy.recordCost('k', 'cpu', 1_000);
    assert.equal(policy.usesCpu('k'), false, 'a much faster GPU must get the entire batch');
    assert.equal(policy.nextBatchSize('other', 100, 1000), 4, 'costs must be tracked per circuit');
  });

  it('GpuPolicy discards the costs of the least recently used circuits', () => {
    const policy = new GpuPolicy(unusedGpu);
    for (const digest of ['used', 'unused']) {
      policy.recordCost(digest, 'gpu', 10);
      policy.recordCost(digest, 'cpu', 30);
    }
    for (let n = 0; n < 2_000; n++) {
      policy.recordCost(`circuit ${n}`, 'cpu', 30);
      assert.equal(policy.nextBatchSize('used', 100, 1000), 75);
    }
    assert.equal(policy.nextBatchSize('unused', 100, 1000), 4, 'the unused circuit must get a new trial');
  });

  it('GpuPolicy uses the GPU for a single proof only if the circuit is large and the GPU is faster or not yet measured', () => {
    const policy = new GpuPolicy(unusedGpu);
    assert.equal(policy.takesSingleProof('small', 2 ** 13), false);
    assert.equal(policy.takesSingleProof('large', 2 ** 16), true, 'the GPU must be measured first');
    policy.recordSingleCost('large', 'gpu', 900);
    assert.equal(policy.takesSingleProof('large', 2 ** 16), false, 'the CPU must be measured next');
    policy.recordSingleCost('large', 'cpu', 1_000);
    assert.equal(policy.takesSingleProof('large', 2 ** 16), true);
    policy.disable();
    assert.equal(policy.takesSingleProof('large', 2 ** 16), false);
    const initializing = new GpuPolicy({ ...unusedGpu, isOpen: false });
    assert.equal(
      initializing.takesSingleProof('large', 2 ** 16),
      false,
      'a proof must not wait for GPU initialization',
    );
  });

  it('GpuPolicy limits a GPU request by item count and witness size', () => {
    const policy = new GpuPolicy(unusedGpu, 'all');
    assert.equal(policy.nextBatchSize('k', 10_000, 5_000), 128);
    assert.equal(policy.nextBatchSize('k', 10_000, 2 ** 20), 1);
  });
});
