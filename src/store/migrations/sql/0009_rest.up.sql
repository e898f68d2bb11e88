-- session_replication_role = replica disables triggers and foreign keys. A new connection is refused in that state, but a
-- reload of the server's configuration also reaches the open ones. These triggers fire only in that state, and refuse their
-- writes. A session that has chosen the role itself, for a manual repair or for logical replication, can still write.
CREATE FUNCTION zkraft_reject_replica_role() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF (SELECT source FROM pg_settings WHERE name = 'session_replication_role') = 'configuration file' THEN
    RAISE EXCEPTION 'session_replication_role is replica in the configuration of the server' USING ERRCODE = 'ZKROL';
  END IF;
  RETURN NULL;
END $$;

-- Every table needs the trigger, so this block must follow the creation of tables.
DO $$
DECLARE
  name text;
BEGIN
  FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = current_schema() AND tablename <> 'schema_migrations' LOOP
    EXECUTE format('CREATE TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE ON %I
      FOR EACH STATEMENT EXECUTE FUNCTION zkraft_reject_replica_role()', name || '_check_role', name);
    EXECUTE format('ALTER TABLE %I ENABLE REPLICA TRIGGER %I', name, name || '_check_role');
  END LOOP;
END $$;

-- Erases the inputs that remained because a task was deleted or ended while the triggers were disabled. The inputs of
-- failed and cancelled tasks start their retention time.
DELETE FROM task_inputs WHERE NOT EXISTS (SELECT FROM tasks WHERE id = task_id);
DELETE FROM task_inputs USING tasks WHERE id = task_id AND ended_at IS NULL AND status = 'completed' AND remainder IS NULL;
UPDATE task_inputs SET ended_at = now(), ciphertext = CASE WHEN status <> 'completed' THEN ciphertext END
FROM tasks WHERE id = task_id AND ended_at IS NULL AND status IN ('completed', 'failed', 'cancelled');
UPDATE task_trees SET retained_version = NULL WHERE retained_version IS NOT NULL
  AND NOT EXISTS (SELECT FROM tasks WHERE id = task_id AND status NOT IN ('completed', 'failed', 'cancelled'));
