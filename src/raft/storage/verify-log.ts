/**
 * Verifies the entire Raft log at every startup.
 *
 * The hash chain of recent write batches must be unbroken (batch-record.ts), and the log must reach the last batch
 * recorded as acknowledged (end-mark.ts). Entries must be contiguous and match their checksums, and the hard state must
 * be consistent with the entries. Any inconsistency is reported as `log_corrupt` and is not repaired. A partly written,
 * unacknowledged batch is not an error, because LevelDB discards such a batch entirely.
 */
import { ZkraftError } from '../../common/index.ts';
import {
  type BatchLink,
  checkHashChain,
  decodeHead,
  decodeLink,
  ENTRY_RANGE,
  entryKey,
  HEAD_KEY,
  LINK_RANGE,
  type LogHead,
} from './batch-record.ts';
import type { Disk } from './disk.ts';
import { checkEnd, readMark } from './end-mark.ts';
import { decodeEntry } from './entry-codec.ts';
import type { LogIdentity } from './log-storage.ts';
import type { LogTail } from './log-tail.ts';

const corrupt = (reason: string): ZkraftError => new ZkraftError('log_corrupt', reason);

/** Node.js and LevelDB messages that indicate a permission or resource problem, as opposed to corruption. */
const ENVIRONMENT_ERROR =
  /\b(EACCES|EPERM|EROFS|ENOSPC|EMFILE|ENOTDIR)\b|Permission denied|Read-only file system|No space left|Too many open files/;

export const isEnvironmentError = (error: unknown): boolean =>
  !(error instanceof ZkraftError) && ENVIRONMENT_ERROR.test(String(error));

/** The remedy for a node whose log is damaged, or lacks entries that it once acknowledged. */
export const REPLACE_NODE =
  'if other nodes have a majority, move its Raft directory aside, and give its name to zkraft admin raft remove-peer. ' +
  'For the steps, and for a lost majority, see docs/guides/recover.md#replace-a-coordinator';

/** Converts a read failure into an operator-facing error that includes the location and the recovery steps. */
export function toReadError(location: string, error: unknown): ZkraftError {
  const failure = ZkraftError.from(error);
  // Return the error unchanged if it already names a setting in `field`, or if it is a `ZkraftError` with a code other
  // than `log_corrupt`.
  if (failure.field !== undefined || (failure.code !== 'log_corrupt' && error === failure)) return failure;
  if (isEnvironmentError(error)) {
    // systemd does not restart a node after `config_invalid`, but it should keep trying until a full disk has room again.
    const code = /\bENOSPC\b|No space left/.test(String(error)) ? 'disk_full' : 'config_invalid';
    return new ZkraftError(code, `${location} cannot be used: ${failure.message}. Nothing was changed`, {
      field: 'raft_dir',
      cause: error,
      remedy: "check the directory's owner, permissions and free space",
    });
  }
  return new ZkraftError(
    'log_corrupt',
    `the Raft log in ${location} is damaged: ${failure.message}. No entries were changed, and this node cannot run`,
    { field: 'raft_dir', cause: error, remedy: REPLACE_NODE },
  );
}

/**
 * Verifies the log, loads its entries into the in-memory `tail` and returns the head record. Also deletes entries left
 * by an interrupted compaction. Rejects with `log_corrupt` if verification fails.
 */
export async function readLog(disk: Disk, identity: LogIdentity, tail: LogTail): Promise<LogHead> {
  const stored = disk.get(HEAD_KEY);
  if (stored === undefined) throw corrupt("the log's metadata record is missing");
  const head = decodeHead(stored);
  if (head.clusterId !== identity.clusterId || head.nodeId !== identity.nodeId) {
    throw corrupt(
      `the log belongs to node ${head.nodeId} of cluster ${head.clusterId}, but identity.json specifies node ` +
        `${identity.nodeId} of cluster ${identity.clusterId}`,
    );
  }
  const links: BatchLink[] = [];
  for await (const [key, value] of disk.scan(LINK_RANGE)) links.push(decodeLink(value, key));
  checkHashChain(links, head);
  checkEnd(readMark(await disk.readMarks()), head, links);
  await readEntries(disk, head, tail);
  checkState(head, tail);
  return head;
}

async function readEntries(disk: Disk, head: LogHead, tail: LogTail): Promise<void> {
  tail.reset({ index: head.baseIndex, term: head.baseTerm, crc: head.baseCrc });
  let crc = head.baseCrc;
  let term = head.baseTerm;
  let next = head.baseIndex + 1;
  let leftOver = false;
  for await (const [key, value] of disk.scan(ENTRY_RANGE)) {
    const index = Number(key.slice(1));
    if (index <= head.baseIndex) {
      leftOver = true;
      continue;
    }
    if (index > head.lastIndex) throw corrupt(`found entry ${index} after the recorded last index ${head.lastIndex}`);
    if (index !== next) throw corrupt(`entry ${next} is missing`);
    const stored = decodeEntry(index, value);
    if (stored.previousCrc !== crc) throw corrupt(`entry ${index} does not match the checksum of the previous entry`);
    if (stored.entry.term < term)
      throw corrupt(`entry ${index} has term ${stored.entry.term}, lower than the previous term ${term}`);
    tail.push(stored.entry, stored.crc);
    ({ crc } = stored);
    ({ term } = stored.entry);
    next += 1;
  }
  if (next !== head.lastIndex + 1) throw corrupt(`entry ${next} is missing`);
  if (crc !== head.lastCrc)
    throw corrupt(`the checksum of entry ${head.lastIndex} does not match the log's metadata record`);
  if (leftOver) await disk.clear({ gte: ENTRY_RANGE.gte, lt: entryKey(head.baseIndex + 1) });
}

function checkState({ hardState, baseIndex, lastIndex }: LogHead, tail: LogTail): void {
  if (hardState.commit > lastIndex) {
    throw corrupt(`the log is truncated: entry ${hardState.commit} was committed, but the last index is ${lastIndex}`);
  }
  if (hardState.commit < baseIndex) {
    throw corrupt(`entry ${baseIndex} was compacted although it is not committed (commit index ${hardState.commit})`);
  }
  const term = tail.term(lastIndex) ?? 0;
  if (hardState.term < term)
    throw corrupt(`the last entry has term ${term}, but the node's stored current term is only ${hardState.term}`);
}
