/**
 * The end mark: a record, outside LevelDB, of the last acknowledged batch.
 *
 * If LevelDB drops a damaged tail of its write-ahead log, the remainder looks like a valid, shorter log. The mark
 * distinguishes lost acknowledged data from a torn write. The mark is written after each batch is synced and before the
 * batch is acknowledged. Successive marks alternate between two slots.
 *
 * Syncing the mark would double the cost of a commit, so the mark is synced only when the log is created, opened or
 * closed. An unsynced mark survives `kill -9`, but after a power failure the mark may name an earlier batch. An intact
 * log may therefore extend beyond the mark, but never ends before the mark.
 *
 * Each slot holds these fields, with integers in big-endian order:
 *
 * - the magic string "ZKEM"
 * - format version (u8)
 * - `closed` flag (u8)
 * - 2 zero bytes
 * - sequence number of the batch (u64)
 * - digest of the batch (32 hex digits)
 * - 12 zero bytes
 * - CRC-32 of the preceding bytes (u32)
 */
import { crc32 } from 'node:zlib';
import { ZkraftError } from '../../common/index.ts';
import type { BatchLink, LogHead } from './batch-record.ts';

export const MARK_BYTES = 64;
/** Distance between the slots. They are in different sectors, so a torn write cannot damage both. */
export const MARK_SLOT_BYTES = 4096;
const MAGIC = Buffer.from('ZKEM');
const VERSION = 1;

export interface EndMark {
  readonly sequence: number;
  readonly digest: string;
  /** True after a clean close, in which case the log must end at exactly this batch. */
  readonly closed: boolean;
}

export const slotOf = (mark: EndMark): 0 | 1 => (mark.sequence % 2 === 0 ? 0 : 1);

export function encodeMark(mark: EndMark): Uint8Array {
  const bytes = Buffer.alloc(MARK_BYTES);
  MAGIC.copy(bytes, 0);
  bytes.writeUInt8(VERSION, 4);
  bytes.writeUInt8(mark.closed ? 1 : 0, 5);
  bytes.writeBigUInt64BE(BigInt(mark.sequence), 8);
  bytes.write(mark.digest, 16, 'latin1');
  bytes.writeUInt32BE(crc32(bytes.subarray(0, 60)), 60);
  return bytes;
}

function decodeMark(bytes: Uint8Array): EndMark | undefined {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (view.length < MARK_BYTES || !view.subarray(0, 4).equals(MAGIC)) return undefined;
  if (crc32(view.subarray(0, 60)) !== view.readUInt32BE(60) || view.readUInt8(4) !== VERSION) return undefined;
  return {
    sequence: Number(view.readBigUInt64BE(8)),
    digest: view.toString('latin1', 16, 48),
    closed: view.readUInt8(5) === 1,
  };
}

/** Returns the newest valid mark in the two slots. Throws `log_corrupt` if the file is missing or has no valid slot. */
export function readMark(slots: readonly [Uint8Array, Uint8Array] | undefined): EndMark {
  if (slots === undefined)
    throw new ZkraftError('log_corrupt', 'the file end.mark, which records the last acknowledged write, is missing');
  const marks = slots.map(decodeMark).filter((mark) => mark !== undefined);
  const newest = marks.sort((a, b) => b.sequence - a.sequence)[0];
  if (newest === undefined)
    throw new ZkraftError(
      'log_corrupt',
      'the file end.mark, which records the last acknowledged write, has no record with a valid checksum',
    );
  return newest;
}

/** Throws `log_corrupt` if the log is inconsistent with the end mark. */
export function checkEnd(mark: EndMark, head: LogHead, links: readonly BatchLink[]): void {
  if (head.sequence < mark.sequence) {
    throw new ZkraftError(
      'log_corrupt',
      `the end of the log is missing or unreadable: batch ${mark.sequence} was acknowledged, but the log ends with batch ${head.sequence}, ` +
        `at entry ${head.lastIndex}`,
    );
  }
  if (mark.closed && head.sequence > mark.sequence) {
    throw new ZkraftError(
      'log_corrupt',
      `the file end.mark shows that the log was closed after batch ${mark.sequence}, but the log ends with batch ${head.sequence}`,
    );
  }
  const link = links.find(({ sequence }) => sequence === mark.sequence);
  if (link !== undefined && link.digest !== mark.digest) {
    throw new ZkraftError(
      'log_corrupt',
      `the digest of batch ${mark.sequence} does not match the digest recorded in the file end.mark`,
    );
  }
}
