/** The lookup of a leaf by its index, value or row, or of a key in a sparse tree, with a drawing of its Merkle path. */
import { type FormEvent, useRef, useState } from 'react';
import { flushSync } from 'react-dom';
import { Link } from 'wouter';
import type { SparsePath, Tree, TreePath } from '../../client/index.ts';
import { TREE_LEAVES_MAX } from '../../common/core/index.ts';
import { parsePastedRow, parsePastedValue } from '../../common/inputs/pasted-rows.ts';
import { type Access, type Action, useAccess, useReading } from '../api.ts';
import { Button, Card, Empty, Facts, Loaded, Notice, Value } from '../components.tsx';
import { formatJson, saveFile } from '../files.ts';
import { abbreviate, contentsOf, plural } from '../format.ts';
import { ActionButton, Drafts, Field, Select, takeFields } from '../forms.tsx';
import { submittedPath } from '../location.ts';
import { formatPositions, type Removal, RemovalDialog, rowHint } from './members.tsx';
import { type SelectedVersion, selectedVersion, VersionFields } from './version-fields.tsx';

export const PUBLIC_KEY_NOTE = 'The key and its value are public in the proof.';

const hasBuiltInCircuit = ({ kind, zero_value: zeroValue }: Tree): boolean => kind !== 'lean' && zeroValue === '0';

/** Returns whether a complete version of `tree` may have leaves or entries. An earlier version can have more than the current one. */
const hasContents = ({ version, sync_base: base = version }: Tree): boolean => base > 0;

/** Returns whether the caller can prove something about `tree` with a built-in circuit. */
export function canProve(tree: Tree, can: Access['can']): boolean {
  const hasSubject = tree.kind === 'sparse' ? can('leaves') && tree.sync_base !== 0 : hasContents(tree);
  return can('submit') && hasBuiltInCircuit(tree) && hasSubject;
}

export function PathCard({ tree }: { tree: Tree }) {
  const canRead = useAccess().can('leaves');
  const contents = contentsOf(tree.kind);
  const title = tree.kind === 'sparse' ? 'Key lookup' : 'Leaf path';
  return (
    <Card title={title}>
      {canRead ? (
        <Lookup key={tree.tree_id} tree={tree} />
      ) : (
        <Empty icon="trees" title={`The ${contents} are hidden`}>
          Reading {contents} and paths requires an API key with the <code>leaves</code> scope.
        </Empty>
      )}
      {!hasBuiltInCircuit(tree) && (
        <p className="muted">
          No built-in circuit proves {tree.kind === 'lean' ? 'a lean tree' : 'a tree whose zero value is not 0'}, so
          this page has no Prove button. Use its paths as inputs of a <Link href="/circuits">registered circuit</Link>.
        </p>
      )}
    </Card>
  );
}

/** A leaf index, a string with the value of a leaf or a key, or the text of a row, and the version in which to find it. */
interface Query extends SelectedVersion {
  readonly target: number | string | { row: string };
}

const ELEMENT_FORMAT = 'Decimal, or hexadecimal with 0x';

