/**
 * SQL that gives a database the rows of a network that has run for a month. The owner `big` has half of everything, and
 * 999 others share the rest. Rows are stored in the order of their times, as a network writes them. Encrypted columns
 * hold filler.
 */
import type { Client } from 'pg';
import { scaled } from '../support/scale.ts';

const FINISHED = scaled(20_000, 1_000_000);
export const PENDING = FINISHED / 5;
/** A third of them belong to `big`, which is then at its limit. */
const CIRCUIT_VERSIONS = scaled(600, 30_000);
const TREES = scaled(100, 2_700);
/** Owners that had outcomes and a changing queue in every bucket of the last day. */
const BUSY_OWNERS = scaled(2, 50);

/** The rows that the test has made through the API, and that the old rows refer to. */
export interface Seeds {
  readonly circuitId: string;
  readonly circuitDigest: string;
  readonly payload: object;
  readonly treeId: string;
  readonly webhookId: string;
}

const series = (count: number): string => `generate_series(0, ${count - 1}) AS n`;
const ownerOf = (n: string, big = `${n} % 2 = 0`): string =>
  `CASE WHEN ${big} THEN 'big' ELSE 'o' || ${n} / 3 % 999 END`;
const hash = (text: string): string => `sha256((${text})::text::bytea)`;
const uuid = (text: string): string => `md5((${text})::text)::uuid`;
const filler = (bytes: number): string => `decode(repeat('00', ${bytes}), 'hex')`;
/** Spreads `count` rows over a period that ends now. */
const timeOf = (n: string, count: number, period: string): string =>
  `now() - interval '${period}' * (1 - (${n})::float8 / ${count})`;

/**
 * Runs of 100 tasks alternate between single tasks and one batch. `first` is the first task of a submission. A quarter
 * of the tasks have metadata. Each owner also uses 100 circuits of its own. As in a real network, no two circuits of
 * an owner have the same digest. The items of a third of the batches have their own values, as an earlier release wrote them.
 */
function tasks(seeds: Seeds, from: number, count: number, period: string, status: string): string {
  const common = `owner, ${hash('first')}, circuit_id, circuit_digest, 5, at`;
  const columns =
    'owner, content_hash, circuit_id, circuit_digest, priority, created_at, request_id, payload, group_key';
  const request = `${uuid('-first')}::text`;
  const valuesIf = (condition: string): string =>
    `CASE WHEN ${condition} THEN '${JSON.stringify(seeds.payload)}'::jsonb END, CASE WHEN ${condition} THEN ${hash('first')} END`;
  const idInBatch = (number: string): string =>
    `(left(md5('batch' || first), 28) || lpad(to_hex(${number}), 4, '0'))::uuid`;
  return `
CREATE TEMP TABLE plan AS
SELECT *, ${ownerOf('first', 'n / 200 % 2 = 0')} AS owner, ${timeOf(`first - ${from}`, count, period)} AS at, ${status} AS status,
  CASE WHEN n / 400 % 5 > 0 OR ${from} > 0 THEN '${seeds.circuitId}' ELSE 'c' || own END AS circuit_id,
  CASE WHEN n / 400 % 5 > 0 OR ${from} > 0 THEN '\\x${seeds.circuitDigest}' ELSE ${hash(`'manifest' || 3 * own`)} END AS circuit_digest,
  CASE WHEN is_item THEN ${idInBatch('0')} END AS batch_id, is_item AND first % 3 > 0 AS inherits,
  CASE WHEN is_item THEN ${idInBatch('n - first + 1')} ELSE ${uuid('n')} END AS id,
  CASE WHEN n / 400 % 4 = 0 THEN jsonb_build_object('env', 'production', 'order', first::text) END AS metadata
FROM (SELECT n, n / 100 % 2 = 1 AS is_item, n - n / 100 % 2 * (n % 100) AS first
      FROM generate_series(${from}, ${from + count - 1}) AS n) AS numbered,
  LATERAL (SELECT (first + n / 2000) % 100 AS own) AS circuit;
INSERT INTO batches (id, ${columns}, size, completed, failed, cancelled, ended_at)
SELECT batch_id, ${common}, ${request}, ${valuesIf('inherits')}, 100, 100 * (status = 'completed')::int, 100 * (status = 'failed')::int,
  100 * (status = 'cancelled')::int, CASE WHEN status <> 'pending' THEN at END FROM plan WHERE is_item AND n = first;
INSERT INTO tasks (id, ${columns}, fresh, batch_id, position, metadata, status, completed_at, proof,
  public_signals, error_code)
SELECT id, ${common}, CASE WHEN NOT inherits THEN ${request} END, ${valuesIf('NOT inherits')},
  is_item, batch_id, CASE WHEN is_item THEN n - first END,
  metadata, status, CASE WHEN status <> 'pending' THEN at END, CASE WHEN status = 'completed' THEN ${filler(256)} END,
  CASE WHEN status = 'completed' THEN ${filler(64)} END, CASE WHEN status = 'failed' THEN 'attempts_exhausted' END FROM plan;
INSERT INTO metadata_index
SELECT zkraft_metadata_tag(owner, key, value), at, id, CASE WHEN n = first THEN coalesce(batch_id, id) END
FROM plan, jsonb_each_text(metadata);
INSERT INTO task_inputs (task_id, owner, ended_at, ciphertext)
SELECT id, owner, CASE WHEN status <> 'pending' THEN at END, ${filler(200)} FROM plan WHERE at > now() - interval '26 hours';
INSERT INTO task_events SELECT id, 1, n + 1, status, at, 1, NULL, NULL, NULL, 'r' FROM plan WHERE status <> 'pending';
INSERT INTO audit (at, actor, action, target, request_id)
SELECT at, owner, 'task.submit', coalesce(batch_id, id), ${uuid('-first')} FROM plan WHERE n = first;
INSERT INTO idempotency_keys (owner, key, body_hash, task_id) SELECT owner, n, ${hash('n')}, id FROM plan WHERE n % 200 < 10;
INSERT INTO events (owner, seq, created_at, subject, status, task_id, circuit_id, metadata)
SELECT owner, row_number() OVER (PARTITION BY owner ORDER BY n), at, 'task', status, id, circuit_id, metadata
FROM plan WHERE status <> 'pending' AND at > now() - interval '26 hours' ORDER BY n;
DROP TABLE plan`;
}

