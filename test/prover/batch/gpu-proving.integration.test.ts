/** Tests grouping and fault handling of the `webgpu` backend with a fake accelerator. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { MSM_RESULT_BYTES } from '../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { encodeWtns } from '../../../src/prover/formats/index.ts';
import type { BatchItem, CircuitArtifacts, MerkleBatch, Prover } from '../../../src/prover/index.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { type FakeAccelerator, proverWithFakeGpu } from '../../support/fake-accelerator.ts';
import { type MerkleKeys, makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { writeWtns } from '../../support/wtns.ts';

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
  for (const [i, item] of items.entries())
    assert.ok('result' in item && item.result.publicSignals.includes(`${(i + 2) ** 2}`));
  return await backendsOf(prover, items, square.verificationKey);
}

describe('the webgpu backend', () => {
  let prover: Prover;
  let gpu: FakeAccelerator;
  let warnings: string[];
  const start = async (): Promise<void> => {
    ({ prover, gpu, warnings } = await proverWithFakeGpu());
  };
  const count = (backends: readonly string[], name: string): number => backends.filter((b) => b === name).length;

  it('the webgpu backend uses the GPU for every batch item', async () => {
    await start();
    const leafIndices = INDICES.slice(0, scaled(8, INDICES.length));
    const items = await proved(prover, { ...batch, leafIndices });
    assert.equal(count(await backendsOf(prover, items), 'webgpu'), leafIndices.length);
    await prover.close();
  });

  it('proofs that wait together share a call, and each gets its own result or error', async () => {
    await start();
    await prover.warm(square);
    const inputs = Array.from({ length: 20 }, (_, i) => ({ a: i % 7 === 3 ? 'x' : i + 2 }));
    const ends = await Promise.allSettled(inputs.map((input) => prover.prove(square, input)));
    assert.deepEqual(
      ends.map((end) =>
        end.status === 'rejected' ? end.reason.code : `${end.value.backend} ${end.value.publicSignals[0]}`,
      ),
      inputs.map(({ a }) => (a === 'x' ? 'invalid_input' : `webgpu ${Number(a) ** 2}`)),
    );
    assert.deepEqual(gpu.requestSizes, [17]);
    await prover.close();
  });

  it('the threads wipe the witnesses of a call', async () => {
    await start();
    const sent: Uint8Array[] = [];
    const { computeMsms } = gpu;
    Object.assign(gpu, {
      computeMsms(...call: Parameters<typeof computeMsms>) {
        if (call[1].some((byte) => byte !== 0)) sent.push(call[1]);
        return computeMsms(...call);
      },
    });
    assert.equal(count(await proveSquares(prover, 70), 'webgpu'), 70);
    assert.deepEqual(sent, [new Uint8Array(70 * 3 * 32)]);
    await prover.close();
  });

  it('the CPU finishes a batch if the GPU fails on the first request or on a later one', async () => {
    for (const successes of [0, 1]) {
      await start();
      let left = successes;
      gpu.onResponse = () => {
        if (left-- <= 0) throw new ZkraftError('prover_crashed', 'injected GPU failure');
      };
      const backends = await proveSquares(prover, 140);
      assert.equal(count(backends, 'webgpu') > 0, successes > 0);
      assert.ok(count(backends, 'wasm') > 0, `the CPU must finish the batch after ${successes} GPU responses`);
      assert.match(warnings[0] ?? '', /injected GPU failure; the CPU threads finish the work/);
      left = 1;
      assert.deepEqual(await proveSquares(prover, 1), ['webgpu'], 'the next batch must use the GPU again');
      await prover.close();
    }
  });

  it('after a GPU failure, the CPU proves the inputs that have not been read, and the results keep their order', async () => {
    await start();
    gpu.onResponse = () => {
      throw new ZkraftError('prover_crashed', 'injected GPU failure');
    };
    assert.equal(count(await proveSquares(prover, 300), 'wasm'), 300);
    assert.equal(gpu.requestSizes.length, 2);
    await prover.close();
  });

  it('the prover recomputes a wrong GPU result on the CPU and disables the GPU', async () => {
    await start();
    gpu.onResponse = (msms) => {
      // Copy the first item's MSM result for A to the second item. The point is on the curve, but the proof is invalid.
      msms.copyWithin(MSM_RESULT_BYTES, 0, 128);
    };
    const backends = await backendsOf(prover, await proved(prover, { ...batch, leafIndices: [0, 1, 2, 3] }));
    assert.deepEqual(backends, ['webgpu', 'wasm', 'webgpu', 'webgpu']);
    assert.match(warnings.join('\n'), /^the GPU computed an incorrect result[^\n]*$/);
    assert.match(prover.gpuFailure ?? '', /incorrect result/);
    assert.equal(count(await proveSquares(prover), 'webgpu'), 0);
    await prover.close();
  });

  it('the prover can use the GPU for a single proof, and rejects with prover_timeout if the GPU does not respond', async () => {
    await start();
    const { leafIndices: _, ...tree } = batch;
    const statement = { ...tree, leafIndex: 2 };
    const { proof, publicSignals, backend } = await prover.proveMerkle(circuit, statement);
    assert.equal(backend, 'webgpu');
    assert.equal(await prover.verify(circuit.verificationKey, proof, publicSignals), true);
    gpu.onResponse = (_, signal) => rejectOnAbort(signal);
    await assert.rejects(prover.proveMerkle(circuit, statement, { timeoutMs: 300 }), { code: 'prover_timeout' });
    await prover.close();
  });

  it('proveWitness uses the GPU, and the CPU proves the same witness if the GPU fails', async () => {
    await start();
    const wtns = encodeWtns(new WitnessCalculator(square.wasm as Uint8Array).run({ a: 3 }));
    assert.equal((await prover.proveWitness(square, wtns)).backend, 'webgpu');
    gpu.onResponse = () => assert.fail('injected GPU failure');
    assert.equal((await prover.proveWitness(square, wtns)).backend, 'wasm');
    await prover.close();
  });

  it('a false witness does not disable the GPU, and a wrong GPU result does not fail a true witness', async () => {
    await start();
    await assert.rejects(prover.proveWitness(square, writeWtns([1n, 10n, 3n])), { code: 'wtns_invalid' });
    const wtns = writeWtns([1n, 9n, 3n]);
    assert.deepEqual([(await prover.proveWitness(square, wtns)).backend, warnings], ['webgpu', []]);
    gpu.onResponse = (msms) => void msms.fill(0, 0, 128);
    assert.equal((await prover.proveWitness(square, wtns)).backend, 'wasm');
    await prover.close();
  });

  it('a GPU-assisted batch reports invalid inputs as per-item errors', async () => {
    await start();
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
    await start();
    const stop = new AbortController();
    gpu.onResponse = (_, signal) => {
      setTimeout(() => stop.abort(), 5);
      return rejectOnAbort(signal);
    };
    await assert.rejects(proved(prover, batch, stop.signal), { code: 'prover_aborted' });
    await prover.close();
  });
});
