/**
 * Keeps commands from destroying files. zkraft has no record of what it wrote, so a file's contents decide whether it may
 * be replaced. Callers check before expensive work and before they write anything.
 */
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ZkraftError } from '../core/errors.ts';

const HEAD_BYTES = 64 * 1024;
const JSON_BYTES_MAX = 64 * 1024 * 1024;

/** Whether the regular file at `path` may be replaced. A rejection means that it may not. */
export type Replaceable = (path: string) => boolean | Promise<boolean>;

/**
 * Checks the files that a command writes in `dir` under names that the user did not choose. Rejects with `file_exists` if
 * one exists, is not empty and fails its test.
 */
export async function checkOutputs(dir: string, files: Readonly<Record<string, Replaceable>>): Promise<void> {
  const kept: string[] = [];
  for (const [name, isReplaceable] of Object.entries(files)) {
    const path = join(dir, name);
    const found = await stat(path).catch(() => undefined);
    if (found && !(found.isFile() && (found.size === 0 || (await passes(isReplaceable, path))))) kept.push(name);
  }
  if (kept.length === 0) return;
  const message = `${dir} already has ${kept.join(', ')} with other contents, so nothing was written`;
  const remedy = `choose another output directory, or move ${kept.length === 1 ? 'that file' : 'those files'} away`;
  throw new ZkraftError('file_exists', message, { field: 'out', remedy });
}

/** Applies a test to a file, which need not exist. Rejects only with a ZkraftError, such as `cancelled`. */
export async function passes(test: Replaceable, path: string): Promise<boolean> {
  try {
    return await test(path);
  } catch (error) {
    if (error instanceof ZkraftError) throw error;
    return false;
  }
}

/** Returns the start of a file in Latin-1, so that each character stands for one byte. */
export async function fileHead(path: string): Promise<string> {
  let head = '';
  for await (const text of createReadStream(path, { encoding: 'latin1', end: HEAD_BYTES - 1 })) head += text;
  return head;
}

/** Computes the hexadecimal SHA-256 of a file of any size. */
export async function fileDigest(path: string, signal?: AbortSignal): Promise<string> {
  const hash = createHash('sha256');
  for await (const chunk of createReadStream(path)) {
    if (signal?.aborted) throw new ZkraftError('cancelled', `reading ${path} was cancelled`);
    hash.update(chunk);
  }
  return hash.digest('hex');
}

/** Accepts a file that has one of these SHA-256 digests. */
export const hasDigest =
  (digests: readonly (string | undefined)[], signal?: AbortSignal): Replaceable =>
  async (path) =>
    digests.includes(await fileDigest(path, signal));

/** Accepts a file whose start matches `pattern`. */
export const startsLike =
  (pattern: RegExp): Replaceable =>
  async (path) =>
    pattern.test(await fileHead(path));

/** Accepts a JSON file whose value passes `test`. */
export const hasJson =
  (test: (value: Record<string, unknown>) => boolean | Promise<boolean>): Replaceable =>
  async (path) =>
    (await stat(path)).size <= JSON_BYTES_MAX && (await test(JSON.parse(await readFile(path, 'utf8'))));

/** Whether `value` adds nothing to `expected`, such as the same verification key in another layout. */
export const addsNothing = (value: object, expected: object | undefined): boolean =>
  typeof value === 'object' &&
  // Only some programs write that member, which follows from the others.
  Object.entries(value).every(
    ([name, member]) => name === 'vk_alphabeta_12' || isDeepStrictEqual(member, Reflect.get(expected ?? {}, name)),
  );
