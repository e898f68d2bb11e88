-- compatible from: 1

-- NULL until a gateway has counted the members of the version.
ALTER TABLE tree_versions ALTER member_count DROP NOT NULL;
CREATE INDEX tree_versions_uncounted_idx ON tree_versions (tree_id, version) WHERE member_count IS NULL AND pruned_at IS NULL;

-- NULL if the request cannot be compared with a later one, so that the key alone identifies it.
ALTER TABLE idempotency_keys ALTER body_hash DROP NOT NULL;
