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
 * Owners whose tags advanced on separate workers could not be compared. An owner's own tag is therefore charged only for
 * the workers that any task may use, and nothing is charged for workers that are limited to owners. The lanes of a pool
 * have tags of their own, for their owners' time on that pool's workers.
 */
import type { LaneKey } from '../../store/index.ts';
import { Heap } from './heap.ts';
import { ReadyMarks } from './ready-scan.ts';

/**
 * Maximum amount by which the tag of an owner whose tasks cannot use the free slots falls behind. Without a limit, that
 * owner would later take all workers for as long as it had waited.
 */
export const CREDIT_MS_MAX = 10_000;

/** An account or a lane, as far as it is charged for proving time. */
export interface Payer extends LaneKey {
  tag: number;
  /** Number of tasks whose charges are not yet settled. */
  unsettled: number;
}

/** The scheduler's record of one owner. */
export interface Account extends Payer {
  /** The owner's lanes, by pool. */
  readonly lanes: Map<string | undefined, Lane>;
  /** Whether one of the lanes is backlogged. */
  isBacklogged: boolean;
  /** Sequence number of the activation that made the owner backlogged. At equal tags, the earlier owner goes first. */
  since: number;
  /** Whether the owner had dedicated workers at its last scan since `reload`. This only saves queries. */
  isDedicated: boolean;
  /** Sequence number of the owner's latest chunk on a worker that is limited to owners. */
  limitedTurn: number;
}

/** The scheduler's record of an owner's tasks that name one pool, or none. */
export interface Lane extends Payer {
  readonly account: Account;
  readonly marks: ReadyMarks;
  /** Whether the lane may have ready tasks. */
  isBacklogged: boolean;
  /** Sequence number of the lane's latest activation. */
  activation: number;
  /** Number of extra rows that the next scan reads to fill chunks: twice the tasks that joined one in the last scan. */
  chunkRows: number;
}

const newOrder = (): Heap<Account> => new Heap((a, b) => a.since < b.since);

/** An order of turns for some of the slots in one pass. The owner with the lowest key goes first. */
export interface Turns {
  readonly order: Heap<Account>;
  readonly keyOf: (account: Account) => number;
}

export function newTurns(accounts: readonly Account[], keyOf: Turns['keyOf']): Turns {
  const order = newOrder();
  for (const account of accounts) order.set(account, keyOf(account));
  return { order, keyOf };
}

export class FairQueue {
  readonly #accounts = new Map<string, Account>();
  /** The backlogged owners, except those that the latest pass has set aside. */
  readonly #turns = newOrder();
  readonly #setAside = new Set<Account>();
  /** The backlogged lanes of each pool that has any. */
  readonly #poolLanes = new Map<string, Set<Lane>>();
  readonly #charges = new Map<
    string,
    { readonly payers: readonly Payer[]; readonly estimatedMs: number; chargedMs: number }
  >();
  #weights: ReadonlyMap<string, number> = new Map();
  /** The highest tag at which an owner has been served, and the same for the lanes of each pool. */
  #virtualMs = 0;
  readonly #poolVirtualMs = new Map<string, number>();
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

  laneOf({ owner, pool }: LaneKey): Lane | undefined {
    return this.#accounts.get(owner)?.lanes.get(pool);
  }

