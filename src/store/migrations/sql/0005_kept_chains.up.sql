-- compatible from: 1

-- The tree of a transition chain, until that tree is deleted. Such a chain does not expire. Not a foreign key, whose
-- check would wait for the changes of the tree.
ALTER TABLE batches ADD kept_for uuid;
UPDATE batches SET kept_for = trees.id FROM trees
WHERE from_version IS NOT NULL AND trees.id = (batches.trees #>> '{0,id}')::uuid AND deleted_at IS NULL;

-- A tree with unfinished tasks cannot be deleted, but it can be while their insertion is uncommitted. The end of the chain
-- therefore looks for the tree again.
CREATE FUNCTION zkraft_keep_chain() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.kept_for := (SELECT id FROM trees WHERE id = (NEW.trees #>> '{0,id}')::uuid AND deleted_at IS NULL);
  RETURN NEW;
END $$;
CREATE TRIGGER batches_keep_chain BEFORE INSERT OR UPDATE OF ended_at ON batches FOR EACH ROW
  WHEN (NEW.from_version IS NOT NULL) EXECUTE FUNCTION zkraft_keep_chain();

-- Retention reads this index, so that it never passes a kept chain.
DROP INDEX batches_ended_at_idx;
CREATE INDEX batches_ended_at_idx ON batches (ended_at) WHERE ended_at IS NOT NULL AND kept_for IS NULL;

-- The pruning of versions finds where chains start and end, and the last change that no chain can span.
CREATE INDEX batches_chain_start_idx ON batches (kept_for, from_version) WHERE kept_for IS NOT NULL;
CREATE INDEX batches_chain_end_idx ON batches (kept_for, ((trees #>> '{0,version}')::bigint)) WHERE kept_for IS NOT NULL;
CREATE INDEX tree_versions_unprovable_idx ON tree_versions (tree_id, version) WHERE change_type IN ('rollback', 'truncate');
