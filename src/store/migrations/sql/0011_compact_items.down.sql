-- Gives every item its own values, history and events.
INSERT INTO task_events SELECT * FROM task_history ON CONFLICT DO NOTHING;
DROP VIEW task_history;
DROP FUNCTION zkraft_keep_assignment, zkraft_delete_batch_parts CASCADE;
DROP TRIGGER tasks_check_update ON tasks;

INSERT INTO task_trees
SELECT tasks.id, tree_id, CASE WHEN status NOT IN ('completed', 'failed', 'cancelled') THEN retained_version END
FROM tasks JOIN task_trees ON task_id = batch_id WHERE trees IS NULL;
DELETE FROM task_trees WHERE task_id IN (SELECT id FROM batches);

ALTER TABLE tasks DROP CONSTRAINT tasks_lease_check, DROP CONSTRAINT tasks_inherited_check, DROP CONSTRAINT tasks_payload_check,
  DROP assigned_at, DISABLE TRIGGER tasks_done, DISABLE TRIGGER tasks_end_inputs;
UPDATE tasks SET content_hash = batches.content_hash, payload = coalesce(tasks.payload, batches.payload),
  group_key = coalesce(tasks.group_key, batches.group_key), trees = coalesce(tasks.trees, batches.trees),
  request_id = coalesce(tasks.request_id, batches.request_id)
FROM batches WHERE batches.id = batch_id AND tasks.content_hash IS NULL;
UPDATE tasks SET lease_epoch = NULL WHERE status = 'completed' AND lease_epoch IS NOT NULL;
ALTER TABLE tasks ENABLE TRIGGER tasks_done, ENABLE TRIGGER tasks_end_inputs,
  ALTER content_hash SET NOT NULL, ALTER payload SET NOT NULL, ALTER group_key SET NOT NULL, ALTER request_id SET NOT NULL,
  ADD CONSTRAINT tasks_payload_check CHECK (jsonb_typeof(payload -> 'kind') IS NOT DISTINCT FROM 'string'),
  ADD CONSTRAINT tasks_lease_check CHECK (
    CASE WHEN status IN ('assigned', 'in_progress')
      THEN lease_epoch IS NOT NULL AND worker_id IS NOT NULL AND attempt >= 1
      ELSE lease_epoch IS NULL
    END),
  ADD FOREIGN KEY (batch_id) REFERENCES batches (id) ON DELETE CASCADE;
CREATE TRIGGER tasks_check_update BEFORE UPDATE ON tasks FOR EACH ROW
  WHEN (OLD.status IN ('completed', 'failed', 'cancelled')
    OR (NEW.fence_generation, NEW.fence_index) < (OLD.fence_generation, OLD.fence_index))
  EXECUTE FUNCTION zkraft_check_task_update();

DROP INDEX tasks_owner_idx, tasks_created_at_idx, tasks_request_id_idx, tasks_status_idx;
CREATE INDEX tasks_status_idx ON tasks (status COLLATE "C", created_at, id);
CREATE INDEX tasks_owner_idx ON tasks (owner, created_at, id);
CREATE INDEX tasks_created_at_idx ON tasks (created_at, id);
CREATE INDEX tasks_request_id_idx ON tasks (request_id);
ALTER TABLE batches DROP payload, DROP group_key;

-- The trigger counts a deleted row by its old size, and an inserted row by its new size.
CREATE TEMPORARY TABLE shared_events (LIKE events) ON COMMIT DROP;
WITH deleted AS (DELETE FROM events WHERE earlier_task_ids IS NOT NULL RETURNING *) INSERT INTO shared_events SELECT * FROM deleted;
ALTER TABLE events DROP earlier_task_ids, DROP earlier_positions, DROP storage_bytes,
  ADD storage_bytes integer NOT NULL GENERATED ALWAYS AS (320 + coalesce(octet_length(metadata::text), 0)) STORED;
INSERT INTO events (owner, seq, created_at, subject, status, task_id, circuit_id, batch_id, position, metadata)
SELECT owner, seq - cardinality(earlier_task_ids) - 1 + number, created_at, subject, status, item.id, circuit_id, batch_id,
  item.position, metadata
FROM shared_events, unnest(earlier_task_ids || task_id, earlier_positions || position) WITH ORDINALITY AS item (id, position, number);

CREATE OR REPLACE FUNCTION zkraft_finish_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  finished record;
  owners text[] := '{}';
  ended_batches uuid[] := '{}';
  batch_status text;
BEGIN
  PERFORM pg_notify('zkraft_task_done', id::text) FROM changed WHERE status IN ('completed', 'failed', 'cancelled');
  FOR finished IN
    SELECT owner, batch_id, count(*) AS tasks, max(completed_at) AS at,
      count(*) FILTER (WHERE status = 'completed') AS completed, count(*) FILTER (WHERE status = 'failed') AS failed,
      count(*) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled') GROUP BY owner, batch_id
  LOOP
    owners := owners || finished.owner;
    PERFORM pg_notify('zkraft_event', finished.owner);
    CONTINUE WHEN finished.batch_id IS NULL;
    UPDATE batches SET
      completed = completed + finished.completed, failed = failed + finished.failed, cancelled = cancelled + finished.cancelled,
      last_proof_at = CASE WHEN finished.completed > 0 THEN now() ELSE last_proof_at END,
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
