/**
 * Verifies LevelDB's table files, read-only, before LevelDB opens them.
 *
 * `classic-level` cannot enable block checksum verification, and a damaged block can abort the process without a useful
 * message. This module checks every block of every table in the manifest (see LevelDB's doc/table_format.md and
 * doc/log_format.md). Tables that the manifest does not list are skipped, because a crash may have left them
 * incomplete. LevelDB verifies its own write-ahead logs and manifest.
 */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ZkraftError } from '../../common/index.ts';

const LOG_BLOCK_BYTES = 32_768;
const LOG_HEADER_BYTES = 7;
const FOOTER_BYTES = 48;
const TABLE_MAGIC = Buffer.from('57fb808b247547db', 'hex');
/** Size of the compression type and checksum that follow each block. */
const BLOCK_TRAILER_BYTES = 5;

interface Table {
  readonly number: number;
  readonly sizeBytes: number;
}

class Cursor {
  readonly #bytes: Buffer;
  #at: number;

  constructor(bytes: Buffer, at = 0) {
    this.#bytes = bytes;
    this.#at = at;
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#bytes.length;
  }

  varint(): number {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = this.#bytes[this.#at];
      if (byte === undefined || scale > 2 ** 56) throw new RangeError('truncated or overlong varint');
      this.#at += 1;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
  }

