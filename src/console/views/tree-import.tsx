/**
 * The forms that import a file of leaves or entries into a new or existing tree. The whole file is validated before
 * the first change, so an invalid row changes nothing.
 */
import { useState } from 'react';
import { type ImportOptions, type NewTree, type Tree, ZkraftError } from '../../client/index.ts';
import { SPARSE_DEPTH_DEFAULT, SPARSE_DEPTH_MAX } from '../../common/inputs/core.ts';
import { type ActionContext, type ActionProgress, useAccess, useCircuits } from '../api.ts';
import { Button, Focused, Notice } from '../components.tsx';
import { contentsOf, formatCount } from '../format.ts';
import { Field, type FieldValue, Form, Select } from '../forms.tsx';
import { askingBeforeLeaving, navigate, treePath } from '../location.ts';
import { FORM_WORDING } from './columns.tsx';
import { useFilePicker } from './file-picker.tsx';

const KINDS = { fixed: 'Fixed depth', lean: 'Lean (Semaphore v4)', sparse: 'Sparse (keys and values)' };
/** The depths that a kind of tree allows, and the type of its built-in circuits. */
const DEPTHS = {
  fixed: { min: 1, max: 32, usual: 20, circuitType: 'merkle', note: '' },
  sparse: {
    min: 2,
    max: SPARSE_DEPTH_MAX,
    usual: SPARSE_DEPTH_DEFAULT,
    circuitType: 'merkle-sparse',
    note: 'Keys must differ in their low (depth − 1) bits, so use 161 for addresses. ',
  },
};
/** A file of full-length leaves is divided into about ten appends, so that the progress is visible. */
const APPEND_LEAVES = { min: 2 ** 11, max: 2 ** 16, perFileByte: 1 / 700 };
const LEAVING = 'The import has not finished. If you leave now, it stops, and the tree stays incomplete. Leave anyway?';

