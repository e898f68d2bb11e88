/** Checks the leaves of a file against the root and the shape of the tree that they are meant for. */
import type { ErrorCode } from '../core/error-table.ts';
import { ZkraftError } from '../core/errors.ts';
import { MERKLE_DEPTH_MAX } from '../core/merkle.ts';
import { plural } from '../core/plural.ts';
import type { HashRows } from '../core/poseidon.ts';
import { RootBuilder, type Shape } from './root-builder.ts';
import { FLAG_WORDING, type Wording } from './wording.ts';

/** The lines of a file that were not read as rows, apart from empty lines and comments. */
export interface Skipped {
  /** A sentence, without a full stop, that names them. */
  readonly report: string;
  readonly headerLine: number;
  /** Whether there is only a header, which has the names of the selected columns. */
  readonly isCertain: boolean;
}

/** What a file states about its tree. */
export interface StatedTree extends Shape {
  readonly root?: bigint | undefined;
  /** @internal The zero value that the file has if it is a group of Semaphore 3, which derives that value from its ID. */
  readonly groupZeroValue?: bigint | undefined;
  /** @internal Why no tree can agree with the file, as a clause that follows its name. */
  readonly fault?: string | undefined;
}

type Source = Pick<OpenLeaves, 'name' | 'exported'>;

/** A source of leaves that can be read repeatedly, such as a `LeafFile`. */
export interface LeafReader {
  /** `start` is the index in the tree of the first leaf, and `zeroValue` marks the tree's empty positions. Both default to 0. */
  open(start?: number, zeroValue?: bigint): Promise<OpenLeaves>;
}

export const isReader = (source: unknown): source is LeafReader =>
  typeof (source as LeafReader | undefined)?.open === 'function' &&
  // A Node.js file stream also has a method of that name.
  !(Symbol.asyncIterator in (source as object));

export interface OpenLeaves {
  /** Name of the source in error messages. */
  readonly name: string;
  /** The kind, depth, zero value and root that the source states. Empty for a plain list. */
  readonly exported: StatedTree;
  /** A warning about the source that its user should see. */
  readonly warning?: string | undefined;
  /** The lines that were read as a header or a title. */
  readonly skipped?: Skipped | undefined;
  /** The number of values whose hash is each leaf, if the leaves are hashed rows. */
  readonly rowLength?: number | undefined;
  /** The fastest hash function that is available where the source is read. */
  readonly hashRows: HashRows;
  /** Yields the validated leaves in order, from the first. Errors in the order of the rows may come last. */
  batches(): AsyncIterable<bigint[]>;
  /** Returns the place of the leaf at a position from 0, such as `a.csv, line 7`. It reads the source again. */
  locate?(position: number): Promise<string | undefined>;
}

/** Returns the options that create a tree of this shape. */
export function shapeFlags({ kind, depth, zeroValue }: Shape, { option } = FLAG_WORDING): string {
  if (kind === 'lean') return `${option('kind')} lean`;
  const flags = kind === 'sparse' ? [`${option('kind')} sparse`] : [];
  if (depth !== undefined) flags.push(`${option('depth')} ${depth}`);
  if (zeroValue || flags.length === 0) flags.push(`${option('zero-value')} ${zeroValue ?? 0n}`);
  return flags.join(' ');
}

/** Throws `wrong_tree_kind`, naming `field`, unless a tree of this shape holds the `contents` that a request is about. */
export function checkTreeKind({ kind }: Shape, contents: 'entries' | 'leaves', field: string = contents): void {
  if ((kind === 'sparse') === (contents === 'entries')) return;
  const text =
    kind === 'sparse'
      ? 'a sparse tree has entries, not leaves; use --entries or --key in a command, or key with /trees/{id}/entries or /trees/{id}/lookup'
      : `a ${kind} tree has leaves, not entries; use --leaves, --index or --leaf in a command, or leaf_index or leaf with /trees/{id}/leaves, /trees/{id}/path or /trees/{id}/lookup`;
  throw new ZkraftError('wrong_tree_kind', `${field}: ${text}`, { field });
}

