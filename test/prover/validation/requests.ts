/** Builds validation requests from files in memory. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { sha256Hex } from '../../../src/common/index.ts';
import type { ValidateOptions } from '../../../src/prover/internal.ts';
import { runValidation } from '../../../src/prover/validation/checks.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

type Files = { readonly [Name in keyof ValidateOptions['paths']]: Uint8Array };

const directory = temporaryDirectory('validation-test');

function save(bytes: Uint8Array): string {
  const path = join(directory, sha256Hex(bytes));
  writeFileSync(path, bytes);
  return path;
}

export const requestFor = (
  { zkey, wasm, r1cs, ptau }: Files,
  options: Partial<ValidateOptions> = {},
): ValidateOptions => ({
  circuitId: 'product',
  paths: { zkey: save(zkey), wasm: wasm && save(wasm), r1cs: r1cs && save(r1cs), ptau: ptau && save(ptau) },
  memoryBytesMax: 2 ** 32,
  timeoutMs: 600_000,
  ...options,
});

/** Validates a circuit in this process, to avoid the cost of starting a child process. */
export const validateHere = (...args: Parameters<typeof requestFor>) => runValidation(requestFor(...args), () => {});
