/** Reads the files that the user provides, and saves downloads. */
import { describeJsonError, ZkraftError } from '../common/core/index.ts';

const CHUNK_BYTES = 2 ** 18;
/** Time that the browser is given to start a download before its data is released. */
const DOWNLOAD_START_MS = 60_000;

/** Gives the reader of leaves access to a file. */
export function rowFileOf(file: File) {
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    for (let at = 0; at < file.size; at += CHUNK_BYTES) {
      yield new Uint8Array(await file.slice(at, at + CHUNK_BYTES).arrayBuffer());
    }
  }
  return { name: file.name, path: file.name, field: 'leaves', bytes: file.size, chunks };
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