/** Throws `invalid_leaf`, naming `field`, if a tree has a `rowLength` and a row has another `length`. */
export function checkRowLength(rowLength: number | null, length: number, field: string): void {
  if (rowLength === null || rowLength === length) return;
  const message = `${field} gives ${plural(length, 'value')} for a row, but the rows of this tree have ${rowLength}`;
  const remedy = 'give the columns with which the tree was imported, in the same order';
  throw new ZkraftError('invalid_leaf', message, { field, remedy });
}

interface NamedTree {
  readonly tree_id: string;
  readonly name: string | null;
}

/** Returns the command that undoes or abandons an import or a sync, which began at `version`. */
export const rollbackCommand = (tree: NamedTree, version: number): string =>
  `zkraft trees rollback ${tree.name ?? tree.tree_id} --to-version ${version}`;

/** Throws `tree_syncing` for an intermediate version of an import or a sync. */
export function checkSynced(tree: NamedTree & { version: number; sync_base?: number | undefined }): void {
  if (tree.sync_base === undefined) return;
  const problem = `version ${tree.version} of the tree ${tree.name ?? tree.tree_id} is part of an unfinished import or sync`;
  throw new ZkraftError('tree_syncing', problem, {
    remedy:
      `use version ${tree.sync_base}, or the version that completes it. If it was interrupted, ` +
      `resume it by repeating zkraft trees import with the same file and flags, or abandon it with ${rollbackCommand(tree, tree.sync_base)}`,
  });
}

/** Whether two shapes differ in a property that both define. */
export const shapesDiffer = (a: Shape, b: Shape): boolean =>
  (['kind', 'depth', 'zeroValue'] as const).some((key) => (a[key] ?? b[key]) !== (b[key] ?? a[key]));

/** Returns the remedy for a tree that differs from what its file states. */
export const ignoringStated = ({ pass, option }: Wording): string =>
  `${pass} ${option('leaves-only')} to ignore the root and the shape that the file states`;

/** Throws `invalid_leaves`, or `invalid_entry` for a sparse `shape`, if the source states another shape or an impossible tree. */
export function checkExportedShape({ name, exported }: Source, shape: Shape, wording = FLAG_WORDING): void {
  const isSparse = shape.kind === 'sparse';
  const refusal = (problem: string, remedy: string) =>
    new ZkraftError(isSparse ? 'invalid_entry' : 'invalid_leaves', `${name} ${problem}`, {
      field: isSparse ? 'entries' : 'leaves',
      remedy,
    });
  if (exported.fault !== undefined) throw refusal(exported.fault, `correct it, or ${ignoringStated(wording)}`);
  if (!shapesDiffer(exported, shape)) return;
  const remedy = `use a tree with ${shapeFlags(exported, wording)}, or ${ignoringStated(wording)}`;
  throw refusal('is the export of a tree of another shape', remedy);
}

/** Throws `invalid_leaves` if neither the source nor the `given` value determines the zero value of a new tree. */
export function checkZeroValueKnown({ name, exported }: Source, given: unknown, wording = FLAG_WORDING): void {
  const { depth, groupZeroValue: zeroValue, root } = exported;
  if (zeroValue === undefined || (given ?? root) !== undefined) return;
  const { option, pass } = wording;
  const message = `${name} looks like a Semaphore group, but states neither its zero value nor its root`;
  const remedy = `for a group of Semaphore 3, ${pass} ${shapeFlags({ depth, zeroValue }, wording)}; if the zero value is 0, ${pass} ${option('depth')} ${depth} ${option('zero-value')} 0`;
  throw new ZkraftError('invalid_leaves', message, { field: 'leaves', remedy });
}

/**
 * Completes the `given` shape of a new tree with what the source states. If that leaves a choice and the source states a
 * root, hashes the leaves to find the shape with that root. Throws like `checkExportedShape` and `checkZeroValueKnown`.
 */
