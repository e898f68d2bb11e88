/** The HTTP gateway. See README.md. */
export type {
  ApiKey,
  AuthenticationOptions,
  Authenticator,
  Identity,
  KeyLookup,
} from './authentication.ts';
export { type Gateway, startGateway } from './gateway.ts';
export { type CorsOptions, checkBind, type GatewayOptions, type RateLimitOptions } from './options.ts';
export { addressMatcher } from './rate-limit.ts';
