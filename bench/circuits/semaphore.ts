/** The files and the input format of the Semaphore v4 circuit, for benchmarks, tests and examples. */
import { existsSync } from 'node:fs';
import { mkdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { pathsIn } from './files.ts';
import { type PinnedPackage, unpackPackage } from './npm-package.ts';

export const SEMAPHORE_DEPTH = 20;

/** The keys from the Semaphore v4 ceremony (MIT licence). */
const SEMAPHORE_ARTIFACTS: PinnedPackage = {
  name: '@zk-kit/semaphore-artifacts',
  version: '4.13.0',
  sha512: 'UgFQkcwI63XT1Xk8fkUYMNfcuR85LiSL3Of9XLsyMLflHkiwXP9D1WC8hnpD8Tp2HoAMJ/mCv7ZMlU7TC0mvdQ==',
};

/** Downloads the ceremony key and the witness calculator to `directory` if necessary, and returns their paths. */
export async function downloadSemaphore(
  directory: string,
  signal?: AbortSignal,
): Promise<{ zkey: string; wasm: string }> {
  const { zkey, wasm } = pathsIn(directory);
  if (!existsSync(zkey)) {
    const name = `semaphore-${SEMAPHORE_DEPTH}`;
    await mkdir(directory, { recursive: true });
    await unpackPackage(SEMAPHORE_ARTIFACTS, directory, { files: [`${name}.zkey`, `${name}.wasm`], signal });
    await rename(join(directory, `${name}.wasm`), wasm);
    // Rename the key last, because its presence marks the download as complete.
    await rename(join(directory, `${name}.zkey`), zkey);
  }
  return { zkey, wasm };
}

/** Converts a Merkle path from a lean tree to input signals of the circuit. */
export const semaphorePathSignals = (path: { index?: number; siblings: readonly (bigint | string)[] }) => ({
  merkleProofLength: path.siblings.length,
  merkleProofIndex: path.index ?? 0,
  merkleProofSiblings: Array.from({ length: SEMAPHORE_DEPTH }, (_, i) => path.siblings[i] ?? 0n),
});
