DO $$
BEGIN
  IF (SELECT compatible_from FROM schema_migrations WHERE version = 4) > 1 THEN
    RAISE EXCEPTION 'the database was upgraded from 1.0.0-rc.3, and its records do not fit schema 1. To go back, restore a backup from before the upgrade. To delete all data, drop the schema zkraft';
  END IF;
END $$;
ALTER TABLE idempotency_keys ALTER body_hash SET NOT NULL;
DROP INDEX tree_versions_uncounted_idx;
ALTER TABLE tree_versions ALTER member_count SET NOT NULL;
