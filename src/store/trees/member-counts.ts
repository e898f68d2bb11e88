/**
 * Counts the members of a tree, which are its leaves other than the zero value.
 *
 * A change derives its count from that of the previous version. A version from a release that kept no counts has none,
 * and neither have the versions that follow it, until `MemberCounter` has caught up.
 */
import { ELEMENT_BYTES, invariant, type Logger, toBytesBE, ZkraftError } from '../../common/index.ts';
import { type LeafUpdate, PAGE_LEAVES, type PageReader, readLeaves, zeroValueOf } from '../../prover/internal.ts';
import type { Database } from '../database.ts';
import type { Keyring } from '../encryption.ts';
import { type Run, type Sql, sql } from '../sql.ts';
import { holds } from './lookup-index.ts';
import { VersionPages } from './pages.ts';
import {
  type LeafChange,
  onlyRemoves,
  type ResolvedChange,
  type StoredTree,
  type TreeVersion,
  type Truncation,
} from './types.ts';

/** Number of leaves that are in memory at once while the members of a range are counted. */
const COUNTED_LEAVES = 128 * PAGE_LEAVES;
/** Number of leaves that `MemberCounter` reads between two reports of its progress. */
const REPORTED_LEAVES = 2 ** 18;

type Readers = Record<'read' | 'readOnce', PageReader>;

/** Returns the number of members that `tree` has after a valid change, or null if it has no count. */
export async function memberCountAfter(
  tree: StoredTree,
  change: LeafChange | Truncation,
  { read, readOnce }: Readers,
): Promise<number | null> {
  const { size, memberCount } = tree;
  if (memberCount === null) return null;
  const zero = zeroValueOf(tree.shape);
  if (change.type === 'append') return memberCount + countOthers(change.leaves, zero);
  if (change.type === 'truncate') {
    const kept = size - change.count;
    const hasRemovedLeaves = memberCount < size;
    if (!hasRemovedLeaves) return kept;
    // Read the shorter of the two parts.
    if (kept < change.count) return await membersIn(tree, 0, kept, readOnce);
    return memberCount - (await membersIn(tree, kept, size, readOnce));
  }
  let count = memberCount;
  const latest = new Map(change.updates.map(({ leafIndex, leaf }) => [leafIndex, leaf]));
  for (const [leafIndex, leaf] of latest) {
    count -= await membersIn(tree, leafIndex, leafIndex + 1, read);
    if (leaf !== zero) count += 1;
  }
  return count;
}

/** For an update that writes only the zero value, returns the number of members that it removed, if that is known. */
export function removedCount(before: StoredTree, change: ResolvedChange, countAfter: number | null): number | null {
  if (change.type !== 'update' || !onlyRemoves(change, before.shape)) return null;
  return before.memberCount === null || countAfter === null ? null : before.memberCount - countAfter;
}

async function membersIn(tree: StoredTree, from: number, to: number, read: PageReader): Promise<number> {
  let count = 0;
  for (let at = from; at < to; at += COUNTED_LEAVES) {
    count += countOthers(await readLeaves(tree, at, Math.min(to, at + COUNTED_LEAVES), read), zeroValueOf(tree.shape));
  }
  return count;
}

/** Counts the packed leaves that differ from `value`. */
export function countOthers(leaves: Uint8Array, value: bigint): number {
  const bytes = toBytesBE(value);
  let count = 0;
  for (let i = 0; i < leaves.length / ELEMENT_BYTES; i++) if (!holds(leaves, i, bytes)) count += 1;
  return count;
}

export interface CountingOptions {
  readonly logger: Logger;
  readonly signal: AbortSignal;
}

/** The methods of `TreeStore` with which `MemberCounter` reads versions. */
interface Versions {
  get(owner: string, id: string, version: number): Promise<StoredTree>;
  version(owner: string, id: string, version: number): Promise<TreeVersion & { updates?: LeafUpdate[] }>;
}

/** The oldest version of a tree that has no count. */
interface Uncounted {
  readonly id: string;
  readonly owner: string;
  readonly version: string;
}

/** Selects the first uncounted version of the trees whose IDs satisfy `condition`. */
const selectUncounted = (condition: Sql) => sql<Uncounted>`
SELECT t.id, owner, v.version FROM tree_versions v JOIN trees t ON t.id = v.tree_id
WHERE member_count IS NULL AND pruned_at IS NULL AND NOT is_abandoned AND deleted_at IS NULL AND tree_id ${condition}
ORDER BY tree_id, v.version LIMIT 1`;

