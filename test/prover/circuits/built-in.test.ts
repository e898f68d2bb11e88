import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  builtInCircuit,
  type CircuitManifest,
  publicInputsOf,
  reservingFamily,
  signalNameHash,
  transitionCircuit,
} from '../../../src/prover/internal.ts';

describe('built-in circuit IDs', () => {
  it('builtInCircuit accepts only canonical IDs with supported depths and sizes', () => {
    const valid = ['merkle-32', 'merkle-append-32-512', 'merkle-append-1-2', 'merkle-update-1-16', 'merkle-update-8-3'];
    valid.push('merkle-sparse-2', 'merkle-sparse-254');
    assert.deepEqual(
      valid
        .map((id) => builtInCircuit(id))
        .map((c) => [c?.type, c?.depth, transitionCircuit(c?.circuitId ?? '')?.capacity ?? 1, c?.publicSignals.length]),
      [
        ['merkle', 32, 1, 2],
        ['merkle-append', 32, 512, 6],
        ['merkle-append', 1, 2, 6],
        ['merkle-update', 1, 16, 34],
        ['merkle-update', 8, 3, 8],
        ['merkle-sparse', 2, 1, 5],
        ['merkle-sparse', 254, 1, 5],
      ],
    );
    const suffixes = ['33-4', '0-1', '8-0', '08-4', '8-04', '8', '8-4-1', '8-4\n', '20-1024'];
    const invalid = suffixes.flatMap((suffix) => [`merkle-append-${suffix}`, `merkle-update-${suffix}`]);
    invalid.push('merkle-append-8-3', 'merkle-append-2-8', 'merkle-update-8-17', 'merkle-8-4');
    invalid.push('merkle-sparse', 'merkle-sparse-1', 'merkle-sparse-255', 'merkle-sparse-8-4');
    assert.deepEqual(invalid.filter(builtInCircuit), []);
  });

  it("reservingFamily reserves the IDs that begin with a family's type and a hyphen, in any letter case", () => {
    const ids = ['merkle-update-8-2', 'Merkle-8', 'merkle-of-mine', 'merkle', 'merkleized', 'my-merkle-8'];
    assert.deepEqual(ids.map(reservingFamily), ['merkle-update', 'merkle', 'merkle', undefined, undefined, undefined]);
  });

  it('publicInputsOf locates the scalar and array inputs of a built-in circuit', () => {
    const inputs = publicInputsOf({ circuitId: 'merkle-update-8-3' } as CircuitManifest);
    assert.deepEqual(
      inputs.map(({ name, position, length }) => `${name} ${position} ${length}`),
      ['oldRoot 0 1', 'newRoot 1 1', 'indices 2 3', 'newLeaves 5 3'],
    );
    assert.equal(inputs[2]?.nameHash, signalNameHash('indices'));
  });
});