function Lookup({ tree }: { tree: Tree }) {
  const isSparse = tree.kind === 'sparse';
  const [by, setBy] = useState(isSparse ? 'value' : tree.row_length ? 'row' : 'index');
  const showsFirstLeaf = by === 'index' && tree.size > 0 && tree.sync_base === undefined;
  const [query, setQuery] = useState<Query | undefined>(showsFirstLeaf ? { target: 0 } : undefined);
  const [removing, setRemoving] = useState<TreePath>();
  const [removal, setRemoval] = useState<Removal>();
  const lookUp = useRef<HTMLButtonElement>(null);
  if (tree.sync_base === 0) return <Empty icon="trees" title="No paths until the import is complete" />;
  if (!isSparse && !hasContents(tree)) return <Empty icon="trees" title="The tree has no leaves" />;
  function show(next: Query | undefined, result?: Removal): void {
    setQuery(next);
    setRemoving(undefined);
    setRemoval(result);
  }
  function onRemoved(result: Removal): void {
    // Drop the lookup before the view is refreshed, which would repeat it. Its button had the focus before the dialog.
    flushSync(() => show(undefined, result));
    lookUp.current?.focus();
  }
  function choose(event: FormEvent<HTMLFormElement>): void {
    const field = takeFields(event);
    const text = field(by) ?? '';
    const target = by === 'index' ? Number(text) : by === 'row' ? { row: text } : text;
    show({ target, ...selectedVersion(field) });
  }
  return (
    <Drafts>
      {/* An edit removes the answer, so that it cannot be mistaken for the answer about another leaf or key. */}
      <form className="form" onSubmit={choose} onChange={() => show(undefined)}>
        {!isSparse && (
          <div className="filters">
            <Select
              label="Find by"
              value={by}
              options={{ index: 'Index', value: 'Value', row: 'Row' }}
              onChange={setBy}
            />
            {/* The maximum keeps a leaf that is pasted here out of the request's URL. */}
            {by === 'index' && (
              <Field
                label="Leaf index"
                name="index"
                type="number"
                min={0}
                max={TREE_LEAVES_MAX - 1}
                required
                defaultValue={0}
              />
            )}
          </div>
        )}
        {by === 'value' && (
          <Field label={isSparse ? 'Key' : 'Leaf value'} name="value" required placeholder={ELEMENT_FORMAT} />
        )}
        {by === 'row' && <Field label="Row" name="row" required hint={rowHint(tree)} />}
        <VersionFields tree={tree} />
        <div className="actions">
          <button ref={lookUp} type="submit" className="button">
            Look up
          </button>
        </div>
      </form>
      {query && <Path tree={tree} onRemove={setRemoving} {...query} />}
      {removing && <RemovalDialog {...{ tree, onRemoved }} path={removing} onClose={() => setRemoving(undefined)} />}
      {removal && (
        <Notice tone="good" title={`Removed in version ${removal.version}`}>
          The member was at {formatPositions(removal.removed_indices)}.
        </Notice>
      )}
    </Drafts>
  );
}

function Path({ tree, target, version, root, tag, onRemove }: Query & { tree: Tree; onRemove(path: TreePath): void }) {
  const { can } = useAccess();
  const isProvable = canProve(tree, can);
  const isRemovable = can('trees') && (version ?? root ?? tag) === undefined;
  const { tree_id: treeId } = tree;
  const reading = useReading<TreePath | SparsePath>(
    ['path', treeId, version ?? tree.version, root, tag, tag && tree.tags[tag], target],
    async (client, call) => {
      const options = { version, root, tag, ...call };
      if (typeof target === 'number') return client.treePath(treeId, target, options);
      if (typeof target === 'object') {
        return client.lookupLeaf(treeId, { row: await parsePastedRow(target.row, 'the row') }, options);
      }
      return tree.kind === 'sparse'
        ? client.lookupKey(treeId, await parsePastedValue(target, '"Key"', 'key'), options)
        : client.lookupLeaf(treeId, await parsePastedValue(target, '"Leaf value"', 'leaf'), options);
    },
    false,
  );
  return (
    <Loaded reading={reading}>
      {(path) => {
        const subject = path.kind === 'sparse' ? { key: path.key } : { leaf_index: path.leaf_index };
        const keyClaim = (exists: boolean) => (exists ? 'presence' : 'absence');
        const claim = path.kind === 'sparse' ? keyClaim(path.exists) : `leaf ${path.leaf_index}`;
        // Several versions can have this root, so the request names the version.
        const request = { tree_id: treeId, version: path.version, ...subject };
        const prove: Action = async ({ client, signal }) =>
          submittedPath(await client.submitMerkleTask(request, { signal }));
        const isEmpty = path.kind !== 'sparse' && path.leaf === path.zero_value;
        return (
          <>
            {reading.isPrevious && (
              <p className="stale">This is the answer for version {path.version}. Loading the new one…</p>
            )}
            {path.kind === 'sparse' ? <KeyAnswer path={path} /> : <LeafAnswer {...path} />}
            <div className="actions">
              {isProvable && !isEmpty && <ActionButton action={prove}>Prove {claim}</ActionButton>}
              <ActionButton icon="download" action={() => saveFile('path.json', formatJson(path))}>
                path.json
              </ActionButton>
              {isRemovable && path.kind !== 'sparse' && !isEmpty && (
                <Button onClick={() => onRemove(path)}>Remove member</Button>
              )}
            </div>
            {isProvable && path.kind === 'sparse' && <p className="muted">{PUBLIC_KEY_NOTE}</p>}
          </>
        );
      }}
    </Loaded>
  );
}

