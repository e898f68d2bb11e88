/** The form that proves a batch of a stored tree's members. Each way to select them has its fields and its parser. */
import { type ReactNode, useState } from 'react';
import { type Tree, ZkraftError } from '../../client/index.ts';
import { BATCH_SIZE_MAX, parseTreeValue } from '../../common/core/index.ts';
import { parseIndices } from '../../common/inputs/core.ts';
import { hasExternalHashes, itemHeaderOf, readBatchItems } from '../../common/inputs/items.ts';
import { entryColumnsOf } from '../../common/inputs/leaf-text.ts';
import { parsePastedRow, parsePastedValue } from '../../common/inputs/pasted-rows.ts';
import type { RowTable } from '../../common/inputs/rows.ts';
import { type ActionContext, useAccess } from '../api.ts';
import { type Confirmations, useConfirmations } from '../confirmations.tsx';
import { rowFileOf } from '../files.ts';
import { formatCount } from '../format.ts';
import { Field, type FieldValue, FileDrop, Form, Select, TextArea } from '../forms.tsx';
import { submittedPath } from '../location.ts';
import { type Item, type NamedItem, submitBatch } from './batch-submission.ts';
import { askingAbout, type Choices, ColumnSelect, findAll, headerAdvice, LeafColumns, useColumns } from './columns.tsx';
import { hashedColumnsOf, hashHint, rowHint } from './members.tsx';
import { PUBLIC_KEY_NOTE } from './path.tsx';
import { FileError } from './stored-rows.tsx';
import { selectedVersion, VersionFields } from './version-fields.tsx';

const LIMIT = `Up to ${formatCount(BATCH_SIZE_MAX)}`;
/** The name of the control that lists the members. */
const SELECTED = 'selected';

/** A way to select the members of a batch. */
interface Way {
  readonly label: string;
  readonly fields: ReactNode;
  readonly isWaiting?: boolean | undefined;
  select(field: FieldValue): Promise<NamedItem[]>;
}

export const ExternalHashField = () => (
  <Field
    label="External hash"
    name="external_hash"
    placeholder="0"
    hint="Optional. A public value, such as a message hash, to which each proof is bound."
  />
);

const externalHashOf = (field: FieldValue): bigint => parseTreeValue(field('external_hash') ?? '0', 'external_hash');

const byIndex = ({ size }: Tree): Way => ({
  label: 'Index',
  fields: (
    <>
      <Field
        label="Leaf indices"
        name={SELECTED}
        required
        defaultValue={size > 0 ? `0-${Math.min(size, 100) - 1}` : undefined}
        hint={`${LIMIT} leaves, as indices and ranges such as 0-99, 250 or 0..99.`}
      />
      <ExternalHashField />
    </>
  ),
  async select(field) {
    const bound = { external_hash: externalHashOf(field) };
    const indices = parseIndices(field(SELECTED) ?? '', SELECTED, BATCH_SIZE_MAX, 'the list');
    return indices.map((index) => ({ item: { leaf_index: index, ...bound }, name: `leaf ${index}` }));
  },
});

/** Returns a way with one member on each line of a text area. `parse` gets the line and its name. */
function byLines(
  label: string,
  area: { label: string; hint: string },
  parse: (text: string, name: string) => Promise<Omit<Item, 'external_hash'>>,
): Way {
  async function select(field: FieldValue) {
    const bound = { external_hash: externalHashOf(field) };
    const items: NamedItem[] = [];
    for (const [i, line] of (field(SELECTED, { isRaw: true }) ?? '').split('\n').entries()) {
      if (line.trim() === '') continue;
      const name = `line ${i + 1}`;
      const member = await parse(line, name).catch(({ code, message }: ZkraftError) => {
        throw new ZkraftError(code, message, { field: SELECTED });
      });
      items.push({ item: { ...member, ...bound }, name });
    }
    return items;
  }
  const fields = (
    <>
      <TextArea key={label} name={SELECTED} rows={5} required {...area} />
      <ExternalHashField />
    </>
  );
  return { label, fields, select };
}

const BY_KEY = byLines(
  'Key',
  { label: 'Keys', hint: `${LIMIT} keys, one per line. ${PUBLIC_KEY_NOTE}` },
  async (text, name) => ({ key: await parsePastedValue(text, name, 'key') }),
);

const BY_VALUE = byLines(
  'Value',
  { label: 'Leaf values', hint: `${LIMIT} leaves, one per line.` },
  async (text, name) => ({ leaf: await parsePastedValue(text, name, 'leaf') }),
);

