/** Exports the GPU's process for benchmarks. Importing this module loads neither Dawn (WebGPU) nor a GPU driver. */
export { substituteWarning } from './device/adapter.ts';
export { GpuHost } from './host/index.ts';
export { FORM_NAMES } from './wgsl/index.ts';
