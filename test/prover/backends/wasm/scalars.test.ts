import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { R, readInteger, viewOf, writeInteger } from '../../../../src/common/index.ts';
import { sampleScalar } from '../../../../src/prover/backends/wasm/index.ts';

describe('sampleScalar', () => {
  const asBytes = (value: bigint): Uint8Array => {
    const bytes = new Uint8Array(32);
    writeInteger(viewOf(bytes), 0, value);
    return bytes;
  };
  const drawn = (...draws: readonly bigint[]): { value: bigint; left: number } => {
    const queue = draws.map(asBytes);
    const target = new Uint8Array(32);
    sampleScalar(target, (bytes) => bytes.set(queue.shift() as Uint8Array));
    return { value: readInteger(viewOf(target), 0), left: queue.length };
  };

  it('sampleScalar clears the top two bits of each random sample and keeps the first result below the scalar field modulus', () => {
    assert.deepEqual(drawn(R - 1n, 1n), { value: R - 1n, left: 1 });
    assert.deepEqual(drawn(R, 5n), { value: 5n, left: 0 });
    assert.deepEqual(drawn((1n << 254n) - 1n, R + 1n, (3n << 254n) + 9n), { value: 9n, left: 0 });
    assert.deepEqual(drawn(0n), { value: 0n, left: 0 });
  });

  it('sampleScalar with the default random source produces 50 distinct values below the scalar field modulus', () => {
    const values = new Set(
      Array.from({ length: 50 }, () => {
        const target = new Uint8Array(32);
        sampleScalar(target);
        return readInteger(viewOf(target), 0);
      }),
    );
    assert.equal(values.size, 50);
    for (const value of values) assert.ok(value < R);
  });

  it('sampleScalar throws if no random sample is below the modulus, or if the output buffer is not 32 bytes long', () => {
    const target = new Uint8Array(32);
    assert.throws(() => sampleScalar(target, (bytes) => bytes.fill(0xff)), /no scalar below r/);
    assert.deepEqual(target, new Uint8Array(32));
    assert.throws(() => sampleScalar(new Uint8Array(31)), RangeError);
  });
});
