/** Compiles circuits with several circom releases, and compares input tables with circom's symbol files. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { parseR1cs } from '../../../src/prover/formats/index.ts';
import { deriveBinding } from '../../../src/prover/validation/binding.ts';
import { WitnessCalculator } from '../../../src/prover/witness/index.ts';
import { cachedDirectory } from '../../support/fixture-cache.ts';

const require = createRequire(import.meta.url);
export const COMPILERS = { '2.0.3': 'circom2-v2.0', '2.1.6': 'circom2-v2.1', '2.2': 'circom2' };

export interface Compiled {
  readonly wasm: Buffer;
  readonly r1cs: Buffer;
  readonly symbols: string;
  /** Computes a .wtns file with the witness_calculator.js that the compiler generated. */
  readonly generated: (input: unknown) => Promise<Uint8Array>;
}

export async function compile(compiler: string, text: string, ...flags: string[]): Promise<Compiled> {
  const directory = await cachedDirectory([compiler, text, flags], async (cwd) => {
    writeFileSync(join(cwd, 'c.circom'), text);
    const command = [
      '--liftoff-only',
      require.resolve(`${compiler}/cli.js`),
      'c.circom',
      '--wasm',
      '--r1cs',
      '--sym',
      ...flags,
    ];
    execFileSync(process.execPath, command, { cwd, stdio: 'pipe' });
    renameSync(join(cwd, 'c_js/witness_calculator.js'), join(cwd, 'calculator.cjs'));
  });
  const read = (path: string) => readFileSync(join(directory, path));
  const [wasm, r1cs, symbols] = [read('c_js/c.wasm'), read('c.r1cs'), String(read('c.sym'))];
  const build = require(join(directory, 'calculator.cjs'));
  return { wasm, r1cs, symbols, generated: async (input) => (await build(wasm)).calculateWTNSBin(input, true) };
}

/**
 * Asserts that the calculator's input table and the symbol file agree on the wires of the public inputs in `names` and
 * the bus fields in `fields`. Also asserts that `deriveBinding` locates the inputs by name if the table is unreadable.
 */
export function assertPublicInputs({ wasm, r1cs, symbols }: Compiled, names: string[], fields: string[] = []): void {
  const { publics, outputs } = parseR1cs(r1cs);
  const rows = symbols.split('\n').map((line) => line.split(','));
  const check = (inputs: ReturnType<typeof deriveBinding>['publicInputs'], wanted: string[]): void => {
    assert.equal(inputs[0]?.position ?? publics, outputs);
    for (const name of wanted) {
      const wires = rows.filter((row) => ['.', '['].some((next) => `${row[3]}.`.startsWith(`main.${name}${next}`)));
      const input = inputs.find((each) => each.name === name);
      assert.deepEqual([name, input?.position, input?.length], [name, Number(wires[0]?.[1]) - 1, wires.length]);
    }
  };
  const sampleInput = Object.fromEntries([...names, ...fields].map((name) => [name, 0]));
  const calculator = new WitnessCalculator(wasm, { memoryBytes: 2 ** 26, timeoutMs: 600_000 });
  check(deriveBinding(calculator, publics, { sampleInput }).publicInputs, [...names, ...fields]);
  calculator.inputs = () => undefined;
  check(deriveBinding(calculator, publics, { publicInputNames: names }).publicInputs, names);
}
