-- Data keys, each wrapped with a master key that is not in the database. A tree's key has the tree's ID, and the key for
-- all tasks has the nil UUID. Every encrypted record starts with a format byte and the fingerprint of its data key.

CREATE TABLE data_keys (
  id uuid PRIMARY KEY,
  fingerprint bytea NOT NULL CHECK (octet_length(fingerprint) = 8),
  master_key_id text NOT NULL CHECK (master_key_id ~ '^[0-9a-f]{16}$'),
  wrapped bytea NOT NULL
);
CREATE INDEX data_keys_master_key_id_idx ON data_keys (master_key_id);

-- Artifacts: content-addressed blobs and the circuit registry.
--
-- An object holds bytes, either in blob_chunks or in S3. A blob maps a digest to an object whose content is verified.
-- Chunks are stored uncompressed, because keys and field elements do not compress.

CREATE TABLE blob_objects (
  id uuid PRIMARY KEY,
  bytes bigint NOT NULL CHECK (bytes >= 0),
  s3_key text,
  s3_upload_id text,
  -- The owner whose quota an object counts against after its upload is deleted. NULL unless the object is an upload's.
  uploader text,
  -- Cleanup skips the object until this time, even if no blob or upload refers to it.
  keep_until timestamptz NOT NULL DEFAULT '-infinity',
  -- Whether a blob refers to the object. A trigger maintains it, so that quotas and cleanup need not read those objects.
  is_blob boolean NOT NULL DEFAULT false
);
CREATE INDEX blob_objects_uploader_idx ON blob_objects (uploader) WHERE NOT is_blob;

CREATE TABLE blobs (
  digest bytea PRIMARY KEY CHECK (octet_length(digest) = 32),
  object_id uuid NOT NULL UNIQUE REFERENCES blob_objects (id),
  -- A permanent blob is in PostgreSQL and is never deleted. Other blobs need a row in uploads or circuit_files.
  permanent boolean NOT NULL DEFAULT false
);

CREATE FUNCTION zkraft_mark_blob_object() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE blob_objects SET is_blob = id IS NOT DISTINCT FROM NEW.object_id WHERE id IN (OLD.object_id, NEW.object_id);
  RETURN NULL;
END $$;
CREATE TRIGGER blobs_mark_object AFTER INSERT OR UPDATE OR DELETE ON blobs
  FOR EACH ROW EXECUTE FUNCTION zkraft_mark_blob_object();

CREATE TABLE uploads (
  id uuid PRIMARY KEY REFERENCES blob_objects (id),
  owner text NOT NULL CHECK (char_length(owner) BETWEEN 1 AND 256),
  -- The digest that the client declared. blob_digest is set once the content has been verified.
  digest bytea NOT NULL CHECK (octet_length(digest) = 32),
  blob_digest bytea REFERENCES blobs (digest),
  used_at timestamptz(3) NOT NULL DEFAULT now(),
  UNIQUE (owner, digest)
);
CREATE INDEX uploads_blob_digest_idx ON uploads (blob_digest);

CREATE TABLE upload_parts (
  upload_id uuid NOT NULL REFERENCES uploads (id) ON DELETE CASCADE,
  part integer NOT NULL CHECK (part >= 0),
  etag text,
  PRIMARY KEY (upload_id, part)
);

CREATE TABLE blob_chunks (
  object_id uuid NOT NULL REFERENCES blob_objects (id) ON DELETE CASCADE,
  seq integer NOT NULL CHECK (seq >= 0),
  -- Every chunk except the last is exactly 256 KiB.
  content bytea NOT NULL CHECK (octet_length(content) BETWEEN 1 AND 262144),
  PRIMARY KEY (object_id, seq)
);
ALTER TABLE blob_chunks ALTER COLUMN content SET STORAGE EXTERNAL;

-- A version is an immutable manifest. A circuit exists while one of its versions is the default.
CREATE TABLE circuit_versions (
  digest bytea PRIMARY KEY REFERENCES blobs (digest),
  -- Empty for a built-in circuit.
  owner text NOT NULL CHECK (char_length(owner) <= 256),
  circuit_id text COLLATE "C" NOT NULL CHECK (char_length(circuit_id) BETWEEN 1 AND 128),
  manifest jsonb NOT NULL,
  -- Time and memory for one proof. If NULL, readers estimate them from the manifest.
  cost jsonb,
  timeout_ms integer CHECK (timeout_ms > 0),
  -- Keyed hash of the files, options and sample input of the latest validation.
  validation_hash bytea,
  is_default boolean NOT NULL DEFAULT false,
  suspended_reason text CHECK (char_length(suspended_reason) <= 1024),
  retired_at timestamptz,
  -- False once circuit_files lists only the manifest and the verification key.
  has_files boolean NOT NULL DEFAULT true,
  created_at timestamptz NOT NULL DEFAULT now(),
  CONSTRAINT circuit_versions_manifest_check CHECK (
    manifest ->> 'circuitId' IS NOT DISTINCT FROM circuit_id AND coalesce(manifest ->> 'owner', '') = owner),
  CONSTRAINT circuit_versions_retired_check CHECK (CASE WHEN retired_at IS NULL THEN has_files ELSE NOT is_default END)
);
CREATE UNIQUE INDEX circuit_versions_default_key ON circuit_versions (owner, circuit_id) WHERE is_default;
CREATE INDEX circuit_versions_circuit_idx ON circuit_versions (owner, circuit_id);
CREATE INDEX circuit_versions_retired_at_idx ON circuit_versions (retired_at) WHERE has_files AND retired_at IS NOT NULL;

-- Requests to add a version. A gateway leases each request and validates its files.
CREATE TABLE circuit_registrations (
  id uuid PRIMARY KEY,
  seq bigint GENERATED ALWAYS AS IDENTITY,
  -- The circuit's owner, as in circuit_versions. The actor made the request and owns the uploads.
  owner text NOT NULL,
  circuit_id text COLLATE "C" NOT NULL,
  actor text NOT NULL CHECK (char_length(actor) BETWEEN 1 AND 256),
  key_id text,
  request_id text NOT NULL,
  request jsonb NOT NULL,
  validation_hash bytea NOT NULL CHECK (octet_length(validation_hash) = 32),
  -- Encrypted with the task key.
  sample_input bytea,
  status text NOT NULL DEFAULT 'pending' CHECK (status IN ('pending', 'validating', 'ready', 'failed', 'cancelled')),
  stage text NOT NULL DEFAULT 'waiting for a validator',
  progress real NOT NULL DEFAULT 0 CHECK (progress BETWEEN 0 AND 1),
  attempt integer NOT NULL DEFAULT 0,
  lease_id uuid,
  lease_expires_at timestamptz,
  error_code text,
  error_message text CHECK (char_length(error_message) <= 4096),
  version_digest bytea REFERENCES circuit_versions (digest),
  created_at timestamptz NOT NULL DEFAULT now(),
  finished_at timestamptz,
  storage_bytes integer NOT NULL GENERATED ALWAYS AS (1024 + octet_length(request::text)) STORED,
  CONSTRAINT circuit_registrations_state_check CHECK (
    (status IN ('pending', 'validating')) = (finished_at IS NULL)
    AND (status = 'validating') = (lease_id IS NOT NULL)
    AND (status = 'ready') = (version_digest IS NOT NULL)
    AND (status = 'failed') = (error_code IS NOT NULL)
    AND (finished_at IS NULL OR sample_input IS NULL))
);
CREATE INDEX circuit_registrations_queue_idx ON circuit_registrations (owner, seq) WHERE finished_at IS NULL;
CREATE INDEX circuit_registrations_owner_idx ON circuit_registrations (owner, finished_at);
CREATE INDEX circuit_registrations_age_idx ON circuit_registrations (coalesce(finished_at, created_at));

