/**
 * Weighted fair queuing between owners. Based on start-time fair queuing (Goyal, Vin and Cheng, SIGCOMM 1996).
 *
 * Each owner has a tag: the proving time charged to the owner, divided by the owner's weight. The backlogged owner with
 * the lowest tag gets the next free slot. A task is charged its estimated time when it is leased, and the charge
 * follows the measured time while the task runs and when the lease ends, so a wrong estimate gains an owner nothing.
 *
 * An owner that becomes backlogged starts level with the owners that are being served. Idle time therefore earns no
 * credit, and the owner's first task does not wait for another owner's backlog.
 *
 * Only time on shared workers is charged. Owners whose tags advanced on separate workers could not be compared.
 */
import { Heap } from './heap.ts';
import { ReadyMarks } from './ready-scan.ts';

/**
 * Maximum amount by which the tag of an owner whose tasks cannot use the free slots falls behind. Without a limit, that
 * owner would later take all workers for as long as it had waited.
 */
export const CREDIT_MS_MAX = 10_000;

/** The scheduler's record of one owner. */
export interface Account {
  readonly owner: string;
  readonly marks: ReadyMarks;
  tag: number;
  /** Whether the owner may have ready tasks. */
  isBacklogged: boolean;
  /** Sequence number of the activation that made the owner backlogged. At equal tags, the earlier owner goes first. */
  since: number;
  /** Sequence number of the owner's latest activation. */
  activation: number;
  /** Number of tasks whose charges are not yet settled. */
  unsettled: number;
  /** Number of extra rows that the next scan reads to fill chunks: twice the tasks that joined one in the last scan. */
  chunkRows: number;
  /** Whether the owner had dedicated workers at its last scan since `reload`. This only saves queries. */
  isDedicated: boolean;
  /** Sequence number of the owner's latest chunk on a worker that is limited to owners. */
  limitedTurn: number;
}

export class FairQueue {
  readonly #accounts = new Map<string, Account>();
  /** The backlogged owners, except those that the current pass has set aside. */
  readonly #turns = new Heap<Account>((a, b) => a.since < b.since);
  readonly #setAside = new Set<Account>();
  readonly #charges = new Map<string, { readonly account: Account; readonly estimatedMs: number; chargedMs: number }>();
  #weights: ReadonlyMap<string, number> = new Map();
  /** The highest tag at which an owner has been served. */
  #virtualMs = 0;
  /** The last sequence number given to an activation or a limited turn. */
  #sequence = 0;

  get hasBacklog(): boolean {
    return this.#turns.size + this.#setAside.size > 0;
  }

  /** The tag of the owners that are being served. It is below the virtual time after an estimate was refunded. */
  get #servedTag(): number {
    return Math.min(this.#virtualMs, this.#turns.first?.tag ?? this.#virtualMs);
  }

  /** Returns whether an owner may have ready tasks. */
  isBacklogged(owner: string): boolean {
    return this.#accounts.get(owner)?.isBacklogged === true;
  }