/**
 * Fills in the missing counts, oldest version first, so that it reads one version of a tree in full and then only what each
 * change wrote. It takes no lock: a version never changes, so several gateways store the same numbers.
 */
export class MemberCounter {
  readonly #versions: Versions;
  readonly #run: Run;
  readonly #keyring: Keyring;
  /** The trees that this process no longer tries, so that they do not hold up the others. */
  readonly #damaged: string[] = [];

  constructor(versions: Versions, database: Database, keyring: Keyring) {
    this.#versions = versions;
    this.#run = database.runner('counting the members of a tree');
    this.#keyring = keyring;
  }

  /** Counts the versions of the next tree that needs it. Returns whether more work may remain. */
  async countNextTree(options: CountingOptions): Promise<boolean> {
    const [first] = await this.#run(selectUncounted(sql`<> ALL(${this.#damaged}::uuid[])`));
    if (first === undefined) return false;
    try {
      await this.#countTree(first, options);
    } catch (error) {
      const { code, message: reason } = ZkraftError.from(error);
      const wasRemoved = code === 'tree_not_found' || code === 'tree_version_not_found';
      if (wasRemoved) return true;
      if (code !== 'data_corrupt') throw error;
      options.logger.error({ tree_id: first.id, reason }, 'the members of a damaged tree cannot be counted');
      this.#damaged.push(first.id);
    }
    return true;
  }

  async #countTree(first: Uncounted, { logger, signal }: CountingOptions): Promise<void> {
    const { id, owner } = first;
    const key = await this.#keyring.get(id, owner);
    let leavesRead = 0;
    const reporting =
      (read: PageReader, { version, size }: StoredTree): PageReader =>
      (ids) => {
        signal.throwIfAborted();
        const leaves = ids.length * PAGE_LEAVES;
        const isDue = (leavesRead % REPORTED_LEAVES) + leaves >= REPORTED_LEAVES;
        leavesRead += leaves;
        const progress = { tree_id: id, tree_version: version, size, leaves_read: leavesRead };
        if (isDue) logger.info(progress, 'counting the members of a tree');
        return read(ids);
      };
    const readersOf = (tree: StoredTree): Readers => {
      const { read, readOnce } = new VersionPages(this.#run, key, tree);
      return { read: reporting(read, tree), readOnce: reporting(readOnce, tree) };
    };
    let versions = 0;
    for (let next: Uncounted | undefined = first; next; [next] = await this.#run(selectUncounted(sql`= ${id}`))) {
      signal.throwIfAborted();
      const version = Number(next.version);
      const { members, removed } = await this.#countVersion(owner, id, version, readersOf);
      await this.#run(sql`
        UPDATE tree_versions SET member_count = ${members}, removed_count = ${removed ?? null}
        WHERE tree_id = ${id} AND version = ${version} AND member_count IS NULL`);
      versions += 1;
    }
    logger.info({ tree_id: id, versions }, 'counted the members of a tree');
  }

  /** Counts a version whose retained predecessors all have counts. */
  async #countVersion(
    owner: string,
    id: string,
    version: number,
    readersOf: (tree: StoredTree) => Readers,
  ): Promise<{ members: number | null; removed?: number | null }> {
    const tree = await this.#versions.get(owner, id, version);
    const { change, updates = [] } = await this.#versions.version(owner, id, version);
    const baseVersion = change.type === 'rollback' ? change.toVersion : version - 1;
    const membersFrom = (index: number) => membersIn(tree, index, tree.size, readersOf(tree).readOnce);
    if (baseVersion < tree.oldestVersion) return { members: await membersFrom(0) };
    const base = await this.#versions.get(owner, id, baseVersion);
    invariant(base.memberCount !== null, 'versions must be counted in order');
    if (change.type === 'update') {
      const update = { type: change.type, updates };
      const members = await memberCountAfter(base, update, readersOf(base));
      return { members, removed: removedCount(base, update, members) };
    }
    if (change.type === 'truncate') {
      return { members: await memberCountAfter(base, { type: change.type, count: change.count }, readersOf(base)) };
    }
    // An append adds the leaves after those of its base, and a rollback adds none.
    return { members: base.memberCount + (await membersFrom(base.size)) };
  }
}
