/** Finds what leaves a tree between two complete versions, for the record. See "Departures" in docs/design/trees.md. */
import { ELEMENT_BYTES, toBytesBE, ZkraftError } from '../../common/index.ts';
import { entriesOnlyIn, PAGE_LEAVES, type PageId, readLeaves, readValues, zeroValueOf } from '../../prover/internal.ts';
import type { Keyring } from '../encryption.ts';
import { onlyRow, type Run, raw, sql } from '../sql.ts';
import { OpenVersion } from './comparisons.ts';
import { DepartureRecord, type Departures } from './departure-record.ts';
import { holds } from './lookup-index.ts';
import { slicesOf } from './pages.ts';
import { findTree, type TreeVersionColumns, treeOf, VERSION_COLUMNS, type VersionColumns } from './rows.ts';
import type { StoredTree } from './types.ts';

/** Number of pages of each version that are in memory at once. */
const COMPARED_PAGES = 128;
/** Number of versions whose departures one transaction derives. */
const DERIVED_VERSIONS_MAX = 256;

/** Whether a single change of this type has only added members, so that its versions need no comparison. */
export const onlyAdds = (before: StoredTree, after: StoredTree, type: string): boolean =>
  type !== 'rollback' && after.sequence - before.sequence === after.size - before.size;

/** Yields what `before` has and `after` lacks in the same place. `written` lists the pages that may differ. */
export async function* departuresBetween(
  before: OpenVersion,
  after: OpenVersion,
  written: readonly PageId[],
): AsyncGenerator<Departures, void> {
  const { shape, size } = before.tree;
  const isSparse = shape.kind === 'sparse';
  // The ID of a page of leaves is its position. Rows of the lookup index have negative IDs.
  const ids = written.filter((id) => id >= 0 && (isSparse ? size > 0 : id * PAGE_LEAVES < size));
  ids.sort((a, b) => a - b);
  for (const slice of slicesOf(ids, COMPARED_PAGES))
    yield await (isSparse ? lostEntries : lostLeaves)(before, after, slice);
}

async function lostLeaves(before: OpenVersion, after: OpenVersion, ids: readonly PageId[]): Promise<Departures> {
  async function leavesOf({ tree, pages }: OpenVersion): Promise<Uint8Array[]> {
    const existing = ids.filter((id) => id * PAGE_LEAVES < tree.size);
    const contents = await pages.readOnce(existing);
    const read = (from: number) =>
      readLeaves(tree, from, Math.min(tree.size, from + PAGE_LEAVES), async () => contents);
    return await Promise.all(existing.map((id) => read(id * PAGE_LEAVES)));
  }
  const oldPages = await leavesOf(before);
  const newPages = await leavesOf(after);
  const zero = toBytesBE(zeroValueOf(before.tree.shape));
  const leaves = new Uint8Array(ids.length * PAGE_LEAVES * ELEMENT_BYTES);
  const indices: number[] = [];
  for (const [n, old] of oldPages.entries()) {
    const current = newPages[n] ?? new Uint8Array();
    for (let i = 0; i < old.length / ELEMENT_BYTES; i++) {
      const leaf = old.subarray(i * ELEMENT_BYTES, (i + 1) * ELEMENT_BYTES);
      const stays = i * ELEMENT_BYTES < current.length && holds(current, i, leaf);
      if (stays || holds(old, i, zero)) continue;
      leaves.set(leaf, indices.length * ELEMENT_BYTES);
      indices.push((ids[n] as number) * PAGE_LEAVES + i);
    }
  }
  return { leaves: leaves.subarray(0, indices.length * ELEMENT_BYTES), indices };
}

async function lostEntries(before: OpenVersion, after: OpenVersion, ids: readonly PageId[]): Promise<Departures> {
  // An entry that is no longer in these pages may have moved to another one.
  const moved = entriesOnlyIn(await before.pages.readExisting(ids), await after.pages.readExisting(ids));
  const keys = moved.map(({ key }) => key);
  const values = await readValues(after.tree, keys, after.pages.readOnce);
  return {
    keys: keys.filter((_, i) => values[i] === undefined),
    entries: moved.filter(({ value }, i) => values[i] !== value),
  };
}

/**
 * Derives a part of the record of a tree that is older than the records, from its retained versions. The tree must be locked.
 * Damage marks the tree instead of failing, because the owner may need a change to get past it.
 */
export async function deriveDepartures(run: Run, keyring: Keyring, owner: string, id: string): Promise<void> {
  const row = (await findTree(run, owner, id)) as TreeVersionColumns;
  if (row.derived_version === null) return;
  const versions = await run(sql<VersionColumns>`
    SELECT ${VERSION_COLUMNS} FROM tree_versions
    WHERE tree_id = ${id} AND version >= ${row.derived_version} AND pruned_at IS NULL AND sync_base IS NULL
    ORDER BY version LIMIT ${raw(DERIVED_VERSIONS_MAX)}`);
  let isDamaged = false;
  try {
    const key = await keyring.get(id, owner, run);
    async function* departures(): AsyncGenerator<Departures, void> {
      for (const [i, later] of versions.slice(1).entries()) {
        const before = treeOf({ ...row, ...versions[i] }, key);
        const after = treeOf({ ...row, ...later }, key);
        if (after.version === before.version + 1 && onlyAdds(before, after, later.change_type)) continue;
        const open = new OpenVersion(run, key, before, true);
        yield* departuresBetween(
          open,
          new OpenVersion(run, key, after, true),
          await open.pages.writtenSince(after.version),
        );
      }
    }
    await new DepartureRecord(run, key, treeOf(row, key)).add(departures());
  } catch (error) {
    if (ZkraftError.from(error).code !== 'data_corrupt') throw error;
    isDamaged = true;
  }
  await run(sql`
    UPDATE trees SET derived_version = ${versions[DERIVED_VERSIONS_MAX - 1]?.version ?? null},
      has_unknown_departures = has_unknown_departures OR ${isDamaged},
      departure_bytes = (SELECT coalesce(sum(octet_length(content)), 0) FROM tree_departures WHERE tree_id = trees.id)
    WHERE id = ${id}`);
}

/** Returns the bytes of the records of all of an owner's trees. */
export async function ownerDepartureBytes(run: Run, owner: string): Promise<number> {
  const sum = sql<{ bytes: string | null }>`SELECT sum(departure_bytes) AS bytes FROM trees WHERE owner = ${owner}`;
  return Number(onlyRow(await run(sum)).bytes);
}
