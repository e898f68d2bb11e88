/** A drawing of the Merkle path of one leaf. */
import { type FormEvent, useState } from 'react';
import type { Tree, TreePath } from '../../client/index.ts';
import { type Action, useAccess, useReading } from '../api.ts';
import { Card, Empty, Loaded } from '../components.tsx';
import { formatJson, saveFile } from '../files.ts';
import { abbreviate, plural } from '../format.ts';
import { ActionButton, Field } from '../forms.tsx';
import { taskPath } from '../location.ts';

/** Returns whether the built-in membership circuit accepts the leaves of `tree`. */
export const isProvable = ({ kind, zero_value: zeroValue, size }: Tree): boolean =>
  kind === 'fixed' && zeroValue === '0' && size > 0;

export function LeafPath({ tree }: { tree: Tree }) {
  const canRead = useAccess().can('leaves');
  const [leafIndex, setLeafIndex] = useState(0);
  function choose(event: FormEvent<HTMLFormElement>): void {
    event.preventDefault();
    setLeafIndex(Number(new FormData(event.currentTarget).get('index')));
  }
  return (
    <Card title="Leaf path">
      {tree.size === 0 && <Empty icon="trees" title="The tree has no leaves" />}
      {tree.size > 0 && !canRead && (
        <Empty icon="trees" title="The leaves are hidden">
          Reading leaves and paths requires an API key with the <code>leaves</code> scope.
        </Empty>
      )}
      {tree.size > 0 && canRead && (
        <>
          <form className="filters" onSubmit={choose}>
            <Field
              label="Leaf index"
              name="index"
              type="number"
              min={0}
              max={tree.size - 1}
              required
              defaultValue={0}
            />
            <button type="submit" className="button">
              Show path
            </button>
          </form>
          <Path tree={tree} leafIndex={leafIndex} />
        </>
      )}
    </Card>
  );
}

function Path({ tree, leafIndex }: { tree: Tree; leafIndex: number }) {
  const canProve = useAccess().can('submit') && isProvable(tree);
  const { tree_id: treeId } = tree;
  const reading = useReading(
    ['path', treeId, tree.version, leafIndex],
    (client, call) => client.treePath(treeId, leafIndex, call),
    false,
  );
  const prove =
    ({ leaf_index: leafIndex, version }: TreePath): Action =>
    async ({ client, signal }) =>
      taskPath(
        (await client.submitMerkleTask({ tree_id: treeId, leaf_index: leafIndex, version }, { signal })).task_id,
      );
  return (
    <Loaded reading={reading}>
      {(path) => (
        <>
          <Drawing {...path} />
          <div className="actions">
            {canProve && <ActionButton action={prove(path)}>Prove leaf {path.leaf_index}</ActionButton>}
            <ActionButton icon="download" action={() => saveFile('path.json', formatJson(path))}>
              path.json
            </ActionButton>
          </div>
        </>
      )}
    </Loaded>
  );
}

/** Dimensions of the drawing, in SVG units. The path runs down the line x = 0, and siblings branch off to its sides. */
const LAYOUT = { width: 330, row: 25, box: 19, siblingX: 100 };

function Drawing({ root, leaf, leaf_index: leafIndex, siblings, path_indices: pathIndices, index }: TreePath) {
  const { width, row, siblingX } = LAYOUT;
  const yOf = (level: number): number => (siblings.length - level) * row;
  const [top, bottom] = [-row / 4, yOf(0) + 1.25 * row];
  const steps = siblings.map((sibling, level) => ({ sibling, level, side: pathIndices[level] === 1 ? -1 : 1 }));
  // The path of a lean tree omits absent siblings, so its steps do not correspond to levels.
  const hasLevels = index === undefined;
  return (
    <svg className="path" viewBox={`${-width / 2} ${-row} ${width} ${bottom + 1.75 * row}`} role="img">
      <title>{`The path from leaf ${leafIndex} to the root, with ${plural(siblings.length, 'sibling')}`}</title>
      <path className="spine" d={`M0 ${top}V${bottom}`} />
      {steps.map(({ sibling, level, side }) => (
        <g key={level}>
          <path className="branch" d={`M0 ${yOf(level + 1)}Q${side * 12} ${yOf(level)} ${side * 44} ${yOf(level)}`} />
          <circle cy={yOf(level + 1)} r={3.5} />
          <text className="level" x={-side * 14} y={yOf(level)} textAnchor={side === 1 ? 'end' : 'start'}>
            {hasLevels && `level ${level}`}
          </text>
          <Node x={side * siblingX} y={yOf(level)} value={sibling} />
        </g>
      ))}
      <Node x={0} y={top} value={root} name="root" />
      <Node x={0} y={bottom} value={leaf} name={`leaf ${leafIndex}`} />
    </svg>
  );
}

function Node({ x, y, value, name }: { x: number; y: number; value: string; name?: string }) {
  const [width, height] = name ? [230, LAYOUT.box + 6] : [116, LAYOUT.box];
  return (
    <g className={name ? 'node end' : 'node'} transform={`translate(${x} ${y})`}>
      <title>{value}</title>
      <rect x={-width / 2} y={-height / 2} width={width} height={height} rx={5} />
      <text textAnchor="middle">{`${name ? `${name}: ` : ''}${abbreviate(value, 6)}`}</text>
    </g>
  );
}
