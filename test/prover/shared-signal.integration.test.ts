import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createProver } from '../../src/prover/index.ts';
import type { CircuitArtifacts } from '../../src/prover/types.ts';

it('many Merkle proofs can share one abort signal without a listener leak warning', async (t) => {
  await using prover = await createProver({ backend: 'wasm', threads: 0 });
  const { mock } = t.mock.method(process, 'emitWarning');
  const { signal } = new AbortController();
  // The prover builds each tree before it rejects the leaf index, so the test needs no key.
  const circuit = { circuitId: 'merkle-2' } as CircuitArtifacts;
  const statement = { leaves: [1n, 2n], leafIndex: 3, depth: 2, externalHash: 0n };
  await Promise.all(
    Array.from({ length: 32 }, () => assert.rejects(prover.proveMerkle(circuit, statement, { signal }), /index/i)),
  );
  assert.equal(mock.callCount(), 0);
});
