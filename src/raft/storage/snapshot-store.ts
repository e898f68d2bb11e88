/**
 * Stores snapshots as files that are streamed, created atomically and verified before use.
 *
 * The caller writes a snapshot to this store, records the snapshot in the log, and then calls `keepOnly`. A crash can
 * therefore leave an unreferenced file, but never a record without a file. Damaged files remain for inspection until
 * they are superseded. If a write fails with an I/O error other than a full disk, the store rejects all later writes.
 */
import { createHash, type Hash } from 'node:crypto';
import { messageOf, ZkraftError } from '../../common/index.ts';
import type { SnapshotMetadata } from '../types.ts';
import type { FreeSpaceGuard } from './disk-guards.ts';
import type { FileReader, FileWriter, SnapshotDirectory } from './snapshot-directory.ts';

/**
 * Chunk size for reading snapshots and writing local ones. Hashing a chunk blocks the event loop, so larger chunks
 * would delay heartbeats.
 */
export const SNAPSHOT_CHUNK_BYTES = 1024 * 1024;
const SNAPSHOT_BYTES_MAX = 1024 * 1024 * 1024;
/** Maximum concurrent writers: one for a local snapshot and one for a snapshot from a peer. */
const WRITERS_MAX = 2;

export interface SnapshotStoreOptions {
  readonly clusterId: string;
  readonly snapshotBytesMax?: number;
  readonly freeSpace?: Pick<FreeSpaceGuard, 'admit'>;
}

export interface SnapshotWriter {
  /**
   * Appends a chunk of the payload. May reject with `artifact_too_large`, `disk_full` or `log_write_failed`. After a
   * rejection, only `abort` may be called.
   */
  write(chunk: Uint8Array): Promise<void>;
  /**
   * Makes the snapshot durable. Rejects with `artifact_corrupt` if `sha256` is given and is not the payload's digest.
   */
  finish(sha256?: Uint8Array): Promise<void>;
  /** Discards the unfinished snapshot and its temporary file. */
  abort(): Promise<void>;
}

/** A snapshot whose checksum and metadata have been verified. */
export interface VerifiedSnapshot {
  readonly metadata: SnapshotMetadata;
  readonly stateBytes: number;
  /** SHA-256 digest of the payload only, without the file header and trailer. */
  readonly sha256: Uint8Array;
}

export class SnapshotStore {
  readonly #directory: SnapshotDirectory;
  readonly #clusterId: string;
  readonly #bytesMax: number;
  readonly #freeSpace: Pick<FreeSpaceGuard, 'admit'> | undefined;
  #writers = 0;
  #temporaryCount = 0;
  #failure: ZkraftError | undefined;

  constructor(directory: SnapshotDirectory, options: SnapshotStoreOptions) {
    this.#directory = directory;
    this.#clusterId = options.clusterId;
    this.#bytesMax = options.snapshotBytesMax ?? SNAPSHOT_BYTES_MAX;
    this.#freeSpace = options.freeSpace;
  }

  get location(): string {
    return this.#directory.location;
  }

