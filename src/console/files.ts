/** Reads the files that the user provides, and saves downloads. */
import {
  describeJsonError,
  findLeafColumn,
  parseElement,
  type RawLeaf,
  textLeaves,
  ZkraftError,
} from '../common/core.ts';

/** Size limit of a CSV file, which is parsed in memory. The other formats are streamed. */
const CSV_BYTES_MAX = 64 * 2 ** 20;
/** Time that the browser is given to start a download before its data is released. */
const DOWNLOAD_START_MS = 60_000;

export const isCsv = (file: File): boolean => /\.csv$/i.test(file.name);

/**
 * Yields the validated leaves of a file in batches. The formats are those of `zkraft trees import`. `column` selects the
 * column of a CSV file.
 */
export async function* readLeafFile(file: File, column: string | undefined): AsyncGenerator<bigint[], void> {
  let index = 0;
  for await (const batch of isCsv(file) ? [await csvLeaves(file, column)] : textLeaves(textOf(file), file.name)) {
    yield batch.map(({ leaf, line }) => {
      const location = line === undefined ? file.name : `${file.name}, line ${line}`;
      return parseElement(leaf, `leaves[${index++}] (${location})`, 'invalid_leaf');
    });
  }
}

async function* textOf(file: File): AsyncGenerator<string, void> {
  const reader = file.stream().pipeThrough(new TextDecoderStream()).getReader();
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) yield chunk.value;
}

async function csvLeaves(file: File, column: string | undefined): Promise<RawLeaf[]> {
  if (file.size > CSV_BYTES_MAX) {
    throw new ZkraftError(
      'file_invalid',
      `${file.name} exceeds 64 MiB; import it with zkraft trees import TREE --leaves FILE`,
    );
  }
  const { CsvError, parse } = await import('csv-parse/browser/esm/sync');
  const leaves: RawLeaf[] = [];
  let found: ReturnType<typeof findLeafColumn> | undefined;
  try {
    parse(await file.text(), {
      trim: true,
      skip_empty_lines: true,
      record_delimiter: ['\r\n', '\n', '\r'],
      on_record(record, { lines }) {
        const isFirst = found === undefined;
        found ??= findLeafColumn(record, column, file.name);
        if (!(isFirst && found.hasHeader)) leaves.push({ leaf: record[found.index] as string, line: lines });
        return null;
      },
    });
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    throw new ZkraftError('file_invalid', `${file.name} is not valid CSV at line ${error.lines} (${error.code})`);
  }
  return leaves;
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
