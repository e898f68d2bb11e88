/** Exports GPU primitives for benchmarks. Importing this module loads neither Dawn (WebGPU) nor a GPU driver. */
export { openDawn, substituteWarning } from './device/adapter.ts';
export { wordsOf } from './device/elements.ts';
export { type Gpu, productsPerSubmission, productsShader, runBounded, type Tuning, tune } from './device/index.ts';
export { GpuHost } from './host/index.ts';
export { GpuMsm } from './msm/gpu-msm.ts';
export { Transforms } from './quotient/transforms.ts';
