-- compatible from: 6

-- The time of the latest request that workers load the version in advance. A later request for another version of the
-- circuit clears it, unless this version is the default.
ALTER TABLE circuit_versions ADD preload_at timestamptz(3);
CREATE INDEX circuit_versions_preload_at_idx ON circuit_versions (preload_at) WHERE preload_at IS NOT NULL;
