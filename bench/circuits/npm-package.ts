/**
 * Downloads npm packages that contain circuits and ceremony keys, which are too large to be dependencies. The download
 * runs `npm pack`, so it uses the registry, proxy and cache in the user's npm configuration.
 */

import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { createReadStream, existsSync } from 'node:fs';
import { mkdir, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { shellWord } from '../../src/common/core/index.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { pathsIn } from './files.ts';

export interface PinnedPackage {
  readonly name: string;
  readonly version: string;
  /** Base64 SHA-512 of the tarball. */
  readonly sha512: string;
}

/** A package with a proving key and its witness calculator, and their paths in that package. */
export interface PublishedKey extends PinnedPackage {
  readonly zkey: string;
  readonly wasm: string;
}

const DOWNLOAD_TIMEOUT_MS = 900_000;

/**
 * Unpacks a package into `directory`, without running its scripts. `options.files` selects files by their paths in the
 * package. Rejects with `bench_failed` if the digest differs, or if npm fails. In the latter case, the error's `cause`
 * is npm's error.
 */
export async function unpackPackage(
  { name, version, sha512 }: PinnedPackage,
  directory: string,
  options: { readonly files?: readonly string[]; readonly signal?: AbortSignal } = {},
): Promise<void> {
  const { files = [], signal } = options;
  const run = (command: string, args: readonly string[]) =>
    promisify(execFile)(command, args, { signal, timeout: DOWNLOAD_TIMEOUT_MS });
  const spec = `${name}@${version}`;
  const flags = ['--ignore-scripts', '--json=false', '--loglevel=error', '--fetch-retries=1'];
  const { stdout } = await run('npm', ['pack', spec, ...flags, '--pack-destination', directory]).catch((cause) => {
    throw new ZkraftError('bench_failed', `cannot download ${spec}`, {
      cause,
      remedy: `run npm pack ${shellWord(spec)} to see the reason`,
    });
  });
  const tarball = join(directory, stdout.trim());
  const hash = createHash('sha512');
  for await (const chunk of createReadStream(tarball)) hash.update(chunk);
  if (hash.digest('base64') !== sha512) {
    throw new ZkraftError('bench_failed', `the download of ${spec} has the wrong SHA-512 digest`, {
      remedy: 'check your npm registry',
    });
  }
  await run('tar', [
    '-xzf',
    tarball,
    '-C',
    directory,
    '--strip-components=1',
    ...files.map((file) => `package/${file}`),
  ]);
  await rm(tarball);
}

/** Downloads a key and its witness calculator to `directory` if necessary, and returns their paths. */
export async function downloadKey(
  key: PublishedKey,
  directory: string,
  signal?: AbortSignal,
): Promise<{ zkey: string; wasm: string }> {
  const { zkey, wasm } = pathsIn(directory);
  if (existsSync(zkey)) return { zkey, wasm };
  const unpacked = join(directory, 'package');
  await mkdir(unpacked, { recursive: true });
  await unpackPackage(key, unpacked, { files: [key.zkey, key.wasm], signal });
  await rename(join(unpacked, key.wasm), wasm);
  // Rename the key last, because its presence marks the download as complete.
  await rename(join(unpacked, key.zkey), zkey);
  await rm(unpacked, { recursive: true });
  return { zkey, wasm };
}
