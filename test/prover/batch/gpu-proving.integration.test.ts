/** Tests scheduling and fault handling of GPU-assisted proving with a fake accelerator. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setTimeout as wait } from 'node:timers/promises';
import { ZkraftError } from '../../../src/common/index.ts';
import { MSM_RESULT_BYTES } from '../../../src/prover/backends/webgpu/gpu-proving.ts';
import type { BatchItem, CircuitArtifacts, MerkleBatch, Prover } from '../../../src/prover/index.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { type FakeAccelerator, proverWithFakeGpu } from '../../support/fake-accelerator.ts';
import { type MerkleKeys, makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { scaled } from '../../support/scale.ts';

const DEPTH = 2;
const LEAVES = [5n, 6n, 7n, 8n];
const INDICES = Array.from({ length: 40 }, (_, i) => (3 * i) % LEAVES.length);

let keys: MerkleKeys;
let circuit: CircuitArtifacts;
let square: CircuitArtifacts;
before(async () => {
  keys = await makeMerkleKeys(DEPTH);
  circuit = keys.circuits.get(DEPTH) as CircuitArtifacts;
  const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
  square = { digest: 'square', circuitId: 'square', wasm, ...(await cachedSetup(r1cs)) };
});
after(() => keys.remove());

const batch = { leaves: LEAVES, leafIndices: INDICES, depth: DEPTH, externalHash: 9n };

const rejectOnAbort = (signal: AbortSignal | undefined): Promise<void> =>
  new Promise((_, reject) => {
    signal?.throwIfAborted();
    signal?.addEventListener('abort', () => reject(signal.reason));
  });

async function proved(prover: Prover, request: MerkleBatch = batch, signal?: AbortSignal): Promise<BatchItem[]> {
  const items: BatchItem[] = [];
  const options = signal === undefined ? {} : { signal };
  for await (const item of prover.proveMerkleBatch(circuit, request, options)) items.push(item);
  return items;
}

/** Verifies all items and returns the backend that produced each proof. */
async function backendsOf(
  prover: Prover,
  items: readonly BatchItem[],
  key = circuit.verificationKey,
): Promise<string[]> {
  assert.deepEqual(
    items.map(({ position }) => position),
    [...items.keys()],
  );
  const results = items.map((item) => {
    if ('error' in item) throw item.error;
    return item.result;
  });
  assert.deepEqual(await prover.verifyBatch(key, results), []);
  return results.map(({ backend }) => backend);
}

/** Proves a batch of a one-constraint circuit, which keeps scheduling tests fast, and returns each proof's backend. */
async function proveSquares(prover: Prover, length = INDICES.length): Promise<string[]> {
  const inputs = Array.from({ length }, (_, i) => ({ a: String(i + 2) }));
  const items: BatchItem[] = [];
  for await (const item of prover.proveBatch(square, inputs)) items.push(item);
  return await backendsOf(prover, items, square.verificationKey);
}

