/**
 * Limits the tasks, and so the private inputs, that a worker may hold, according to its identity's trust
 * (state/trust.ts). All inputs come from the replicated state, so a new leader computes the same limits.
 *
 * An identity has an account, and so do the unproven identities of an invitation together. A worker needs room in each
 * account that applies to it.
 */
import type { CircuitCatalog } from '../circuits.ts';
import type { Replica } from '../replica.ts';
import {
  FIRST_PAUSE_MS,
  isLive,
  isPaused,
  isRecent,
  maySee,
  recallOf,
  standingOf,
  TRUST_MAX,
  tasksOf,
  unprovedOf,
  type Worker,
} from '../state/index.ts';

export interface AllowancesOptions {
  readonly replica: Pick<Replica, 'state'>;
  readonly catalog: Pick<CircuitCatalog, 'cached'>;
  /** Number of tasks that a new identity may hold. */
  readonly initialAllowance: number;
  readonly wallNow: () => number;
}

/** Accepted proofs that double an allowance. */
const PROOFS_PER_DOUBLING = 3;
/** Limit on the failed tasks that await another identity's result, even for a fully trusted identity. */
const DOUBTED_TASKS_MAX = 128;

type Member = Pick<Worker, 'identity' | 'invitation'>;

/** What one worker adds to its accounts. */
interface Share extends Member {
  readonly isProven: boolean;
  /** Leased and planned tasks, by owner. */
  readonly leased: Counts;
}

type Counts = Map<string, number>;
/** Tasks by account and owner. An account is an identity or an invitation, and only an invitation contains a colon. */
type Accounts = Map<string, Counts>;

function add(counts: Counts, key: string, change: number): void {
  const count = (counts.get(key) ?? 0) + change;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}

function addTasks(accounts: Accounts, account: string, owner: string, change: number): void {
  const byOwner: Counts = accounts.get(account) ?? new Map();
  add(byOwner, owner, change);
  if (byOwner.size === 0) accounts.delete(account);
  else accounts.set(account, byOwner);
}

const accountsOf = ({ identity, invitation }: Member, isProven: boolean): string[] =>
  isProven ? [identity] : [identity, invitation];

/** The failures of an owner's registered circuits count against an invitation only for that owner. */
const refutedKey = (invitation: string, author?: string): string =>
  author === undefined ? invitation : `${invitation} ${author}`;

export class Allowances {
  readonly #options: AllowancesOptions;
  readonly #shares = new Map<string, Share>();
  /** Leased and planned tasks, except those of identities whose allowance is unlimited. */
  readonly #leased: Accounts = new Map();
  /** Registered proven workers, by invitation. */
  readonly #proven: Counts = new Map();
  /** Recent refuted failures of unproven identities, by `refutedKey`. */
  readonly #refuted: Counts = new Map();
  /** Recently failed tasks that have not ended. */
  readonly #doubted: Accounts = new Map();

  constructor(options: AllowancesOptions) {
    this.#options = options;
  }

  /** Reads a worker's leases and trust from the replicated state. */
  update(workerId: string): void {
    const { state } = this.#options.replica;
    const worker = state.workers.get(workerId);
    const { identity = '', invitation = '' } = worker ?? {};
    this.#setShare(workerId, worker && { identity, invitation, leased: new Map(), isProven: this.#isProven(worker) });
    if (this.of({ identity }) === Number.POSITIVE_INFINITY) return;
    // A recalled lease counts as a doubt instead, which leaves room for its task's retry.
    for (const task of tasksOf(state, workerId).filter(isLive))
      if (!recallOf(state, task)) this.plan(workerId, task.spec.owner, 1);
  }

