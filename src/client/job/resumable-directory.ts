/**
 * The output directory of a resumable proving job. Local and network jobs use the same files.
 *
 * The directory holds `job.json`, which identifies the job, and `results.jsonl`, which has one line per row in row
 * order. Neither holds a row's values. A job runs in passes. The first pass covers all rows and appends to
 * `results.jsonl`. A later pass covers the failed rows and appends to a retry file, which is merged into
 * `results.jsonl` when the pass ends. Between runs, the user may change the rows that have failed, but no others.
 *
 * A restart moves these files to `previous.partial`, and renames that directory to `previous-N`. The next run completes
 * a move that a crash interrupted, so the files of two jobs never mix.
 */

import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readdir, rename, rm, stat, truncate } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { calldataToJson, type Groth16Proof, splitLines, toCalldata, ZkraftError } from '../../common/core/index.ts';
import { LARGE_TEXT_BYTES_MAX, readTextFile } from '../../common/inputs/index.ts';
import {
  addsNothing,
  checkOutputs,
  type DirLock,
  diskFailure,
  hasJson,
  lockDir,
  makeDirectory,
  passes,
  replaceFile,
  startsLike,
  syncDirectory,
  TEMPORARY_SUFFIX,
} from '../../common/node/index.ts';
import { parseObject } from '../transport/transport.ts';
import { type DigestWithout, FailedRows, type FailedRowsRecord } from './corrections.ts';
import { LineAppender } from './line-appender.ts';

/** A line has each public signal three times, so 4,096 signals with the longest names take 1.5 MB. */
const RESULT_LINE_CHARS_MAX = 2 * 1024 * 1024;
/** Results link each proof to its row, so only the owner of the files may read them. */
const FILE_MODE = 0o600;
const JOB_FILE = /^(results\.jsonl|retry-[0-9a-f]{16}\.jsonl|verification_key\.json|job\.json)$/;
const RESULTS_FILE = /^(results|retry-[0-9a-f]{16})\.jsonl$/;
const KEY_FILE = 'verification_key.json';
const MOVING_DIR = 'previous.partial';
const REASONS_MAX = 10;
const REASON_ROWS_MAX = 10;
/** Saving the failed rows takes longer in a larger job, so a pause of this many times as long follows each save. */
const SAVE_PAUSE_FACTOR = 10;
/** Minimum time for which changes are collected after a save has begun. */
const SAVE_INTERVAL_MS_MIN = 100;
/** The code of a row that a pass did not try to the end. */
export const CANCELLED = 'task_cancelled';

/** The remedy for a job that cannot continue, or whose proofs are out of date. */
export const RESTART = 'run the command with --restart, which moves the old results aside and proves every row again';

/** What it means that a pin has another value than in an earlier run. */
const PIN_CHANGES: Readonly<Record<string, string>> = {
  rows: 'the number of rows has changed, or a row that cannot be corrected in place. If you did not intend that, undo the change. If you corrected only failed rows and the last run was killed, run the job once on the uncorrected file, and then correct them. Otherwise, if a stored tree was imported from the rows, first repeat that import with --sync',
  request: 'the template, the selected columns, the external hash, the circuit or the tree is not the same',
  metadata: 'the metadata has changed',
  circuit_version: 'it uses another circuit version',
};

/** The rows that failed for one reason. */
export interface JobFailure {
  readonly code: string;
  readonly error: string;
  count: number;
  /** Numbers of the first ten such rows, from 0. */
  readonly rows: number[];
  /** The line of each of `rows` in the file, from 1. Absent if the rows are objects or the elements of a JSON array. */
  lines?: number[];
}

/** A row that the gateway has rejected, or whose proof has failed. */
export interface FailedRow {
  /** Number of the row, from 0. */
  readonly row: number;
  /** The line on which the row ends in the file, from 1. Undefined for an object or an element of a JSON array. */
  readonly line: number | undefined;
  readonly code: string;
  readonly error: string;
}

