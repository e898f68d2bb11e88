/**
 * If a proving key is corrupt, the prover must throw a `ZkraftError` or return a valid proof. The prover must never
 * return an invalid proof.
 */
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { checkCircuitFiles } from '../../src/prover/artifacts/index.ts';
import { G1 } from '../../src/prover/bn254/index.ts';
import { locateSections } from '../../src/prover/formats/container.ts';
import {
  type ByteRange,
  COEFFICIENT_BYTES,
  G1_BYTES,
  G2_BYTES,
  g1ToMontgomery,
  parseZkey,
  writeZkey,
  ZKEY_FORMAT,
} from '../../src/prover/formats/index.ts';
import { type CircuitArtifacts, circuitFromFiles, createProver, type Prover } from '../../src/prover/index.ts';
import { withB2Component, withDamagedB1 } from '../support/altered-points.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { cachedCompile, cachedSetup } from '../support/compiled-circuits.ts';
import { encodeG2, proverWithFakeGpu } from '../support/fake-accelerator.ts';
import { NATIVE_TIER_NAMES } from '../support/kernels.ts';
import { pointOfOrder } from '../support/mutated-proofs.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { writeWtns } from '../support/wtns.ts';
import { declaresBls12381 } from '../support/zkey-curve.ts';

const chain = chainCircuit(10);
const witness = chain.witness(3n, 5n);
const { zkey: foldedKey, verificationKey } = await cachedSetup(chain.r1cs);
const {
  header,
  sections: { folded: _, ...standardSections },
} = parseZkey(foldedKey, { level: 'header' });
const standardKey = writeZkey({ header, sections: standardSections });

const directory = temporaryDirectory('corrupt-keys');
/** A prover that keeps a key's points in memory, and one that streams them, in the default tier and then in each native one. */
const provers = await Promise.all(
  (['auto', ...NATIVE_TIER_NAMES] as const).flatMap((kernel) => [
    createProver({ kernel, threads: 0 }),
    createProver({ kernel, threads: 0, tableBytesMax: 0 }),
  ]),
);
after(() => Promise.all([...provers.map((prover) => prover.close()), closeSnarkjs()]));

let files = 0;
/** Writes a key to a new path, so that a prover loads it again. */
function pathOf(zkey: Uint8Array): string {
  const path = join(directory, `${files++}.zkey`);
  writeFileSync(path, zkey);
  return path;
}

/**
 * Loads `zkey` and proves with it. Returns the error code if that fails. Otherwise, verifies the proof with snarkjs and
 * returns `valid` or `invalid`.
 */
async function outcomeOf(zkey: Uint8Array, prover: Prover): Promise<string> {
  try {
    const circuit = await circuitFromFiles({ zkey: pathOf(zkey) });
    const { proof, publicSignals } = await prover.proveWitness(circuit, writeWtns(witness));
    assert.deepEqual(publicSignals, [`${witness[1]}`, '5']);
    return (await snarkjsVerify(verificationKey, publicSignals, proof)) ? 'valid' : 'invalid';
  } catch (error) {
    if (error instanceof ZkraftError) return error.code;
    throw error;
  }
}

const compiled = await cachedCompile({
  text: `pragma circom 2.1.6;
template Main() { signal input a; signal input b; signal output out; out <== a * b; }
component main = Main();`,
});
const product = await cachedSetup(compiled.r1cs);
const openProduct = (zkey: Uint8Array) => circuitFromFiles({ zkey: pathOf(zkey), wasm: compiled.wasm });
/** A key whose B2 point for the input b is outside G2. */
const outsideG2 = withB2Component(product.zkey, 3, pointOfOrder(10069n));
const FALSE_WITNESS = writeWtns([1n, 7n, 2n, 0n]);

async function proveAll(prover: Prover, circuit: CircuitArtifacts, values: readonly number[]) {
  const items = [];
  const inputs = values.map((b) => ({ a: 2, b }));
  for await (const item of prover.proveBatch(circuit, inputs)) items.push(item);
  return items;
}

it('a key with a point outside G2 gives valid proofs until one fails, and is then refused [mutant:proof-blames-witness] [mutant:refused-key-used]', async () => {
  const refusal = { code: 'key_refused', field: 'B2' };
  for (const prover of provers) {
    const circuit = await openProduct(outsideG2);
    const { proof, publicSignals } = await prover.prove(circuit, { a: 2, b: 0 });
    assert.equal(await snarkjsVerify(product.verificationKey, publicSignals, proof), true);
    await assert.rejects(prover.proveWitness(circuit, writeWtns([1n, 6n, 2n, 3n])), refusal);
    await assert.rejects(prover.prove(circuit, { a: 2, b: 0 }), refusal);
    await assert.rejects(proveAll(prover, circuit, [0, 0]), refusal);
    await assert.rejects(prover.warm(circuit), refusal);
  }
});

it('a batch fails as a whole if the key of a failed proof is refused [mutant:slice-blames-witness] [mutant:split-batch-blames-witness]', async () => {
  for (const prover of provers)
    await assert.rejects(proveAll(prover, await openProduct(outsideG2), [0, 3, 0]), { code: 'key_refused' });
});

it('a key with a damaged B1 point gives valid proofs, and is refused after a false witness', async () => {
  for (const prover of provers) {
    assert.equal(await outcomeOf(withDamagedB1(standardKey), prover), 'valid');
    const circuit = await openProduct(withDamagedB1(product.zkey));
    await assert.rejects(prover.proveWitness(circuit, FALSE_WITNESS), { code: 'key_refused', field: 'B1[0]' });
  }
});