function LeafAnswer(path: TreePath) {
  const {
    root,
    version,
    leaf,
    leaf_index: leafIndex,
    leaf_indices: positions,
    siblings,
    path_indices: pathIndices,
    index,
  } = path;
  const steps = siblings.map((sibling, level) => ({
    sibling,
    isLeft: pathIndices[level] === 1,
    // The path of a lean tree omits absent siblings, so its steps do not correspond to levels.
    label: index === undefined ? `level ${level}` : '',
  }));
  return (
    <>
      {positions && (
        <Notice tone="good" title={`A member in version ${version}`}>
          It is at {formatPositions(positions)}.{positions.length > 1 && ' The path is that of the first.'}
        </Notice>
      )}
      {leaf === path.zero_value && (
        <Notice tone="neutral" title={`Index ${leafIndex} is empty in version ${version}`}>
          Its member was removed, or it was imported as the zero value. It has a path, but no member to prove.
        </Notice>
      )}
      <Drawing root={root} steps={steps} end={{ name: `leaf ${leafIndex}`, value: leaf }} />
    </>
  );
}

function KeyAnswer({ path }: { path: SparsePath }) {
  const { root, version, key, exists, value, siblings, old_key: oldKey, is_old0: isOld0 } = path;
  // Zeros pad the path to the depth of the tree, and also stand for the empty subtrees along a shared prefix.
  const steps = siblings
    .map((sibling, bit) => ({ sibling, isLeft: ((BigInt(key) >> BigInt(bit)) & 1n) === 1n, label: `bit ${bit}` }))
    .filter(({ sibling }) => sibling !== '0')
    .reverse();
  const absentEnd = isOld0 ? { name: 'empty subtree', value: '0' } : { name: 'other key', value: oldKey };
  return (
    <>
      <Notice
        tone={exists ? 'good' : 'neutral'}
        title={`${exists ? 'Present in' : 'Absent from'} version ${version}`}
      />
      <Facts
        facts={{
          Key: <Value value={key} label="key" />,
          Value: exists ? <Value value={value} label="value" /> : undefined,
        }}
      />
      <Drawing root={root} steps={steps} end={exists ? { name: 'key', value: key } : absentEnd} />
      <p className="muted">
        Empty siblings ({siblings.length - steps.length} of {siblings.length}) are not drawn.
      </p>
    </>
  );
}

interface DrawingProps {
  root: string;
  /** The siblings, from the end of the path to the root. */
  steps: readonly { sibling: string; isLeft: boolean; label: string }[];
  end: { name: string; value: string };
}

/** Dimensions of the drawing, in SVG units. The path runs down the line x = 0, and siblings branch off to its sides. */
const LAYOUT = { width: 330, row: 25, box: 19, siblingX: 100 };

function Drawing({ root, steps, end }: DrawingProps) {
  const { width, row, siblingX } = LAYOUT;
  const yOf = (level: number): number => (steps.length - level) * row;
  const top = -row / 4;
  const bottom = yOf(0) + 1.25 * row;
  return (
    <svg className="path" viewBox={`${-width / 2} ${-row} ${width} ${bottom + 1.75 * row}`} role="img">
      <title>{`The path from ${end.name} to the root, with ${plural(steps.length, 'sibling')}`}</title>
      <path className="spine" d={`M0 ${top}V${bottom}`} />
      {steps.map(({ sibling, isLeft, label }, level) => {
        const side = isLeft ? -1 : 1;
        const y = yOf(level);
        const parentY = yOf(level + 1);
        return (
          <g key={y}>
            <path className="branch" d={`M0 ${parentY}Q${side * 12} ${y} ${side * 44} ${y}`} />
            <circle cy={parentY} r={3.5} />
            <text className="level" x={-side * 14} y={y} textAnchor={isLeft ? 'start' : 'end'}>
              {label}
            </text>
            <Node x={side * siblingX} y={y} value={sibling} />
          </g>
        );
      })}
      <Node x={0} y={top} value={root} name="root" />
      <Node x={0} y={bottom} {...end} />
    </svg>
  );
}

function Node({ x, y, value, name }: { x: number; y: number; value: string; name?: string }) {
  const width = name ? 230 : 116;
  const height = name ? LAYOUT.box + 6 : LAYOUT.box;
  return (
    <g className={name ? 'node end' : 'node'} transform={`translate(${x} ${y})`}>
      <title>{value}</title>
      <rect x={-width / 2} y={-height / 2} width={width} height={height} rx={5} />
      <text textAnchor="middle">{`${name ? `${name}: ` : ''}${abbreviate(value, 6)}`}</text>
    </g>
  );
}