/** The outcome of one row. The row is proved if `proof` is present, and has failed otherwise. */
export interface JobResult {
  readonly proof?: Groth16Proof;
  readonly publicSignals?: readonly string[];
  readonly named_public_signals?: Readonly<Record<string, string>> | undefined;
  readonly taskId?: string;
  readonly code?: string;
  readonly error?: string;
}

/** One pass over the rows of a job. */
export interface JobPass {
  /** Name of the pass. A resumed pass keeps its name. */
  readonly name: string;
  /** Numbers of the rows that the pass covers, in ascending order. */
  readonly rows: readonly number[];
  /** Number of leading `rows` whose results an earlier run recorded. */
  readonly done: number;
  /** Whether a later pass of this run proves the rows that are cancelled in this one. */
  readonly retriesCancelled: boolean;
  /** Returns the number of proofs that earlier runs recorded for `rows.slice(offset)`. */
  provedFrom(offset: number): number;
  /** Whether the gateway rejected `rows[offset]` in this pass. The row may have been corrected since. */
  wasRejected(offset: number): boolean;
  /** Reports rows that the gateway has rejected, by their offset in `rows`, ahead of their turn for `append`. */
  reject(failures: ReadonlyMap<number, JobResult>): Promise<void>;
  /**
   * Records the result of the next row. `isKept` says that the proof was generated before this run. Proofs that arrive together are
   * written together, before the event loop continues. If that fails, the next call throws.
   */
  append(result: JobResult, isKept?: boolean): void;
}

/** What a job's directory needs to know of the rows, besides their number and digest. */
export interface RowIndex {
  /** Returns the line on which a row ends, if the rows are in a file that has one row per line or record. */
  lineOf(row: number): number | undefined;
  readonly digestWithout: DigestWithout;
}

interface OpenOptions {
  readonly restart?: boolean;
  /** Another value of the pin `request`, with which an earlier run of the same job may have begun. */
  readonly equivalentRequest?: string | undefined;
  /** Without this index, failed rows have no line and cannot be corrected. */
  readonly rows?: RowIndex;
  /** Receives each row that fails in this run, once. */
  readonly onRowFailed?: ((failure: FailedRow) => void) | undefined;
  /** Returns the verification key that a new job will probably have. It is called only if `dir` already has a key. */
  readonly key?: () => Promise<object | undefined>;
  /** Signal that cancels the wait for the directory's lock. */
  readonly signal?: AbortSignal | undefined;
}

export type Pins = Readonly<Record<string, string | number>>;

/** The locked output directory of a job. The caller must call `close`. */
export class JobDirectory {
  readonly resultsPath: string;
  /** Number of rows that have a proof, including rows proved in earlier runs. */
  proved = 0;
  /** Number of those proofs that were generated during this run. */
  provedNow = 0;
  /** Numbers of the rows that have no proof. `run` sets this field after its last pass. */
  failed: readonly number[] = [];
  /** The first ten distinct reasons for which those rows failed. */
  failures: readonly JobFailure[] = [];
  /** The directory to which this run moved the files of an earlier job. */
  previousDir: string | undefined;
  /** The pins of the job that a restart replaces. */
  previousPins: Pins = {};
  /** The values that `pin` has recorded in this run and earlier runs. */
  pins: Pins = {};
  readonly #dir: string;
  readonly #rows: readonly number[];
  readonly #lock: DirLock;
  #isResumed = false;
  /** The outcomes in `results.jsonl`. A large job's file has gigabytes, so it is read only once. */
  #results = new Tally();
  /** Whether the files still belong to the job that a restart replaces. */
  #holdsPrevious = false;
  #replacing: Promise<void> | undefined;
  readonly #options: OpenOptions;
  #failedRows: FailedRows;
  /** For each row, 1 if `onRowFailed` has received it. */
  readonly #reported: Uint8Array;
  /** The last write of `job.json`. Writes take turns, because they use the same temporary file. */
  #saving: Promise<void> = Promise.resolve();
  #nextSaveMs = 0;
  #saveTimer: NodeJS.Timeout | undefined;

