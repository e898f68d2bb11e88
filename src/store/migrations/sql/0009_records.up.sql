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

-- When the deleted tasks of each owner were submitted, so that a list can say from which time it is complete. A row
-- spans the deleted tasks of one UTC day. The row of the day -infinity spans any number of days.
CREATE TABLE deleted_tasks (
  owner text NOT NULL,
  day date NOT NULL,
  first_created_at timestamptz(3) NOT NULL,
  last_created_at timestamptz(3) NOT NULL,
  PRIMARY KEY (owner, day),
  CONSTRAINT deleted_tasks_span_check CHECK (first_created_at <= last_created_at)
);
CREATE INDEX deleted_tasks_day_idx ON deleted_tasks (day);

-- Concurrent deletions wait for each other's rows, so all use the same order.
CREATE FUNCTION zkraft_record_deleted_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO deleted_tasks AS known
  SELECT owner, (created_at AT TIME ZONE 'UTC')::date, min(created_at), max(created_at) FROM removed GROUP BY 1, 2 ORDER BY 1, 2
  ON CONFLICT (owner, day) DO UPDATE SET first_created_at = least(known.first_created_at, excluded.first_created_at),
    last_created_at = greatest(known.last_created_at, excluded.last_created_at);
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_record_deleted AFTER DELETE ON tasks REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_record_deleted_tasks();
ALTER TABLE tasks ENABLE ALWAYS TRIGGER tasks_record_deleted;

-- owner_usage has counted every finished task, so it shows the last day on which a task finished that is now missing.
-- Every missing task was submitted before the end of that day. A task that finished just before midnight can be counted on
-- the next day. If its owner has any missing task, that day then counts as incomplete too, which errs on the safe side.
INSERT INTO deleted_tasks
SELECT owner, '-infinity', '-infinity',
  least(now(), (max(day) FILTER (WHERE missing_since > 0) + 1)::timestamp AT TIME ZONE 'UTC' - interval '1 millisecond')
FROM (
  SELECT owner, day, sum(tasks) AS missing, sum(sum(tasks)) OVER (PARTITION BY owner ORDER BY day DESC) AS missing_since
  FROM (
    SELECT owner, day, proofs + failed + cancelled AS tasks FROM owner_usage
    UNION ALL
    SELECT owner, (coalesce(completed_at, created_at) AT TIME ZONE 'UTC')::date, -1 FROM tasks
    WHERE status IN ('completed', 'failed', 'cancelled')
  ) AS counted GROUP BY owner, day
) AS days GROUP BY owner HAVING sum(missing) > 0;

-- The IDs of the last 10,000 trees that each owner has deleted, which remain valid in a filter of tasks.
CREATE TABLE deleted_trees (
  id uuid PRIMARY KEY,
  owner text NOT NULL,
  deleted_at timestamptz(3) NOT NULL
);
CREATE INDEX deleted_trees_owner_idx ON deleted_trees (owner, deleted_at);

CREATE FUNCTION zkraft_record_deleted_tree() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM deleted_trees WHERE id = ANY (ARRAY(
    SELECT id FROM deleted_trees WHERE owner = NEW.owner ORDER BY deleted_at DESC OFFSET 9999));
  INSERT INTO deleted_trees VALUES (NEW.id, NEW.owner, NEW.deleted_at) ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
CREATE TRIGGER trees_record_deleted AFTER UPDATE OF deleted_at ON trees FOR EACH ROW
  WHEN (NEW.deleted_at IS NOT NULL) EXECUTE FUNCTION zkraft_record_deleted_tree();
ALTER TABLE trees ENABLE ALWAYS TRIGGER trees_record_deleted;

-- A tree's tasks finish before it is deleted, so they expire before this audit row does.
INSERT INTO deleted_trees SELECT target::uuid, actor, at FROM audit WHERE action = 'tree.delete' ON CONFLICT DO NOTHING;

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
