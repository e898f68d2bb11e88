/** Number-theoretic transforms and sparse matrix products over Fr, on the kernels. See docs/design/kernels.md. */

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