  private constructor(dir: string, count: number, lock: DirLock, options: OpenOptions) {
    this.#options = options;
    this.#failedRows = new FailedRows(count);
    this.#reported = new Uint8Array(count);
    this.resultsPath = join(dir, 'results.jsonl');
    this.#dir = dir;
    this.#rows = Array.from({ length: count }, (_, row) => row);
    this.#lock = lock;
  }

  /**
   * Creates or resumes the job of `count` rows in `dir`. `pins` holds the values that must stay the same between runs,
   * such as the circuit version. The pin `rows`, the digest of all rows, may change if only failed rows have changed.
   * Rejects with `file_exists` if `dir` holds another job or key, and
   * with `already_running` if a process is using `dir`. With `restart`, creates a job in any case, but changes no file
   * of the earlier job until `saveKey` is called.
   */
  static async open(dir: string, count: number, pins: Pins, options: OpenOptions = {}): Promise<JobDirectory> {
    const { restart = false, key, signal } = options;
    let job: JobDirectory | undefined;
    try {
      await makeDirectory(dir);
      const lock = await lockDir(dir, { file: 'job.lock', field: 'out', code: 'file_invalid', signal });
      job = new JobDirectory(dir, count, lock, options);
      await checkJobFiles(dir, restart);
      if (await exists(join(dir, MOVING_DIR))) await job.#moveAside();
      const path = join(dir, 'job.json');
      const hasPins = await exists(path);
      const saved = hasPins ? parseObject<Pins>(readTextFile(path, LARGE_TEXT_BYTES_MAX)) : undefined;
      const isUsed = hasPins || (await exists(job.resultsPath));
      const isOwnKey = hasJson(async (value) => addsNothing(value, await key?.()));
      if (!isUsed && !restart) await checkOutputs(dir, { [KEY_FILE]: isOwnKey });
      if (restart) {
        const keyPath = join(dir, KEY_FILE);
        job.#holdsPrevious = isUsed || ((await exists(keyPath)) && !(await passes(isOwnKey, keyPath)));
        job.previousPins = saved ?? {};
      } else if (isUsed) {
        if (saved?.rows === undefined) throw anotherJob(dir, 'job.json is missing or damaged');
        await job.#resume(saved, pins.rows);
      }
      const { request } = job.pins;
      const isEquivalent = request !== undefined && request === options.equivalentRequest;
      // `zkraft verify` reads `row_count`.
      await job.pin({ ...pins, ...(isEquivalent && { request }), row_count: count });
      if (job.#isResumed) {
        // A corrected row must be covered by the pin `rows` before it gets a proof.
        if (job.pins.rows !== saved?.rows) await job.#save();
        job.#results = await job.#scan(job.resultsPath, job.#rows);
        job.proved = job.#results.proved + (await job.#retryAfter(job.#results)).tally.proved;
      }
      return job;
    } catch (error) {
      job?.close();
      throw diskFailure(error, dir, 'file_invalid');
    }
  }

