/** Tests real proofs in several WebAssembly memories, at tight memory limits, and what they leave in memory. */
import assert from 'node:assert/strict';
import { after, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { estimateCost, witnessBytesMax } from '../../../src/prover/artifacts/cost.ts';
import { batchAreaBytes, WasmHost } from '../../../src/prover/backends/wasm/index.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { startThreads } from '../../../src/prover/create-prover.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import {
  type BatchItem,
  circuitFromFiles,
  createProver,
  type ProveResult,
  selectKernels,
} from '../../../src/prover/internal.ts';
import { createKernelMemory } from '../../../src/prover/kernels/index.ts';
import { CALCULATOR_CACHE_BYTES, isLargeCalculator } from '../../../src/prover/witness/limits.ts';
import { leb128 } from '../../../src/prover/witness/module.ts';
import { type Row, writeR1cs } from '../../support/chain-circuit.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';
import { BENIGN_INPUT, hostileCircuit } from '../../support/hostile-calculators.ts';
import { type MerkleCircuit, makeMerkleKeys } from '../../support/merkle-circuits.ts';
import { scaled } from '../../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { interceptedProver } from '../../support/watched-prover.ts';
import { writeWtns } from '../../support/wtns.ts';
import { validateHere } from '../validation/requests.ts';

const depth = scaled(4, 20);
const { circuits, store } = await makeMerkleKeys(depth);
const merkle = circuits.get(depth) as MerkleCircuit;
const statement = { leaves: [5n, 6n, 7n], leafIndex: 1, depth, externalHash: 9n };
const product = await hostileCircuit('honest');
const planner = await WasmHost.create({ selected: await selectKernels('auto'), circuitsMax: 1 });
after(closeSnarkjs);

async function resultsOf(items: AsyncIterable<BatchItem>): Promise<ProveResult[]> {
  const results: ProveResult[] = [];
  for await (const item of items) results.push('error' in item ? assert.fail(item.error) : item.result);
  return results;
}

it('snarkjs accepts the proofs that threads compute in several memories at once', async () => {
  const plan = planner.plan(openZkey(merkle.zkey));
  const addressSpaceBytes = plan.keyBytes + plan.loadBytes + batchAreaBytes(plan);
  const used = new Set<number>();
  await using prover = await interceptedProver({ threads: 3, addressSpaceBytes }, (call, run) => {
    if ('areaAt' in call) used.add(call.memory);
    return run();
  });
  const results = await Promise.all([
    ...[0n, 1n, 2n].map((externalHash) => prover.proveMerkle(merkle, { ...statement, externalHash })),
    resultsOf(prover.proveMerkleBatch(merkle, { ...statement, leafIndices: [0, 1, 2] })),
  ]);
  assert.ok(used.size > 1);
  assert.deepEqual(
    results.flat().map(({ publicSignals }) => publicSignals[1]),
    [...'012999'],
  );
  for (const { proof, publicSignals } of results.flat())
    assert.ok(await snarkjsVerify(merkle.verificationKey, publicSignals, proof));
});

it('a thread can use all of a memory that grew while the thread was receiving it', async (t) => {
  const threads = await startThreads(1, 0, async () => ({ kernels: await selectKernels('auto') }));
  t.after(() => threads.close());
  // A long message takes milliseconds to receive, so that the growth often falls in that time.
  let onSent = (): void => {};
  threads.share({
    get padding() {
      onSent();
      return Array(300_000).fill('12');
    },
  });
  for (const delayMs of [1, 2, 4, 8, 12, 16]) {
    const memory = createKernelMemory();
    const call = { kind: 'wipe', memory: threads.share(memory), at: memory.buffer.byteLength, bytes: 8 } as const;
    const receiving = threads.run({ ...call, bytes: 0 }, { timeoutMs: 600_000 });
    await new Promise<void>((resolve) => (onSent = resolve));
    await sleep(delayMs);
    memory.grow(1);
    await receiving;
    await threads.run(call, { timeoutMs: 600_000 });
  }
});

it('a split proof leaves only zeros where it has written, even if it is cancelled [mutant:msm-scratch-not-wiped]', async () => {
  const memories = new Map<number, WebAssembly.Memory>();
  let onEnd = (_kind: string): void => {};
  await using prover = await interceptedProver({ threads: 3, memories }, (call, run) =>
    run().finally(() => onEnd(call.kind)),
  );
  // Build all tables now, so that only proofs change the memory from here on.
  await prover.warm(merkle);
  const words = () => new Int32Array(([...memories.values()][0] as WebAssembly.Memory).buffer);
  const before = words().slice();
  for (const last of [undefined, 'write-witness', 'quotient', 'msm']) {
    const stop = new AbortController();
    onEnd = (kind) => kind === last && stop.abort();
    const proving = prover.proveMerkle(merkle, statement, { signal: stop.signal });
    await (last ? assert.rejects(proving, { code: 'prover_aborted' }) : proving);
    assert.equal(
      words().findIndex((word, i) => word !== 0 && word !== before[i]),
      -1,
      `after ${last ?? 'a proof'}`,
    );
  }
});

it('a key with so many distinct coefficients that it exceeds its estimate gives a valid proof', async () => {
  // Each row states that (a sum of wires with new coefficients) * 0 = 0.
  const wires = 250;
  const row = (_: unknown, i: number): Row => [
    Array.from({ length: wires }, (_, wire) => [wire, Fr.create(3n ** 150n * BigInt(1 + wires * i + wire))]),
    [],
    [],
  ];
  const { zkey, verificationKey } = await cachedSetup(
    writeR1cs({ wires, outputs: 1, publicInputs: 0, privateInputs: 1, rows: Array.from({ length: 200 }, row) }),
  );
  const circuit = await circuitFromFiles({ zkey });
  await using roomy = await createProver({ threads: 0 });
  await roomy.warm(circuit, { precompute: false });
  const [plan, keyBytes] = [planner.plan(openZkey(zkey)), roomy.usage.memoryBytes];
  assert.ok(keyBytes > plan.keyBytes, 'the fixture must exceed its estimate');
  await using tight = await createProver({ threads: 0, memoryBytesMax: keyBytes + plan.loadBytes + plan.proof.bytes });
  const { proof, publicSignals } = await tight.proveWitness(circuit, writeWtns(Array(wires).fill(1n)));
  assert.ok(await snarkjsVerify(verificationKey, publicSignals, proof));
});

it('a thread compiles a large untrusted calculator once', async (t) => {
  // A custom section with an empty name.
  const padding = new Uint8Array(CALCULATOR_CACHE_BYTES / 8);
  const wasm = Buffer.concat([product.wasm, Uint8Array.of(0, ...leb128(padding.length)), padding]);
  assert.ok(isLargeCalculator(wasm.length));
  const circuit = await circuitFromFiles({ zkey: product.zkey, wasm });
  await using prover = await createProver({ threads: 0 });
  const { mock } = t.mock.method(WebAssembly as unknown as { Module(): void }, 'Module');
  const compiled: boolean[] = [];
  for (let i = 0; i < 2; i++) {
    mock.resetCalls();
    await prover.prove(circuit, BENIGN_INPUT, { witnessLimits: { memoryBytes: 2 ** 24, timeoutMs: 600_000 } });
    compiled.push(mock.callCount() > 0);
  }
  assert.deepEqual(compiled, [true, false]);
});

for (const options of [{}, { sampleInput: BENIGN_INPUT }]) {
  it(`the cost that validation reports ${'sampleInput' in options ? 'with' : 'without'} a sample input suffices as the memory limit`, async () => {
    const { manifest, cost } = await validateHere(product, options);
    const limits = { witnessLimits: { memoryBytes: witnessBytesMax(manifest, cost) as number, timeoutMs: 600_000 } };
    const circuit = await circuitFromFiles(product);
    await using prover = await interceptedProver({
      threads: 4,
      isInline: true,
      memoryBytesMax: cost.keyBytes + cost.proofBytes,
    });
    await prover.warm(circuit, { ...limits, precompute: false });
    const results = await Promise.all([
      prover.prove(circuit, BENIGN_INPUT, limits),
      resultsOf(prover.proveBatch(circuit, [BENIGN_INPUT, BENIGN_INPUT], limits)),
    ]);
    assert.deepEqual(
      results.flat().map(({ publicSignals }) => publicSignals),
      Array(3).fill(['42', '6']),
    );
  });
}

it('the estimated cost of a built-in circuit suffices as the memory limit', async () => {
  const { manifest } = (await store.circuits.find(merkle.circuitId)) ?? assert.fail('the circuit must be stored');
  const { keyBytes, proofBytes } = estimateCost(manifest);
  await using prover = await interceptedProver({ threads: 4, isInline: true, memoryBytesMax: keyBytes + proofBytes });
  await prover.warm(merkle, { precompute: false });
  const results = await Promise.all([
    prover.proveMerkle(merkle, statement),
    resultsOf(prover.proveMerkleBatch(merkle, { ...statement, leafIndices: [0, 1] })),
  ]);
  assert.deepEqual(
    results.flat().map(({ publicSignals }) => publicSignals[1]),
    [...'999'],
  );
});
