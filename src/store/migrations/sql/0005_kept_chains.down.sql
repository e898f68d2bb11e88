DROP INDEX tree_versions_unprovable_idx;
DROP TRIGGER batches_keep_chain ON batches;
DROP FUNCTION zkraft_keep_chain;
-- This also drops the three indexes that use the column.
ALTER TABLE batches DROP kept_for;
CREATE INDEX batches_ended_at_idx ON batches (ended_at) WHERE ended_at IS NOT NULL;
