/** Loads Dawn, Google's WebGPU implementation, and finds and opens GPU adapters in Node. */
import { execFile } from 'node:child_process';
import { createRequire } from 'node:module';
import { messageOf, ZkraftError } from '../../../../common/core/index.ts';
import { Gpu } from './gpu.ts';

/** Strong references to Dawn instances. Dawn aborts if an instance is garbage-collected while it has a live device. */
const instances = new Set<GPU>();

/**
 * Loads Dawn (the optional `webgpu` package) and creates an instance. Throws `backend_unavailable` if the package
 * cannot be loaded.
 */
function startDawn(options: readonly string[]): GPU {
  const { create, globals } = load();
  Object.assign(globalThis, globals);
  const gpu = create([...options]);
  instances.add(gpu);
  return gpu;
}

const require = createRequire(import.meta.url);

function load(): typeof import('webgpu') {
  try {
    return require('webgpu') as typeof import('webgpu');
  } catch (cause) {
    const text = 'the webgpu package is not installed or does not support this platform';
    const remedy = 'run npm install webgpu or use the wasm backend';
    throw new ZkraftError('backend_unavailable', text, { field: 'backend', cause, remedy });
  }
}

/** Driver installation advice by platform, shown if no GPU is found. */
const REMEDIES: Readonly<Partial<Record<NodeJS.Platform, string>>> = {
  linux:
    'install a Vulkan driver. On Debian and Ubuntu, install libvulkan1 and either mesa-vulkan-drivers (AMD, Intel) or the NVIDIA graphics libraries (libnvidia-gl-* or nvidia-vulkan-icd). The account that runs zkraft needs the group of /dev/dri/renderD*; under systemd, the drop-in gpu.conf adds it. A container needs the worker-gpu image, and either /dev/dri with that group or the NVIDIA container runtime',
  darwin: 'macOS needs no additional Metal driver, but a virtual machine may lack a GPU; use the wasm backend',
  win32: 'install a Direct3D 12 driver for your GPU',
};

export const driverAdvice = (platform: NodeJS.Platform = process.platform): string =>
  REMEDIES[platform] ?? `WebGPU is not supported on ${platform}; use the wasm backend`;

/**
 * Opens a device with Dawn's `options`, such as `backend=vulkan` or `adapter=<name>`. With `backend=null`, Dawn validates
 * shaders without running them. Rejects with `backend_unavailable` if there is no adapter or no `webgpu` package.
 */
export const openDawn = async (options: readonly string[] = []): Promise<Gpu> =>
  await Gpu.open(startDawn(options), driverAdvice());

export interface FoundAdapter {
  /** Device name as reported by the driver. */
  readonly name: string;
  /** Graphics API as reported by Dawn, such as `vulkan`, `metal`, `d3d12` or `opengles`. */
  readonly backend: string;
  /** PCI address, such as `0000:03:00.0`. Present only if there are several adapters and Mesa's layer reports it. */
  readonly pci?: string | undefined;
}

/**
 * An adapter filter that matches nothing, used to obtain the list of adapters. Dawn has no call that enumerates
 * adapters, but its error message for an unmatched filter lists all adapters.
 */
const NO_MATCH = 'adapter=no such adapter';
const LISTED = /backend: '([^']*)', name: '(.*)'$/gm;

async function dawnAdapters(): Promise<readonly FoundAdapter[]> {
  const gpu = startDawn([NO_MATCH]);
  try {
    await gpu.requestAdapter();
    return [];
  } catch (thrown) {
    const text = messageOf(thrown);
    return [...text.matchAll(LISTED)].map(([, backend = '', name = '']) => ({ name, backend }));
  }
}

const LAYER_LISTED = /^ {2}GPU \d+: \S+ "(.*)" \D*?(?: ([\da-f]{4,}:[\da-f]{2}:[\da-f]{2}\.\d))?$/gm;
/** The address that the layer prints for a device that has none. It belongs to the host bridge. */
const NO_ADDRESS = '0000:00:00.0';
const LAYER_TIMEOUT_MS = 30_000;

/**
 * Lists the Vulkan devices of all drivers with Mesa's device selection layer, or none if the layer is not installed. The
 * layer prints its list to standard error and then exits, so it needs a process of its own.
 */
