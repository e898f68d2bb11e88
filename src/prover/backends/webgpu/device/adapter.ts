/** Loads Dawn, Google's WebGPU implementation, and finds and opens GPU adapters in Node. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { pathToFileURL } from 'node:url';
import { messageOf, ZkraftError } from '../../../../common/core/index.ts';
import { findDeviceFiles } from './device-files.ts';
import { diagnose, type GpuFacts } from './diagnosis.ts';
import { type AdapterReport, Gpu } from './gpu.ts';
import { sleepBetweenPolls } from './polling.ts';

/** Strong references to Dawn instances. Dawn aborts if an instance is garbage-collected while it has a live device. */
const instances = new Set<GPU>();

/**
 * Loads Dawn (the optional `webgpu` package) and creates an instance. Rejects with `backend_unavailable` if the
 * package cannot be loaded.
 */
async function startDawn(options: readonly string[]): Promise<GPU> {
  const { create, globals } = await load();
  Object.assign(globalThis, globals);
  const gpu = create([...options]);
  instances.add(gpu);
  return gpu;
}

const require = createRequire(import.meta.url);

/** Returns the URL to import. The package is an ES module, which Node 21 and Node 22 before 22.12 cannot `require`. */
const dawnUrl = (): string => pathToFileURL(require.resolve('webgpu')).href;

async function load(): Promise<typeof import('webgpu')> {
  try {
    return await import(dawnUrl());
  } catch (cause) {
    const isInstalled =
      (cause as NodeJS.ErrnoException).code !== 'MODULE_NOT_FOUND' || messageOf(cause).includes('dawn.node');
    const [reason] = messageOf(cause).split('\n');
    const problem = isInstalled ? `cannot be loaded on this system ("${reason}")` : 'is not installed';
    const text = `the webgpu package ${problem}`;
    const remedy = `${isInstalled ? 'use the worker-gpu image' : 'run npm install webgpu'} or use the wasm backend`;
    throw new ZkraftError('backend_unavailable', text, { field: 'backend', cause, remedy });
  }
}

/**
 * Opens a device with Dawn's `options`, such as `backend=vulkan` or `adapter=<name>`. With `backend=null`, Dawn validates
 * shaders without running them. Rejects with `backend_unavailable` if there is no adapter or no `webgpu` package.
 */
export async function openDawn(options: readonly string[] = [], isProfiled = false): Promise<Gpu> {
  // By default, Dawn rounds timestamps more coarsely than most dispatches last.
  const dawn = await startDawn(isProfiled ? [...options, 'disable-dawn-features=timestamp_quantization'] : options);
  const gpu = await Gpu.open(dawn, { isProfiled }).catch(async (error: unknown) => {
    if (error instanceof ZkraftError) throw noGpuError(await findFacts());
    const [reason] = messageOf(error).split('\n');
    const remedy = 'check that the card has free memory, update its driver, or use --backend wasm';
    throw new ZkraftError('backend_unavailable', `Dawn cannot open the GPU ("${reason}")`, {
      field: 'backend',
      remedy,
    });
  });
  sleepBetweenPolls(gpu);
  return gpu;
}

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
  const gpu = await startDawn([NO_MATCH]);
  try {
    await gpu.requestAdapter();
    return [];
  } catch (thrown) {
    return adaptersIn(messageOf(thrown));
  }
}

const adaptersIn = (text: string): FoundAdapter[] =>
  [...text.matchAll(LISTED)].map(([, backend = '', name = '']) => ({ name, backend }));

const LISTING_TIMEOUT_MS = 30_000;

