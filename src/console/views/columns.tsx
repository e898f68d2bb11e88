/** The fields that show the columns of a file and choose among them, for imports and for batches. */
import { useState } from 'react';
import { POSEIDON_INPUTS_MAX } from '../../common/core/index.ts';
import type { Wording } from '../../common/inputs/core.ts';
import type { EntryOptions, LeafOptions } from '../../common/inputs/leaf-text.ts';
import { columnLabel, type RowOptions, type RowTable } from '../../common/inputs/rows.ts';
import { readTreeTable, type TreeTable } from '../../common/inputs/tree-exports.ts';
import { Table } from '../components.tsx';
import type { Confirmations } from '../confirmations.tsx';
import { rowFileOf, useFileReading } from '../files.ts';
import { Field, Select } from '../forms.tsx';

const SAMPLE = { rows: 2, columns: 64, chars: 20 };
/** Values of the lists that denote no column. */
const NONE = 'none';
const SPECIAL = 'special';
/** Prefix of the values that denote a column. It also keeps numbered columns in their place among an object's keys. */
const COLUMN = 'column ';

/** The labels of the fields, by the corresponding flags. */
const LABELS: Readonly<Record<string, string>> = {
  column: '"Leaf"',
  'hash-columns': '"Poseidon hash of columns"',
  'key-column': '"Key"',
  'value-column': '"Value"',
  'index-column': '"Order"',
  'first-index': '"First index"',
  'file-order': '"As in the file, unchecked"',
  'resulting-root': '"Resulting root"',
  'leaves-only': '"Use only the leaves"',
  depth: '"Depth"',
  'zero-value': '"Zero value"',
  start: `"Index of the file's first leaf"`,
  'row-length': '"Already hashed"',
  'allow-duplicates': '"Add them again"',
};

export const FORM_WORDING: Wording = {
  option: (flag) => LABELS[flag] ?? flag,
  pass: 'choose',
  cite: () => '',
  rerun(options) {
    if (options.mode === 'start') return { text: `set ${LABELS.start} to ${options.start}` };
    if (options.mode === 'consent') return { text: 'import the file again, and answer the question' };
    return options.mode === 'sync' ? { text: 'sync the tree, which requires the command line or the SDK' } : undefined;
  },
};

/**
 * Returns the options with which a reader asks about each doubt, such as a value that is no address. A form closes after a
 * successful submission, which would hide a warning.
 */
export const askingAbout = (ask: Confirmations['ask'], verb: 'import' | 'prove') => ({
  wording: FORM_WORDING,
  allowNonAddresses: true,
  onWarning: (problem: string): void =>
    ask({
      problem,
      remedy: 'correct the file or, if it is right, tick the box below',
      answer: `I have checked this; ${verb} it`,
    }),
});

type Selector = string | number | undefined;

export interface Choices extends LeafOptions, EntryOptions {
  /** Whether the user has chosen the value 1 for every key. */
  readonly hasNoValues?: boolean;
}

export interface Layout extends TreeTable {
  readonly samples: readonly { readonly column: string; readonly values: readonly string[] }[];
}

async function layoutOf(file: File, isSparse: boolean, options: RowOptions): Promise<Layout> {
  const found = await readTreeTable(rowFileOf(file), isSparse ? 'entries' : 'leaves', options);
  const { table } = found;
  const rows: NonNullable<typeof table.first>[] = [];
  for await (const batch of table.batches()) {
    rows.push(...batch.slice(0, SAMPLE.rows - rows.length));
    if (rows.length === SAMPLE.rows) break;
  }
  const samples = table.columns.slice(0, SAMPLE.columns).map((column) => {
    const read = table.column(column, 'the preview');
    const values = rows.map((row) => {
      const value = read(row);
      const text = typeof value === 'string' ? value : (JSON.stringify(value) ?? '');
      return text.length > SAMPLE.chars ? `${text.slice(0, SAMPLE.chars)}…` : text;
    });
    return { column, values };
  });
  return { ...found, samples };
}

/**
 * Returns the layout of a file, the user's choices, and the fields that show the columns and choose the header. The
 * choices outlast the file, so that a corrected file is read in the same way.
 */
export function useColumns(file: File | undefined, isSparse: boolean, usualNames?: RowOptions['usualNames']) {
  const [chosen, setChosen] = useState<Choices>({});
  const choose = (changed: Choices): void => setChosen({ ...chosen, ...changed });
  const { headerLine } = chosen;
  const options = { headerLine, usualNames };
  const layout = useFileReading(file, [isSparse, options], (source) => layoutOf(source, isSparse, options));
  const { table, samples = [] } = layout.data ?? {};
  const fields = file && (
    <>
      {samples.length > 0 && (
        <Table
          rows={samples}
          keyOf={({ column }) => column}
          columns={[
            { title: 'Column', cell: ({ column }) => column },
            { title: 'First values', className: 'wide', cell: ({ values }) => <code>{values.join(', ')}</code> },
          ]}
        />
      )}
      {!table?.format.startsWith('json') && (
        <Field
          label="Line of the header"
          type="number"
          min={1}
          placeholder={table?.skipped ? String(table.skipped.headerLine) : 'None found'}
          value={headerLine ?? ''}
          onChange={({ target }) => choose({ headerLine: target.value === '' ? undefined : Number(target.value) })}
          hint="Optional. Enter it if the names of the columns were not recognized."
        />
      )}
    </>
  );
  return { layout, chosen, choose, fields };
}

