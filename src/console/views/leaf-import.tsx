/**
 * The forms that import a file of leaves into a new or existing tree. The whole file is validated before the first
 * request, so an invalid leaf changes nothing.
 */
import { useState } from 'react';
import { type NewTree, type Tree, ZkraftError } from '../../client/index.ts';
import { type ActionContext, useCircuits } from '../api.ts';
import { Notice } from '../components.tsx';
import { formatCount } from '../format.ts';
import { Field, type FieldValue, Form, Select } from '../forms.tsx';
import { treePath } from '../location.ts';
import { useLeafPicker, withLabels } from './leaf-picker.tsx';

const KINDS = { fixed: 'Fixed depth', lean: 'Lean (Semaphore v4)' };
const DEFAULT_DEPTH = 20;
/** A file of full-length leaves is divided into about ten appends, so that the progress is visible. */
const APPEND_LEAVES = { min: 2 ** 11, max: 2 ** 16, perFileByte: 1 / 700 };

/** Imports the chosen file. `onTree` receives the tree as soon as it exists. */
async function importFile(
  { client, signal, report }: ActionContext,
  { file, readerOf }: ReturnType<typeof useLeafPicker>,
  field: FieldValue,
  destination: string | NewTree,
  onTree?: (tree: Tree) => void,
): Promise<Tree> {
  if (file === undefined) throw new ZkraftError('invalid_leaves', 'choose a file of leaves');
  const { min, max, perFileByte } = APPEND_LEAVES;
  let isChecked = false;
  report({ text: 'Checking the file' });
  const leaves = readerOf(file, (bytes, total) => {
    if (!isChecked) report({ text: 'Checking the file', fraction: bytes / total });
  });
  const importing = client.importLeaves(destination, leaves, {
    start: Number(field('start') ?? 0),
    resulting_root: field('root'),
    mustCreate: true,
    appendLeavesMax: Math.min(max, Math.max(min, Math.ceil(file.size * perFileByte))),
    signal,
    onProgress({ imported, count = 0, tree }) {
      isChecked = true;
      onTree?.(tree);
      report({ text: `Imported ${formatCount(imported)} of ${formatCount(count)} leaves`, fraction: imported / count });
    },
  });
  return (await importing.catch(withLabels)).tree;
}

export function NewTreeForm({ dropped }: { dropped: File | undefined }) {
  const picker = useLeafPicker(dropped);
  const { file, exported } = picker;
  const [chosenKind, setKind] = useState<string>();
  const [depthText, setDepthText] = useState<string>();
  // The tree of an interrupted import. Submitting the form again resumes the import.
  const [created, setCreated] = useState<Tree>();
  const circuits = useCircuits().data ?? [];
  const depths = circuits
    .flatMap(({ circuit_type: circuitType, depth }) => (circuitType === 'merkle' && depth ? [depth] : []))
    .sort((a, b) => a - b);
  const usualDepth = depths.includes(DEFAULT_DEPTH) ? DEFAULT_DEPTH : (depths.at(-1) ?? DEFAULT_DEPTH);
  const kind = chosenKind ?? exported.kind ?? (exported.root === undefined ? 'fixed' : 'lean');
  const depth = depthText ?? String(exported.depth ?? usualDepth);

  async function create(context: ActionContext, field: FieldValue): Promise<string> {
    const { client, signal } = context;
    const shape =
      kind === 'fixed' ? { depth: Number(depth), zero_value: exported.zeroValue } : { kind: 'lean' as const };
    const name = field('name');
    if (file === undefined) return treePath((await client.createTree({ name, ...shape }, { signal })).tree_id);
    let started: Tree | undefined;
    try {
      const destination = created?.tree_id ?? { name, ...shape };
      return treePath((await importFile(context, picker, field, destination, (tree) => (started = tree))).tree_id);
    } catch (error) {
      setCreated(started ?? created);
      throw error;
    }
  }
  return (
    <Form submitLabel={created ? 'Resume import' : 'Create tree'} onSubmit={create}>
      {picker.fields}
      {created ? (
        <Notice tone="warning" title="The import is incomplete">
          The tree exists and keeps the leaves that were stored.
        </Notice>
      ) : (
        <>
          <Field
            label="Name"
            name="name"
            maxLength={64}
            defaultValue={file?.name
              .replace(/\.\w+$/, '')
              .replaceAll(/[^\w.-]+/g, '-')
              .slice(0, 64)}
            hint="Optional. Letters, digits, dots, hyphens and underscores."
          />
          <Select
            label="Kind"
            value={kind}
            options={KINDS}
            onChange={setKind}
            hint={kind === 'lean' && 'Proving the leaves of a lean tree requires a registered circuit.'}
          />
          {kind === 'fixed' && (
            <Field
              label="Depth"
              type="number"
              min={1}
              max={32}
              required
              value={depth}
              onChange={(event) => setDepthText(event.target.value)}
              hint={depths.length > 0 && `This network has membership circuits for depth ${depths.join(', ')}.`}
            />
          )}
        </>
      )}
    </Form>
  );
}

export function AddLeavesForm({ tree, onDone }: { tree: Tree; onDone(): void }) {
  const picker = useLeafPicker();
  // Keep the initial size while the tree grows, so that submitting the form again resumes the import.
  const [start] = useState(tree.size);
  async function add(context: ActionContext, field: FieldValue): Promise<void> {
    await importFile(context, picker, field, tree.tree_id);
    onDone();
  }
  return (
    <Form submitLabel="Add leaves" onSubmit={add}>
      {picker.fields}
      <Field
        label="Index of the file's first leaf"
        name="start"
        type="number"
        min={0}
        required
        defaultValue={start}
        hint="To resume an earlier import, enter the index at which it started. Stored leaves are compared and skipped."
      />
    </Form>
  );
}
