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
-- Every missing task was submitted before the end of that day. The sums run from each day to the present, because a task
-- that finished just before midnight can be counted on the next day.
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
