-- An earlier gateway would prune a tagged version, so this migration is compatible with no earlier build.

-- The versions that are retained whatever their age. When a tag is moved or deleted, a row without a tag retains its
-- version for a while longer. All versions from trees.oldest_version on are retained, and below it only those listed here.
CREATE TABLE tree_tags (
  tree_id uuid NOT NULL REFERENCES trees (id) ON DELETE CASCADE,
  version bigint NOT NULL,
  tag text CHECK (char_length(tag) BETWEEN 1 AND 64),
  released_at timestamptz(3),
  UNIQUE (tree_id, tag),
  CONSTRAINT tree_tags_released_check CHECK ((tag IS NULL) = (released_at IS NOT NULL))
);
CREATE INDEX tree_tags_version_idx ON tree_tags (tree_id, version);
CREATE INDEX tree_tags_released_at_idx ON tree_tags (released_at) WHERE released_at IS NOT NULL;

-- A spare version is older than the retention that the quota guarantees. Its bytes count in spare_bytes instead of in
-- storage_bytes. The versions from spare_end on have not been measured for that, or must be measured again.
ALTER TABLE tree_versions ADD spare_bytes bigint;
ALTER TABLE trees ADD spare_bytes bigint NOT NULL DEFAULT 0 CHECK (spare_bytes >= 0), ADD spare_end bigint NOT NULL DEFAULT 0;

-- True for a version of a sync that was rolled back. Its pages and updates are gone, and only its description remains.
ALTER TABLE tree_versions ADD is_abandoned boolean NOT NULL DEFAULT false;

-- True for a sparse tree whose owner chose no depth. It accepts only keys that cannot collide.
ALTER TABLE trees ADD has_default_depth boolean NOT NULL DEFAULT false;
