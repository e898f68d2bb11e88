DROP TRIGGER tasks_check_update ON tasks;
DROP TRIGGER tasks_done ON tasks;
DROP TRIGGER tasks_deleted ON tasks;
DROP FUNCTION zkraft_finish_tasks(), zkraft_delete_task_parts();

-- NOT VALID skips the check of the existing rows, which would block the services.
ALTER TABLE task_trees ADD FOREIGN KEY (task_id) REFERENCES tasks (id) ON DELETE CASCADE NOT VALID;
ALTER TABLE task_inputs ADD FOREIGN KEY (task_id) REFERENCES tasks (id) ON DELETE CASCADE NOT VALID;
ALTER TABLE task_events ADD FOREIGN KEY (task_id) REFERENCES tasks (id) ON DELETE CASCADE NOT VALID;

CREATE TRIGGER tasks_check_update BEFORE UPDATE ON tasks FOR EACH ROW EXECUTE FUNCTION zkraft_check_task_update();

CREATE FUNCTION zkraft_finish_task() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_notify('zkraft_task_done', NEW.id::text);
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_done AFTER UPDATE OF status ON tasks FOR EACH ROW
  WHEN (NEW.status IN ('completed', 'failed', 'cancelled') AND OLD.status <> NEW.status)
  EXECUTE FUNCTION zkraft_finish_task();

CREATE FUNCTION zkraft_count_finished_item() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE batches SET
    completed = completed + (NEW.status = 'completed')::int,
    failed = failed + (NEW.status = 'failed')::int,
    cancelled = cancelled + (NEW.status = 'cancelled')::int,
    ended_at = CASE WHEN completed + failed + cancelled + 1 = size THEN coalesce(NEW.completed_at, now()) END
  WHERE id = NEW.batch_id;
  PERFORM pg_notify('zkraft_task_done', NEW.batch_id::text);
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_item_done AFTER UPDATE OF status ON tasks FOR EACH ROW
  WHEN (NEW.batch_id IS NOT NULL AND NEW.status IN ('completed', 'failed', 'cancelled') AND OLD.status <> NEW.status)
  EXECUTE FUNCTION zkraft_count_finished_item();

CREATE FUNCTION zkraft_add_events() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  owners bigint;
BEGIN
  IF NOT EXISTS (SELECT FROM changed WHERE status IN ('completed', 'failed', 'cancelled')) THEN
    RETURN NULL;
  END IF;
  WITH added AS (
    INSERT INTO events (owner, seq, subject, status, task_id, circuit_id, batch_id, position, error_code, metadata)
    SELECT owner,
      coalesce((SELECT seq FROM events WHERE events.owner = ended.owner ORDER BY seq DESC LIMIT 1), 0)
        + row_number() OVER (PARTITION BY owner ORDER BY fence_index NULLS LAST, position, id),
      subject, status, id, circuit_id, batch_id, position, error_code, metadata
    FROM (
      SELECT owner, fence_index, CASE WHEN batch_id IS NULL THEN 'task' ELSE 'item' END AS subject, status, id,
        circuit_id, batch_id, position, error_code, metadata
      FROM changed WHERE status IN ('completed', 'failed', 'cancelled')
      UNION ALL
      SELECT owner, NULL, 'batch', status, id, circuit_id, NULL, NULL, NULL,
        (SELECT metadata FROM tasks WHERE batch_id = batches.id ORDER BY position LIMIT 1)
      FROM batches
      WHERE id = ANY (ARRAY(SELECT batch_id FROM changed WHERE status IN ('completed', 'failed', 'cancelled')))
        AND status <> 'open'
    ) AS ended
    RETURNING owner
  )
  SELECT count(pg_notify('zkraft_event', owner)) INTO owners FROM (SELECT DISTINCT owner FROM added) AS notified;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_add_events AFTER UPDATE ON tasks REFERENCING NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_add_events();
