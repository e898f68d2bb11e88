/**
 * The coordinator's HTTP endpoints: /, /health, /ready, /livez and /metrics.
 *
 * /health and /ready return 503 if no leader is known, the database is unreachable or unusable, the encryption key is
 * missing or wrong, or this node is shutting down. A restart alone fixes none of these conditions, so liveness probes
 * must use /livez, which checks only the process.
 */
import type { Registry } from 'prom-client';
import { createHttpServer, type HttpServer } from '../../common/http/index.ts';
import { explainCode, formatMs, type Logger, VERSION, withTimeout, ZkraftError } from '../../common/index.ts';
import type { LogStatus } from '../../raft/index.ts';
import type { StoreHealth } from '../../store/index.ts';
import { isEncryptionKeyError } from '../scheduler/index.ts';

export interface WorkerCounts {
  readonly total: number;
  readonly active: number;
  readonly suspect: number;
  readonly dead: number;
}

export interface CoordinatorStatus {
  readonly coordinatorId: string;
  readonly raft: LogStatus;
  readonly workers: WorkerCounts;
  readonly capacity: { readonly total: number; readonly used: number };
  readonly scheduler: {
    readonly tasksAssigned: number;
    readonly assignmentsFailed: number;
    readonly pollCycles: number;
  };
  readonly outbox: number;
  /** Format version of the replicated state. */
  readonly stateVersion: number;
  /** The reason why this node cannot serve: an unusable database, or a shutdown in progress. */
  readonly blockedBy: ZkraftError | undefined;
}

export interface StatusHttpOptions {
  readonly store: StoreHealth;
  /** Whether the server listens only on loopback. */
  readonly isLocal: boolean;
  /** Metrics to serve at `metricsPath` (default /metrics). If absent, the endpoint is disabled. */
  readonly registry?: Registry;
  readonly metricsPath?: string;
  readonly status: () => CoordinatorStatus;
  readonly logger: Logger;
}

const PING_MS = 2_000;
/** Time for which a database ping result is cached, so that frequent probes do not load the database. */
const PING_CACHE_MS = 500;

export function createStatusHttp(options: StatusHttpOptions): HttpServer {
  const { registry, logger, status, metricsPath } = options;
  const app = createHttpServer({
    logger,
    service: 'coordinator',
    isLocal: options.isLocal,
    bodyLimitBytes: 1_024,
    registry,
    metricsPath,
  });
  const database = createPing(options.store);

  app.get('/', async () => ({ service: 'coordinator', version: VERSION, coordinator_id: status().coordinatorId }));

  app.get('/health', async (_request, reply) => {
    const current = status();
    const problems = await problemsOf(current, database);
    reply.code(problems.length === 0 ? 200 : 503);
    return {
      status: problems.length === 0 ? 'healthy' : 'unhealthy',
      ...(problems.length === 0 ? {} : { problems }),
      coordinator_id: current.coordinatorId,
      version: VERSION,
      raft: {
        state: current.raft.state,
        is_leader: current.raft.state === 'Leader',
        leader_address: current.raft.leaderAddress ?? '',
        node_id: current.raft.nodeId,
        term: current.raft.term,
        commit_index: current.raft.commitIndex,
        applied_index: current.raft.appliedIndex,
      },
      workers: current.workers,
      capacity: { ...current.capacity, available: Math.max(0, current.capacity.total - current.capacity.used) },
      scheduler: {
        tasks_assigned: current.scheduler.tasksAssigned,
        assignments_failed: current.scheduler.assignmentsFailed,
        poll_cycles: current.scheduler.pollCycles,
      },
      outbox: current.outbox,
      state_version: current.stateVersion,
    };
  });

  app.get('/ready', async (_request, reply) => {
    const problems = await problemsOf(status(), database);
    reply.code(problems.length === 0 ? 200 : 503);
    return { ready: problems.length === 0, ...(problems.length === 0 ? {} : { problems }) };
  });

  return app;
}

const NO_LEADER =
  'no leader is known to this coordinator; if this persists, check that a majority of the coordinators are running and can reach each other';
const NO_CLUSTER =
  'this coordinator has not joined a cluster; to create one, set coordinator.raft.bootstrap on the first node in ' +
  'coordinator.raft.peers and start a majority of the peers; to join an existing cluster, list this node in the ' +
  "leader's coordinator.raft.peers or run zkraft admin raft add-peer HOST:PORT";

interface Problem {
  readonly code: string;
  readonly message: string;
}

async function problemsOf(status: CoordinatorStatus, database: () => Promise<Problem | undefined>): Promise<Problem[]> {
  const problems: Problem[] = [];
  if (status.raft.leaderId === undefined) {
    problems.push({ code: 'no_leader', message: status.raft.isWaiting === true ? NO_CLUSTER : NO_LEADER });
  }
  if (status.blockedBy !== undefined) problems.push({ code: status.blockedBy.code, message: status.blockedBy.message });
  const outage = await database();
  if (outage !== undefined) problems.push(outage);
  return problems;
}

function createPing(store: StoreHealth): () => Promise<Problem | undefined> {
  let pingedMs = Number.NEGATIVE_INFINITY;
  let result: Promise<Problem | undefined> = Promise.resolve(undefined);
  const ping = async (): Promise<Problem | undefined> => {
    try {
      await withTimeout(
        store.ping().then(() => store.checkEncryptionKey()),
        PING_MS,
        () =>
          new ZkraftError(
            'database_unavailable',
            `PostgreSQL did not respond to a health check within ${formatMs(PING_MS)}`,
          ),
      );
      return undefined;
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      const { code } = error;
      if (isEncryptionKeyError(error)) return { code, message: explainCode(error.code) };
      // Do not expose the original message: it may contain host and user names.
      return code === 'schema_outdated'
        ? {
            code,
            message:
              'the database schema does not match this release; run zkraft admin migrate up if the schema is older, or upgrade zkraft if the schema is newer',
          }
        : { code: 'database_unavailable', message: 'PostgreSQL is unreachable or read-only' };
    }
  };
  return () => {
    if (performance.now() - pingedMs >= PING_CACHE_MS) {
      pingedMs = performance.now();
      result = ping();
    }
    return result;
  };
}