const OWNERS = `
INSERT INTO api_keys (id, name, hash, scopes) SELECT ${uuid('n')}, ${ownerOf('n', 'false')}, ${hash('n')}, '{read}' FROM ${series(2_997)};
INSERT INTO owners (owner, weight, daily_proofs_max) SELECT DISTINCT name, 2, 1e9 FROM api_keys;
INSERT INTO owner_storage (owner, task_bytes, log_bytes) SELECT owner, 1e6, 1e6 FROM owners;
INSERT INTO owner_usage SELECT owner, current_date - n, 1, 1, 1, 1 FROM ${series(366)}, owners ORDER BY n DESC`;

/** Gateways keep statistics for 25 hours. Those of the network go back a month, as after a long outage. */
const STATISTICS = `
CREATE TEMP TABLE buckets AS
SELECT owner, seconds, to_timestamp((floor(extract(epoch FROM now()) / seconds) - age) * seconds) AS bucket
FROM unnest('{10,300}'::int[]) AS seconds,
  (SELECT '' AS owner UNION SELECT 'big' UNION SELECT 'o' || n FROM ${series(BUSY_OWNERS)}) AS owners,
  generate_series(1, CASE WHEN owner = '' AND seconds = 300 THEN 30 * 24 ELSE 24 END * 3600 / seconds) AS age
ORDER BY 3;
INSERT INTO task_statistics SELECT owner, bucket, 1, 0, 0, 1, 1, repeat('1', 400)::numeric, seconds FROM buckets;
INSERT INTO queue_samples SELECT owner, bucket, 1, 1, 1, 1, seconds FROM buckets`;

/** Every owner has a webhook, or has deleted it. A tenth of them have failed for an hour, as has that of `big`, whose queue is nearly full. */
const webhooks = ({ webhookId }: Seeds): string => `
INSERT INTO webhooks SELECT ${uuid('owner')}, owner, NULL, NULL, '', '{task.failed}', '', true, 0 FROM owners WHERE owner <> 'big';
DELETE FROM webhooks WHERE owner = 'o1';
UPDATE webhooks SET event_seq = coalesce((SELECT max(seq) FROM events WHERE owner = webhooks.owner), 0);
INSERT INTO webhook_deliveries (id, webhook_id, owner, body, status, created_at, finished_at, next_attempt_at)
SELECT ${uuid('n')}, CASE WHEN owner = 'big' THEN '${webhookId}' ELSE ${uuid('owner')} END, owner,
  json_build_object('id', '1-1', 'type', 'task.completed', 'timestamp', at, 'data', json_build_object('task_id', repeat('0', 200))),
  CASE WHEN is_pending THEN 'pending' WHEN n % 50 < 2 THEN 'failed' ELSE 'succeeded' END, at,
  CASE WHEN NOT is_pending THEN at END, CASE WHEN is_pending THEN now() + interval '1 hour' END
FROM (SELECT n, ${ownerOf('n')} AS owner, ${timeOf('n', FINISHED / 4, '170 hours')} AS at,
        n >= ${FINISHED / 4 - FINISHED / 55} AND (n % 2 = 0 OR n / 3 % 999 % 10 = 0) AS is_pending
      FROM ${series(FINISHED / 4)}) AS deliveries`;

/**
 * Versions keep their manifests and verification keys for ever. The newest tenth also have three more files. An upload
 * and a registration remain for a day.
 */
