/** Entry point of a contender process of the contributors' benchmarks. */
import { serveContenders } from '../prover/contender-server.ts';

const CONTENDERS = {
  verify: async () => (await import('./verify.ts')).makeOurs,
  'snarkjs verify': async () => (await import('./verify.ts')).makeSnarkjs,
  field: async () => (await import('./kernels/gpu/products-wasm.ts')).makeOurs,
  ntt: async () => (await import('./kernels/gpu/ntt-wasm.ts')).makeOurs,
  msm: async () => (await import('./kernels/gpu/msm-wasm.ts')).makeOurs,
  'gpu field': async () => (await import('./kernels/gpu/products.ts')).makeProducts,
  'gpu ntt': async () => (await import('./kernels/gpu/ntt.ts')).makeNtt,
  'gpu msm': async () => (await import('./kernels/gpu/msm.ts')).makeMsm,
};

export type ContenderName = keyof typeof CONTENDERS;

serveContenders(CONTENDERS);