const byRow = (tree: Tree): Way =>
  byLines('Row', { label: 'Rows', hint: `${LIMIT} rows, one per line. ${rowHint(tree)}` }, async (text, name) => ({
    row: await parsePastedRow(text, name),
  }));

/** Returns the columns that name the members until the user chooses others. None are needed if the items have their own. */
function memberColumnsOf(table: RowTable, tree: Tree): Choices {
  if (tree.kind === 'sparse') return { column: table.find('key') ?? entryColumnsOf(table)[0] };
  const hashColumns = findAll(table, hashedColumnsOf(tree.tree_id));
  if (hashColumns) return { hashColumns };
  if (['leaf', 'leaf_index', 'row'].some((name) => table.find(name) !== undefined)) return {};
  if (tree.row_length) return { hashColumns: [] };
  return table.columns.length === 1 ? { column: table.columns[0] } : {};
}

function useFileWay(tree: Tree, canRead: boolean, ask: Confirmations['ask']): Way {
  const isSparse = tree.kind === 'sparse';
  const [file, setFile] = useState<File>();
  const { layout, chosen, choose, fields: layoutFields } = useColumns(file, isSparse, itemHeaderOf().usualNames);
  const table = layout.data?.table;
  const choices = { ...(table && canRead && memberColumnsOf(table, tree)), ...chosen };
  const hasHashes = table && hasExternalHashes(table);

  async function select(field: FieldValue) {
    if (file === undefined) throw new ZkraftError('usage', 'choose a file of items');
    if (layout.error) throw layout.error;
    if (isSparse && choices.column === undefined) throw new ZkraftError('usage', 'choose a column as the "Key"');
    const advice = table && headerAdvice(table, choices.hashColumns ?? [choices.column], choices);
    if (advice) throw new ZkraftError('usage', advice);
    const externalHash = hasHashes ? undefined : externalHashOf(field);
    const options = { ...choices, externalHash, ...askingAbout(ask, 'prove') };
    // The reader calls the value of a chosen column a leaf.
    return (await readBatchItems(rowFileOf(file), BATCH_SIZE_MAX, options)).map(({ item, place }) => ({
      item: isSparse && 'leaf' in item ? { key: item.leaf, external_hash: item.external_hash } : item,
      name: place,
    }));
  }

  const members = canRead ? `such as the list that created the tree` : 'with the column leaf_index';
  const fields = (
    <>
      <FileDrop
        prompt="Drop or choose a file of items"
        hint={`${LIMIT} rows of CSV or JSON, ${members}. A column external_hash gives each proof its own external hash.`}
        file={file}
        onFile={setFile}
      />
      {layoutFields}
      {layout.error && <FileError error={layout.error} />}
      {table && isSparse && (
        <ColumnSelect
          label="Key"
          table={table}
          column={choices.column}
          none="Choose…"
          hint={PUBLIC_KEY_NOTE}
          onChange={(column) => choose({ column })}
        />
      )}
      {table && !isSparse && canRead && (
        <LeafColumns
          {...{ table, choices }}
          onChange={choose}
          none="As the column leaf, leaf_index or row says"
          hint={hashHint(tree, hashedColumnsOf(tree.tree_id))}
        />
      )}
      {table && !hasHashes && <ExternalHashField />}
    </>
  );
  return { label: 'File of items', fields, isWaiting: layout.isPending, select };
}

export function BatchForm({ tree }: { tree: Tree }) {
  const canRead = useAccess().can('leaves');
  const isSparse = tree.kind === 'sparse';
  const typed = isSparse ? [BY_KEY] : [byIndex(tree), ...(canRead ? [BY_VALUE, byRow(tree)] : [])];
  const { ask, footer } = useConfirmations();
  const ways = [...typed, useFileWay(tree, canRead, ask)];
  const [label, setLabel] = useState(tree.row_length ? 'Row' : undefined);
  const way = ways.find((candidate) => candidate.label === label) ?? (ways[0] as Way);
  const prove = async (context: ActionContext, field: FieldValue): Promise<string> =>
    submittedPath(await submitBatch(context, tree.tree_id, selectedVersion(field), await way.select(field), ask));
  return (
    <Form submitLabel="Submit batch" onSubmit={prove} isWaiting={way.isWaiting} footer={footer}>
      <Select
        label="Select by"
        value={way.label}
        options={Object.fromEntries(ways.map(({ label }) => [label, label]))}
        onChange={setLabel}
        hint={!canRead && 'Selecting by value or by row requires an API key with the leaves scope.'}
      />
      {way.fields}
      <VersionFields tree={tree} />
    </Form>
  );
}
