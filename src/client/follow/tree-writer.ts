/**
 * Writes a follower's changes to its tree as versions, each with a cursor, and rolls the tree back. Every write is
 * conditional on the version before it, so several followers can share a tree. The writer never calls the chain's node.
 */
import { R, UPDATES_MAX, ZkraftError } from '../../common/core/index.ts';
import { checkSynced } from '../../common/inputs/core.ts';
import type { Tree, TreeVersion } from '../api-types.ts';
import type { CallOptions, ChangeOptions, TreeClient } from '../types.ts';
import { RECENT_BLOCKS, type Step, type StoredTree, VERSIONS_PER_PAGE } from './chain-reader.ts';
import { type Cursor, digestOf, formatCursor, isIntact, type Position, parseCursor, shortHash } from './cursor.ts';
import type { BlockId } from './evm-node.ts';
import { type CompiledMapping, invalidOption, rootMissing } from './mapping.ts';
import { callMismatch, mismatchAt, placeOf, rootCauses, undoCommand } from './mismatch.ts';

/** Least number of blocks without events that justify a version that only advances the cursor. */
const CHECKPOINT_BLOCKS = 5_000;
/** Number of the newest roots that each become a version. A gateway always retains that many versions. */
const SEPARATE_ROOTS = 100;
/** Number of changes that a follower collects before it writes. The last read can add more, so a request may have twice as many. */
export const BULK_CHANGES = 2 ** 16;
/** Fewer appends and updates than this are written in their order, so that the tree has paths throughout. */
const SYNC_CHANGES_MIN = 64;
/** Errors of the gateway that some of a request's changes cause. */
const REFUSALS: readonly string[] = ['tree_root_mismatch', 'tree_full', 'key_collision', 'body_too_large'];

type WriterOptions = { rootCheck: boolean; fromBlock?: number | undefined; signal?: AbortSignal | undefined };

/** Yields the steps of each write once the gateway has accepted it. */
type Writes = AsyncGenerator<readonly Step[], void>;

export class TreeWriter implements StoredTree {
  tree: Tree;
  cursor: Cursor | undefined;
  /** Must be set before the first `load`. */
  source: string | undefined;
  readonly events: string;
  /** Whether `tree` has been validated, and `cursor` derived from it. */
  isLoaded = false;
  /** Whether this follower wrote the current version. */
  isAuthor = false;
  readonly #client: TreeClient;
  readonly #mapping: CompiledMapping;
  readonly #options: WriterOptions;
  readonly #call: CallOptions;
  /** The root that the gateway last confirmed, and after which change. It hides the root of a lean tree with one leaf. */
  #confirmed: { readonly root: bigint; readonly after: string } | undefined;

  constructor(client: TreeClient, mapping: CompiledMapping, tree: Tree, options: WriterOptions) {
    this.#client = client;
    this.#mapping = mapping;
    this.#options = options;
    this.#call = { signal: options.signal };
    this.tree = tree;
    this.events = shortHash(mapping.eventsIdentity);
  }

