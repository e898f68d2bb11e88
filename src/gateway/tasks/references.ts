/**
 * The `paths` of a request for a registered circuit, and the references `$NAME.FIELD` to them. See "Paths in a
 * circuit's input" in docs/design/gateway.md.
 *
 * Leaves, leaf indices, keys and roots are private, and a string that looks like a reference may be data. Errors therefore
 * name a field of the request and never quote its value.
 */
import type { NamedPaths, PathSelector } from '../../api/submissions.ts';
import type { UsedTree } from '../../api/tasks.ts';
import {
  BATCH_SIZE_MAX,
  type ErrorCode,
  fromBytesBE,
  parseElement,
  parseTreeValue,
  sha256,
  ZkraftError,
} from '../../common/index.ts';
import { type SparsePath, type TreeHasher, type TreePath, type TreeShape, zeroValueOf } from '../../prover/internal.ts';
import type { CircuitInput } from '../../prover/types.ts';
import type {
  KeyRequest,
  MemberRequest,
  PathRequest,
  StoredTree,
  TreeReference,
  TreeStore,
  VersionSelector,
} from '../../store/index.ts';
import { isItemError } from './item-checks.ts';
import { provingOrder } from './item-order.ts';
import type { Submitter } from './submission.ts';

/** Errors of a request with paths. */
export const PATH_ERRORS: readonly ErrorCode[] = [
  'invalid_entry',
  'wrong_tree_kind',
  'invalid_leaf',
  'invalid_leaf_index',
  'leaf_not_found',
  'tree_not_found',
  'tree_version_not_found',
  'tree_syncing',
  'prover_crashed',
  'out_of_memory',
];

export interface PathDependencies {
  readonly trees: Pick<TreeStore, 'get' | 'paths'>;
  readonly hasher: TreeHasher;
}

/** Maximum number of different trees, versions and roots that one request names. Each costs a few queries. */
const SOURCES_MAX = BATCH_SIZE_MAX;
/** Maximum number of paths that are read together. Their pages are in memory at the same time. */
const READ_PATHS_MAX = BATCH_SIZE_MAX;
/** Memory for a path that has been read, and for the pages of a leaf's path while it is being read. */
const PATH_BYTES = 3 * 1024;
const PAGES_BYTES = 16 * 1024;
/** Memory for one sibling of a sparse path that has been read. */
const SIBLING_BYTES = 64;

/** One path of one input. */
interface Selector {
  readonly position: number;
  readonly name: string;
  /** The part of the request that selects the path, such as `paths[3].member`. */
  readonly field: string;
  readonly tree: string;
  readonly at: VersionSelector;
  readonly target: PathRequest | KeyRequest;
  readonly padTo: number | undefined;
}

/** A path that has been read, without padding. The paths of one tree version share their `tree` object. */
interface FoundPath {
  readonly path: Partial<TreePath & SparsePath>;
  readonly siblings: readonly bigint[];
  readonly tree: UsedTree;
  readonly shape: TreeShape;
}

type FieldValue = bigint | number | boolean | readonly (bigint | number)[];

/** The numeric and boolean fields of the path responses, and `length`. Undefined if a kind of tree lacks the field. */
const FIELDS = new Map<string, (path: FoundPath) => FieldValue | undefined>([
  ['root', ({ path }) => path.root],
  ['leaf', ({ path }) => path.leaf],
  ['leaf_index', ({ path }) => path.leafIndex],
  ['siblings', ({ siblings }) => siblings],
  ['path_indices', ({ path }) => path.pathIndices],
  ['index', ({ path }) => path.index],
  ['version', ({ tree }) => tree.version],
  ['zero_value', ({ shape }) => (shape.kind === 'sparse' ? undefined : zeroValueOf(shape))],
  ['length', ({ siblings }) => siblings.length],
  ['key', ({ path }) => path.key],
  ['exists', ({ path }) => path.exists],
  ['value', ({ path }) => path.value],
  ['old_key', ({ path }) => path.oldKey],
  ['old_value', ({ path }) => path.oldValue],
  ['is_old0', ({ path }) => path.isOld0],
  ['fnc', ({ path }) => (path.exists === undefined ? undefined : !path.exists)],
]);
const FIELD_NAMES = [...FIELDS.keys()];

/** An arbitrary field element that no literal value is close to by accident. */
const PLACEHOLDER_BASE = fromBytesBE(sha256('reference')) >> 8n;

/** One input of a request with its expected public signals. Neither has been validated. */
export interface ItemValues {
  readonly input: CircuitInput;
  readonly expected: unknown;
}

