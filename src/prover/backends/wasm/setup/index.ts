/**
 * Key generation on the kernels: computes a scalar for each point of a key, and multiplies the group generator by that
 * scalar.
 */
export {
  buildFixedBase,
  type FixedBaseShape,
  type FixedBaseTable,
  fixedBaseBytes,
  multiplyFixedBase,
  multiplyWorkBytes,
  planFixedBase,
  SLICE_PRODUCTS_MAX,
} from './fixed-base.ts';
export { computeKeyScalars, type KeyCounts, keyCounts, TRAPDOOR_FIELDS } from './key-scalars.ts';
export { hasTwoPowerOrder, ORDER_WORK_PACKS } from './lagrange.ts';
