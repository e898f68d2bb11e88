/** Multi-scalar multiplication (MSM) with optional precomputation. See docs/design/kernels.md. */
export { BucketMsm } from './bucket-msm.ts';
export { estimateMsm, groupEqualScalars, groupingWork, sampleWorkBytes } from './equal-scalars.ts';
export { addPoints, GROUPS, type GroupName, g1Of, g2Of, type PlainPoint } from './groups.ts';
export {
  additionsOf,
  type MsmShape,
  msmWorkBytes,
  plainShape,
  planMsm,
  plannedCost,
  planTable,
  SCAN_COST,
  type TableShape,
  tableBytes,
  widestShape,
  withoutMultiples,
} from './plan.ts';
export * from './read-points.ts';
export * from './table.ts';