  slice(lengthBytes: number): Buffer {
    if (this.#at + lengthBytes > this.#bytes.length) throw new RangeError('truncated field');
    this.#at += lengthBytes;
    return this.#bytes.subarray(this.#at - lengthBytes, this.#at);
  }
}

/**
 * Rejects with `log_corrupt` if a table file listed in LevelDB's manifest is damaged. LevelDB itself reports a missing
 * or damaged manifest.
 */
export async function checkTables(directory: string): Promise<void> {
  const current = await readOptional(join(directory, 'CURRENT'));
  if (current === undefined) return;
  const manifest = await readOptional(
    join(
      directory,
      current
        .toString('latin1')
        .trim()
        .replaceAll(/[^A-Z0-9-]/g, ''),
    ),
  );
  if (manifest === undefined) return;
  for (const table of liveTables(manifest)) {
    const base = String(table.number).padStart(6, '0');
    const name = `${base}.ldb`;
    const bytes = await readOptional(join(directory, name));
    // Skip a missing table. Either LevelDB will report it, or another process has the database open and has just
    // deleted the table during compaction.
    if (bytes !== undefined) checkTable(bytes.subarray(0, table.sizeBytes), `log/${name}`);
  }
}

async function readOptional(path: string): Promise<Buffer | undefined> {
  return await readFile(path).catch((error: unknown) => {
    const code = error instanceof Error && 'code' in error ? error.code : undefined;
    if (code === 'ENOENT' || code === 'EISDIR') return undefined;
    throw error;
  });
}

/** Replays the changes recorded in LevelDB's manifest and returns the table files that are still in use. */
function liveTables(manifest: Buffer): Table[] {
  const tables = new Map<number, Table>();
  try {
    for (const record of logRecords(manifest)) applyEdit(new Cursor(record), tables);
  } catch (error) {
    // Leave a malformed manifest for LevelDB to report.
    if (!(error instanceof RangeError)) throw error;
  }
  return [...tables.values()];
}

function applyEdit(edit: Cursor, tables: Map<number, Table>): void {
  while (!edit.isAtEnd) {
    const tag = edit.varint();
    if (tag === 1) {
      edit.slice(edit.varint()); // Comparator name.
    } else if (tag === 2 || tag === 3 || tag === 4 || tag === 9) {
      edit.varint(); // Log number, next file number, last sequence or previous log number.
    } else if (tag === 5) {
      edit.varint();
      edit.slice(edit.varint()); // Compaction pointer.
    } else if (tag === 6) {
      edit.varint();
      tables.delete(edit.varint());
    } else if (tag === 7) {
      edit.varint();
      const number = edit.varint();
      tables.set(number, { number, sizeBytes: edit.varint() });
      edit.slice(edit.varint());
      edit.slice(edit.varint());
    } else {
      throw new RangeError(`unknown manifest tag ${tag}`);
    }
  }
}

/** Iterates over the records of a file in LevelDB's log format, stopping at the first damaged record. */
function* logRecords(log: Buffer): Iterable<Buffer> {
  let fragments: Buffer[] = [];
  for (let at = 0; at + LOG_HEADER_BYTES <= log.length; ) {
    const left = LOG_BLOCK_BYTES - (at % LOG_BLOCK_BYTES);
    if (left < LOG_HEADER_BYTES) {
      at += left;
      continue;
    }
    const end = at + LOG_HEADER_BYTES + log.readUInt16LE(at + 4);
    const type = log[at + 6];
    const payload = log.subarray(at + LOG_HEADER_BYTES, end);
    if (end > log.length || maskedCrc32c(log.subarray(at + 6, end)) !== log.readUInt32LE(at)) return;
    // Record types: 1 = FULL, 2 = FIRST, 3 = MIDDLE, 4 = LAST.
    fragments = type === 1 || type === 2 ? [payload] : [...fragments, payload];
    if (type === 1 || type === 4) yield Buffer.concat(fragments);
    at = end;
  }
}

function checkTable(table: Buffer, name: string): void {
  const damaged = (description: string): ZkraftError => new ZkraftError('log_corrupt', `${name}: ${description}`);
  const block = (offset: number, sizeBytes: number): Buffer => {
    const end = offset + sizeBytes + BLOCK_TRAILER_BYTES;
    if (end > table.length - FOOTER_BYTES)
      throw damaged(`the block at byte ${offset} extends beyond the end of the table`);
    if (maskedCrc32c(table.subarray(offset, end - 4)) !== table.readUInt32LE(end - 4)) {
      throw damaged(`the block at byte ${offset} fails its checksum`);
    }
    return table.subarray(offset, offset + sizeBytes);
  };
  const footer = table.subarray(Math.max(0, table.length - FOOTER_BYTES));
  if (footer.length < FOOTER_BYTES || !footer.subarray(40).equals(TABLE_MAGIC))
    throw damaged('the footer is truncated or invalid');
  try {
    const handles = new Cursor(footer);
    for (const _ of ['filters', 'entries']) {
      const index = block(handles.varint(), handles.varint());
      for (const handle of valuesOf(index)) {
        const cursor = new Cursor(handle);
        block(cursor.varint(), cursor.varint());
      }
    }
  } catch (error) {
    if (error instanceof RangeError) throw damaged(error.message);
    throw error;
  }
}

/** Iterates over the values of an index block. `LevelDisk` disables compression, so the block is uncompressed. */
function* valuesOf(block: Buffer): Iterable<Buffer> {
  const restarts = block.readUInt32LE(block.length - 4);
  const cursor = new Cursor(block.subarray(0, block.length - 4 - 4 * restarts));
  while (!cursor.isAtEnd) {
    cursor.varint(); // Length of the prefix shared with the previous key.
    const keyBytes = cursor.varint();
    const valueBytes = cursor.varint();
    cursor.slice(keyBytes);
    yield cursor.slice(valueBytes);
  }
}

/** The CRC-32C polynomial (Castagnoli; RFC 3720, B.4) that LevelDB uses. `zlib.crc32` uses another polynomial. */
const POLYNOMIAL = 0x82f63b78;

const TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL : crc >>> 1;
  return crc;
});

export function crc32c(bytes: Uint8Array): number {
  let crc = 0xffffffff;
  for (let i = 0; i < bytes.length; i += 1) {
    crc = (TABLE[(crc ^ (bytes[i] as number)) & 0xff] as number) ^ (crc >>> 8);
  }
  return (crc ^ 0xffffffff) >>> 0;
}

/**
 * Computes the masked CRC that LevelDB stores. LevelDB rotates each CRC and adds a constant, because a plain CRC is
 * weak over data that contains other CRCs.
 */
const maskedCrc32c = (bytes: Uint8Array): number => {
  const crc = crc32c(bytes);
  return (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0;
};
