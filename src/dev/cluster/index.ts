/** A local cluster of separate processes, managed by `zkraft cluster`. See ../README.md. */
export { clusterStatus, type ProcessStatus, stopCluster } from './control.ts';
export { setNiceness } from './supervisor.ts';
export { type ClusterOptions, launchCluster, type RunningCluster } from './up.ts';
