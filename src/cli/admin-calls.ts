/** Client for the coordinator's admin service. Each call follows up to `HOPS_MAX` redirects to reach the leader. */
import { ChannelCredentials, Metadata, type ServiceError } from '@grpc/grpc-js';
import {
  AdminServiceClient,
  type CreateInvitationRequest,
  type CreateInvitationResponse,
  channelSockets,
  fromServiceError,
  type Invitation,
  type RemoteError,
  type WorkerInfo,
} from '../common/rpc/index.ts';

export type WorkerChange = 'drain' | 'quarantine' | 'release';

export interface AdminTarget {
  /** The coordinator's gRPC address, as host:port. */
  readonly address: string;
  /** Admin token. If the string is empty, the client sends no token. */
  readonly token: string;
  /** TLS credentials. If undefined, the connection is unencrypted. */
  readonly credentials?: ChannelCredentials | undefined;
  /** Timeout of each call. Default 10 seconds. */
  readonly deadlineMs?: number;
}

type Callback<T> = (error: ServiceError | null, response: T) => void;

const DEADLINE_MS = 10_000;
const HOPS_MAX = 3;
const PAGE_SIZE = 500;

/** Lists all workers, ordered by ID. */
export async function listWorkers(target: AdminTarget): Promise<WorkerInfo[]> {
  const workers: WorkerInfo[] = [];
  for (;;) {
    const afterWorkerId = workers.at(-1)?.workerId ?? '';
    const page = await call<{ workers: WorkerInfo[] }>(target, (client, metadata, options, done) =>
      client.listWorkers({ pageSize: PAGE_SIZE, afterWorkerId }, metadata, options, done),
    );
    workers.push(...page.workers);
    if (page.workers.length < PAGE_SIZE) return workers;
  }
}

export async function getWorker(target: AdminTarget, workerId: string): Promise<WorkerInfo> {
  return workerOf(
    await call<WorkerResponse>(target, (client, m, o, done) => client.getWorker({ workerId }, m, o, done)),
  );
}

/** Drains, quarantines or releases a worker and returns its new state. */
export async function changeWorker(target: AdminTarget, action: WorkerChange, workerId: string): Promise<WorkerInfo> {
  const request = { workerId };
  return workerOf(
    await call<WorkerResponse>(target, (client, m, o, done) => {
      if (action === 'drain') client.drainWorker(request, m, o, done);
      else if (action === 'quarantine') client.quarantineWorker(request, m, o, done);
      else client.releaseWorker(request, m, o, done);
    }),
  );
}

/** Revokes a worker that joined with a token. The ID in the result is empty if no invitation was cancelled. */
export const revokeWorker = (target: AdminTarget, workerId: string): Promise<{ cancelledInvitationId: string }> =>
  call(target, (client, m, o, done) => client.revokeWorker({ workerId }, m, o, done));

export const createInvitation = (
  target: AdminTarget,
  request: CreateInvitationRequest,
): Promise<CreateInvitationResponse> =>
  call(target, (client, m, o, done) => client.createInvitation(request, m, o, done));

export const listInvitations = (target: AdminTarget): Promise<{ invitations: Invitation[] }> =>
  call(target, (client, m, o, done) => client.listInvitations({}, m, o, done));

export const cancelInvitation = (target: AdminTarget, id: string): Promise<object> =>
  call(target, (client, m, o, done) => client.cancelInvitation({ id }, m, o, done));

interface WorkerResponse {
  readonly worker: WorkerInfo | undefined;
}

function workerOf({ worker }: WorkerResponse): WorkerInfo {
  if (worker === undefined) throw fromServiceError(new Error("the coordinator's response contains no worker"));
  return worker;
}

async function call<T>(
  target: AdminTarget,
  start: (client: AdminServiceClient, metadata: Metadata, options: { deadline: number }, done: Callback<T>) => void,
): Promise<T> {
  const metadata = new Metadata();
  if (target.token !== '') metadata.set('authorization', `Bearer ${target.token}`);
  let { address } = target;
  for (let hops = 0; ; hops += 1) {
    const sockets = channelSockets(target.credentials ?? ChannelCredentials.createInsecure());
    const client = new AdminServiceClient(address, sockets.credentials);
    try {
      return await new Promise<T>((resolve, reject) => {
        start(client, metadata, { deadline: Date.now() + (target.deadlineMs ?? DEADLINE_MS) }, (error, response) => {
          if (error === null) resolve(response);
          else reject(fromServiceError(error));
        });
      });
    } catch (thrown) {
      const leader = (thrown as RemoteError).leaderGrpcAddress;
      if (leader === undefined || leader === address || hops >= HOPS_MAX) throw thrown;
      address = leader;
    } finally {
      client.close();
      sockets.end();
    }
  }
}
