-- compatible from: 6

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
