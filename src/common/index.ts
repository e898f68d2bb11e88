/** The services' helpers, with `core`, `node` and `inputs`. The libraries may not import this module. See README.md. */

export * from './admission.ts';
export * from './api-values.ts';
export * from './connection-user.ts';
export * from './core/index.ts';
export * from './heap-growth.ts';
export * from './inputs/index.ts';
export * from './join-token.ts';
// Export only the type, so that commands that do not log avoid loading pino.
export type { Logger } from './logging/index.ts';
export { throttledWarning } from './logging/throttled-warning.ts';
export * from './network.ts';
export * from './node/index.ts';
export * from './service-exit.ts';
export * from './worker-facts.ts';
export * from './worker-id.ts';
export * from './wrap.ts';
