-- step: adding deadlines
-- An earlier gateway or leader would ignore a deadline, so this migration is compatible with no earlier build.

-- expires_at is on the database's clock. proof_hash is the hash of the statements alone, if content_hash does not offer the
-- finished proofs to other requests: either the row is fresh only because it has an idempotency key, or content_hash also
-- covers the deadline.
ALTER TABLE tasks ADD expires_at timestamptz(3), ADD proof_hash bytea;
ALTER TABLE batches ADD expires_at timestamptz(3), ADD proof_hash bytea;

CREATE INDEX tasks_expiring_idx ON tasks (owner COLLATE "C", expires_at)
  WHERE expires_at IS NOT NULL AND status IN ('pending', 'assigned', 'in_progress');

-- The leader learns of a later deadline when it polls.
CREATE TRIGGER tasks_deadline_near AFTER INSERT OR UPDATE OF expires_at ON tasks FOR EACH ROW
  WHEN (NEW.expires_at < now() + interval '10 s') EXECUTE FUNCTION zkraft_notify_cancel();

-- step: indexing finished proofs
UPDATE tasks SET fresh = true, proof_hash = content_hash
WHERE status IN ('pending', 'assigned', 'in_progress') AND NOT fresh AND id IN (SELECT task_id FROM idempotency_keys);
UPDATE batches SET fresh = true, proof_hash = content_hash
WHERE status = 'open' AND NOT fresh AND id IN (SELECT batch_id FROM idempotency_keys);

CREATE INDEX tasks_proof_hash_idx ON tasks (proof_hash) WHERE proof_hash IS NOT NULL AND status = 'completed';
CREATE INDEX batches_proof_hash_idx ON batches (proof_hash) WHERE proof_hash IS NOT NULL AND status = 'completed';

-- zkraft_proved_in_tasks and zkraft_proved_in_batches return the ID of a completed row that a request with this hash of its
-- statements can reuse, or NULL. A cached plan must not depend on the size of the table.
DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY ARRAY['tasks', 'batches'] LOOP
    EXECUTE format($function$
      CREATE FUNCTION zkraft_proved_in_%1$s(who text, hash bytea) RETURNS uuid
      LANGUAGE plpgsql STABLE STRICT SET enable_seqscan = off AS $body$
      BEGIN
        -- The hash covers the owner. With conditions on both owner and status, the planner could read all those rows.
        RETURN coalesce(
          (SELECT CASE WHEN status = 'completed' THEN id END FROM %1$I
           WHERE owner = who AND content_hash = hash AND status NOT IN ('failed', 'cancelled') AND NOT fresh),
          (SELECT id FROM %1$I WHERE proof_hash = hash AND status = 'completed' LIMIT 1));
      END $body$ $function$, name);
  END LOOP;
END $$;
