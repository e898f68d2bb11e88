/** Keeps the machine's other users out of a gRPC port on loopback that asks for no credentials. */
import { ServerInterceptingCall, type ServerInterceptor } from '@grpc/grpc-js';
import { isOwnUser } from '../connection-user.ts';
import { ZkraftError } from '../core/errors.ts';
import type { Connections } from './connections.ts';
import { toServiceError } from './errors.ts';

/**
 * Returns an interceptor that ends a call with `unauthenticated` and `remedy`, unless it has a trusted client certificate or
 * comes from this process's user or root. It applies to the methods whose path begins with `pathPrefix`.
 */
export const ownUserInterceptor =
  (connections: Connections, remedy: string, pathPrefix = '/'): ServerInterceptor =>
  (method, call) => {
    if (!method.path.startsWith(pathPrefix) || call.getAuthContext().sslPeerCertificate !== undefined)
      return call as ServerInterceptingCall;
    const socket = connections.socketOf(call.getConnectionInfo());
    const message =
      "without credentials, this port admits only its coordinator's user and root, whom only Linux can identify";
    return new ServerInterceptingCall(call, {
      start: (next) =>
        next({
          onReceiveMetadata: async (metadata, proceed) => {
            if (socket !== undefined && (await isOwnUser(socket))) proceed(metadata);
            else call.sendStatus(toServiceError(new ZkraftError('unauthenticated', message, { remedy })));
          },
        }),
    });
  };
