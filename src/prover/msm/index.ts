/** Multi-scalar multiplication (MSM) with optional precomputation. See docs/design/kernels.md. */
export { BucketMsm } from './bucket-msm.ts';
export { addPoints, GROUPS, type GroupName, g1Of, g2Of, type PlainPoint } from './groups.ts';
export {
  additionsOf,
  costOf,
  type MsmShape,
  msmWorkBytes,
  plainShape,
  planMsm,
  planTable,
  type TableShape,
  tableBytes,
  widestShape,
} from './plan.ts';
export * from './read-points.ts';
export * from './table.ts';
