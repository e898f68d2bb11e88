/**
 * The head and link records that every write batch stores with its entries.
 *
 * LevelDB can silently drop damaged records from its write-ahead log. To detect this, batches form a hash chain. The
 * head record describes the log after the latest batch, and the last `LINKS_KEPT` link records show that no recent
 * batch is missing. `end-mark.ts` detects the loss of the newest batches.
 *
 * Record layout: `crc u32 | format u8 | JSON`. Records are small, and JSON is easy to inspect during recovery.
 */
import { crc32 } from 'node:zlib';
import { invariant, sha256, ZkraftError } from '../../common/index.ts';
import type { HardState, LogIndex, SnapshotMetadata, Term } from '../types.ts';
import type { LogIdentity } from './log-storage.ts';

const RECORD_VERSION = 1;
/**
 * Number of recent write batches whose hash chain records (`BatchLink`) are kept. At startup, they can reveal a
 * missing batch only among these recent batches.
 */
const LINKS_KEPT = 1024;
export const HEAD_KEY = 'head';
export const linkKey = (sequence: number): string => `link${String(sequence % LINKS_KEPT).padStart(4, '0')}`;
export const LINK_RANGE = { gte: 'link', lt: 'linl' };
/** Returns an entry's key. Padding to 16 digits makes all safe integers sort in numeric order. */
export const entryKey = (index: LogIndex): string => `e${String(index).padStart(16, '0')}`;
export const ENTRY_RANGE = { gte: 'e0', lt: 'e:' };
const PREFIX_BYTES = 5;
/** Length of the truncated SHA-256 digest. The digest detects accidental corruption, not deliberate tampering. */
const DIGEST_HEX_DIGITS = 32;
export const FIRST_DIGEST = '0'.repeat(DIGEST_HEX_DIGITS);

/** The state of the log after a batch. */
export interface LogHead {
  readonly sequence: number;
  readonly digest: string;
  /**
   * ID of the cluster that owns the log. Startup compares this ID and `nodeId` with `identity.json` to detect LevelDB
   * files that came from another node.
   */
  readonly clusterId: string;
  readonly nodeId: number;
  readonly hardState: HardState;
  /** Index of the last compacted entry. The first available entry is `baseIndex + 1`. */
  readonly baseIndex: LogIndex;
  readonly baseTerm: Term;
  readonly baseCrc: number;
  readonly lastIndex: LogIndex;
  readonly lastCrc: number;
  /** Metadata of up to two snapshots, oldest first. A record with log index 0 holds only the initial configuration. */
  readonly snapshots: readonly SnapshotMetadata[];
}

export interface BatchLink {
  readonly sequence: number;
  readonly previous: string;
  readonly digest: string;
}

/** The fields of `LogHead` that the writer of a batch provides. `nextHead` fills in the others. */
export type HeadChange = Omit<LogHead, 'sequence' | 'digest' | 'clusterId' | 'nodeId'>;

/**
 * Computes the head and link records of the batch that follows `before`. The digest includes `lastCrc`, the chained
 * checksum of the entries, and therefore also depends on the contents of the entries.
 */
export function nextHead(
  before: Pick<LogHead, 'sequence' | 'digest'>,
  identity: LogIdentity,
  change: HeadChange,
): { readonly head: LogHead; readonly link: BatchLink } {
  const sequence = before.sequence + 1;
  const { hardState, baseIndex, baseTerm, baseCrc, lastIndex, lastCrc, snapshots } = change;
  const { clusterId, nodeId } = identity;
  const body = { clusterId, nodeId, hardState, baseIndex, baseTerm, baseCrc, lastIndex, lastCrc, snapshots };
  const digest = Buffer.from(sha256(`${before.digest} ${sequence} ${JSON.stringify(body)}`))
    .toString('hex')
    .slice(0, DIGEST_HEX_DIGITS);
  return {
    head: { sequence, digest, ...body },
    link: { sequence, previous: before.digest, digest },
  };
}

export function encodeRecord(record: object): Uint8Array {
  const text = JSON.stringify(record);
  const bytes = Buffer.allocUnsafe(PREFIX_BYTES + Buffer.byteLength(text));
  bytes.writeUInt8(RECORD_VERSION, 4);
  bytes.write(text, PREFIX_BYTES);
  bytes.writeUInt32BE(crc32(bytes.subarray(4)), 0);
  return bytes;
}

function decodeRecord(bytes: Uint8Array, description: string): unknown {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (view.length <= PREFIX_BYTES || crc32(view.subarray(4)) !== view.readUInt32BE(0)) {
    throw new ZkraftError('log_corrupt', `${description} fails its checksum`);
  }
  const version = view.readUInt8(4);
  if (version !== RECORD_VERSION) {
    throw new ZkraftError(
      'log_corrupt',
      `${description} has format ${version}; this version of zkraft reads only format ${RECORD_VERSION}`,
    );
  }
  return JSON.parse(view.toString('utf8', PREFIX_BYTES));
}

// The checksum shows that `encodeRecord` wrote the record, so the decoded fields need no further validation.
export const decodeHead = (bytes: Uint8Array): LogHead => decodeRecord(bytes, "the log's metadata record") as LogHead;

export const decodeLink = (bytes: Uint8Array, key: string): BatchLink =>
  decodeRecord(bytes, `the batch record ${key}`) as BatchLink;

/** Throws `log_corrupt` unless `links` form an unbroken hash chain that ends at `head`. */
export function checkHashChain(links: readonly BatchLink[], head: LogHead): void {
  invariant(head.sequence >= 1, 'a log must contain at least its initial batch');
  const sorted = links.toSorted((a, b) => a.sequence - b.sequence);
  const expected = Math.min(head.sequence, LINKS_KEPT);
  let sequence = head.sequence - expected;
  let previous: string | undefined = sequence === 0 ? FIRST_DIGEST : undefined;
  for (const link of sorted) {
    sequence += 1;
    if (link.sequence !== sequence) throw new ZkraftError('log_corrupt', `write batch ${sequence} is missing`);
    if (previous !== undefined && link.previous !== previous) {
      throw new ZkraftError('log_corrupt', `write batch ${sequence} does not match the digest of the previous batch`);
    }
    previous = link.digest;
  }
  if (sorted.length !== expected) throw new ZkraftError('log_corrupt', `write batch ${sequence + 1} is missing`);
  if (previous !== head.digest) {
    throw new ZkraftError(
      'log_corrupt',
      `the digest of batch ${head.sequence} does not match the log's metadata record`,
    );
  }
}