-- The blobs that each version needs, including its manifest.
CREATE TABLE circuit_files (
  version_digest bytea NOT NULL REFERENCES circuit_versions (digest),
  blob_digest bytea NOT NULL REFERENCES blobs (digest),
  -- The version's owner and the blob's size, for the storage quota. NULL if the blob was permanent when it was added.
  owner text,
  bytes bigint,
  PRIMARY KEY (version_digest, blob_digest)
);
CREATE INDEX circuit_files_owner_idx ON circuit_files (owner, blob_digest, bytes) WHERE owner IS NOT NULL;
CREATE INDEX circuit_files_blob_digest_idx ON circuit_files (blob_digest);

-- A permanent blob must have all its bytes in PostgreSQL.
CREATE FUNCTION zkraft_check_blob_size() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  stored bigint;
BEGIN
  SELECT coalesce(sum(octet_length(content)), 0) INTO stored FROM blob_chunks WHERE object_id = NEW.object_id;
  IF stored <> (SELECT bytes FROM blob_objects WHERE id = NEW.object_id) THEN
    RAISE EXCEPTION 'the blob is missing chunks' USING ERRCODE = 'check_violation', CONSTRAINT = 'blobs_size_check';
  END IF;
  RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER blobs_check_size AFTER INSERT OR UPDATE ON blobs
  FOR EACH ROW WHEN (NEW.permanent) EXECUTE FUNCTION zkraft_check_blob_size();

-- A permanent blob is immutable.
CREATE FUNCTION zkraft_reject_blob_update() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'a permanent blob cannot change'
    USING ERRCODE = 'check_violation', CONSTRAINT = 'blobs_immutable_check';
END $$;
CREATE TRIGGER blobs_reject_update BEFORE UPDATE ON blobs FOR EACH ROW WHEN (OLD.permanent) EXECUTE FUNCTION zkraft_reject_blob_update();

-- Batches and tasks. content_hash, group_key and body_hash are keyed hashes that also cover the owner.

-- A batch is one request for several proofs. Each of its items is a row in tasks.
CREATE TABLE batches (
  id uuid PRIMARY KEY,
  owner text NOT NULL CHECK (char_length(owner) BETWEEN 1 AND 256),
  content_hash bytea NOT NULL CHECK (octet_length(content_hash) = 32),
  fresh boolean NOT NULL DEFAULT false,
  circuit_id text NOT NULL CHECK (char_length(circuit_id) BETWEEN 1 AND 128),
  circuit_digest bytea NOT NULL CHECK (octet_length(circuit_digest) = 32),
  priority smallint NOT NULL CHECK (priority BETWEEN 0 AND 9),
  request_id text NOT NULL CHECK (char_length(request_id) BETWEEN 1 AND 256),
  created_at timestamptz(3) NOT NULL DEFAULT now(),
  size integer NOT NULL CHECK (size >= 1),
  -- The tree versions that any item uses, in the form of tasks.trees.
  trees jsonb,
  -- Set if the batch is a transition chain, which leads from this tree version to the version in the column above. The
  -- items of a chain (its links) have their own circuits, and the circuit columns above describe the first link.
  from_version bigint CHECK (from_version >= 0),

  -- Counts of finished items. A trigger maintains them, so the projection does not need to handle batches.
  completed integer NOT NULL DEFAULT 0 CHECK (completed >= 0),
  failed integer NOT NULL DEFAULT 0 CHECK (failed >= 0),
  cancelled integer NOT NULL DEFAULT 0 CHECK (cancelled >= 0),
  -- A batch finishes with its last item, and is completed only if all items are.
  status text NOT NULL GENERATED ALWAYS AS (CASE
    WHEN completed + failed + cancelled < size THEN 'open'
    WHEN failed > 0 THEN 'failed'
    WHEN cancelled > 0 THEN 'cancelled'
    ELSE 'completed' END) STORED,
  ended_at timestamptz(3),
  -- When the last proof of an item was stored. Unlike tasks.completed_at, it can be compared with the database's clock.
  last_proof_at timestamptz(3),
  cancel_requested_at timestamptz(3),

  CONSTRAINT batches_count_check CHECK (completed + failed + cancelled <= size),
  CONSTRAINT batches_ended_at_check CHECK ((status = 'open') = (ended_at IS NULL))
);

-- Deduplicates identical requests from one owner, unless the earlier batch failed or was cancelled.
CREATE UNIQUE INDEX batches_owner_content_hash_key ON batches (owner, content_hash)
  WHERE status NOT IN ('failed', 'cancelled') AND NOT fresh;
CREATE INDEX batches_list_idx ON batches (circuit_id, owner, status, created_at, id);
CREATE INDEX batches_owner_status_idx ON batches (owner, status, created_at, id);
CREATE INDEX batches_ended_at_idx ON batches (ended_at) WHERE ended_at IS NOT NULL;

