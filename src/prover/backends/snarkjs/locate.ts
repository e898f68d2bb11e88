/** Locates the original snarkjs without loading it. */
import { createRequire } from 'node:module';
import { ZkraftError } from '../../../common/core/index.ts';

/**
 * Returns the path of the original snarkjs's CommonJS entry module. If the application overrides `snarkjs` with
 * `@zkraft/snarkjs`, the original is inside that package, under an alias. Throws `backend_unavailable` if snarkjs is not
 * installed, as with `@zkraft/prover` alone.
 */
export function findSnarkjs(): { readonly file: string; readonly isOverridden: boolean } {
  let installed: string;
  try {
    installed = createRequire(import.meta.url).resolve('snarkjs');
  } catch (cause) {
    const remedy = 'run npm install snarkjs (GPL-3.0) or use the wasm backend';
    throw new ZkraftError('backend_unavailable', 'the snarkjs package is not installed', {
      field: 'backend',
      cause,
      remedy,
    });
  }
  try {
    return { file: createRequire(installed).resolve('snarkjs-original'), isOverridden: true };
  } catch {
    return { file: installed, isOverridden: false };
  }
}
