/** Entry point of a contender process of the contributors' benchmarks. */
import { serveContenders } from '../prover/contender-server.ts';

const CONTENDERS = {
  hash: async () => (await import('../prover/hash/ours.ts')).makeOurs,
  verify: async () => (await import('./verify.ts')).makeOurs,
  'snarkjs verify': async () => (await import('./verify.ts')).makeSnarkjs,
  field: async () => (await import('./kernels/gpu/products-wasm.ts')).makeOurs,
  tree: async () => (await import('./kernels/gpu/trees.ts')).makeWasmTree,
  ntt: async () => (await import('./kernels/gpu/ntt-wasm.ts')).makeOurs,
  msm: async () => (await import('./kernels/gpu/msm-wasm.ts')).makeOurs,
  'gpu field': async () => (await import('./kernels/gpu/products.ts')).makeProducts,
  'gpu hash': async () => (await import('./kernels/gpu/hashes.ts')).makeHashes,
  'gpu tree': async () => (await import('./kernels/gpu/trees.ts')).makeGpuTree,
  'gpu ntt': async () => (await import('./kernels/gpu/ntt.ts')).makeNtt,
  'gpu msm': async () => (await import('./kernels/gpu/msm.ts')).makeMsm,
};

export type ContenderName = keyof typeof CONTENDERS;

serveContenders(CONTENDERS);
