/**
 * Divides a fixed amount between owners with a dynamic threshold (Choudhury and Hahne, 1998): an owner may take more
 * only while it holds less than the amount that is free. One owner therefore gets half, each of n owners gets
 * 1 / (n + 1), and some is left for a newcomer. The total is exceeded by at most the last amount taken.
 */
export class SharedBudget {
  readonly #total: number;
  readonly #held = new Map<string, number>();
  #used = 0;

  constructor(total: number) {
    this.#total = total;
  }

  get used(): number {
    return this.#used;
  }

  allows(owner: string): boolean {
    return (this.#held.get(owner) ?? 0) < this.#total - this.#used;
  }

  /** Records that an owner takes a whole amount, or returns it if the amount is negative. */
  add(owner: string, amount: number): void {
    const held = (this.#held.get(owner) ?? 0) + amount;
    if (held === 0) this.#held.delete(owner);
    else this.#held.set(owner, held);
    this.#used += amount;
  }

  clear(): void {
    this.#held.clear();
    this.#used = 0;
  }
}
