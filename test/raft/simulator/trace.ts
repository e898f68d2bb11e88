/**
 * A running hash of all simulation events, for checking that two runs are identical. The trace can also retain the last
 * `keep` events as text for debugging.
 */
export type Field = number | string;

export class Trace {
  #low = 0x811c9dc5;
  #high = 0x9747b28c;
  #events = 0;
  readonly #keep: number;
  readonly #lines: string[] = [];

  constructor(keep = 0) {
    this.#keep = keep;
  }

  get events(): number {
    return this.#events;
  }

  add(name: string, ...fields: readonly Field[]): void {
    this.#events += 1;
    this.#text(name);
    for (const field of fields) {
      if (typeof field === 'number') this.#number(field);
      else this.#text(field);
    }
    if (this.#keep === 0) return;
    this.#lines.push(`${name} ${fields.join(' ')}`);
    if (this.#lines.length > 2 * this.#keep) this.#lines.splice(0, this.#keep);
  }

  /** Returns the hash as 16 hexadecimal digits. */
  hash(): string {
    return [this.#high, this.#low].map((half) => (half >>> 0).toString(16).padStart(8, '0')).join('');
  }

  lines(): readonly string[] {
    return this.#lines.slice(-this.#keep);
  }

  #number(value: number): void {
    const integer = Number.isInteger(value) ? value : Math.round(value * 1_000);
    this.#mix(integer | 0);
    this.#mix((integer / 2 ** 32) | 0);
  }

  #text(value: string): void {
    for (let i = 0; i < value.length; i += 1) this.#mix(value.charCodeAt(i));
  }

  /**
   * Mixes a word into the two 32-bit FNV-1a halves of the hash. The low half hashes the word, and the high half hashes
   * the upper 25 bits of the new low half.
   */
  #mix(word: number): void {
    this.#low = Math.imul(this.#low ^ word, 0x01000193);
    this.#high = Math.imul(this.#high ^ (this.#low >>> 7), 0x01000193);
  }
}
