/** Entry point of a contender process of the kernel benchmarks. */
import { serveContenders } from '../prover/contender-server.ts';

const CONTENDERS = {
  hash: async () => (await import('../prover/hash/ours.ts')).makeOurs,
  batch: async () => (await import('../prover/batch/ours.ts')).makeBatch,
  field: async () => (await import('./field/ours.ts')).makeOurs,
  'wasmcurves field': async () => (await import('./field/wasmcurves.ts')).makeWasmcurves,
  tree: async () => (await import('./gpu/trees.ts')).makeWasmTree,
  ntt: async () => (await import('./gpu/ntt-wasm.ts')).makeOurs,
  msm: async () => (await import('./gpu/msm-wasm.ts')).makeOurs,
  'gpu field': async () => (await import('./gpu/products.ts')).makeProducts,
  'gpu hash': async () => (await import('./gpu/hashes.ts')).makeHashes,
  'gpu tree': async () => (await import('./gpu/trees.ts')).makeGpuTree,
  'gpu ntt': async () => (await import('./gpu/ntt.ts')).makeNtt,
  'gpu msm': async () => (await import('./gpu/msm.ts')).makeMsm,
  'gpu batch': async () => (await import('../prover/batch/ours.ts')).makeGpuBatch,
};

export type ContenderName = keyof typeof CONTENDERS;

serveContenders(CONTENDERS);
