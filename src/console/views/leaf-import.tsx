/**
 * The forms that import a file of leaves into a new or existing tree. The whole file is validated before the first
 * request, so an invalid leaf changes nothing.
 */
import { useState } from 'react';
import { type Tree, ZkraftError } from '../../client/index.ts';
import { type ActionContext, useCircuits } from '../api.ts';
import { Notice } from '../components.tsx';
import { isCsv, readLeafFile } from '../files.ts';
import { formatCount, plural } from '../format.ts';
import { Field, FileDrop, Form, Select } from '../forms.tsx';
import { treePath } from '../location.ts';

export const LEAF_FORMATS = 'One leaf per line, a JSON array of strings, or CSV. Leaves are decimal or 0x numbers.';

const KINDS = { fixed: 'Fixed depth', lean: 'Lean (Semaphore v4)' };
const DEFAULT_DEPTH = 20;
/** An import is divided into about this many appends, so that its progress is visible. */
const APPENDS = 10;
const APPEND_LEAVES = { min: 2 ** 11, max: 2 ** 16 };

/** Validates a file, and returns its number of leaves and a function that imports them from index `start`. */
async function prepareImport({ client, signal, report }: ActionContext, file: File, column: string | undefined) {
  let count = 0;
  for await (const batch of readLeafFile(file, column)) {
    signal.throwIfAborted();
    count += batch.length;
    report({ text: `Checking the file: ${plural(count, 'leaf', 'leaves')}` });
  }
  if (count === 0) throw new ZkraftError('invalid_leaves', `${file.name} contains no leaves`);
  const onProgress = ({ imported }: { imported: number }) =>
    report({ text: `Imported ${formatCount(imported)} of ${formatCount(count)} leaves`, fraction: imported / count });
  const appendLeavesMax = Math.min(APPEND_LEAVES.max, Math.max(APPEND_LEAVES.min, Math.ceil(count / APPENDS)));
  async function importInto({ tree_id: treeId }: Tree, start: number): Promise<void> {
    onProgress({ imported: 0 });
    await client.importLeaves(treeId, readLeafFile(file, column), {
      start,
      count,
      appendLeavesMax,
      onProgress,
      signal,
    });
  }
  return { count, importInto };
}

const LeafFileFields = ({ file, onFile }: { file: File | undefined; onFile(file: File): void }) => (
  <>
    <FileDrop prompt="Drop or choose a file of leaves" hint={LEAF_FORMATS} file={file} onFile={onFile} />
    {file && isCsv(file) && (
      <Field
        label="Column"
        name="column"
        hint="A header name, or a number starting at 1. Optional if there is only one."
      />
    )}
  </>
);

export function NewTreeForm({ dropped }: { dropped: File | undefined }) {
  const [file, setFile] = useState(dropped);
  const [kind, setKind] = useState('fixed');
  const [depthText, setDepthText] = useState<string>();
  // The tree of an interrupted import. Submitting the form again resumes the import.
  const [created, setCreated] = useState<Tree>();
  const circuits = useCircuits().data ?? [];
  const depths = circuits
    .flatMap(({ circuit_type: circuitType, depth }) => (circuitType === 'merkle' && depth ? [depth] : []))
    .sort((a, b) => a - b);
  const depth = depthText ?? String(depths.includes(DEFAULT_DEPTH) ? DEFAULT_DEPTH : (depths.at(-1) ?? DEFAULT_DEPTH));

  async function create(context: ActionContext, field: (name: string) => string | undefined): Promise<string> {
    const leaves = file && (await prepareImport(context, file, field('column')));
    if (leaves && kind === 'fixed' && leaves.count > 2 ** Number(depth)) {
      const needed = Math.ceil(Math.log2(leaves.count));
      throw new ZkraftError('tree_full', `${formatCount(leaves.count)} leaves need a depth of at least ${needed}`);
    }
    const shape = kind === 'fixed' ? { depth: Number(depth) } : { kind: 'lean' as const };
    const tree =
      created ?? (await context.client.createTree({ name: field('name'), ...shape }, { signal: context.signal }));
    try {
      await leaves?.importInto(tree, 0);
    } catch (error) {
      setCreated(tree);
      throw error;
    }
    return treePath(tree.tree_id);
  }
  return (
    <Form submitLabel={created ? 'Resume import' : 'Create tree'} onSubmit={create}>
      <LeafFileFields file={file} onFile={setFile} />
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
  const [file, setFile] = useState<File>();
  // Keep the initial size while the tree grows, so that submitting the form again resumes the import.
  const [start] = useState(tree.size);
  async function add(context: ActionContext, field: (name: string) => string | undefined): Promise<void> {
    if (file === undefined) throw new ZkraftError('invalid_leaves', 'choose a file of leaves');
    const { importInto } = await prepareImport(context, file, field('column'));
    await importInto(tree, Number(field('start')));
    onDone();
  }
  return (
    <Form submitLabel="Add leaves" onSubmit={add}>
      <LeafFileFields file={file} onFile={setFile} />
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