/** Lists the adapters in a new process with further environment variables. */
function runListing(variables: NodeJS.ProcessEnv, signal?: AbortSignal): Promise<Pick<GpuFacts, 'log' | 'failure'>> {
  const program = `import(process.argv[1])
    .then(({ create }) => (globalThis.gpu = create(['${NO_MATCH}'])).requestAdapter())
    .catch((error) => console.error(error.message))`;
  const args = ['--eval', program, dawnUrl()];
  const env = { ...process.env, ...variables };
  const options = { env, signal, timeout: LISTING_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
  return new Promise((resolve) => {
    execFile(process.execPath, args, options, (error, _, log) => {
      if (error?.killed) resolve({ log, failure: `did not respond within ${LISTING_TIMEOUT_MS / 1_000} s` });
      // Some drivers crash when the process exits, which does no harm. SIGINT comes from the user's terminal.
      else if (error?.signal && error.signal !== 'SIGINT' && adaptersIn(log).length === 0)
        resolve({ log, failure: `crashed with ${error.signal}` });
      else resolve({ log });
    });
  });
}

/** Observes why a card is missing. Loads no driver into this process. */
async function findFacts(signal?: AbortSignal): Promise<GpuFacts> {
  const [listing, devices] = await Promise.all([runListing({ VK_LOADER_DEBUG: 'all' }, signal), findDeviceFiles()]);
  signal?.throwIfAborted();
  const accepted = adaptersIn(listing.log).map(({ name }) => name);
  return { ...listing, platform: process.platform, accepted, devices, env: process.env };
}

/** Returns a `backend_unavailable` error that adds the cause and its remedy to `symptom`. */
function noGpuError(facts: GpuFacts, symptom = 'no GPU is usable', field = 'backend'): ZkraftError {
  const cause = diagnose(facts);
  const text = cause === undefined ? symptom : `${symptom}: ${cause.problem}`;
  return new ZkraftError('backend_unavailable', text, { field, remedy: cause?.remedy });
}

/**
 * Rethrows `error`, with which opening a GPU failed. If the GPU process crashed, it could not report the cause. This
 * function then lists the adapters in a new process, and if that fails too, throws a diagnosis of the driver instead.
 */
export async function explainFailedOpen(error: unknown, signal?: AbortSignal): Promise<never> {
  if (ZkraftError.from(error).code !== 'prover_crashed') throw error;
  const facts = await findFacts(signal);
  throw facts.failure === undefined ? error : noGpuError(facts);
}

/** Returns a warning with the cause if a software adapter or an integrated GPU takes the place of an unusable card. */
export async function substituteWarning({ software, vendor }: AdapterReport): Promise<string | undefined> {
  const isNvidiaUnused = vendor !== 'nvidia' && existsSync('/dev/nvidiactl');
  if (!software && !isNvidiaUnused) return undefined;
  const cause = diagnose(await findFacts());
  const effect = software ? 'the GPU is emulated in software, which is slow' : "NVIDIA's card is not used";
  return cause && `${effect}: ${cause.problem}; ${cause.remedy}`;
}

const LAYER_LISTED = /^ {2}GPU \d+: \S+ "(.*)" \D*?(?: ([\da-f]{4,}:[\da-f]{2}:[\da-f]{2}\.\d))?$/gm;
/** The address that the layer prints for a device that has none. It belongs to the host bridge. */
const NO_ADDRESS = '0000:00:00.0';

/**
 * Lists the Vulkan devices of all drivers with Mesa's device selection layer, or none if the layer is not installed. The
 * layer prints its list to standard error and then exits, so it needs a process of its own.
 */
async function layerDevices(): Promise<readonly FoundAdapter[]> {
  const { log, failure } = await runListing({ MESA_VK_DEVICE_SELECT: 'list' });
  // Without the list, an index could select another card than usual.
  if (failure !== undefined && log.search(LAYER_LISTED) < 0)
    throw unavailable(`a GPU driver ${failure} while it listed its devices`);
  return [...log.matchAll(LAYER_LISTED)].map(([, name = '', pci]) => ({
    name,
    backend: 'vulkan',
    pci: pci === NO_ADDRESS ? undefined : pci,
  }));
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
    const others =
      found.length === 0 ? 'no GPU is usable' : `set zkp.gpu_adapter to one of the available adapters: ${listed}`;
    const symptom = `no GPU has ${isIndex ? `the index ${selector}` : `"${selector}" in its name`}; ${others}`;
    const facts = await findFacts();
    const mayMissCard = found.length > 0 && diagnose(facts) !== undefined;
    throw noGpuError(facts, mayMissCard ? `${symptom}. If a card is missing` : symptom, 'zkp.gpu_adapter');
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
