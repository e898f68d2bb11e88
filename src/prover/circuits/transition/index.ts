/** Tree transition proofs: planning, proving and verifying a chain of links. See docs/design/trees.md. */
export * from './core.ts';
export { type TransitionCircuit, transitionCircuit, transitionCircuitId } from './ids.ts';
export {
  type LeafChanges,
  type LinkExtent,
  type PlannedLink,
  type PlanOptions,
  planTransition,
  splitTransition,
} from './plan.ts';
export { type ProvedLink, proveTransition } from './prove.ts';
