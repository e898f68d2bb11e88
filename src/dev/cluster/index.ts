/** A local cluster of separate processes, managed by `zkraft cluster`. See docs/design/operations.md. */
export type { ProcessStatus } from './control.ts';
export { setNiceness } from './supervisor.ts';
export { type ClusterOptions, launchCluster, type RunningCluster } from './up.ts';