describe('GPU-assisted proving', () => {
  let prover: Prover;
  let gpu: FakeAccelerator;
  let isIdle: () => boolean;
  const start = async (...args: Parameters<typeof proverWithFakeGpu>): Promise<void> => {
    ({ prover, gpu, isIdle } = await proverWithFakeGpu(...args));
  };
  const count = (backends: readonly string[], name: string): number => backends.filter((b) => b === name).length;

  it('the prover uses the GPU for every batch item if the GPU policy is "all"', async () => {
    await start('all');
    const leafIndices = INDICES.slice(0, scaled(8, INDICES.length));
    const items = await proved(prover, { ...batch, leafIndices });
    assert.equal(count(await backendsOf(prover, items), 'webgpu'), leafIndices.length);
    await prover.close();
  });

  it('after measuring the GPU on part of a batch, the prover stops using a slow GPU and sends the whole next batch to a fast GPU', async () => {
    await start('measured');
    gpu.perProofMs = 1e9;
    await proveSquares(prover);
    const tried = gpu.requestSizes.reduce((sum, n) => sum + n, 0);
    assert.ok(tried > 0 && tried < INDICES.length / 2, `the trial used ${tried} items`);
    assert.equal(count(await proveSquares(prover), 'webgpu'), 0);
    await prover.close();

    await start('measured');
    gpu.perProofMs = 1e-6;
    await proveSquares(prover);
    assert.equal(count(await proveSquares(prover), 'webgpu'), INDICES.length);
    await prover.close();
  });

  it('the prover proceeds on the CPU while the GPU is initializing or unavailable', async () => {
    await start('all');
    let resolveOpen = (_: boolean): void => undefined;
    gpu.isOpen = false;
    gpu.opened = new Promise((resolve) => (resolveOpen = resolve));
    const items = await proved(prover);
    assert.equal(count(await backendsOf(prover, items), 'webgpu'), 0);
    // Only one proof may be computed from scratch. A second such proof would mean that checking for the GPU interrupted
    // incremental proving.
    const fullCost = items.filter(
      (item) => 'result' in item && item.result.sharing?.wiresChanged === item.result.sharing?.wires,
    );
    assert.equal(fullCost.length, 1);
    resolveOpen(false);
    assert.equal(count(await proveSquares(prover), 'webgpu'), 0);
    gpu.opened = Promise.resolve(true);
    assert.ok(count(await proveSquares(prover), 'webgpu') > 0);
    await prover.close();
  });

  it('the CPU finishes a batch if the GPU fails on the first request or on a later one', async () => {
    for (const successes of [0, 1]) {
      await start('all');
      let left = successes;
      gpu.onResponse = () => {
        if (left-- <= 0) throw new Error('injected GPU failure');
      };
      const backends = await proveSquares(prover, 140);
      assert.equal(count(backends, 'webgpu') > 0, successes > 0);
      assert.ok(count(backends, 'wasm') > 0, `the CPU must finish the batch after ${successes} GPU responses`);
      await prover.close();
    }
  });

  it('a batch does not deadlock if the GPU fails on the item that the consumer is waiting for', async () => {
    await start('measured');
    gpu.onResponse = async () => {
      // Wait until the CPU threads are idle. They stop when the buffer of results for the consumer is full.
      for (let idle = 0; idle < 5; idle = isIdle() ? idle + 1 : 0) await wait(20);
      throw new Error('injected GPU failure');
    };
    const backends = await proveSquares(prover, 300);
    assert.equal(count(backends, 'wasm'), 300);
    await prover.close();
  });

  it('the prover stops sending a circuit to the GPU after the GPU rejects that circuit with backend_unavailable', async () => {
    await start('measured');
    gpu.onResponse = () => {
      throw new ZkraftError('backend_unavailable', 'the key does not fit');
    };
    await proveSquares(prover);
    const requests = gpu.requestSizes.length;
    await proveSquares(prover);
    assert.equal(gpu.requestSizes.length, requests);
    await prover.close();
  });

  it('the prover recomputes a wrong GPU result on the CPU and disables the GPU', async () => {
    await start('all');
    gpu.onResponse = (msms) => {
      // Copy the first item's MSM result for A to the second item. The point is on the curve, but the proof is invalid.
      msms.copyWithin(MSM_RESULT_BYTES, 0, 64);
    };
    const backends = await backendsOf(prover, await proved(prover, { ...batch, leafIndices: [0, 1, 2, 3] }));
    assert.deepEqual(backends, ['webgpu', 'wasm', 'webgpu', 'webgpu']);
    assert.equal(count(await proveSquares(prover), 'webgpu'), 0);
    await prover.close();
  });

  it('the prover can use the GPU for a single proof, and rejects with prover_timeout if the GPU does not respond', async () => {
    await start('all');
    const { leafIndices: _, ...tree } = batch;
    const statement = { ...tree, leafIndex: 2 };
    const { proof, publicSignals, backend } = await prover.proveMerkle(circuit, statement);
    assert.equal(backend, 'webgpu');
    assert.equal(await prover.verify(circuit.verificationKey, proof, publicSignals), true);
    gpu.onResponse = (_, signal) => rejectOnAbort(signal);
    await assert.rejects(prover.proveMerkle(circuit, statement, { timeoutMs: 300 }), { code: 'prover_timeout' });
    await prover.close();
  });

  it('a GPU-assisted batch reports invalid inputs as per-item errors', async () => {
    await start('all');
    const inputs = [{ leaf: 'x' }, { leaf: '1' }];
    const items: BatchItem[] = [];
    for await (const item of prover.proveBatch(circuit, inputs)) items.push(item);
    assert.deepEqual(
      items.map((item) => 'error' in item && item.error.code),
      ['invalid_input', 'invalid_input'],
    );
    await prover.close();
  });

  it('a batch can be aborted while waiting for a GPU that never responds', async () => {
    await start('all');
    const stop = new AbortController();
    gpu.onResponse = (_, signal) => {
      setTimeout(() => stop.abort(), 5);
      return rejectOnAbort(signal);
    };
    await assert.rejects(proved(prover, batch, stop.signal), { code: 'prover_aborted' });
    await prover.close();
  });
});
