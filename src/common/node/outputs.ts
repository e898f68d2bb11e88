/**
 * The rule for output files, which keeps commands from destroying a user's files. `checkOutput` decides what may be
 * written, and `writeOutputs` writes it. zkraft has no record of what it wrote, so a file's contents show its kind.
 * Callers check before slow work and before they change anything. docs/reference/commands.md states the rule for users.
 */

import { constants, createReadStream, fstatSync, type Stats, writeFileSync } from 'node:fs';
import {
  access,
  chmod,
  lstat,
  open,
  readdir,
  readFile,
  readlink,
  realpath,
  rename,
  rm,
  stat,
  writeFile,
} from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { messageOf, systemCodeOf, ZkraftError } from '../core/errors.ts';
import { digestChunks, sha256Hex } from './digest.ts';
import { lockDir } from './dir-lock.ts';
import { diskFailure, type FileContent, syncDirectory, writeBeside } from './files.ts';
import { SOCKET_STAT } from './processes.ts';

const HEAD_BYTES = 64 * 1024;
const JSON_BYTES_MAX = 64 * 1024 * 1024;
const PRIVATE_MODE = 0o600;
/** Longer than the time after which a crashed process on another host loses its lock. */
const LOCK_WAIT_MS = 60_000;
const LOCK_RETRY_MS_MAX = 50;
/** The names of this process's open files, except for standard input. */
const DESCRIPTOR = /^\/(?:dev\/std(out|err)|(?:dev|proc\/self)\/fd\/([1-9]\d*))$/;
const OWN_DESCRIPTORS = '/proc/self/fd';

/** Whether the regular file at `path` may be replaced. A rejection means that it may not. */
export type Replaceable = (path: string) => boolean | Promise<boolean>;

/** A file that a command writes. */
export interface Output {
  readonly path: string;
  /** The flag that gave the path, which errors then name. Otherwise, their `field` is `out`. */
  readonly flag?: string;
  /** Recognizes an earlier output of the same kind. Omit it for what cannot be made again, such as a key. */
  readonly isEarlier?: Replaceable | undefined;
  /** Whether only the file's owner may read it. */
  readonly isPrivate?: boolean;
}

/** Where an output goes. */
interface Destination {
  /** The absolute path. For a file, it has no symbolic link as its last component. */
  readonly path: string;
  /**
   * `rename` replaces a file atomically. `copy` overwrites a file whose directory is read-only. `stream` appends to a pipe,
   * a device or a file that the shell has opened.
   */
  readonly method: 'rename' | 'copy' | 'stream';
  readonly existing?: Stats | undefined;
  /** The file descriptor that a name such as /dev/stdout stands for. */
  readonly descriptor?: number;
}

/**
 * Returns where an output goes. Its path must be new, or name an empty file, a stream, an earlier output of the same kind
 * or a link to one of the last two. Otherwise rejects with `file_exists`, or with `file_invalid` if it cannot be written.
 */