/** A reference, and the place at which it stands. */
interface Reference {
  readonly selector: Selector;
  readonly field: string;
  /** The part of the request, such as `input.points[1].x`. */
  readonly place: string;
  /** The qualified name of the signal whose whole value is the reference, if any. */
  readonly signal: string | undefined;
}

/** What bounds the values of the references in one input. */
export interface ExpansionLimits {
  readonly valuesMax: number;
  /** Called before a reference is replaced with `count` values. Throws if the request as a whole has too many. */
  addValues(count: number): void;
  /** Returns the number of values of an input signal, if it is known. */
  lengthOf(signal: string): number | undefined;
}

/** The paths of one request. `position` is always that of an input in the request. */
export class RequestPaths {
  readonly #items: readonly (readonly Selector[])[];
  readonly #selectors: readonly Selector[];
  readonly #submitter: Submitter;
  readonly #deps: PathDependencies;
  readonly #found = new Map<Selector, FoundPath>();
  readonly #trees = new Map<string, UsedTree>();

  /** Validates `paths`, which has one entry for each input or is empty. Reads no stored data. */
  static async parse(
    paths: readonly NamedPaths[],
    submitter: Submitter,
    deps: PathDependencies,
  ): Promise<RequestPaths> {
    const { itemChecks } = submitter;
    const items = await itemChecks.map(paths, (named, position) =>
      Object.keys(named)
        .sort()
        .map((name): Selector => {
          const path = named[name] as PathSelector;
          const field = `paths${itemChecks.isBatch ? `[${position}]` : ''}.${name}`;
          const target = readTarget(path, field);
          return {
            position,
            name,
            field,
            target,
            tree: path.tree_id,
            at: readVersion(path, field),
            padTo: path.pad_to,
          };
        }),
    );
    return new RequestPaths(
      items.map((selectors) => selectors ?? []),
      submitter,
      deps,
    );
  }

  private constructor(items: readonly (readonly Selector[])[], submitter: Submitter, deps: PathDependencies) {
    this.#items = items;
    this.#selectors = items.flat();
    this.#submitter = submitter;
    this.#deps = deps;
    const firsts = this.#selectors.filter((selector, i, all) => !hasSameSource(selector, all[i - 1]));
    if (new Set(firsts.map(({ tree, at }) => sourceKey(tree, at))).size > SOURCES_MAX) {
      const problem = `names more than ${SOURCES_MAX} different trees, versions and roots; split the batch`;
      throw fieldError('invalid_request', 'paths', problem);
    }
  }

  /**
   * Replaces each reference with a number that identifies it, so that the item can be validated and hashed before any
   * path is read. Throws `invalid_input` for an unknown reference.
   */
  withPlaceholders(item: ItemValues, position: number): ItemValues {
    const selectors = this.#items[position] ?? [];
    return replaceReferences(item, selectors, ({ selector, field, signal }) => {
      const number = selectors.indexOf(selector) * FIELD_NAMES.length + FIELD_NAMES.indexOf(field);
      return PLACEHOLDER_BASE + BigInt(2 * number + Number(signal !== undefined));
    });
  }

