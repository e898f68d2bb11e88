/** Tests the decoding of the GPU's results. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Q } from '../../../../src/common/index.ts';
import { MSM_RESULT_BYTES, readMsmResults } from '../../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { Fq, Fq2, G1, G2 } from '../../../../src/prover/bn254/index.ts';
import { g1Of, g2Of } from '../../../../src/prover/msm/index.ts';
import { encodeG1, encodeG2, encodeSigned } from '../../../support/fake-accelerator.ts';

const decode = (...parts: Uint8Array[]) =>
  readMsmResults(Buffer.concat(parts)).map((each) => each && [g1Of(each.a), g2Of(each.b2), g1Of(each.c)]);
const [A, B, C] = [G1.multiply(G1.generator, 5n), G2.multiply(G2.generator, 6n), G1.multiply(G1.generator, 7n)];

it('decodes signed, unreduced coordinates with a common factor', () => {
  assert.ok(A && B);
  const [z, factor] = [{ c0: Q - 3n, c1: 11n }, 2n ** 200n];
  const unreduced = (values: bigint[]) =>
    encodeSigned(values.map((value, i) => Fq.mul(value, factor) + (i % 2 ? -2n * Q : Q)));
  const [zz, zzz] = [Fq2.square(z), Fq2.mul(Fq2.square(z), z)];
  const b2 = [Fq2.mul(B.x, zz), Fq2.mul(B.y, zzz), zz, zzz].flatMap(({ c0, c1 }) => [c0, c1]);
  assert.deepEqual(decode(unreduced([9n * A.x, 27n * A.y, 9n, 27n]), unreduced(b2), encodeG1(C)), [[A, B, C]]);
});

it('points at infinity, malformed points and a truncated result do not affect the other results', () => {
  const infinite = [encodeSigned([1n, 2n, -Q, 3n]), encodeG2(null), encodeG1(null)];
  const malformed = [encodeG1(A), encodeG2(B), encodeSigned([1n, 2n, 3n, Q])];
  const valid = [encodeG1(A), encodeG2(B), encodeG1(C)];
  assert.deepEqual(decode(...infinite, ...malformed, ...valid, new Uint8Array(MSM_RESULT_BYTES - 1)), [
    [null, null, null],
    undefined,
    [A, B, C],
  ]);
  assert.deepEqual(decode(), []);
});
