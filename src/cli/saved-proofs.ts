/** Reads the directories that `zkraft submit` and `zkraft prove` write. */
import { existsSync } from 'node:fs';
import { open, readdir } from 'node:fs/promises';
import { basename, join, resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { calldataToJson, toCalldata, ZkraftError } from '../common/index.ts';
import type { IntegerLike, ProofLike } from '../prover/internal.ts';
import { readJson } from './inputs.ts';

/** A saved result, which is not validated. If its item failed, `proof` is undefined. */
export interface SavedProof {
  readonly proof: ProofLike;
  readonly publicSignals: readonly IntegerLike[];
  /** The directory, line or array element that holds the result. */
  readonly place: string;
  /** The part of all results that precedes this one, from 0 to 1. */
  readonly fraction: number;
}

interface SavedProofs {
  readonly results: AsyncIterable<SavedProof>;
  /** The number of results that the directory should have, as far as its files show. */
  readonly expected: number;
}

const KEY_FILE = 'verification_key.json';
const POSITION = /^\d+$/;

/** Returns the path of a directory's verification key. The items of a batch share the key in their parent. */
export function savedKeyPath(directory: string): string {
  const own = join(directory, KEY_FILE);
  return POSITION.test(basename(resolve(directory))) && !existsSync(own) ? join(directory, '..', KEY_FILE) : own;
}

/**
 * Returns the results of a batch or a job, or undefined if the directory holds one `proof.json`. Rejects if it holds no
 * proofs, or those of several commands.
 */
export async function findSavedProofs(directory: string): Promise<SavedProofs | undefined> {
  const remedy = 'name the --out of zkraft prove or of a job, or the directory of one task in the --out of submit';
  const names = await readdir(directory).catch(({ code }: NodeJS.ErrnoException) => {
    const message = `${directory} cannot be read as a directory (${code})`;
    throw new ZkraftError('file_not_found', message, { field: 'directory', remedy });
  });
  const files = names.filter((name) => /^(proof\.json|proofs\.(nd)?json|results\.jsonl)$/.test(name));
  const positions = names.filter((name) => POSITION.test(name)).sort((a, b) => Number(a) - Number(b));
  const kinds = [...files, ...(positions.length > 0 ? ['numbered directories'] : [])];
  if (kinds.length > 1) {
    const message = `${directory} holds ${kinds.join(' and ')}, which can have different keys`;
    throw new ZkraftError('file_invalid', message, { field: 'directory', remedy: 'move all but one of them away' });
  }
  const [file] = files;
  if (file === 'proof.json') return undefined;
  if (file !== undefined) {
    const isJob = file === 'results.jsonl' && names.includes('job.json');
    const { row_count: expected = 0 } = isJob ? Object(await readJson(join(directory, 'job.json'), 'directory')) : {};
    return { results: (file === 'proofs.json' ? inBundle : inLines)(join(directory, file)), expected };
  }
  if (positions.length > 0) {
    const results = inDirectories(positions.map((position) => join(directory, position)));
    return { results, expected: Number(positions.at(-1)) + 1 };
  }
  throw new ZkraftError('file_not_found', `${directory} holds no proof`, { field: 'directory', remedy });
}

function savedProof(result: unknown, place: string, fraction: number): SavedProof {
  const { proof, public_signals: publicSignals, calldata, error } = Object(result);
  if (calldata !== undefined && !isDeepStrictEqual(calldata, calldataToJson(toCalldata(proof, publicSignals)))) {
    throw new ZkraftError('file_invalid', `the calldata in ${place} differs from its proof`, { field: 'directory' });
  }
  if ((proof ?? error) !== undefined) return { proof, publicSignals, place, fraction };
  throw new ZkraftError('file_invalid', `${place} is not a JSON object with a proof or an error`, {
    field: 'directory',
  });
}

async function* inDirectories(directories: readonly string[]): AsyncGenerator<SavedProof> {
  for (const [i, directory] of directories.entries()) {
    const proof = await readJson(join(directory, 'proof.json'), 'proof');
    const signals = await readJson(join(directory, 'public.json'), 'public');
    yield savedProof({ proof, public_signals: signals }, directory, i / directories.length);
  }
}

async function* inBundle(path: string): AsyncGenerator<SavedProof> {
  const results = [Object(await readJson(path, 'proof')).proofs].flat();
  for (const [i, result] of results.entries()) yield savedProof(result, `proofs[${i}] of ${path}`, i / results.length);
}

async function* inLines(path: string): AsyncGenerator<SavedProof> {
  await using file = await open(path).catch(({ code }: NodeJS.ErrnoException) => {
    throw new ZkraftError('file_not_found', `${path} cannot be read (${code})`, { field: 'directory' });
  });
  const { size } = await file.stat();
  let number = 0;
  let offset = 0;
  for await (const line of file.readLines()) {
    let result: unknown;
    try {
      result = JSON.parse(line);
    } catch {
      // `savedProof` reports the line.
    }
    number += 1;
    yield savedProof(result, `line ${number} of ${path}`, offset / size);
    offset += line.length + 1;
  }
}
