-- step: adding accounts
-- An earlier leader would add to owner_usage alone, so this migration is compatible with no earlier build.

-- The proofs and the proving time of owner_usage, by worker and by circuit. The projection writes all three in one
-- statement. A name in parentheses is not that of a worker, a pool or a circuit; see src/store/admin/accounts.ts.
CREATE TABLE worker_usage (
  day date,
  worker_id text COLLATE "C",
  pool text COLLATE "C",
  proofs bigint NOT NULL DEFAULT 0,
  failed_attempts bigint NOT NULL DEFAULT 0,
  proving_ms bigint NOT NULL DEFAULT 0,
  connected_ms bigint NOT NULL DEFAULT 0,
  PRIMARY KEY (day, worker_id, pool)
);

CREATE TABLE circuit_usage (
  day date,
  -- OWNER/ID for a registered circuit, and the ID for a built-in one.
  circuit text COLLATE "C",
  proofs bigint NOT NULL,
  failed_attempts bigint NOT NULL DEFAULT 0,
  proving_ms bigint NOT NULL,
  PRIMARY KEY (day, circuit)
);

CREATE TRIGGER worker_usage_check_role BEFORE INSERT OR UPDATE OR DELETE ON worker_usage
FOR EACH STATEMENT EXECUTE FUNCTION zkraft_reject_replica_role();
ALTER TABLE worker_usage ENABLE REPLICA TRIGGER worker_usage_check_role;
CREATE TRIGGER circuit_usage_check_role BEFORE INSERT OR UPDATE OR DELETE ON circuit_usage
FOR EACH STATEMENT EXECUTE FUNCTION zkraft_reject_replica_role();
ALTER TABLE circuit_usage ENABLE REPLICA TRIGGER circuit_usage_check_role;

INSERT INTO circuit_usage (day, circuit, proofs, proving_ms)
SELECT day, '(earlier)', sum(proofs), sum(proving_ms) FROM owner_usage GROUP BY day HAVING sum(proofs + proving_ms) > 0;
INSERT INTO worker_usage (day, worker_id, pool, proofs, proving_ms) SELECT day, circuit, circuit, proofs, proving_ms FROM circuit_usage;