CREATE TABLE tasks (
  id uuid PRIMARY KEY,
  owner text NOT NULL CHECK (char_length(owner) BETWEEN 1 AND 256),
  content_hash bytea NOT NULL CHECK (octet_length(content_hash) = 32),
  fresh boolean NOT NULL DEFAULT false,
  circuit_id text NOT NULL CHECK (char_length(circuit_id) BETWEEN 1 AND 128),
  circuit_digest bytea NOT NULL CHECK (octet_length(circuit_digest) = 32),
  -- The public part of the task. The private part is in task_inputs.
  payload jsonb NOT NULL CHECK (jsonb_typeof(payload -> 'kind') IS NOT DISTINCT FROM 'string'),
  -- Tasks with equal keys can share proving work.
  group_key bytea NOT NULL CHECK (octet_length(group_key) = 32),
  -- Size of the ciphertext in task_inputs. It is stored here so that the scheduler reads only this table.
  input_bytes integer NOT NULL DEFAULT 0 CHECK (input_bytes >= 0),
  storage_bytes integer NOT NULL DEFAULT 0 CHECK (storage_bytes >= 0),
  -- The stored tree versions that the input was read from, if any, as [{id, version}]. A task can outlive its trees.
  trees jsonb CHECK (jsonb_typeof(trees) = 'array'),
  priority smallint NOT NULL CHECK (priority BETWEEN 0 AND 9),
  request_id text NOT NULL CHECK (char_length(request_id) BETWEEN 1 AND 256),
  -- Millisecond precision, so that pagination keys survive conversion to a JavaScript Date exactly.
  created_at timestamptz(3) NOT NULL DEFAULT now(),

  status text NOT NULL DEFAULT 'pending',
  attempt integer NOT NULL DEFAULT 0 CHECK (attempt >= 0),
  worker_id text CHECK (char_length(worker_id) BETWEEN 1 AND 128),
  lease_epoch bigint CHECK (lease_epoch >= 0),
  not_before timestamptz(3),
  started_at timestamptz(3),
  completed_at timestamptz(3),
  -- 256 bytes: A.x A.y, B.x.c0 B.x.c1 B.y.c0 B.y.c1, C.x C.y.
  proof bytea CHECK (octet_length(proof) = 256),
  public_signals bytea CHECK (octet_length(public_signals) % 32 = 0),
  error_code text CHECK (char_length(error_code) BETWEEN 1 AND 64),
  error_message text CHECK (char_length(error_message) <= 4096),
  -- The workers that recently failed the task, with the class of each fault.
  failures jsonb,
  -- The cluster generation and log index that this row reflects. The projection only writes newer ones.
  fence_generation bigint NOT NULL DEFAULT 0 CHECK (fence_generation >= 0),
  fence_index bigint NOT NULL DEFAULT 0 CHECK (fence_index >= 0),

  -- The first cancellation request. The leader proposes it to the Raft log, where it can lose to a result.
  cancel_requested_at timestamptz(3),
  cancel_requested_by text CHECK (char_length(cancel_requested_by) BETWEEN 1 AND 256),
  cancel_request_id text CHECK (char_length(cancel_request_id) BETWEEN 1 AND 256),
  -- Not a foreign key: the original task may be pruned, and a terminal row cannot be updated to clear the reference.
  resubmitted_from uuid,
  batch_id uuid REFERENCES batches (id) ON DELETE CASCADE,
  -- Zero-based position in the batch request.
  position integer CHECK (position >= 0),
  -- A column, because an index on the expression would not allow index-only scans.
  is_item boolean NOT NULL GENERATED ALWAYS AS (batch_id IS NOT NULL) STORED,
  -- The roots and leaves that a link of a transition chain publishes. They outlive the task's input.
  link json,
  -- The caller's own strings. Each item of a batch has a copy.
  metadata jsonb,

  CONSTRAINT tasks_batch_item_check CHECK ((batch_id IS NULL) = (position IS NULL)),
  CONSTRAINT tasks_cancel_request_check CHECK (
    (cancel_requested_at IS NULL) = (cancel_requested_by IS NULL)
    AND (cancel_requested_at IS NULL) = (cancel_request_id IS NULL)),
  CONSTRAINT tasks_status_check CHECK (status IN ('pending', 'assigned', 'in_progress', 'completed', 'failed', 'cancelled')),
  CONSTRAINT tasks_lease_check CHECK (
    CASE WHEN status IN ('assigned', 'in_progress')
      THEN lease_epoch IS NOT NULL AND worker_id IS NOT NULL AND attempt >= 1
      ELSE lease_epoch IS NULL
    END),
  CONSTRAINT tasks_pending_check CHECK (status <> 'pending' OR worker_id IS NULL),
  CONSTRAINT tasks_result_check CHECK (
    CASE WHEN status = 'completed'
      THEN proof IS NOT NULL AND public_signals IS NOT NULL AND completed_at IS NOT NULL AND error_code IS NULL
      ELSE proof IS NULL AND public_signals IS NULL
    END),
  CONSTRAINT tasks_failure_check CHECK (status <> 'failed' OR error_code IS NOT NULL),
  CONSTRAINT tasks_completed_at_check CHECK (status IN ('completed', 'failed', 'cancelled') OR completed_at IS NULL)
);

-- Deduplicates identical requests from one owner, unless the earlier task failed or was cancelled.
CREATE UNIQUE INDEX tasks_owner_content_hash_key ON tasks (owner, content_hash)
  WHERE status NOT IN ('failed', 'cancelled') AND NOT fresh;
-- No other index on owner and priority has this collation, so only this index provides the order that the scheduler's queries request.
CREATE INDEX tasks_ready_idx ON tasks (owner COLLATE "C", priority, created_at, id) WHERE status = 'pending';
CREATE INDEX tasks_leased_idx ON tasks (id) WHERE status IN ('assigned', 'in_progress');
CREATE INDEX tasks_cancel_requested_idx ON tasks (owner COLLATE "C", id)
  WHERE cancel_requested_at IS NOT NULL AND status IN ('pending', 'assigned', 'in_progress');
-- The collation keeps this index from queries that do not ask for it. It accumulates dead entries for pending rows until
-- a vacuum, and the planner would prefer it to tasks_ready_idx when it expects few pending tasks.
CREATE INDEX tasks_status_idx ON tasks (status COLLATE "C", created_at, id);
CREATE INDEX tasks_owner_idx ON tasks (owner, created_at, id);
CREATE INDEX tasks_owner_status_idx ON tasks (owner, is_item, status, created_at, id);
CREATE INDEX tasks_created_at_idx ON tasks (created_at, id);
-- Retention reads this index, so that it never passes unfinished tasks or the items of unfinished batches.
CREATE INDEX tasks_finished_idx ON tasks (coalesce(completed_at, created_at))
  WHERE batch_id IS NULL AND status IN ('completed', 'failed', 'cancelled');
CREATE INDEX tasks_request_id_idx ON tasks (request_id);
-- Lists the submissions of one circuit, together with batches_list_idx.
CREATE INDEX tasks_single_idx ON tasks (circuit_id, owner, status, created_at, id) WHERE batch_id IS NULL;
-- A position holds one item. In a chain, it also holds that item's resubmission, the resubmission of that, and so on.
CREATE UNIQUE INDEX tasks_batch_position_key ON tasks (batch_id, position, coalesce(resubmitted_from, batch_id))
  WHERE batch_id IS NOT NULL;
-- A task has at most one resubmission that has not failed or been cancelled. Omitting NULLs keeps both indexes small.
CREATE UNIQUE INDEX tasks_resubmitted_from_key ON tasks (resubmitted_from)
  WHERE resubmitted_from IS NOT NULL AND status NOT IN ('failed', 'cancelled');
CREATE INDEX tasks_resubmitted_from_idx ON tasks (resubmitted_from) WHERE resubmitted_from IS NOT NULL;

-- An index of tasks.trees, which triggers maintain. The pruning and the deletion of a tree find its tasks here.
CREATE TABLE task_trees (
  task_id uuid NOT NULL,
  tree_id uuid NOT NULL,
  -- The oldest version that the task uses, or NULL once the task has finished.
  retained_version bigint CHECK (retained_version >= 0),
  PRIMARY KEY (task_id, tree_id)
);
CREATE INDEX task_trees_tree_idx ON task_trees (tree_id, retained_version);

-- One row for each pair in the metadata of each task. Row triggers maintain the table, because a foreign key would add a
-- query to the deletion of every task, with or without metadata.
CREATE TABLE metadata_index (
  tag bytea NOT NULL,
  created_at timestamptz(3) NOT NULL,
  task_id uuid NOT NULL,
  -- For a single task, its ID. For the first item of a batch, the batch's ID. Otherwise NULL.
  submission_id uuid,
  PRIMARY KEY (tag, created_at, task_id)
);
CREATE INDEX metadata_index_submission_idx ON metadata_index (tag, created_at, submission_id) WHERE submission_id IS NOT NULL;

CREATE FUNCTION zkraft_metadata_tag(owner text, key text, value text) RETURNS bytea LANGUAGE sql STABLE AS $$
  SELECT sha256(convert_to(jsonb_build_array(owner, key, value)::text, 'UTF8'))
