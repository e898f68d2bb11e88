/** The coordinator's gRPC server, with the worker, join and health services and optional reflection. */

import { join } from 'node:path';
import {
  type Metadata,
  Server,
  ServerCredentials,
  ServerInterceptingCall,
  type ServerInterceptor,
} from '@grpc/grpc-js';
import { HealthImplementation } from 'grpc-health-check';
import { PACKAGE_ROOT, ZkraftError } from '../../common/index.ts';
import {
  ConnectionListener,
  type Connections,
  type CoordinatorServiceServer,
  type JoinServiceServer,
  JoinServiceService,
  ownUserInterceptor,
} from '../../common/rpc/index.ts';
import { WorkerServiceDefinition } from './report-streams.ts';

/** PEM-encoded TLS credentials. If `clientCa` is set, clients must present a certificate signed by that CA. */
export interface GrpcTls {
  readonly cert: string;
  readonly key: string;
  readonly clientCa?: string;
}

export interface GrpcServerOptions {
  readonly host: string;
  readonly port: number;
  readonly service: CoordinatorServiceServer;
  readonly tls: GrpcTls | undefined;
  readonly connections: Connections;
  /** Sees every call, and tells `connections` which ones are authenticated. */
  readonly interceptor: ServerInterceptor;
  /** Whether a worker without a certificate must run as this process's user or root. */
  readonly isOwnUserOnly: boolean;
  /**
   * The join service. If this is set, the TLS handshake also succeeds for a client without a trusted certificate, and the
   * interceptor must reject its calls if a certificate is required.
   */
  readonly joining: JoinServiceServer | undefined;
  readonly reflection: boolean;
  /** Maximum size of a received message, in bytes. */
  readonly receiveBytesMax: number;
}

export interface GrpcServer {
  readonly port: number;
  /** Sets the status that the gRPC health service reports. */
  setServing(serving: boolean): void;
  /** Waits up to `graceMs` for in-flight calls to finish, then cancels the remaining calls. */
  close(graceMs: number): Promise<void>;
}

const SERVICE = 'zkraft.v1.CoordinatorService';
/** Maximum size of a sent message. In practice, the largest message is a 256 KiB artifact chunk. */
const SEND_BYTES_MAX = 4 * 1024 * 1024;
/** Time after which a connection without calls, such as that of a revoked worker, is closed. */
const IDLE_MS_MAX = 30_000;

export async function startGrpcServer(options: GrpcServerOptions): Promise<GrpcServer> {
  const { joining } = options;
  const remedy = 'give the coordinator and its workers the same worker.token';
  const userCheck = options.isOwnUserOnly ? [ownUserInterceptor(options.connections, remedy, `/${SERVICE}/`)] : [];
  const server = new Server({
    'grpc.max_receive_message_length': options.receiveBytesMax,
    'grpc.max_send_message_length': SEND_BYTES_MAX,
    'grpc.max_concurrent_streams': 256,
    // Send keepalive pings, so that the server detects and closes connections whose network path has failed.
    'grpc.keepalive_time_ms': 20_000,
    'grpc.keepalive_timeout_ms': 10_000,
    'grpc.keepalive_permit_without_calls': 1,
    'grpc.max_connection_idle_ms': IDLE_MS_MAX,
    interceptors: [...userCheck, options.interceptor],
  });
  server.addService(WorkerServiceDefinition, options.service);
  if (joining !== undefined) server.addService(JoinServiceService, joining);
  const health = new HealthImplementation({ '': 'NOT_SERVING', [SERVICE]: 'NOT_SERVING' });
  health.addToServer(server);
  if (options.reflection) await addReflection(server);
  const listener = new ConnectionListener(server, credentialsOf(options), options.connections);
  const address = `${options.host.includes(':') ? `[${options.host}]` : options.host}:${options.port}`;
  const port = await listener.listen(options.host, options.port).catch((error) => {
    throw listenError(error, address);
  });
  return {
    port,
    setServing(serving) {
      const status = serving ? 'SERVING' : 'NOT_SERVING';
      health.setStatus('', status);
      health.setStatus(SERVICE, status);
    },
    close: (graceMs) =>
      new Promise((resolve) => {
        listener.close();
        const timer = setTimeout(() => {
          server.forceShutdown();
          resolve();
        }, graceMs);
        server.tryShutdown(() => {
          clearTimeout(timer);
          resolve();
        });
      }),
  };
}

/** Returns the interceptor of a port without a worker CA, on which the worker token authenticates a connection. */
export const tokenInterceptor =
  (connections: Connections, hasWorkerToken: (metadata: Metadata) => boolean): ServerInterceptor =>
  (_method, call) =>
    new ServerInterceptingCall(call, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, proceed) => {
            if (hasWorkerToken(metadata)) connections.authenticated(call.getConnectionInfo());
            proceed(metadata);
          },
        }),
    });

/**
 * Credentials that request a client certificate without requiring one, which `createSsl` cannot express. grpc-js puts a
 * certificate in a call's authentication context only if TLS verified that certificate.
 */
class OptionalClientCertificate extends ServerCredentials {
  constructor({ cert, key, clientCa }: GrpcTls) {
    super({ requestCert: true, rejectUnauthorized: false }, { cert, key, ca: clientCa ?? [] });
  }

  override _equals(other: ServerCredentials): boolean {
    return other === this;
  }
}

function credentialsOf({ tls, joining }: GrpcServerOptions): ServerCredentials {
  if (tls === undefined) return ServerCredentials.createInsecure();
  if (joining !== undefined) return new OptionalClientCertificate(tls);
  const pair = { cert_chain: Buffer.from(tls.cert), private_key: Buffer.from(tls.key) };
  const clientCa = tls.clientCa === undefined ? null : Buffer.from(tls.clientCa);
  return ServerCredentials.createSsl(clientCa, [pair], clientCa !== null);
}

function listenError(error: NodeJS.ErrnoException, address: string): ZkraftError {
  const inUse = error.code === 'EADDRINUSE';
  return new ZkraftError(
    inUse ? 'port_in_use' : 'config_invalid',
    inUse
      ? `${address} is in use; stop the process that listens there, or set coordinator.grpc_port to a free port`
      : `cannot listen on ${address} for gRPC: ${error.message}; check coordinator.grpc_host and coordinator.grpc_port`,
    { field: 'coordinator.grpc_port', cause: error },
  );
}

/** Adds the reflection service. Its dependencies and the .proto files are loaded only when reflection is enabled. */
async function addReflection(server: Server): Promise<void> {
  const [{ ReflectionService }, { loadSync }] = await Promise.all([
    import('@grpc/reflection'),
    import('@grpc/proto-loader'),
  ]);
  const dir = join(PACKAGE_ROOT, 'proto');
  new ReflectionService(
    loadSync(['zkraft/v1/worker.proto', 'zkraft/v1/join.proto'], { includeDirs: [dir] }),
  ).addToServer(server);
}