  /** Returns whether an owner's turn on the shared workers comes before that of each rival. */
  precedes(owner: string, rivals: readonly string[]): boolean {
    const tag = this.#accounts.get(owner)?.tag ?? this.#servedTag;
    const accounts = rivals.flatMap((rival) => this.#accounts.get(rival) ?? []);
    return accounts.every((rival) => rival.isDedicated || rival.tag >= tag);
  }

  /** The owner whose turn it is. */
  get first(): Account | undefined {
    return this.#turns.first;
  }

  /** Returns the first `count` owners in the order of their turns. */
  next(count: number): Account[] {
    return this.#turns.lowest(count);
  }

  /** Returns those of the owners that are backlogged, least recently served by a limited worker first. */
  limitedTurns(owners: readonly string[]): Account[] {
    const accounts = owners.map((owner) => this.#accounts.get(owner)).filter((account) => account !== undefined);
    return accounts.filter(({ isBacklogged }) => isBacklogged).sort((a, b) => a.limitedTurn - b.limitedTurn);
  }

  /** Records that an owner receives a slot of a limited worker. */
  serveLimited(account: Account): void {
    this.#sequence += 1;
    account.limitedTurn = this.#sequence;
  }

  /** Records that an owner may have ready tasks. */
  activate(owner: string): Account {
    const account = this.#accounts.get(owner) ?? newAccount(owner);
    this.#accounts.set(owner, account);
    this.#sequence += 1;
    account.activation = this.#sequence;
    if (account.isBacklogged) return account;
    account.isBacklogged = true;
    account.since = account.activation;
    account.tag = Math.max(account.tag, this.#servedTag);
    this.#turns.set(account, account.tag);
    return account;
  }

  /** Records that an owner has no ready tasks. */
  deactivate(account: Account): void {
    account.isBacklogged = false;
    this.#setAside.delete(account);
    this.#turns.delete(account);
  }

  /** Gives a backlogged owner no more turns until `endPass`. */
  setAside(account: Account): void {
    this.#turns.delete(account);
    this.#setAside.add(account);
  }

  endPass(): void {
    const tagMin = this.#servedTag - CREDIT_MS_MAX;
    for (const account of this.#setAside) {
      account.tag = Math.max(account.tag, tagMin);
      this.#turns.set(account, account.tag);
    }
    this.#setAside.clear();
  }

  /**
   * Activates the owners that have pending tasks, makes their scans start at the head of the queue, and replaces the
   * weights. An owner without a weight has weight 1. Forgets idle owners that owe nothing.
   */
  reload(owners: readonly string[], weights: ReadonlyMap<string, number>): void {
    this.#weights = weights;
    for (const owner of owners) this.activate(owner);
    const isIdle = !this.hasBacklog;
    for (const account of this.#accounts.values()) {
      account.marks.clear();
      account.isDedicated = false;
      if (account.isBacklogged || account.unsettled > 0) continue;
      const owesNothing = isIdle || account.tag <= this.#virtualMs;
      if (owesNothing) this.#accounts.delete(account.owner);
    }
  }

  /** Advances the virtual time to the tag of an owner that receives a slot. */
  serve({ tag }: Account): void {
    this.#virtualMs = Math.max(this.#virtualMs, tag);
  }

  /** Charges an owner for proving time. A negative time is a refund. */
  charge(account: Account, ms: number): void {
    account.tag += ms / (this.#weights.get(account.owner) ?? 1);
    if (this.#turns.has(account)) this.#turns.set(account, account.tag);
  }

  /** Like `charge`, by name. Ignores an owner that has no account. */
  chargeOwner(owner: string, ms: number): void {
    const account = this.#accounts.get(owner);
    if (account !== undefined) this.charge(account, ms);
  }

  /** Charges an owner `estimatedMs` for each task that is being leased. The caller must eventually `settle` each. */
  chargeTasks(account: Account, tasks: readonly { readonly id: string }[], estimatedMs: number): void {
    for (const { id } of tasks) {
      this.settle(id, undefined);
      this.#charges.set(id, { account, estimatedMs, chargedMs: estimatedMs });
    }
    account.unsettled += tasks.length;
    this.charge(account, tasks.length * estimatedMs);
  }

  /** Charges a running task for `runningMs` in total, if that exceeds its estimate. */
  accrue(taskId: string, runningMs: number): void {
    const charged = this.#charges.get(taskId);
    if (charged === undefined) return;
    const ms = Math.max(charged.estimatedMs, runningMs);
    this.charge(charged.account, ms - charged.chargedMs);
    charged.chargedMs = ms;
  }

  /** Replaces a task's estimated time with `measuredMs`, if that is known. Ignores a task that was not charged. */
  settle(taskId: string, measuredMs: number | undefined): void {
    const charged = this.#charges.get(taskId);
    if (charged === undefined) return;
    this.#charges.delete(taskId);
    charged.account.unsettled -= 1;
    this.charge(charged.account, (measuredMs ?? charged.estimatedMs) - charged.chargedMs);
  }
}

const newAccount = (owner: string): Account => ({
  owner,
  marks: new ReadyMarks(owner),
  tag: Number.NEGATIVE_INFINITY,
  isBacklogged: false,
  since: 0,
  activation: 0,
  unsettled: 0,
  chunkRows: 0,
  isDedicated: false,
  limitedTurn: 0,
});