$$;

-- A cached plan must not depend on the size of the table.
CREATE FUNCTION zkraft_index_metadata() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
  IF TG_OP = 'INSERT' THEN
    INSERT INTO metadata_index
    SELECT zkraft_metadata_tag(NEW.owner, key, value), NEW.created_at, NEW.id,
      CASE WHEN NEW.batch_id IS NULL THEN NEW.id WHEN NEW.position = 0 AND NEW.resubmitted_from IS NULL THEN NEW.batch_id END
    FROM jsonb_each_text(NEW.metadata);
  ELSE
    DELETE FROM metadata_index WHERE created_at = OLD.created_at AND task_id = OLD.id
      AND tag = ANY (ARRAY(SELECT zkraft_metadata_tag(OLD.owner, key, value) FROM jsonb_each_text(OLD.metadata)));
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_metadata_inserted AFTER INSERT ON tasks FOR EACH ROW
  WHEN (NEW.metadata IS NOT NULL) EXECUTE FUNCTION zkraft_index_metadata();
CREATE TRIGGER tasks_metadata_deleted AFTER DELETE ON tasks FOR EACH ROW
  WHEN (OLD.metadata IS NOT NULL) EXECUTE FUNCTION zkraft_index_metadata();

-- The encrypted private input of each task. A separate table allows erasing the input of an immutable finished task.
CREATE TABLE task_inputs (
  task_id uuid PRIMARY KEY,
  owner text NOT NULL,
  -- The time at which the task finished, by the database's clock. A trigger on tasks sets it.
  ended_at timestamptz,
  -- NULL once the task has completed.
  ciphertext bytea,
  -- The beginning of the input, encrypted separately, if status responses need it: the leaf index of a Merkle task.
  remainder bytea,
  storage_bytes integer NOT NULL
    GENERATED ALWAYS AS (128 + coalesce(octet_length(ciphertext), 0) + coalesce(octet_length(remainder), 0)) STORED
);
ALTER TABLE task_inputs ALTER COLUMN ciphertext SET STORAGE EXTERNAL;
CREATE INDEX task_inputs_ended_at_idx ON task_inputs (ended_at) WHERE ended_at IS NOT NULL;

-- Rejects inputs that are not encrypted with this database's task key. A process can still have another key in its
-- cache after the database is replaced or restored.
CREATE FUNCTION zkraft_check_input_key() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF EXISTS (SELECT FROM inserted WHERE substring(ciphertext FROM 2 FOR 8) IS DISTINCT FROM
      (SELECT fingerprint FROM data_keys WHERE id = '00000000-0000-0000-0000-000000000000')) THEN
    RAISE EXCEPTION 'a task input is not encrypted with the task key of this database' USING ERRCODE = 'ZKKEY';
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER task_inputs_check_key AFTER INSERT ON task_inputs REFERENCING NEW TABLE AS inserted
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_check_input_key();

-- The event history of each task, written in the same statement as the task's row.
CREATE TABLE task_events (
  task_id uuid NOT NULL,
  -- The cluster generation. Log indexes can repeat after a cluster is recovered.
  generation bigint NOT NULL CHECK (generation >= 1),
  log_index bigint NOT NULL CHECK (log_index >= 1),
  kind text NOT NULL CHECK (char_length(kind) BETWEEN 1 AND 64),
  at timestamptz(3) NOT NULL,
  attempt integer NOT NULL CHECK (attempt >= 0),
  worker_id text CHECK (char_length(worker_id) BETWEEN 1 AND 128),
  code text CHECK (char_length(code) BETWEEN 1 AND 64),
  message text CHECK (char_length(message) <= 4096),
  request_id text NOT NULL CHECK (char_length(request_id) BETWEEN 1 AND 256),
  PRIMARY KEY (task_id, generation, log_index, kind)
);

-- A task can be preempted any number of times, so its history keeps only the latest preempted lease of each attempt.
CREATE FUNCTION zkraft_forget_preemption() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM task_events old_event USING task_events preempted
  WHERE preempted.task_id = NEW.task_id AND preempted.kind = 'preempted' AND preempted.attempt = NEW.attempt
    AND (preempted.generation, preempted.log_index) < (NEW.generation, NEW.log_index)
    AND old_event.task_id = NEW.task_id AND old_event.attempt = NEW.attempt
    AND (old_event.generation, old_event.log_index) <= (preempted.generation, preempted.log_index);
  RETURN NULL;
END $$;
CREATE TRIGGER task_events_preempted AFTER INSERT ON task_events FOR EACH ROW
  WHEN (NEW.kind = 'preempted') EXECUTE FUNCTION zkraft_forget_preemption();

-- An owner's idempotency key identifies one task or batch. body_hash detects reuse with a different request.
CREATE TABLE idempotency_keys (
  owner text NOT NULL,
  key text NOT NULL CHECK (char_length(key) BETWEEN 1 AND 128),
  body_hash bytea NOT NULL CHECK (octet_length(body_hash) = 32),
  task_id uuid REFERENCES tasks (id) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
  created_at timestamptz(3) NOT NULL DEFAULT now(),
  batch_id uuid REFERENCES batches (id) ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
  storage_bytes integer NOT NULL GENERATED ALWAYS AS (384 + 2 * octet_length(key)) STORED,
  PRIMARY KEY (owner, key),
  CONSTRAINT idempotency_keys_target_check CHECK (num_nonnulls(task_id, batch_id) = 1)
);
CREATE INDEX idempotency_keys_task_id_idx ON idempotency_keys (task_id);
CREATE INDEX idempotency_keys_batch_id_idx ON idempotency_keys (batch_id) WHERE batch_id IS NOT NULL;

-- A single row: the Raft cluster that owns this database, and the last log index projected into it.
CREATE TABLE cluster (
  singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
  cluster_id text NOT NULL CHECK (char_length(cluster_id) BETWEEN 1 AND 128),
  generation bigint NOT NULL DEFAULT 1 CHECK (generation >= 1),
  cursor bigint NOT NULL DEFAULT 0 CHECK (cursor >= 0),
  -- For each task kind, the memory in bytes of the largest eligible worker. NULL until a leader has written it.
  capacity jsonb,
  claimed_at timestamptz(3) NOT NULL DEFAULT now()
);

-- A single row: the Raft members and the workers, as the leader last described them. The type is json, because jsonb
-- rejects some strings that a worker can send.
CREATE TABLE cluster_status (
  singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
  generation bigint NOT NULL,
  term bigint NOT NULL,
  status json NOT NULL,
  updated_at timestamptz(3) NOT NULL DEFAULT now()
);

-- What each coordinator and gateway last reported about its certificates and its clock, for the diagnosis.
CREATE TABLE service_reports (
  role text CHECK (role IN ('coordinator', 'gateway')),
  name text,
  report jsonb NOT NULL,
  updated_at timestamptz(3) NOT NULL DEFAULT now(),
  PRIMARY KEY (role, name)
);

-- Requests about workers and invitations, from a gateway to the leader. The leader can claim a request once, until it
-- expires, and then stores its response. The gateway deletes the row.
CREATE TABLE worker_requests (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  action text NOT NULL,
  args json NOT NULL,
  expires_at timestamptz(3) NOT NULL,
  is_claimed boolean NOT NULL DEFAULT false,
  response json
);

