/** The HTTP gateway. See README.md. */
export type { KeyLookup } from './authentication.ts';
export type { KeyProvider } from './circuits/key-provider.ts';
export { type Gateway, gatewayName, startGateway } from './gateway.ts';
export { admitsOwnUser } from './keyless.ts';
export { CIRCUIT_LIMITS, checkBind, type GatewayOptions } from './options.ts';
