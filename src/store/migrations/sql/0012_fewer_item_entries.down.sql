INSERT INTO task_events SELECT * FROM task_history WHERE kind = 'started' ON CONFLICT DO NOTHING;

CREATE OR REPLACE VIEW task_history AS
SELECT * FROM task_events
UNION ALL
SELECT id, fence_generation, step.log_index, step.kind, step.at, attempt, worker_id, NULL, NULL,
  coalesce(request_id, (SELECT request_id FROM batches WHERE batches.id = batch_id))
FROM tasks, LATERAL (VALUES (lease_epoch, 'assigned', assigned_at), (fence_index, 'completed', completed_at)) AS step (log_index, kind, at)
WHERE assigned_at IS NOT NULL AND step.at IS NOT NULL
  AND (SELECT count(*) FROM task_events WHERE task_id = tasks.id AND kind = step.kind AND log_index = step.log_index AND at = step.at) = 0;

CREATE OR REPLACE FUNCTION zkraft_keep_assignment() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  INSERT INTO task_events (task_id, generation, log_index, kind, at, attempt, worker_id, request_id)
  SELECT OLD.id, OLD.fence_generation, OLD.lease_epoch, 'assigned', OLD.assigned_at, OLD.attempt, OLD.worker_id,
    coalesce(OLD.request_id, (SELECT request_id FROM batches WHERE id = OLD.batch_id))
  WHERE NOT EXISTS (
    SELECT FROM task_events WHERE task_id = OLD.id AND kind = 'assigned' AND log_index = OLD.lease_epoch AND at = OLD.assigned_at)
  ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;

ALTER TABLE tasks DROP started_index;

DROP INDEX tasks_owner_status_idx;
CREATE INDEX tasks_owner_status_idx ON tasks (owner, is_item, status, created_at, id);