  /**
   * Reads all paths, and rejects each input of which one is missing. The paths of one tree version are read together, so
   * that they share their pages.
   */
  async read(): Promise<void> {
    const { owner, admission } = this.#submitter;
    const selectors = this.#selectors;
    const leaves = selectors.filter(({ target }) => !('key' in target));
    admission.reserve(selectors.length * PATH_BYTES + Math.min(leaves.length, READ_PATHS_MAX) * PAGES_BYTES);
    // A tree is opened once, whether it is given by name or by ID. That fixes the version of all paths that name none.
    const opened = new Map<string, StoredTree>();
    const missing = new Map<string, ZkraftError>();
    const sources = new Map<string, { tree: StoredTree; at: VersionSelector; selectors: Selector[] }>();
    let last: Selector[] = [];
    for (const selector of selectors) {
      if (hasSameSource(selector, last.at(-1))) {
        last.push(selector);
        continue;
      }
      const current =
        opened.get(selector.tree) ??
        missing.get(selector.tree) ??
        (await orItemError(this.#deps.trees.get(owner, selector.tree)));
      if (current instanceof ZkraftError) {
        missing.set(selector.tree, current);
        this.#rejectSource(selector, current);
        continue;
      }
      const tree = opened.get(current.id) ?? current;
      opened.set(selector.tree, tree);
      opened.set(tree.id, tree);
      const { version = tree.version, root, tag } = selector.at;
      const isKnown = tag === undefined && (root === undefined || (root === tree.root && tree.syncBase === undefined));
      const at = isKnown ? { version } : selector.at;
      const key = sourceKey(tree.id, at);
      const source = sources.get(key) ?? { tree, at, selectors: [] };
      sources.set(key, source);
      last = source.selectors;
      last.push(selector);
    }
    for (const source of sources.values()) await this.#readSource(source.tree, source.at, source.selectors);
  }

  async #readSource(stored: StoredTree, first: VersionSelector, selectors: readonly Selector[]): Promise<void> {
    const { trees, hasher } = this.#deps;
    const { owner, admission, itemChecks } = this.#submitter;
    for (let from = 0, at = first; from < selectors.length; from += READ_PATHS_MAX) {
      const slice = selectors.slice(from, from + READ_PATHS_MAX);
      const targets = slice.map(({ target }) => target);
      const found = await orItemError(trees.paths(owner, stored.id, at, targets, hasher, admission.reservePeak));
      if (found instanceof ZkraftError) {
        for (const selector of slice) this.#rejectSource(selector, found);
        continue;
      }
      const { version, root, shape, paths } = found;
      at = { version };
      const tree = this.#trees.get(sourceKey(stored.id, at)) ?? describeTree({ ...stored, version, root });
      this.#trees.set(sourceKey(stored.id, at), tree);
      for (const [i, selector] of slice.entries()) {
        const path = paths[i] as TreePath | SparsePath | ZkraftError;
        if (path instanceof ZkraftError) {
          itemChecks.reject(selector.position, path);
          continue;
        }
        let { siblings } = path;
        if (shape.kind === 'sparse') {
          siblings = siblings.slice(0, siblings.findLastIndex((sibling) => sibling !== 0n) + 1);
          admission.reserve(siblings.length * SIBLING_BYTES);
        }
        if (siblings.length > (selector.padTo ?? Infinity)) {
          const field = `${selector.field}.pad_to`;
          const error = fieldError('invalid_input', field, 'is less than the length of the path', 'raise it');
          itemChecks.reject(selector.position, error);
        }
        this.#found.set(selector, { tree, shape, path, siblings });
      }
    }
  }

  /** Rejects the input of a path whose `tree_id`, `version`, `root` or `tree_tag` is at fault. */
  #rejectSource(selector: Selector, error: ZkraftError): void {
    const { itemChecks } = this.#submitter;
    if (itemChecks.isRejected(selector.position)) return;
    const field = `${selector.field}.${error.field}`;
    const named = new ZkraftError(error.code, `${field}: ${error.message}`, { field, quotes: error });
    itemChecks.reject(selector.position, named);
  }

