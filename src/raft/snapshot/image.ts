/**
 * Encodes and decodes the snapshot payload, which consists of these parts, in order:
 *
 * - format version (u8)
 * - length of the members section in bytes (u32, big-endian)
 * - members section
 * - application state
 *
 * The snapshot store adds the checksum, cluster configuration, index and term.
 */
import { ZkraftError } from '../../common/index.ts';
import type { SnapshotStore } from '../storage/index.ts';
import type { SnapshotMetadata } from '../types.ts';

const FORMAT = 1;
const PREFIX_BYTES = 5;

/** Returns the part of the payload that precedes the application state. */
export function imageHeader(members: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(PREFIX_BYTES + members.length);
  const view = new DataView(bytes.buffer);
  view.setUint8(0, FORMAT);
  view.setUint32(1, members.length);
  bytes.set(members, PREFIX_BYTES);
  return bytes;
}

/** Reads a snapshot's complete payload from the store into memory. */
export async function readImage(store: SnapshotStore, metadata: SnapshotMetadata): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of store.read(metadata)) chunks.push(chunk);
  return Buffer.concat(chunks);
}

/** Splits a snapshot payload into its sections. Throws `log_corrupt` for a truncated payload or an unknown format. */
export function decodeImage(bytes: Uint8Array): { readonly members: Uint8Array; readonly state: Uint8Array } {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const format = bytes.length < PREFIX_BYTES ? undefined : view.getUint8(0);
  if (format !== FORMAT) {
    throw new ZkraftError(
      'log_corrupt',
      `the snapshot has format ${format ?? 'none'}; this version of zkraft reads only format ${FORMAT}. Use the version that wrote the snapshot`,
    );
  }
  const stateFrom = PREFIX_BYTES + view.getUint32(1);
  if (stateFrom > bytes.length)
    throw new ZkraftError('log_corrupt', 'the Raft snapshot is damaged: it is shorter than its header declares');
  return { members: bytes.subarray(PREFIX_BYTES, stateFrom), state: bytes.subarray(stateFrom) };
}
