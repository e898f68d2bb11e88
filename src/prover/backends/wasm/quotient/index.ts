/** Computation of the Groth16 quotient: sparse matrix evaluation and NTTs. See docs/design/kernels.md. */

export * from './h-scalars.ts';
export type { Share } from './kernel-memory.ts';
export {
  arrayBytes,
  DOMAIN_WORK_PACKS,
  elementOffset,
  inverseNtt,
  layOutDomain,
  nttWorkPacks,
  writeDomain,
} from './ntt.ts';
