/** The coordinator's gRPC and HTTP services. */
export * from './artifact-sender.ts';
export * from './auth.ts';
export * from './call-limits.ts';
export { CircuitSuspender } from './faults.ts';
export * from './grpc-server.ts';
export * from './http.ts';
export * from './joining.ts';
export * from './reports.ts';
export { notLeaderError } from './requests.ts';
export * from './task-streams.ts';
export * from './verification.ts';
export * from './worker-ca.ts';
export * from './worker-service.ts';
