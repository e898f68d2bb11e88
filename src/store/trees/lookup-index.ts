/**
 * An index from leaf value to leaf index for the current version of a tree.
 *
 * Each leaf has a keyed 50-bit tag. A row covers one bucket (10 bits of the tag) of one segment (2^17 consecutive
 * leaves), and holds unordered 8-byte entries: the other 40 bits of the tag, then the 24-bit leaf index. A statement
 * transfers at most one segment, which is at most 1 MiB, even if all leaves are equal. The zero value is not indexed.
 */
import { createCipheriv } from 'node:crypto';
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import { ELEMENT_BYTES, packElements, toBytesBE, ZkraftError } from '../../common/index.ts';
import { type LeafUpdate, zeroValueOf } from '../../prover/index.ts';
import type { Run } from '../database.ts';
import type { DataKey } from '../encryption.ts';
import { binaryParameters } from './pages.ts';
import type { StoredTree } from './types.ts';

const BUCKETS = 1_024;
const SEGMENT_LEAVES = 2 ** 17;
const BLOCK_BYTES = 16;
const TAG_BYTES = 5;
const INDEX_BYTES = 3;
export const ENTRY_BYTES = TAG_BYTES + INDEX_BYTES;
/** Tags collide with probability 2^-50 per leaf, so this many false matches mean that the index is damaged. */
const FALSE_MATCHES_MAX = 16;

const upsert = (entries: string): string => `
INSERT INTO tree_lookup AS existing (tree_id, segment, bucket, entries)
SELECT $1, $2, bucket, substring($6::bytea FROM start FOR length)
FROM unnest($3::int[], $4::int[], $5::int[]) AS added (bucket, start, length)
ON CONFLICT (tree_id, bucket, segment) DO UPDATE SET entries = ${entries}`;
const EXTEND_ROWS = upsert('existing.entries || excluded.entries');
const REPLACE_ROWS = upsert('excluded.entries');
const SELECT_ROWS = `
SELECT bucket, (SELECT entries FROM tree_lookup WHERE tree_id = $1 AND bucket = wanted.bucket AND segment = $2)
FROM unnest($3::int[]) AS wanted (bucket)`;
const SELECT_NEXT_MATCH = `
SELECT segment, entries FROM tree_lookup
WHERE tree_id = $1 AND bucket = $2 AND segment > $3 AND position($4::bytea IN entries) > 0 ORDER BY segment LIMIT 1`;

const segmentOf = (leafIndex: number): number => Math.floor(leafIndex / SEGMENT_LEAVES);
const bucketOf = (macs: Buffer, i: number): number => macs.readUInt16BE(i * BLOCK_BYTES + TAG_BYTES) % BUCKETS;
const leafIndexAt = (entries: Buffer, at: number): number => entries.readUIntBE(at + TAG_BYTES, INDEX_BYTES);

export class LookupIndex {
  readonly #run: Run;
  readonly #treeId: string;
  readonly #secret: Buffer;
  readonly #zero: Uint8Array;

  constructor(run: Run, key: DataKey, { id, shape }: StoredTree) {
    this.#run = run;
    this.#treeId = id;
    this.#secret = key.mac('tree lookup');
    this.#zero = toBytesBE(zeroValueOf(shape));
  }

  /** Adds packed leaves, the first of which has the index `start`. */
  async append(start: number, leaves: Uint8Array): Promise<void> {
    const end = start + leaves.length / ELEMENT_BYTES;
    for (let from = start; from < end; ) {
      const to = Math.min(end, (segmentOf(from) + 1) * SEGMENT_LEAVES);
      const part = leaves.subarray((from - start) * ELEMENT_BYTES, (to - start) * ELEMENT_BYTES);
      await this.#write(EXTEND_ROWS, segmentOf(from), await this.#entriesByBucket(part, (i) => from + i));
      from = to;
    }
  }

