/**
 * The files of a resumable proving job: the item file and the output directory. Local and network jobs use the same
 * file formats.
 *
 * The output directory holds `job.json`, which identifies the job, and `results.jsonl`, which has one line per item in
 * item order. A job runs in passes. The first pass covers all items and appends to `results.jsonl`. A later pass covers
 * the failed items and appends to a retry file, which is merged into `results.jsonl` when the pass ends.
 */
import { createHash } from 'node:crypto';
import { appendFileSync, createReadStream } from 'node:fs';
import { open, readFile, rm, stat, truncate } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import {
  type DirLock,
  describeJsonError,
  diskFailure,
  type Groth16Proof,
  lockDir,
  makeDirectory,
  parseElement,
  replaceFile,
  syncDirectory,
  systemCodeOf,
  ZkraftError,
} from '../common/index.ts';

const ITEMS_MAX = 2 ** 20;
const ITEM_FILE_BYTES_MAX = 128 * 1024 * 1024;
const RESULT_LINE_CHARS_MAX = 1024 * 1024;
/** Results contain leaf indices, which are private, so only the owner of the files may read them. */
const FILE_MODE = 0o600;

export interface JobItem {
  readonly leaf_index: number;
  readonly external_hash: bigint;
}

/** The outcome of one item. The item is proved if `proof` is present, and has failed otherwise. */
export interface JobResult {
  readonly proof?: Groth16Proof;
  readonly publicSignals?: readonly string[];
  readonly taskId?: string;
  readonly code?: string;
  readonly error?: string;
}

/** Validates one item. `location` identifies the item in error messages, which never quote the item's values. */
export function parseItem(leafIndex: unknown, externalHash: unknown, location: string): JobItem {
  if (typeof leafIndex === 'object' || !/^\d{1,10}$/.test(String(leafIndex))) {
    const message = `leaf_index of ${location} must be a non-negative integer of at most 10 digits`;
    throw new ZkraftError('invalid_leaf_index', message, { field: 'items' });
  }
  const text = typeof externalHash === 'bigint' ? String(externalHash) : externalHash;
  return {
    leaf_index: Number(leafIndex),
    external_hash: parseElement(text, `external_hash of ${location}`, 'invalid_external_hash'),
  };
}

/**
 * Reads and validates an item file: a JSON array or JSON lines of `{leaf_index, external_hash}`, or CSV whose header
 * names those two columns. The file may hold up to 2^20 items and 128 MiB. Errors give the item's line or index.
 */
export async function readItems(path: string): Promise<JobItem[]> {
  const invalid = (reason: string) => new ZkraftError('file_invalid', `${path} ${reason}`, { field: 'items' });
  let text: string;
  try {
    const stats = await stat(path);
    if (!stats.isFile()) throw invalid('is not a regular file');
    if (stats.size > ITEM_FILE_BYTES_MAX) throw invalid(`exceeds ${ITEM_FILE_BYTES_MAX} bytes; split the file`);
    text = (await readFile(path, 'utf8')).replace(/^\uFEFF/, '');
  } catch (error) {
    throw diskFailure(error, path, 'file_not_found');
  }
  const items: JobItem[] = [];
  const add = (record: Record<string, unknown> | null, location: string): null => {
    if (items.length === ITEMS_MAX) throw invalid(`has more than ${ITEMS_MAX} items; split the file`);
    items.push(parseItem(record?.leaf_index, record?.external_hash, `${location} of ${path}`));
    return null;
  };
  const parseJson = (json: string, location: string) => {
    try {
      return JSON.parse(json);
    } catch (thrown) {
      throw invalid(`is not valid JSON${location}: ${describeJsonError(thrown)}`);
    }
  };
  const first = text.trimStart()[0];
  if (first === '[') {
    for (const [i, record] of parseJson(text, '').entries()) add(record, `item ${i}`);
  } else if (first === '{') {
    for (const [i, line] of text.split('\n').entries()) {
      if (line.trim() !== '') add(parseJson(line, ` at line ${i + 1}`), `line ${i + 1}`);
    }
  } else {
    const { parse } = await import('csv-parse/sync');
    try {
      parse<Record<string, unknown>>(text, {
        columns: (header: string[]) => {
          if (header.includes('leaf_index') && header.includes('external_hash')) return header;
          throw invalid('must be a JSON array, JSON lines, or CSV with the header leaf_index,external_hash');
        },
        trim: true,
        skip_empty_lines: true,
        on_record: (record, { lines }) => add(record, `line ${lines}`),
      });
    } catch (thrown) {
      if (thrown instanceof ZkraftError) throw thrown;
      // The parser's own message may quote private values.
      throw invalid(`is not valid CSV at line ${(thrown as { lines?: number }).lines} (${systemCodeOf(thrown)})`);
    }
  }
  if (items.length === 0) throw invalid('contains no items');
  return items;
}

