/** Tests the verifier with the largest keys that a network accepts. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { PUBLIC_SIGNALS_MAX } from '../../../src/prover/artifacts/types.ts';
import { createKernelMemory } from '../../../src/prover/kernels/index.ts';
import { selectKernels } from '../../../src/prover/node/index.ts';
import { Verifier } from '../../../src/prover/pairing/verifier.ts';
import { writeR1cs } from '../../support/chain-circuit.ts';
import { cachedSetup } from '../../support/compiled-circuits.ts';

it('the cache of prepared keys is bounded in bytes', async () => {
  const sizes = { wires: PUBLIC_SIGNALS_MAX + 1, outputs: 0, publicInputs: PUBLIC_SIGNALS_MAX, privateInputs: 0 };
  const { verificationKey: key } = await cachedSetup(writeR1cs({ ...sizes, rows: [] }));
  const memory = createKernelMemory();
  const verifier = await Verifier.create((await selectKernels()).kernel, memory);
  for (let i = 0; i < 16; i++) verifier.prepare({ ...key, IC: [...key.IC.slice(i), ...key.IC.slice(0, i)] });
  assert.ok(memory.buffer.byteLength < 96 * 2 ** 20, `${memory.buffer.byteLength} bytes`);
});
