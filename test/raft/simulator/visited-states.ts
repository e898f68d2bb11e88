/**
 * Records the states that the linearizability search has visited. Each consists of the set of operations linearized so
 * far (`TakenSet`) and the model state.
 *
 * The set's hash is updated incrementally, and entries with equal hashes are compared in full. The stored bit set omits
 * leading words whose bits are all 1 and trailing words whose bits are all 0, so an entry stays small even for a long
 * history.
 */

const FULL = 0xffffffff;

export class TakenSet {
  readonly words: Uint32Array;
  /** XOR of the hashes of all members. */
  hash = 0;

  constructor(size: number) {
    this.words = new Uint32Array(Math.ceil(size / 32));
  }

  /** Adds the member if it is absent, and removes it otherwise. */
  toggle(member: number): void {
    const word = member >>> 5;
    this.words[word] = (this.words[word] ?? 0) ^ (1 << (member & 31));
    this.hash ^= mix32(member + 1);
  }
}

interface Visit {
  readonly state: number;
  /** Number of leading 32-bit words of the bit set that are omitted from `words` because all their bits are set. */
  readonly from: number;
  readonly words: Uint32Array;
}

export class VisitedStates {
  readonly #byHash = new Map<number, Visit[]>();
  /** Numeric IDs of states, by state key. */
  readonly #states = new Map<string, number>();

  /**
   * Stores a copy of the operation set together with the model state. Returns false if that combination was already
   * stored.
   */
  add(taken: TakenSet, stateKey: string): boolean {
    const state = this.#number(stateKey);
    const { words } = taken;
    let from = 0;
    while (words[from] === FULL) from += 1;
    let end = words.length;
    while (end > from && words[end - 1] === 0) end -= 1;
    const hash = taken.hash ^ mix32(-1 - state);
    const bucket = this.#byHash.get(hash);
    const visit: Visit = { state, from, words: words.slice(from, end) };
    if (bucket === undefined) {
      this.#byHash.set(hash, [visit]);
      return true;
    }
    if (bucket.some((other) => isSame(other, visit))) return false;
    bucket.push(visit);
    return true;
  }

  #number(stateKey: string): number {
    const known = this.#states.get(stateKey);
    if (known !== undefined) return known;
    this.#states.set(stateKey, this.#states.size);
    return this.#states.size - 1;
  }
}

function isSame(a: Visit, b: Visit): boolean {
  if (a.state !== b.state || a.from !== b.from || a.words.length !== b.words.length) return false;
  return a.words.every((word, i) => word === b.words[i]);
}

/** Hashes a 32-bit integer with the MurmurHash3 finaliser. */
function mix32(number: number): number {
  let bits = Math.imul(number ^ (number >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return bits ^ (bits >>> 16);
}
