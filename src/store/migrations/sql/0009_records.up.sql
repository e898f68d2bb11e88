-- An earlier gateway would change a tree without recording who left it, so this migration is compatible with no earlier build.

-- Keyed hashes of the members that have left a tree, and of the indices that they held. See src/store/trees/departure-record.ts.
CREATE TABLE tree_departures (
  tree_id uuid NOT NULL REFERENCES trees (id) ON DELETE CASCADE,
  row_id integer NOT NULL,
  content bytea NOT NULL,
  PRIMARY KEY (tree_id, row_id)
);
ALTER TABLE tree_departures ALTER COLUMN content SET STORAGE EXTERNAL;

ALTER TABLE trees
  -- The size of those rows. It counts against the quota in addition to storage_bytes.
  ADD departure_bytes bigint NOT NULL DEFAULT 0 CHECK (departure_bytes >= 0),
  -- If not null, a gateway must still derive the departures of the versions after this one, which needs the tree's key.
  ADD derived_version bigint,
  -- True if members may have left in versions that were pruned before the record began.
  ADD has_unknown_departures boolean NOT NULL DEFAULT false;
UPDATE trees SET derived_version = 0 WHERE version > 0 AND deleted_at IS NULL;
CREATE INDEX trees_underived_idx ON trees (id) WHERE derived_version IS NOT NULL AND deleted_at IS NULL;

-- While members are only added, sequence and size grow equally. A rollback restores both, so the audit log must
-- also show that none of the pruned versions was one.
WITH complete AS (
  SELECT tree_id, version, lag(version, 1, 0::bigint) OVER earlier AS previous,
    sequence - size <> lag(sequence - size, 1, 0::bigint) OVER earlier AS has_edits
  FROM tree_versions WHERE pruned_at IS NULL AND sync_base IS NULL
  WINDOW earlier AS (PARTITION BY tree_id ORDER BY version)
), gaps AS (
  SELECT complete.* FROM complete JOIN trees ON id = tree_id WHERE previous + 1 < least(complete.version, oldest_version)
), changes AS MATERIALIZED (
  SELECT target, (detail ->> 'version')::bigint AS version FROM audit
  WHERE action IN ('tree.append', 'tree.update', 'tree.entries')
)
UPDATE trees SET has_unknown_departures = true WHERE id IN (
  SELECT tree_id FROM gaps
  LEFT JOIN changes ON target = tree_id::text AND changes.version > previous AND changes.version <= gaps.version
  GROUP BY tree_id, gaps.version, previous, has_edits
  HAVING has_edits OR count(changes.version) < gaps.version - previous);
