/** The fields that choose the file of an import, say how its rows become leaves or entries, and show the result. */
import { useMemo, useState } from 'react';
import type { Tree } from '../../client/index.ts';
import { hashRowsInBigInt, ZkraftError } from '../../common/core/index.ts';
import { entryColumnsOf, openEntries, openLeaves } from '../../common/inputs/leaf-text.ts';
import { columnLabel, type RowTable } from '../../common/inputs/rows.ts';
import { useConfirmations } from '../confirmations.tsx';
import { rowFileOf, useFileReading } from '../files.ts';
import { contentsOf, plural } from '../format.ts';
import { Checkbox, Field, FileDrop, Select } from '../forms.tsx';
import {
  askingAbout,
  type Choices,
  EntryColumns,
  findAll,
  headerAdvice,
  type Layout,
  LeafColumns,
  OrderColumn,
  useColumns,
} from './columns.tsx';
import { hashedColumnsOf, hashHint, setHashedColumns } from './members.tsx';
import { firstEntries, firstLeaves, Preview } from './stored-rows.tsx';

export const FILE_FORMATS = "One value per line, CSV, JSON, JSON Lines or a tree library's export.";
const ENTRY_FORMATS = 'One key per line, or keys and values in CSV, JSON or JSON Lines.';

/** Returns the choices that apply until the user makes others. `known` names the columns that the tree's rows had. */
function defaultsOf({ table, exported }: Layout, isSparse: boolean, tree?: Tree, known?: readonly string[]): Choices {
  if (isSparse) {
    const [keyColumn, valueColumn] = table.columns.length > 1 ? entryColumnsOf(table) : [];
    return { keyColumn, valueColumn };
  }
  const isExport = exported.root !== undefined && table.columns.length < 2;
  return tree?.row_length && !isExport ? { hashColumns: findAll(table, known) ?? [] } : {};
}

/** Returns what the user has yet to choose. No default stands in for a column that a file may have. */
function missingChoice({ columns }: RowTable, choices: Choices, isSparse: boolean): string | undefined {
  const { column, hashColumns, keyColumn, valueColumn, hasNoValues } = choices;
  if (!isSparse && hashColumns) return hashColumns.length === 0 ? 'choose "Hash input 1"' : undefined;
  if (columns.length < 2) return undefined;
  if (!isSparse) return column === undefined ? 'choose a column, or a hash of columns, as the "Leaf"' : undefined;
  if (keyColumn === undefined) return 'choose a column as the "Key"';
  return valueColumn === undefined && !hasNoValues ? 'choose a column as the "Value", or "1 for every key"' : undefined;
}

/** Returns the names of the hashed columns, unless one has no name that may be stored. */
function hashedNames(table: RowTable | undefined, { hashColumns }: Choices): string[] | undefined {
  const names = table && hashColumns?.map((name) => columnLabel(table, table.find(String(name)) ?? String(name)));
  return names?.some((name) => /^\d+$/.test(name)) ? undefined : names;
}

/** Whether a column of `known` has another position in `names`. */
function isReordered(names: readonly string[], known: readonly string[]): boolean {
  const folded = known.map((name) => name.toLowerCase());
  return names.some((name, i) => folded.includes(name.toLowerCase()) && folded[i] !== name.toLowerCase());
}

interface PickerOptions {
  readonly dropped?: File | undefined;
  /** The tree that the file extends, and the index of the file's first leaf. */
  readonly tree?: Tree | undefined;
  readonly start?: number;
}

/**
 * Returns the fields, the properties that their `Form` needs, the chosen file, what it says about its tree, and a function
 * that prepares its import. `kind` is the kind of the tree, if it is known.
 */
