-- step: changing the columns
-- An earlier build cannot read an item that inherits from its batch, so this migration is compatible with no earlier build.
-- It rewrites no row: an existing item keeps its own values, its stored history and its events.

-- What the items of a batch inherit, together with request_id and trees. Both are NULL if the items have their own copies.
ALTER TABLE batches ADD payload jsonb, ADD group_key bytea CHECK (octet_length(group_key) = 32);

-- In an item, a NULL payload, group_key, trees or request_id stands for the batch's value. An item without a request_id
-- has the batch's creation time, and an ID that differs from the batch's only in the last 16 bits. Lists find it through
-- the batch, so most indexes omit it.
ALTER TABLE tasks
  ALTER content_hash DROP NOT NULL, ALTER payload DROP NOT NULL, ALTER group_key DROP NOT NULL, ALTER request_id DROP NOT NULL,
  DROP CONSTRAINT tasks_payload_check,
  ADD CONSTRAINT tasks_payload_check CHECK (payload IS NULL OR jsonb_typeof(payload -> 'kind') IS NOT DISTINCT FROM 'string'),
  ADD CONSTRAINT tasks_inherited_check CHECK (batch_id IS NOT NULL OR num_nulls(content_hash, payload, group_key, request_id) = 0),
  -- The check of this key ran a query for each item. The statement that inserts a batch also inserts its items, a
  -- successor locks its batch, and the trigger batches_deleted replaces the cascade.
  DROP CONSTRAINT tasks_batch_id_fkey,
  -- When the live lease, or the lease that completed the task, was granted. See the view task_history.
  ADD assigned_at timestamptz(3),
  DROP CONSTRAINT tasks_lease_check,
  ADD CONSTRAINT tasks_lease_check CHECK (CASE
    WHEN status IN ('assigned', 'in_progress') OR (status = 'completed' AND assigned_at IS NOT NULL)
      THEN lease_epoch IS NOT NULL AND worker_id IS NOT NULL AND attempt >= 1
    ELSE lease_epoch IS NULL AND assigned_at IS NULL END);

-- Items that complete together share a row of events. task_id, position and seq then describe the last of them, and the
-- arrays describe those before it, which have the preceding numbers.
ALTER TABLE events ADD earlier_task_ids uuid[], ADD earlier_positions integer[], ALTER storage_bytes DROP EXPRESSION;
ALTER TABLE events ALTER storage_bytes SET DEFAULT 320;

-- step: indexing batches
CREATE INDEX batches_owner_idx ON batches (owner, created_at, id) WHERE group_key IS NOT NULL;
CREATE INDEX batches_created_at_idx ON batches (created_at, id) WHERE group_key IS NOT NULL;
CREATE INDEX batches_open_idx ON batches (created_at, id) WHERE group_key IS NOT NULL AND status = 'open';
CREATE INDEX batches_request_id_idx ON batches (request_id) WHERE group_key IS NOT NULL;

-- step: indexing tasks by owner
DROP INDEX tasks_owner_idx;
CREATE INDEX tasks_owner_idx ON tasks (owner, created_at, id) WHERE request_id IS NOT NULL;

-- step: indexing tasks by time
DROP INDEX tasks_created_at_idx;
CREATE INDEX tasks_created_at_idx ON tasks (created_at, id) WHERE request_id IS NOT NULL;

-- step: indexing tasks by request
DROP INDEX tasks_request_id_idx;
CREATE INDEX tasks_request_id_idx ON tasks (request_id) WHERE request_id IS NOT NULL;

-- step: indexing tasks by status
DROP INDEX tasks_status_idx;
CREATE INDEX tasks_status_idx ON tasks (status COLLATE "C", created_at, id)
  WHERE request_id IS NOT NULL OR status IN ('failed', 'cancelled');

-- step: replacing the triggers

-- The history of each task. The assignment and the completion of the lease that the task's row describes are not stored.
CREATE VIEW task_history AS
SELECT * FROM task_events
UNION ALL
SELECT id, fence_generation, step.log_index, step.kind, step.at, attempt, worker_id, NULL, NULL,
  coalesce(request_id, (SELECT request_id FROM batches WHERE batches.id = batch_id))
FROM tasks, LATERAL (VALUES (lease_epoch, 'assigned', assigned_at), (fence_index, 'completed', completed_at)) AS step (log_index, kind, at)
WHERE assigned_at IS NOT NULL AND step.at IS NOT NULL
  AND (SELECT count(*) FROM task_events WHERE task_id = tasks.id AND kind = step.kind AND log_index = step.log_index AND at = step.at) = 0;

-- Stores the assignment that a row no longer describes, or that belongs to an earlier generation than the row.
CREATE FUNCTION zkraft_keep_assignment() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  INSERT INTO task_events (task_id, generation, log_index, kind, at, attempt, worker_id, request_id)
  SELECT OLD.id, OLD.fence_generation, OLD.lease_epoch, 'assigned', OLD.assigned_at, OLD.attempt, OLD.worker_id,
    coalesce(OLD.request_id, (SELECT request_id FROM batches WHERE id = OLD.batch_id))
  WHERE NOT EXISTS (
    SELECT FROM task_events WHERE task_id = OLD.id AND kind = 'assigned' AND log_index = OLD.lease_epoch AND at = OLD.assigned_at)
  ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_keep_assignment AFTER UPDATE ON tasks FOR EACH ROW
  WHEN (OLD.assigned_at IS NOT NULL
    AND (NEW.lease_epoch IS DISTINCT FROM OLD.lease_epoch OR NEW.fence_generation <> OLD.fence_generation))
  EXECUTE FUNCTION zkraft_keep_assignment();