-- Outcomes and queue lengths per owner, in buckets that are kept for a day. The empty owner has the totals. Everything is
-- counted twice, in buckets of 10 and of 300 seconds.
CREATE TABLE task_statistics (
  owner text NOT NULL,
  bucket timestamptz NOT NULL,
  completed integer NOT NULL,
  failed integer NOT NULL,
  cancelled integer NOT NULL,
  -- Time from submission to completion of the completed tasks.
  latency_sum_ms double precision NOT NULL,
  latency_max_ms double precision,
  -- The counts of all bins in one number; see latency-histogram.ts.
  latency_histogram numeric NOT NULL DEFAULT 0,
  seconds integer NOT NULL DEFAULT 10,
  PRIMARY KEY (owner, seconds, bucket)
);
CREATE INDEX task_statistics_bucket_idx ON task_statistics (bucket);

CREATE TABLE queue_samples (
  owner text NOT NULL,
  bucket timestamptz NOT NULL,
  -- The latest sample in the bucket. It holds until the owner's next row.
  pending integer NOT NULL,
  running integer NOT NULL,
  pending_max integer NOT NULL,
  running_max integer NOT NULL,
  seconds integer NOT NULL DEFAULT 10,
  PRIMARY KEY (owner, seconds, bucket)
);
CREATE INDEX queue_samples_bucket_idx ON queue_samples (bucket);

-- The unfinished tasks of each owner and circuit version. As in owner_storage, a total is spread over several rows, so
-- that counting never waits, and a row's values can be negative. The leader merges the rows when it samples them.
CREATE TABLE task_counts (
  owner text NOT NULL,
  circuit_digest bytea NOT NULL,
  slot bigint GENERATED ALWAYS AS IDENTITY,
  pending integer NOT NULL,
  -- Assigned or in progress.
  running integer NOT NULL,
  -- The time from which the owner's queue needs a new sample.
  due_at timestamptz NOT NULL DEFAULT now(),
  PRIMARY KEY (owner, circuit_digest, slot)
);

-- Adds to a row that no other transaction has locked, or else to a new row. A cached plan must not depend on the size of
-- the table. The newest row comes first, because a backup's snapshot keeps every version of the rows that were merged.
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

-- Counts the rows of one statement, with one update for each owner and circuit version.
CREATE FUNCTION zkraft_count_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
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
CREATE TRIGGER tasks_queue_inserted AFTER INSERT ON tasks REFERENCING NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_tasks();
CREATE TRIGGER tasks_queue_updated AFTER UPDATE ON tasks REFERENCING OLD TABLE AS replaced NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_tasks();
CREATE TRIGGER tasks_queue_deleted AFTER DELETE ON tasks REFERENCING OLD TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_tasks();
-- The scheduler finds owners through the counts, so they must also follow a manual repair or import that disables the
-- other triggers with session_replication_role.
ALTER TABLE tasks ENABLE ALWAYS TRIGGER tasks_queue_inserted, ENABLE ALWAYS TRIGGER tasks_queue_updated,
  ENABLE ALWAYS TRIGGER tasks_queue_deleted;

-- Enforces what the projection also checks: terminal tasks are immutable, and a fence never decreases.
CREATE FUNCTION zkraft_check_task_update() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF OLD.status IN ('completed', 'failed', 'cancelled') THEN
    RAISE EXCEPTION 'task % is % and cannot change', OLD.id, OLD.status
      USING ERRCODE = 'check_violation', CONSTRAINT = 'tasks_terminal_check';
  END IF;
  IF (NEW.fence_generation, NEW.fence_index) < (OLD.fence_generation, OLD.fence_index) THEN
    RAISE EXCEPTION 'the fence of task % cannot decrease', OLD.id
      USING ERRCODE = 'check_violation', CONSTRAINT = 'tasks_fence_check';
  END IF;
  RETURN NEW;
END $$;
-- The function is called only to raise its error.
CREATE TRIGGER tasks_check_update BEFORE UPDATE ON tasks FOR EACH ROW
  WHEN (OLD.status IN ('completed', 'failed', 'cancelled')
    OR (NEW.fence_generation, NEW.fence_index) < (OLD.fence_generation, OLD.fence_index))
  EXECUTE FUNCTION zkraft_check_task_update();

-- Indexes the trees of new tasks, and sends one notification for each owner that has new tasks.
--
-- Fired by `insertTasks` in src/store/tasks/insert-batcher.ts, `prepareInsert` in src/store/tasks/batches.ts and
-- `TaskSuccessors.#insert` in src/store/tasks/successors.ts. The leader receives the notification through
-- `PgSchedulingStore.onInserted` in src/store/tasks/scheduling.ts, and continues with
-- `Scheduler.inserted` in src/coordinator/scheduler/scheduler.ts.
CREATE FUNCTION zkraft_add_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO task_trees SELECT inserted.id, tree.id, min(tree.version)
  FROM inserted, jsonb_to_recordset(trees) AS tree (id uuid, version bigint) WHERE trees IS NOT NULL GROUP BY 1, 2;
  PERFORM pg_notify('zkraft_task_inserted', owner) FROM (SELECT DISTINCT owner FROM inserted) AS owners;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_inserted AFTER INSERT ON tasks REFERENCING NEW TABLE AS inserted
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_add_tasks();

-- Erases the inputs of the tasks that a statement has completed, and starts the retention time of the remainders and of
-- the inputs of failed and cancelled tasks. Releases the tree versions of all those tasks. A cached plan must not depend
-- on the size of the table.
--
-- Fired by `PgSchedulingStore.project` in src/store/tasks/scheduling.ts.
CREATE FUNCTION zkraft_end_inputs() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  completed uuid[] := ARRAY(SELECT id FROM changed WHERE status = 'completed');
  unsuccessful uuid[] := ARRAY(SELECT id FROM changed WHERE status IN ('failed', 'cancelled'));
  with_trees uuid[] := ARRAY(
    SELECT id FROM changed WHERE trees IS NOT NULL AND status IN ('completed', 'failed', 'cancelled'));
BEGIN
  IF with_trees <> '{}' THEN
    UPDATE task_trees SET retained_version = NULL WHERE task_id = ANY (with_trees);
  END IF;
  IF completed <> '{}' THEN
    DELETE FROM task_inputs WHERE task_id = ANY (completed) AND remainder IS NULL;
    UPDATE task_inputs SET ended_at = now(), ciphertext = NULL WHERE task_id = ANY (completed);
  END IF;
  IF unsuccessful <> '{}' THEN
    UPDATE task_inputs SET ended_at = now() WHERE task_id = ANY (unsuccessful);
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_end_inputs AFTER UPDATE ON tasks REFERENCING NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_end_inputs();

-- Tells the leader to read the cancellation requests.
--
-- Fired by `TaskControl.requestCancel` in src/store/tasks/control.ts and
-- `BatchStore.requestCancel` in src/store/tasks/batches.ts. The leader receives the notification through
-- `PgSchedulingStore.onCancelRequested` in src/store/tasks/scheduling.ts.
CREATE FUNCTION zkraft_notify_cancel() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  PERFORM pg_notify('zkraft_task_cancel', '');
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_cancel_requested AFTER UPDATE OF cancel_requested_at ON tasks FOR EACH ROW
  WHEN (OLD.cancel_requested_at IS NULL AND NEW.cancel_requested_at IS NOT NULL)
  EXECUTE FUNCTION zkraft_notify_cancel();

