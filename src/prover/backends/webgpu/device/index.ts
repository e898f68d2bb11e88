/** In-process access to a WebGPU device. See ../README.md. */
export type { AdapterReport } from './adapter.ts';
export { productsPerSubmission, runBounded, type Work } from './bounded-runs.ts';
export type { Kernel } from './gpu.ts';
export { type Dispatch, Gpu } from './gpu.ts';
export { checkFields, type KnownAnswerReport } from './known-answers.ts';
export { productsShader, type Tuning, tune } from './tuning.ts';
