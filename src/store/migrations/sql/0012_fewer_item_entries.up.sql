-- step: indexing tasks by owner and status
-- An earlier build would read an owner's whole list to find items by status, so this migration is compatible with none.

-- Like tasks_status_idx, the index omits the items that inherit their request ID, unless they have failed or were cancelled.
DROP INDEX tasks_owner_status_idx;
CREATE INDEX tasks_owner_status_idx ON tasks (owner, is_item, status, created_at, id)
  WHERE NOT is_item OR request_id IS NOT NULL OR status IN ('failed', 'cancelled');

-- step: changing the history

-- The log index at which the lease that the row describes was started. NULL if that event is stored, or if there was none.
ALTER TABLE tasks ADD started_index bigint;

-- The history of each task. The events of the lease that the task's row describes are not stored.
CREATE OR REPLACE VIEW task_history AS
SELECT * FROM task_events
UNION ALL
SELECT id, fence_generation, step.log_index, step.kind, step.at, attempt, worker_id, NULL, NULL,
  coalesce(request_id, (SELECT request_id FROM batches WHERE batches.id = batch_id))
FROM tasks, LATERAL (
  VALUES (lease_epoch, 'assigned', assigned_at), (started_index, 'started', started_at), (fence_index, 'completed', completed_at)
) AS step (log_index, kind, at)
WHERE assigned_at IS NOT NULL AND step.at IS NOT NULL AND step.log_index IS NOT NULL
  AND (SELECT count(*) FROM task_events WHERE task_id = tasks.id AND kind = step.kind AND log_index = step.log_index AND at = step.at) = 0;

-- Stores the events of a lease that a row no longer describes, or that belong to an earlier generation than the row.
CREATE OR REPLACE FUNCTION zkraft_keep_assignment() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  INSERT INTO task_events (task_id, generation, log_index, kind, at, attempt, worker_id, request_id)
  SELECT OLD.id, OLD.fence_generation, step.log_index, step.kind, step.at, OLD.attempt, OLD.worker_id,
    coalesce(OLD.request_id, (SELECT request_id FROM batches WHERE id = OLD.batch_id))
  FROM (VALUES (OLD.lease_epoch, 'assigned', OLD.assigned_at), (OLD.started_index, 'started', OLD.started_at)) AS step (log_index, kind, at)
  WHERE step.log_index IS NOT NULL AND NOT EXISTS (
    SELECT FROM task_events WHERE task_id = OLD.id AND kind = step.kind AND log_index = step.log_index AND at = step.at)
  ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
