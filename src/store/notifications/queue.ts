/**
 * The queue of webhook delivery attempts, run by graphile-worker.
 *
 * The library is loaded, and its schema is installed, when the first webhook exists. A deployment without webhooks
 * therefore has no additional connections, polling or start-up time.
 */
import { EventEmitter } from 'node:events';
import { createRequire } from 'node:module';
import { parse } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { WorkerEvents, WorkerPool } from 'graphile-worker';
import { Pool } from 'pg';
import { type Logger, ZkraftError } from '../../common/index.ts';
import { clientConfig, type DatabaseOptions } from '../connection.ts';
import type { Database, Run } from '../database.ts';
import { mapPgError } from '../pg-errors.ts';

/** A queued attempt. The job is obsolete once the delivery's attempt count differs from `attemptCount`. */
export interface DeliveryJob {
  readonly owner: string;
  readonly deliveryId: string;
  readonly attemptCount: number;
}

export interface QueueOptions {
  /** Maximum number of jobs that this process runs at a time, in total and for one owner. */
  readonly concurrency: number;
  readonly ownerConcurrency: number;
  /** Time after which a job that a process has taken but not finished is run again. */
  readonly abandonedAfterMs: number;
  /** Runs a job. If it rejects, the job is run again later. */
  readonly handle: (job: DeliveryJob) => Promise<void>;
}

/** A schema name other than the library's default, so that another application's queue can share the database. */
const SCHEMA = 'zkraft_queue';
const TASK = 'deliver';
/** One connection listens for new jobs, and the others take and finish jobs. */
const CONNECTIONS = 4;
const STATEMENT_TIMEOUT_MS = 30_000;
const POLL_MS = 2_000;
const RELEASE_INTERVAL_MS = 5_000;
const CLOSE_TIMEOUT_MS = 2_000;
const INSUFFICIENT_PRIVILEGE = '42501';

/**
 * Adds jobs, each with its owner as a flag. A job fails only if the database does, so the attempt limit is high. The job
 * key makes a manual retry replace the queued job of the same attempt.
 */
const ADD_JOBS = `
SELECT count(*) FROM ${SCHEMA}.add_jobs(ARRAY(
  SELECT ('${TASK}', job, NULL, now() + $2::float8 * interval '1 millisecond', 1000,
          concat(job ->> 'deliveryId', '/', job ->> 'attemptCount'), NULL, ARRAY[job ->> 'owner'])::${SCHEMA}.job_spec
  FROM json_array_elements($1::json) AS job))`;
/** Releases the jobs of processes that crashed or lost the database. The library would wait for four hours. */
const RELEASE_ABANDONED = `
SELECT ${SCHEMA}.force_unlock_workers(array_agg(DISTINCT locked_by)) FROM ${SCHEMA}.jobs
WHERE locked_at < now() - $1::float8 * interval '1 millisecond' HAVING count(*) > 0`;
/** Every call of `add_jobs` uses up a value of this 32-bit sequence, although the table has only one row. */
const REWIND_TASK_IDS = `
SELECT setval(pg_get_serial_sequence('${SCHEMA}._private_tasks', 'id'), max(id)) FROM ${SCHEMA}._private_tasks`;

/** Queues jobs in the transaction of `run`. The schema must be installed. */
export async function addJobs(run: Run, jobs: readonly DeliveryJob[], delayMs = 0): Promise<void> {
  if (jobs.length > 0) await run(ADD_JOBS, [JSON.stringify(jobs), delayMs]);
}

export class DeliveryQueue {
  readonly #run: Run;
  readonly #pool: Pool;
  readonly #logger: Logger;
  /** The jobs that this process is running. */
  readonly #running = new Set<DeliveryJob>();
  #workers: { readonly pool: WorkerPool; needsRestart: boolean } | undefined;
  #releaseAtMs = 0;