export async function checkOutput({ path, flag, isEarlier, isPrivate }: Output): Promise<Destination> {
  const field = flag ?? 'out';
  const name = flag === undefined ? path : `--${flag} ${path}`;
  const unwritable = (reason: string, remedy: string, cause?: unknown) =>
    new ZkraftError('file_invalid', `${name} cannot be written (${reason})`, { field, remedy, cause });
  try {
    const existing = await stat(path).catch(unlessMissing);
    const descriptor = existing && (await descriptorOf(path));
    if (descriptor !== undefined) {
      if (descriptor > 2 && (await isInternal(descriptor))) {
        const remedy = `add a redirection such as ${descriptor}> FILE, or give the name of a file`;
        throw unwritable('the shell has not opened that descriptor for writing', remedy);
      }
      return { path: resolve(path), method: 'stream', existing, descriptor };
    }
    if (existing?.isFIFO() || existing?.isCharacterDevice()) {
      // In a shared directory such as /tmp, another user could have created a pipe to read the output.
      // In a user namespace, even /dev/null seems to be another user's.
      const isTrusted = [0, process.geteuid?.()].includes(existing.uid) || dirname(resolve(path)) === '/dev';
      if (isPrivate && !isTrusted)
        throw unwritable("the output is private, and this is another user's pipe or device", 'choose another name');
      return { path: resolve(path), method: 'stream', existing };
    }
    if (existing?.isDirectory()) throw unwritable('it is a directory', 'give the name of a file');
    const isLink = (await lstat(path).catch(unlessMissing))?.isSymbolicLink() === true;
    if (!existing && !isLink) {
      // A path that is empty or ends with a slash names no file, and fails here.
      await access(path === '' || path.endsWith('/') ? path : `${dirname(path)}/`, constants.W_OK);
      return { path: join(await realpath(dirname(path)), basename(path)), method: 'rename' };
    }
    // An empty file is what mktemp leaves. Behind a link, it can be any file of the user's.
    const isPlaceholder = existing?.size === 0 && !isLink;
    const isReplaceable = existing?.isFile() && (isPlaceholder || (isEarlier && (await passes(isEarlier, path))));
    if (!isReplaceable) {
      const reason = isEarlier ? ', and is not an earlier output of this kind, so it' : ' and';
      const message = `${name} already exists${isLink ? ' as a link' : ''}${reason} was not changed`;
      throw new ZkraftError('file_exists', message, {
        field,
        remedy: 'choose another file name, or move that file away',
      });
    }
    const target = await realpath(path);
    await access(target, constants.W_OK);
    const canRename = await access(dirname(target), constants.W_OK).then(
      () => true,
      () => false,
    );
    return { path: target, method: canRename ? 'rename' : 'copy', existing };
  } catch (cause) {
    if (cause instanceof ZkraftError) throw cause;
    throw unwritable(messageOf(cause), 'create the directory, or choose a file that you can write', cause);
  }
}

function unlessMissing(error: unknown): undefined {
  if (systemCodeOf(error) !== 'ENOENT') throw error;
}

/** Returns the file descriptor that an existing path names, directly or through links. */
async function descriptorOf(path: string): Promise<number | undefined> {
  const [, name, number] = DESCRIPTOR.exec(resolve(path)) ?? [];
  if (name !== undefined) return name === 'out' ? 1 : 2;
  if (number !== undefined) return Number(number);
  const next = await readlink(path).catch(() => undefined);
  return next === undefined ? undefined : await descriptorOf(resolve(await realpath(dirname(path)), next));
}

/**
 * Returns whether a descriptor is of a kind that Node opens for itself: an event queue, a file that it only reads, or a pipe
 * whose reading end is in this process. A write to such a pipe is lost, or crashes Node. Without /proc, returns false.
 */
async function isInternal(descriptor: number): Promise<boolean> {
  const targetOf = (fd: number | string) => readlink(join(OWN_DESCRIPTORS, String(fd))).catch(() => undefined);
  // The mode of a link in that directory is the descriptor's access mode.
  const isReadOnly = async (fd: number | string) =>
    ((await lstat(join(OWN_DESCRIPTORS, String(fd)))).mode & constants.S_IWUSR) === 0;
  const target = await targetOf(descriptor);
  if (target === undefined) return false;
  if (!target.startsWith('pipe:')) return target.startsWith('anon_inode:') || (await isReadOnly(descriptor));
  for (const fd of await readdir(OWN_DESCRIPTORS)) {
    if ((await targetOf(fd)) === target && (await isReadOnly(fd))) return true;
  }
  return false;
}

/**
 * Applies `checkOutput` to the files that a command writes in `dir`, which need not exist yet. The user did not choose
 * these names, so none may be a stream. The error `file_exists` names every file that is in the way.
 */