it("if the key file has vanished, a failed proof keeps its own error, and the key's next proof works", async () => {
  const prover = provers[0] ?? assert.fail();
  const path = pathOf(product.zkey);
  const circuit = await circuitFromFiles({ zkey: path, wasm: compiled.wasm });
  await prover.warm(circuit, { precompute: false });
  rmSync(path);
  await assert.rejects(prover.proveWitness(circuit, FALSE_WITNESS), { code: 'wtns_invalid' });
  await prover.prove(circuit, { a: 2, b: 3 });
});

it('a proof with a point at infinity fails at the same stage and with the same error as any other invalid proof', async () => {
  const prover = provers[0] ?? assert.fail();
  const { header, sections } = parseZkey(product.zkey, { level: 'header' });
  const failureWith = async (first: typeof G1.generator) => {
    const a = g1ToMontgomery([first, null, null, null]);
    const opened = await openProduct(writeZkey({ header, sections: { ...sections, a } }));
    const circuit = { ...opened, circuitId: 'product' };
    const stages: string[] = [];
    const error = await prover.prove(circuit, { a: 2, b: 3 }, { onStage: (stage) => stages.push(stage) }).then(
      () => assert.fail('the proof must fail'),
      (thrown: ZkraftError) => thrown.toJSON(),
    );
    const items = (await proveAll(prover, circuit, [3, 4])).map((item) => 'error' in item && item.error.toJSON());
    assert.deepEqual([error.code, items], ['self_check_failed', [error, error]]);
    return { error, stages };
  };
  // The first point belongs to the constant wire, so with -alpha, A is the point at infinity.
  assert.deepEqual(await failureWith(G1.neg(header.alpha1)), await failureWith(G1.generator));
});

it('a GPU is not marked as failed if it fails with a key outside G2 where the threads succeed [mutant:key-blames-gpu]', async () => {
  const { prover, gpu, warnings } = await proverWithFakeGpu();
  await using _ = prover;
  const circuit = await openProduct(outsideG2);
  gpu.onResponse = (msms) => msms.set(encodeG2(pointOfOrder(10069n)), 128);
  for (let i = 0; i < 2; i++) await assert.rejects(prover.prove(circuit, { a: 2, b: 0 }), { code: 'key_refused' });
  assert.deepEqual([prover.gpuFailure, warnings, gpu.requestSizes], [undefined, [], [1]]);
  gpu.onResponse = () => {};
  assert.equal((await prover.prove(await openProduct(product.zkey), { a: 2, b: 3 })).backend, 'webgpu');
});

it("setup's check of its files refuses a damaged B1 point and a B2 point outside G2 [mutant:setup-skips-full-check]", async () => {
  const check = (zkey: Uint8Array) => checkCircuitFiles({ zkey, wasm: compiled.wasm, checksPoints: true });
  await assert.rejects(check(withDamagedB1(product.zkey)), { code: 'key_refused', field: 'B1[0]' });
  await assert.rejects(check(outsideG2), { code: 'key_refused', field: 'B2' });
});

const SECTION_HEADER_BYTES = 12;
const DAMAGES = ['bit flip', 'zeroed item', 'copied item', 'section header', 'truncation'] as const;

/** Returns a copy of `key` with a damaged section. An item is a point or coefficient entry of `itemBytes` bytes. */
function corrupt(
  key: Uint8Array,
  { offset, length }: ByteRange,
  itemBytes: number,
  damage: (typeof DAMAGES)[number],
  random: SeededRandom,
): Uint8Array {
  const copy = Buffer.from(key);
  const size = Math.min(itemBytes, length);
  const randomItem = (): Buffer => {
    const end = offset + length - size * random.below(Math.floor(length / size));
    return copy.subarray(end - size, end);
  };
  const flipBit = (at: number): number => copy.writeUInt8(copy.readUInt8(at) ^ (1 << random.below(8)), at);
  if (damage === 'bit flip') flipBit(offset + random.below(length));
  if (damage === 'zeroed item') randomItem().fill(0);
  if (damage === 'copied item') randomItem().set(randomItem());
  if (damage === 'section header') flipBit(offset - 1 - random.below(SECTION_HEADER_BYTES));
  return damage === 'truncation' ? copy.subarray(0, offset + random.below(length)) : copy;
}

for (const [id, range] of locateSections(foldedKey, ZKEY_FORMAT)) {
  const name = ZKEY_FORMAT.sections[id] as string;
  it(`if the "${name}" section of a key is corrupt, the prover throws a ZkraftError or returns a proof that snarkjs accepts`, async () => {
    const random = new SeededRandom(SEED + id);
    // The prover ignores the C and H sections of a key that has a `FoldedPoints` section.
    const key = name === 'folded points' ? foldedKey : standardKey;
    const itemBytes = { coefficients: COEFFICIENT_BYTES, 'B2 points': G2_BYTES }[name] ?? G1_BYTES;
    for (let run = 0; run < scaled(5, 30 * provers.length); run++) {
      const damage = DAMAGES[run % DAMAGES.length] ?? assert.fail();
      const prover = provers[random.below(provers.length)] ?? assert.fail();
      const damaged = corrupt(key, range, itemBytes, damage, random);
      const expected = declaresBls12381(key, damaged)
        ? /^zkey_curve_unsupported$/
        : /^(valid|zkey_invalid|key_refused|wtns_invalid)$/;
      const outcome = await outcomeOf(damaged, prover);
      assert.match(outcome, expected, `run ${run}, ${damage}: ${outcome}`);
    }
  });
}
