/** Reads the files that the user provides, and saves downloads. */
import { useEffect, useMemo, useState } from 'react';
import { describeJsonError, ZkraftError } from '../common/core/index.ts';

const CHUNK_BYTES = 2 ** 18;
/** Time that the browser is given to start a download before its data is released. */
const DOWNLOAD_START_MS = 60_000;

/** Reads a file, or a `part` of it. A browser refuses that if the file has changed since the user chose it. */
export async function readFile(file: File, part: Blob = file): Promise<Uint8Array<ArrayBuffer>> {
  try {
    return new Uint8Array(await part.arrayBuffer());
  } catch (cause) {
    const problem = `${file.name} has changed or moved since you chose it, or cannot be read`;
    throw new ZkraftError('file_invalid', problem, { cause, remedy: 'choose the file again' });
  }
}

/** Gives the reader of leaves access to a file. */
export function rowFileOf(file: File) {
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    for (let at = 0; at < file.size; at += CHUNK_BYTES) {
      yield await readFile(file, file.slice(at, at + CHUNK_BYTES));
    }
  }
  return { name: file.name, path: file.name, field: 'leaves', bytes: file.size, chunks };
}

export interface FileReading<T> {
  readonly data?: T;
  readonly error?: ZkraftError;
  readonly isPending?: boolean;
}

/**
 * Calls `read` whenever `file` or `options` change, and returns only the outcome of the latest call. `options` must hold,
 * as JSON, every other value on which `read` depends.
 */
export function useFileReading<T>(
  file: File | undefined,
  options: unknown,
  read: (file: File, signal: AbortSignal) => Promise<T>,
): FileReading<T> {
  const key = JSON.stringify(options);
  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` stands for `read`.
  const start = useMemo(() => file && ((signal: AbortSignal) => read(file, signal)), [file, key]);
  const [outcome, setOutcome] = useState<FileReading<T> & { start: unknown }>();
  useEffect(() => {
    const stop = new AbortController();
    start?.(stop.signal).then(
      (data) => stop.signal.aborted || setOutcome({ start, data }),
      (error) => stop.signal.aborted || setOutcome({ start, error: ZkraftError.from(error) }),
    );
    return () => stop.abort();
  }, [start]);
  return outcome && outcome.start === start ? outcome : { isPending: file !== undefined };
}

/** Parses the JSON text of the form field `field`. */
export function parseJson<T>(text: string, field: string): T {
  try {
    return JSON.parse(text);
  } catch (thrown) {
    throw new ZkraftError('invalid_request', `${field} is not valid JSON: ${describeJsonError(thrown)}`, { field });
  }
}

export const formatJson = (value: unknown): string => JSON.stringify(value, null, 2);

/** Makes the browser save `parts` as a file. */
export function saveFile(name: string, ...parts: BlobPart[]): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_START_MS);
}
