/**
 * Finds and reads the proofs that `zkraft submit`, `zkraft prove` and `zkraft tasks export` write. The files can come
 * from an attacker, so nothing that they say about themselves may make a check weaker.
 */
import { existsSync } from 'node:fs';
import { readdir, realpath, stat } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import {
  calldataToJson,
  decodeText,
  fileHead,
  isLockEntry,
  plural,
  systemCodeOf,
  TEMPORARY_SUFFIX,
  toCalldata,
  ZkraftError,
} from '../../../common/index.ts';
import type { IntegerLike, ProofLike } from '../../../prover/internal.ts';
import { readJson, readProofLines } from '../../framework/inputs.ts';

/** A saved proof, which is not validated. */
export interface SavedProof {
  readonly proof: ProofLike;
  readonly publicSignals: readonly IntegerLike[];
  /** The directory, line or array element that holds the proof. */
  readonly place: string;
  /** The file with the key that was saved with the proof. It may not exist. */
  readonly keyPath: string;
  /** The circuit that the files name, if any. */
  readonly circuitId: unknown;
  /** What to try if the chosen keys do not verify the proof. */
  readonly advice?: string | undefined;
  /** The `named_public_signals` in the files, if any. */
  readonly namedSignals: unknown;
  /** The part of all results that precedes this one, from 0 to 1. */
  readonly fraction: number;
}

/** A result as the files have it. If it has no proof, it has an error. */
interface SavedResult extends Omit<SavedProof, 'proof' | 'publicSignals' | 'namedSignals' | 'keyPath'> {
  readonly json: unknown;
  readonly keyPath?: string;
}

/** The name, without `.json`, of the file beside a `proof.json` that has `circuit_id` and, if known, `named_public_signals` and `batch_size`. */
export const PROOF_INFO = 'proof-info';

export const PATHS_ARGUMENT = {
  type: 'string',
  array: true,
  describe: 'Directories or files that zkraft submit, prove or tasks export wrote',
} as const;

