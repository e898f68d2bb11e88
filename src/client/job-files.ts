/**
 * The output directory of a resumable proving job. Local and network jobs use the same files.
 *
 * The directory holds `job.json`, which identifies the job, and `results.jsonl`, which has one line per row in row
 * order. Neither holds a row's values. A job runs in passes. The first pass covers all rows and appends to
 * `results.jsonl`. A later pass covers the failed rows and appends to a retry file, which is merged into
 * `results.jsonl` when the pass ends.
 *
 * A restart moves these files to `previous.partial`, and renames that directory to `previous-N`. The next run completes
 * a move that a crash interrupted, so the files of two jobs never mix.
 */

import { createHash } from 'node:crypto';
import { appendFileSync, closeSync, createReadStream, fsyncSync, openSync } from 'node:fs';
import { readdir, readFile, rename, rm, stat, truncate } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { calldataToJson, type Groth16Proof, toCalldata, ZkraftError } from '../common/core/index.ts';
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
} from '../common/node/index.ts';
import { parseObject } from './transport.ts';

/** A line has each public signal three times, so 4,096 signals with the longest names take 1.5 MB. */
const RESULT_LINE_CHARS_MAX = 2 * 1024 * 1024;
/** Results link each proof to its row, so only the owner of the files may read them. */
const FILE_MODE = 0o600;
const JOB_FILE = /^(results\.jsonl|retry-[0-9a-f]{16}\.jsonl|verification_key\.json|job\.json)$/;
const KEY_FILE = 'verification_key.json';
const MOVING_DIR = 'previous.partial';
const REASONS_MAX = 10;
const REASON_ROWS_MAX = 10;

/** The remedy for a job that cannot continue, or whose proofs are out of date. */
export const RESTART = 'run the command with --restart, which moves the old results aside and proves every row again';

/** What it means that a pin has another value than in an earlier run. */
const PIN_CHANGES: Readonly<Record<string, string>> = {
  rows: 'the rows have changed. If a stored tree was imported from them, first repeat that import with --sync',
  request: 'the template, the circuit or the tree is not the same',
  metadata: 'the metadata has changed',
  circuit_version: 'it uses another circuit version',
};

/** The rows that failed for one reason. */
export interface JobFailure {
  readonly code: string;
  readonly error: string;
  count: number;
  /** Numbers of the first ten such rows. */
  readonly rows: number[];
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
  /** Records the result of the next row. */
  append(result: JobResult): void;
}

interface OpenOptions {
  readonly restart?: boolean;
  /** Returns the verification key that a new job will probably have. It is called only if `dir` already has a key. */
  readonly key?: () => Promise<object | undefined>;
}

export type Pins = Readonly<Record<string, string | number>>;

/** The locked output directory of a job. The caller must call `close`. */
export class JobDirectory {
  readonly resultsPath: string;
  /** Number of rows that have a proof, including rows proved in earlier runs. */
  proved = 0;
  /** Number of proofs that this run has recorded. */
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

  private constructor(dir: string, count: number, lock: DirLock) {
    this.resultsPath = join(dir, 'results.jsonl');
    this.#dir = dir;
    this.#rows = Array.from({ length: count }, (_, row) => row);
    this.#lock = lock;
  }