/**
 * Returns what the user must do if the chosen header names none of the chosen columns. That line is probably a member,
 * for example because the choice was made for another file.
 */
export function headerAdvice(
  table: RowTable,
  selectors: readonly Selector[],
  { headerLine }: Choices,
): string | undefined {
  const used = table.columns.length === 1 ? [1] : selectors.filter((selector) => selector !== undefined);
  const isUnnamed = (selector: Selector) =>
    /^\d+$/.test(columnLabel(table, table.columns[Number(selector) - 1] ?? String(selector)));
  if (headerLine === undefined || !table.skipped || used.length === 0 || !used.every(isUnnamed)) return undefined;
  return `correct or clear "Line of the header", because line ${headerLine} names none of the chosen columns`;
}

/** Returns the columns of a table that have these names, if it has them all. */
export function findAll(table: RowTable | undefined, names: readonly string[] | undefined): string[] | undefined {
  const found = names?.flatMap((name) => table?.find(name) ?? []);
  return found?.length === names?.length ? found : undefined;
}

interface ColumnSelectProps {
  label: string;
  hint?: string | undefined;
  table: RowTable;
  column: Selector;
  /** The label of the option that selects nothing. */
  none: string;
  /** A last option that is not a column, and whether it is selected. */
  special?: readonly [label: string, isSelected: boolean | undefined];
  onChange(column: string | undefined, isSpecial: boolean): void;
}

export function ColumnSelect({ table, column, none, special, onChange, ...labels }: ColumnSelectProps) {
  const selected = column === undefined ? undefined : (table.find(String(column)) ?? String(column));
  // A column that this file lacks stays selected, so that reading the file fails and says so.
  const names = [...table.columns.slice(0, SAMPLE.columns), ...(selected === undefined ? [] : [selected])];
  return (
    <Select
      {...labels}
      value={special?.[1] ? SPECIAL : selected === undefined ? NONE : COLUMN + selected}
      options={{
        [NONE]: none,
        ...Object.fromEntries(names.map((name) => [COLUMN + name, `Column ${name}`])),
        ...(special && { [SPECIAL]: special[0] }),
      }}
      onChange={(value) =>
        onChange(value.startsWith(COLUMN) ? value.slice(COLUMN.length) : undefined, value === SPECIAL)
      }
    />
  );
}

export interface ColumnsProps {
  table: RowTable;
  choices: Choices;
  onChange(changed: Choices): void;
}

/** Chooses the column of the leaves, or the columns to hash. `none` is the label of choosing neither. */
export function LeafColumns({
  table,
  choices,
  onChange,
  none,
  hint,
}: ColumnsProps & Pick<ColumnSelectProps, 'none' | 'hint'>) {
  const { column, hashColumns } = choices;
  // The list of inputs ends with an empty one, which adds a column.
  const inputs: Selector[] = hashColumns ? [...hashColumns, undefined].slice(0, POSEIDON_INPUTS_MAX) : [];
  return (
    <>
      <ColumnSelect
        label="Leaf"
        {...{ table, column, none, hint }}
        special={['Poseidon hash of columns', hashColumns !== undefined]}
        onChange={(column, isHash) => onChange({ column, hashColumns: isHash ? [] : undefined })}
      />
      {inputs.map((input, i) => (
        <ColumnSelect
          // biome-ignore lint/suspicious/noArrayIndexKey: an input of the hash is identified by its position.
          key={i}
          label={`Hash input ${i + 1}`}
          table={table}
          column={input}
          none="None"
          onChange={(chosen) =>
            onChange({ column: undefined, hashColumns: inputs.with(i, chosen).filter((name) => name !== undefined) })
          }
        />
      ))}
    </>
  );
}

export function OrderColumn({ table, choices: { indexColumn, firstIndex = 0, fileOrder }, onChange }: ColumnsProps) {
  if (table.columns.length < 2 && indexColumn === undefined) return undefined;
  return (
    <>
      <ColumnSelect
        label="Order"
        table={table}
        column={indexColumn}
        none="As in the file"
        special={['As in the file, unchecked', fileOrder]}
        onChange={(column, isSpecial) => onChange({ indexColumn: column, fileOrder: isSpecial, firstIndex: undefined })}
        hint="Choose the column with the index of each leaf, if there is one."
      />
      {indexColumn !== undefined && (
        <Select
          label="First index"
          value={String(firstIndex)}
          options={{ 0: '0', 1: '1' }}
          onChange={(value) => onChange({ firstIndex: Number(value) })}
        />
      )}
    </>
  );
}

export function EntryColumns({ table, choices: { keyColumn, valueColumn, hasNoValues }, onChange }: ColumnsProps) {
  if (table.columns.length < 2 && (keyColumn ?? valueColumn) === undefined) {
    return <p className="muted">Each row is a key, and every value is 1.</p>;
  }
  return (
    <>
      <ColumnSelect
        label="Key"
        table={table}
        column={keyColumn}
        none="Choose…"
        onChange={(column) => onChange({ keyColumn: column })}
      />
      <ColumnSelect
        label="Value"
        table={table}
        column={valueColumn}
        none="Choose…"
        special={['1 for every key', hasNoValues]}
        onChange={(column, isOne) => onChange({ valueColumn: column, hasNoValues: isOne })}
      />
    </>
  );
}
