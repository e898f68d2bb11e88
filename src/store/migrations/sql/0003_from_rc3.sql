-- Gives a database of 1.0.0-rc.3 what 0001_initial_schema has beyond rc.3's schema. It runs in the transaction of
-- migration 4, which allows the NULL values that it leaves.

ALTER TABLE blob_objects ADD checked_at timestamptz NOT NULL DEFAULT '-infinity', ADD is_damaged boolean NOT NULL DEFAULT false;
CREATE INDEX blob_objects_damaged_idx ON blob_objects (id) WHERE is_damaged;
ALTER TABLE uploads ADD part_bytes integer NOT NULL DEFAULT 8388608 CHECK (part_bytes > 0 AND part_bytes % 262144 = 0);
ALTER TABLE circuit_files ADD is_suspect boolean NOT NULL DEFAULT false;
CREATE INDEX circuit_files_suspect_idx ON circuit_files (blob_digest) WHERE is_suspect;
CREATE OR REPLACE TRIGGER blobs_reject_update BEFORE UPDATE ON blobs FOR EACH ROW
  WHEN (OLD.permanent AND (NOT NEW.permanent OR NEW.digest <> OLD.digest)) EXECUTE FUNCTION zkraft_reject_blob_update();

-- rc.3 hashed requests in another way, so its hashes are removed. Replacing a column does that without rewriting the rows.
ALTER TABLE idempotency_keys DROP body_hash;
ALTER TABLE idempotency_keys ADD body_hash bytea CHECK (octet_length(body_hash) = 32);
ALTER TABLE tree_versions DROP request_hash;
ALTER TABLE tree_versions ADD request_hash bytea;
ALTER TABLE webhooks ADD creation_request_hash bytea;
ALTER TABLE trees ADD creation_request_hash bytea;

ALTER TABLE tree_versions
  ADD member_count integer CHECK (member_count BETWEEN 0 AND size),
  ADD row_length smallint CHECK (row_length BETWEEN 1 AND 16),
  ADD removed_count integer,
  ADD removed_indices bytea;
-- The other counts need the leaves, which are encrypted.
UPDATE tree_versions SET member_count = size
WHERE size = 0 OR tree_id IN (SELECT id FROM trees WHERE depth IS NOT NULL AND zero_value IS NULL);

-- rc.3's description of the cluster lacks fields. The next leader writes a new one.
DELETE FROM cluster_status;

UPDATE schema_migrations SET version = 1, name = '0001_initial_schema', compatible_from = 1,
  checksum = '751eb17752b1ac524092c3fe112975d435987b2c3dd87e009f656257c0c74769';
