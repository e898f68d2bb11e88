-- compatible from: 1
--
-- Replaces the triggers and foreign keys that ran a query for each task with triggers that run once for each statement.
-- No table is read or rewritten.

-- Running services lock these tables in different orders, so a long wait for all of them would deadlock. First stop
-- autovacuum, which delays no service. Then stop the writers of tasks. The remaining readers are brief, so try for the
-- exclusive locks repeatedly, and release them long before deadlock_timeout.
LOCK TABLE tasks, task_inputs, task_trees, task_events IN SHARE UPDATE EXCLUSIVE MODE;
LOCK TABLE tasks IN EXCLUSIVE MODE;
SET LOCAL lock_timeout = '40ms';
DO $$
BEGIN
  FOR attempt IN 1..10 LOOP
    BEGIN
      LOCK TABLE tasks, task_inputs, task_trees, task_events IN ACCESS EXCLUSIVE MODE;
      RETURN;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
      NULL;
    END;
  END LOOP;
  RAISE lock_not_available USING MESSAGE = 'a backup or another long transaction is using the tasks';
END $$;

-- The statement that inserts a task also inserts its input and its trees, and the projection adds events only to a task
-- that cannot be deleted meanwhile. These keys were therefore needed only to cascade deletions.
ALTER TABLE task_inputs DROP CONSTRAINT task_inputs_task_id_fkey;
ALTER TABLE task_trees DROP CONSTRAINT task_trees_task_id_fkey;
ALTER TABLE task_events DROP CONSTRAINT task_events_task_id_fkey;

-- Deletes the rows that belong to deleted tasks. A cached plan must not depend on the size of the table.
CREATE FUNCTION zkraft_delete_task_parts() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  ids uuid[] := ARRAY(SELECT id FROM removed);
BEGIN
  IF ids <> '{}' THEN
    DELETE FROM task_trees WHERE task_id = ANY (ids);
    DELETE FROM task_inputs WHERE task_id = ANY (ids);
    DELETE FROM task_events WHERE task_id = ANY (ids);
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_deleted AFTER DELETE ON tasks REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_delete_task_parts();

DROP TRIGGER tasks_done ON tasks;
DROP TRIGGER tasks_item_done ON tasks;
DROP TRIGGER tasks_add_events ON tasks;
DROP FUNCTION zkraft_finish_task(), zkraft_count_finished_item(), zkraft_add_events();

-- Counts the tasks that a statement has finished in their batches, wakes the waiters of both, and adds an event for each
-- finished task and batch. A terminal row cannot be updated, so every terminal row in "changed" is new.
--
-- An event is numbered from its predecessor, which must therefore be committed: readers see events in the order of
-- their numbers. A sequence would not guarantee that. The lock on the cluster row serializes the writers.
CREATE FUNCTION zkraft_finish_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  finished record;
  owners text[] := '{}';
  ended_batches uuid[] := '{}';
  batch_status text;
BEGIN
  FOR finished IN
    SELECT owner, batch_id, count(pg_notify('zkraft_task_done', id::text)) AS tasks, max(completed_at) AS at,
      count(*) FILTER (WHERE status = 'completed') AS completed, count(*) FILTER (WHERE status = 'failed') AS failed,
      count(*) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled') GROUP BY owner, batch_id
  LOOP
    owners := owners || finished.owner;
    PERFORM pg_notify('zkraft_event', finished.owner);
    CONTINUE WHEN finished.batch_id IS NULL;
    UPDATE batches SET
      completed = completed + finished.completed, failed = failed + finished.failed, cancelled = cancelled + finished.cancelled,
      ended_at = CASE WHEN completed + failed + cancelled + finished.tasks = size THEN coalesce(finished.at, now()) END
    WHERE id = finished.batch_id RETURNING status INTO batch_status;
    IF batch_status <> 'open' THEN
      ended_batches := ended_batches || finished.batch_id;
    END IF;
    PERFORM pg_notify('zkraft_task_done', finished.batch_id::text);
  END LOOP;
  IF owners = '{}' THEN
    RETURN NULL;
  END IF;
  -- Read each owner's last number once. A later search would pass all the events that this statement has added.
  WITH latest AS MATERIALIZED (
    SELECT name AS owner, coalesce((SELECT seq FROM events WHERE owner = name ORDER BY seq DESC LIMIT 1), 0) AS seq
    FROM unnest(owners) AS name GROUP BY name
  )
  INSERT INTO events (owner, seq, subject, status, task_id, circuit_id, batch_id, position, error_code, metadata)
  SELECT owner, seq + row_number() OVER (PARTITION BY owner ORDER BY fence_index NULLS LAST, position, id),
    subject, status, id, circuit_id, batch_id, position, error_code, metadata
  FROM latest JOIN (
    SELECT owner, fence_index, CASE WHEN batch_id IS NULL THEN 'task' ELSE 'item' END AS subject, status, id,
      circuit_id, batch_id, position, error_code, metadata
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled')
    UNION ALL
    SELECT owner, NULL, 'batch', status, id, circuit_id, NULL, NULL, NULL,
      (SELECT metadata FROM tasks WHERE batch_id = batches.id ORDER BY position LIMIT 1)
    FROM batches WHERE id = ANY (ended_batches)
  ) AS ended USING (owner);
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_done AFTER UPDATE ON tasks REFERENCING NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_finish_tasks();

-- The function is called only to raise its error.
DROP TRIGGER tasks_check_update ON tasks;
CREATE TRIGGER tasks_check_update BEFORE UPDATE ON tasks FOR EACH ROW
  WHEN (OLD.status IN ('completed', 'failed', 'cancelled')
    OR (NEW.fence_generation, NEW.fence_index) < (OLD.fence_generation, OLD.fence_index))
  EXECUTE FUNCTION zkraft_check_task_update();