-- Deletes the rows that belong to deleted tasks. A cached plan must not depend on the size of the table.
--
-- Foreign keys would run a query for each row. Their checks are not needed: the statement that inserts a task also inserts
-- its input and its trees, and the projection adds events only to a task that cannot be deleted meanwhile.
CREATE FUNCTION zkraft_delete_task_parts() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  ids uuid[] := ARRAY(SELECT id FROM removed);
BEGIN
  IF ids <> '{}' THEN
    DELETE FROM task_trees WHERE task_id = ANY (ids);
    DELETE FROM task_inputs WHERE task_id = ANY (ids);
    DELETE FROM task_events WHERE task_id = ANY (ids);
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_deleted AFTER DELETE ON tasks REFERENCING OLD TABLE AS removed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_delete_task_parts();

-- Notifications: each owner's events, and the webhooks that receive them.

CREATE TABLE events (
  owner text NOT NULL,
  -- Numbers the owner's events from 1, without gaps.
  seq bigint NOT NULL,
  created_at timestamptz NOT NULL DEFAULT now(),
  -- task, batch or item. For a batch, task_id is the batch's ID. Not a foreign key: an event can outlive its task.
  subject text NOT NULL,
  status text NOT NULL,
  task_id uuid NOT NULL,
  circuit_id text NOT NULL,
  batch_id uuid,
  position integer,
  error_code text,
  metadata jsonb,
  storage_bytes integer NOT NULL GENERATED ALWAYS AS (320 + coalesce(octet_length(metadata::text), 0)) STORED,
  PRIMARY KEY (owner, seq)
);
CREATE INDEX events_created_at_idx ON events (owner, created_at, seq);

-- Counts the tasks that a statement has finished in their batches, wakes the waiters of both, and adds an event for each
-- finished task and batch. A terminal row cannot be updated, so every terminal row in "changed" is new.
--
-- An event is numbered from its predecessor, which must therefore be committed: readers see events in the order of
-- their numbers. A sequence would not guarantee that. The lock on the cluster row serializes the writers.
--
-- Fired by `PgSchedulingStore.project` in src/store/tasks/scheduling.ts. Each gateway receives the notifications:
-- - zkraft_task_done wakes long polls through `TerminalWaiters.#wake` in src/store/tasks/terminal-waiters.ts.
-- - zkraft_event wakes event streams and webhooks through `EventStore.watch` in src/store/notifications/events.ts.
CREATE FUNCTION zkraft_finish_tasks() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  finished record;
  owners text[] := '{}';
  ended_batches uuid[] := '{}';
  batch_status text;
BEGIN
  PERFORM pg_notify('zkraft_task_done', id::text) FROM changed WHERE status IN ('completed', 'failed', 'cancelled');
  FOR finished IN
    SELECT owner, batch_id, count(*) AS tasks, max(completed_at) AS at,
      count(*) FILTER (WHERE status = 'completed') AS completed, count(*) FILTER (WHERE status = 'failed') AS failed,
      count(*) FILTER (WHERE status = 'cancelled') AS cancelled
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled') GROUP BY owner, batch_id
  LOOP
    owners := owners || finished.owner;
    PERFORM pg_notify('zkraft_event', finished.owner);
    CONTINUE WHEN finished.batch_id IS NULL;
    UPDATE batches SET
      completed = completed + finished.completed, failed = failed + finished.failed, cancelled = cancelled + finished.cancelled,
      last_proof_at = CASE WHEN finished.completed > 0 THEN now() ELSE last_proof_at END,
      ended_at = CASE WHEN completed + failed + cancelled + finished.tasks = size THEN coalesce(finished.at, now()) END
    WHERE id = finished.batch_id RETURNING status INTO batch_status;
    IF batch_status <> 'open' THEN
      ended_batches := ended_batches || finished.batch_id;
    END IF;
    PERFORM pg_notify('zkraft_task_done', finished.batch_id::text);
  END LOOP;
  IF owners = '{}' THEN
    RETURN NULL;
  END IF;
  -- Read each owner's last number once. A later search would pass all the events that this statement has added.
  WITH latest AS MATERIALIZED (
    SELECT name AS owner, coalesce((SELECT seq FROM events WHERE owner = name ORDER BY seq DESC LIMIT 1), 0) AS seq
    FROM unnest(owners) AS name GROUP BY name
  )
  INSERT INTO events (owner, seq, subject, status, task_id, circuit_id, batch_id, position, error_code, metadata)
  SELECT owner, seq + row_number() OVER (PARTITION BY owner ORDER BY fence_index NULLS LAST, position, id),
    subject, status, id, circuit_id, batch_id, position, error_code, metadata
  FROM latest JOIN (
    SELECT owner, fence_index, CASE WHEN batch_id IS NULL THEN 'task' ELSE 'item' END AS subject, status, id,
      circuit_id, batch_id, position, error_code, metadata
    FROM changed WHERE status IN ('completed', 'failed', 'cancelled')
    UNION ALL
    SELECT owner, NULL, 'batch', status, id, circuit_id, NULL, NULL, NULL,
      (SELECT metadata FROM tasks WHERE batch_id = batches.id ORDER BY position LIMIT 1)
    FROM batches WHERE id = ANY (ended_batches)
  ) AS ended USING (owner);
  RETURN NULL;
END $$;
CREATE TRIGGER tasks_done AFTER UPDATE ON tasks REFERENCING NEW TABLE AS changed
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_finish_tasks();

CREATE TABLE webhooks (
  id uuid PRIMARY KEY,
  owner text NOT NULL CHECK (char_length(owner) BETWEEN 1 AND 256),
  -- Keyed hash of the Idempotency-Key of the request that created the webhook, if any.
  creation_key_hash bytea,
  -- The URL and the signing secrets, encrypted with the task key.
  endpoint bytea NOT NULL,
  event_types text[] NOT NULL,
  description text NOT NULL,
  enabled boolean NOT NULL,
  -- The last of the owner's events for which deliveries have been created.
  event_seq bigint NOT NULL,
  created_at timestamptz(3) NOT NULL DEFAULT now()
);
CREATE INDEX webhooks_owner_idx ON webhooks (owner);