export async function checkOutputs(
  dir: string,
  files: Readonly<Record<string, Replaceable | undefined>>,
): Promise<void> {
  let nearest = resolve(dir);
  while (!(await lstat(nearest).catch(() => undefined))) nearest = dirname(nearest);
  // With a final slash, `access` also fails if `nearest` is a file instead of a directory.
  await access(`${nearest}/`, constants.W_OK).catch((cause: unknown) => {
    const remedy = 'choose a directory that you can write';
    throw new ZkraftError('file_invalid', `${dir} cannot be written (${messageOf(cause)})`, {
      field: 'out',
      remedy,
      cause,
    });
  });
  if (nearest !== resolve(dir)) return;
  const kept: string[] = [];
  for (const [name, isEarlier] of Object.entries(files)) {
    const destination = await checkOutput({ path: join(dir, name), isEarlier }).catch((error: ZkraftError) => {
      if (error.code !== 'file_exists') throw error;
    });
    if (!destination || destination.method === 'stream') kept.push(name);
  }
  if (kept.length === 0) return;
  const message = `${dir} already has ${kept.join(', ')} with other contents, so nothing was written`;
  const remedy = `choose another output directory, or move ${kept.length === 1 ? 'that file' : 'those files'} away`;
  throw new ZkraftError('file_exists', message, { field: 'out', remedy });
}

/** The contents of an output. For the method `rename`, it can be a function that writes a file beside the output and returns its path. */
type OutputContent = FileContent | (() => Promise<string>);

/**
 * Writes outputs that belong together, and replaces no file until all of them are complete. Rejects with the error of a
 * content, `disk_full` or an error of `checkOutput`, which it applies again to a file that has changed meanwhile.
 */
export async function writeOutputs(...outputs: (Output & { readonly content: OutputContent })[]): Promise<void> {
  const planned = [];
  for (const output of outputs) planned.push({ output, destination: await checkOutput(output) });
  const staged: { output: Output; destination: Destination; temporary: string }[] = [];
  let current: Output | undefined;
  try {
    for (const { output, destination } of planned) {
      current = output;
      const temporary = await stage(output, destination, output.content);
      if (temporary !== undefined) staged.push({ output, destination, temporary });
    }
    const installAll = async (): Promise<void> => {
      for (const { output, destination } of staged) {
        if (!(await isUnchanged(destination))) await checkOutput({ ...output, path: destination.path });
      }
      for (const { output, destination, temporary } of staged) {
        current = output;
        await install(output, destination, temporary);
      }
    };
    // The lock keeps two writers from mixing their files, and from both creating a file that must not be replaced.
    const first = staged[0];
    const needsLock = first?.destination.method === 'rename' && (staged.length > 1 || !first.output.isEarlier);
    await (needsLock ? exclusively(first.destination.path, first.output.flag ?? 'out', installAll) : installAll());
  } catch (error) {
    throw diskFailure(error, current?.path ?? '', 'file_invalid');
  } finally {
    for (const { temporary } of staged) await rm(temporary, { force: true }).catch(() => {});
  }
}

/** Returns whether the file is unchanged since `checkOutput` saw it. Repeating that check could mean hashing a large key. */
async function isUnchanged({ path, existing }: Destination): Promise<boolean> {
  const now = await lstat(path).catch(unlessMissing);
  return now?.ino === existing?.ino && now?.size === existing?.size && now?.ctimeMs === existing?.ctimeMs;
}

/** Writes `content` to a temporary file and returns its path. For a stream, writes to it directly and returns undefined. */
async function stage(output: Output, destination: Destination, content: OutputContent): Promise<string | undefined> {
  const { path, method, existing, descriptor } = destination;
  if (typeof content === 'function') return await content();
  if (method !== 'stream') {
    const beside = method === 'rename' ? path : join(tmpdir(), 'zkraft-output');
    const mode = output.isPrivate || existing ? PRIVATE_MODE : 0o666;
    const like = method === 'rename' && !output.isPrivate ? existing : undefined;
    // A batch has thousands of new files. A power failure loses nothing with them, so they are not synced.
    const canLoseData = existing !== undefined || !output.isEarlier;
    return await writeBeside(beside, content, { mode, like, flush: canLoseData });
  }
  if (output.isPrivate && existing?.isFile()) await chmod(path, PRIVATE_MODE);
  // Opening a standard stream again would lose its position in a file, and fails for a socket.
  const standard = descriptor === 1 ? process.stdout : descriptor === 2 ? process.stderr : undefined;
  if (standard) {
    await pipeline(copies(content), standard, { end: false });
    return undefined;
  }
  await using stream = await open(path, constants.O_WRONLY | constants.O_APPEND);
  const { dev, ino } = await stream.stat();
  if (dev !== existing?.dev || ino !== existing.ino) throw new Error('another file has taken its place');
  await writeFile(stream, content);
  return undefined;
}