  constructor(database: Database, options: DatabaseOptions, logger: Logger) {
    this.#run = (text, values) => database.query('accessing the webhook queue', text, values);
    this.#logger = logger;
    this.#pool = new Pool({
      ...clientConfig(options, 'zkraft-webhooks'),
      max: CONNECTIONS,
      statement_timeout: STATEMENT_TIMEOUT_MS,
      query_timeout: STATEMENT_TIMEOUT_MS + 1_000,
    });
    // Ignore error events, which would crash the process without a listener. The affected query reports the failure.
    this.#pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
  }

  /** Creates or upgrades the queue's schema if necessary. */
  async install(): Promise<void> {
    const { library, options } = this.#load();
    try {
      await library.runMigrations({ ...options, pgPool: this.#pool });
    } catch (error) {
      if ((error as { code?: string }).code !== INSUFFICIENT_PRIVILEGE) {
        throw mapPgError(error, 'installing the webhook queue');
      }
      throw new ZkraftError(
        'database_unavailable',
        `webhooks need the schema ${SCHEMA}, which the gateway's database user must create and own; grant that user the CREATE privilege on the database`,
        { field: 'database.user' },
      );
    }
  }

  /** See `WebhookStore.runQueue`. Calls must not overlap. */
  async run(options: QueueOptions): Promise<void> {
    if (this.#workers?.needsRestart !== false) {
      await this.install();
      await this.#run(REWIND_TASK_IDS);
      void this.stop();
      this.#start(options);
    }
    if (performance.now() < this.#releaseAtMs) return;
    this.#releaseAtMs = performance.now() + Math.min(RELEASE_INTERVAL_MS, options.abandonedAfterMs);
    await this.#run(RELEASE_ABANDONED, [options.abandonedAfterMs]);
  }

  /** Stops taking jobs, and waits briefly for the running ones. */
  async stop(): Promise<void> {
    const pool = this.#workers?.pool;
    this.#workers = undefined;
    if (pool !== undefined) await briefly(Promise.resolve(pool.gracefulShutdown()));
  }

  async close(): Promise<void> {
    await this.stop();
    await briefly(this.#pool.end());
  }

  #start({ concurrency, ownerConcurrency, handle }: QueueOptions): void {
    const { library, options } = this.#load();
    const isBusy = (owner: string): boolean =>
      [...this.#running].filter((job) => job.owner === owner).length >= ownerConcurrency;
    const deliver = async (payload: unknown): Promise<void> => {
      const job = payload as DeliveryJob;
      // Several workers can take jobs of one owner before `forbiddenFlags` reports that owner. Put the excess back.
      if (isBusy(job.owner)) return await addJobs(this.#run, [job]);
      this.#running.add(job);
      await handle(job).finally(() => this.#running.delete(job));
    };
    const events = new EventEmitter() as WorkerEvents;
    const pool = library.runTaskList(
      {
        ...options,
        events,
        concurrency,
        pollInterval: POLL_MS,
        noHandleSignals: true,
        forbiddenFlags: () => [...this.#running].map(({ owner }) => owner).filter(isBusy),
        // Only the batching code handles a database error while it finishes a job. Without batching, such an error is
        // an unhandled rejection.
        preset: { worker: { completeJobBatchDelay: 20, failJobBatchDelay: 20 } },
      },
      { [TASK]: deliver },
      this.#pool,
    );
    // The library caches its first query even if that query fails, and the database may have been replaced when it
    // returns. Restart the workers after any failure.
    const workers = { pool, needsRestart: false };
    const onFailure = (): void => {
      workers.needsRestart = true;
    };
    events.on('worker:getJob:error', onFailure).on('pool:listen:error', onFailure);
    pool.promise.then(onFailure, onFailure);
    this.#workers = workers;
  }

  #load() {
    const library = loadLibrary();
    // Omit the metadata, which holds driver errors. Callers report failures themselves.
    const logger = new library.Logger(() => (level, message) => {
      if (String(level) === 'error') this.#logger.debug({ reason: message }, 'the webhook queue reported an error');
    });
    return { library, options: { schema: SCHEMA, logger } };
  }
}

/**
 * Loads graphile-worker. While it loads, the library searches the working directory and its parents for a configuration
 * file and executes it, so any user who can write to a directory such as /tmp could run code in the gateway. No option
 * disables the search. Report the root as the working directory instead; loading is synchronous, so no other code is
 * affected.
 */
function loadLibrary(): typeof import('graphile-worker') {
  const { cwd } = process;
  process.cwd = () => parse(process.execPath).root;
  try {
    return createRequire(import.meta.url)('graphile-worker');
  } finally {
    process.cwd = cwd;
  }
}

/** Waits for `work` for a limited time, because an unresponsive database would block it. Ignores a failure. */
const briefly = (work: Promise<unknown>): Promise<unknown> =>
  Promise.race([work.catch(() => {}), sleep(CLOSE_TIMEOUT_MS, undefined, { ref: false })]);
