import assert from 'node:assert/strict';
import { before, describe } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { integersOf, wordsOf } from '../../../../src/prover/backends/webgpu/device/elements.ts';
import { Fr } from '../../../../src/prover/bn254/index.ts';
import { merkleInput } from '../../../../src/prover/circuits/merkle/index.ts';
import { encodeWtns, foldedPointsOf, parseWtns, parseZkey } from '../../../../src/prover/formats/index.ts';
import { singlePartySetup } from '../../../../src/prover/setup/index.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { makeMerkleKeys, oraclePoseidon } from '../../../support/merkle-circuits.ts';
import {
  inverseNttReference,
  nttReference,
  quotientScalars,
  rowValues,
  toOddPointsReference,
} from '../../../support/reference-prover.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { SmallMerkleTree } from '../../../support/small-tree.ts';
import type { Request, Result, ScalarsRequest } from './quotient-body.ts';

const BODY = new URL('./quotient-body.js', import.meta.url);
const BATCHES = [1, 2, 5];
const random = new SeededRandom(7);

/** Two vectors per size: one with boundary values and one with random values. */
const vectors = Array.from({ length: 12 }, (_, k) => {
  const size = 2 ** (k + 1);
  const ends = [R - 1n, 0n, 1n, R - 2n, (1n << 253n) - 1n, R - 1n];
  return [
    Array.from({ length: size }, (_, i) => ends[i % ends.length] as bigint),
    Array.from({ length: size }, () => random.bigintBelow(R)),
  ] as const;
});

interface Circuit {
  readonly name: string;
  readonly zkey: Uint8Array;
  readonly witnesses: readonly (readonly bigint[])[];
}

async function merkleCircuit(): Promise<Circuit> {
  const hash = await oraclePoseidon();
  const keys = await makeMerkleKeys(1);
  const circuit = keys.circuits.get(1);
  await keys.remove();
  assert.ok(circuit);
  const program = new WitnessCalculator(circuit.wasm);
  const witnesses = Array.from({ length: 5 }, (_, i) => {
    const tree = new SmallMerkleTree(hash, [BigInt(i + 1), R - 1n], 1);
    const input = merkleInput({ leaf: BigInt(i + 1), leafIndex: 0, externalHash: 99n, path: tree.path(0) });
    return integersOf(parseWtns(encodeWtns(program.run(input))).values);
  });
  return { name: 'a Merkle circuit', zkey: circuit.zkey, witnesses };
}

async function chain(): Promise<Circuit> {
  const circuit = chainCircuit(20);
  const { zkey } = await singlePartySetup(circuit.r1cs, { threads: 1 });
  const witnesses = Array.from({ length: 5 }, () => circuit.witness(random.bigintBelow(R), R - 1n));
  return { name: 'a chain', zkey, witnesses };
}

/** Computes the H scalars with the BigInt reference implementation. */
function expectedScalars(bytes: Uint8Array, witness: readonly bigint[]): bigint[] {
  const zkey = parseZkey(bytes, { level: 'header' });
  const folded = foldedPointsOf(zkey);
  if (folded === undefined) return quotientScalars(zkey, witness);
  const { a, b } = rowValues(zkey, witness);
  const share = Fr.inverse(BigInt(a.length));
  // Evaluates X * p'(X) / n on the n-point domain, where p' is the derivative of the polynomial through `values`.
  const derived = (values: readonly bigint[]): bigint[] =>
    nttReference(inverseNttReference(values).map((coefficient, k) => Fr.create(coefficient * BigInt(k) * share)));
  const [aDerived, bDerived] = [derived(a), derived(b)];
  return a
    .map((value, i) => Fr.create(value * (bDerived[i] as bigint) + (b[i] as bigint) * (aDerived[i] as bigint)))
    .slice(0, folded.rows);
}

describe('GPU quotient', () => {
  let cases: { readonly name: string; readonly request: ScalarsRequest; readonly expected: readonly bigint[][] }[];
  before(async () => {
    const circuits = [await merkleCircuit(), await chain()];
    cases = circuits.flatMap(({ name, zkey, witnesses }) =>
      [zkey, withoutFolded(zkey)].map((key, i) => ({
        name: `${name}, ${i === 0 ? 'folded' : "snarkjs's"} points`,
        request: { zkey: key, witnesses: wordsOf(witnesses.flat()), batches: BATCHES },
        expected: witnesses.map((witness) => expectedScalars(key, witness)),
      })),
    );
  });

  onEachGpuAdapter('GPU NTTs and quotient scalars match the reference implementation', async (run) => {
    const request: Request = {
      vectors: vectors.map((pair) => ({ size: pair[0].length, vectors: wordsOf(pair.flat()) })),
      scalars: cases.map((item) => item.request),
    };
    for (const { limbBits, ...results } of await run<Result[]>(BODY, request)) {
      for (const [i, pair] of vectors.entries()) {
        const size = pair[0].length;
        const found = integersOf(results.vectors[i] as Uint8Array).map((value) => Fr.create(value));
        const expected = pair.flatMap((vector) => {
          const transformed = toOddPointsReference(vector);
          return transformed.map((_, at) => transformed[(size - at) % size]);
        });
        assert.deepEqual(found, expected, `${limbBits} bits, ${size} points`);
      }
      for (const [i, batches] of results.scalars.entries()) {
        const { name, expected } = cases[i] as (typeof cases)[0];
        for (const [j, proofs] of BATCHES.entries()) {
          const found = integersOf(batches[j] as Uint8Array);
          assert.deepEqual(found, expected.slice(0, proofs).flat(), `${limbBits} bits, ${name}, ${proofs} proofs`);
        }
      }
    }
  });
});