  /**
   * Replaces each reference with its value, after `read`. Throws `invalid_input` if a path does not fit. `unpadded` is
   * the error for a signal of unknown length, which the caller throws unless the signal turns out not to exist.
   */
  withValues(item: ItemValues, position: number, limits: ExpansionLimits): ItemValues & { unpadded?: ZkraftError } {
    let values = 0;
    let unpadded: ZkraftError | undefined;
    const replaced = replaceReferences(item, this.#items[position] ?? [], (reference) => {
      const { selector, field, place, signal } = reference;
      const path = this.#found.get(selector) as FoundPath;
      const value = FIELDS.get(field)?.(path);
      const { shape } = path;
      if (value === undefined) {
        const fields = FIELD_NAMES.filter((name) => FIELDS.get(name)?.(path) !== undefined).join(', ');
        const remedy = field === 'index' && shape.kind === 'fixed' ? 'leaf_index' : `one of ${fields}`;
        throw inputError(place, `refers to ${field}, which a ${shape.kind} tree does not have; use ${remedy}`);
      }
      if (typeof value !== 'object') return typeof value === 'boolean' ? Number(value) : value;
      const isFixed = shape.kind === 'fixed';
      const padded = selector.padTo ?? value.length;
      const wanted = signal === undefined ? undefined : limits.lengthOf(signal);
      if (signal !== undefined && wanted === undefined && shape.kind === 'lean' && selector.padTo === undefined) {
        unpadded ??= inputError(
          place,
          `has a length that the circuit does not report; set paths.${selector.name}.pad_to`,
        );
      }
      const length = wanted ?? selector.padTo ?? (shape.kind === 'sparse' ? shape.depth : value.length);
      // SMTVerifier requires its last sibling to be 0. Without this check, the task would fail only on a worker.
      if (shape.kind === 'sparse' && selector.padTo === undefined && value.length >= length) {
        const problem = `has ${length} values, too few for the siblings of paths.${selector.name} and a final 0`;
        throw inputError(
          place,
          `${problem}; use a circuit with more levels (${shape.depth} fit every key of the tree)`,
        );
      }
      // The length of a lean tree's path depends on the leaf's index, which is private.
      const source = `paths.${selector.name}${isFixed ? `, from a fixed tree of depth ${value.length},` : ''}`;
      if (padded > length) {
        const remedy =
          value.length > length
            ? `use a circuit for a deeper tree, or a tree of depth ${length}`
            : `lower paths.${selector.name}.pad_to`;
        throw inputError(place, `has ${length} values, and ${source} is longer; ${remedy}`);
      }
      if (padded < length && isFixed) {
        const remedy = `use a tree of depth ${length}, or set paths.${selector.name}.pad_to if the circuit ignores the padding`;
        throw inputError(place, `has ${length} values, and ${source} is shorter; ${remedy}`);
      }
      values += length;
      if (values > limits.valuesMax) {
        throw inputError(place, `makes the references stand for more than ${limits.valuesMax} values; use fewer`);
      }
      limits.addValues(length);
      return length === value.length ? value : value.concat(new Array(length - value.length).fill(0));
    });
    return unpadded ? { unpadded, ...replaced } : replaced;
  }

  /**
   * Returns the tree versions that the whole request uses, or that one input uses, after `read`. Returns undefined for an
   * input that uses the request's only version.
   */
  treesOf(position?: number): TreeReference[] | undefined {
    const selectors = position === undefined ? this.#selectors : (this.#items[position] ?? []);
    if (position !== undefined && selectors.length > 0 && this.#trees.size === 1) return undefined;
    const trees = new Set(selectors.map((selector) => (this.#found.get(selector) as FoundPath).tree));
    return this.#trees.size === 0 ? undefined : [...trees].map(({ tree_id: id, version }) => ({ id, version }));
  }

  /** Returns the positions in the order in which to prove them, after `read`. */
  provingOrder(): number[] {
    const numbers = new Map([...this.#trees.values()].map((tree, number) => [tree, number]));
    const endOf = (selector: Selector) => {
      const { tree, path } = this.#found.get(selector) as FoundPath;
      return { treeNumber: numbers.get(tree), leafIndex: path.leafIndex, key: path.key };
    };
    return provingOrder(this.#items.map((selectors) => selectors.map(endOf)));
  }

  /** Adds names and roots to tree versions. Tasks store no roots, so the versions of an earlier request are read again. */
  async describe(references: readonly TreeReference[]): Promise<UsedTree[]> {
    const described: UsedTree[] = [];
    for (const { id, version } of references) {
      const ifGone = (error: unknown): UsedTree => {
        if (!['tree_not_found', 'tree_version_not_found'].includes(ZkraftError.from(error).code)) throw error;
        return { tree_id: id, version };
      };
      described.push(
        this.#trees.get(sourceKey(id, { version })) ??
          (await this.#deps.trees.get(this.#submitter.owner, id, version).then(describeTree, ifGone)),
      );
    }
    return described;
  }
}

const childField = (parent: string, name: string): string => (parent === '' ? name : `${parent}.${name}`);

/** Reads the leaf or key that a part of a request selects. `parent` names that part, and is empty for the body itself. */
export function readTarget(
  part: Pick<PathSelector, 'leaf_index' | 'leaf' | 'row' | 'key'>,
  parent: string,
): PathRequest | KeyRequest {
  const { leaf_index: leafIndex, leaf, row, key } = part;
  if ([leafIndex, leaf, row, key].filter((value) => value !== undefined).length !== 1) {
    const problem = 'must have exactly one of leaf_index, leaf, row and, for a sparse tree, key';
    throw fieldError('invalid_request', parent, problem);
  }
  if (leafIndex !== undefined) return { leafIndex, field: childField(parent, 'leaf_index') };
  if (key === undefined) return readMember(part, parent);
  const field = childField(parent, 'key');
  return { key: parseTreeValue(key, field, 'invalid_entry'), field };
}

/** Reads the member that a part of a request names. `parent` is as in `readTarget`. */
export function readMember({ leaf, row }: Pick<PathSelector, 'leaf' | 'row'>, parent: string): MemberRequest {
  if ((leaf === undefined) === (row === undefined)) {
    throw fieldError('invalid_request', parent, 'must have exactly one of leaf and row');
  }
  const field = childField(parent, row === undefined ? 'leaf' : 'row');
  if (row === undefined) return { leaf: parseTreeValue(leaf, field, 'invalid_leaf'), field };
  return { row: row.map((value, i) => parseTreeValue(value, `${field}[${i}]`, 'invalid_leaf')), field };
}

const VERSION_FIELDS = ['version', 'root', 'tree_tag'] as const;

/** Reads the tree version that a part of a request selects. `parent` is as in `readTarget`. */
export function readVersion(
  part: Pick<PathSelector, (typeof VERSION_FIELDS)[number]>,
  parent: string,
): VersionSelector {
  const [first, second] = VERSION_FIELDS.filter((name) => part[name] !== undefined);
  if (first && second) {
    const problem = `and ${first} were sent together; send at most one of them`;
    throw fieldError('invalid_request', childField(parent, second), problem);
  }
  const { version, root, tree_tag } = part;
  if (tree_tag !== undefined) return { tag: tree_tag, tagField: 'tree_tag' };
  return root === undefined ? { version } : { root: parseElement(root, childField(parent, 'root'), 'invalid_request') };
}

/** Copies an item, with the result of `valueFor` in place of each string that begins with `$`. */
function replaceReferences(
  { input, expected }: ItemValues,
  selectors: readonly Selector[],
  valueFor: (reference: Reference) => FieldValue,
): ItemValues {
  const isReference = (value: unknown): value is string => typeof value === 'string' && value.startsWith('$');
  const resolve = (text: string, place: string, signal?: string): FieldValue => {
    const dot = text.indexOf('.');
    const name = dot < 0 ? text.slice(1) : text.slice(1, dot);
    const field = text.slice(name.length + 2);
    const selector = selectors.find((candidate) => candidate.name === name);
    if (selector === undefined) throw inputError(place, 'begins with $, but names no path; add the path to paths');
    if (FIELDS.has(field)) return valueFor({ selector, field, place, signal });
    throw inputError(place, `refers to an unknown field of a path; use one of ${FIELD_NAMES.join(', ')}`);
  };
  const copy = (value: unknown, name: string, isWholeSignal: boolean): unknown => {
    if (isReference(value)) return resolve(value, `input.${name}`, isWholeSignal ? name : undefined);
    if (Array.isArray(value)) return value.map((element, i) => copy(element, `${name}[${i}]`, false));
    return typeof value === 'object' && value !== null ? copyFields(value, `${name}.`) : value;
  };
  const copyFields = (bus: object, prefix: string) => {
    const fields: Record<string, unknown> = { ...bus };
    for (const name of Object.keys(fields)) fields[name] = copy(fields[name], prefix + name, true);
    return fields;
  };
  // The public signals are a flat list, so an array takes as many positions as it has values.
  const list = isReference(expected) ? [expected] : expected;
  const flatten = (value: unknown, i: number) =>
    isReference(value) ? resolve(value, `expected_public_signals[${i}]`) : [value];
  return { input: copyFields(input, '') as CircuitInput, expected: Array.isArray(list) ? list.flatMap(flatten) : list };
}

/** Returns the result of `work`, or its error if that is a fault of the inputs that asked for the work. */
const orItemError = <T>(work: Promise<T>): Promise<T | ZkraftError> =>
  work.catch((thrown: unknown) => (isItemError(thrown) ? thrown : Promise.reject(thrown)));

const sourceKey = (tree: string, { version, root, tag }: VersionSelector): string =>
  `${tree} ${version} ${root} ${tag}`;

/** Returns whether two paths name the same tree version in the same way, as the paths of a batch usually do. */
const hasSameSource = ({ tree, at }: Selector, other: Selector | undefined): boolean =>
  tree === other?.tree && at.version === other.at.version && at.root === other.at.root && at.tag === other.at.tag;

const describeTree = ({ id, name, version, root }: StoredTree): UsedTree => ({
  tree_id: id,
  name: name ?? undefined,
  version,
  root: String(root),
});

/** Creates an error about a reference. Its place contains names that have not been validated, so it is truncated. */
const inputError = (place: string, problem: string): ZkraftError =>
  fieldError('invalid_input', place.slice(0, 300), problem);

/** Creates an error whose message begins with the name of its field. */
export const fieldError = (code: ErrorCode, field: string, problem: string, remedy?: string): ZkraftError =>
  new ZkraftError(code, `${field} ${problem}`, { field, remedy });
