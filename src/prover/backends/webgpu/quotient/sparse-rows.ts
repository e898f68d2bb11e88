/**
 * Converts a proving key's constraint matrices A and B to the sparse layout of `rowsShader`. Rows are sorted by
 * decreasing number of entries, so that adjacent threads do similar amounts of work.
 */

import { readInteger, viewOf } from '../../../../common/core/index.ts';
import { Fr } from '../../../bn254/index.ts';
import { COEFFICIENT_BYTES, checkCoefficients, readChunks, type ZkeyFile } from '../../../formats/index.ts';
import { wordsOf } from '../device/elements.ts';
import type { Limbs } from '../wgsl/index.ts';

/** Maximum number of values tracked for deduplication, which bounds memory use. */
const DISTINCT_MAX = 65_536;
const LINE_WORDS = 4;
const CHUNK_ENTRIES = 2 ** 16;

export interface SparseRows {
  /** Coefficient values multiplied by F * sqrt(F), where F is the Montgomery factor. ../wgsl/qap.ts explains why. */
  readonly values: Uint8Array;
  /** Two words per matrix entry: its wire index, and the index of its coefficient in `values`. */
  readonly terms: Uint32Array;
  /**
   * Four words per constraint row, with the longest rows first:
   * - the index of the row
   * - the start of its entries of matrix A
   * - the start of its entries of matrix B, which follow those of A
   * - the end of its entries of matrix B
   *
   * The last three are positions in `terms`, counted in entries.
   */
  readonly lines: Uint32Array;
  /** Index of the last non-empty row, plus one. */
  readonly rowsEnd: number;
}

/** Reads a key's coefficients as sparse rows. Rejects with `zkey_invalid`. */
export async function sparseRows({ file, header, ranges }: ZkeyFile, limbs: Limbs): Promise<SparseRows> {
  const { domainSize } = header;
  // The section begins with the number of entries.
  const range = { offset: ranges.coefficients.offset + 4, length: ranges.coefficients.length - 4 };
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (const chunk of readChunks(file, range, CHUNK_ENTRIES * COEFFICIENT_BYTES)) {
      yield chunk;
      // A large key takes longer than the parent waits for a heartbeat.
      await new Promise((resolve) => setTimeout(resolve));
    }
  }
  const counts = [new Uint32Array(domainSize), new Uint32Array(domainSize)] as const;
  /** Adds 1 to the count for the matrix and the row of an entry, and returns the previous count. */
  const advance = (view: DataView, at: number): number => {
    const ofMatrix = counts[view.getUint32(at, true) as 0 | 1];
    const row = view.getUint32(at + 4, true);
    const count = ofMatrix[row] as number;
    ofMatrix[row] = count + 1;
    return count;
  };
  let count = 0;
  for await (const chunk of chunks()) {
    checkCoefficients(chunk, count, header);
    const view = viewOf(chunk);
    for (let at = 0; at < chunk.length; at += COEFFICIENT_BYTES) advance(view, at);
    count += chunk.length / COEFFICIENT_BYTES;
  }
  const termsOf = (row: number): number => (counts[0][row] as number) + (counts[1][row] as number);
  const order = Uint32Array.from({ length: domainSize }, (_, row) => row).sort((a, b) => termsOf(b) - termsOf(a));

  const lines = new Uint32Array(LINE_WORDS * domainSize);
  let next = 0;
  let rowsEnd = 0;
  for (const [i, row] of order.entries()) {
    const startOfB = next + (counts[0][row] as number);
    const end = next + termsOf(row);
    lines.set([row, next, startOfB, end], LINE_WORDS * i);
    if (end > next) rowsEnd = Math.max(rowsEnd, row + 1);
    counts[0][row] = next;
    counts[1][row] = startOfB;
    next = end;
  }

  const pool = new ValuePool(limbs);
  const terms = new Uint32Array(2 * count);
  for await (const chunk of chunks()) {
    const view = viewOf(chunk);
    for (let at = 0; at < chunk.length; at += COEFFICIENT_BYTES) {
      const term = advance(view, at);
      terms[2 * term] = view.getUint32(at + 8, true);
      terms[2 * term + 1] = pool.indexOf(readInteger(view, at + 12));
    }
  }
  return { values: wordsOf(pool.values), terms, lines, rowsEnd };
}

/** Coefficient values in the shader's representation. The first `DISTINCT_MAX` distinct values are deduplicated. */
class ValuePool {
  readonly values: bigint[] = [];
  readonly #known = new Map<bigint, number>();
  readonly #factor: bigint;

  constructor({ factor, bits, count }: Limbs) {
    const root = 1n << BigInt((bits * count) / 2);
    // Apply the shader's scale factor, and divide out the factor 2^512 with which a zkey stores each coefficient.
    this.#factor = Fr.mul(Fr.create(factor * root), Fr.inverse(Fr.pow(2n, 512n)));
  }

  indexOf(stored: bigint): number {
    const known = this.#known.get(stored);
    if (known !== undefined) return known;
    const index = this.values.length;
    this.values.push(Fr.mul(stored, this.#factor));
    if (this.#known.size < DISTINCT_MAX) this.#known.set(stored, index);
    return index;
  }
}
