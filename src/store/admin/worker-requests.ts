/**
 * Carries an administrator's requests about workers and invitations from a gateway to the leader, and the leader's
 * responses back. Gateways therefore need no connection to a coordinator.
 *
 * A request is a row of `worker_requests`. The gateway inserts the row, the leader claims it and stores a response in
 * it, and the gateway deletes it. A row is claimed at most once, and only before it expires. A request that timed out
 * without being claimed can therefore never take effect, even if its gateway has crashed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { InvitationStatus, WorkerStatus } from '../../api/workers.ts';
import {
  type ErrorJson,
  systemCodeOf,
  type WorkerAdvice,
  type WorkerFigures,
  type WorkerLimits,
  type WorkerPool,
  ZkraftError,
} from '../../common/index.ts';
import { type AuditContext, withOutcome, writeAudit } from '../audit.ts';
import type { Database } from '../database.ts';
import type { Listener } from '../listener.ts';
import { raw, sql } from '../sql.ts';

/** A worker and the tasks that are assigned to it, as the API describes them. */
export interface WorkerDetails extends Omit<WorkerStatus, 'reason'>, WorkerAdvice {
  readonly memory_bytes: number;
  readonly usage: WorkerFigures | null;
  readonly leases: { task_id: string; request_id: string; attempt: number; epoch: number; started: boolean }[];
}

/** What the leader does on request. Arguments and results are JSON. A change resolves after its Raft commit. */
export interface WorkerActions {
  /** Lists up to `limit` workers whose IDs follow `after`, in order. `hasEnded` selects by a recorded end. */
  list(args: { after: string; limit: number; hasEnded?: boolean | undefined }): Promise<WorkerStatus[]>;
  show(args: { workerId: string }): Promise<WorkerDetails>;
  drain(args: { workerId: string }): Promise<WorkerDetails>;
  quarantine(args: { workerId: string }): Promise<WorkerDetails>;
  release(args: { workerId: string }): Promise<WorkerDetails>;
  revoke(args: { workerId: string }): Promise<{ cancelledInvitationId: string | null; revoked: number }>;
  /**
   * Creates an invitation for the secret whose hex SHA-256 is `secretHash`, and returns the public fields of its join
   * token. If `addresses` is empty, the token has the addresses that the coordinators advertise.
   */
  invite(args: {
    secretHash: string;
    uses: number;
    ttlMs: number | null;
    isEphemeral?: boolean | undefined;
    addresses: readonly string[];
    limits?: WorkerLimits;
    /** Only the Helm chart describes its pools. */
    pool?: WorkerPool | undefined;
  }): Promise<{
    invitation: InvitationStatus;
    caFingerprint: string;
    addresses: string[];
    serverNames: string[];
  }>;
  /** Lists the invitations that have not expired or still have ephemeral workers, oldest first. */
  invitations(args: object): Promise<InvitationStatus[]>;
  uninvite(args: { invitationId: string }): Promise<null>;
  /** Removes a pool that has no invitation, worker or unfinished task. */
  remove_pool(args: { name: string }): Promise<null>;
}

export type WorkerAction = keyof WorkerActions;
export type WorkerArguments<Action extends WorkerAction> = Parameters<WorkerActions[Action]>[0];
export type WorkerResult<Action extends WorkerAction> = Awaited<ReturnType<WorkerActions[Action]>>;

export interface WorkerRequest {
  readonly id: string;
  readonly action: WorkerAction;
  readonly args: object;
}

export type WorkerResponse = { readonly result: unknown } | { readonly error: ErrorJson };

/** Time within which a leader must claim a request, and then again respond to it. It covers a normal election. */
export const WORKER_REQUEST_WAIT_MS = 5_000;
/** Limit on the requests that have not expired. Concurrent insertions can exceed it by their number. */
const REQUESTS_MAX = 1_000;
/** Interval at which a gateway looks for the response. The interval starts at `min` and doubles up to `max`. */
const POLL_MS = { min: 10, max: 250 };
const CHANNEL = 'zkraft_worker_requests';

/** Inserts a request, and deletes the rows that gateways have abandoned. */
const insertRequest = (action: WorkerAction, args: object) => sql<{ id: string }>`
WITH abandoned AS (
  DELETE FROM worker_requests WHERE id IN (
    SELECT id FROM worker_requests WHERE expires_at < now() - interval '1 minute' FOR UPDATE SKIP LOCKED)
)
INSERT INTO worker_requests (action, args, expires_at)
SELECT ${action}, ${JSON.stringify(args)}, now() + interval '${raw(WORKER_REQUEST_WAIT_MS)} milliseconds'
WHERE (SELECT count(*) FROM worker_requests WHERE expires_at > now()) < ${raw(REQUESTS_MAX)}
RETURNING id, pg_notify('${raw(CHANNEL)}', '')`;

