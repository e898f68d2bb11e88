/** The fields that choose a file, preview its columns and say how its rows become leaves or entries. */
import { useEffect, useRef, useState } from 'react';
import { hashRowsInBigInt, POSEIDON_INPUTS_MAX, ZkraftError } from '../../common/core/index.ts';
import type { Wording } from '../../common/inputs/core.ts';
import {
  type EntryOptions,
  entryColumnsOf,
  type LeafOptions,
  openEntries,
  openLeaves,
} from '../../common/inputs/leaf-text.ts';
import { type LeafTable, readLeafTable } from '../../common/inputs/tree-exports.ts';
import { ErrorNotice, Notice, Table } from '../components.tsx';
import { rowFileOf } from '../files.ts';
import { contentsOf } from '../format.ts';
import { Field, FileDrop, Select } from '../forms.tsx';

export const FILE_FORMATS = "One value per line, CSV, JSON, JSON Lines or a tree library's export.";
const ENTRY_FORMATS = 'One key per line, or keys and values in CSV, JSON or JSON Lines.';

const PREVIEW = { rows: 2, columns: 64, chars: 20 };
/** Values of the lists that denote no column. */
const NONE = 'none';
const SPECIAL = 'special';
/** Prefix of the values that denote a column. It also keeps numbered columns in their place among an object's keys. */
const COLUMN = 'column ';
const listValue = (column: string | number | undefined): string => (column === undefined ? NONE : COLUMN + column);
const columnIn = (value: string) => (value.startsWith(COLUMN) ? value.slice(COLUMN.length) : undefined);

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
  'zero-value': 'zero value',
  start: `"Index of the file's first leaf"`,
  'allow-duplicates': '"Add them again"',
};

export const FORM_WORDING: Wording = {
  option: (flag) => LABELS[flag] ?? flag,
  pass: 'choose',
  rerun: (mode) =>
    mode.startsWith('start')
      ? `set ${mode.replace('start', `${LABELS.start} to`)}. `
      : `import it with the command zkraft trees import and its flag --${mode}. `,
  canMerge: false,
};

type Options = LeafOptions & EntryOptions;

interface Preview extends LeafTable {
  readonly samples: readonly { readonly column: string; readonly values: readonly string[] }[];
}

async function previewOf(file: File): Promise<Preview> {
  const found = await readLeafTable(rowFileOf(file));
  const { table } = found;
  const rows: NonNullable<typeof table.first>[] = [];
  for await (const batch of table.batches()) {
    rows.push(...batch.slice(0, PREVIEW.rows - rows.length));
    if (rows.length === PREVIEW.rows) break;
  }
  const samples = table.columns.slice(0, PREVIEW.columns).map((column) => {
    const values = rows.map(table.column(column, 'the preview')).map((value) => {
      const text = typeof value === 'string' ? value : (JSON.stringify(value) ?? '');
      return text.length > PREVIEW.chars ? `${text.slice(0, PREVIEW.chars)}…` : text;
    });
    return { column, values };
  });
  return { ...found, samples };
}

/**
 * Returns the fields, the chosen file, what it says about its tree, and functions that open it as leaves and as entries.
 * `kind` is the kind of the tree, if it is known. If the tree `hasRows`, columns are hashed unless the user chooses otherwise.
 */