export function useFilePicker(kind: string | undefined, { dropped, tree, start = 0 }: PickerOptions) {
  const isSparse = kind === 'sparse';
  const [file, setFile] = useState(dropped);
  const { ask, footer, forget } = useConfirmations();
  const [isHashed, setHashed] = useState(false);
  const treeId = tree?.tree_id;
  const known = useMemo(() => (treeId === undefined ? undefined : hashedColumnsOf(treeId)), [treeId]);
  const { layout, chosen, choose, fields: layoutFields } = useColumns(file, isSparse, isSparse ? ['key'] : undefined);
  const { table, exported } = layout.data ?? {};
  const choices: Choices = { ...(layout.data && defaultsOf(layout.data, isSparse, tree, known)), ...chosen };
  const options = { ...choices, ...askingAbout(ask, 'import') };
  const used = isSparse ? [choices.keyColumn, choices.valueColumn] : (choices.hashColumns ?? [choices.column]);
  const missing = table && (missingChoice(table, choices, isSparse) ?? headerAdvice(table, used, choices));
  // The length that the user can declare for leaves that were hashed elsewhere.
  const declarable = choices.hashColumns ? undefined : (tree?.row_length ?? undefined);
  const names = isSparse ? undefined : hashedNames(table, choices);
  const stored = useFileReading(table && !missing ? file : undefined, [choices, isSparse, start], (source, signal) => {
    const stoppable = { ...options, onWarning: undefined, onRead: () => signal.throwIfAborted() };
    return isSparse ? firstEntries(source, stoppable) : firstLeaves(source, stoppable, start);
  });

  /** Returns the readers of the file as leaves and as entries. Throws unless the choices are complete. */
  function prepare(source: File, onRead: Choices['onRead']) {
    if (layout.error) throw layout.error;
    if (missing) throw new ZkraftError('usage', missing);
    if (names && known && isReordered(names, known)) {
      options.onWarning(
        `the last import hashed ${known.join(', ')}, but this one hashes ${names.join(', ')}, which is another order`,
      );
    }
    const reading = { ...options, onRead };
    return {
      leaves: {
        open: (first = 0, zeroValue?: bigint) =>
          openLeaves(rowFileOf(source), reading, first, hashRowsInBigInt, zeroValue),
      },
      entries: { open: () => openEntries(rowFileOf(source), reading) },
    };
  }

  const columnProps = table && { table, choices, onChange: choose };
  const fields = (
    <>
      <FileDrop
        prompt={`Drop or choose a file of ${contentsOf(kind)}`}
        hint={isSparse ? ENTRY_FORMATS : FILE_FORMATS}
        file={file}
        onFile={(next) => {
          setFile(next);
          forget();
        }}
      />
      {layoutFields}
      {columnProps && isSparse && <EntryColumns {...columnProps} />}
      {columnProps && !isSparse && (
        <>
          <LeafColumns
            {...columnProps}
            none={columnProps.table.columns.length > 1 ? 'Choose…' : 'The value of each row'}
            hint={tree && hashHint(tree, known)}
          />
          {declarable && (
            <Checkbox
              label={`Already hashed: each leaf is the hash of a row of ${plural(declarable, 'value')}`}
              isChecked={isHashed}
              onChange={setHashed}
            />
          )}
          <OrderColumn {...columnProps} />
        </>
      )}
      {Object.values(exported ?? {}).some((stated) => stated !== undefined) && (
        <Select
          label="The tree that the file states"
          value={choices.leavesOnly ? 'ignore' : 'check'}
          options={{ check: 'Check the root and the shape', ignore: 'Use only the leaves' }}
          onChange={(value) => choose({ leavesOnly: value === 'ignore' })}
        />
      )}
      {file && (
        <>
          <Preview reading={table ? stored : { ...layout, data: undefined }} missing={missing} />
          <Field label="Resulting root" name="root" hint="Optional. Nothing stays stored unless the root matches." />
        </>
      )}
    </>
  );
  return {
    file,
    fields,
    formProps: { isWaiting: layout.isPending || stored.isPending, footer },
    exported: (!choices.leavesOnly && exported) || {},
    rowLength: isHashed ? declarable : undefined,
    prepare,
    ask,
    rememberColumns: (id: string) => names && setHashedColumns(id, names),
  };
}
