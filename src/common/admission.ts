/**
 * Admission control for a resource that owners share within one process, such as memory, connections or slots.
 *
 * An owner may hold half of what the other owners leave, rounded up. An owner that is alone gets half of the total, a
 * second owner a quarter, and so on, so that a few owners at their bounds still leave room for another. This is the
 * dynamic threshold of Choudhury and Hahne ("Dynamic queue length thresholds for shared-memory packet switches", 1998).
 */
import { ZkraftError } from './core/errors.ts';

export interface ResourceOptions {
  /** The amount for all owners together. */
  readonly total: number;
  /** A limit for one owner, if it is lower than half of the total. */
  readonly ownerMax?: number;
  /** What is counted, in the plural, for error messages: `open long polls`. */
  readonly unit: string;
  /** What a rejected client can do, for error messages. Default: `retry later`. */
  readonly remedy?: string;
  readonly onRejected?: () => void;
}

/** An amount of a resource that one owner holds. */
export interface Grant {
  /** Adds to the amount, or throws `rate_limited` and keeps the present amount. Does nothing after `release`. */
  grow(amount: number): void;
  /** Idempotent. */
  release(): void;
}

interface Waiter {
  readonly key: string | undefined;
  readonly admit: () => void;
}

/** Maximum number of one owner's callers that wait for one resource. */
const OWNER_WAITERS_MAX = 1_024;

export class SharedResource {
  readonly #options: ResourceOptions;
  readonly #held = new Map<string, number>();
  /** Each owner's waiters in order of arrival. The owner that was served longest ago comes first. */
  readonly #waiters = new Map<string, Set<Waiter>>();
  readonly #busyKeys = new Set<string | undefined>();
  #used = 0;

  constructor(options: ResourceOptions) {
    this.#options = options;
  }

  /** The amount that all owners hold. */
  get used(): number {
    return this.#used;
  }

  /** The share of an owner that is alone. A larger amount is never granted. */
  get shareMax(): number {
    return this.#shareBeside(0);
  }

  heldBy(owner: string): number {
    return this.#held.get(owner) ?? 0;
  }

  /** Returns whether `acquire` would succeed. */
  hasRoom(owner: string, amount = 1): boolean {
    return (this.#held.get(owner) ?? 0) + amount <= this.#shareOf(owner);
  }

  /** Grants `amount`, or throws `rate_limited` if the amount would exceed the owner's share. */
  acquire(owner: string, amount = 1): Grant {
    return this.#grant(owner, amount, undefined);
  }

  /** Counts `amount` permanently, whatever the owner's share. For a caller that counts afresh instead of releasing. */
  count(owner: string, amount: number): void {
    this.#add(owner, amount);
  }

  /**
   * Grants one unit as soon as the owner's share allows it, or rejects with `rate_limited` after `timeoutMs`. Owners
   * take turns. Callers with the same `key` are served in order and one at a time, and hold nothing while they wait.
   */
  async wait(owner: string, timeoutMs: number, key?: string): Promise<Grant> {
    // No waiter is ever left eligible, so this caller overtakes none.
    if (this.hasRoom(owner) && !this.#busyKeys.has(key)) return this.#grant(owner, 1, key);
    const waiters = this.#waiters.get(owner) ?? new Set();
    if (waiters.size >= OWNER_WAITERS_MAX) throw this.#reject(owner);
    this.#waiters.set(owner, waiters);
    return await new Promise((resolve, reject) => {
      const leave = (): void => {
        clearTimeout(timer);
        waiters.delete(waiter);
        if (waiters.size === 0) this.#waiters.delete(owner);
      };
      const timer = setTimeout(() => {
        leave();
        reject(this.#reject(owner, this.#busyKeys.has(key)));
      }, timeoutMs);
      const admit = (): void => {
        this.#waiters.delete(owner);
        this.#waiters.set(owner, waiters);
        leave();
        resolve(this.#grant(owner, 1, key));
      };
      const waiter = { key, admit };
      waiters.add(waiter);
    });
  }

  #shareOf(owner: string): number {
    return this.#shareBeside(this.#used - this.heldBy(owner));
  }

  #shareBeside(others: number): number {
    const { total, ownerMax = total } = this.#options;
    return Math.min(ownerMax, Math.ceil((total - others) / 2));
  }

  #grant(owner: string, amount: number, key: string | undefined): Grant {
    let granted = 0;
    let isReleased = false;
    const grow = (more: number): void => {
      if (isReleased || more === 0) return;
      if (!this.hasRoom(owner, more)) throw this.#reject(owner);
      granted += more;
      this.#add(owner, more);
    };
    const release = (): void => {
      if (isReleased) return;
      isReleased = true;
      this.#add(owner, -granted);
      this.#busyKeys.delete(key);
      while (this.#admitNext());
    };
    grow(amount);
    if (key !== undefined) this.#busyKeys.add(key);
    return { grow, release };
  }

  #add(owner: string, amount: number): void {
    this.#used += amount;
    const held = (this.#held.get(owner) ?? 0) + amount;
    if (held === 0) this.#held.delete(owner);
    else this.#held.set(owner, held);
  }

  /** Admits the first eligible waiter, and returns whether there was one. */
  #admitNext(): boolean {
    for (const [owner, waiters] of this.#waiters) {
      if (!this.hasRoom(owner)) continue;
      for (const { key, admit } of waiters) {
        if (this.#busyKeys.has(key)) continue;
        admit();
        return true;
      }
    }
    return false;
  }

  #reject(owner: string, isKeyBusy = false): ZkraftError {
    const { total, unit, remedy = 'retry later', onRejected } = this.#options;
    onRejected?.();
    const problem = isKeyBusy
      ? `this request waited too long behind your earlier ${unit}`
      : `this request would exceed your share of the ${unit}, which is now ${this.#shareOf(owner)} of ${total}`;
    return new ZkraftError('rate_limited', problem, { remedy });
  }
}
