/**
 * Downloads npm packages that contain other projects' circuits and ceremony keys (all MIT-licensed).
 *
 * These packages are not listed in package.json, because they are large and would install an old snarkjs. Each package
 * is fetched by exact version, checked against its SHA-512 and cached under node_modules/.cache.
 */

import { join } from 'node:path';
import { downloadKey, type PinnedPackage, unpackPackage } from '../../bench/circuits/npm-package.ts';
import { SEMAPHORE_DEPTH, SEMAPHORE_KEY } from '../../bench/circuits/semaphore.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { makeOnce, withLock } from './fixture-cache.ts';

export const UNIREP: PinnedPackage = {
  name: '@unirep/circuits',
  version: '2.0.0',
  sha512: 'j4XfP389hVSFv1fRgZEBCj0wG4xBodhkjcNT81uQG4+VWWRk9vmRhRcUQZl7JX6lvcvYo/irXOQ+4NeCwlv0zw==',
};
export const HYDRA_S1: PinnedPackage = {
  name: '@sismo-core/hydra-s1',
  version: '1.0.7',
  sha512: 'zdUY3vETU7EdbEjGvcbLvLN2Hfrr1EMmeBiByo2Z6i0Ksk8WcI1nqUu0Z863akA+DWtOuDIEv9hZF89xzhS4lQ==',
};
export const HYDRA_S2: PinnedPackage = {
  name: '@sismo-core/hydra-s2',
  version: '1.0.0',
  sha512: 'fnBrGazUvKxBSr+Wr2IEZILHpz3aN8G0ZvwVpahFNvls7YuEwFS0JupeV03aogGFQtonjtFvRZAEX4BuEO+kYw==',
};
export const HYDRA_S3: PinnedPackage = {
  name: '@sismo-core/hydra-s3',
  version: '1.0.3',
  sha512: 'cdg76l4SxunSCXswykrwRDbeK0u/Ut2Luu0VT/4uQvH9XIr1DLJupqjYTbP35olK24DCHr6WKsyJAaPXmQQiow==',
};

const CACHE = join(PACKAGE_ROOT, 'node_modules/.cache/zkraft-foreign-keys');
const SEMAPHORE_CACHE = join(PACKAGE_ROOT, '.cache', 'semaphore');

/** A package download failed, for example because the npm registry could not be reached. */
export class RegistryUnavailable extends Error {
  override readonly name = 'RegistryUnavailable';
}

/**
 * Returns whether `unpackPackage` failed because the npm registry is unavailable, in which case a test may be skipped.
 * Returns false for a wrong digest and for a package or version that does not exist.
 */
export function isRegistryUnavailable(error: unknown): boolean {
  const npmError = (error as Error).cause as { stderr?: string } | undefined;
  return npmError !== undefined && !/E404|ETARGET|ENOVERSIONS/.test(npmError.stderr ?? '');
}

/**
 * Returns the directory of the unpacked package. Rejects with `RegistryUnavailable` if the download fails, and with
 * another error if the checksum differs or the version no longer exists.
 */
export async function foreignPackage(pinned: PinnedPackage): Promise<string> {
  const { name, version } = pinned;
  const destination = join(CACHE, `${name.replaceAll(/[@/]+/g, '-').slice(1)}-${version}`);
  try {
    return await makeOnce(destination, (directory) => unpackPackage(pinned, directory));
  } catch (error) {
    if (!isRegistryUnavailable(error)) throw error;
    throw new RegistryUnavailable(`npm pack ${name}@${version} failed`, { cause: error });
  }
}

/** Returns the paths of Semaphore's ceremony key and witness calculator. Rejects like `foreignPackage`. */
export const semaphoreKeys = () =>
  withLock(SEMAPHORE_CACHE, () => downloadKey(SEMAPHORE_KEY, SEMAPHORE_CACHE)).catch((cause) => {
    throw isRegistryUnavailable(cause)
      ? new RegistryUnavailable('the Semaphore key was not downloaded', { cause })
      : cause;
  });

/** Converts a Merkle path from a lean tree to input signals of Semaphore's circuit. */
export const semaphorePathSignals = (path: { index?: number; siblings: readonly (bigint | string)[] }) => ({
  merkleProofLength: path.siblings.length,
  merkleProofIndex: path.index ?? 0,
  merkleProofSiblings: Array.from({ length: SEMAPHORE_DEPTH }, (_, i) => path.siblings[i] ?? 0n),
});