  /**
   * Creates or resumes the job of `count` rows in `dir`. `pins` holds the values that must stay the same between runs,
   * such as the digest of the rows and the circuit version. Rejects with `file_exists` if `dir` holds another job or key, and
   * with `already_running` if a process is using `dir`. With `restart`, creates a job in any case, but changes no file
   * of the earlier job until `saveKey` is called.
   */
  static async open(
    dir: string,
    count: number,
    pins: Pins,
    { restart = false, key }: OpenOptions = {},
  ): Promise<JobDirectory> {
    let job: JobDirectory | undefined;
    try {
      await checkOutputs(dir, { 'job.lock': startsLike(/^\{"pid":/) });
      await makeDirectory(dir);
      job = new JobDirectory(dir, count, await lockDir(dir, { file: 'job.lock', field: 'out', code: 'file_invalid' }));
      if (await exists(join(dir, MOVING_DIR))) await job.#moveAside();
      const path = join(dir, 'job.json');
      const hasPins = await exists(path);
      const saved = hasPins ? parseObject<Pins>(await readFile(path, 'utf8')) : undefined;
      const isUsed = hasPins || (await exists(job.resultsPath));
      const isOwnKey = hasJson(async (value) => addsNothing(value, await key?.()));
      if (!isUsed) {
        // `replaceFile` writes the temporary files. A crash can leave the first one before there is a job.
        const temporary = {
          'job.json.tmp': startsLike(/^\{\s*"rows": "/),
          [`${KEY_FILE}.tmp`]: isOwnKey,
          'results.jsonl.tmp': () => false,
        };
        await checkOutputs(dir, { ...temporary, ...(!restart && { [KEY_FILE]: isOwnKey }) });
      }
      if (restart) {
        const keyPath = join(dir, KEY_FILE);
        job.#holdsPrevious = isUsed || ((await exists(keyPath)) && !(await passes(isOwnKey, keyPath)));
        job.previousPins = saved ?? {};
      } else if (isUsed) {
        if (saved?.rows === undefined) throw anotherJob(dir, 'job.json is missing or damaged');
        job.#isResumed = true;
        job.pins = saved;
      }
      // `zkraft verify` reads `row_count`.
      await job.pin({ ...pins, row_count: count });
      if (job.#isResumed) job.#results = await scanResults(job.resultsPath, job.#rows);
      job.proved = job.#results.proved;
      return job;
    } catch (error) {
      job?.close();
      throw diskFailure(error, dir, 'file_invalid');
    }
  }

  /** Records `pins` durably. Rejects with `file_exists` if a name is already recorded with another value. */
  async pin(pins: Pins): Promise<void> {
    for (const [name, value] of Object.entries(pins)) {
      if ((this.pins[name] ?? value) === value) continue;
      throw anotherJob(this.#dir, PIN_CHANGES[name] ?? `${name} was created again, or is on another network`);
    }
    if (Object.keys(pins).every((name) => name in this.pins)) return;
    this.pins = { ...this.pins, ...pins };
    if (!this.#holdsPrevious) await this.#writeJson('job.json', this.pins);
  }

  /** Moves aside the files of the job that a restart replaces, if any. Idempotent. */
  async #replacePrevious(): Promise<void> {
    if (!this.#holdsPrevious) return;
    this.#replacing ??= this.#moveAside().then(() => this.#writeJson('job.json', this.pins));
    await this.#replacing;
    this.#holdsPrevious = false;
  }

  async #moveAside(): Promise<void> {
    const dir = this.#dir;
    const moving = join(this.#dir, MOVING_DIR);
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
    await saveFile(join(this.#dir, name), `${JSON.stringify(value, null, 1)}\n`);
  }

  /**
   * Calls `prove` for each pass that has work: the first pass and, if the job was resumed, a pass over the failed
   * rows. `prove` must append one result for each of `pass.rows.slice(pass.done)`, in order.
   */
  async run(prove: (pass: JobPass) => Promise<void>): Promise<void> {
    this.proved = 0;
    let scan = await this.#runPass('all', this.resultsPath, this.#rows, this.#results, prove);
    if (this.#isResumed && scan.failed.length > 0) {
      // The name depends on the failures that the pass retries, so the file of an earlier pass is never resumed.
      const name = `retry-${scan.failuresDigest}`;
      const path = join(this.#dir, `${name}.jsonl`);
      const retried = scan.failed;
      scan = await this.#runPass(name, path, retried, await scanResults(path, retried), prove);
      await saveFile(this.resultsPath, mergeLines(this.resultsPath, path, new Set(retried)));
      await rm(path);
    }
    this.failed = scan.failed;
    this.failures = scan.failures;
  }

  async #runPass(
    name: string,
    path: string,
    rows: readonly number[],
    tally: Tally,
    prove: (pass: JobPass) => Promise<void>,
  ) {
    this.proved += tally.proved;
    let done = tally.proved + tally.failed.length;
    if (this.#isResumed && done === rows.length) return tally;
    let file: number | undefined;
    // The file is opened at the first result, because until then `path` can belong to the job that a restart replaces.
    const write = (action: (file: number) => void): void => {
      try {
        file ??= openSync(path, 'a', FILE_MODE);
        action(file);
      } catch (error) {
        throw diskFailure(error, path, 'file_invalid');
      }
    };
    const append = ({ proof, publicSignals, named_public_signals, taskId, code, error }: JobResult): void => {
      const row = rows[done];
      done += 1;
      const line = JSON.stringify({
        row,
        status: proof === undefined ? 'failed' : 'completed',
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
      write((fd) => appendFileSync(fd, `${line}\n`));
      if (proof === undefined) {
        tally.addFailure(Buffer.from(line).toString('latin1'));
        return;
      }
      tally.proved += 1;
      this.proved += 1;
      this.provedNow += 1;
    };
    try {
      await prove({ name, rows, done, append });
      write(fsyncSync);
    } finally {
      if (file !== undefined) closeSync(file);
    }
    return tally;
  }

  /** Forgets a job that has no tasks, so that a corrected job can use the directory. */
  async discard(): Promise<void> {
    if (this.#holdsPrevious) return;
    for (const path of [this.resultsPath, join(this.#dir, 'job.json')]) await rm(path, { force: true });
  }

  close(): void {
    this.#lock.release();
  }
}

const anotherJob = (dir: string, reason: string): ZkraftError =>
  new ZkraftError(
    'file_exists',
    `${dir} holds a different job: ${reason}. To replace that job, ${RESTART}. To keep it in place, choose another output directory`,
    { field: 'out' },
  );

const exists = (path: string): Promise<boolean> => stat(path).then(Boolean, () => false);

/** Yields the complete lines of a file. The encoding is Latin-1, so that each character stands for one byte. */
async function* readLines(path: string): AsyncGenerator<string, void> {
  let rest = '';
  for await (const chunk of createReadStream(path, 'latin1')) {
    const lines = (rest + chunk).split('\n');
    rest = (lines.pop() as string).slice(0, RESULT_LINE_CHARS_MAX);
    yield* lines;
  }
}

/** The outcomes in the file of one pass. */
class Tally {
  proved = 0;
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
async function scanResults(path: string, rows: readonly number[]) {
  const tally = new Tally();
  let count = 0;
  if (await exists(path)) {
    let bytes = 0;
    for await (const line of readLines(path)) {
      const row = rows[count];
      count += 1;
      const result = parseObject<{ row?: number; status?: string }>(line);
      if (row === undefined || result?.row !== row) {
        const message = `line ${count} of ${path} is damaged`;
        const remedy = 'delete that line and all later lines, then run the job again';
        throw new ZkraftError('file_invalid', message, { field: 'out', remedy });
      }
      bytes += line.length + 1;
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
