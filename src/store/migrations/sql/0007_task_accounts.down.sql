DROP INDEX tasks_version_idx;
ALTER TABLE tasks DROP proving_ms, DROP stages_ms, DROP traceparent;
