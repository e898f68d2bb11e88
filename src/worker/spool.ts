/**
 * Keeps finished proofs on disk until the coordinator has acknowledged or permanently rejected them.
 *
 * The spool is an append-only journal in a directory per worker ID. Proofs that arrive during a write share the next
 * fsync, which costs less than writing a file per proof. Once `put` resolves, the proof survives SIGKILL and power
 * loss. If the spool is full or the disk fails, the outbox still reports the proof from memory.
 *
 * Opening a spool copies the pending proofs into a new journal. This includes proofs of other worker IDs, because a
 * worker that gets a random ID at each start could otherwise never recover its earlier proofs. If one of those workers
 * is still running, its proofs are reported twice, which is harmless. No record is lost in that case: the recovering
 * worker renames a journal before reading it, and the running worker checks after each fsync whether its journal was
 * renamed. If so, the running worker writes its pending proofs to a new journal.
 */
import { randomUUID } from 'node:crypto';
import { close, existsSync, fdatasync, open, writeFile } from 'node:fs';
import { mkdir, readdir, readFile, rename, rm, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { fromHex, sha256Hex, syncDirectory, toHex, ZkraftError } from '../common/index.ts';
import type { CompletionReport } from './report.ts';

export interface OpenedSpool {
  readonly spool: Spool;
  /** Unacknowledged proofs from earlier processes. */
  readonly recovered: CompletionReport[];
  /**
   * Number of corrupt records, counting an unreadable journal as one record. The affected journals are renamed to
   * `*.broken`.
   */
  readonly corruptRecords: number;
  /** Paths of files that are neither journals nor `*.broken` files. The spool leaves these files untouched. */
  readonly unrecognized: string[];
}

export interface SpoolLimits {
  /** Maximum number of pending proofs. Each takes about 1 KB. */
  readonly entriesMax: number;
  readonly entryBytesMax: number;
  /** Journal size at which the pending proofs are compacted into a new journal. */
  readonly journalBytesMax: number;
}

interface Journal {
  readonly path: string;
  readonly fd: number;
  bytes: number;
}

/** A proof that is waiting to be written. */
interface QueuedWrite {
  readonly key: string;
  readonly line: string;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

const DEFAULT_LIMITS: SpoolLimits = { entriesMax: 1_000, entryBytesMax: 128 * 1024, journalBytesMax: 4 * 1024 * 1024 };
const JOURNAL_SUFFIX = '.proofs';
const CORRUPT_SUFFIX = '.broken';
const DIRECTORY_PREFIX = 'worker-';
/**
 * Maximum delay before the removal of a proof is recorded in the journal. If the worker crashes during the delay, the
 * only effect is that the proof is reported again.
 */
const REMOVAL_FLUSH_MS = 1_000;
const openFile = promisify(open);
const writeText = promisify(writeFile);
const syncFile = promisify(fdatasync);
const closeFile = promisify(close);

export class Spool {
  readonly #dir: string;
  readonly #limits: SpoolLimits;
  /** Journal lines of the pending proofs, by `spoolKey`. */
  readonly #pending = new Map<string, string>();
  /** Removal records that have not been written yet. */
  #removals: string[] = [];
  #waiting: QueuedWrite[] = [];
  /**
   * The open journal. After a write error, the spool starts a new journal, because the old file may end in a partial
   * line.
   */
  #journal: Journal | undefined;
  /** Paths of old journals, to delete once a new journal is durable. */
  readonly #obsolete: string[] = [];
  #writing: Promise<void> | undefined;
  #timer: NodeJS.Timeout | undefined;

  private constructor(dir: string, limits: SpoolLimits) {
    this.#dir = dir;
    this.#limits = limits;
  }

  /** Opens this worker's spool under `dir` and recovers the proofs that earlier processes left there. */
  static async open(dir: string, workerId: string, limits: SpoolLimits = DEFAULT_LIMITS): Promise<OpenedSpool> {
    const own = `${DIRECTORY_PREFIX}${workerId}`;
    const spool = new Spool(join(dir, own), limits);
    // Tolerate a mkdir failure if `dir` is readable, so that existing proofs can be recovered from a full disk.
    await mkdir(join(dir, own), { recursive: true, mode: 0o700 }).catch(() => readdir(dir));
    const recovered = new Map<string, CompletionReport>();
    const consumed: string[] = [];
    const corruptJournals: [from: string, to: string][] = [];
    const unrecognized: string[] = [];
    let corruptRecords = 0;
    const directories = (await readdir(dir)).filter((name) => name.startsWith(DIRECTORY_PREFIX));
    // Read this worker's directory first, because no further journals are read after `entriesMax` proofs.
    directories.sort((a, b) => Number(b === own) - Number(a === own));
    for (const directory of directories) {
      // Treat an unreadable directory as empty, because another worker may remove its directory at any time.
      for (const name of (await readdir(join(dir, directory)).catch(() => [])).sort()) {
        const path = join(dir, directory, name);
        if (!name.endsWith(JOURNAL_SUFFIX) && !name.endsWith(CORRUPT_SUFFIX)) unrecognized.push(path);
        if (!name.endsWith(JOURNAL_SUFFIX) || recovered.size >= limits.entriesMax) continue;
        const claimed = await claimJournal(path);
        for (const report of claimed.pending) recovered.set(spoolKey(report), report);
        corruptRecords += claimed.corruptRecords;
        if (claimed.corruptRecords > 0) corruptJournals.push([claimed.path, `${path}${CORRUPT_SUFFIX}`]);
        else consumed.push(claimed.path);
      }
    }
    for (const [key, report] of recovered) spool.#pending.set(key, pendingLine(report));
    try {
      if (recovered.size > 0) await spool.#rotate();
      for (const path of consumed) await rm(path, { force: true });
      for (const [from, to] of corruptJournals) await rename(from, to).catch(() => undefined);
    } catch {
      // The disk may be full. Keep the old journals until a new one can be written.
      spool.#obsolete.push(...consumed);
    }
    return { spool, recovered: [...recovered.values()], corruptRecords, unrecognized };
  }

  get size(): number {
    return this.#pending.size;
  }

  /**
   * Saves a report. Resolves once the report is durable, or when `remove` cancels the queued write. Rejects with
   * `overloaded` if the spool is full or the report is too large. After a disk error, rejects with that error, and the
   * next successful write includes the report.
   */
  async put(report: CompletionReport): Promise<void> {
    const { entriesMax, entryBytesMax } = this.#limits;
    const key = spoolKey(report);
    if (!this.#pending.has(key) && this.#pending.size >= entriesMax) {
      throw new ZkraftError(
        'overloaded',
        `the on-disk journal of unacknowledged proofs is full (${this.#pending.size} proofs; limit ${entriesMax})`,
      );
    }
    const line = pendingLine(report);
    if (Buffer.byteLength(line) > entryBytesMax) {
      throw new ZkraftError(
        'overloaded',
        `a report of ${Buffer.byteLength(line)} bytes exceeds the on-disk journal's per-report limit of ${entryBytesMax} bytes`,
      );
    }
    this.#pending.set(key, line);
    await new Promise<void>((resolve, reject) => {
      this.#waiting.push({ key, line, resolve, reject });
      this.#write();
    });
  }

  /** Removes a report. The removal is not synced, so the report may be sent again after a crash. */
  remove(report: CompletionReport): void {
    const key = spoolKey(report);
    if (!this.#pending.delete(key)) return;
    const unwritten = this.#waiting.findIndex((waiting) => waiting.key === key);
    if (unwritten >= 0) {
      // The proof's write has not started, so cancel it instead of writing a removal record.
      for (const { resolve } of this.#waiting.splice(unwritten, 1)) resolve();
      return;
    }
    this.#removals.push(removalLine(key));
    this.#timer ??= setTimeout(() => this.#write(), REMOVAL_FLUSH_MS).unref();
  }

  /**
   * Flushes and closes the journal. If no proofs are pending, deletes the journal, and then removes this worker's
   * directory if the directory is empty.
   */
  async close(): Promise<void> {
    this.#write();
    await this.#writing;
    // If a write error left pending proofs without an open journal, try once more to save them.
    if (this.#pending.size > 0 && this.#journal === undefined) await this.#rotate().catch(() => undefined);
    await this.#closeJournal();
    if (this.#pending.size > 0) return;
    for (const obsolete of this.#obsolete.splice(0)) await rm(obsolete, { force: true }).catch(() => undefined);
    // Remove the directory if it is empty. A worker with a random ID would otherwise leave one behind after each run.
    await rmdir(this.#dir).catch(() => undefined);
  }

  #write(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#writing ??= this.#writeAll().finally(() => {
      this.#writing = undefined;
    });
  }

  async #writeAll(): Promise<void> {
    while (this.#waiting.length > 0 || this.#removals.length > 0) {
      const proofs = this.#waiting.splice(0);
      const removals = this.#removals.splice(0);
      try {
        await this.#append([...removals, ...proofs.map(({ line }) => line)].join(''), proofs.length > 0);
        for (const { resolve } of proofs) resolve();
      } catch (error) {
        await this.#closeJournal();
        for (const { reject } of proofs) reject(error);
      }
    }
  }

  async #append(text: string, durable: boolean): Promise<void> {
    const journal = this.#journal;
    if (journal === undefined || journal.bytes >= this.#limits.journalBytesMax) return await this.#rotate();
    await writeText(journal.fd, text);
    journal.bytes += text.length;
    if (!durable) return;
    await syncFile(journal.fd);
    // If another worker has claimed (renamed) the journal, that worker may have read the file before this write, so
    // start a new journal.
    if (!existsSync(journal.path)) await this.#rotate();
  }

  /** Writes all pending proofs to a new journal and deletes the old journals. */
  async #rotate(): Promise<void> {
    await this.#closeJournal();
    // Recreate the directory, in case another process with this worker ID has removed the empty directory.
    await mkdir(this.#dir, { mode: 0o700 }).catch(() => undefined);
    const path = join(this.#dir, `${randomUUID()}${JOURNAL_SUFFIX}`);
    const fd = await openFile(path, 'ax', 0o600);
    try {
      const text = [...this.#pending.values()].join('');
      await writeText(fd, text);
      await syncFile(fd);
      await syncDirectory(this.#dir);
      this.#journal = { path, fd, bytes: text.length };
    } catch (error) {
      await closeFile(fd).catch(() => undefined);
      await rm(path, { force: true }).catch(() => undefined);
      throw error;
    }
    // If another worker has claimed (renamed) the new journal, that worker may have read the file before the proofs
    // were written, so write another journal.
    if (!existsSync(path)) return await this.#rotate();
    // Ignore a failed deletion. A leftover journal only makes the next process send duplicate reports.
    for (const obsolete of this.#obsolete.splice(0)) await rm(obsolete, { force: true }).catch(() => undefined);
  }

  async #closeJournal(): Promise<void> {
    if (this.#journal === undefined) return;
    const { path, fd } = this.#journal;
    this.#journal = undefined;
    this.#obsolete.push(path);
    await closeFile(fd).catch(() => undefined);
  }
}

interface ClaimedJournal {
  readonly path: string;
  readonly pending: Iterable<CompletionReport>;
  readonly corruptRecords: number;
}

/**
 * Claims a journal by renaming it, and reads its pending proofs. A worker that is still writing to the journal notices
 * the rename and starts a new journal.
 */
async function claimJournal(path: string): Promise<ClaimedJournal> {
  const claimedPath = join(path, '..', `${randomUUID()}${JOURNAL_SUFFIX}`);
  const isClaimed = await rename(path, claimedPath).then(
    () => true,
    () => false,
  );
  const text = isClaimed ? await readJournal(claimedPath) : '';
  if (text === undefined) return { path: claimedPath, pending: [], corruptRecords: 1 };
  // Discard any text after the last newline, because it is an incomplete record.
  const lines = text.split('\n').slice(0, -1);
  const pending = new Map<string, CompletionReport>();
  let corruptRecords = 0;
  for (const line of lines.map(readSpoolLine)) {
    if (line === undefined) corruptRecords += 1;
    else if (line.pending !== undefined) pending.set(spoolKey(line.pending), line.pending);
    else pending.delete(line.removed);
  }
  return { path: claimedPath, pending: pending.values(), corruptRecords };
}

/**
 * Returns the journal's text. Returns '' if the file is missing because another worker has claimed it, or undefined
 * after any other read error.
 */
async function readJournal(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'utf8');
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? '' : undefined;
  }
}

/**
 * A journal record: a pending proof, or the `spoolKey` of a proof that the coordinator has acknowledged or permanently
 * rejected. On disk, each line holds the SHA-256 of a JSON body, a space, and the body. Records never contain leaves or
 * witnesses.
 */
export type SpoolLine =
  | { readonly pending: CompletionReport; readonly removed?: never }
  | { readonly removed: string; readonly pending?: never };

type Body = Omit<CompletionReport, 'kind' | 'lease' | 'proof' | 'publicSignals'> & {
  readonly version: number;
  readonly lease: {
    readonly taskId: string;
    readonly workerId: string;
    readonly attempt: number;
    readonly epoch: string;
  };
  readonly proof: string;
  readonly publicSignals: readonly string[];
};

/**
 * Returns a report's key in the spool. The key includes the worker ID, because a spool can hold other workers' proofs.
 */
export const spoolKey = ({ lease }: CompletionReport): string =>
  `${lease.workerId}/${lease.taskId}-${lease.attempt}-${lease.epoch}`;

function pendingLine(report: CompletionReport): string {
  const { lease, requestId, circuitId, proof, publicSignals, backend, timings } = report;
  return lineOf({
    version: 1,
    lease: { ...lease, epoch: String(lease.epoch) },
    requestId,
    circuitId,
    proof: toHex(proof),
    publicSignals: publicSignals.map(toHex),
    backend,
    timings,
  } satisfies Body);
}

const removalLine = (key: string): string => lineOf({ removed: key });

const lineOf = (content: object): string => {
  const body = JSON.stringify(content);
  return `${sha256Hex(body)} ${body}\n`;
};

/**
 * Parses a journal line. Returns undefined if the line is corrupt or has an unknown version. The line's digest detects
 * accidental corruption, but not tampering.
 */
export function readSpoolLine(line: string): SpoolLine | undefined {
  const [digest = ''] = line.split(' ', 1);
  const body = line.slice(digest.length + 1);
  if (digest !== sha256Hex(body)) return undefined;
  try {
    const content = JSON.parse(body) as { removed: string } | Body;
    if ('removed' in content) return { removed: content.removed };
    return content.version === 1 ? { pending: reportOf(content) } : undefined;
  } catch {
    return undefined;
  }
}

const reportOf = ({ lease, requestId, circuitId, proof, publicSignals, backend, timings }: Body): CompletionReport => ({
  kind: 'completion',
  lease: { ...lease, epoch: BigInt(lease.epoch) },
  requestId,
  circuitId,
  proof: fromHex(proof),
  publicSignals: publicSignals.map(fromHex),
  backend,
  timings,
});