function layerDevices(): Promise<readonly FoundAdapter[]> {
  const args = ['--eval', 'require(process.argv[1]).create([]).requestAdapter()', require.resolve('webgpu')];
  const env = { ...process.env, MESA_VK_DEVICE_SELECT: 'list' };
  return new Promise((resolve, reject) => {
    execFile(process.execPath, args, { env, timeout: LAYER_TIMEOUT_MS, killSignal: 'SIGKILL' }, (error, _, stderr) => {
      const devices = [...stderr.matchAll(LAYER_LISTED)].map(([, name = '', pci]) => ({
        name,
        backend: 'vulkan',
        pci: pci === NO_ADDRESS ? undefined : pci,
      }));
      if (!error?.killed) resolve(devices);
      else reject(unavailable(`the Vulkan drivers did not list their devices within ${LAYER_TIMEOUT_MS} ms`));
    });
  });
}

/**
 * Lists the available adapters in the order of their indices. Call this only in the GPU child process, because Dawn loads
 * every installed driver and a faulty driver can crash the process.
 *
 * The layer moves the card of the user's display to the front of Dawn's list, so a shell and a service can see different
 * orders. The layer's own list has the order of the Vulkan loader: discrete cards first, then by PCI address.
 */
export async function findAdapters(): Promise<readonly FoundAdapter[]> {
  const adapters = await dawnAdapters();
  if (adapters.length < 2 || process.platform !== 'linux') return adapters;
  const devices = (await layerDevices()).filter(({ name }) => adapters.some((adapter) => adapter.name === name));
  return devices.length === adapters.length ? devices : adapters;
}

/** Tells an index from a part of a name. Model numbers, such as 580 and 4090, have at least three digits. */
export const isAdapterIndex = (selector: string): boolean => /^\d{1,2}$/.test(selector);

/**
 * Returns the Dawn options that select an adapter by its index in `findAdapters`, or else the first one whose name contains
 * `selector`, ignoring case. May hide the other adapters from this process. Rejects with `backend_unavailable`.
 */
export async function selectAdapter(selector: string): Promise<readonly string[]> {
  const isIndex = isAdapterIndex(selector);
  const found = await (isIndex ? findAdapters() : dawnAdapters());
  const wanted = isIndex
    ? found[Number(selector)]
    : found.find(({ name }) => name.toLowerCase().includes(selector.toLowerCase()));
  if (wanted === undefined) {
    const listed = found.map(({ name }, index) => (isIndex ? `${index}: ${name}` : name)).join('; ');
    const others = found.length === 0 ? `no GPU was found: ${driverAdvice()}` : `available adapters: ${listed}`;
    throw unavailable(`no GPU has ${isIndex ? `the index ${selector}` : `"${selector}" in its name`}; ${others}`);
  }
  // Dawn takes the first adapter whose name contains the given one, and has no other filter.
  const matching = found.flatMap(({ name }, index) => (name.includes(wanted.name) ? [index] : []));
  const isExposedAlone = isIndex && matching.length > 1 && (await exposeOnly(wanted));
  if (isExposedAlone || found.indexOf(wanted) === matching[0]) return [`adapter=${wanted.name}`];
  const remedy =
    process.platform === 'linux'
      ? "install mesa-vulkan-drivers, whose device selection layer also works with NVIDIA's driver, or give each worker a container with one card"
      : 'only Linux can select among such adapters';
  throw unavailable(
    `GPU ${selector} cannot be distinguished from GPU ${matching[0]} by name (${wanted.name}) or by PCI address`,
    remedy,
  );
}

/** Makes Mesa's layer hide all other devices from later Dawn instances. Returns false if the adapter has no address. */
async function exposeOnly({ name, pci }: FoundAdapter): Promise<boolean> {
  if (pci === undefined) return false;
  // With "!", the layer hides the others only if the address matches, so the list shows whether it did. That matters,
  // because Mesa 22.3 selects a device at any other address. The deleted variables would defeat the selection or the check.
  process.env.DRI_PRIME = `pci-${pci.replace(/[:.]/g, '_')}!`;
  delete process.env.MESA_VK_DEVICE_SELECT;
  delete process.env.MESA_VK_DEVICE_SELECT_FORCE_DEFAULT_DEVICE;
  const exposed = await dawnAdapters();
  if (exposed.length === 1 && exposed[0]?.name === name) return true;
  const remedy = 'update mesa-vulkan-drivers to 25.0 or later, or use the worker-gpu image';
  throw unavailable(`Mesa's device selection layer did not select ${name} at ${pci}`, remedy);
}

const unavailable = (text: string, remedy?: string): ZkraftError =>
  new ZkraftError('backend_unavailable', text, { field: 'zkp.gpu_adapter', remedy });
