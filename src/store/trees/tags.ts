/** Tags, which name versions of a tree and retain them. The caller must hold the tree's lock. */
import { plural, ZkraftError } from '../../common/index.ts';
import { type Run, sql } from '../sql.ts';
import { type StoredTree, TAGS_MAX } from './types.ts';

/** An expression for the tags of the tree `t`, as a JSON object from each tag to its version, or null if it has none. */
export const TAGS = sql`(SELECT json_object_agg(tag, version ORDER BY tag) FROM tree_tags WHERE tree_id = t.id AND tag IS NOT NULL)`;

/** Returns the version that a tag names. Throws `tree_version_not_found`. */
export function taggedVersion({ tags }: Pick<StoredTree, 'tags'>, tag: string, field = 'tag'): number {
  if (Object.hasOwn(tags, tag)) return tags[tag] as number;
  const names = Object.keys(tags);
  const listed = names.slice(0, 10).join(', ') + (names.length > 10 ? ' and others' : '');
  throw new ZkraftError('tree_version_not_found', `the tree has no tag ${tag}`, {
    field,
    remedy: `${names.length > 0 ? `use one of its tags (${listed}), or ` : ''}set the tag with zkraft trees tag TREE TAG`,
  });
}

/** Gives the version `tree` a tag, which may have named another version. */
export async function setTag(run: Run, tree: StoredTree, tag: string): Promise<void> {
  if (Object.hasOwn(tree.tags, tag)) await releaseTag(run, tree, tag);
  else if (Object.keys(tree.tags).length >= TAGS_MAX) {
    throw new ZkraftError('storage_quota_exceeded', `the limit of ${TAGS_MAX} tags per tree is reached`, {
      field: 'tag',
      remedy: 'delete a tag, or move one',
    });
  }
  await run(sql`INSERT INTO tree_tags (tree_id, version, tag) VALUES (${tree.id}, ${tree.version}, ${tag})`);
}

/** Removes a tag. Its row retains the version until pruning deletes it, because a contract may still trust the root. */
export async function releaseTag(run: Run, tree: StoredTree, tag: string): Promise<void> {
  const version = taggedVersion(tree, tag);
  await run(sql`DELETE FROM tree_tags WHERE tree_id = ${tree.id} AND version = ${version} AND tag IS NULL`);
  await run(sql`UPDATE tree_tags SET tag = NULL, released_at = now() WHERE tree_id = ${tree.id} AND tag = ${tag}`);
}

/** A tag usually names a root that a verifier trusts, and only a backup could make that root provable again. */
export function checkUntagged(tags: StoredTree['tags']): void {
  const names = Object.keys(tags).sort();
  if (names.length === 0) return;
  const problem = `the tree has ${plural(names.length, 'tag')} (${names.slice(0, 5).join(', ')}${names.length > 5 ? ', ...' : ''}), whose versions could no longer be proved`;
  throw new ZkraftError('tree_has_tags', problem, {
    field: 'delete_tagged',
    remedy: 'if you want that, set delete_tagged',
  });
}