const KEY_FILE = 'verification_key.json';
const PROOF_FILES = ['proof.json', 'proofs.json', 'proofs.ndjson', 'results.jsonl'];
/** The results of a batch, as the console saves them. */
const DOWNLOADED_RESULTS = /^results-[0-9a-f]{8}\.jsonl$/;
/** The start of the JSON Lines of `zkraft tasks export`, whose file can have any name. */
const EXPORT_START = /^\{"task_id":"[0-9a-f-]{36}","status":"completed",/;
const EXPORT_ADVICE =
  'if the file has several circuits, export and verify each with --circuit ID; for a retired version, export it with --circuit-version and verify it with --vkey';
/** Files that accompany proofs and hold none. `job.lock` remains of a job that was killed under 1.0.0-rc.3. */
const COMPANION_FILES = [KEY_FILE, `${PROOF_INFO}.json`, 'public.json', 'job.json', 'job.lock'];
const isCompanionFile = (name: string): boolean => COMPANION_FILES.includes(name) || isLockEntry(name, 'job.lock');
/** Files that an interrupted command leaves behind. */
const UNFINISHED_FILE = new RegExp(
  `^(retry-[0-9a-f]{16}\\.jsonl|(results\\.jsonl|job\\.json|verification_key\\.json)\\.tmp)$|${TEMPORARY_SUFFIX.source}`,
);
/** The directories to which `--restart` moves a job. */
const REPLACED_JOB = /^previous(-\d+|\.partial)$/;
const POSITION = /^(0|[1-9]\d*)$/;
/** The fields that list results: in a bundle, and in the output of `zkraft submit` for tasks and for a batch. */
const RESULT_LISTS = ['proofs', 'tasks', 'results'];
const BUNDLE_END = ']}';
const PATHS_SHOWN_MAX = 10;

/** The proofs under some paths. The counts are complete once `read` has ended. */
export class SavedProofs {
  readonly counts = { proofs: 0, unproved: 0, missing: 0 };
  /** The files with proofs, by identity. */
  readonly #files = new Map<string, string>();
  /** The files and directories that are not read, by identity. */
  readonly #skipped = new Map<string, string>();
  /** The results of `#list` and `#search`, by the real path of the directory. */
  readonly #listed = new Map<string, boolean>();
  readonly #searched = new Map<string, boolean>();
  /** Descriptions of the first jobs and batches that lack proofs. */
  readonly #lacks: string[] = [];
  #lackCount = 0;
  #publicPath: string | undefined;
  readonly #signal: AbortSignal;

  private constructor(signal: AbortSignal) {
    this.#signal = signal;
  }

  /** Searches `paths` and their subdirectories. Rejects if one of `paths` holds no proof. */
  static async find(paths: readonly string[], signal: AbortSignal): Promise<SavedProofs> {
    const saved = new SavedProofs(signal);
    for (const path of paths) {
      if (await saved.#add(path).catch(unreadable(path))) continue;
      const remedy =
        basename(path) === KEY_FILE
          ? 'to verify with this key, pass it with --vkey'
          : 'name the --out of zkraft submit or zkraft prove';
      throw new ZkraftError('file_not_found', `${path} holds no proof`, { field: 'paths', remedy });
    }
    return saved;
  }

  /** Returns the proof of `--proof` and `--public`. */
  static ofFiles(proofPath: string, publicPath: string, signal: AbortSignal): SavedProofs {
    const saved = new SavedProofs(signal);
    saved.#files.set(proofPath, proofPath);
    saved.#publicPath = publicPath;
    return saved;
  }

  /** Yields each proof once. Rejects with `file_invalid` if a file is damaged, or if no result has a proof. */
  async *read(): AsyncGenerator<SavedProof> {
    let done = 0;
    for (const path of this.#files.values()) {
      const savedKey = savedKeyPath(dirname(path));
      let unproved = 0;
      for await (const { json, fraction, ...origin } of this.#resultsIn(path)) {
        this.#signal.throwIfAborted();
        const {
          proof,
          public_signals: publicSignals,
          named_public_signals: namedSignals,
        } = checkResult(json, origin.place);
        if (proof === undefined) {
          unproved += 1;
          continue;
        }
        this.counts.proofs += 1;
        yield {
          proof,
          publicSignals,
          namedSignals,
          keyPath: savedKey,
          fraction: (done + fraction) / this.#files.size,
          ...origin,
        };
      }
      this.counts.unproved += unproved;
      if (unproved > 0) this.#noteLack(`${path} has ${plural(unproved, 'result')} without a proof`);
      done += 1;
    }
    if (this.counts.proofs === 0)
      throw malformed(`no result in these files has a proof${this.lack ? `: ${this.lack}` : ''}`);
    for (const path of this.#skippedPaths()) {
      this.#signal.throwIfAborted();
      if (await startsWithProof(path)) this.#noteLack(`${path} has a proof that was not read, because of its name`);
    }
  }

  /** Says which proofs are lacking. Undefined if there are none. */
  get lack(): string | undefined {
    if (this.#lackCount === 0) return undefined;
    const more = this.#lackCount - this.#lacks.length;
    return this.#lacks.join(', and ') + (more > 0 ? `, with ${plural(more, 'more such fault')}` : '');
  }

  /** The number of files and directories that are not read, and the first of them. */
  get skipped(): { readonly count: number; readonly paths: readonly string[] } {
    const paths = this.#skippedPaths();
    return { count: paths.length, paths: paths.slice(0, PATHS_SHOWN_MAX) };
  }

  #skippedPaths(): string[] {
    return [...this.#skipped].filter(([id]) => !this.#files.has(id) && !this.#searched.has(id)).map(([, path]) => path);
  }

  /** Names what is not read, in one line or none. */
  get skippedLines(): string[] {
    const { count, paths } = this.skipped;
    const more = count > paths.length ? ` and ${count - paths.length} more` : '';
    return count === 0 ? [] : [`Not read: ${paths.join(', ')}${more}`];
  }

  /** Adds a path that the user named. Returns whether it holds proofs. */
  async #add(path: string): Promise<boolean> {
    if ((await stat(path)).isDirectory()) return await this.#search(path);
    // A pattern such as `job/*` also names these files. Each stands for its directory, so that the job is checked as a whole.
    const name = basename(path);
    const isCompanion = isCompanionFile(name) || UNFINISHED_FILE.test(name);
    if (isCompanion) return await this.#list(dirname(path));
    this.#files.set(await identityOf(path), path);
    return true;
  }

  /** Adds the proofs in a directory and its subdirectories. Returns whether there are any. */
  async #search(directory: string): Promise<boolean> {
    const id = await realpath(directory);
    const known = this.#searched.get(id);
    if (known !== undefined) return known;
    // A symbolic link can lead back to this directory.
    this.#searched.set(id, false);
    let hasProofs = await this.#list(directory);
    for (const name of await namesIn(directory)) {
      const path = join(directory, name);
      if (REPLACED_JOB.test(name) || !(await isDirectory(path))) continue;
      if (await this.#search(path)) hasProofs = true;
    }
    this.#searched.set(id, hasProofs);
    return hasProofs;
  }

  /** Adds the files of a directory, and its items if it is a batch. Returns whether it holds proofs. */
  async #list(directory: string): Promise<boolean> {
    this.#signal.throwIfAborted();
    const id = await realpath(directory);
    const known = this.#listed.get(id);
    if (known !== undefined) return known;
    const names = await namesIn(directory);
    // Public signals without their proof are reported when the proof is read.
    const files = PROOF_FILES.filter(
      (name) => names.includes(name) || (name === 'proof.json' && names.includes('public.json')),
    );
    files.push(...names.filter((name) => DOWNLOADED_RESULTS.test(name)));
    for (const name of files) this.#files.set(join(id, name), join(directory, name));
    const items: string[] = [];
    for (const name of names) {
      const path = join(directory, name);
      if (files.includes(name) || isCompanionFile(name)) continue;
      if (isBatchItem(path)) items.push(path);
      else if (REPLACED_JOB.test(name) || !(await isDirectory(path))) this.#skipped.set(join(id, name), path);
    }
    if (items.length > 0) await this.#addBatch(directory, items);
    const isUnstartedJob = names.includes('job.json') && !names.includes('results.jsonl');
    if (isUnstartedJob) this.#noteMissing(directory, 0, (await readJob(directory)).rowCount ?? 0);
    const hasProofs = files.length + items.length > 0 || isUnstartedJob;
    this.#listed.set(id, hasProofs);
    return hasProofs;
  }

  /** Adds the items of a batch, which are in ascending order, and counts those that it lacks. */
  async #addBatch(directory: string, items: readonly string[]): Promise<void> {
    const last = items.at(-1) as string;
    const sizeMin = Number(basename(last)) + 1;
    const infoPath = join(items[0] as string, `${PROOF_INFO}.json`);
    const size = countOf((await readOptional(infoPath)).batch_size, `batch_size in ${infoPath}`) ?? sizeMin;
    if (size < sizeMin) throw malformed(`${last} is not an item of its batch, which has ${plural(size, 'item')}`);
    // Symbolic links can give one item several positions.
    const ids = new Set<string>();
    for (const item of items) {
      const path = join(item, 'proof.json');
      const id = await identityOf(path);
      ids.add(id);
      this.#files.set(id, path);
    }
    this.#noteMissing(directory, ids.size, size);
  }

  #noteMissing(path: string, present: number, expected: number): void {
    const missing = expected - present;
    this.counts.missing += missing;
    if (missing > 0) this.#noteLack(`${path} is incomplete: it lacks ${missing} of ${plural(expected, 'result')}`);
  }

  #noteLack(text: string): void {
    this.#lackCount += 1;
    if (this.#lacks.length < PATHS_SHOWN_MAX) this.#lacks.push(text);
  }

  async *#resultsIn(path: string): AsyncGenerator<SavedResult> {
    const directory = dirname(path);
    if (this.#publicPath !== undefined) {
      const json = { proof: await readJson(path, 'proof'), public_signals: await readJson(this.#publicPath, 'public') };
      yield { json, place: path, circuitId: undefined, fraction: 0 };
    } else if (basename(path) === 'proof.json') {
      const proof = await readJson(path, 'paths');
      const signals = await readJson(join(directory, 'public.json'), 'paths');
      const info = await readOptional(join(directory, `${PROOF_INFO}.json`));
      const json = { proof, public_signals: signals, named_public_signals: info.named_public_signals };
      yield { json, place: directory, circuitId: info.circuit_id, fraction: 0 };
    } else if (/\.(jsonl|ndjson)$/i.test(path) || (await startsLikeExport(path))) yield* this.#resultsInLines(path);
    else yield* resultsInDocument(path);
  }

  /** Reads JSON Lines. If the results have row numbers, as those of a job do, the numbers must ascend. */
  async *#resultsInLines(path: string): AsyncGenerator<SavedResult> {
    const job = basename(path) === 'results.jsonl' ? await readJob(dirname(path)) : {};
    // `zkraft prove --indices` writes that file, and only for the membership circuit.
    const circuitId = basename(path) === 'proofs.ndjson' ? 'merkle' : job.circuitId;
    let count = 0;
    let lastRow = -1;
    let hasRows = false;
    const advice = (await startsLikeExport(path)) ? EXPORT_ADVICE : undefined;
    for await (const { text, number, fraction } of readProofLines(path, 'paths')) {
      count += 1;
      const place = `line ${number} of ${path}`;
      const json = parseLine(text, place);
      const given = countOf(Object(json).row, `the row in ${place}`);
      if (count === 1) hasRows = given !== undefined;
      if (hasRows !== (given !== undefined)) throw malformed(`only one of line 1 and ${place} has a row`);
      const row = given ?? count - 1;
      if (row <= lastRow) {
        throw malformed(
          `${place} has row ${row} after row ${lastRow}, but each row must appear once, in ascending order`,
        );
      }
      if (row >= (job.rowCount ?? Number.POSITIVE_INFINITY)) {
        throw malformed(
          `${place} has row ${row}, but the job has only ${plural(job.rowCount ?? 0, 'row')}, numbered from 0`,
        );
      }
      lastRow = row;
      yield { json, place, circuitId: Object(json).circuit_id ?? circuitId, advice, fraction };
    }
    this.#noteMissing(path, count, job.rowCount ?? lastRow + 1);
  }
}