  /** Reads the tree, and throws unless this follower may continue it. Returns false if the tree is as it was left. */
  async load(): Promise<boolean> {
    const tree = await this.#client.getTree(this.tree.tree_id, this.#call);
    const isSame = tree.version === this.tree.version && tree.cursor === this.tree.cursor;
    this.tree = tree;
    if (this.isLoaded && isSame && tree.sync_base === undefined) return false;
    this.isLoaded = false;
    const cursor = parseCursor(tree.cursor);
    if (tree.cursor !== null && cursor?.source !== this.source) {
      const theirs = cursor?.source.split(':')[0];
      const ours = this.source?.split(':')[0];
      const other = theirs === ours ? 'another contract or group' : `chain ${theirs}, not chain ${ours}`;
      const problem = cursor === undefined ? 'has the cursor of another program' : `follows ${other}`;
      throw new ZkraftError('invalid_request', `the tree ${problem}`, {
        remedy: 'correct the options, or use a new tree',
      });
    }
    // A contract can gain events with an upgrade. Only its root can show that the new mapping continues the old one.
    if (cursor !== undefined && cursor.events !== this.events && !this.#options.rootCheck) {
      const message = 'the tree follows other events';
      const remedy = 'correct the options, omit --no-root-check, or use a new tree';
      throw new ZkraftError('invalid_request', message, { remedy });
    }
    if (cursor === undefined) checkSynced(tree);
    if (cursor === undefined && tree.size > 0 && this.#options.fromBlock === undefined) {
      throw invalidOption(
        'fromBlock',
        'is required, because the tree is not empty',
        'pass the first block that it lacks',
      );
    }
    if (cursor !== undefined && cursor.version !== tree.version) {
      const { value: current } = await this.versions().next();
      if (!current || !isIntact(current, cursor)) {
        const message = `another client changed the tree after version ${cursor.version}`;
        const remedy = `undo that with ${undoCommand(tree, cursor.version)}, and follow again`;
        throw new ZkraftError('tree_diverged', message, { remedy });
      }
    }
    this.#adopt(tree, false);
    if (cursor !== undefined && tree.sync_base !== undefined) await this.restore(tree.sync_base);
    this.isLoaded = true;
    return true;
  }