  /** Returns whether a lane's turn comes before that of each rival. */
  precedes(key: LaneKey, rivals: readonly Lane[]): boolean {
    const lane = this.laneOf(key);
    return rivals.every((rival) =>
      lane?.pool !== undefined && rival.pool === lane.pool
        ? rival.tag >= lane.tag
        : rival.account.tag >= (lane?.account.tag ?? this.#servedTag),
    );
  }

  /** The owner whose turn it is. */
  get first(): Account | undefined {
    return this.#turns.first;
  }

  /** Returns the first `count` owners in the order of their turns. */
  next(count: number): Account[] {
    return this.#turns.lowest(count);
  }

  /** Returns the accounts of those of the owners that are backlogged. */
  backlogged(owners: readonly string[]): Account[] {
    return owners.flatMap((owner) => this.#accounts.get(owner) ?? []).filter(({ isBacklogged }) => isBacklogged);
  }

  /** The pools that have backlogged lanes. */
  get waitingPools(): string[] {
    return [...this.#poolLanes.keys()];
  }

  /** Returns the turns of the owners that have a backlogged lane in a pool, after limiting the credit of those lanes. */
  turnsIn(pool: string): Turns {
    const lanes = [...(this.#poolLanes.get(pool) ?? [])];
    for (const lane of lanes) lane.tag = Math.max(lane.tag, this.#virtualMsOf(lane) - CREDIT_MS_MAX);
    return newTurns(
      lanes.map(({ account }) => account),
      (account) => (account.lanes.get(pool) as Lane).tag,
    );
  }

  /** A number that is at least the `activation` of every lane so far. */
  get sequence(): number {
    return this.#sequence;
  }

  /** Records that an owner receives a slot of a limited worker. */
  serveLimited(account: Account): void {
    this.#sequence += 1;
    account.limitedTurn = this.#sequence;
  }

  /** Records that a lane may have ready tasks. */
  activate({ owner, pool }: LaneKey): Lane {
    const account = this.#accounts.get(owner) ?? newAccount(owner);
    const lane = account.lanes.get(pool) ?? newLane(account, pool);
    this.#accounts.set(owner, account);
    account.lanes.set(pool, lane);
    this.#sequence += 1;
    lane.activation = this.#sequence;
    if (!lane.isBacklogged && pool !== undefined) {
      lane.tag = Math.max(lane.tag, this.#virtualMsOf(lane));
      this.#poolLanes.set(pool, (this.#poolLanes.get(pool) ?? new Set<Lane>()).add(lane));
    }
    lane.isBacklogged = true;
    if (account.isBacklogged) return lane;
    account.isBacklogged = true;
    account.since = lane.activation;
    account.tag = Math.max(account.tag, this.#servedTag);
    this.#turns.set(account, account.tag);
    return lane;
  }

  /** Records that a lane has no ready tasks. */
  deactivate(lane: Lane): void {
    const { account, pool = '' } = lane;
    lane.isBacklogged = false;
    this.#poolLanes.get(pool)?.delete(lane);
    if (this.#poolLanes.get(pool)?.size === 0) this.#poolLanes.delete(pool);
    account.isBacklogged = [...account.lanes.values()].some(({ isBacklogged }) => isBacklogged);
    if (account.isBacklogged) return;
    this.#setAside.delete(account);
    this.#turns.delete(account);
  }

  /** Gives a backlogged owner no more turns until `beginPass`. Meanwhile, it does not hold back the tags of new owners. */
  setAside(account: Account): void {
    this.#turns.delete(account);
    this.#setAside.add(account);
  }

  beginPass(): void {
    for (const account of this.#setAside) this.#turns.set(account, account.tag);
    this.#setAside.clear();
  }

  endPass(): void {
    const tagMin = this.#servedTag - CREDIT_MS_MAX;
    for (const account of this.#setAside) account.tag = Math.max(account.tag, tagMin);
  }

  /**
   * Activates the lanes that have pending tasks, makes all scans start at the head of the queue, and replaces the weights.
   * An owner without a weight has weight 1. Forgets idle owners that owe nothing. `readAt` is the `sequence` from before
   * the lanes were read. A lane without workers is never scanned, so only this method finds it empty.
   */
  reload(lanes: readonly LaneKey[], weights: ReadonlyMap<string, number>, readAt: number): void {
    this.#weights = weights;
    for (const lane of lanes) this.activate(lane);
    for (const account of this.#accounts.values())
      for (const lane of account.lanes.values())
        if (lane.isBacklogged && lane.activation <= readAt) this.deactivate(lane);
    const isIdle = !this.hasBacklog;
    const owesNothing = (payer: Payer): boolean =>
      payer.unsettled === 0 && (isIdle || payer.tag <= this.#virtualMsOf(payer));
    for (const account of this.#accounts.values()) {
      for (const { marks } of account.lanes.values()) marks.clear();
      account.isDedicated = false;
      if (!account.isBacklogged && [account, ...account.lanes.values()].every(owesNothing))
        this.#accounts.delete(account.owner);
    }
  }

  #virtualMsOf({ pool }: Payer): number {
    return pool === undefined ? this.#virtualMs : (this.#poolVirtualMs.get(pool) ?? 0);
  }

  /** Advances the virtual time to the tag of a payer that receives a slot. */
  serve(payer: Payer): void {
    const virtualMs = Math.max(this.#virtualMsOf(payer), payer.tag);
    if (payer.pool === undefined) this.#virtualMs = virtualMs;
    else this.#poolVirtualMs.set(payer.pool, virtualMs);
  }

  /** Charges for proving time. A negative time is a refund. */
  charge(payer: Payer, ms: number): void {
    payer.tag += ms / (this.#weights.get(payer.owner) ?? 1);
    const account = this.#accounts.get(payer.owner);
    if (account === payer && this.#turns.has(account)) this.#turns.set(account, account.tag);
  }

  /** Like `charge`, by name. Ignores an owner that has no account. */
  chargeOwner(owner: string, ms: number): void {
    const account = this.#accounts.get(owner);
    if (account !== undefined) this.charge(account, ms);
  }

  /** Charges `estimatedMs` for each task that is being leased. The caller must eventually `settle` each. */
  chargeTasks(payers: readonly Payer[], tasks: readonly { readonly id: string }[], estimatedMs: number): void {
    for (const { id } of tasks) {
      this.settle(id, undefined);
      this.#charges.set(id, { payers, estimatedMs, chargedMs: estimatedMs });
    }
    for (const payer of payers) {
      payer.unsettled += tasks.length;
      this.charge(payer, tasks.length * estimatedMs);
    }
  }

  /** Charges a running task for `runningMs` in total, if that exceeds its estimate. */
  accrue(taskId: string, runningMs: number): void {
    const charged = this.#charges.get(taskId);
    if (charged === undefined) return;
    const ms = Math.max(charged.estimatedMs, runningMs);
    for (const payer of charged.payers) this.charge(payer, ms - charged.chargedMs);
    charged.chargedMs = ms;
  }

  /** Replaces a task's estimated time with `measuredMs`, if that is known. Ignores a task that was not charged. */
  settle(taskId: string, measuredMs: number | undefined): void {
    const charged = this.#charges.get(taskId);
    if (charged === undefined) return;
    this.#charges.delete(taskId);
    for (const payer of charged.payers) {
      payer.unsettled -= 1;
      this.charge(payer, (measuredMs ?? charged.estimatedMs) - charged.chargedMs);
    }
  }
}

const newAccount = (owner: string): Account => ({
  owner,
  tag: Number.NEGATIVE_INFINITY,
  unsettled: 0,
  lanes: new Map(),
  isBacklogged: false,
  since: 0,
  isDedicated: false,
  limitedTurn: 0,
});

const newLane = (account: Account, pool: string | undefined): Lane => ({
  owner: account.owner,
  pool,
  tag: Number.NEGATIVE_INFINITY,
  unsettled: 0,
  account,
  marks: new ReadyMarks({ owner: account.owner, pool }),
  isBacklogged: false,
  activation: 0,
  chunkRows: 0,
});