CREATE TABLE webhook_deliveries (
  id uuid PRIMARY KEY,
  seq bigint GENERATED ALWAYS AS IDENTITY,
  -- Not a foreign key, so that deleting a webhook is fast. Maintenance deletes its deliveries.
  webhook_id uuid NOT NULL,
  owner text NOT NULL,
  body text NOT NULL,
  status text NOT NULL DEFAULT 'pending' CHECK (status IN ('pending', 'succeeded', 'failed')),
  attempt_count integer NOT NULL DEFAULT 0,
  attempts jsonb NOT NULL DEFAULT '[]',
  created_at timestamptz(3) NOT NULL DEFAULT now(),
  -- The start of the retry period.
  queued_at timestamptz(3) NOT NULL DEFAULT now(),
  -- Not rounded to milliseconds, which could put a new delivery in the future for a gateway that is notified at once.
  next_attempt_at timestamptz DEFAULT now(),
  -- Set while a gateway makes an attempt.
  lease_expires_at timestamptz(3),
  finished_at timestamptz(3),
  storage_bytes integer NOT NULL GENERATED ALWAYS AS (1024 + octet_length(body)) STORED,
  CONSTRAINT webhook_deliveries_pending_check CHECK ((status = 'pending') = (next_attempt_at IS NOT NULL))
);
CREATE INDEX webhook_deliveries_webhook_idx ON webhook_deliveries (webhook_id, seq);
CREATE INDEX webhook_deliveries_unsuccessful_idx ON webhook_deliveries (status, webhook_id, seq) WHERE status <> 'succeeded';
CREATE INDEX webhook_deliveries_queue_idx ON webhook_deliveries (owner, next_attempt_at, seq)
  WHERE next_attempt_at IS NOT NULL;
CREATE INDEX webhook_deliveries_finished_at_idx ON webhook_deliveries (finished_at) WHERE finished_at IS NOT NULL;

-- The operator's settings for an owner. An owner without a row has weight 1, and a NULL limit is the gateway's default.
CREATE TABLE owners (
  owner text PRIMARY KEY CHECK (char_length(owner) BETWEEN 1 AND 256),
  weight integer NOT NULL DEFAULT 1 CHECK (weight BETWEEN 1 AND 1000),
  -- Whether the owner's tasks go only to workers whose invitation names the owner.
  dedicated_workers boolean NOT NULL DEFAULT false,
  pending_proofs_max integer CHECK (pending_proofs_max >= 0),
  daily_proofs_max integer CHECK (daily_proofs_max >= 0)
);

-- Finished tasks by owner and UTC day. The projection adds to these totals, and deleting tasks does not change them.
CREATE TABLE owner_usage (
  owner text NOT NULL,
  day date NOT NULL,
  proofs bigint NOT NULL,
  failed bigint NOT NULL,
  cancelled bigint NOT NULL,
  proving_ms bigint NOT NULL,
  PRIMARY KEY (owner, day)
);
CREATE INDEX owner_usage_day_idx ON owner_usage (day);

-- API keys and the audit log.

CREATE TABLE api_keys (
  id uuid PRIMARY KEY,
  -- The owner that the key authenticates. Several keys can share a name, which allows key rotation.
  name text NOT NULL CHECK (name ~ '^[A-Za-z0-9._-]{1,64}$'),
  -- SHA-256 of the key. The key itself is never stored.
  hash bytea NOT NULL UNIQUE CHECK (octet_length(hash) = 32),
  scopes text[] NOT NULL,
  created_at timestamptz(3) NOT NULL DEFAULT now(),
  expires_at timestamptz(3),
  revoked_at timestamptz(3),
  last_used_at timestamptz(3),
  -- Whether the key came from auth.first_key_sha256. Such a row is never pruned, or a restart would undo its revocation.
  is_first boolean NOT NULL DEFAULT false,
  CONSTRAINT api_keys_scopes_check CHECK (
    cardinality(scopes) >= 1 AND array_position(scopes, NULL) IS NULL
    AND scopes <@ ARRAY['submit', 'read', 'cancel', 'trees', 'leaves', 'circuits', 'webhooks', 'admin', 'access']),
  CONSTRAINT api_keys_expiry_check CHECK (expires_at > created_at)
);
CREATE INDEX api_keys_created_at_idx ON api_keys (created_at, id);

CREATE TABLE audit (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  at timestamptz(3) NOT NULL DEFAULT now(),
  actor text NOT NULL CHECK (char_length(actor) BETWEEN 1 AND 256),
  -- subject.verb, such as task.submit.
  action text NOT NULL CHECK (action ~ '^[a-z_]{1,32}\.[a-z_]{1,32}$'),
  target text NOT NULL CHECK (char_length(target) BETWEEN 1 AND 256),
  request_id text NOT NULL CHECK (char_length(request_id) BETWEEN 1 AND 256),
  detail jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(detail) = 'object' AND octet_length(detail::text) <= 4096),
  -- The row counts against the quota of the owner that has the actor's name.
  owner text NOT NULL GENERATED ALWAYS AS (actor) STORED,
  storage_bytes integer NOT NULL GENERATED ALWAYS AS (greatest(512, 384 + octet_length(detail::text))) STORED
);
-- The target and the request ID have no index. No query of zkraft needs one, and random keys would make most submissions
-- write two more pages to the WAL.

-- Audit rows cannot be updated. Deletion is allowed, for pruning.
CREATE FUNCTION zkraft_reject_audit_update() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'an audit row cannot change' USING ERRCODE = 'check_violation', CONSTRAINT = 'audit_append_only_check';
END $$;
CREATE TRIGGER audit_reject_update BEFORE UPDATE ON audit FOR EACH ROW EXECUTE FUNCTION zkraft_reject_audit_update();

-- Stored Merkle trees. Roots, updates and pages are encrypted with the tree's data key.

CREATE TABLE trees (
  id uuid PRIMARY KEY,
  owner text NOT NULL CHECK (char_length(owner) BETWEEN 1 AND 256),
  name text CHECK (char_length(name) BETWEEN 1 AND 64),
  -- A fixed tree has a depth and a zero value, a sparse tree has only a depth, and a lean tree has neither.
  depth smallint CHECK (depth BETWEEN 1 AND 254),
  zero_value bytea CHECK (octet_length(zero_value) = 32),
  public_leaves boolean NOT NULL,
  prove_transitions boolean NOT NULL,
  -- Hexadecimal digests of the circuit versions that transition proofs may use. NULL allows all default versions.
  circuit_versions text[],
  version bigint NOT NULL DEFAULT 0,
  oldest_version bigint NOT NULL DEFAULT 0,
  storage_bytes bigint NOT NULL CHECK (storage_bytes >= 0),
  -- Keyed hash of the owner and the idempotency key of the request that created the tree.
  creation_key_hash bytea UNIQUE,
  created_at timestamptz(3) NOT NULL DEFAULT now(),
  -- A deleted tree has no data key. Its row remains until its other rows and its tasks' inputs have been removed.
  deleted_at timestamptz(3),
  UNIQUE (owner, name),
  CONSTRAINT trees_shape_check CHECK (zero_value IS NULL OR (depth IS NOT NULL AND depth <= 32)),
  CONSTRAINT trees_transitions_check CHECK (public_leaves OR NOT prove_transitions),
  CONSTRAINT trees_version_check CHECK (oldest_version BETWEEN 0 AND version)
);
CREATE INDEX trees_deleted_at_idx ON trees (deleted_at) WHERE deleted_at IS NOT NULL;

-- What each owner has used of its reserve for removing leaves beyond its quotas.
CREATE TABLE removal_reserves (
  owner text PRIMARY KEY,
  -- The stored bytes above which the reserve starts, and the bytes that removals have added above them.
  base_bytes bigint NOT NULL,
  bytes bigint NOT NULL,
  -- The proofs that removals have added on one UTC day.
  proofs integer NOT NULL,
  day date NOT NULL
);

