/**
 * Computes the sizes of log entries for the core's byte limits.
 *
 * The limits on append messages and on batches of committed entries count the encoded size of etcd's `raftpb.Entry`, so
 * that batches split at the same entries as in etcd. `maxInflightBytes` and `maxUncommittedBytes` count only the
 * payload, so an empty entry (the first entry of a term, or the entry that leaves a joint configuration) counts as zero
 * bytes.
 */
import type { Entry } from '../types.ts';

/** Returns the encoded length of a protobuf varint. */
export function varintBytes(value: number): number {
  let bytes = 1;
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) bytes++;
  return bytes;
}

export function entryBytes(entry: Entry): number {
  const { length } = entry.data;
  const payload = length === 0 ? 0 : 1 + varintBytes(length) + length;
  return 2 + (1 + varintBytes(entry.term)) + (1 + varintBytes(entry.index)) + payload;
}

export const sumOfEntryBytes = (entries: readonly Entry[]): number =>
  entries.reduce((sum, entry) => sum + entryBytes(entry), 0);

export const sumOfPayloadBytes = (entries: readonly { readonly data: Uint8Array }[]): number =>
  entries.reduce((sum, { data }) => sum + data.length, 0);

/**
 * Returns the longest prefix of `entries` that fits in `bytesMax`. The first entry is always included, so that an
 * oversized entry cannot block replication.
 */
export function prefixWithin(entries: readonly Entry[], bytesMax: number): readonly Entry[] {
  let bytes = 0;
  for (const [position, entry] of entries.entries()) {
    bytes += entryBytes(entry);
    if (bytes > bytesMax && position > 0) return entries.slice(0, position);
  }
  return entries;
}
