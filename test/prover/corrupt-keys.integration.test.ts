/**
 * If a proving key or the cache of key checks is corrupt, the prover must throw a `ZkraftError` or return a valid
 * proof. The prover must never return an invalid proof.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { locateSections } from '../../src/prover/formats/container.ts';
import {
  type ByteRange,
  COEFFICIENT_BYTES,
  G1_BYTES,
  G2_BYTES,
  g2ToMontgomery,
  openZkey,
  parseZkey,
  readRange,
  writeZkey,
  ZKEY_FORMAT,
} from '../../src/prover/formats/index.ts';
import { circuitFromFiles, createProver } from '../../src/prover/index.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { cachedSetup } from '../support/compiled-circuits.ts';
import { AVX2_SKIP } from '../support/kernels.ts';
import { SEED, scaled } from '../support/scale.ts';
import { SeededRandom } from '../support/seeded-random.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { twistPointOutsideG2 } from '../support/twist-point.ts';
import { writeWtns } from '../support/wtns.ts';

const chain = chainCircuit(10);
const witness = chain.witness(3n, 5n);
const { zkey: foldedKey, verificationKey } = await cachedSetup(chain.r1cs);
const {
  header,
  sections: { folded: _, ...standardSections },
} = parseZkey(foldedKey, { level: 'header' });
const standardKey = writeZkey({ header, sections: standardSections });
// The optional `FoldedPoints` section is last, so the B2 section has the same offset in both keys.
const B2 = openZkey(standardKey).ranges.b2;

const directory = temporaryDirectory('corrupt-keys');
const cacheDir = join(directory, 'cache');
const warnings: string[] = [];
/** A prover that keeps a key's points in memory, and one that streams them, in the default tier and then in `avx2`. */
const provers = await Promise.all(
  (AVX2_SKIP ? (['auto'] as const) : (['auto', 'avx2'] as const)).flatMap((kernel) => [
    createProver({ kernel, threads: 0, cacheDir, onWarning: (message) => warnings.push(message) }),
    createProver({ kernel, threads: 0, cacheDir, tableBytesMax: 0 }),
  ]),
);
after(() => Promise.all([...provers.map((prover) => prover.close()), closeSnarkjs()]));

const entryName = (zkey: Uint8Array): string =>
  `${createHash('sha256').update(readRange(zkey, B2)).digest('hex')}.in-g2`;

function addEntry(name: string, contents = ''): void {
  mkdirSync(cacheDir, { recursive: true });
  writeFileSync(join(cacheDir, name), contents);
}

/** Each function puts the cache of key checks into the named state before the prover loads `zkey`. */
const CACHES = {
  empty: () => {},
  warm: () => addEntry(entryName(standardKey)),
  garbage: () => {
    for (const name of [entryName(standardKey), '.in-g2', 'unrelated']) addEntry(name, 'garbage');
  },
  forged: (zkey: Uint8Array) => addEntry(entryName(zkey)),
  unwritable: () => writeFileSync(cacheDir, ''),
};

let attempts = 0;
/**
 * Loads `zkey` and proves with it. Returns the error code if that fails. Otherwise, verifies the proof with snarkjs and
 * returns `valid` or `invalid`.
 */
async function outcomeOf(
  zkey: Uint8Array,
  cache: keyof typeof CACHES,
  prover = provers[0] ?? assert.fail(),
): Promise<string> {
  rmSync(cacheDir, { recursive: true, force: true });
  CACHES[cache](zkey);
  // A new path makes the prover load the key again.
  const path = join(directory, `${attempts++}.zkey`);
  writeFileSync(path, zkey);
  try {
    const { proof, publicSignals } = await prover.proveWitness(
      await circuitFromFiles({ zkey: path }),
      writeWtns(witness),
    );
    assert.deepEqual(publicSignals, [`${witness[1]}`, '5']);
    return (await snarkjsVerify(verificationKey, publicSignals, proof)) ? 'valid' : 'invalid';
  } catch (error) {
    if (error instanceof ZkraftError) return error.code;
    throw error;
  }
}

it('the prover generates a valid proof from an intact key whether the key check cache is empty, populated, corrupt or unwritable', async () => {
  assert.equal(await outcomeOf(standardKey, 'empty'), 'valid');
  assert.deepEqual(readdirSync(cacheDir), [entryName(standardKey)]);
  for (const cache of ['warm', 'garbage', 'unwritable'] as const)
    assert.equal(await outcomeOf(foldedKey, cache), 'valid');
  assert.match(warnings.join('\n'), /^cannot write to the cache directory .*$/);
});

it('the prover refuses to load a key with a point outside G2, and proof verification fails if a forged cache entry bypasses that check', async () => {
  const zkey = Uint8Array.from(standardKey);
  zkey.set(g2ToMontgomery([twistPointOutsideG2()]), B2.offset);
  for (const prover of provers) {
    assert.equal(await outcomeOf(zkey, 'warm', prover), 'key_refused');
    assert.deepEqual(readdirSync(cacheDir), [entryName(standardKey)]);
    assert.equal(await outcomeOf(zkey, 'forged', prover), 'wtns_invalid');
  }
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
    const caches = ['empty', 'warm', 'garbage', 'forged'] as const;
    for (let run = 0; run < scaled(5, 30 * provers.length); run++) {
      const damage = DAMAGES[run % DAMAGES.length] ?? assert.fail();
      const cache = caches[(id + run) % caches.length] ?? assert.fail();
      const prover = provers[random.below(provers.length)];
      const outcome = await outcomeOf(corrupt(key, range, itemBytes, damage, random), cache, prover);
      assert.match(
        outcome,
        /^(valid|zkey_invalid|key_refused|wtns_invalid)$/,
        `run ${run}, ${damage}, ${cache} cache: ${outcome}`,
      );
    }
  });
}