/** One pass over the items of a job. */
export interface JobPass {
  /** Name of the pass. A resumed pass keeps its name. */
  readonly name: string;
  /** Positions in the item list that the pass covers, in ascending order. */
  readonly positions: readonly number[];
  /** Number of leading `positions` whose results an earlier run recorded. */
  readonly done: number;
  /** Records the result of the next position. */
  append(result: JobResult): void;
}

type Pins = Readonly<Record<string, string | number>>;

/** The locked output directory of a job. The caller must call `close`. */
export class JobDirectory {
  readonly resultsPath: string;
  /** Number of items that have a proof, including items proved in earlier runs. */
  proved = 0;
  /** Positions of the items that have no proof. `run` sets this field after its last pass. */
  failed: readonly number[] = [];
  /** The values that `pin` has recorded in this run and earlier runs. */
  pins: Pins = {};
  readonly #dir: string;
  readonly #items: readonly JobItem[];
  readonly #lock: DirLock;
  #isResumed = false;

  private constructor(dir: string, items: readonly JobItem[], lock: DirLock) {
    this.resultsPath = join(dir, 'results.jsonl');
    this.#dir = dir;
    this.#items = items;
    this.#lock = lock;
  }

  /**
   * Creates or resumes the job in `dir`. `pins` holds the values other than `items` that must stay the same between
   * runs, such as the Merkle root and the circuit version. Rejects with `file_exists` if `dir` holds another job, and
   * with `already_running` if a process is using `dir`.
   */
  static async open(dir: string, items: readonly JobItem[], pins: Pins = {}): Promise<JobDirectory> {
    let job: JobDirectory | undefined;
    try {
      await makeDirectory(dir);
      job = new JobDirectory(dir, items, await lockDir(dir, { file: 'job.lock', field: 'out', code: 'file_invalid' }));
      job.#isResumed = await exists(join(dir, 'job.json'));
      if (job.#isResumed) job.pins = JSON.parse(await readFile(join(dir, 'job.json'), 'utf8'));
      else if (await exists(job.resultsPath)) throw anotherJob(dir, 'results.jsonl exists without job.json');
      const hash = createHash('sha256');
      for (const { leaf_index, external_hash } of items) hash.update(`${leaf_index},${external_hash.toString(16)}\n`);
      await job.pin({ items: hash.digest('hex'), ...pins });
      job.proved = (await scanResults(job.resultsPath, [...items.keys()])).proved;
      return job;
    } catch (error) {
      job?.close();
      throw diskFailure(error, dir, 'file_invalid');
    }
  }

  /** Records `pins` durably. Rejects with `file_exists` if a name is already recorded with another value. */
  async pin(pins: Pins): Promise<void> {
    for (const [name, value] of Object.entries(pins)) {
      if ((this.pins[name] ?? value) !== value) throw anotherJob(this.#dir, `"${name}" in job.json differs`);
    }
    if (Object.keys(pins).every((name) => name in this.pins)) return;
    this.pins = { ...this.pins, ...pins };
    await this.writeJson('job.json', this.pins);
  }

  /** Atomically writes a JSON file in the directory. */
  async writeJson(name: string, value: unknown): Promise<void> {
    await saveFile(join(this.#dir, name), `${JSON.stringify(value, null, 1)}\n`);
  }

  /**
   * Calls `prove` for each pass that has work: the first pass and, if the job was resumed, a pass over the failed
   * items. `prove` must append one result for each of `pass.positions.slice(pass.done)`, in order.
   */
  async run(prove: (pass: JobPass) => Promise<void>): Promise<void> {
    this.proved = 0;
    let scan = await this.#runPass('all', this.resultsPath, [...this.#items.keys()], prove);
    if (this.#isResumed && scan.failed.length > 0) {
      // The name depends on the failures that the pass retries, so the file of an earlier pass is never resumed.
      const name = `retry-${scan.failuresDigest}`;
      const path = join(this.#dir, `${name}.jsonl`);
      const retried = scan.failed;
      scan = await this.#runPass(name, path, retried, prove);
      await saveFile(this.resultsPath, mergeLines(this.resultsPath, path, new Set(retried)));
      await rm(path);
    }
    this.failed = scan.failed;
  }

  async #runPass(name: string, path: string, positions: readonly number[], prove: (pass: JobPass) => Promise<void>) {
    const scan = await scanResults(path, positions);
    this.proved += scan.proved;
    let done = scan.proved + scan.failed.length;
    if (done === positions.length) return scan;
    const fail = (error: unknown): never => {
      throw diskFailure(error, path, 'file_invalid');
    };
    const file = await open(path, 'a', FILE_MODE).catch(fail);
    const append = ({ proof, publicSignals, taskId, code, error }: JobResult): void => {
      const position = positions[done++] as number;
      const { leaf_index, external_hash } = this.#items[position] as JobItem;
      const line = JSON.stringify({
        position,
        status: proof === undefined ? 'failed' : 'completed',
        leaf_index,
        external_hash: String(external_hash),
        task_id: taskId,
        proof,
        public_signals: publicSignals,
        code,
        error,
      });
      try {
        appendFileSync(file.fd, `${line}\n`);
      } catch (thrown) {
        fail(thrown);
      }
      if (proof !== undefined) this.proved += 1;
    };
    try {
      await prove({ name, positions, done, append });
      await file.sync().catch(fail);
    } finally {
      await file.close();
    }
    return await scanResults(path, positions);
  }

  close(): void {
    this.#lock.release();
  }
}

const anotherJob = (dir: string, reason: string): ZkraftError =>
  new ZkraftError(
    'file_exists',
    `${dir} holds a different job (${reason}); resume with the original items, tree and key, or choose another output directory`,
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

/** Checks and counts the results in a file, and removes an incomplete last line that a crash left behind. */
async function scanResults(path: string, positions: readonly number[]) {
  const failed: number[] = [];
  const failures = createHash('sha256');
  let count = 0;
  if (await exists(path)) {
    let bytes = 0;
    for await (const line of readLines(path)) {
      const position = positions[count++];
      const result = parseResult(line);
      if (position === undefined || result?.position !== position) {
        const message = `line ${count} of ${path} is damaged; delete that line and all later lines, then run the job again`;
        throw new ZkraftError('file_invalid', message, { field: 'out' });
      }
      bytes += line.length + 1;
      if (result.status === 'completed') continue;
      failed.push(position);
      failures.update(line);
    }
    await truncate(path, bytes);
  }
  return { proved: count - failed.length, failed, failuresDigest: failures.digest('hex').slice(0, 16) };
}

function parseResult(line: string): { position?: unknown; status?: unknown } | null {
  try {
    return JSON.parse(line);
  } catch {
    return null;
  }
}

/** Yields the lines of `path`, with the lines at the `retried` positions replaced by the lines of `retryPath`. */
async function* mergeLines(path: string, retryPath: string, retried: ReadonlySet<number>): AsyncGenerator<Buffer> {
  const replacements = readLines(retryPath);
  let position = 0;
  let text = '';
  try {
    for await (const line of readLines(path)) {
      text += `${retried.has(position++) ? (await replacements.next()).value : line}\n`;
      if (position % 256 !== 0) continue;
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
