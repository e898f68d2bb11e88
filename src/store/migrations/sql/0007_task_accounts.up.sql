-- compatible from: 6

-- The owner whom an audit row concerns, or '' if the row is administrative. The target of a registered circuit is OWNER/ID,
-- and only the names of the operators' commands contain a space.
CREATE FUNCTION zkraft_audit_audience(actor text, action text, target text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT CASE
    WHEN split_part(action, '.', 1) IN ('task', 'tree', 'webhook') AND strpos(actor, ' ') = 0 THEN actor
    WHEN split_part(action, '.', 1) = 'circuit' AND strpos(target, '/') > 0 THEN split_part(target, '/', 1)
    ELSE ''
  END
$$;
-- Serves every page of the audit log. An owner's submissions append to one leaf, so they rarely dirty another page.
CREATE INDEX audit_stream_idx ON audit (zkraft_audit_audience(actor, action, target), action, at, id);
-- Finds the later row that has an action's outcome. It has no entries for tasks and trees.
CREATE INDEX audit_outcome_idx ON audit ((coalesce(detail ->> 'outcome_of', detail ->> 'registration_id')))
  WHERE coalesce(detail ->> 'outcome_of', detail ->> 'registration_id') IS NOT NULL;

-- The columns are NULL in a task that finished before this migration.
ALTER TABLE tasks
  -- The proving time of all attempts so far, as added to owner_usage.
  ADD proving_ms bigint,
  -- For a completed task, the milliseconds of download, load, witness, proof, verification and other in its last attempt.
  ADD stages_ms integer[],
  -- The W3C traceparent header of the submission.
  ADD traceparent text;

-- Finds the tasks of a circuit or a version (src/store/tasks/search.ts). The other items of a batch have the version and
-- the creation time of the first, so they need no entries. The collation keeps other queries from using this index.
CREATE INDEX tasks_version_idx ON tasks
  (owner COLLATE "C", circuit_id, circuit_digest, created_at, coalesce(CASE WHEN resubmitted_from IS NULL THEN batch_id END, id))
  WHERE batch_id IS NULL OR position = 0 OR resubmitted_from IS NOT NULL OR link IS NOT NULL;
