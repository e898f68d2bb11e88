import assert from 'node:assert/strict';
import { it } from 'node:test';
import { G1, G2 } from '../../../src/prover/bn254/index.ts';
import { g1ToMontgomery, g2ToMontgomery, sectionHeader } from '../../../src/prover/formats/index.ts';
import { strayDifference } from '../../../src/prover/setup/ceremony/stray-point.ts';

interface Snarkjs {
  readonly curves: {
    getCurveFromName(
      name: string,
      options: object,
    ): Promise<{ G1: { sub(a: Uint8Array, b: Uint8Array): Uint8Array; toAffine(a: Uint8Array): Uint8Array } }>;
  };
}

it("the difference of the bytes after a ptau file's powers and a point equals that of snarkjs's arithmetic", async () => {
  const { curves } = (await import('snarkjs')) as unknown as Snarkjs;
  const curve = (await curves.getCurveFromName('bn128', { singleThread: true })).G1;
  let point = G1.generator;
  for (let i = 0; i < 1400; i++) {
    // Section 3 follows, and starts with the generator of G2.
    const next = Buffer.concat([sectionHeader(3, 128 * 2 ** (15 + (i % 14))), g2ToMontgomery([G2.generator])]);
    const stray = Uint8Array.from(next.subarray(0, 64));
    point = G1.add(G1.double(point), G1.generator);
    const bytes = g1ToMontgomery([point]);
    assert.deepEqual(strayDifference(stray, bytes), curve.toAffine(curve.sub(stray, bytes)), `point ${i}`);
  }
});
