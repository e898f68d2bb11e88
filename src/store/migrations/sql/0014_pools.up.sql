-- step: adding pools
-- An earlier gateway or leader would ignore a pool, so this migration is compatible with no earlier build.

-- The leader adds a pool with its first invitation, and keeps the owners that its invitations and workers can serve up to
-- date. A pool that has neither keeps its last values until an operator removes it.
CREATE TABLE pools (
  name text COLLATE "C" PRIMARY KEY,
  -- Whether it serves all owners without dedicated workers, in addition to those in the next column.
  is_shared boolean NOT NULL,
  owners text[] NOT NULL
);

-- The pool of an owner's tasks for a circuit, if they name none. Not a foreign key: after the removal of a pool, the tasks
-- must be refused instead of running anywhere.
CREATE TABLE circuit_pools (
  owner text,
  circuit_id text COLLATE "C",
  pool text NOT NULL,
  PRIMARY KEY (owner, circuit_id)
);

CREATE TRIGGER pools_check_role BEFORE INSERT OR UPDATE OR DELETE ON pools
FOR EACH STATEMENT EXECUTE FUNCTION zkraft_reject_replica_role();
ALTER TABLE pools ENABLE REPLICA TRIGGER pools_check_role;
CREATE TRIGGER circuit_pools_check_role BEFORE INSERT OR UPDATE OR DELETE ON circuit_pools
FOR EACH STATEMENT EXECUTE FUNCTION zkraft_reject_replica_role();
ALTER TABLE circuit_pools ENABLE REPLICA TRIGGER circuit_pools_check_role;

ALTER TABLE tasks ADD pool text;
ALTER TABLE batches ADD pool text;
-- Empty for the tasks without a pool.
ALTER TABLE task_counts ADD pool text NOT NULL DEFAULT '';

-- step: indexing the queue
DROP INDEX tasks_ready_idx;
CREATE INDEX tasks_ready_idx ON tasks (owner COLLATE "C", coalesce(pool, ''), priority, created_at, id) WHERE status = 'pending';

-- Adds to a row that no other transaction has locked, or else to a new row. A cached plan must not depend on the size of
-- the table. The newest row comes first, because a backup's snapshot keeps every version of the rows that were merged.
CREATE FUNCTION zkraft_add_counts(who text, digest bytea, pool_name text, more_pending bigint, more_running bigint) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  IF more_pending = 0 AND more_running = 0 THEN
    RETURN;
  END IF;
  UPDATE task_counts SET pending = pending + more_pending, running = running + more_running, due_at = least(due_at, now())
  WHERE owner = who AND circuit_digest = digest
    AND slot = (SELECT slot FROM task_counts WHERE owner = who AND circuit_digest = digest AND pool = pool_name
                ORDER BY slot DESC LIMIT 1 FOR UPDATE SKIP LOCKED);
  IF NOT FOUND THEN
    INSERT INTO task_counts (owner, circuit_digest, pool, pending, running)
    VALUES (who, digest, pool_name, more_pending, more_running);
  END IF;
END $$;
DROP FUNCTION zkraft_add_counts(text, bytea, bigint, bigint);

-- Counts the rows of one statement, with one update for each owner, circuit version and pool.
CREATE OR REPLACE FUNCTION zkraft_count_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  direction integer := CASE WHEN TG_OP = 'DELETE' THEN -1 ELSE 1 END;
BEGIN
  IF TG_OP = 'UPDATE' THEN
    PERFORM zkraft_add_counts(owner, circuit_digest, coalesce(pool, ''),
      sum(step * (status = 'pending')::int), sum(step * (status IN ('assigned', 'in_progress'))::int))
    FROM (SELECT owner, circuit_digest, pool, status, 1 AS step FROM changed
          UNION ALL SELECT owner, circuit_digest, pool, status, -1 FROM replaced) AS changes
    GROUP BY owner, circuit_digest, pool;
  ELSE
    PERFORM zkraft_add_counts(owner, circuit_digest, coalesce(pool, ''), direction * count(*) FILTER (WHERE status = 'pending'),
      direction * count(*) FILTER (WHERE status IN ('assigned', 'in_progress')))
    FROM changed GROUP BY owner, circuit_digest, pool;
  END IF;
  RETURN NULL;
END $$;

-- Indexes the trees of new tasks, and sends one notification for each owner and pool that has new tasks. A line feed
-- separates the two names.
--
-- Fired by `insertTasks` in src/store/tasks/insert-batcher.ts, `prepareInsert` in src/store/tasks/batches.ts and
-- `TaskSuccessors.#insert` in src/store/tasks/successors.ts. The leader receives the notification through
-- `PgSchedulingStore.onInserted` in src/store/tasks/scheduling.ts, and continues with
-- `Scheduler.inserted` in src/coordinator/scheduler/scheduler.ts.
CREATE OR REPLACE FUNCTION zkraft_add_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO task_trees SELECT inserted.id, tree.id, min(tree.version)
  FROM inserted, jsonb_to_recordset(trees) AS tree (id uuid, version bigint) WHERE trees IS NOT NULL GROUP BY 1, 2;
  PERFORM pg_notify('zkraft_task_inserted', concat_ws(E'\n', owner, pool)) FROM (SELECT DISTINCT owner, pool FROM inserted) AS lanes;
  RETURN NULL;
END $$;
