/** The preview of an import: the first leaves or entries of a file, from the same reader that will store them. */
import { useContext } from 'react';
import { type HashRows, hashLeaf, type ZkraftError } from '../../common/core/index.ts';
import type { OpenLeaves } from '../../common/inputs/core.ts';
import { openEntries, openLeaves } from '../../common/inputs/leaf-text.ts';
import { ErrorNotice, Notice, Table } from '../components.tsx';
import { consoleError } from '../errors.ts';
import { type FileReading, rowFileOf } from '../files.ts';
import { abbreviate } from '../format.ts';
import { FormError } from '../forms.tsx';
import type { Choices } from './columns.tsx';

const ROWS_SHOWN = 3;

export interface StoredRows extends Pick<OpenLeaves, 'warning' | 'skipped'> {
  /** The numbers of each row, by the title of their column. */
  readonly rows: readonly Readonly<Record<string, readonly bigint[]>>[];
}

async function firstOf<T>(batches: AsyncIterable<T[]>): Promise<T[]> {
  const first: T[] = [];
  for await (const batch of batches) {
    first.push(...batch.slice(0, ROWS_SHOWN - first.length));
    if (first.length === ROWS_SHOWN) break;
  }
  return first;
}

export async function firstEntries(file: File, choices: Choices): Promise<StoredRows> {
  const { batches, warning, skipped } = await openEntries(rowFileOf(file), choices);
  const rows = (await firstOf(batches())).map(({ key, value }) => ({ Key: [key], Value: [value] }));
  return { rows, warning, skipped };
}

export async function firstLeaves(file: File, choices: Choices, start: number): Promise<StoredRows> {
  // The first leaf can be in the last row, and hashing is slow. The reader therefore gets the number of each row in place
  // of its hash, and only the rows that are shown are hashed.
  const unhashed: bigint[][] = [];
  const numberRows: HashRows = async (values, length) =>
    Array.from({ length: values.length / length }, (_, i) =>
      BigInt(unhashed.push(values.slice(i * length, (i + 1) * length)) - 1),
    );
  const { batches, warning, skipped } = await openLeaves(rowFileOf(file), choices, start, numberRows);
  const rows = (await firstOf(batches())).map((leaf, i) => {
    const row = choices.hashColumns && unhashed[Number(leaf)];
    return { Index: [BigInt(start + i)], Leaf: [row ? hashLeaf(row) : leaf], ...(row && { 'Hash of': row }) };
  });
  return { rows, warning, skipped };
}

/** Formats a number in hexadecimal if it has about the size of an address, so that the user recognizes it. */
function formatNumber(number: bigint): string {
  const isAddress = number >= 2n ** 128n && number < 2n ** 160n;
  return isAddress ? `0x${number.toString(16).padStart(40, '0')}` : String(number);
}

const Numbers = ({ numbers }: { numbers: readonly bigint[] }) => (
  <code title={numbers.map(formatNumber).join(', ')}>
    {numbers.map((number) => abbreviate(formatNumber(number), 6)).join(', ')}
  </code>
);

/** Shows an error of a file before its form is submitted, and until the form itself shows that error. */
export function FileError({ error }: { error: ZkraftError }) {
  const shown = consoleError(error);
  return useContext(FormError)?.error.message !== shown.message && <ErrorNotice error={shown} />;
}

/** `missing` says what the user must choose before the rows can be shown. */
export function Preview({ reading, missing }: { reading: FileReading<StoredRows>; missing: string | undefined }) {
  const { data, error, isPending } = reading;
  const [first] = data?.rows ?? [];
  if (error) return <FileError error={error} />;
  return (
    <section className="card preview" aria-label="First rows as they will be stored">
      <strong>First rows as they will be stored</strong>
      {isPending && <p className="muted">Reading the file…</p>}
      {missing && <p className="muted">To see them, {missing}.</p>}
      {data?.skipped && <p className="muted">{data.skipped.report}.</p>}
      {data?.warning && (
        <Notice tone="warning" title="Check the file">
          {data.warning}
        </Notice>
      )}
      {data && first && (
        <Table
          rows={data.rows}
          keyOf={(row) => data.rows.indexOf(row)}
          columns={Object.keys(first).map((title) => ({
            title,
            cell: (row: typeof first) => <Numbers numbers={row[title] ?? []} />,
          }))}
        />
      )}
    </section>
  );
}
