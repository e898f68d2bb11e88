/** Detects the available proving backends and resolves the `auto` choice. */
import { ZkraftError } from '../../common/index.ts';
import { GpuHost, type GpuHostOptions } from './webgpu/host/index.ts';
import { type KernelChoice, type SelectedKernels, selectKernels } from '../kernels/index.ts';
import type { BackendChoice, BackendName } from '../types.ts';

export interface BackendDescription {
  readonly name: BackendName;
  readonly available: boolean;
  /** Human-readable description of the backend, or the reason why it is unavailable. */
  readonly detail: string;
}

/** The selected CPU backend, its kernels and an optional GPU. */
export interface ChosenBackend {
  readonly name: 'wasm' | 'snarkjs';
  readonly selected?: SelectedKernels;
  /** Handle to the child process that accesses the GPU. The caller must close the handle. */
  readonly gpu?: GpuHost;
}

export interface BackendOptions extends Pick<GpuHostOptions, 'onWarning'> {
  readonly kernel?: KernelChoice | undefined;
  /** Substring of the name of the GPU adapter to use. */
  readonly gpuAdapter?: string | undefined;
}

const SNARKJS: BackendDescription = {
  name: 'snarkjs',
  available: true,
  detail: 'reference backend using snarkjs and circomlibjs (GPL-3.0)',
};

/** Reports which backends can run on this machine. Probing for a GPU takes about one second. */
export async function describeBackends(options: BackendOptions = {}): Promise<readonly BackendDescription[]> {
  return await Promise.all([describeWasm(options.kernel), SNARKJS, describeWebgpu(options)]);
}

async function describeWasm(choice: KernelChoice = 'auto'): Promise<BackendDescription> {
  try {
    const { kernel, reasons } = await selectKernels(choice);
    return { name: 'wasm', available: true, detail: `kernels ${kernel.name}: ${reasons.join('; ')}` };
  } catch (error) {
    return {
      name: 'wasm',
      available: false,
      detail: `${ZkraftError.from(error).message}; use the snarkjs backend instead`,
    };
  }
}

async function describeWebgpu(options: BackendOptions): Promise<BackendDescription> {
  try {
    await using gpu = await openGpu(options);
    return {
      name: 'webgpu',
      available: true,
      detail: `${gpu.device}; assists the wasm backend when the GPU is faster`,
    };
  } catch (error) {
    return { name: 'webgpu', available: false, detail: ZkraftError.from(error).message };
  }
}

/**
 * Resolves a backend choice, or throws `backend_unavailable`. A GPU never proves alone; it assists the `wasm` backend.
 * Two choices can use a GPU:
 * - `webgpu` opens a GPU adapter immediately and accepts a software adapter.
 * - `auto` looks for a hardware GPU only when the first large workload arrives. `auto` selects `snarkjs` if the
 *   WebAssembly kernels cannot run.
 */
export async function chooseBackend(choice: BackendChoice, options: BackendOptions = {}): Promise<ChosenBackend> {
  const { kernel = 'auto' } = options;
  switch (choice) {
    case 'snarkjs':
      return { name: 'snarkjs' };
    case 'auto': {
      const { available } = await describeWasm(kernel);
      if (!available) return { name: 'snarkjs' };
      return { name: 'wasm', selected: await selectKernels(kernel), gpu: createGpuHost(options) };
    }
    case 'wasm':
      return { name: 'wasm', selected: await selectKernels(kernel) };
    case 'webgpu': {
      const selected = await selectKernels(kernel);
      return { name: 'wasm', selected, gpu: await requireGpu(options) };
    }
    default:
      throw unavailable(choice, 'valid backends are auto, snarkjs, wasm and webgpu');
  }
}

const createGpuHost = ({ gpuAdapter = '', onWarning }: BackendOptions, overrides: GpuHostOptions = {}): GpuHost =>
  new GpuHost({
    ...overrides,
    ...(gpuAdapter === '' ? {} : { adapter: gpuAdapter }),
    ...(onWarning ? { onWarning } : {}),
  });

async function requireGpu(options: BackendOptions): Promise<GpuHost> {
  try {
    return await openGpu(options);
  } catch (error) {
    throw unavailable('webgpu', ZkraftError.from(error).message, error);
  }
}

/** Starts the GPU child process and waits until it has opened a device. */
async function openGpu(options: BackendOptions): Promise<GpuHost> {
  const gpu = createGpuHost(options);
  try {
    await gpu.run('report', null);
    return gpu;
  } catch (error) {
    await gpu.close();
    throw error;
  }
}

const unavailable = (name: string, reason: string, cause?: unknown): ZkraftError =>
  new ZkraftError('backend_unavailable', `backend ${name} cannot run here: ${reason}`, { field: 'backend', cause });
