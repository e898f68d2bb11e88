import assert from 'node:assert/strict';
import { before, describe } from 'node:test';
import { R, viewOf } from '../../../../src/common/index.ts';
import { wordsOf } from '../../../../src/prover/backends/webgpu/device/elements.ts';
import type { KeyMsms } from '../../../../src/prover/backends/webgpu/groth16/resident-key.ts';
import { G1, type G1Point, G2, type G2Point } from '../../../../src/prover/bn254/index.ts';
import {
  G1_BYTES,
  G2_BYTES,
  g1ToMontgomery,
  g2ToMontgomery,
  parseZkey,
  readG1Montgomery,
  readG2Montgomery,
} from '../../../../src/prover/formats/index.ts';
import { singlePartySetup } from '../../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { quotientScalars } from '../../../support/reference-prover.ts';
import type { Request, Result } from './resident-key-body.ts';

const BODY = new URL('./resident-key-body.js', import.meta.url);

/**
 * Computes the expected MSM results from the standard zkey sections. A key with folded points (see `FoldedPoints`) must
 * give the same results.
 */
function expectedMsms(zkey: Uint8Array, witnesses: readonly (readonly bigint[])[]): KeyMsms {
  const key = parseZkey(zkey, { level: 'header' });
  const { a, b2, c, h } = key.sections;
  const g1 = (bytes: Uint8Array): G1Point[] =>
    Array.from({ length: bytes.length / G1_BYTES }, (_, i) => readG1Montgomery(viewOf(bytes), i * G1_BYTES) as G1Point);
  const g2 = (bytes: Uint8Array): G2Point[] =>
    Array.from({ length: bytes.length / G2_BYTES }, (_, i) => readG2Montgomery(viewOf(bytes), i * G2_BYTES) as G2Point);
  return {
    a: g1ToMontgomery(witnesses.map((w) => G1.msm(g1(a), w))),
    b2: g2ToMontgomery(witnesses.map((w) => G2.msm(g2(b2), w))),
    c: g1ToMontgomery(
      witnesses.map((w) =>
        G1.msm([...g1(c), ...g1(h)], [...w.slice(key.header.publics + 1), ...quotientScalars(key, w)]),
      ),
    ),
  };
}

describe('GPU-resident proving keys', () => {
  let request: Omit<Request, 'limbBits'>;
  let expected: KeyMsms;
  before(async () => {
    const circuit = chainCircuit(20);
    const { zkey } = await singlePartySetup(circuit.r1cs, { threads: 1 });
    const witnesses = [1n, R - 1n, 12345n].map((x) => circuit.witness(x, R - 1n));
    request = { zkeys: [zkey, withoutFolded(zkey)], witnesses: wordsOf(witnesses.flat()) };
    expected = expectedMsms(withoutFolded(zkey), witnesses);
  });

  for (const limbBits of [13, 32] as const) {
    onEachGpuAdapter(
      `MSMs over folded and standard keys in GPU memory match the reference with ${limbBits}-bit limbs`,
      async (run) => {
        const { keys, rejection } = await run<Result>(BODY, { ...request, limbBits } satisfies Request);
        assert.equal(rejection, 'wtns_invalid');
        for (const [i, { msms, report }] of keys.entries()) {
          assert.deepEqual(report.digests, [`key ${i}`], 'the previous key must be evicted');
          assert.ok(report.bytes > 0 && report.bytes < 2 ** 27);
          for (const name of ['a', 'b2', 'c'] as const) {
            assert.equal(Buffer.from(msms[name]).toString('hex'), Buffer.from(expected[name]).toString('hex'), name);
          }
        }
      },
    );
  }
});
