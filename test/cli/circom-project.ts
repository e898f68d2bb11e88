import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after } from 'node:test';
import { AREA_SOURCE, areaCircuit } from '../support/area-circuit.ts';
import { closeSnarkjs, inMemory, loadSnarkjs } from '../support/snarkjs-oracle.ts';

// While a module is reachable, V8 shares its machine code with each thread that compiles the same bytes. Otherwise, every
// command would compile the circom compiler again.
const modules = [new WebAssembly.Module(readFileSync(new URL(import.meta.resolve('circom2/circom.wasm'))))];
after(() => modules.pop());

export const writeSource = (dir: string, output: string, factor: number) =>
  writeFileSync(
    join(dir, 'tag.circom'),
    `pragma circom 2.1.0; include "circomlib/circuits/gates.circom"; include "scale.circom";
    template Tag() {
      signal input salt; signal input limit; signal input grid[2][2];
      signal product <== AND()(salt, grid[1][0]); _ <== grid;
      signal output ${output} <== Scale(${factor})(product + limit);
    }
    component main {public [limit]} = Tag();`,
  );

/** A project without a main component. Each simplification level gives it other constraints. */
export const AGE = `pragma circom 2.1.0;
template Bit() { signal input x; x * (x - 1) === 0; }
template Age(k) {
  signal input a, b; signal output c, d; log("b is", b);
  Bit()(b);
  signal sum <== a + k * b; c <== sum * sum;
  d <-- a * b;
}`;
export const AGE_FLAGS = '--circom age.circom --main Age(3) --public-inputs a';

/** Writes the source files to `dir`, which has no node_modules. */
export function writeProject(dir: string): void {
  mkdirSync(join(dir, 'lib'));
  writeFileSync(join(dir, 'area.circom'), AREA_SOURCE);
  const scale = 'pragma circom 2.1.0; template Scale(k) { signal input x; signal output y <== k * x; }';
  writeFileSync(join(dir, 'lib/scale.circom'), scale);
  writeFileSync(join(dir, 'age.circom'), AGE);
  writeSource(dir, 'tag', 1);
}

export async function areaKeyOfTwoParties() {
  const { zkey, wasm } = await areaCircuit();
  const contributed = inMemory();
  await (await loadSnarkjs()).zKey.contribute(inMemory(zkey), contributed, 'second', 'more entropy');
  await closeSnarkjs();
  return { zkey: contributed.data as Uint8Array, wasm };
}
