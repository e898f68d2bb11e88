/**
 * Computes a frame, the data shown by one refresh of `zkraft top`, from two consecutive polling rounds. This module
 * performs no I/O.
 *
 * Rates are derived from counter differences. Counters reset on a restart, so a process whose start time has changed
 * contributes no rate to that frame.
 */
import { type Fields, fields, type Scrape } from './scrape.ts';

/** A worker as reported by the leader's admin service. */
export interface ListedWorker {
  readonly workerId: string;
  readonly registered: boolean;
  readonly liveness: string;
  readonly slots: number;
  readonly used: number;
  readonly softwareVersion: string;
  readonly host: string;
  readonly refusedBecause: string;
}

/** The results of polling every target once. */
export interface Round {
  readonly at: Date;
  readonly coordinators: readonly Scrape[];
  readonly gateways: readonly Scrape[];
  readonly workers: readonly Scrape[];
  /** The leader's worker list, or undefined if it could not be fetched. */
  readonly listed: readonly ListedWorker[] | undefined;
  readonly listProblem: string | undefined;
}

type Count = number | null;

export interface CoordinatorRow {
  readonly url: string;
  readonly health: Scrape['health'];
  readonly id: string | null;
  readonly state: string | null;
  readonly term: Count;
  readonly commit_index: Count;
  readonly applied_index: Count;
  /** The highest commit index among the polled coordinators, minus this coordinator's applied index. */
  readonly lag_entries: Count;
  readonly workers: Count;
  readonly capacity_total: Count;
  readonly capacity_used: Count;
  readonly problems: readonly string[];
}

export interface WorkerRow {
  readonly id: string;
  /** `active`, `suspect`, `dead` or `not registered`; null if the leader did not list the worker. */
  readonly state: string | null;
  readonly used: Count;
  readonly slots: Count;
  readonly tasks_per_s: Count;
  readonly version: string | null;
  readonly host: string | null;
  /** Health reported by the worker's HTTP port, or null if that port is not polled. */
  readonly health: Scrape['health'] | null;
  readonly refused_because: string;
}

export interface Frame {
  readonly at: string;
  /** Seconds since the previous frame, or null for the first frame. */
  readonly interval_s: Count;
  readonly leader: string | null;
  readonly database: 'ok' | 'unavailable' | 'unknown';
  readonly coordinators: readonly CoordinatorRow[];
  /** Replication lag of each peer, as reported by the leader. */
  readonly peers: readonly { readonly node: string; readonly lag_entries: number }[];
  readonly queue: {
    /** Number of pending tasks in the database when the leader last counted them. */
    readonly pending: Count;
    readonly leased: Count;
    /** Number of submitted proofs that are waiting for the leader to verify them. */
    readonly verifying: Count;
    /** Number of committed changes that the leader has not yet written to the database. */
    readonly outbox: Count;
    /**
     * Mean time in seconds from a task's submission to its first assignment to a worker, for tasks first assigned since
     * the previous frame.
     */
    readonly wait_s: Count;
    readonly workers_wanted: Count;
  };
  readonly throughput: {
    readonly submitted_per_s: Count;
    readonly leased_per_s: Count;
    readonly completed_per_s: Count;
    readonly failed_per_s: Count;
    readonly retried_per_s: Count;
    /**
     * Mean time in seconds between a task's assignment and the acceptance of its proof, for tasks completed since the
     * previous frame.
     */
    readonly task_s: Count;
  };
  readonly capacity: { readonly total: Count; readonly used: Count; readonly available: Count };
  readonly workers: {
    readonly total: Count;
    readonly active: Count;
    readonly suspect: Count;
    readonly dead: Count;
    readonly list: readonly WorkerRow[];
    /** Reason why the leader's worker list is unavailable. */
    readonly problem: string | null;
  };
  readonly gateways: readonly {
    readonly url: string;
    readonly health: Scrape['health'];
    readonly requests_per_s: Count;
    readonly problems: readonly string[];
  }[];
}

export function frameOf(now: Round, before: Round | undefined): Frame {
  const leader = now.coordinators.find(
    ({ health, body }) => health !== 'unavailable' && fields(body.raft).is_leader === true,
  );
  const highestCommit = Math.max(0, ...now.coordinators.map(({ body }) => count(fields(body.raft).commit_index) ?? 0));
  const counts = fields(leader?.body.workers);
  const capacity = fields(leader?.body.capacity);
  const coordinators = pairs(now.coordinators, before?.coordinators);
  const gateways = pairs(now.gateways, before?.gateways);
  const totalRate = (name: string, labels?: Readonly<Record<string, string>>, sources = coordinators): Count =>
    total(sources.map((pair) => rate(pair, name, labels)));
  return {
    at: now.at.toISOString(),
    interval_s: before === undefined ? null : rounded((now.at.getTime() - before.at.getTime()) / 1_000),
    leader: leader === undefined ? null : text(leader.body.coordinator_id),
    database: databaseOf([...now.coordinators, ...now.gateways]),
    coordinators: now.coordinators.map((target) => coordinatorRow(target, highestCommit)),
    peers: (leader?.metrics?.all('raft_peer_lag_entries') ?? []).map(({ labels, value }) => ({
      node: labels.peer ?? '',
      lag_entries: value,
    })),
    queue: {
      pending: leader?.metrics?.sum('coordinator_queue_depth') ?? null,
      leased: count(capacity.used),
      verifying: leader?.metrics?.sum('coordinator_verify_waiting') ?? null,
      outbox: count(leader?.body.outbox),
      wait_s: mean(coordinators, 'coordinator_queue_wait_seconds'),
      workers_wanted: leader?.metrics?.sum('coordinator_workers_wanted') ?? null,
    },
    throughput: {
      submitted_per_s: totalRate('gateway_submissions_total', { outcome: 'created' }, gateways),
      leased_per_s: totalRate('coordinator_assignments_total'),
      completed_per_s: totalRate('coordinator_tasks_total', { outcome: 'completed' }),
      failed_per_s: totalRate('coordinator_tasks_total', { outcome: 'failed' }),
      retried_per_s: totalRate('coordinator_retries_total'),
      task_s: mean(coordinators, 'coordinator_task_seconds'),
    },
    capacity: { total: count(capacity.total), used: count(capacity.used), available: count(capacity.available) },
    workers: {
      total: count(counts.total),
      active: count(counts.active),
      suspect: count(counts.suspect),
      dead: count(counts.dead),
      list: workerRows(now, before),
      problem: now.listProblem ?? null,
    },
    gateways: gateways.map((pair) => ({
      url: pair.now.url,
      health: pair.now.health,
      requests_per_s: rate(pair, 'gateway_http_requests_total'),
      problems: problemsOf(pair.now.body),
    })),
  };
}

