/** Tests the guarantees that the prover gives for any backend, with a backend that does not verify its proofs. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type Backend, proveSequentially } from '../../../src/prover/backends/backend.ts';
import type { ProofInput } from '../../../src/prover/backends/proof-steps.ts';
import { Scheduler } from '../../../src/prover/backends/scheduler.ts';
import { startThreads } from '../../../src/prover/create-prover.ts';
import { createProver, type ProveResult, type Prover, selectKernels } from '../../../src/prover/internal.ts';
import { PooledProver } from '../../../src/prover/prover.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';

const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
const circuit = { digest: 'square', circuitId: 'square', wasm, ...(await cachedSetup(r1cs)) };
const honest = await createProver({ threads: 0 });
const valid = await honest.prove(circuit, { a: 3 }).finally(() => honest.close());

/** Returns the proof for a = 3, with other public signals for any other input. */
const prove = async (input: ProofInput): Promise<ProveResult> =>
  'signals' in input && input.signals.a === 3 ? valid : { ...valid, publicSignals: valid.publicSignals.map(() => '1') };

async function proverOf(batches: Pick<Backend, 'proveBatch'>): Promise<Prover> {
  const threads = await startThreads(0, 8, async () => ({ kernels: await selectKernels() }));
  const scheduler = new Scheduler(threads, { queueMax: 8, memoryBytesMax: 2 ** 30 });
  const backend: Backend = { warm: async () => {}, prove: (_, input) => prove(input), ...batches };
  return new PooledProver('forger', backend, { threads, scheduler });
}

it("the prover returns a backend's valid proof, and rejects an invalid one with self_check_failed", async () => {
  await using prover = await proverOf({});
  assert.deepEqual((await prover.prove(circuit, { a: 3 })).proof, valid.proof);
  await assert.rejects(prover.prove(circuit, { a: 4 }), { code: 'self_check_failed' });
});

it('the prover verifies each item of a batch, whether or not the backend implements batches', async () => {
  const proveBatch: Backend['proveBatch'] = (_, inputs) => proveSequentially(inputs, prove);
  for (const batches of [{}, { proveBatch }]) {
    await using prover = await proverOf(batches);
    const outcomes: string[] = [];
    for await (const item of prover.proveBatch(circuit, [{ a: 3 }, { a: 4 }, { a: 3 }])) {
      outcomes.push('error' in item ? item.error.code : 'proved');
    }
    assert.deepEqual(outcomes, ['proved', 'self_check_failed', 'proved']);
  }
});