/** Reads a key from its own file, or from the output of `zkraft prove --bundle`. */
export async function readSavedKey(path: string): Promise<unknown> {
  if (!existsSync(path)) {
    throw new ZkraftError('file_not_found', `the key ${path} does not exist`, {
      field: 'vkey',
      remedy: 'replace --saved-keys with --vkey FILE or --circuit ID',
    });
  }
  const json = (await bundleHead(path)) ?? (await readJson(path, 'paths'));
  return Object(json).verification_key ?? json;
}

const malformed = (message: string, remedy?: string) =>
  new ZkraftError('file_invalid', message, { field: 'paths', remedy });

const unreadable = (path: string) => (cause: unknown) => {
  if (cause instanceof ZkraftError) throw cause;
  const message = `${(cause as NodeJS.ErrnoException).path ?? path} cannot be read (${systemCodeOf(cause)})`;
  throw new ZkraftError('file_not_found', message, { field: 'paths', cause });
};

/** Identifies a file by its directory and name. A link to another file is not that file, because its companions differ. */
const identityOf = async (path: string): Promise<string> => join(await realpath(dirname(path)), basename(path));

const isDirectory = async (path: string): Promise<boolean> =>
  (await stat(path).catch(() => undefined))?.isDirectory() ?? false;

/** Whether a file has a proof near its start. A file that an interrupted command left behind does not count. */
async function startsWithProof(path: string): Promise<boolean> {
  const isFile = (await stat(path).catch(() => undefined))?.isFile();
  if (!isFile || UNFINISHED_FILE.test(basename(path))) return false;
  return decodeText(Buffer.from(await fileHead(path).catch(unreadable(path)), 'latin1')).includes('"pi_a"');
}

