import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R, viewOf, writeInteger } from '../../../../src/common/index.ts';
import { sampleScalars } from '../../../../src/prover/backends/wasm/index.ts';

describe('sampleScalars', () => {
  it('sampleScalars clears the top two bits of each sample, keeps those below the modulus, and wipes the bytes', () => {
    const samples = [R, (3n << 254n) + 5n, R - 1n, (1n << 254n) - 1n, R + 1n, 7n];
    const buffers: Uint8Array[] = [];
    const scalars = sampleScalars(3, (bytes) => {
      for (let at = 0; at < bytes.length; at += 32) writeInteger(viewOf(bytes), at, samples.shift() as bigint);
      buffers.push(bytes);
    });
    assert.deepEqual(scalars, [5n, R - 1n, 7n]);
    assert.ok(Buffer.concat(buffers).every((byte) => byte === 0));
  });

  it('sampleScalars with the default random source produces distinct values below the scalar field modulus', () => {
    // The system's generator fills at most 2,048 scalars in one call.
    const scalars = sampleScalars(3000);
    assert.equal(new Set(scalars).size, 3000);
    assert.ok(scalars.every((scalar) => scalar > 0n && scalar < R));
    assert.ok(scalars.some((scalar) => scalar >= 1n << 253n));
  });

  it('sampleScalars throws if no random sample is below the modulus', () => {
    assert.throws(() => sampleScalars(2, (bytes) => bytes.fill(0xff)), /no scalar below r/);
  });
});
