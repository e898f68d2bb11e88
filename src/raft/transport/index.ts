/** The gRPC transport between Raft nodes. See README.md. */

export { operatorChannel } from './dial.ts';
export { PROTOCOL_VERSION } from './handshake.ts';
export type { TransportObserver } from './options.ts';
export { TRANSPORT_LIMITS, type TransportLimits } from './options.ts';
export { checkSecurity, type TransportSecurity } from './security.ts';
export { type GrpcTransportOptions, grpcTransport } from './transport.ts';