/** Lists a directory. Shorter names come first, so that numbers ascend. */
const namesIn = async (directory: string): Promise<string[]> =>
  (await readdir(directory)).sort((a, b) => a.length - b.length || (a < b ? -1 : 1));

/** Whether a directory is an item of a batch. Such items are numbered, and share the key in their parent. */
const isBatchItem = (directory: string): boolean =>
  POSITION.test(basename(resolve(directory))) &&
  existsSync(join(directory, 'proof.json')) &&
  !existsSync(join(directory, KEY_FILE));

const savedKeyPath = (directory: string): string => join(directory, isBatchItem(directory) ? '..' : '', KEY_FILE);

const readOptional = async (path: string): Promise<Record<string, unknown>> =>
  existsSync(path) ? Object(await readJson(path, 'paths')) : {};

async function readJob(directory: string): Promise<{ rowCount?: number | undefined; circuitId?: unknown }> {
  const path = join(directory, 'job.json');
  const { row_count: rowCount, circuit_id: circuitId } = await readOptional(path);
  return { rowCount: countOf(rowCount, `row_count in ${path}`), circuitId };
}

function countOf(value: unknown, name: string): number | undefined {
  if (value === undefined || (Number.isSafeInteger(value) && (value as number) >= 0))
    return value as number | undefined;
  throw malformed(`${name} is not a non-negative integer`);
}

