/** What the commands that read a proving key have in common: `prove`, `ceremony`, `circuits`, `info` and `setup --fold`. */
import {
  type ErrorCode,
  type PackedKind,
  unpackFile,
  WITNESS_WIRES_MAX,
  witnessTooLarge,
  ZkraftError,
} from '../../../common/index.ts';
import type { CeremonyOptions } from '../../../prover/internal.ts';
import { numberOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import type { CommandContext } from '../../framework/run.ts';
import type { Progress } from '../../framework/terminal.ts';

export const THREADS_OPTION = numberOption('Threads that compute [default: one per CPU]');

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

/** Reads a .wtns file for a network. Rejects after reading only its headers if no network would accept it. */
export async function readWitnessFile(path: string, flag: string): Promise<Uint8Array> {
  const { openFile, readRange, readWtnsWires } = await import('../../../prover/internal.ts');
  const file = openFile(path, flag);
  const wires = readWtnsWires(file);
  if (wires > WITNESS_WIRES_MAX) throw witnessTooLarge(wires, `--${flag}`);
  return readRange(file);
}

/** Reads an .r1cs file. Rejects after reading only its headers if it is of another kind. */
export async function readR1csFile(path: string): Promise<Uint8Array> {
  const { openFile, readR1csHeader, readRange } = await import('../../../prover/internal.ts');
  const file = openFile(path, 'r1cs');
  readR1csHeader(file);
  return readRange(file);
}

/** Rejects, before any slow step, unless a new key can be written to `out`. A contribution cannot be repeated, so no file is replaced. */
export async function checkNewKey(out: string, { terminal }: Pick<KeyContext, 'terminal'>): Promise<void> {
  if (out === '') throw usageError('--out is empty', 'out', 'give the name of a new file');
  await checkOut({ path: out }, terminal);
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
