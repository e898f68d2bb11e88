/** A circuit that circom 1 compiled, from the tests of the snarkjs release that `circom_tester` installs. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { cachedSetup } from './compiled-circuits.ts';
import { inMemory, loadSnarkjs } from './snarkjs-oracle.ts';

const DIRECTORY = join(PACKAGE_ROOT, 'node_modules/circom_tester/node_modules/snarkjs/test/plonk_circuit');
const read = (name: string): Uint8Array => Uint8Array.from(readFileSync(join(DIRECTORY, name)));

/** Returns the circuit's files. Its public signals are (a + b + 3)^5 and a. The caller must call `closeSnarkjs`. */
export async function circom1Circuit() {
  const [r1cs, wasm, sym] = [read('circuit.r1cs'), read('circuit.wasm'), read('circuit.sym')];
  const witness = async (input: { a: number; b: number }): Promise<Uint8Array> => {
    const out = inMemory();
    await (await loadSnarkjs()).wtns.calculate(input, inMemory(wasm), out, { memorySize: 2000 });
    return out.data as Uint8Array;
  };
  return { r1cs, wasm, sym, witness, ptau: join(DIRECTORY, 'powersOfTau15_final.ptau'), ...(await cachedSetup(r1cs)) };
}
