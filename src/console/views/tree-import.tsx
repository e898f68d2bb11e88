/**
 * The forms that import a file of leaves or entries into a new or existing tree. The whole file is validated before
 * the first change, so an invalid row changes nothing.
 */
import { useState } from 'react';
import { Link } from 'wouter';
import { type ImportOptions, type NewTree, type Tree, ZkraftError } from '../../client/index.ts';
import { UUID_PATTERN } from '../../common/core/index.ts';
import { type Concerns, type Consent, consentTo, describeConcerns, lacksConsent } from '../../common/inputs/core.ts';
import { type ActionContext, type ActionProgress, useReading } from '../api.ts';
import { Button, Focused, Loaded, Notice } from '../components.tsx';
import { consoleError } from '../errors.ts';
import { contentsOf, formatCount, treeName } from '../format.ts';
import { Field, type FieldValue, Form, Select } from '../forms.tsx';
import { askingBeforeLeaving, navigate, treePath } from '../location.ts';
import { FORM_WORDING } from './columns.tsx';
import { useDepthField } from './depth-field.tsx';
import { useFilePicker } from './file-picker.tsx';

const KINDS = { fixed: 'Fixed depth', lean: 'Lean (Semaphore v4)', sparse: 'Sparse (keys and values)' };
/** A file of full-length leaves is divided into about ten appends, so that the progress is visible. */
const APPEND_LEAVES = { min: 2 ** 11, max: 2 ** 16, perFileByte: 1 / 700 };
const LEAVING = 'The import has not finished. If you leave now, it stops until you resume it. Leave anyway?';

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
    .replace(UUID_PATTERN, (id) => id.slice(0, 8));