-- A BEFORE trigger locks and logs every row once more, even if its condition is false.
DROP TRIGGER tasks_check_update ON tasks;
CREATE TRIGGER tasks_check_update AFTER UPDATE ON tasks FOR EACH ROW
  WHEN (OLD.status IN ('completed', 'failed', 'cancelled')
    OR (NEW.fence_generation, NEW.fence_index) < (OLD.fence_generation, OLD.fence_index))
  EXECUTE FUNCTION zkraft_check_task_update();

-- Deletes the items of deleted batches. A cached plan must not depend on the size of the table.
CREATE FUNCTION zkraft_delete_batch_parts() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  ids uuid[] := ARRAY(SELECT id FROM removed);
BEGIN
  IF ids <> '{}' THEN
    DELETE FROM tasks WHERE batch_id = ANY (ids);
    DELETE FROM task_trees WHERE task_id = ANY (ids);
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER batches_deleted AFTER DELETE ON batches REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_delete_batch_parts();

-- Counts the tasks that a statement has finished in their batches, wakes the waiters of both, and adds an event for each
-- finished task and batch. A terminal row cannot be updated, so every terminal row in "changed" is new. A batch that ends
-- releases the tree versions that it has held for its items, in rows of task_trees with its own ID.
--
-- An event is numbered from its predecessor, which must therefore be committed: readers see events in the order of
-- their numbers. A sequence would not guarantee that. The lock on the cluster row serializes the writers.
--
-- Fired by `PgSchedulingStore.project` in src/store/tasks/scheduling.ts. Each gateway receives the notifications:
-- - zkraft_task_done wakes long polls through `TerminalWaiters.#wake` in src/store/tasks/terminal-waiters.ts.
-- - zkraft_event wakes event streams and webhooks through `EventStore.watch` in src/store/notifications/events.ts.
CREATE OR REPLACE FUNCTION zkraft_finish_tasks() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  finished record;
  owners text[] := '{}';
  ended_ids uuid[] := '{}';
  ended_batches uuid[] := '{}';
  batch_status text;
BEGIN
  FOR finished IN
    SELECT owner, batch_id, array_agg(id) AS ids, count(*) AS tasks, max(completed_at) AS at,
      count(*) FILTER (WHERE status = 'completed') AS completed, count(*) FILTER (WHERE status = 'failed') AS failed,
      count(*) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled') GROUP BY owner, batch_id
  LOOP
    owners := owners || finished.owner;
    ended_ids := ended_ids || finished.ids || finished.batch_id;
    PERFORM pg_notify('zkraft_event', finished.owner);
    CONTINUE WHEN finished.batch_id IS NULL;
    UPDATE batches SET
      completed = completed + finished.completed, failed = failed + finished.failed, cancelled = cancelled + finished.cancelled,
      last_proof_at = CASE WHEN finished.completed > 0 THEN now() ELSE last_proof_at END,
      ended_at = CASE WHEN completed + failed + cancelled + finished.tasks = size THEN coalesce(finished.at, now()) END
    WHERE id = finished.batch_id RETURNING status INTO batch_status;
    IF batch_status <> 'open' THEN
      ended_batches := ended_batches || finished.batch_id;
      UPDATE task_trees SET retained_version = NULL WHERE task_id = finished.batch_id;
    END IF;
  END LOOP;
  IF owners = '{}' THEN
    RETURN NULL;
  END IF;
  -- A notification holds less than 8,000 bytes.
  PERFORM pg_notify('zkraft_task_done', array_to_string(ended_ids[first : first + 199], ','))
  FROM generate_series(1, cardinality(ended_ids), 200) AS first;
  -- Read each owner's last number once. A later search would pass all the events that this statement has added.
  WITH latest AS MATERIALIZED (
    SELECT name AS owner, coalesce((SELECT seq FROM events WHERE owner = name ORDER BY seq DESC LIMIT 1), 0) AS seq
    FROM unnest(owners) AS name GROUP BY name
  ), ended AS (
    SELECT owner, fence_index, CASE WHEN batch_id IS NULL THEN 'task' ELSE 'item' END AS subject, status, circuit_id, batch_id,
      error_code, metadata, count(*)::int AS size,
      array_agg(id ORDER BY position) AS ids, array_agg(position ORDER BY position) AS positions
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled')
    GROUP BY fence_index, coalesce(CASE WHEN status = 'completed' THEN batch_id END, id), position / 128,
      owner, status, circuit_id, batch_id, error_code, metadata
    UNION ALL
    SELECT owner, NULL, 'batch', status, circuit_id, NULL, NULL,
      (SELECT metadata FROM tasks WHERE batch_id = batches.id ORDER BY position LIMIT 1), 1, ARRAY[id], NULL
    FROM batches WHERE id = ANY (ended_batches)
  )
  INSERT INTO events (owner, seq, subject, status, task_id, circuit_id, batch_id, position, error_code, metadata,
    earlier_task_ids, earlier_positions, storage_bytes)
  SELECT owner, seq + sum(size) OVER (PARTITION BY owner ORDER BY fence_index NULLS LAST, positions[1], ids[1]),
    subject, status, ids[size], circuit_id, batch_id, positions[size], error_code, metadata,
    nullif(ids[: size - 1], '{}'), nullif(positions[: size - 1], '{}'),
    320 + 24 * (size - 1) + coalesce(octet_length(metadata::text), 0)
  FROM latest JOIN ended USING (owner);
  RETURN NULL;
END $$;