CREATE TABLE tree_versions (
  tree_id uuid NOT NULL REFERENCES trees (id) ON DELETE CASCADE,
  version bigint NOT NULL,
  size integer NOT NULL CHECK (size BETWEEN 0 AND 16777216),
  root bytea NOT NULL,
  -- A keyed hash of the root, with which a request can select a version.
  root_tag bytea,
  -- The owner's position in the source of the leaves, encrypted.
  cursor bytea,
  change_type text NOT NULL CHECK (change_type IN ('create', 'append', 'update', 'truncate', 'entries', 'rollback')),
  change_count integer NOT NULL,
  -- The version that a rollback restored.
  to_version bigint,
  -- In an intermediate version of a sync, the last version before that sync.
  sync_base bigint,
  -- The sum of change_count over this version and all earlier versions that no rollback has undone.
  sequence bigint NOT NULL,
  -- The chain that was submitted with the change. Not a foreign key: the chain can be deleted.
  transition_id uuid,
  -- True from the submission of that chain until any chain that covers this version has completed.
  needs_proof boolean NOT NULL,
  updates bytea,
  -- The pages that this version wrote. Their previous rows are needed only by earlier versions.
  pages integer[] NOT NULL,
  -- Keyed hashes of the idempotency key and of the request.
  key_hash bytea,
  request_hash bytea,
  created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  -- Set on a pruned version that remains only as an idempotency record.
  pruned_at timestamptz(3),
  PRIMARY KEY (tree_id, version)
);
ALTER TABLE tree_versions ALTER COLUMN updates SET STORAGE EXTERNAL;
CREATE UNIQUE INDEX tree_versions_key_hash_key ON tree_versions (key_hash) WHERE key_hash IS NOT NULL;
CREATE INDEX tree_versions_root_tag_idx ON tree_versions (root_tag, version) WHERE root_tag IS NOT NULL;
CREATE INDEX tree_versions_pruned_at_idx ON tree_versions (pruned_at) WHERE pruned_at IS NOT NULL;
CREATE INDEX tree_versions_needs_proof_idx ON tree_versions (tree_id, version) WHERE needs_proof;

-- Marks the versions that a completed chain covers as proved, which releases them for pruning.
CREATE FUNCTION zkraft_complete_chain() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE tree_versions SET needs_proof = false
  WHERE tree_id = (NEW.trees #>> '{0,id}')::uuid AND needs_proof
    AND version > NEW.from_version AND version <= (NEW.trees #>> '{0,version}')::bigint;
  RETURN NULL;
END $$;
CREATE TRIGGER batches_chain_completed AFTER UPDATE OF completed ON batches FOR EACH ROW
  WHEN (NEW.from_version IS NOT NULL AND NEW.completed = NEW.size) EXECUTE FUNCTION zkraft_complete_chain();

-- This table has no foreign key, which would add a query for each imported row. Writers lock the tree's row.
-- A page row is valid from its version until the next version of the same page. An empty row ends a page. The rows with
-- negative IDs are the lookup index, which holds keyed tags of the leaves.
-- Content that is not empty starts with a format byte.
CREATE TABLE tree_pages (
  tree_id uuid NOT NULL,
  version bigint NOT NULL,
  page_id integer NOT NULL,
  -- In a row that a rollback copied, the version for which the content was encrypted.
  origin bigint,
  content bytea NOT NULL,
  PRIMARY KEY (tree_id, page_id, version)
);
ALTER TABLE tree_pages ALTER COLUMN content SET STORAGE EXTERNAL;

-- The bytes of each owner's tasks and logs, for the storage quota: the sums of the storage_bytes columns of the tables
-- below. A constant in such a column stands for the rest of the row and its index entries. An owner's totals are spread
-- over several rows, so a row's values can be negative.
CREATE TABLE owner_storage (
  owner text NOT NULL,
  slot bigint GENERATED ALWAYS AS IDENTITY,
  task_bytes bigint NOT NULL,
  log_bytes bigint NOT NULL,
  PRIMARY KEY (owner, slot)
);

-- Adds to a row that no other transaction has locked, or else to a new row. Counting therefore never waits: it cannot
-- deadlock, and a stalled gateway cannot block the projection. An owner has as many rows as it had concurrent writers.
CREATE FUNCTION zkraft_add_storage(who text, is_log boolean, bytes bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  of_tasks bigint := CASE WHEN is_log THEN 0 ELSE bytes END;
BEGIN
  UPDATE owner_storage SET task_bytes = task_bytes + of_tasks, log_bytes = log_bytes + bytes - of_tasks
  WHERE owner = who AND slot = (SELECT slot FROM owner_storage WHERE owner = who LIMIT 1 FOR UPDATE SKIP LOCKED);
  IF NOT FOUND THEN
    INSERT INTO owner_storage (owner, task_bytes, log_bytes) VALUES (who, of_tasks, bytes - of_tasks);
  END IF;
END $$;

-- Counts the rows of one statement, with one update for each owner. The argument is "task" or "log".
CREATE FUNCTION zkraft_count_storage() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  is_log boolean := TG_ARGV[0] = 'log';
BEGIN
  IF TG_OP = 'INSERT' THEN
    PERFORM zkraft_add_storage(owner, is_log, sum(storage_bytes)) FROM added GROUP BY owner;
  ELSIF TG_OP = 'DELETE' THEN
    PERFORM zkraft_add_storage(owner, is_log, -sum(storage_bytes)) FROM removed GROUP BY owner;
  ELSE
    PERFORM zkraft_add_storage(owner, is_log, sum(bytes))
    FROM (SELECT owner, storage_bytes AS bytes FROM added UNION ALL SELECT owner, -storage_bytes FROM removed) AS changes
    GROUP BY owner HAVING sum(bytes) <> 0;
  END IF;
  RETURN NULL;
END $$;

DO $$
DECLARE
  counted record;
BEGIN
  FOR counted IN SELECT * FROM (VALUES
    ('tasks', 'task'), ('task_inputs', 'task'), ('idempotency_keys', 'task'),
    ('audit', 'log'), ('events', 'log'), ('webhook_deliveries', 'log'), ('circuit_registrations', 'log')
  ) AS tables (name, kind) LOOP
    EXECUTE format('CREATE TRIGGER %1$s_count_inserted AFTER INSERT ON %1$I REFERENCING NEW TABLE AS added
      FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_storage(%2$L)', counted.name, counted.kind);
    EXECUTE format('CREATE TRIGGER %1$s_count_deleted AFTER DELETE ON %1$I REFERENCING OLD TABLE AS removed
      FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_storage(%2$L)', counted.name, counted.kind);
  END LOOP;
END $$;
-- Only an input's size can change.
CREATE TRIGGER task_inputs_count_updated AFTER UPDATE ON task_inputs REFERENCING OLD TABLE AS removed NEW TABLE AS added
  FOR EACH STATEMENT EXECUTE FUNCTION zkraft_count_storage('task');

-- Makes the current transaction's commit wait until a synchronous standby has all earlier commits. Only a transaction
-- that writes WAL waits, so one that has written nothing locks a row.
CREATE FUNCTION zkraft_await_standby() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('synchronous_standby_names') <> '' AND pg_current_xact_id_if_assigned() IS NULL
    AND current_setting('transaction_read_only') = 'off' THEN
    PERFORM FROM schema_migrations ORDER BY version LIMIT 1 FOR KEY SHARE;
  END IF;
END $$;
