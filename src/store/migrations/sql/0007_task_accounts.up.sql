-- compatible from: 6

-- The columns are NULL in a task that finished before this migration.
ALTER TABLE tasks
  -- The proving time of all attempts so far, as added to owner_usage.
  ADD proving_ms bigint,
  -- For a completed task, the milliseconds of download, load, witness, proof, verification and other in its last attempt.
  ADD stages_ms integer[],
  -- The W3C traceparent header of the submission.
  ADD traceparent text;
