/**
 * Generates a Solidity verifier from the template in the installed snarkjs package. The template, and therefore the
 * generated contract, is licensed under GPL-3.0 (see NOTICE).
 *
 * snarkjs's own export function reads the zkey and starts one thread per core for curve arithmetic, although the
 * template needs only the verification key. This module therefore renders the template directly, with snarkjs's
 * template engine.
 */
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { VerificationKey } from '../../common/index.ts';

type Template = (key: VerificationKey) => string;

let template: Template | undefined;

async function loadTemplate(): Promise<Template> {
  // snarkjs exports only its main module, build/main.cjs, so locate the template relative to that file.
  const main = createRequire(import.meta.url).resolve('snarkjs');
  const ejs = createRequire(main)('ejs') as { compile(text: string): Template };
  return ejs.compile(await readFile(join(main, '..', '..', 'templates', 'verifier_groth16.sol.ejs'), 'utf8'));
}

/** Returns the text that `snarkjs zkey export solidityverifier` writes for this key. */
export async function solidityVerifier(key: VerificationKey): Promise<string> {
  template ??= await loadTemplate();
  return template(key);
}
