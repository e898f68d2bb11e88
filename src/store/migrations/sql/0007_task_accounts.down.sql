DROP INDEX tasks_version_idx;
ALTER TABLE tasks DROP proving_ms, DROP stages_ms, DROP traceparent;
DROP INDEX audit_outcome_idx, audit_stream_idx;
DROP FUNCTION zkraft_audit_audience(text, text, text);