function coordinatorRow({ url, health, body }: Scrape, highestCommit: number): CoordinatorRow {
  const raft = fields(body.raft);
  const applied = count(raft.applied_index);
  const capacity = fields(body.capacity);
  return {
    url,
    health,
    id: text(body.coordinator_id),
    state: text(raft.state),
    term: count(raft.term),
    commit_index: count(raft.commit_index),
    applied_index: applied,
    lag_entries: applied === null ? null : Math.max(0, highestCommit - applied),
    workers: count(fields(body.workers).total),
    capacity_total: count(capacity.total),
    capacity_used: count(capacity.used),
    problems: problemsOf(body),
  };
}

/** Merges the leader's worker list with the data scraped from the workers. */
function workerRows(now: Round, before: Round | undefined): WorkerRow[] {
  const scrapes = pairs(now.workers, before?.workers);
  const rows = new Map<string, WorkerRow>();
  for (const { workerId: id, liveness, registered, used, slots, softwareVersion, host, refusedBecause } of now.listed ??
    []) {
    const state = registered ? liveness : 'not registered';
    const known = { id, state, used, slots, version: softwareVersion, host, refused_because: refusedBecause };
    rows.set(id, { ...known, tasks_per_s: null, health: null });
  }
  for (const pair of scrapes) {
    const { body, health, url } = pair.now;
    const id = text(body.worker_id) ?? url;
    const own = { used: count(body.running), slots: count(body.slots), version: null, host: null, refused_because: '' };
    const listed = rows.get(id) ?? { id, state: null, ...own };
    rows.set(id, { ...listed, health, tasks_per_s: rate(pair, 'worker_tasks_total', { outcome: 'completed' }) });
  }
  return [...rows.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
}

const DATABASE_CODE = 'database_unavailable';

function databaseOf(scrapes: readonly Scrape[]): Frame['database'] {
  const reported = scrapes.filter(({ health }) => health !== 'unavailable');
  if (reported.some(({ body }) => JSON.stringify(body).includes(DATABASE_CODE))) return 'unavailable';
  return reported.some(({ health }) => health === 'ok') ? 'ok' : 'unknown';
}

/** Extracts problem descriptions from a coordinator's `problems` or a gateway's `checks`. */
function problemsOf(body: Fields): string[] {
  if (Array.isArray(body.problems)) {
    return body.problems.map((problem) => text(fields(problem).message) ?? String(problem));
  }
  return Object.entries(fields(body.checks)).flatMap(([part, reported]) =>
    reported === 'ok' ? [] : [`${part}: ${String(reported)}`],
  );
}

interface Pair {
  readonly now: Scrape;
  /** The previous scrape of the same URL. Undefined if there is none or if the process start time has changed. */
  readonly before: Scrape | undefined;
}

function pairs(now: readonly Scrape[], before: readonly Scrape[] | undefined): Pair[] {
  const startOf = (scrapes: Scrape | undefined) => scrapes?.metrics?.sum('process_start_time_seconds');
  return now.map((target) => {
    const last = before?.find(({ url }) => url === target.url);
    return { now: target, before: startOf(last) === startOf(target) ? last : undefined };
  });
}

/**
 * Returns a counter's increase between two scrapes, or null if either scrape has no metrics. A missing series counts as
 * zero.
 */
function increase({ now, before }: Pair, name: string, labels?: Readonly<Record<string, string>>): Count {
  if (now.metrics === undefined || before?.metrics === undefined) return null;
  return Math.max(0, (now.metrics.sum(name, labels) ?? 0) - (before.metrics.sum(name, labels) ?? 0));
}

function rate(pair: Pair, name: string, labels?: Readonly<Record<string, string>>): Count {
  const delta = increase(pair, name, labels);
  const elapsedMs = pair.now.atMs - (pair.before?.atMs ?? 0);
  return delta === null || elapsedMs <= 0 ? null : rounded((delta * 1_000) / elapsedMs);
}

/** Returns the mean of a histogram's observations since the previous frame. */
function mean(sources: readonly Pair[], name: string): Count {
  const sum = total(sources.map((pair) => increase(pair, `${name}_sum`)));
  const observed = total(sources.map((pair) => increase(pair, `${name}_count`)));
  return sum === null || observed === null || observed === 0 ? null : rounded(sum / observed);
}

function total(values: readonly Count[]): Count {
  const known = values.filter((value) => value !== null);
  return known.length === 0 ? null : rounded(known.reduce((sum, value) => sum + value, 0));
}

const rounded = (value: number): number => Number(value.toFixed(3));
const count = (value: unknown): Count => (typeof value === 'number' && Number.isFinite(value) ? value : null);
const text = (value: unknown): string | null => (typeof value === 'string' && value !== '' ? value : null);