  #adopt(tree: Tree, isAuthor: boolean): void {
    this.tree = tree;
    this.cursor = parseCursor(tree.cursor);
    this.isAuthor = isAuthor;
  }

  /** Returns the version to which the tree returns if its root turns out to be wrong. */
  verified(): number {
    const cursor = this.cursor;
    return cursor === undefined || cursor.verified === cursor.version ? this.tree.version : cursor.verified;
  }

  async *versions(): AsyncGenerator<TreeVersion, void> {
    const { tree_id: treeId, version } = this.tree;
    let cursor: string | undefined;
    do {
      const page = await this.#client.treeVersions(treeId, { ...this.#call, limit: VERSIONS_PER_PAGE, cursor });
      yield* page.versions.filter((entry) => entry.version <= version);
      cursor = page.next_cursor;
    } while (cursor !== undefined);
  }

  /** Rolls the tree back to `version`. With `isVerified`, the new cursor says that its root was the contract's. */
  async restore(version: number, isVerified = false): Promise<void> {
    const treeId = this.tree.tree_id;
    // Unlike `treeVersion`, the list does not return the version's changes. Its cursor is the version before which it starts.
    const page = await this.#client.treeVersions(treeId, { ...this.#call, limit: 1, cursor: String(version + 1) });
    const cursor = parseCursor(page.versions[0]?.cursor ?? null);
    const verified = isVerified || cursor?.verified === cursor?.version ? undefined : cursor?.verified;
    const options = this.#changeOptions(cursor && { ...cursor, scanned: undefined }, verified);
    this.#adopt(await this.#client.rollbackTree(treeId, version, options), true);
    this.isLoaded = cursor !== undefined;
  }

  /** Throws unless the tree has `root`, which the contract returned at `block`. Records the match in the cursor. */
  async verifyRoot(root: bigint, block: BlockId): Promise<void> {
    const { size, version, root: shown } = this.tree;
    const isConfirmed = this.cursor !== undefined && this.#confirmed?.after === keyOf(this.cursor);
    const own = shown !== null ? BigInt(shown) : isConfirmed ? this.#confirmed?.root : undefined;
    if (size === 0 && root === 0n) return;
    if (root >= R || (own ?? root) !== root) throw callMismatch(this.tree, block.number, root);
    if (own !== undefined && this.verified() === version) return;
    if (this.cursor === undefined) {
      throw new ZkraftError(
        'forbidden',
        'the root of a lean tree with one leaf cannot be compared without the leaves scope',
      );
    }
    await this.#send(EMPTY, this.cursor, root).catch((error: ZkraftError) => {
      throw error.code === 'tree_root_mismatch' ? callMismatch(this.tree, block.number, root) : error;
    });
  }

  /**
   * Writes `steps` until at most `kept` remain. The newest roots each end a version, and so do the blocks near `head`, to
   * which a reorganization may return. The root at the end of an older run covers all changes in it.
   */
  async *write(steps: readonly Step[], head: number, kept: number): Writes {
    const firstRoot = steps.findIndex(({ root }) => root !== undefined);
    const needsRoot = this.#options.rootCheck && this.#mapping.rootCall === undefined && this.cursor === undefined;
    if (steps[0] && needsRoot && firstRoot < 0) throw rootMissing(`the event at ${placeOf(steps[0].log)} has no root`);
    const endsOf = (isEnd: (step: Step, next: Step | undefined) => boolean): number[] =>
      steps.flatMap((step, i) => (isEnd(step, steps[i + 1]) ? [i + 1] : []));
    const roots = endsOf(({ root }) => root !== undefined).slice(-SEPARATE_ROOTS);
    // If the contract can be called, each recent block ends with a root anyway.
    const recent = this.#mapping.rootCall === undefined ? head - RECENT_BLOCKS : head;
    const blocks = endsOf(
      ({ root, log: { block } }, next) =>
        root === undefined && block.number > recent && block.number !== next?.log.block.number,
    );
    let start = 0;
    // The first root is checked on its own, which exposes a tree of the wrong shape at once.
    for (const end of [firstRoot + 1, ...roots, ...blocks, steps.length].sort((a, b) => a - b)) {
      if (steps.length - start <= kept) break;
      if (end > start) yield* this.#writeRun(steps.slice(start, end));
      start = end;
    }
  }

  /** Writes `steps`, which follow the cursor, in as few requests as possible. */
  async *#writeRun(steps: readonly Step[]): Writes {
    const last = steps.at(-1) as Step;
    const { appends, updates, entries } = merge(steps, this.tree.size);
    const isMixed = appends.length > 0 && updates.size > 0;
    const isTooLarge = appends.length > 2 * BULK_CHANGES || updates.size + entries.size > UPDATES_MAX;
    if (isTooLarge || (isMixed && (steps.length < SYNC_CHANGES_MIN || this.tree.prove_transitions))) {
      return yield* this.#writeHalves(steps);
    }
    const { block, transactionIndex, logIndex } = last.log;
    const position = { block, transactionIndex, logIndex, changesLeft: last.changesLeft, digest: digestOf(last.log) };
    try {
      // No request both updates and appends. The version between the two is no state of the contract, so it is part of a sync.
      if (isMixed) await this.#send({ ...EMPTY, updates }, position, undefined, true);
      const rest = isMixed ? { ...EMPTY, appends } : { appends, updates, entries };
      await this.#send(rest, position, last.root, isMixed ? false : undefined);
    } catch (error) {
      if (!(error instanceof ZkraftError && REFUSALS.includes(error.code))) throw error;
      if (this.tree.sync_base !== undefined) await this.restore(this.tree.sync_base);
      // A proxy's limit is no fault of the events, so even the changes of one event can be divided.
      if (error.details.refused_bytes !== undefined) {
        if (steps.length === 1) throw error;
        return yield* this.#writeHalves(steps);
      }
      const isRoot = error.code === 'tree_root_mismatch';
      // Find the event that is to blame, and keep the earlier ones.
      const isDivisible = isRoot ? steps.some(({ root, log }) => root !== undefined && log !== last.log) : true;
      if (isDivisible && steps[0]?.log !== last.log) return yield* this.#writeHalves(steps);
      if (!isRoot) throw mismatchAt(last.log, error.message, 'misfit', error.code);
      if (last.calledAt !== undefined) throw callMismatch(this.tree, last.calledAt, last.root as bigint);
      const problem = `the event's root ${last.root} is not the root that its change produces. ${rootCauses(this.tree)}`;
      throw mismatchAt(last.log, problem, 'root');
    }
    yield steps;
  }

  /** Divides `steps` near the middle, between two events unless they are all from one. */
  async *#writeHalves(steps: readonly Step[]): Writes {
    const middle = Math.floor(steps.length / 2);
    const { log, changesLeft } = steps[middle] as Step;
    const bounds = [steps.findIndex((step) => step.log === log), middle + changesLeft + 1];
    const at = bounds.find((bound) => bound > 0 && bound < steps.length) ?? middle;
    yield* this.#writeRun(steps.slice(0, at));
    yield* this.#writeRun(steps.slice(at));
  }

  /** Makes one version, from only one kind of edits. The gateway rejects it unless it has `root`. */
  async #send(edits: Edits, position: Position | Cursor, root: bigint | undefined, syncing?: boolean): Promise<void> {
    const { tree_id: treeId, kind, version } = this.tree;
    const isVerified = root !== undefined || (edits === EMPTY && this.verified() === version);
    const conditions = this.#changeOptions(position, isVerified ? undefined : this.verified());
    // The contract decides what its tree holds.
    const declared = { allow_duplicates: true, row_length: this.tree.row_length ?? undefined };
    const step = { syncing, sync_base: syncing === undefined ? undefined : this.tree.sync_base };
    const options = { ...conditions, ...declared, ...step, resulting_root: root?.toString() };
    const updates = [...edits.updates].map(([leaf_index, leaf]) => ({ leaf_index, leaf }));
    const set = [...edits.entries].flatMap(([key, value]) => (value === undefined ? [] : [{ key, value }]));
    const deleted = [...edits.entries].flatMap(([key, value]) => (value === undefined ? [key] : []));
    const tree = await (kind === 'sparse'
      ? this.#client.changeEntries(treeId, { set, delete: deleted }, options)
      : updates.length > 0
        ? this.#client.updateLeaves(treeId, updates, options)
        : this.#client.appendLeaves(treeId, edits.appends, options));
    this.#adopt(tree, edits !== EMPTY || this.isAuthor);
    if (root !== undefined) this.#confirmed = { root, after: keyOf(position) };
  }

  /**
   * Records a long run of blocks without events that ends at `scanned`, so that a restart need not read them again. The
   * intervals double, because each such version brings an older one closer to expiry.
   */
  async checkpoint(scanned: BlockId | undefined): Promise<void> {
    const cursor = this.cursor;
    if (!cursor || !scanned || this.#mapping.rootCall === undefined) return;
    const recorded = (cursor.scanned ?? cursor.block).number;
    if (scanned.number - recorded < Math.max(CHECKPOINT_BLOCKS, recorded - cursor.block.number)) return;
    await this.#send(EMPTY, { ...cursor, scanned }, undefined);
  }

  /** Returns the options of the next version. Without `verified`, that version is itself verified. */
  #changeOptions(position: Position | Cursor | undefined, verified: number | undefined): ChangeOptions {
    const { version, root } = this.tree;
    const identity = { source: this.source as string, events: this.events };
    const versions = { version: version + 1, verified: verified ?? version + 1 };
    return {
      ...this.#call,
      expected_version: version,
      // After a database restore, a version number can denote other leaves.
      expected_root: root ?? undefined,
      // The contract decides who returns, and which index a member gets.
      restore_members: true,
      reuse_positions: true,
      cursor: position && formatCursor({ ...identity, ...position, ...versions }),
    };
  }
}

/** The net effect of some changes. An entry without a value is deleted. */
interface Edits {
  readonly appends: readonly bigint[];
  readonly updates: ReadonlyMap<number, bigint>;
  readonly entries: ReadonlyMap<bigint, bigint | undefined>;
}

const EMPTY: Edits = { appends: [], updates: new Map(), entries: new Map() };

/** Merges the changes of a tree with `size` leaves. An update of a leaf that they append becomes part of the append. */
function merge(steps: readonly Step[], size: number): Edits {
  const appends = [] as bigint[];
  const updates = new Map<number, bigint>();
  const entries = new Map<bigint, bigint | undefined>();
  for (const { leaf, index, key, value } of steps) {
    if (key !== undefined) entries.set(key, value);
    else if (leaf === undefined) continue;
    else if (Number(index) < size) updates.set(Number(index), leaf);
    else appends[Number(index) - size] = leaf;
  }
  return { appends, updates, entries };
}

const keyOf = ({ block, transactionIndex, logIndex, changesLeft }: Position): string =>
  String([block.hash, transactionIndex, logIndex, changesLeft]);
