DROP TRIGGER tasks_deadline_near ON tasks;
DROP FUNCTION zkraft_proved_in_tasks, zkraft_proved_in_batches;
ALTER TABLE tasks DROP expires_at, DROP proof_hash;
ALTER TABLE batches DROP expires_at, DROP proof_hash;