/** Returns a result, which has either a proof or an error. */
function checkResult(json: unknown, place: string) {
  const result = Object(json);
  const { proof, public_signals: publicSignals, calldata, error, link } = result;
  if (link !== undefined) {
    throw malformed(
      `${place} is a link of a transition chain`,
      'check the chain with zkraft trees verify --chain FILE --depth N --vkey CIRCUIT_ID=FILE, or select other proofs with zkraft tasks export --circuit ID',
    );
  }
  if ((proof ?? error) === undefined) {
    const remedy = 'for a proof whose public signals are in another file, use --proof and --public';
    throw malformed(`${place} is not a JSON object with a proof or an error`, remedy);
  }
  if (calldata !== undefined && !isDeepStrictEqual(calldata, calldataToJson(toCalldata(proof, publicSignals)))) {
    throw malformed(`the calldata in ${place} differs from its proof`);
  }
  return result;
}

/** Reads the output of `zkraft prove --bundle`, or what `zkraft submit --json` or `zkraft tasks show --json` prints. */
async function* resultsInDocument(path: string): AsyncGenerator<SavedResult> {
  const head = await bundleHead(path);
  const json = head ?? Object(await readJson(path, 'paths'));
  const { proof, circuit_id: circuitId } = json;
  const lists = RESULT_LISTS.filter((name) => Array.isArray(json[name]));
  if (proof !== undefined || lists.length === 0) yield { json, place: path, circuitId, fraction: 0 };
  // A bundle includes its key, so that it can be sent alone.
  const usesOwnKey = json.verification_key !== undefined && !existsSync(savedKeyPath(dirname(path)));
  const origin = { circuitId, ...(usesOwnKey && { keyPath: path }) };
  for (const name of lists) {
    for (const [i, result] of json[name].entries()) {
      const position = { place: `${name}[${i}] of ${path}`, fraction: i / json[name].length };
      yield { json: result, ...position, ...origin, circuitId: circuitId ?? result?.circuit_id };
    }
  }
  if (head === undefined) return;
  let count = 0;
  let hasEnded = false;
  for await (const { text, number, fraction } of readProofLines(path, 'paths')) {
    count += 1;
    const place = `line ${number} of ${path}`;
    if (hasEnded) throw malformed(`${place} follows the end of the bundle`);
    hasEnded = text === BUNDLE_END;
    if (count > 1 && !hasEnded) yield { json: parseLine(text.replace(/,$/, ''), place), place, fraction, ...origin };
  }
  if (!hasEnded) throw malformed(`${path} is truncated`);
}

/**
 * A bundle can be too large to read at once, but `zkraft prove` writes each of its proofs on a line of its own. Returns
 * the fields in the first line of such a file, or undefined for any other file.
 */
async function bundleHead(path: string): Promise<Record<string, unknown> | undefined> {
  try {
    for await (const { text } of readProofLines(path, 'paths')) {
      return text.endsWith('"proofs":[') ? JSON.parse(text + BUNDLE_END) : undefined;
    }
  } catch {
    // The file is then read as a whole, which reports any fault.
  }
  return undefined;
}

/** Reading the start of a pipe would consume it. */
const startsLikeExport = async (path: string): Promise<boolean> =>
  (await stat(path)).isFile() && EXPORT_START.test(await fileHead(path).catch(() => ''));

function parseLine(text: string, place: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw malformed(`${place} is not JSON`);
  }
}