  /** Takes the pins of an earlier run. If only failed rows have changed since, `digest` replaces the pin `rows`. */
  async #resume(saved: Pins, digest: Pins[string] | undefined): Promise<void> {
    const { failed_rows, rejected_rows, rejected_in, other_rows, ...pins } = saved;
    this.#isResumed = true;
    this.pins = pins;
    this.#failedRows = new FailedRows(this.#rows.length, saved as FailedRowsRecord);
    const { rows } = this.#options;
    if (rows === undefined || digest === undefined || digest === saved.rows) return;
    if (this.#failedRows.digestOfOthers(rows.digestWithout) !== other_rows) return;
    if (await this.#hasProvedFailedRow()) return;
    this.pins = { ...pins, rows: digest, corrections: this.corrections + 1 };
  }

  /** Whether a row that `job.json` lists as failed has a proof, as it can after a crash. No digest shows a change of that row. */
  async #hasProvedFailedRow(): Promise<boolean> {
    for (const name of await readdir(this.#dir)) {
      if (!RESULTS_FILE.test(name)) continue;
      for await (const line of readLines(join(this.#dir, name))) {
        const result = parseObject<{ row: number; status: string }>(line);
        if (result?.status === 'completed' && this.#failedRows.has(result.row)) return true;
      }
    }
    return false;
  }

  /** Number of runs, including this one, that began with corrected rows. */
  get corrections(): number {
    return Number(this.pins.corrections ?? 0);
  }

  /** Whether the user can correct the failed rows and keep the proofs of the others. */
  get isCorrectable(): boolean {
    return this.#failedRows.areCorrectable;
  }

  /** Records `pins` durably. Rejects with `file_exists` if a name is already recorded with another value. */
  async pin(pins: Pins): Promise<void> {
    for (const [name, value] of Object.entries(pins)) {
      if ((this.pins[name] ?? value) === value) continue;
      throw anotherJob(this.#dir, PIN_CHANGES[name] ?? `${name} was created again, or is on another network`);
    }
    if (Object.keys(pins).every((name) => name in this.pins)) return;
    this.pins = { ...this.pins, ...pins };
    if (!this.#holdsPrevious) await this.#save();
  }

  /** Writes `job.json`. */
  #save(): Promise<void> {
    const write = async (): Promise<void> => {
      const startMs = performance.now();
      const record = this.#failedRows.toRecord(this.#options.rows?.digestWithout);
      await this.#writeJson('job.json', { ...this.pins, ...record });
      const endMs = performance.now();
      if (record.other_rows !== undefined) this.#nextSaveMs = endMs + SAVE_PAUSE_FACTOR * (endMs - startMs);
    };
    this.#saving = this.#saving.then(write, write);
    return this.#saving;
  }

  /**
   * Saves a change of the failed rows, or schedules that if the last save is recent. A change that a crash loses only
   * prevents a correction, and `run` reports a failure to write, so this method never rejects.
   */
  async #saveFailedRows(): Promise<void> {
    if (!this.#failedRows.hasChanged || this.#holdsPrevious || this.#saveTimer !== undefined) return;
    const save = () => this.#save().catch(() => {});
    const delayMs = this.#nextSaveMs - performance.now();
    this.#saveTimer = setTimeout(
      () => {
        this.#saveTimer = undefined;
        if (this.#failedRows.hasChanged) save();
      },
      delayMs > 0 ? delayMs : SAVE_INTERVAL_MS_MIN,
    );
    if (delayMs <= 0) await save();
  }

  /** Moves aside the files of the job that a restart replaces, if any. Idempotent. */
  async #replacePrevious(): Promise<void> {
    if (!this.#holdsPrevious) return;
    this.#replacing ??= this.#moveAside().then(() => this.#save());
    await this.#replacing;
    this.#holdsPrevious = false;
  }

  async #moveAside(): Promise<void> {
    const dir = this.#dir;
    const moving = join(this.#dir, MOVING_DIR);
    this.#lock.check();
    try {
      await makeDirectory(moving);
      await syncDirectory(dir);
      const names = await readdir(dir);
      for (const name of names) if (JOB_FILE.test(name)) await rename(join(dir, name), join(moving, name));
      await syncDirectory(moving);
      const last = names.reduce((max, name) => Math.max(max, Number(/^previous-(\d+)$/.exec(name)?.[1] ?? 0)), 0);
      this.previousDir = join(dir, `previous-${last + 1}`);
      await rename(moving, this.previousDir);
      await syncDirectory(dir);
    } catch (error) {
      throw diskFailure(error, moving, 'file_invalid');
    }
  }

  /**
   * Writes the key of the proofs. A restart first moves the earlier job's files aside, so call this method once the new job
   * is known to be valid, and before appending a result. Rejects with `file_exists` if another key has taken its place.
   */
  async saveKey(key: object): Promise<void> {
    await this.#replacePrevious();
    await checkOutputs(this.#dir, { [KEY_FILE]: hasJson((saved) => addsNothing(saved, key)) });
    await this.#writeJson(KEY_FILE, key);
  }

  /** Atomically writes a JSON file in the directory. */
  async #writeJson(name: string, value: unknown): Promise<void> {
    this.#lock.check();
    await saveFile(join(this.#dir, name), `${JSON.stringify(value, null, 1)}\n`);
  }

  /**
   * Calls `prove` for each pass that has work: the first pass and, if the job was resumed, a pass over the failed
   * rows. `prove` must append one result for each of `pass.rows.slice(pass.done)`, in order.
   */
  async run(prove: (pass: JobPass) => Promise<void>): Promise<void> {
    try {
      const first = { name: 'all', path: this.resultsPath, rows: this.#rows, tally: this.#results };
      let scan = await this.#runPass(first, this.#isResumed, prove);
      for (let retries = 0, isDue = this.#isResumed; isDue && scan.failed.length > 0; retries++) {
        const retry = await this.#retryAfter(scan);
        const mayHaveCorrectedRow = this.corrections > 0 && retry.tally.failed.length > 0;
        scan = await this.#runPass(retry, retries === 0, prove);
        this.#lock.check();
        await saveFile(this.resultsPath, mergeLines(this.resultsPath, retry.path, new Set(retry.rows)));
        await rm(retry.path);
        // An earlier run may have begun this pass, and have cancelled rows or failed on their old values.
        isDue = retries === 0 && (scan.hasCancelled || mayHaveCorrectedRow);
      }
      this.failed = scan.failed;
      this.failures = scan.failures.map((failure) => this.#withLines(failure));
    } finally {
      clearTimeout(this.#saveTimer);
      const isSaved = await this.#saving.then(
        () => !this.#failedRows.hasChanged,
        () => false,
      );
      if (!isSaved && !this.#holdsPrevious) await this.#save();
    }
  }

  /** Returns the pass that retries the failed rows of another, with the results that an earlier run has recorded for it. */
  async #retryAfter({ failed: rows, failuresDigest }: Tally): Promise<PassFile> {
    // The name depends on the failures that the pass retries, so the file of an earlier pass is never resumed.
    const name = `retry-${failuresDigest}`;
    const path = join(this.#dir, `${name}.jsonl`);
    return { name, path, rows, tally: await this.#scan(path, rows) };
  }

  #scan(path: string, rows: readonly number[]): Promise<Tally> {
    return scanResults(path, rows, (row, isProved, code) => this.#track(row, isProved, code));
  }

  /** Updates the failed rows. A cancellation or an expiry is not the fault of a row, and leaves it covered by the digest of the others. */
  #track(row: number, isProved: boolean, code: string | undefined): void {
    if (isProved) this.#failedRows.delete(row);
    else if (code !== CANCELLED && code !== 'deadline_exceeded') this.#failedRows.add(row);
  }

  #withLines(failure: JobFailure): JobFailure {
    const lines = failure.rows.flatMap((row) => this.#options.rows?.lineOf(row) ?? []);
    return lines.length === 0 ? failure : { ...failure, lines };
  }

  #report(row: number, { code = '', error = '' }: JobResult): void {
    if (this.#reported[row] === 1) return;
    this.#reported[row] = 1;
    this.#options.onRowFailed?.({ row, line: this.#options.rows?.lineOf(row), code, error });
  }

  async #runPass(
    { name, path, rows, tally }: PassFile,
    retriesCancelled: boolean,
    prove: (pass: JobPass) => Promise<void>,
  ): Promise<Tally> {
    const doneBefore = tally.proved + tally.failed.length;
    let done = doneBefore;
    const failedBefore = tally.failed.length;
    const provedFrom = (offset: number): number => {
      if (offset >= doneBefore) return 0;
      const failed = tally.failed.slice(0, failedBefore).filter((row) => row >= (rows[offset] as number));
      return doneBefore - offset - failed.length;
    };
    const wasRejected = (offset: number): boolean => this.#failedRows.isRejected(rows[offset] as number, name);
    let hasEnded = false;
    const reject: JobPass['reject'] = async (failures) => {
      if (hasEnded) return;
      for (const offset of failures.keys()) this.#failedRows.addRejected(rows[offset] as number, name);
      await this.#saveFailedRows();
      for (const [offset, failure] of failures) this.#report(rows[offset] as number, failure);
    };
    const file = new LineAppender(path, this.#lock, FILE_MODE);
    const append = (result: JobResult, isKept = false): void => {
      const { proof, publicSignals, named_public_signals, taskId, code, error } = result;
      const row = rows[done] as number;
      done += 1;
      const line = JSON.stringify({
        row,
        status: proof === undefined ? 'failed' : 'completed',
        line: proof === undefined ? this.#options.rows?.lineOf(row) : undefined,
        task_id: taskId,
        circuit_version: proof && this.pins.circuit_version,
        trusted_setup: proof && this.pins.trusted_setup,
        ptau_file: proof && this.pins.ptau_file,
        proof,
        public_signals: publicSignals,
        named_public_signals,
        calldata: proof && calldataToJson(toCalldata(proof, publicSignals ?? [])),
        code,
        error,
      });
      file.append(line);
      // A failure is reported only once it has been written.
      if (proof === undefined) file.flush();
      this.#track(row, proof !== undefined, code);
      this.#saveFailedRows();
      if (proof === undefined) {
        tally.addFailure(Buffer.from(line).toString('latin1'));
        if (code !== CANCELLED || !retriesCancelled) this.#report(row, result);
        return;
      }
      tally.proved += 1;
      this.proved += 1;
      if (!isKept) this.provedNow += 1;
    };
    try {
      if (done < rows.length)
        await prove({ name, rows, done, retriesCancelled, provedFrom, wasRejected, reject, append });
      file.sync();
      this.#failedRows.endPass(name);
    } finally {
      hasEnded = true;
      file.close();
    }
    return tally;
  }

  /** Forgets a job that has no tasks, so that a corrected job can use the directory. */
  async discard(): Promise<void> {
    if (this.#holdsPrevious) return;
    this.#lock.check();
    for (const path of [this.resultsPath, join(this.#dir, 'job.json')]) await rm(path, { force: true });
  }

  close(): void {
    this.#lock.release();
  }
}

/** The rows of a pass, and the file with its results so far. */
interface PassFile extends Pick<JobPass, 'name' | 'rows'> {
  readonly path: string;
  readonly tally: Tally;
}

const anotherJob = (dir: string, reason: string): ZkraftError =>
  new ZkraftError(
    'file_exists',
    `${dir} holds a different job: ${reason}. To replace that job, ${RESTART}. To keep it in place, choose another output directory`,
    { field: 'out' },
  );

/**
 * Removes the temporary files of a run that was killed. Rejects with `file_exists` if results would be appended through
 * a link to something else. A restart moves a link aside instead, unless its target is missing.
 */
async function checkJobFiles(dir: string, restart: boolean): Promise<void> {
  for (const entry of await readdir(dir, { withFileTypes: true })) {
    const { name } = entry;
    if (!JOB_FILE.test(name.replace(TEMPORARY_SUFFIX, ''))) continue;
    if (TEMPORARY_SUFFIX.test(name)) await rm(join(dir, name));
    else if (name.endsWith('.jsonl') && !entry.isFile())
      await checkOutputs(dir, { [name]: restart ? () => true : startsLike(/^\{"row":\d+,"status":/) });
  }
}

const exists = (path: string): Promise<boolean> => stat(path).then(Boolean, () => false);

const damagedLine = (path: string, line: number): ZkraftError =>
  new ZkraftError('file_invalid', `line ${line} of ${path} is damaged`, {
    field: 'out',
    remedy: 'delete that line and all later lines, then run the job again',
  });

/** Yields the complete lines of a file without their last character. The encoding is Latin-1, so that each character stands for one byte. */
async function* readLines(path: string): AsyncGenerator<string, void> {
  async function* texts(): AsyncGenerator<string, void> {
    // A crash of the machine can leave any number of zero bytes in place of the last lines.
    for await (const text of createReadStream(path, 'latin1')) yield text.replace(/\0+/g, '\0');
  }
  for await (const lines of splitLines(texts(), RESULT_LINE_CHARS_MAX, (line) => damagedLine(path, line))) {
    for (const line of lines) if (line.endsWith('\n') || line.endsWith('\r')) yield line.slice(0, -1);
  }
}

/** The outcomes in the file of one pass. */
class Tally {
  proved = 0;
  hasCancelled = false;
  readonly failed: number[] = [];
  readonly failures: JobFailure[] = [];
  readonly #hash = createHash('sha256');

  get failuresDigest(): string {
    return this.#hash.copy().digest('hex').slice(0, 16);
  }

  /** Counts the line of a failed row, as `readLines` yields it. */
  addFailure(line: string): void {
    const result: { row: number } & JobResult = JSON.parse(line);
    const { row } = result;
    this.failed.push(row);
    this.#hash.update(line);
    const code = result.code ?? '';
    this.hasCancelled ||= code === CANCELLED;
    const error = Buffer.from(result.error ?? '', 'latin1').toString();
    const same = this.failures.find((failure) => failure.code === code && failure.error === error);
    if (same === undefined) {
      if (this.failures.length < REASONS_MAX) this.failures.push({ code, error, count: 1, rows: [row] });
    } else {
      if (same.count < REASON_ROWS_MAX) same.rows.push(row);
      same.count += 1;
    }
  }
}

/** Checks and counts the results in a file, and removes an incomplete last line that a crash left behind. */
async function scanResults(
  path: string,
  rows: readonly number[],
  onResult: (row: number, isProved: boolean, code: string | undefined) => void,
): Promise<Tally> {
  const tally = new Tally();
  let count = 0;
  if (await exists(path)) {
    let bytes = 0;
    for await (const line of readLines(path)) {
      const row = rows[count];
      count += 1;
      const result = parseObject<{ row?: number; status?: string; code?: string }>(line);
      if (row === undefined || result?.row !== row) throw damagedLine(path, count);
      bytes += line.length + 1;
      onResult(row, result.status === 'completed', result.code);
      if (result.status === 'completed') tally.proved += 1;
      else tally.addFailure(line);
    }
    await truncate(path, bytes);
  }
  return tally;
}

/** Yields the lines of `path`, with the lines at the `retried` rows replaced by the lines of `retryPath`. */
async function* mergeLines(path: string, retryPath: string, retried: ReadonlySet<number>): AsyncGenerator<Buffer> {
  const replacements = readLines(retryPath);
  let row = 0;
  let text = '';
  try {
    for await (const line of readLines(path)) {
      const latest = retried.has(row) ? (await replacements.next()).value : line;
      text += `${latest}\n`;
      row += 1;
      if (row % 256 !== 0) continue;
      yield Buffer.from(text, 'latin1');
      text = '';
    }
    yield Buffer.from(text, 'latin1');
  } finally {
    await replacements.return();
  }
}

async function saveFile(path: string, content: string | AsyncIterable<Buffer>): Promise<void> {
  try {
    await replaceFile(path, content);
    await syncDirectory(dirname(path));
  } catch (error) {
    throw diskFailure(error, path, 'file_invalid');
  }
}