const circuits = ({ circuitDigest }: Seeds): string => `
CREATE TEMP TABLE versions AS
SELECT *, row_number() OVER (PARTITION BY owner, circuit_id ORDER BY n DESC) = 1 AND is_live AS is_default FROM (
  SELECT n, ${hash(`'manifest' || n`)} AS digest, ${ownerOf('n', 'n % 3 = 0')} AS owner, 'c' || n / 3 % 100 AS circuit_id,
    n >= ${CIRCUIT_VERSIONS * 0.9} AS is_live, ${timeOf('n', CIRCUIT_VERSIONS, '30 days')} AS at FROM ${series(CIRCUIT_VERSIONS)}) AS numbered;
CREATE TEMP TABLE files AS
SELECT versions.*, ${hash('name || n')} AS file, ${uuid('name || n')} AS id, name IN ('manifest', 'vkey') AS permanent
FROM versions, unnest('{manifest,vkey,zkey,wasm,r1cs}'::text[]) AS name WHERE is_live OR name IN ('manifest', 'vkey') ORDER BY n;
INSERT INTO blob_objects (id, bytes, uploader, is_blob) SELECT id, 1000, CASE WHEN NOT permanent THEN owner END, true FROM files;
INSERT INTO blobs SELECT file, id, permanent FROM files;
INSERT INTO circuit_files SELECT digest, file, CASE WHEN NOT permanent THEN owner END, 1000 FROM files;
INSERT INTO uploads SELECT id, owner, file, file, at FROM files
WHERE NOT permanent AND at > now() - interval '25 hours' AND n % 2 = 0;
INSERT INTO circuit_versions (digest, owner, circuit_id, manifest, is_default, retired_at, has_files, created_at)
SELECT digest, owner, circuit_id,
  (SELECT manifest FROM circuit_versions WHERE digest = '\\x${circuitDigest}') || jsonb_build_object('circuitId', circuit_id, 'owner', owner),
  is_default, CASE WHEN NOT is_live THEN at END, is_live, at FROM versions;
INSERT INTO circuit_registrations (id, owner, circuit_id, actor, request_id, request, validation_hash, status, version_digest,
  created_at, finished_at)
SELECT ${uuid('n')}, owner, circuit_id, owner, 'r', '{}', digest, 'ready', digest, at, at FROM versions
WHERE at > now() - interval '2 days'`;

/**
 * Each tree has 200 versions. Three trees have expired versions, and one is deleted. The history of the seeded tree gets
 * negative numbers, because its readable versions cannot be renumbered.
 */
const trees = ({ treeId }: Seeds): string => `
INSERT INTO trees (id, owner, name, depth, zero_value, public_leaves, prove_transitions, version, storage_bytes, created_at)
SELECT ${uuid('n')}, ${ownerOf('n', 'n % 3 = 0')}, 'old-' || n, 20, ${filler(32)}, false, false, 199, 1e6, now() - interval '30 days'
FROM ${series(TREES)};
UPDATE trees SET deleted_at = now(), name = NULL WHERE name = 'old-4';
CREATE TEMP TABLE history AS
SELECT ${uuid('n')} AS tree_id, version, now() - (n < 3)::int * interval '30 days' AS at
FROM generate_series(0, 199) AS version, ${series(TREES)}
UNION ALL SELECT '${treeId}', -1 - n, now() FROM ${series(FINISHED / 10)} ORDER BY 2;
INSERT INTO tree_versions (tree_id, version, size, member_count, root, root_tag, change_type, change_count, sequence, needs_proof, pages, created_at)
SELECT tree_id, version, 1, 1, ${filler(80)}, uuid_send(gen_random_uuid()), 'append', 1, version, false, '{0}', at FROM history;
INSERT INTO tree_pages SELECT tree_id, version, 0, NULL, ${filler(100)} FROM history`;

/** Adds the history. Some rows of each kind are older than their retention time. */
export async function addHistory(client: Client, seeds: Seeds): Promise<void> {
  // Building the indexes afterwards is several times faster.
  const { rows: indexes } = await client.query(`
    SELECT indexrelid::regclass AS name, pg_get_indexdef(indexrelid) AS definition FROM pg_index
    WHERE indrelid = ANY('{tasks,audit,webhook_deliveries,tree_versions}'::regclass[]) AND NOT indisprimary`);
  for (const { name } of indexes) await client.query(`DROP INDEX ${name}`);
  const status = `CASE (first + n / 200) % 19 WHEN 0 THEN 'failed' WHEN 1 THEN 'cancelled' ELSE 'completed' END`;
  const finished = tasks(seeds, 0, FINISHED, '721 hours', status);
  for (const text of [finished, OWNERS, STATISTICS, webhooks(seeds), circuits(seeds), trees(seeds)])
    await client.query(text);
  for (const { definition } of indexes) await client.query(definition);
}

/** Adds `PENDING` pending tasks, which are newer than nearly all finished ones. */
export async function addBacklog(client: Client, seeds: Seeds): Promise<void> {
  await client.query(tasks(seeds, FINISHED, PENDING, '1 minute', `'pending'`));
}