/** Deletes a request that has a response, or that expired unclaimed. The row lock orders this and a concurrent claim. */
const takeRequest = (id: string) => sql<{ response: WorkerResponse | null }>`
DELETE FROM worker_requests WHERE id = ${id} AND (response IS NOT NULL OR (NOT is_claimed AND expires_at <= now()))
RETURNING response`;

const claimRequests = (clusterId: string, term: number) => sql<WorkerRequest>`
WITH claimed AS (
  UPDATE worker_requests SET is_claimed = true
  WHERE NOT is_claimed AND expires_at > now() AND EXISTS (
    SELECT FROM cluster WHERE cluster_id = ${clusterId} AND NOT EXISTS (
      SELECT FROM cluster_status AS stored WHERE (stored.generation, stored.term) > (cluster.generation, ${term})))
  RETURNING id, action, args
)
SELECT * FROM claimed ORDER BY id`;

export class WorkerRequestStore {
  readonly #database: Database;
  readonly #listener: Listener;

  constructor(database: Database, listener: Listener) {
    this.#database = database;
    this.#listener = listener;
  }

  /**
   * Sends a request to the leader and returns its result. `audit` is recorded with the request, and its outcome
   * afterwards. Rejects with the leader's error; with `no_leader` or `overloaded` if the request had no effect; and with
   * `outcome_unknown` if a leader may have claimed the request but no response arrived.
   */
  async send<Action extends WorkerAction>(
    action: Action,
    args: WorkerArguments<Action>,
    audit?: AuditContext & { readonly target: string; readonly detail?: object },
  ): Promise<WorkerResult<Action>> {
    const { id, attempt } = await this.#database.transaction('storing a worker request', async (run) => {
      const [inserted] = await run(insertRequest(action, args));
      if (inserted === undefined) {
        throw new ZkraftError('overloaded', `${REQUESTS_MAX} worker requests are waiting for the leader`, {
          remedy: 'retry later',
        });
      }
      const attempt = audit && (await writeAudit(run, audit, `worker.${action}`, audit.target, audit.detail));
      return { id: inserted.id, attempt };
    });
    const result = this.#awaitResponse(id).then((response) => {
      if ('error' in response) throw ZkraftError.fromJSON(response.error);
      return response.result as WorkerResult<Action>;
    });
    return await (attempt ? withOutcome(this.#database.runner('recording an outcome'), attempt, result) : result);
  }

  async #awaitResponse(id: string): Promise<WorkerResponse> {
    const endMs = performance.now() + 2 * WORKER_REQUEST_WAIT_MS;
    for (let pollMs = POLL_MS.min; performance.now() < endMs; pollMs = Math.min(2 * pollMs, POLL_MS.max)) {
      await sleep(pollMs);
      try {
        const [taken] = await this.#database.query("reading the leader's response", takeRequest(id));
        if (taken !== undefined) return taken.response ?? { error: noLeaderError() };
      } catch (error) {
        // Do not report a database error, which would invite a retry although the leader may be applying the request.
        if (systemCodeOf(error) === 'shutting_down') break;
      }
    }
    throw outcomeUnknownError();
  }

  /** Calls `listener` when a request may be waiting. Returns a function that unsubscribes. */
  onRequest(listener: () => void): () => void {
    return this.#listener.subscribe(CHANNEL, { notified: listener, resync: listener });
  }

  /**
   * Claims the waiting requests and returns them, oldest first. Claims nothing if another cluster owns the database or
   * a leader of a later term has published its status.
   */
  async claim(clusterId: string, term: number): Promise<readonly WorkerRequest[]> {
    return await this.#database.query('claiming worker requests', claimRequests(clusterId, term));
  }

  async respond(id: string, response: WorkerResponse): Promise<void> {
    const statement = sql`UPDATE worker_requests SET response = ${JSON.stringify(response)} WHERE id = ${id}`;
    await this.#database.query('responding to a worker request', statement);
  }
}

/** The leader's side of `WorkerRequestStore`. */
export type WorkerRequestQueue = Pick<WorkerRequestStore, 'onRequest' | 'claim' | 'respond'>;

/** The error of a request that had no effect, because no leader handled it in time. */
export const noLeaderError = (): ZkraftError =>
  new ZkraftError('no_leader', 'no leader handled the request, so nothing was changed', {
    remedy:
      'check that a majority of the coordinators is running and can reach the database (zkraft status), then retry',
  });

export const outcomeUnknownError = (): ZkraftError =>
  new ZkraftError('outcome_unknown', 'the leader did not confirm the request, which may still take effect', {
    remedy: 'check the result with zkraft admin workers ls or zkraft admin workers invitations',
  });