  /** Counts an owner's tasks that are planned for a worker, until the next `update`. */
  plan(workerId: string, owner: string, tasks: number): void {
    const share = this.#shares.get(workerId);
    if (share === undefined || this.of(share) === Number.POSITIVE_INFINITY) return;
    add(share.leased, owner, tasks);
    for (const account of accountsOf(share, share.isProven)) addTasks(this.#leased, account, owner, tasks);
  }

  /** Reads the doubts from the replicated state. A doubt limits a worker for at most the length of a first pause. */
  countDoubts(): void {
    const { replica, catalog, wallNow } = this.#options;
    const nowMs = wallNow();
    this.#refuted.clear();
    this.#doubted.clear();
    for (const doubt of replica.state.doubts.values()) {
      if (!isRecent(doubt.atMs, FIRST_PAUSE_MS, nowMs)) continue;
      const isProven = this.#isProven(doubt);
      if (!isProven) add(this.#refuted, refutedKey(doubt.invitation, doubt.author), doubt.refuted);
      for (const { owner, circuitDigest } of Object.values(doubt.open)) {
        // No worker will prove or fail a task of a suspended circuit.
        if (catalog.cached(circuitDigest)?.isSuspended === true) continue;
        for (const account of accountsOf(doubt, isProven)) addTasks(this.#doubted, account, owner, 1);
      }
    }
  }

  /** Returns the number of tasks that an identity may hold, which is infinite if it is fully trusted. */
  of({ identity }: Pick<Member, 'identity'>): number {
    const { replica, initialAllowance } = this.#options;
    const { trust, strikes } = standingOf(replica.state, identity);
    if (trust === 0) return Math.max(1, initialAllowance - strikes);
    if (trust === TRUST_MAX) return Number.POSITIVE_INFINITY;
    return Math.round(initialAllowance * 2 ** (trust / PROOFS_PER_DOUBLING));
  }

  /** Returns the number of further tasks that a worker may be leased now. */
  room(worker: Member): number {
    const own = this.of(worker) - this.#leasedBy(worker.identity);
    if (this.#isProven(worker)) return Math.max(0, own);
    return Math.max(0, Math.min(own, this.#shared(worker) - this.#leasedBy(worker.invitation)));
  }

  /**
   * Returns whether a worker may receive the first attempt of an owner's task. A failed task keeps its place in the
   * allowance until it ends; otherwise a worker could read the whole queue before its first failure is refuted.
   * Retries are exempt, because they settle the doubts.
   */
  admits(worker: Member, owner: string): boolean {
    if (!this.#admits(worker.identity, this.of(worker), owner)) return false;
    return this.#isProven(worker) || this.#admits(worker.invitation, this.#shared(worker), owner);
  }

  /**
   * Returns whether an owner's first attempts should go to other workers for some minutes: the worker is paused for
   * that owner, or has seen too many inputs without proving any.
   */
  bars(worker: Member, owner: string): boolean {
    const { replica, initialAllowance, wallNow } = this.#options;
    const standing = standingOf(replica.state, worker.identity);
    if (standing.authors?.some((author) => author.owner === owner && isPaused(author, wallNow()))) return true;
    if (standing.trust > 0 || initialAllowance === Number.POSITIVE_INFINITY) return false;
    const refuted = this.#refuted.get(refutedKey(worker.invitation, owner));
    if (refuted !== undefined && refuted > this.#unspent(worker)) return true;
    const seen = unprovedOf(standing, wallNow()).map((task) => task.owner);
    for (const [holder, count] of this.#leased.get(worker.identity) ?? []) seen.push(...Array(count).fill(holder));
    return !maySee(seen, owner);
  }

  /** Returns whether a worker's identity is paused, the unproven workers of its invitation are, or it is for an owner. */
  pauseOf(worker: Member): 'identity' | 'invitation' | 'owner' | undefined {
    const { replica, wallNow } = this.#options;
    const standing = standingOf(replica.state, worker.identity);
    if (standing.pauses > 0 && isPaused(standing, wallNow())) return 'identity';
    if (standing.trust === 0 && this.#unspent(worker) < 0) return 'invitation';
    return standing.authors?.some((author) => isPaused(author, wallNow())) ? 'owner' : undefined;
  }

  /** Another owner's failed and leased tasks count for at most half of an allowance, so they cannot keep `owner` out. */
  #admits(account: string, allowance: number, owner: string): boolean {
    const byOwner = this.#doubted.get(account);
    if (byOwner === undefined) return true;
    const limit = Math.min(allowance, DOUBTED_TASKS_MAX);
    const tasks = new Map(byOwner);
    for (const [holder, count] of this.#leased.get(account) ?? []) add(tasks, holder, count);
    let used = 0;
    for (const [holder, count] of tasks) used += holder === owner ? count : Math.min(count, limit / 2);
    return used < limit && (byOwner.get(owner) ?? 0) < limit / 2;
  }

  #leasedBy(account: string): number {
    let tasks = 0;
    for (const count of this.#leased.get(account)?.values() ?? []) tasks += count;
    return tasks;
  }

  /** Each proven worker adds one task to its invitation's allowance, so an honest fleet doubles with each proof time. */
  #unspent({ invitation }: Member): number {
    return this.#options.initialAllowance + (this.#proven.get(invitation) ?? 0) - (this.#refuted.get(invitation) ?? 0);
  }

  /** Returns the allowance that an invitation's unproven workers share. One task is left after a single crash. */
  #shared(worker: Member): number {
    return Math.max(1, this.#unspent(worker));
  }

  #isProven({ identity }: Member): boolean {
    return standingOf(this.#options.replica.state, identity).trust > 0;
  }

  #setShare(workerId: string, share: Share | undefined): void {
    this.#count(this.#shares.get(workerId), -1);
    this.#count(share, 1);
    if (share === undefined) this.#shares.delete(workerId);
    else this.#shares.set(workerId, share);
  }

  #count(share: Share | undefined, sign: number): void {
    if (share === undefined) return;
    if (share.isProven) add(this.#proven, share.invitation, sign);
    for (const [owner, tasks] of share.leased) {
      for (const account of accountsOf(share, share.isProven)) addTasks(this.#leased, account, owner, sign * tasks);
    }
  }
}
