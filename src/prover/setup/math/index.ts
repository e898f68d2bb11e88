/**
 * Key generation on the kernels. The single-party setup computes a scalar for each point of a key, and multiplies the
 * group generator by that scalar. A ceremony knows no such scalars, so it works on arrays of points.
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
export * from './point-arrays.ts';
export { invertScalar, transformScalars, transformWorkBytes } from './scalar-arrays.ts';
export * from './sparse-product.ts';
