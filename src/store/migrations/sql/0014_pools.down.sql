DROP TABLE pools, circuit_pools;
ALTER TABLE tasks DROP pool;
ALTER TABLE batches DROP pool;
ALTER TABLE task_counts DROP pool;
CREATE INDEX tasks_ready_idx ON tasks (owner COLLATE "C", priority, created_at, id) WHERE status = 'pending';

DROP FUNCTION zkraft_add_counts;
CREATE FUNCTION zkraft_add_counts(who text, digest bytea, more_pending bigint, more_running bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  IF more_pending = 0 AND more_running = 0 THEN
    RETURN;
  END IF;
  UPDATE task_counts SET pending = pending + more_pending, running = running + more_running, due_at = least(due_at, now())
  WHERE owner = who AND circuit_digest = digest
    AND slot = (SELECT slot FROM task_counts WHERE owner = who AND circuit_digest = digest
                ORDER BY slot DESC LIMIT 1 FOR UPDATE SKIP LOCKED);
  IF NOT FOUND THEN
    INSERT INTO task_counts (owner, circuit_digest, pending, running) VALUES (who, digest, more_pending, more_running);
  END IF;
END $$;

CREATE OR REPLACE FUNCTION zkraft_count_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  direction integer := CASE WHEN TG_OP = 'DELETE' THEN -1 ELSE 1 END;
BEGIN
  IF TG_OP = 'UPDATE' THEN
    PERFORM zkraft_add_counts(owner, circuit_digest,
      sum(step * (status = 'pending')::int), sum(step * (status IN ('assigned', 'in_progress'))::int))
    FROM (SELECT owner, circuit_digest, status, 1 AS step FROM changed
          UNION ALL SELECT owner, circuit_digest, status, -1 FROM replaced) AS changes
    GROUP BY owner, circuit_digest;
  ELSE
    PERFORM zkraft_add_counts(owner, circuit_digest, direction * count(*) FILTER (WHERE status = 'pending'),
      direction * count(*) FILTER (WHERE status IN ('assigned', 'in_progress')))
    FROM changed GROUP BY owner, circuit_digest;
  END IF;
  RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION zkraft_add_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO task_trees SELECT inserted.id, tree.id, min(tree.version)
  FROM inserted, jsonb_to_recordset(trees) AS tree (id uuid, version bigint) WHERE trees IS NOT NULL GROUP BY 1, 2;
  PERFORM pg_notify('zkraft_task_inserted', owner) FROM (SELECT DISTINCT owner FROM inserted) AS owners;
  RETURN NULL;
END $$;
