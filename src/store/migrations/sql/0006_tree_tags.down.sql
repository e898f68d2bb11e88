-- An earlier build cannot read or prune the versions below oldest_version. Their pages count until their tree is deleted.
DELETE FROM tree_versions v USING trees t WHERE t.id = tree_id AND v.version < oldest_version AND pruned_at IS NULL;
UPDATE trees SET storage_bytes = storage_bytes + spare_bytes;
ALTER TABLE trees DROP has_default_depth, DROP spare_end, DROP spare_bytes;
ALTER TABLE tree_versions DROP spare_bytes;
DROP TABLE tree_tags;