  /** Applies updates in order. `previous[i]` is the value that `updates[i]` replaced. */
  async update(updates: readonly LeafUpdate[], previous: readonly bigint[]): Promise<void> {
    const segments = new Map<number, Map<number, { before: bigint; after: bigint }>>();
    for (const [i, { leafIndex, leaf }] of updates.entries()) {
      const changes = segments.get(segmentOf(leafIndex)) ?? new Map();
      changes.set(leafIndex, { before: changes.get(leafIndex)?.before ?? previous[i], after: leaf });
      segments.set(segmentOf(leafIndex), changes);
    }
    for (const [segment, changes] of segments) {
      const indices = [...changes.keys()];
      const entriesOf = (side: 'before' | 'after') =>
        this.#entriesByBucket(
          packElements([...changes.values()].map((change) => change[side])),
          (i) => indices[i] as number,
        );
      const rows = await entriesOf('after');
      const buckets = new Set([...(await entriesOf('before')).keys(), ...rows.keys()]);
      for (const { bucket, entries } of await this.#run(SELECT_ROWS, [this.#treeId, segment, [...buckets]])) {
        if (entries === null) continue;
        // Remove the old entry of each changed leaf by moving the row's last entry into its place.
        let end = entries.length;
        for (let at = end - ENTRY_BYTES; at >= 0; at -= ENTRY_BYTES) {
          if (!changes.has(leafIndexAt(entries, at))) continue;
          end -= ENTRY_BYTES;
          entries.copyWithin(at, end, end + ENTRY_BYTES);
        }
        rows.set(bucket, Buffer.concat([entries.subarray(0, end), rows.get(bucket) ?? Buffer.alloc(0)]));
      }
      await this.#write(REPLACE_ROWS, segment, rows);
    }
  }

  /** Returns the lowest leaf index that has the tag of `leaf` and that `confirm` accepts. */
  async find(leaf: bigint, confirm: (leafIndex: number) => Promise<boolean>): Promise<number | undefined> {
    const mac = this.#macs(toBytesBE(leaf));
    const tag = mac.readUIntBE(0, TAG_BYTES);
    for (let segment = -1, falseMatches = 0; ; ) {
      const [row] = await this.#run(SELECT_NEXT_MATCH, [
        this.#treeId,
        bucketOf(mac, 0),
        segment,
        mac.subarray(0, TAG_BYTES),
      ]);
      if (row === undefined) return undefined;
      const candidates: number[] = [];
      for (let at = 0; at < row.entries.length; at += ENTRY_BYTES) {
        if (row.entries.readUIntBE(at, TAG_BYTES) === tag) candidates.push(leafIndexAt(row.entries, at));
      }
      for (const leafIndex of Uint32Array.from(candidates).sort()) {
        if (await confirm(leafIndex)) return leafIndex;
        falseMatches += 1;
        if (falseMatches === FALSE_MATCHES_MAX) {
          throw new ZkraftError(
            'data_corrupt',
            'the lookup index of the tree is damaged; restore the database from a backup',
          );
        }
      }
      segment = row.segment;
    }
  }

  async #write(statement: string, segment: number, rows: ReadonlyMap<number, Buffer>): Promise<void> {
    await this.#run(statement, [this.#treeId, segment, [...rows.keys()], ...binaryParameters([...rows.values()])]);
  }

  async #entriesByBucket(leaves: Uint8Array, leafIndexOf: (i: number) => number): Promise<Map<number, Buffer>> {
    const macs = this.#macs(leaves);
    await yieldToEventLoop();
    const buckets = new Map<number, number[]>();
    for (let i = 0; i < leaves.length / ELEMENT_BYTES; i++) {
      if (this.#isZero(leaves, i * ELEMENT_BYTES)) continue;
      const positions = buckets.get(bucketOf(macs, i));
      if (positions) positions.push(i);
      else buckets.set(bucketOf(macs, i), [i]);
    }
    const rows = new Map<number, Buffer>();
    for (const [bucket, positions] of buckets) {
      const entries = Buffer.alloc(positions.length * ENTRY_BYTES);
      positions.forEach((i, n) => {
        for (let k = 0; k < TAG_BYTES; k++) entries[n * ENTRY_BYTES + k] = macs[i * BLOCK_BYTES + k] as number;
        entries.writeUIntBE(leafIndexOf(i), n * ENTRY_BYTES + TAG_BYTES, INDEX_BYTES);
      });
      rows.set(bucket, entries);
    }
    return rows;
  }

  #isZero(leaves: Uint8Array, at: number): boolean {
    for (let k = ELEMENT_BYTES - 1; k >= 0; k--) if (leaves[at + k] !== this.#zero[k]) return false;
    return true;
  }

  /**
   * Returns the AES-256 CBC-MAC of each leaf, 16 bytes each. CBC-MAC is a pseudorandom function for messages of one
   * fixed length (Bellare, Kilian and Rogaway, 2000). Two ECB passes compute all MACs without a native call per leaf.
   */
  #macs(leaves: Uint8Array): Buffer {
    const cipher = createCipheriv('aes-256-ecb', this.#secret, null).setAutoPadding(false);
    const input = new DataView(leaves.buffer, leaves.byteOffset, leaves.length);
    let macs = Buffer.alloc(leaves.length / 2);
    for (const half of [0, BLOCK_BYTES]) {
      const state = new DataView(macs.buffer, macs.byteOffset, macs.length);
      for (let at = 0; at < macs.length; at += 4) {
        state.setInt32(at, state.getInt32(at) ^ input.getInt32(2 * at - (at % BLOCK_BYTES) + half));
      }
      macs = cipher.update(macs);
    }
    return macs;
  }
}
