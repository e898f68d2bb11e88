/** In-process access to a WebGPU device, in Node or in a browser. See ../README.md. */
export { type Step, submitBounded, type Work } from './bounded-runs.ts';
export { type AdapterReport, Gpu, GpuMemoryError, type Kernel } from './gpu.ts';
export { largestOf, Scratch, type ScratchBuffers, type ScratchSizes, totalOf, wipesOf } from './scratch.ts';
