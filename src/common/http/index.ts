/** The HTTP server shared by the gateway, coordinator and worker. See ../README.md. */
export { type ErrorResponse, errorResponse, extendReadTimeout } from './error-response.ts';
export { type JsonLimits, parseJsonBody } from './json-body.ts';
export {
  addLiveRoute,
  addMetricsRoute,
  createHttpServer,
  type HttpServer,
  type HttpServerOptions,
  type Listening,
  type ListenOptions,
  listenHttp,
  type TlsIdentity,
} from './server.ts';
