/** Compiles circuits and generates their keys with a single-party setup. Results are kept in the fixture cache. */
import { sha256Hex } from '../../src/common/index.ts';
import {
  builtInSource,
  type CircomSource,
  type CompiledCircuit,
  compileCircuit,
  type SetupResult,
  singlePartySetup,
} from '../../src/prover/setup/index.ts';
import { cachedFixture, circuitsDigest, codeDigest } from './fixture-cache.ts';

export const merkleSource = (depth: number): CircomSource => builtInSource(`merkle-${depth}`);

/** A minimal circuit: out = a * a. */
export const SQUARE_CIRCUIT: CircomSource = {
  text: 'pragma circom 2.1.6; template Main() { signal input a; signal output out; out <== a * a; } component main = Main();',
};

/**
 * Returns the compiled circuit for `source.text`, and compiles it on a cache miss. The text may include files only from
 * circomlib and circuits/, because changes to other files do not invalidate the cache.
 */
export async function cachedCompile(source: Omit<CircomSource, 'file'>): Promise<CompiledCircuit> {
  const { text, main, poseidonInputs, simplification = 2 } = source;
  const templates = text?.includes('include') && circuitsDigest();
  const key = [text, main, poseidonInputs, simplification, templates, await codeDigest('src/prover/setup/compile.ts')];
  const { r1cs, wasm, symbols } = await cachedFixture(key, () => compileCircuit(source));
  // Copy the arrays, because those read from the cache are views of one buffer and may be unaligned.
  return { r1cs: r1cs.slice(), wasm: wasm.slice(), symbols };
}

/** Returns the proving and verification keys for `r1cs`. Runs a single-party setup on a cache miss. */
export async function cachedSetup(r1cs: Uint8Array): Promise<SetupResult> {
  const key = [sha256Hex(r1cs), await codeDigest('src/prover/setup/single-party.ts')];
  const result = await cachedFixture(key, () => singlePartySetup(r1cs, { threads: 0 }));
  return { ...result, zkey: result.zkey.slice() };
}