export function useFilePicker(
  kind: string | undefined,
  { dropped, hasRows }: { dropped?: File | undefined; hasRows?: boolean },
) {
  const [file, setFile] = useState(dropped);
  const [read, setRead] = useState<{ file: File; preview?: Preview; error?: ZkraftError }>();
  const [chosen, setChosen] = useState<Options>({});
  const shownWarning = useRef('');
  useEffect(() => {
    let isCurrent = true;
    setChosen({});
    shownWarning.current = '';
    if (file) {
      previewOf(file).then(
        (preview) => isCurrent && setRead({ file, preview }),
        (error) => isCurrent && setRead({ file, error: ZkraftError.from(error) }),
      );
    }
    return () => {
      isCurrent = false;
    };
  }, [file]);
  const { preview, error } = (read?.file === file && read) || {};
  const isSparse = kind === 'sparse';
  const [keyColumn, valueColumn] = preview && preview.samples.length > 1 ? entryColumnsOf(preview.table) : [];
  const isExport = preview?.exported.root !== undefined;
  const hashColumns = hasRows && !isExport ? [] : undefined;
  const options: Options = { keyColumn, valueColumn, hashColumns, wording: FORM_WORDING, ...chosen };
  const onChange = (changed: Options): void => setChosen({ ...chosen, ...changed });
  const samples = preview?.samples ?? [];
  const columns = Object.fromEntries(samples.map(({ column }) => [listValue(column), `Column ${column}`]));
  const Columns = isSparse ? EntryColumns : LeafColumns;

  // The form closes after a successful submission, which would hide a warning. Report a new warning as an error
  // instead, and let the user accept it by submitting again.
  function onWarning(message: string): void {
    if (shownWarning.current === message) return;
    shownWarning.current = message;
    throw new ZkraftError('file_invalid', `${message} To use the file as it is, submit the form again.`);
  }
  const readersOf = (source: File, onRead: Options['onRead']) => ({
    leaves: {
      open: (start = 0) => openLeaves(rowFileOf(source), { ...options, onRead, onWarning }, start, hashRowsInBigInt),
    },
    entries: { open: () => openEntries(rowFileOf(source), { ...options, onRead, onWarning }) },
  });
  const fields = (
    <>
      <FileDrop
        prompt={`Drop or choose a file of ${contentsOf(kind)}`}
        hint={isSparse ? ENTRY_FORMATS : FILE_FORMATS}
        file={file}
        onFile={setFile}
      />
      {error && <ErrorNotice error={error} />}
      {preview?.warning && (
        <Notice tone="warning" title="The root will differ">
          {preview.warning}
        </Notice>
      )}
      {isSparse || !isExport ? (
        preview && (
          <>
            <Table
              rows={samples}
              keyOf={({ column }) => column}
              columns={[
                { title: 'Column', cell: ({ column }) => column },
                { title: 'First values', className: 'wide', cell: ({ values }) => <code>{values.join(', ')}</code> },
              ]}
            />
            <Columns {...{ columns, options, onChange }} />
          </>
        )
      ) : (
        <Select
          label="Export of a tree"
          value={options.leavesOnly ? SPECIAL : NONE}
          options={{ [NONE]: 'Check the root and the shape', [SPECIAL]: 'Use only the leaves' }}
          onChange={(value) => onChange({ leavesOnly: value === SPECIAL })}
        />
      )}
      {file && (
        <Field
          label="Resulting root"
          name="root"
          hint={`Optional. ${isSparse ? 'The import is undone' : 'Nothing is stored'} unless the root matches.`}
        />
      )}
    </>
  );
  return { file, fields, readersOf, exported: (!options.leavesOnly && preview?.exported) || {} };
}

interface ColumnsProps {
  /** The options of a list that selects a column. */
  columns: Readonly<Record<string, string>>;
  options: Options;
  onChange(changed: Options): void;
}

function EntryColumns({ columns, options: { keyColumn, valueColumn }, onChange }: ColumnsProps) {
  if (Object.keys(columns).length < 2) return <p className="muted">Each row is a key, and every value is 1.</p>;
  return (
    <>
      <Select
        label="Key"
        value={listValue(keyColumn)}
        options={{ ...(keyColumn === undefined && { [NONE]: 'Choose…' }), ...columns }}
        onChange={(value) => onChange({ keyColumn: columnIn(value) })}
      />
      <Select
        label="Value"
        value={listValue(valueColumn)}
        options={{ [NONE]: '1 for every key', ...columns }}
        onChange={(value) => onChange({ valueColumn: columnIn(value) })}
      />
    </>
  );
}

function LeafColumns({ columns, options, onChange }: ColumnsProps) {
  const { column, hashColumns, indexColumn, firstIndex = 0, fileOrder } = options;
  const hasChoice = Object.keys(columns).length > 1;
  // The list of inputs ends with an empty one, which adds a column.
  const inputs = hashColumns ? [...hashColumns.map(listValue), NONE].slice(0, POSEIDON_INPUTS_MAX) : [];
  return (
    <>
      <Select
        label="Leaf"
        value={hashColumns ? SPECIAL : listValue(column)}
        options={{
          ...(hasChoice ? { [NONE]: 'Choose…', ...columns } : { [NONE]: 'The value of each row' }),
          [SPECIAL]: 'Poseidon hash of columns',
        }}
        onChange={(value) => onChange({ column: columnIn(value), hashColumns: value === SPECIAL ? [] : undefined })}
      />
      {inputs.map((input, i) => (
        <Select
          // biome-ignore lint/suspicious/noArrayIndexKey: an input of the hash is identified by its position.
          key={i}
          label={`Hash input ${i + 1}`}
          value={input}
          options={{ [NONE]: 'None', ...columns }}
          onChange={(value) =>
            onChange({ hashColumns: inputs.with(i, value).flatMap((chosen) => columnIn(chosen) ?? []) })
          }
        />
      ))}
      {hasChoice && (
        <Select
          label="Order"
          value={fileOrder ? SPECIAL : listValue(indexColumn)}
          options={{ [NONE]: 'As in the file', ...columns, [SPECIAL]: 'As in the file, unchecked' }}
          onChange={(value) =>
            onChange({ indexColumn: columnIn(value), fileOrder: value === SPECIAL, firstIndex: undefined })
          }
          hint="Choose the column with the index of each leaf, if there is one."
        />
      )}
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
