/** Loads Dawn, Google's WebGPU implementation, and finds and describes GPU adapters. */
import { createRequire } from 'node:module';
import { messageOf, ZkraftError } from '../../../../common/index.ts';
/** The identity and capabilities of an adapter. */
export interface AdapterReport {
  readonly vendor: string;
  readonly architecture: string;
  readonly device: string;
  readonly description: string;
  /** True if the adapter is emulated on the CPU, which is slower than the WebAssembly backend. */
  readonly software: boolean;
  readonly limits: {
    /** Maximum size in bytes of one storage buffer binding. */
    readonly bindingBytesMax: number;
    readonly bufferBytesMax: number;
    /** Maximum number of storage buffers per shader. */
    readonly buffersMax: number;
  };
  readonly features: readonly string[];
}

const SOFTWARE = /llvmpipe|lavapipe|swiftshader|softpipe|software|basic render/i;

export function reportOf({ info, limits, features }: GPUAdapter): AdapterReport {
  const { vendor, architecture, device, description } = info;
  return {
    vendor,
    architecture,
    device,
    description,
    software: info.isFallbackAdapter || SOFTWARE.test([vendor, architecture, device, description].join(' ')),
    limits: {
      bindingBytesMax: limits.maxStorageBufferBindingSize,
      bufferBytesMax: limits.maxBufferSize,
      buffersMax: limits.maxStorageBuffersPerShaderStage,
    },
    features: [...features].sort(),
  };
}

/** Strong references to Dawn instances. Dawn aborts if an instance is garbage-collected while it has a live device. */
const instances = new Set<GPU>();

/**
 * Loads Dawn (the optional `webgpu` package) and creates an instance. Throws `backend_unavailable` if the package
 * cannot be loaded.
 */
export function startDawn(options: readonly string[]): GPU {
  const { create, globals } = load();
  Object.assign(globalThis, globals);
  const gpu = create([...options]);
  instances.add(gpu);
  return gpu;
}

function load(): typeof import('webgpu') {
  try {
    return createRequire(import.meta.url)('webgpu') as typeof import('webgpu');
  } catch (cause) {
    const text =
      'the webgpu package is not installed or does not support this platform; run npm install webgpu or use the wasm backend';
    throw new ZkraftError('backend_unavailable', text, { field: 'backend', cause });
  }
}

/** Driver installation advice by platform, shown if no GPU is found. */
const REMEDIES: Readonly<Partial<Record<NodeJS.Platform, string>>> = {
  linux:
    'install a Vulkan driver. On Debian and Ubuntu, install libvulkan1 and either mesa-vulkan-drivers (AMD, Intel) or the NVIDIA graphics libraries (libnvidia-gl-* or nvidia-vulkan-icd). In containers, set NVIDIA_DRIVER_CAPABILITIES=all. The account that runs zkraft needs access to /dev/dri',
  darwin: 'macOS needs no additional Metal driver, but a virtual machine may lack a GPU; use the wasm backend',
  win32: 'install a Direct3D 12 driver for your GPU',
};

export const driverAdvice = (platform: NodeJS.Platform = process.platform): string =>
  REMEDIES[platform] ?? `WebGPU is not supported on ${platform}; use the wasm backend`;

export interface FoundAdapter {
  /** Device name as reported by the driver. */
  readonly name: string;
  /** Graphics API as reported by Dawn, such as `vulkan`, `metal`, `d3d12` or `opengles`. */
  readonly backend: string;
}

/**
 * An adapter filter that matches nothing, used to obtain the list of adapters. Dawn has no call that enumerates
 * adapters, but its error message for an unmatched filter lists all adapters.
 */
const NO_MATCH = 'adapter=no such adapter';
const LISTED = /backend: '([^']*)', name: '(.*)'$/gm;

/**
 * Lists the available adapters. Call this only in the GPU child process, because Dawn loads every installed driver and
 * a faulty driver can crash the process.
 */
export async function findAdapters(): Promise<readonly FoundAdapter[]> {
  const gpu = startDawn([NO_MATCH]);
  try {
    await gpu.requestAdapter();
    return [];
  } catch (thrown) {
    const text = messageOf(thrown);
    return [...text.matchAll(LISTED)].map(([, backend = '', name = '']) => ({ name, backend }));
  }
}

/** Finds the first adapter whose name contains `part`, ignoring case. Dawn's own filter is case-sensitive. */
export async function adapterNamed(part: string): Promise<FoundAdapter> {
  const found = await findAdapters();
  const wanted = found.find(({ name }) => name.toLowerCase().includes(part.toLowerCase()));
  if (wanted) return wanted;
  const others =
    found.length === 0 ? 'no adapters were found' : `available adapters: ${found.map(({ name }) => name).join('; ')}`;
  throw new ZkraftError('backend_unavailable', `no GPU has "${part}" in its name; ${others}`, {
    field: 'zkp.gpu_adapter',
  });
}
