/** Locates the original snarkjs without loading it. */
import { createRequire } from 'node:module';

/**
 * Returns the path of the original snarkjs's CommonJS entry module. If the application overrides `snarkjs` with
 * `@zkraft/snarkjs`, the original is inside that package, under an alias.
 */
export function findSnarkjs(): { readonly file: string; readonly isOverridden: boolean } {
  const installed = createRequire(import.meta.url).resolve('snarkjs');
  try {
    return { file: createRequire(installed).resolve('snarkjs-original'), isOverridden: true };
  } catch {
    return { file: installed, isOverridden: false };
  }
}
