import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, it } from 'node:test';
import { ZkraftError } from '../../../../src/common/index.ts';
import type { ProofRequest } from '../../../../src/prover/backends/proof-steps.ts';
import type { PreparedCircuit, WasmHost } from '../../../../src/prover/backends/wasm/index.ts';
import { ParallelProof } from '../../../../src/prover/backends/wasm/parallel-proof.ts';

describe('ParallelProof', () => {
  it('ParallelProof leaves no abort listener behind if allocating memory for the proof fails', async () => {
    const { signal } = new AbortController();
    const executor = {
      threads: 2,
      waiting: 0,
      running: 0,
      run: () => assert.fail('no call may run'),
      close: async () => {},
    };
    const host = {
      allocateArea: () => {
        throw new ZkraftError('overloaded', 'the memory is used up');
      },
    } as unknown as WasmHost;
    const circuit = { proof: { work: 1 << 20 } } as PreparedCircuit;
    const proof = new ParallelProof(executor, host, { signal, timeoutMs: 1_000 });
    await assert.rejects(proof.run({} as ProofRequest, circuit, Promise.resolve(circuit)), /used up/);
    assert.equal(getEventListeners(signal, 'abort').length, 0);
  });
});
