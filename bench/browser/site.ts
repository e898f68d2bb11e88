/** The files of the timing page, which `zkraft bench circuits --browser` also uses. */
import { existsSync } from 'node:fs';
import { cp, mkdir, readdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { checkOutputs, PACKAGE_ROOT, ZkraftError } from '../../src/common/index.ts';
import { builtInCircuit, type FixtureContext } from '../circuits/fixtures.ts';
import { count, usage } from '../harness/flags.ts';
import { snarkjsFile } from '../prover/snarkjs-curve.ts';
import { type Site, serveSite } from './server.ts';

/** Returns the page and the libraries, without a circuit. */
export function timingSite(): Site {
  const snarkjs = dirname(dirname(snarkjsFile()));
  return {
    '.': join(PACKAGE_ROOT, 'dist/bundles/timing'),
    zkraft: join(PACKAGE_ROOT, 'dist/bundles/browser'),
    // For the GPU's worker. The browser prover has its own copy of the kernels in its script.
    'fma2.wasm': join(PACKAGE_ROOT, 'dist/bundles/web/fma2.wasm'),
    'int2.wasm': join(PACKAGE_ROOT, 'dist/bundles/web/int2.wasm'),
    'snarkjs.min.js': join(snarkjs, 'build/snarkjs.min.js'),
    'snarkjs.json': join(snarkjs, 'package.json'),
    'snarkjs-licence.txt': join(snarkjs, 'COPYING'),
  };
}

/** Returns the whole page. Generates its sample circuit in `cacheDir` on first use. */
export async function siteWithSample(cacheDir: string, context: FixtureContext): Promise<Site> {
  const { zkey, wasm, input } = await builtInCircuit('merkle-20', cacheDir, context);
  return { ...timingSite(), 'sample.zkey': zkey, 'sample.wasm': wasm, 'sample.json': input };
}

/** Serves the page on the port in `--port`. Rejects with `usage` or `port_in_use`. */
export async function serveTimingPage(site: Site, flag: string | undefined): ReturnType<typeof serveSite> {
  const port = flag === undefined ? undefined : count(65_535)(flag, 'port');
  return await serveSite(site, { port }).catch(({ code }) => {
    const remedy = 'choose another, or omit --port';
    if (code !== 'EADDRINUSE') throw usage('port', `${port} cannot be used (${code})`, remedy);
    throw new ZkraftError('port_in_use', `port ${port} is in use`, { field: 'port', remedy });
  });
}

/** Rejects with `file_exists` or `file_invalid` unless `directory` is new or empty, and can be written. */
export async function checkPageDirectory(directory: string): Promise<void> {
  await checkOutputs(directory, {});
  if (!existsSync(directory) || (await readdir(directory)).length === 0) return;
  const remedy = 'choose an empty or new directory';
  throw new ZkraftError('file_exists', `--out ${directory} is not empty`, { field: 'out', remedy });
}

/** Copies the page to `directory`, which must be new or empty. */
export async function writeTimingPage(site: Site, directory: string): Promise<void> {
  await checkPageDirectory(directory);
  await mkdir(directory, { recursive: true });
  for (const [name, source] of Object.entries(site)) {
    await cp(source, join(directory, name), { recursive: true, dereference: true });
  }
}
