/** The HTTP server shared by the gateway, coordinator and worker. See ../README.md. */
export { bodyTooLarge, errorResponse, extendReadTimeout, validationError } from './error-response.ts';
export type { JsonLimits } from './json-body.ts';
export {
  addLiveRoute,
  addMetricsRoute,
  checkHostName,
  createHttpServer,
  type HttpServer,
  type Listening,
  listenHttp,
  parseJsonRequest,
  SERVICE_CONNECTIONS_MAX,
  type TlsIdentity,
} from './server.ts';