/**
 * Makes a standard stream report a disk that fills up during a write. If the stream is a file, Node.js ignores that
 * only a part was written, so a command would succeed although its last output is cut off.
 */
export function completeWrites(stream: NodeJS.WriteStream & { readonly fd: number }): void {
  if (!fstatSync(stream.fd, SOCKET_STAT).isFile()) return;
  stream._write = (chunk: Uint8Array, _encoding, done) => {
    try {
      writeFileSync(stream.fd, chunk);
    } catch (error) {
      return done(error as Error);
    }
    done();
  };
}

/** Yields a copy of each chunk, because a stream keeps chunks whose memory the source can reuse. */
async function* copies(content: FileContent): AsyncGenerator<Buffer> {
  const chunks = typeof content === 'string' || content instanceof Uint8Array ? [content] : content;
  for await (const chunk of chunks) yield Buffer.from(chunk);
}

/** Puts a complete temporary file in the place of its output. */
async function install({ isPrivate, isEarlier }: Output, destination: Destination, temporary: string): Promise<void> {
  const { path, method } = destination;
  if (method === 'rename') {
    try {
      await rename(temporary, path);
      if (!isEarlier) await syncDirectory(dirname(path));
      return;
    } catch (error) {
      // A file that is mounted by itself, as in a container, cannot be renamed over.
      if (systemCodeOf(error) !== 'EBUSY') throw error;
    }
  }
  await using source = await open(temporary);
  await using target = await open(path, constants.O_WRONLY | constants.O_NOFOLLOW);
  if (isPrivate) await target.chmod(PRIVATE_MODE);
  const oldBytes = (await target.stat()).size;
  const newBytes = (await source.stat()).size;
  const copy = async (start: number, end: number): Promise<void> => {
    const buffer = Buffer.allocUnsafe(HEAD_BYTES);
    for (let position = start; position < end; ) {
      const { bytesRead } = await source.read(buffer, 0, Math.min(buffer.length, end - position), position);
      position += (await target.write(buffer, 0, bytesRead, position)).bytesWritten;
    }
  };
  // Extend the file first, so that a full disk leaves the old contents.
  await copy(oldBytes, newBytes).catch(async (error: unknown) => {
    await target.truncate(oldBytes);
    throw error;
  });
  await copy(0, Math.min(oldBytes, newBytes));
  await target.truncate(newBytes);
  await target.sync();
}

/**
 * Runs `action` while no other caller runs one for `path`, so that it can create that file unless it exists. A
 * hard link would do that without a lock, but many file systems have none. Errors of the lock name `field`.
 * Rejects with `already_running` after waiting for a minute.
 */
export async function exclusively<T>(
  path: string,
  field: string,
  action: () => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  const file = `.zkraft-${sha256Hex(basename(path)).slice(0, 8)}.lock`;
  const deadlineMs = performance.now() + LOCK_WAIT_MS;
  for (;;) {
    const lock = await lockDir(dirname(path), { file, field, code: 'file_invalid' }).catch((error: ZkraftError) => {
      if (error.code !== 'already_running' || performance.now() > deadlineMs) throw error;
    });
    if (lock) return await action().finally(() => lock.release());
    await sleep(Math.random() * LOCK_RETRY_MS_MAX);
    signal?.throwIfAborted();
  }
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
  const { sha256 } = await digestChunks(createReadStream(path), () => {
    if (signal?.aborted) throw new ZkraftError('cancelled', `reading ${path} was cancelled`);
  });
  return sha256;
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

/** Accepts a JSON object that has all these fields. */
export const hasFields = (...names: string[]): Replaceable => hasJson((value) => names.every((name) => name in value));

/** Whether `value` adds nothing to `expected`, such as the same verification key in another layout. */
export const addsNothing = (value: object, expected: object | undefined): boolean =>
  typeof value === 'object' &&
  // Only some programs write that member, which follows from the others.
  Object.entries(value).every(
    ([name, member]) => name === 'vk_alphabeta_12' || isDeepStrictEqual(member, Reflect.get(expected ?? {}, name)),
  );
