/** What the commands that read a proving key have in common: `prove`, `ceremony`, `setup --fold` and `set-key`. */
import { access, constants, lstat } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { type ErrorCode, messageOf, type PackedKind, unpackFile, ZkraftError } from '../common/index.ts';
import type { CeremonyOptions } from '../prover/internal.ts';
import { usageError } from './options.ts';
import type { CommandContext } from './run.ts';
import type { Progress } from './terminal.ts';

export const THREADS_OPTION = {
  type: 'number',
  requiresArg: true,
  describe: 'Threads that compute [default: one per CPU]',
} as const;

export interface KeyContext extends CommandContext {
  readonly threads?: number | undefined;
}

/** The names by which the user knows the input files of an operation. */
type KeyFiles = Readonly<Partial<Record<'zkey' | 'r1cs' | 'ptau', string | undefined>>>;

const FILE_AT_FAULT: Partial<Record<ErrorCode, keyof KeyFiles>> = {
  zkey_invalid: 'zkey',
  zkey_curve_unsupported: 'zkey',
  key_refused: 'zkey',
  r1cs_invalid: 'r1cs',
  circuit_too_large: 'r1cs',
  ptau_invalid: 'ptau',
  ptau_unsuitable: 'ptau',
};

/** Returns the path of a file's plain form. A packed file is unpacked into a copy that lasts until the command exits. */
export async function plainPath(path: string, kind: PackedKind, { terminal, signal }: CommandContext): Promise<string> {
  let progress: Progress | undefined;
  const onProgress = (fraction: number): void => {
    if (progress === undefined) terminal.note(`Unpacking ${path}`);
    progress ??= terminal.progress('');
    progress.update(fraction, 'unpacking');
  };
  return (await unpackFile(path, kind, { signal, onProgress }).finally(() => progress?.stop())).path;
}

/** Rejects unless a new file can be created at `out`. A key is never replaced, because a contribution cannot be repeated. */
export async function checkNewKey(out: string): Promise<void> {
  if (out === '') throw usageError('--out is empty', 'out', 'give the name of a new file');
  if (await lstat(out).catch(() => undefined)) {
    const message = `--out ${out} already exists and was not changed`;
    throw new ZkraftError('file_exists', message, { field: 'out', remedy: 'choose another file name' });
  }
  // The final slash makes the call fail for a file.
  const directory = out.endsWith('/') ? out : `${dirname(resolve(out))}/`;
  await access(directory, constants.W_OK).catch((cause: unknown) => {
    const message = `--out ${out} cannot be written (${messageOf(cause)})`;
    const remedy = 'create the directory, or choose a file in a writable one';
    throw new ZkraftError('file_invalid', message, { field: 'out', cause, remedy });
  });
}

/** Runs an operation under a progress bar. The prover's errors name no paths, so this function adds them from `files`. */
export async function runOnKey<T>(
  files: KeyFiles,
  { terminal, signal, threads }: KeyContext,
  operation: (options: CeremonyOptions) => Promise<T>,
): Promise<T> {
  // With --json, the output is one object, without progress events.
  const progress = terminal.json ? terminal.progress('') : terminal.stages('');
  try {
    return await operation({ threads, signal, onProgress: (stage, fraction) => progress.update(fraction, stage) });
  } catch (cause) {
    const { code, message, field, ...quotes } = ZkraftError.from(cause);
    const atFault = FILE_AT_FAULT[code];
    if (atFault === undefined) throw cause;
    const names = Object.entries(files).flatMap(([kind, name]) =>
      name !== undefined && (kind === atFault || kind === quotes.details.conflict) ? [name] : [],
    );
    throw new ZkraftError(code, `${names.join(' and ') || files.zkey}: ${message}`, { field, cause, quotes });
  } finally {
    progress.stop();
  }
}
