/** In-process access to a WebGPU device, in Node or in a browser. See ../README.md. */
export { productsPerSubmission, runBounded, type Work } from './bounded-runs.ts';
export type { AdapterReport, Kernel } from './gpu.ts';
export { Gpu, GpuMemoryError } from './gpu.ts';
export { checkFields, type KnownAnswerReport } from './known-answers.ts';
export { productsShader, type Tuning, tune } from './tuning.ts';