export async function shapeFor(source: OpenLeaves, given: Shape, signal?: AbortSignal): Promise<Shape> {
  const { exported, hashRows } = source;
  const givenKind = given.kind ?? ((given.depth ?? given.zeroValue) === undefined ? undefined : 'fixed');
  checkExportedShape(source, { ...given, kind: givenKind });
  const kind = givenKind ?? exported.kind;
  if (kind === 'lean') return { kind };
  checkZeroValueKnown(source, given.zeroValue);
  const depth = given.depth ?? exported.depth;
  const zeroValue = given.zeroValue ?? exported.zeroValue;
  const usual: Shape = { kind: 'fixed', depth, zeroValue };
  if (exported.root === undefined) return usual;

  const depths = depth === undefined ? Array.from({ length: MERKLE_DEPTH_MAX }, (_, i) => i + 1) : [depth];
  const zeroValues = new Set([zeroValue ?? 0n, zeroValue ?? exported.groupZeroValue ?? 0n]);
  const choices = depths.flatMap((depth) =>
    [...zeroValues].map((zeroValue): Shape => ({ ...usual, depth, zeroValue })),
  );
  // A full tree has the same root in both kinds. It counts as fixed if it has a depth.
  if (kind === undefined) choices.splice(depth === undefined ? 0 : choices.length, 0, { kind: 'lean' });
  if (choices.length === 1) return usual;
  const builder = new RootBuilder(hashRows);
  let size = 0;
  for await (const batch of source.batches()) {
    if (signal?.aborted) throw new ZkraftError('cancelled', 'reading the leaves was cancelled');
    size += batch.length;
    await builder.add(batch);
  }
  for (const choice of choices) {
    const hasRoom = size <= 2 ** (choice.depth ?? MERKLE_DEPTH_MAX);
    if (hasRoom && (await builder.root(choice)) === exported.root) return choice;
  }
  return usual;
}

/** Throws `tree_root_mismatch` unless the tree with the source's rows has `resultingRoot` and the root that the source states. */
export function checkRoot(
  { name, exported }: Source,
  tree: Shape & { readonly root: bigint; readonly size: number },
  resultingRoot: bigint | undefined,
  wording = FLAG_WORDING,
): void {
  const isExportWrong = (exported.root ?? tree.root) !== tree.root;
  if (!isExportWrong && (resultingRoot ?? tree.root) === tree.root) return;
  // The root of a lean tree with one leaf is that leaf.
  const root = tree.size === 1 ? 'a root' : `the root ${tree.root}`;
  const { option } = wording;
  const isSparse = tree.kind === 'sparse';
  const problem = `with ${name}, a tree with ${shapeFlags(tree, wording)} and size ${tree.size} has ${root}, which differs from`;
  const layout = isSparse
    ? 'the columns'
    : `the tree's shape, the columns, the order of the rows (${option('index-column')})`;
  const checking = `check ${layout} and that no row is missing`;
  if (!isExportWrong) {
    const message = `${problem} ${option('resulting-root')}`;
    throw new ZkraftError('tree_root_mismatch', message, { field: 'resulting_root', remedy: checking });
  }
  const { groupZeroValue } = exported;
  const group = groupZeroValue ? ` (a group of Semaphore 3 has ${option('zero-value')} ${groupZeroValue})` : '';
  throw new ZkraftError('tree_root_mismatch', `${problem} the root in that file`, {
    field: isSparse ? 'entries' : 'leaves',
    remedy: `${checking}${group}. If that root is of another tree or of a hash other than Poseidon, ${ignoringStated(wording)}`,
  });
}

/**
 * Returns the error for a member whose leaf, named by `field`, is the zero value. The `code` is `leaf_not_found` in a
 * search, and `invalid_leaf` in a request for a proof.
 */
export const zeroLeafError = (field: string, code: ErrorCode): ZkraftError =>
  new ZkraftError(code, `${field} is the tree's zero value, which marks an empty position and is never a member`, {
    field,
    remedy: 'leave it out',
  });
