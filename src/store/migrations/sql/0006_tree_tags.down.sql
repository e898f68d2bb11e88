-- An earlier build cannot read or prune the versions below oldest_version, so remove them and the page rows that only they read.
WITH versions AS (
  DELETE FROM tree_versions v USING trees t WHERE t.id = tree_id AND v.version < oldest_version AND pruned_at IS NULL
  RETURNING tree_id, 256 + coalesce(octet_length(updates), 0) + coalesce(octet_length(cursor), 0)
    + coalesce(octet_length(removed_indices), 0) AS bytes
), pages AS (
  DELETE FROM tree_pages p USING trees t WHERE t.id = tree_id AND t.id IN (SELECT tree_id FROM tree_tags) AND EXISTS (
    SELECT FROM tree_pages WHERE tree_id = t.id AND page_id = p.page_id AND version > p.version AND version <= oldest_version)
  RETURNING tree_id, octet_length(content) AS bytes
), freed AS (
  SELECT tree_id, sum(bytes) AS bytes FROM (TABLE versions UNION ALL TABLE pages) AS removed GROUP BY tree_id
)
UPDATE trees SET storage_bytes = storage_bytes + spare_bytes - coalesce((SELECT bytes FROM freed WHERE tree_id = id), 0);
ALTER TABLE trees DROP has_default_depth, DROP spare_end, DROP spare_bytes;
ALTER TABLE tree_versions DROP spare_bytes, DROP is_abandoned;
DROP TABLE tree_tags;