  /** Creates the directory if necessary and removes unfinished snapshots. */
  async open(): Promise<void> {
    await this.#directory.open();
    for (const name of await this.#directory.list()) if (isTemporary(name)) await this.#directory.remove(name);
  }

  async create(metadata: SnapshotMetadata): Promise<SnapshotWriter> {
    this.#throwIfFailed();
    if (this.#writers >= WRITERS_MAX) {
      throw new ZkraftError('overloaded', `${WRITERS_MAX} snapshots are already being written`, {
        remedy: 'retry later',
      });
    }
    this.#writers += 1;
    this.#temporaryCount += 1;
    const temporary = `${snapshotName(metadata)}.${this.#temporaryCount}.tmp`;
    const file = await this.#directory.create(temporary).catch((error: unknown) => {
      this.#writers -= 1;
      throw this.#toWriteError(error);
    });
    return await this.#write(file, temporary, metadata);
  }

  /**
   * Verifies the entire snapshot file. Rejects with `log_corrupt` if the file is missing, is damaged or does not match
   * `metadata`.
   */
  async verify(metadata: SnapshotMetadata): Promise<VerifiedSnapshot> {
    const file = await this.#read(metadata);
    try {
      return await verifyFile(file, snapshotName(metadata), this.#clusterId, metadata);
    } finally {
      await file.close();
    }
  }

  /** Verifies the entire snapshot, then streams its payload in chunks of at most `SNAPSHOT_CHUNK_BYTES`. */
  async *read(metadata: SnapshotMetadata): AsyncIterable<Uint8Array> {
    const name = snapshotName(metadata);
    const file = await this.#read(metadata);
    try {
      const verified = await verifyFile(file, name, this.#clusterId, metadata);
      const begin = file.sizeBytes - TRAILER_BYTES - verified.stateBytes;
      const hash = createHash('sha256');
      for (let at = 0; at < verified.stateBytes; at += SNAPSHOT_CHUNK_BYTES) {
        const chunk = await file.read(begin + at, Math.min(SNAPSHOT_CHUNK_BYTES, verified.stateBytes - at));
        hash.update(chunk);
        yield chunk;
      }
      if (!hash.digest().equals(verified.sha256)) throw damagedFile(name, 'changed while it was being read');
    } finally {
      await file.close();
    }
  }

  /**
   * Deletes the snapshot files that are not in `kept`, except files that are newer than every snapshot in `kept`.
   * Readers that already have a file open are unaffected.
   */
  async keepOnly(kept: readonly SnapshotMetadata[]): Promise<void> {
    this.#throwIfFailed();
    const names = new Set(kept.map(snapshotName));
    const newest = Math.max(0, ...kept.map(({ index }) => index));
    try {
      for (const name of await this.#directory.list()) {
        // Keep newer snapshots, which are finished but not yet recorded in the log.
        if (isSnapshot(name) && !names.has(name) && name < snapshotName({ index: newest + 1, term: 0 })) {
          await this.#directory.remove(name);
        }
      }
      await this.#directory.sync();
    } catch (error) {
      throw this.#toWriteError(error);
    }
  }

  async #write(file: FileWriter, temporary: string, metadata: SnapshotMetadata): Promise<SnapshotWriter> {
    const hash = createHash('sha256');
    const stateHash = createHash('sha256');
    const append = async (bytes: Uint8Array): Promise<void> => {
      hash.update(bytes);
      await file.append(bytes);
    };
    let stateBytes = 0;
    let isClosed = false;
    const discard = async (): Promise<void> => {
      if (isClosed) return;
      isClosed = true;
      this.#writers -= 1;
      await file.close().catch(() => {});
      await this.#directory.remove(temporary).catch(() => {});
    };
    /** Runs one writer operation, and discards the temporary file if the operation fails. */
    const step = async (work: () => Promise<void>): Promise<void> => {
      this.#throwIfFailed();
      if (isClosed)
        throw new ZkraftError('internal', `the snapshot at index ${metadata.index} was already finished or aborted`);
      try {
        await work();
      } catch (error) {
        await discard();
        throw this.#toWriteError(error);
      }
    };
    await step(() => append(encodeHeader({ clusterId: this.#clusterId, metadata })));
    return {
      write: (chunk) =>
        step(async () => {
          stateBytes += chunk.length;
          if (stateBytes > this.#bytesMax) {
            throw new ZkraftError(
              'artifact_too_large',
              `the snapshot exceeds the size limit of ${this.#bytesMax} bytes`,
            );
          }
          await this.#freeSpace?.admit(chunk.length);
          stateHash.update(chunk);
          await append(chunk);
        }),
      finish: (sha256) =>
        step(async () => {
          if (sha256 !== undefined && !stateHash.digest().equals(sha256)) {
            throw new ZkraftError(
              'artifact_corrupt',
              `the received snapshot at index ${metadata.index} does not match its checksum and was discarded`,
            );
          }
          await append(encodeLength(stateBytes));
          await file.append(hash.digest());
          await file.sync();
          await file.close();
          await this.#directory.rename(temporary, snapshotName(metadata));
          await this.#directory.sync();
          isClosed = true;
          this.#writers -= 1;
        }),
      abort: discard,
    };
  }

  async #read(metadata: SnapshotMetadata): Promise<FileReader> {
    const name = snapshotName(metadata);
    try {
      return await this.#directory.read(name);
    } catch (error) {
      if (error instanceof Error && 'code' in error && error.code === 'ENOENT') throw damagedFile(name, 'is missing');
      throw error;
    }
  }

  #throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  #toWriteError(error: unknown): ZkraftError {
    if (error instanceof ZkraftError) return error;
    const code = error instanceof Error && 'code' in error ? error.code : undefined;
    const detail = messageOf(error);
    if (code === 'ENOSPC' || code === 'EDQUOT') {
      return new ZkraftError(
        'disk_full',
        `${this.location} is full (${detail}); the snapshot was discarded. Free disk space`,
        {
          field: 'raft_dir',
          cause: error,
        },
      );
    }
    this.#failure ??= new ZkraftError(
      'log_write_failed',
      `a snapshot in ${this.location} could not be written (${detail}), so this node must stop`,
      { cause: error, remedy: 'check the disk, then restart the node' },
    );
    return this.#failure;
  }
}

async function verifyFile(
  file: FileReader,
  name: string,
  clusterId: string,
  metadata: SnapshotMetadata,
): Promise<VerifiedSnapshot> {
  const prefix = await file.read(0, PREFIX_BYTES);
  const headerBytes = headerLength(prefix, name);
  const stateFrom = PREFIX_BYTES + headerBytes;
  const stateBytes = file.sizeBytes - stateFrom - TRAILER_BYTES;
  if (stateBytes < 0) throw damagedFile(name, 'is truncated');
  const json = await file.read(PREFIX_BYTES, headerBytes);
  const hash = createHash('sha256').update(prefix).update(json);
  const sha256 = await hashState(file, stateFrom, stateBytes, hash);
  const trailer = Buffer.from(await file.read(stateFrom + stateBytes, TRAILER_BYTES));
  hash.update(trailer.subarray(0, 8));
  if (!hash.digest().equals(trailer.subarray(8))) throw damagedFile(name, 'fails its checksum');
  if (trailer.readBigUInt64BE(0) !== BigInt(stateBytes)) throw damagedFile(name, 'does not match its recorded length');
  const header = decodeHeader(json, name);
  if (header.clusterId !== clusterId) throw damagedFile(name, `belongs to a different cluster, ${header.clusterId}`);
  if (JSON.stringify(canonical(header.metadata)) !== JSON.stringify(canonical(metadata))) {
    throw damagedFile(name, 'does not match the metadata recorded in the log');
  }
  return { metadata: header.metadata, stateBytes, sha256 };
}

/** Adds the payload to the whole-file checksum `hash`, and returns the SHA-256 digest of the payload alone. */
async function hashState(file: FileReader, from: number, lengthBytes: number, hash: Hash): Promise<Uint8Array> {
  const stateHash = createHash('sha256');
  for (let at = 0; at < lengthBytes; at += SNAPSHOT_CHUNK_BYTES) {
    const chunk = await file.read(from + at, Math.min(SNAPSHOT_CHUNK_BYTES, lengthBytes - at));
    hash.update(chunk);
    stateHash.update(chunk);
  }
  return new Uint8Array(stateHash.digest());
}

const canonical = ({ index, term, confState: c }: SnapshotMetadata): unknown[] => [
  ...[index, term, c.voters, c.votersOutgoing, c.learners, c.learnersNext, c.autoLeave],
];

// A snapshot file consists of these parts, with integers in big-endian order:
//
// - the magic string "ZKRS"
// - format version (u8)
// - header length in bytes (u32)
// - JSON header
// - payload (the serialized state)
// - payload length in bytes (u64)
// - SHA-256 digest of all preceding bytes
//
// The payload length and the digest come last because the payload is streamed. The header includes the cluster ID, so
// that a snapshot from another cluster is never restored.
const SNAPSHOT_VERSION = 1;
const MAGIC = Buffer.from('ZKRS');
const PREFIX_BYTES = 9;
const TRAILER_BYTES = 40;
/** Maximum header size, enough for a configuration with thousands of nodes. */
const HEADER_BYTES_MAX = 64 * 1024;
const NAME = /^snapshot-(\d{16})-(\d{16})\.snap$/;
const isTemporary = (name: string): boolean => /^snapshot-.*\.tmp$/.test(name);

interface SnapshotHeader {
  readonly clusterId: string;
  readonly metadata: SnapshotMetadata;
}

const snapshotName = ({ index, term }: Pick<SnapshotMetadata, 'index' | 'term'>): string =>
  `snapshot-${String(index).padStart(16, '0')}-${String(term).padStart(16, '0')}.snap`;

const isSnapshot = (name: string): boolean => NAME.test(name);

function encodeHeader(header: SnapshotHeader): Uint8Array {
  const json = Buffer.from(JSON.stringify(header));
  const prefix = Buffer.alloc(PREFIX_BYTES);
  MAGIC.copy(prefix, 0);
  prefix.writeUInt8(SNAPSHOT_VERSION, 4);
  prefix.writeUInt32BE(json.length, 5);
  return Buffer.concat([prefix, json]);
}

/**
 * Returns the header length in bytes. Throws `log_corrupt` if the file's magic number, format or header length is
 * invalid.
 */
function headerLength(prefix: Uint8Array, name: string): number {
  const view = Buffer.from(prefix.buffer, prefix.byteOffset, prefix.byteLength);
  if (view.length < PREFIX_BYTES || !view.subarray(0, 4).equals(MAGIC))
    throw damagedFile(name, 'is not a snapshot file');
  const version = view.readUInt8(4);
  if (version !== SNAPSHOT_VERSION) {
    throw damagedFile(name, `has format ${version}; this version of zkraft reads only format ${SNAPSHOT_VERSION}`);
  }
  const length = view.readUInt32BE(5);
  if (length > HEADER_BYTES_MAX)
    throw damagedFile(name, `has a header of ${length} bytes (maximum ${HEADER_BYTES_MAX})`);
  return length;
}

function decodeHeader(json: Uint8Array, name: string): SnapshotHeader {
  try {
    return JSON.parse(Buffer.from(json).toString('utf8')) as SnapshotHeader;
  } catch {
    throw damagedFile(name, 'has a header that is not valid JSON');
  }
}

function encodeLength(lengthBytes: number): Uint8Array {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64BE(BigInt(lengthBytes), 0);
  return bytes;
}

const damagedFile = (name: string, reason: string): ZkraftError => new ZkraftError('log_corrupt', `${name} ${reason}`);