/** Imports the chosen file. `onTree` receives the tree as soon as it exists. */
async function importFile(
  { client, signal, ...context }: ActionContext,
  { file, prepare, rememberColumns, rowLength, ask }: ReturnType<typeof useFilePicker>,
  kind: string,
  field: FieldValue,
  destination: string | NewTree,
  { onTree, ...mode }: Pick<ImportOptions, 'merge' | 'allowDuplicates'> & { onTree?: (tree: Tree) => void },
): Promise<{ tree: Tree; warning?: string }> {
  const contents = contentsOf(kind);
  if (file === undefined) throw new ZkraftError('usage', `choose a file of ${contents}`);
  const { min, max, perFileByte } = APPEND_LEAVES;
  const appendLeavesMax = Math.min(max, Math.max(min, Math.ceil(file.size * perFileByte)));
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
  /** Throws until the user has accepted the concerns. `rows` says where to look. */
  function askAbout(subject: string, concerns: Concerns, rows = ''): true {
    ask({
      problem: `${describeConcerns(subject, concerns)}${rows && `. Its new or changed rows include: ${rows}`}`,
      remedy: 'correct the file or, if it is right, tick the box below',
      answer: `Import these ${contents} anyway`,
    });
    return true;
  }
  const options = {
    resulting_root: field('root'),
    mustCreate: true,
    wording: FORM_WORDING,
    ...mode,
    confirm: (changes) =>
      askAbout('the file', changes, [...changes.places.added, ...changes.places.changed].join('; ')),
    onCompare: (compared, total) => report({ text: 'Comparing with the tree', fraction: compared / total }),
    signal,
    onFailure: (failure) => context.report({ ...progress, failure: consoleError(failure) }),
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
  async function run(consent: Consent): Promise<{ tree: Tree; warning?: string }> {
    try {
      return await (kind === 'sparse'
        ? client.importEntries(destination, entries, { ...options, ...consent })
        : client.importLeaves(destination, leaves, {
            ...options,
            ...consent,
            rowLength,
            start: Number(field('start') ?? 0),
            appendLeavesMax,
          }));
    } catch (thrown) {
      // Without the leaves scope, only the gateway's refusal shows what to ask.
      const error = ZkraftError.from(thrown);
      const more = { ...consent, ...consentTo(error.details) };
      if (!lacksConsent(error) || Object.keys(more).length === Object.keys(consent).length) throw thrown;
      askAbout('a step of the import', error.details);
      return await run(more);
    }
  }
  return await askingBeforeLeaving(LEAVING, () => run({}));
}

/** Says what an import that has stopped has left in `tree`. `start` is the index of its first leaf. */
function Stopped({ tree, start }: { tree: Tree; start: number }) {
  // Each change of a tree that proves its transitions is a complete version.
  const isPartlyVisible = tree.prove_transitions && tree.size > start;
  if (tree.sync_base === undefined && !isPartlyVisible) return undefined;
  return (
    <Notice tone="warning" title="The import is unfinished">
      {isPartlyVisible
        ? `The tree keeps the leaves that were stored. To resume later, add the same file from the index ${start}.`
        : "Nothing that it has stored can be proved yet. Resume it now, or resume or abandon it later on the tree's page."}
    </Notice>
  );
}

/** Says which existing tree the form for a new tree will import into. */
function Target({ tree, onReject }: { tree: Tree; onReject: (() => void) | undefined }) {
  const state = tree.sync_base === undefined ? 'is empty' : 'has an unfinished import';
  return (
    <Notice tone="warning" title={`The tree "${treeName(tree)}" ${state}`}>
      <span className="line">
        Resuming continues it with this file, as a {tree.kind} tree{tree.kind !== 'lean' && ` of depth ${tree.depth}`}.
        You can also resume or abandon an import later, on <Link href={treePath(tree.tree_id)}>the tree's page</Link>.
      </span>
      {onReject && (
        <span className="line">
          <Button onClick={onReject}>Use another name</Button>
        </span>
      )}
    </Notice>
  );
}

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
  // The tree of an interrupted import, of this form or of an earlier one. Submitting the form again resumes the import.
  const [target, setTarget] = useState<{ tree: Tree; isEarlier: boolean }>();
  const picker = useFilePicker(chosenKind, { dropped, tree: target?.isEarlier ? target.tree : undefined });
  const { file, exported } = picker;
  const { select, allowDuplicates } = useDuplicates();
  const [warned, setWarned] = useState<{ warning: string; path: string }>();
  const hasOnlyRoot = exported.root !== undefined && exported.depth === undefined;
  const kind = target?.tree.kind ?? chosenKind ?? exported.kind ?? (hasOnlyRoot ? 'lean' : 'fixed');
  const { depth, field: depthField } = useDepthField(kind, exported.depth);

  async function create(context: ActionContext, field: FieldValue): Promise<string | undefined> {
    const { client, signal } = context;
    const name = field('name');
    const described = { name, kind, depth, ...(kind === 'fixed' && { zero_value: field('zero_value') }) };
    if (file === undefined) return treePath((await client.createTree(described, { signal })).tree_id);
    let started: Tree | undefined;
    try {
      const destination = target?.tree.tree_id ?? described;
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
      if (name !== undefined && ZkraftError.from(error).code === 'tree_name_taken') {
        const tree = await client.getTree(name, { signal });
        // An import that was abandoned, or interrupted before its first change, has left an empty tree.
        const isResumable = tree.sync_base !== undefined || tree.size === 0;
        if (!isResumable || contentsOf(tree.kind) !== contentsOf(kind)) throw error;
        setTarget({ tree, isEarlier: true });
        return undefined;
      }
      const tree = started ?? target?.tree;
      if (tree === undefined) throw error;
      // A refused import deletes the tree that it has created.
      const unlessDeleted = (thrown: unknown) =>
        ZkraftError.from(thrown).code === 'tree_not_found' ? undefined : tree;
      const left = await client.getTree(tree.tree_id, { signal, retriesMax: 0 }).catch(unlessDeleted);
      setTarget(left && { tree: left, isEarlier: target?.isEarlier ?? false });
      throw error;
    }
  }
  if (warned) return <ImportWarning warning={warned.warning} onDone={() => navigate(warned.path)} />;
  return (
    <Form submitLabel={target ? 'Resume import' : 'Create tree'} onSubmit={create} {...picker.formProps}>
      {!target && (
        <Select
          label="Kind"
          value={kind}
          options={KINDS}
          onChange={(value) => setKind(value as Tree['kind'])}
          hint={kind === 'lean' && 'Proving the leaves of a lean tree requires a registered circuit.'}
        />
      )}
      {picker.fields}
      {file && kind !== 'sparse' && select}
      {target ? (
        <Focused>
          <Target tree={target.tree} onReject={target.isEarlier ? () => setTarget(undefined) : undefined} />
        </Focused>
      ) : (
        <>
          <Field
            label="Name"
            name="name"
            maxLength={64}
            defaultValue={file && suggestName(file.name)}
            hint="Optional. Letters, digits, dots, hyphens and underscores, starting with a letter or digit."
          />
          {depthField}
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

interface AddProps {
  tree: Tree;
  onDone(): void;
}

/** Adds a file to a tree or, if the tree has an unfinished import when the form opens, resumes that import. */
export function AddForm(props: AddProps) {
  const [base] = useState(props.tree.sync_base);
  return base === undefined ? <ExtendForm {...props} size={props.tree.size} /> : <ResumeForm {...props} base={base} />;
}

function ResumeForm({ base, ...props }: AddProps & { base: number }) {
  const { tree_id: treeId } = props.tree;
  const reading = useReading(
    ['version', treeId, base],
    (client, call) => client.treeVersion(treeId, base, call),
    false,
  );
  return <Loaded reading={reading}>{({ size }) => <ExtendForm {...props} size={size} isResuming />}</Loaded>;
}

/** `size` is that of the tree's last complete version. */
function ExtendForm({ tree, onDone, size, isResuming }: AddProps & { size: number; isResuming?: boolean }) {
  // Keep the initial size while the tree grows, so that submitting the form again resumes the import.
  const [startText, setStartText] = useState(String(size));
  const start = /^\d+$/.test(startText) ? Number(startText) : 0;
  const picker = useFilePicker(tree.kind, { tree, start });
  const { select, allowDuplicates } = useDuplicates();
  const [warning, setWarning] = useState<string>();
  const [hasStopped, setStopped] = useState(false);
  async function add(context: ActionContext, field: FieldValue): Promise<void> {
    setStopped(false);
    const mode = { merge: tree.kind === 'sparse', allowDuplicates };
    const result = await importFile(context, picker, tree.kind, field, tree.tree_id, mode).catch((error: unknown) => {
      setStopped(true);
      throw error;
    });
    if (result.warning === undefined) onDone();
    else setWarning(result.warning);
  }
  if (warning) return <ImportWarning {...{ warning, onDone }} />;
  const resumes = isResuming || (hasStopped && tree.sync_base !== undefined);
  return (
    <Form submitLabel={resumes ? 'Resume import' : `Add ${contentsOf(tree.kind)}`} onSubmit={add} {...picker.formProps}>
      {isResuming && <p>Choose the file of the unfinished import again. What it has already stored is skipped.</p>}
      {picker.fields}
      {tree.kind === 'sparse' && (
        <p className="muted">
          A key that is already in the tree gets the value in the file. Keys that the file lacks stay in the tree.
        </p>
      )}
      {tree.kind !== 'sparse' && !(isResuming && size === 0) && (
        <Field
          label="Index of the file's first leaf"
          name="start"
          type="number"
          min={0}
          required
          value={startText}
          onChange={(event) => setStartText(event.target.value)}
          hint="Keep this for a file of new leaves. Enter 0 if the file is the complete list; stored leaves are compared and skipped."
        />
      )}
      {tree.kind !== 'sparse' && select}
      <p className="muted">To make the tree equal to a corrected list, sync it with the command line or the SDK.</p>
      {hasStopped && !isResuming && <Stopped tree={tree} start={start} />}
    </Form>
  );
}
