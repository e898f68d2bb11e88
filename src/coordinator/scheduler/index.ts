/** Task scheduling, assignment delivery, and the expiry of leases and workers. */

export * from './autoscaling.ts';
export * from './cancellations.ts';
export * from './chunks.ts';
export * from './circuit-breaker.ts';
export * from './circuit-limits.ts';
export * from './deliveries.ts';
export * from './encryption-key.ts';
export * from './evicted-tasks.ts';
export * from './fair-queue.ts';
export * from './fleet.ts';
export * from './heap.ts';
export * from './lease-table.ts';
export * from './liveness.ts';
export * from './policy.ts';
export * from './preemptor.ts';
export * from './ready-scan.ts';
export * from './scheduler.ts';
export * from './speeds.ts';