/** Returns a valid name for the tree of a file, or an empty one. */
const suggestName = (fileName: string): string =>
  fileName
    .replace(/\.\w+$/, '')
    .normalize('NFKD')
    .replaceAll(/\p{M}/gu, '')
    .replaceAll(/[^\w.]+/g, '-')
    .replaceAll(/^[_.-]+|-$/g, '')
    .slice(0, 64)
    // A name must not look like the ID of a tree.
    .replace(/^([0-9a-f]{8})(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i, '$1');

/** Imports the chosen file. `onTree` receives the tree as soon as it exists. */
async function importFile(
  { client, signal, ...context }: ActionContext,
  { file, prepare, rememberColumns }: ReturnType<typeof useFilePicker>,
  kind: string,
  field: FieldValue,
  destination: string | NewTree,
  { onTree, ...mode }: Pick<ImportOptions, 'merge' | 'allowDuplicates'> & { onTree?: (tree: Tree) => void },
): Promise<{ tree: Tree; warning?: string }> {
  const contents = contentsOf(kind);
  if (file === undefined) throw new ZkraftError('invalid_request', `choose a file of ${contents}`);
  const { min, max, perFileByte } = APPEND_LEAVES;
  let isChecked = false;
  let progress: ActionProgress = { text: 'Checking the file' };
  function report(next: ActionProgress): void {
    progress = next;
    context.report(next);
  }
  report(progress);
  const { leaves, entries } = prepare(file, (bytes, total) => {
    if (!isChecked) report({ text: 'Checking the file', fraction: bytes / total });
  });
  const options = {
    resulting_root: field('root'),
    mustCreate: true,
    wording: FORM_WORDING,
    ...mode,
    onCompare: (compared, total) => report({ text: 'Comparing with the tree', fraction: compared / total }),
    signal,
    onFailure: (failure) => context.report({ ...progress, failure }),
    onProgress({ imported, count = 0, tree }) {
      isChecked = true;
      onTree?.(tree);
      if (imported > 0) rememberColumns(tree.tree_id);
      report({
        text: `Imported ${formatCount(imported)} of ${formatCount(count)} ${contents}`,
        fraction: imported / count,
      });
    },
  } satisfies ImportOptions;
  return await askingBeforeLeaving<{ tree: Tree; warning?: string }>(LEAVING, () =>
    kind === 'sparse'
      ? client.importEntries(destination, entries, options)
      : client.importLeaves(destination, leaves, {
          ...options,
          start: Number(field('start') ?? 0),
          appendLeavesMax: Math.min(max, Math.max(min, Math.ceil(file.size * perFileByte))),
        }),
  );
}

/** Says that an import has stopped after it began to store its file. */
const Incomplete = ({ kind, start }: { kind: string; start: number }) => (
  <Notice tone="warning" title="The import is incomplete">
    The tree keeps any {contentsOf(kind)} that were stored. To resume later, add the same file
    {kind === 'sparse' ? '' : ` from the index ${start}`}.
  </Notice>
);

/** Returns the field that says whether an import may store a duplicate, and its value. */
function useDuplicates() {
  const [choice, setChoice] = useState('stop');
  const select = (
    <Select
      label="Duplicates of earlier leaves"
      value={choice}
      options={{ stop: 'Stop the import', allow: 'Add them again' }}
      onChange={setChoice}
    />
  );
  return { select, allowDuplicates: choice === 'allow' };
}

/** Takes the place of a form whose import has succeeded with a warning, which closing the dialog would hide. */
const ImportWarning = ({ warning, onDone }: { warning: string; onDone(): void }) => (
  <div className="stack">
    <Focused>
      <Notice tone="warning" title="The file was imported">
        Note that {warning}
      </Notice>
    </Focused>
    <div className="actions">
      <Button onClick={onDone}>Done</Button>
    </div>
  </div>
);

export function NewTreeForm({ dropped }: { dropped: File | undefined }) {
  const [chosenKind, setKind] = useState<Tree['kind']>();
  const picker = useFilePicker(chosenKind, { dropped });
  const { file, exported } = picker;
  const { select, allowDuplicates } = useDuplicates();
  const [depthText, setDepthText] = useState<string>();
  // The tree of an interrupted import. Submitting the form again resumes the import.
  const [created, setCreated] = useState<Tree>();
  const [warned, setWarned] = useState<{ warning: string; path: string }>();
  const circuits = useCircuits().data ?? [];
  const hasOnlyRoot = exported.root !== undefined && exported.depth === undefined;
  const kind = chosenKind ?? exported.kind ?? (hasOnlyRoot ? 'lean' : 'fixed');
  const { min, max, usual, circuitType, note } = DEPTHS[kind === 'sparse' ? kind : 'fixed'];
  const depths = circuits
    .flatMap(({ circuit_type: type, depth }) => (type === circuitType && depth ? [depth] : []))
    .sort((a, b) => a - b);
  const generatesKeys = useAccess().health?.generates_keys;
  const available = generatesKeys ? 'any depth' : depths.length > 0 ? `depth ${depths.join(', ')}` : 'no depth';
  const usualDepth = generatesKeys || depths.includes(usual) ? usual : (depths.at(-1) ?? usual);
  const depth = depthText ?? String(exported.depth ?? usualDepth);

  async function create(context: ActionContext, field: FieldValue): Promise<string | undefined> {
    const { client, signal } = context;
    const shape = {
      kind,
      ...(kind !== 'lean' && { depth: Number(depth) }),
      ...(kind === 'fixed' && { zero_value: field('zero_value') }),
    };
    const name = field('name');
    if (file === undefined) return treePath((await client.createTree({ name, ...shape }, { signal })).tree_id);
    let started: Tree | undefined;
    try {
      const destination = created?.tree_id ?? { name, ...shape };
      const onTree = (tree: Tree) => (started = tree);
      const { tree, warning } = await importFile(context, picker, kind, field, destination, {
        onTree,
        allowDuplicates,
      });
      const path = treePath(tree.tree_id);
      if (warning === undefined) return path;
      setWarned({ warning, path });
      return undefined;
    } catch (error) {
      // The import deletes its new tree if it is refused before anything is stored.
      const isDeleted = (thrown: unknown): boolean => ZkraftError.from(thrown).code === 'tree_not_found';
      const check = (tree: Tree) =>
        client.getTree(tree.tree_id, { signal, retriesMax: 0 }).then(() => false, isDeleted);
      if (started) setCreated((await check(started)) ? undefined : started);
      throw error;
    }
  }
  if (warned) return <ImportWarning warning={warned.warning} onDone={() => navigate(warned.path)} />;
  return (
    <Form submitLabel={created ? 'Resume import' : 'Create tree'} onSubmit={create} {...picker.formProps}>
      {!created && (
        <Select
          label="Kind"
          value={kind}
          options={KINDS}
          onChange={(value) => {
            setKind(value as Tree['kind']);
            setDepthText(undefined);
          }}
          hint={kind === 'lean' && 'Proving the leaves of a lean tree requires a registered circuit.'}
        />
      )}
      {picker.fields}
      {file && kind !== 'sparse' && select}
      {created ? (
        <Incomplete kind={kind} start={0} />
      ) : (
        <>
          <Field
            label="Name"
            name="name"
            maxLength={64}
            defaultValue={file && suggestName(file.name)}
            hint="Optional. Letters, digits, dots, hyphens and underscores, starting with a letter or digit."
          />
          {kind !== 'lean' && (
            <Field
              label="Depth"
              type="number"
              min={min}
              max={max}
              required
              value={depth}
              onChange={(event) => setDepthText(event.target.value)}
              hint={`${note}This network has ${circuitType} circuits for ${available}.`}
            />
          )}
          {kind === 'fixed' && (exported.zeroValue ?? exported.groupZeroValue) !== undefined && (
            <Field
              key={exported.zeroValue}
              label="Zero value"
              name="zero_value"
              defaultValue={exported.zeroValue?.toString()}
              hint={
                exported.groupZeroValue === undefined
                  ? 'The value of the empty leaves, as the file states it.'
                  : `The value of the empty leaves: ${exported.groupZeroValue} in a group of Semaphore 3, and otherwise usually 0.`
              }
            />
          )}
        </>
      )}
    </Form>
  );
}

export function AddForm({ tree, onDone }: { tree: Tree; onDone(): void }) {
  // Keep the initial size while the tree grows, so that submitting the form again resumes the import.
  const [startText, setStartText] = useState(String(tree.size));
  const start = /^\d+$/.test(startText) ? Number(startText) : 0;
  const picker = useFilePicker(tree.kind, { tree, start });
  const { select, allowDuplicates } = useDuplicates();
  const [warning, setWarning] = useState<string>();
  // The index from which an interrupted import has changed the tree.
  const [stoppedFrom, setStoppedFrom] = useState<number>();
  async function add(context: ActionContext, field: FieldValue): Promise<void> {
    let isChanged = false;
    const result = await importFile(context, picker, tree.kind, field, tree.tree_id, {
      merge: tree.kind === 'sparse',
      allowDuplicates,
      onTree: ({ version }) => (isChanged = version > tree.version),
    }).catch((error: unknown) => {
      // A refused import of entries undoes its changes, and says so.
      const isInterrupted = context.signal.aborted || ZkraftError.from(error).retryable;
      if (isChanged && isInterrupted) setStoppedFrom(start);
      throw error;
    });
    if (result.warning === undefined) onDone();
    else setWarning(result.warning);
  }
  if (warning) return <ImportWarning {...{ warning, onDone }} />;
  return (
    <Form submitLabel={`Add ${contentsOf(tree.kind)}`} onSubmit={add} {...picker.formProps}>
      {picker.fields}
      {tree.kind === 'sparse' ? (
        <p className="muted">
          A key that is already in the tree gets the value in the file. Keys that the file lacks stay in the tree.
        </p>
      ) : (
        <>
          <Field
            label="Index of the file's first leaf"
            name="start"
            type="number"
            min={0}
            required
            value={startText}
            onChange={(event) => setStartText(event.target.value)}
            hint="To resume an earlier import, enter the index at which it started. Stored leaves are compared and skipped."
          />
          {select}
        </>
      )}
      <p className="muted">
        To make the tree equal to a corrected list, run <code>zkraft trees import</code> with <code>--sync</code>.
      </p>
      {stoppedFrom !== undefined && <Incomplete kind={tree.kind} start={stoppedFrom} />}
    </Form>
  );
}
