/**
 * Entry point of `npm run gen:kernels`, which writes the modules in src/prover/kernels/binaries and the field
 * routines for witness calculators. A test checks that the committed files match the generator's output.
 */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../src/common/index.ts';
import { fieldRoutinesSource } from './field-routines.ts';
import { generate, MODULES } from './tiers.ts';

for (const name of Object.keys(MODULES)) {
  const binary = generate(name);
  writeFileSync(join(PACKAGE_ROOT, 'src/prover/kernels/binaries', `${name}.wasm`), binary);
  process.stdout.write(`${name}.wasm ${binary.length} bytes\n`);
}
writeFileSync(join(PACKAGE_ROOT, 'src/prover/witness/field-routines.ts'), fieldRoutinesSource());
