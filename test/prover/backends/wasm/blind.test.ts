import assert from 'node:assert/strict';
import { it } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { blindAll, type WitnessMsms } from '../../../../src/prover/backends/wasm/index.ts';
import { Fr, G1, type G1Point, G2, type G2Point, g1ToJson, g2ToJson } from '../../../../src/prover/bn254/index.ts';
import { createKernelMemory, RESERVED_BYTES } from '../../../../src/prover/kernels/index.ts';
import { g1Of, g2Of, type PlainPoint } from '../../../../src/prover/msm/index.ts';
import { loadKernelModule } from '../../../../src/prover/node/index.ts';
import { Verifier } from '../../../../src/prover/pairing/verifier.ts';
import type { Blinding } from '../../../support/reference-prover.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { fixedBlinding } from '../../../support/wasm-proofs.ts';

const random = new SeededRandom(98);
const scalar = (): bigint => random.bigintBelow(R - 1n) + 1n;
const inG1 = (): G1Point => G1.multiply(G1.generator, scalar());
const inG2 = (): G2Point => G2.multiply(G2.generator, scalar());
const plain1 = (p: G1Point): PlainPoint | null => p && { x: [p.x], y: [p.y] };
const plain2 = (p: G2Point): PlainPoint | null => p && { x: [p.x.c0, p.x.c1], y: [p.y.c0, p.y.c1] };

const header = { alpha1: inG1(), beta2: inG2(), delta2: inG2() };
const circuit = { key: { header } } as Parameters<typeof blindAll>[0];
const ordinary: WitnessMsms = { a: plain1(inG1()), b2: plain2(inG2()), c: plain1(inG1()) };

function expectedProof(msms: WitnessMsms, { r, s }: Blinding): object {
  const a = G1.add(header.alpha1, g1Of(msms.a));
  const b = G2.add(G2.add(header.beta2, g2Of(msms.b2)), G2.multiply(header.delta2, s));
  const zero = { x: 0n, y: 0n };
  return {
    pi_a: g1ToJson(G1.multiply(a, r) ?? zero),
    pi_b: g2ToJson(G2.multiply(b, Fr.inverse(r)) as NonNullable<G2Point>),
    pi_c: g1ToJson(G1.add(g1Of(msms.c), G1.multiply(a, s)) ?? zero),
    protocol: 'groth16',
    curve: 'bn128',
  };
}

it("blindAll gives each proof its own factors, also if a result is infinite, or equal or opposite to the key's point", () => {
  const msms = [
    ordinary,
    ordinary,
    { a: null, b2: null, c: null },
    { ...ordinary, a: plain1(header.alpha1), b2: plain2(header.beta2) },
    { ...ordinary, a: plain1(G1.neg(header.alpha1)), b2: plain2(G2.neg(header.beta2)) },
    ordinary,
  ];
  const blindings = msms.map(() => ({ r: scalar(), s: scalar() }));
  const expected = msms.map((each, i) => expectedProof(each, blindings[i] as Blinding));
  assert.deepEqual(blindAll(circuit, msms, fixedBlinding(...blindings)), expected);
});

it('blindAll with the system random source never repeats a point', () => {
  const context = { curve: fixedBlinding().curve };
  const proofs = [1, 2, 2, 40].flatMap((count) => blindAll(circuit, new Array(count).fill(ordinary), context));
  assert.equal(new Set(proofs.flatMap(({ pi_a, pi_b, pi_c }) => [pi_a, pi_b, pi_c].map(String))).size, 3 * 45);
});

it('a result that is not on its curve spoils only its own proof', () => {
  // The first two make A0 and B0 points with y = 0, which cannot be doubled.
  const faults = [
    { a: plain1(G1.add({ x: 5n, y: 0n }, G1.neg(header.alpha1))) },
    { b2: plain2(G2.add({ x: { c0: 5n, c1: 1n }, y: { c0: 0n, c1: 0n } }, G2.neg(header.beta2))) },
    { a: { x: [header.alpha1?.x as bigint], y: [1n] } },
    { a: { x: [1n], y: [1n] } },
    { b2: { x: [1n, 2n], y: [3n, 4n] } },
    { c: { x: [0n], y: [1n] } },
  ];
  const msms = faults.flatMap((fault) => [{ ...ordinary, ...fault }, ordinary]);
  const blinding = { r: scalar(), s: scalar() };
  const expected = JSON.stringify(expectedProof(ordinary, blinding));
  const proofs = blindAll(circuit, msms, fixedBlinding(...msms.map(() => blinding)));
  assert.deepEqual(
    proofs.map((proof) => JSON.stringify(proof) === expected),
    msms.map((each) => each === ordinary),
  );
});

it('blindAll leaves nothing in kernel memory', async () => {
  const memory = createKernelMemory();
  const curve = await Verifier.create(await loadKernelModule('int2'), memory);
  blindAll(circuit, new Array(32).fill(ordinary), { curve });
  assert.ok(new Uint8Array(memory.buffer, RESERVED_BYTES).every((byte) => byte === 0));
});
