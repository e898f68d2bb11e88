/**
 * `npm run gpu:adapters`: extracts two software Vulkan drivers, lavapipe and SwiftShader, from Debian packages.
 *
 * The files go to `.cache/gpu-adapters` (or ZKRAFT_GPU_ADAPTERS_DIR); nothing is installed system-wide. `adapters.json`
 * in that directory lists the environment variables that select each driver. Mesa, which provides lavapipe, comes from
 * bookworm-backports because Debian 12's version is too old for Dawn, the WebGPU implementation.
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { debianSources, unpackPackages } from './debian-packages.ts';

interface Adapter {
  readonly name: string;
  readonly env: Readonly<Record<string, string>>;
}

const DIRECTORY = resolve(process.env.ZKRAFT_GPU_ADAPTERS_DIR || join(PACKAGE_ROOT, '.cache/gpu-adapters'));
const LISTING = join(DIRECTORY, 'adapters.json');
const digestOf = (path: string): string => createHash('sha256').update(readFileSync(path)).digest('hex');
/**
 * Digest of this script. The digest is stored in `adapters.json`, so that changing the script forces a new extraction.
 */
const RECIPE = digestOf(fileURLToPath(import.meta.url));

const SOURCES = debianSources('bookworm', 'bookworm-backports');
/** Packages that provide lavapipe and the Vulkan loader. Their dependencies are also downloaded. */
const MESA = ['libvulkan1/bookworm', 'mesa-vulkan-drivers/bookworm-backports', 'libdrm2/bookworm-backports'];
/** The package that contains the SwiftShader library. The package's dependencies are not needed. */
const CHROMIUM = ['chromium-common/bookworm'];
/** Matches the libraries to discard: hardware drivers, and Vulkan layers other than the one that selects a device. */
const UNUSED = /^lib(vulkan_(?!lvp)|VkLayer(?!_MESA_device_select)|drm_)/;
const DRIVERS = [
  { name: 'lavapipe', library: 'libvulkan_lvp.so', api: '1.4.305' },
  { name: 'swiftshader', library: 'libvk_swiftshader.so', api: '1.0.5' },
];

const PROBE_LIMIT_MS = 60_000;

/** Extracts the drivers unless an intact copy exists, and returns the entries of `adapters.json`. */
function ensureGpuAdapters(): Adapter[] {
  const existing = readIntactListing();
  if (existing) return existing;
  requireBookworm();
  console.error(`Extracting software GPU adapters into ${DIRECTORY} (at least 50 MB to download)...`);
  const scratch = `${DIRECTORY}.${process.pid}`;
  try {
    rmSync(scratch, { recursive: true, force: true });
    mkdirSync(join(scratch, 'new'), { recursive: true });
    collectLibraries(
      unpackPackages(scratch, { install: MESA, only: [...MESA, ...CHROMIUM], sources: SOURCES }),
      join(scratch, 'new'),
    );
    rmSync(DIRECTORY, { recursive: true, force: true });
    renameSync(join(scratch, 'new'), DIRECTORY);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  return readIntactListing() ?? fail(`${DIRECTORY} was modified during extraction. Run the command again.`);
}

/** Returns Dawn's description of the adapter, or undefined if Dawn cannot use the adapter. */
function probeGpuAdapter({ env }: Adapter): string | undefined {
  const program = `
    const { create } = await import('webgpu');
    const gpu = create([]);
    const adapter = await gpu.requestAdapter();
    console.log(JSON.stringify(adapter ? adapter.info.description || adapter.info.device : null));`;
  const { status, stdout } = spawnSync(process.execPath, ['--input-type=module', '-e', program], {
    cwd: PACKAGE_ROOT,
    env: { ...process.env, ...env },
    encoding: 'utf8',
    timeout: PROBE_LIMIT_MS,
    killSignal: 'SIGKILL',
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  return status === 0 ? (JSON.parse(stdout) ?? undefined) : undefined;
}

function readIntactListing(): Adapter[] | undefined {
  if (!existsSync(LISTING)) return undefined;
  try {
    const { recipe, directory, files, adapters } = JSON.parse(readFileSync(LISTING, 'utf8'));
    const isIntact =
      recipe === RECIPE &&
      directory === DIRECTORY &&
      files.every(([name, digest]: [string, string]) => digestOf(join(DIRECTORY, name)) === digest);
    return isIntact ? adapters : undefined;
  } catch {
    return undefined;
  }
}

function requireBookworm() {
  const release = existsSync('/etc/os-release') ? readFileSync('/etc/os-release', 'utf8') : '';
  if (/^VERSION_CODENAME=bookworm$/m.test(release) && /^ID=debian$/m.test(release)) return;
  fail(
    'The software GPU adapters require Debian 12. To test on the GPU of this machine, set ZKRAFT_GPU_ADAPTERS=host.',
  );
}

/** Moves the required libraries out of the extracted packages and writes `adapters.json`. */
function collectLibraries(unpacked: string, destination: string): void {
  for (const path of readdirSync(unpacked, { recursive: true, encoding: 'utf8' })) {
    const name = path.slice(path.lastIndexOf('/') + 1);
    const isWanted = path.includes('/chromium/')
      ? name === 'libvk_swiftshader.so'
      : /^(usr\/)?lib\/[^/]+-linux-gnu\/[^/]+\.so(\.[0-9.]+)?$/.test(path) && !UNUSED.test(name);
    if (isWanted) renameSync(join(unpacked, path), join(destination, name));
  }
  const adapters = DRIVERS.map(({ name, library, api }) => {
    const driver = { file_format_version: '1.0.0', ICD: { library_path: `./${library}`, api_version: api } };
    writeFileSync(join(destination, `${name}.json`), `${JSON.stringify(driver)}\n`);
    const found = join(DIRECTORY, `${name}.json`);
    return {
      name,
      env: {
        VK_DRIVER_FILES: found,
        // Vulkan loaders before 1.3.207 read VK_ICD_FILENAMES instead of VK_DRIVER_FILES.
        VK_ICD_FILENAMES: found,
        LD_LIBRARY_PATH: DIRECTORY,
        MESA_SHADER_CACHE_DIR: join(DIRECTORY, 'shaders'),
        MESA_SHADER_CACHE_MAX_SIZE: '128M',
      },
    };
  });
  const files = readdirSync(destination).map((name) => [name, digestOf(join(destination, name))]);
  const listing = { adapters, directory: DIRECTORY, recipe: RECIPE, files };
  writeFileSync(join(destination, 'adapters.json'), `${JSON.stringify(listing, null, 2)}\n`);
}

function fail(message: string): never {
  throw new Error(message);
}

try {
  const descriptions = ensureGpuAdapters().map((adapter) => {
    const description = probeGpuAdapter(adapter);
    console.log(`${adapter.name}: ${description ?? 'not usable by Dawn'}`);
    return description;
  });
  process.exitCode = descriptions.some(Boolean) ? 0 : 1;
} catch (error) {
  console.error((error as Error).message);
  process.exitCode = 1;
}
