/** An indexed binary min-heap: adding, moving and removing an item each take logarithmic time. */

interface Entry<Item> {
  readonly item: Item;
  key: number;
  position: number;
}

export class Heap<Item> {
  readonly #entries: Entry<Item>[] = [];
  readonly #byItem = new Map<Item, Entry<Item>>();
  readonly #winsTie: (a: Item, b: Item) => boolean;

  /** `winsTie` returns whether `a` precedes `b` if their keys are equal. */
  constructor(winsTie: (a: Item, b: Item) => boolean) {
    this.#winsTie = winsTie;
  }

  get size(): number {
    return this.#entries.length;
  }

  get first(): Item | undefined {
    return this.#entries[0]?.item;
  }

  has(item: Item): boolean {
    return this.#byItem.has(item);
  }

  /** Adds an item, or changes its key. */
  set(item: Item, key: number): void {
    let entry = this.#byItem.get(item);
    if (entry === undefined) {
      entry = { item, key, position: this.#entries.length };
      this.#entries.push(entry);
      this.#byItem.set(item, entry);
    } else if (entry.key === key) return;
    entry.key = key;
    this.#restoreOrder(entry);
  }

  delete(item: Item): void {
    const entry = this.#byItem.get(item);
    if (entry === undefined) return;
    this.#byItem.delete(item);
    const last = this.#entries.pop() as Entry<Item>;
    if (last === entry) return;
    last.position = entry.position;
    this.#entries[last.position] = last;
    this.#restoreOrder(last);
  }

  /** Returns the first `count` items whose keys are at most `keyMax`, in order. The cost depends only on `count`. */
  lowest(count: number, keyMax = Number.POSITIVE_INFINITY): Item[] {
    const items: Item[] = [];
    const frontier = this.#entries.slice(0, 1);
    while (items.length < count && frontier.length > 0) {
      const entry = frontier.reduce((best, other) => (this.#precedes(other, best) ? other : best));
      if (entry.key > keyMax) break;
      items.push(entry.item);
      if (items.length === count) break;
      const left = 2 * entry.position + 1;
      frontier.splice(frontier.indexOf(entry), 1, ...this.#entries.slice(left, left + 2));
    }
    return items;
  }

  #precedes(a: Entry<Item>, b: Entry<Item>): boolean {
    return a.key === b.key ? this.#winsTie(a.item, b.item) : a.key < b.key;
  }

  #restoreOrder(entry: Entry<Item>): void {
    const entries = this.#entries;
    while (entry.position > 0) {
      const parent = entries[(entry.position - 1) >> 1] as Entry<Item>;
      if (!this.#precedes(entry, parent)) break;
      this.#swap(entry, parent);
    }
    for (;;) {
      const left = entries[2 * entry.position + 1];
      const right = entries[2 * entry.position + 2];
      const child = left !== undefined && right !== undefined && this.#precedes(right, left) ? right : left;
      if (child === undefined || !this.#precedes(child, entry)) return;
      this.#swap(entry, child);
    }
  }

  #swap(a: Entry<Item>, b: Entry<Item>): void {
    const { position } = a;
    a.position = b.position;
    b.position = position;
    this.#entries[a.position] = a;
    this.#entries[b.position] = b;
  }
}
