/** Mutants that each remove one bound of the tables in docs/reference/bounds.md, in the order of the tables. */
import type { Mutant } from './checkout.ts';

const GATEWAY: readonly Mutant[] = [
  {
    id: 'admission-share',
    description: 'One owner can take all of a shared resource.',
    edits: [{ file: 'src/common/admission.ts', find: 'Math.ceil((total - others) / 2)', replace: 'total - others' }],
  },
  {
    id: 'gateway-connections',
    description: 'One address can take every connection.',
    edits: [
      {
        file: 'src/common/http/connections.ts',
        find: 'isPerAddress ? total : 2 * total',
        replace: '2 * total',
      },
    ],
  },
  {
    id: 'gateway-request-rate',
    description: 'The request rate is not limited.',
    edits: [{ file: 'src/gateway/access.ts', find: 'if (waitMs === 0) return;', replace: 'if (waitMs >= 0) return;' }],
  },
  {
    id: 'gateway-idle-connections',
    description: "One owner's idle connections exclude the other owners at its address.",
    edits: [{ file: 'src/common/http/connections.ts', find: 'isInUse?.(oldest.socket)', replace: 'true' }],
  },
  {
    id: 'gateway-requests',
    description: 'Requests in progress are not counted.',
    edits: [
      { file: 'src/gateway/admission.ts', find: "if (!isDeletion(request)) admission.hold('requests');", replace: '' },
    ],
  },
  {
    id: 'gateway-body-memory',
    description: 'A JSON body reserves no memory while it arrives.',
    edits: [
      {
        file: 'src/gateway/admission.ts',
        find: 'JSON_COPIES * chunk.length + CHUNK_OVERHEAD_BYTES',
        replace: 'CHUNK_OVERHEAD_BYTES',
      },
    ],
  },
  {
    id: 'gateway-value-memory',
    description: 'Parsed JSON values reserve no memory.',
    edits: [
      {
        file: 'src/gateway/admission.ts',
        find: 'const JSON_VALUE_BYTES = 64;',
        replace: 'const JSON_VALUE_BYTES = 0;',
      },
    ],
  },
  {
    id: 'gateway-leaf-memory',
    description: 'Appended leaves reserve no memory.',
    edits: [{ file: 'src/gateway/trees/uploads.ts', find: 'texts.length * LEAF_BYTES', replace: '0 * LEAF_BYTES' }],
  },
  {
    id: 'gateway-item-memory',
    description: 'The paths of a batch reserve no memory.',
    edits: [
      { file: 'src/gateway/tasks/merkle-request.ts', find: 'leafItems.length * ITEM_BYTES', replace: '0 * ITEM_BYTES' },
    ],
  },
  {
    id: 'paths-reserve-no-memory',
    description: 'The paths of a request for a registered circuit reserve no memory.',
    edits: [
      {
        file: 'src/gateway/tasks/references.ts',
        find: 'admission.reserve(selectors.length * PATH_BYTES +',
        replace: 'admission.reserve(0 * PATH_BYTES + 0 *',
      },
    ],
  },
  {
    id: 'key-lookup-memory',
    description: 'The nodes that a lookup of keys reads reserve no memory.',
    edits: [
      { file: 'src/prover/trees/sparse.ts', find: 'pathBytes + nodeBytes', replace: 'pathBytes + 0 * nodeBytes' },
    ],
  },
  {
    id: 'key-sibling-memory',
    description: 'The siblings of long sparse paths reserve no memory.',
    edits: [
      {
        file: 'src/gateway/tasks/references.ts',
        find: 'siblings.length * SIBLING_BYTES',
        replace: '0 * SIBLING_BYTES',
      },
    ],
  },
  {
    id: 'gateway-plan-memory',
    description: 'The plan of a transition chain reserves no memory.',
    edits: [
      {
        file: 'src/gateway/tasks/transitions.ts',
        find: 'Math.min(bytes, PLAN_BYTES_MAX)',
        replace: 'Math.min(0, bytes, PLAN_BYTES_MAX)',
      },
    ],
  },
  {
    id: 'gateway-response-memory',
    description: 'An unread response reserves no memory.',
    edits: [{ file: 'src/gateway/admission.ts', find: 'this.reserve(2 * bytes)', replace: 'this.reserve(0)' }],
  },
  {
    id: 'gateway-download-memory',
    description: 'A download reserves no memory.',
    edits: [
      {
        file: 'src/gateway/admission.ts',
        find: 'const DOWNLOAD_BYTES = MIB;',
        replace: 'const DOWNLOAD_BYTES = 0 * MIB;',
      },
    ],
  },
  {
    id: 'gateway-upload-idle',
    description: 'A stalled upload stays open until its deadline.',
    edits: [
      {
        file: 'src/common/http/error-response.ts',
        find: 'isStalled || leftMs <= idleMs',
        replace: 'isStalled && leftMs <= idleMs',
      },
    ],
  },
  {
    id: 'gateway-parse-turns',
    description: 'Large bodies are parsed back to back.',
    edits: [
      {
        file: 'src/gateway/admission.ts',
        find: 'bytes > SMALL_BYTES ? await admission.parse(parse) : parse()',
        replace: 'parse()',
      },
    ],
  },
  {
    id: 'gateway-accept-first',
    description: "A new connection waits for one turn of an owner's work for each connection ahead of it.",
    edits: [{ file: 'src/gateway/admission.ts', find: 'const ACCEPTS_MAX = 256;', replace: 'const ACCEPTS_MAX = 0;' }],
  },
  {
    id: 'gateway-handler-slots',
    description: 'One owner can use every database connection.',
    edits: [
      { file: 'src/gateway/admission.ts', find: "total: limits['database.max_open_conns']", replace: 'total: 1_000' },
    ],
  },
  {
    id: 'gateway-tree-writes',
    description: 'One owner can use every tree-write connection.',
    edits: [
      { file: 'src/gateway/admission.ts', find: 'total: TREE_WRITERS_MAX', replace: 'total: 100 * TREE_WRITERS_MAX' },
    ],
  },
  {
    id: 'gateway-row-hashing',
    description: 'One owner can hash any number of lists of rows at once.',
    edits: [
      {
        file: 'src/gateway/trees/uploads.ts',
        find: "admission.inSlot('tree_writes', () => hasher.hashRows(values, columns))",
        replace: 'hasher.hashRows(values, columns)',
      },
    ],
  },
  {
    id: 'gateway-tree-lock',
    description: 'A write keeps its slot while it waits for the lock of a tree.',
    edits: [{ file: 'src/store/trees/lock.ts', find: 'const LOCK_WAIT_MS = 250;', replace: 'const LOCK_WAIT_MS = 0;' }],
  },
  {
    id: 'gateway-deletions',
    description: 'Deletions count against the bounds of other requests.',
    edits: [
      { file: 'src/gateway/admission.ts', find: 'if (!isDeletion(request)) admission.hold', replace: 'admission.hold' },
    ],
  },
  {
    id: 'gateway-long-polls',
    description: 'Long polls are not counted.',
    edits: [{ file: 'src/gateway/tasks/long-polls.ts', find: "request.admission.hold('long_polls');", replace: '' }],
  },
  {
    id: 'gateway-event-streams',
    description: 'An owner can open any number of event streams.',
    edits: [
      {
        file: 'src/gateway/notifications/event-routes.ts',
        find: "request.admission.hold('event_streams');",
        replace: '',
      },
    ],
  },
  {
    id: 'gateway-upload-parts',
    description: 'An owner can upload any number of parts at once.',
    edits: [{ file: 'src/gateway/circuits/upload-routes.ts', find: "admission.hold('upload_parts');", replace: '' }],
  },
  {
    id: 'cache-eviction-unfair',
    description: 'Shared caches evict the least recently used entry of any owner.',
    edits: [
      {
        file: 'src/common/core/fair-cache.ts',
        find: 'const held = heldBy(candidate);',
        replace: 'const held = heldBy(candidate) * 0;',
      },
    ],
  },
  {
    id: 'gateway-circuits-unshared',
    description: "One owner can evict all of a gateway's circuit versions.",
    edits: [
      {
        file: 'src/gateway/circuits/cache.ts',
        find: 'set(key, lookup, owner,',
        replace: 'set(key, lookup, undefined,',
      },
    ],
  },
  {
    id: 'gateway-inline-trees',
    description: 'An owner can cache any number of inline trees.',
    edits: [{ file: 'src/gateway/admission.ts', find: 'total: limits.inlineTreesMax', replace: 'total: 1_000_000' }],
  },
  {
    id: 'metadata-search-unbounded',
    description: 'A search examines every task that one of its filters matches.',
    edits: [{ file: 'src/store/tasks/search.ts', find: 'SEARCH_ROWS_MAX = 1_000', replace: 'SEARCH_ROWS_MAX = 1e9' }],
  },
  {
    id: 'submission-counts-unbounded',
    description: 'The counts by status have no limit.',
    edits: [{ file: 'src/store/admin/monitoring.ts', find: 'limit: countMax }', replace: 'limit: countMax * 1e6 }' }],
  },
  {
    id: 'health-checks-overlap',
    description: 'A health probe starts a query while the previous one still runs.',
    edits: [
      {
        file: 'src/gateway/service-routes.ts',
        find: 'untilMs = Number.POSITIVE_INFINITY',
        replace: 'untilMs = nowMs + CHECK_CACHE_MS',
      },
    ],
  },
  {
    id: 'references-expand-unbounded',
    description: 'References are expanded before their size is checked.',
    edits: [
      {
        file: 'src/gateway/tasks/references.ts',
        find: 'values > limits.valuesMax',
        replace: 'values > 1000 * limits.valuesMax',
      },
    ],
  },
  {
    id: 'path-sources-unbounded',
    description: 'Every path of a request can name another tree version.',
    edits: [
      { file: 'src/gateway/tasks/references.ts', find: '.size > SOURCES_MAX', replace: '.size > 16 * SOURCES_MAX' },
    ],
  },
  {
    id: 'event-page-unbounded',
    description: 'Metadata multiplies the memory that a stalled event stream holds.',
    edits: [
      { file: 'src/store/notifications/events.ts', find: 'PAGE_BYTES_MAX = 256', replace: 'PAGE_BYTES_MAX = 4096' },
    ],
  },
  {
    id: 'gateway-webhook-slots',
    description: 'One owner can use more than a quarter of the webhook requests.',
    edits: [
      {
        file: 'src/gateway/admission.ts',
        find: 'limits.notificationLimits.concurrency / 4',
        replace: 'limits.notificationLimits.concurrency',
      },
    ],
  },
];

// Validators check the files of registered circuits.
const VALIDATOR: readonly Mutant[] = [
  {
    id: 'validations-per-owner-unbounded',
    description: "An owner's registrations are validated concurrently.",
    edits: [
      {
        file: 'src/store/circuits/registrations.ts',
        find: 'AND finished_at IS NULL AND seq < r.seq',
        replace: 'AND false',
      },
    ],
  },
  {
    id: 'single-validator',
    description: 'One validation occupies all validators of a gateway.',
    edits: [{ file: 'src/gateway/options.ts', find: 'validators: 2,', replace: 'validators: 1,' }],
  },
  {
    id: 'validations-in-arrival-order',
    description: "An owner's queued registrations precede the later registrations of other owners.",
    edits: [
      {
        file: 'src/store/circuits/registrations.ts',
        find: 'greatest(created_at, (SELECT max(finished_at) FROM circuit_registrations WHERE owner = r.owner)), seq',
        replace: 'seq',
      },
    ],
  },
  {
    id: 'registrations-unbounded',
    description: 'An owner can queue any number of registrations.',
    edits: [
      { file: 'src/store/circuits/registrations.ts', find: 'quota.ownerRegistrationsMax,', replace: 'Infinity,' },
    ],
  },
  {
    id: 'validator-memory-unbounded',
    description: 'A validator can use any amount of memory.',
    edits: [
      {
        file: 'src/prover/validation/watchdog-thread.ts',
        find: 'rss() > memoryBytesMax',
        replace: 'rss() > memoryBytesMax * Infinity',
      },
    ],
  },
  {
    id: 'validator-time-unbounded',
    description: 'A validation has no deadline.',
    edits: [
      {
        file: 'src/prover/validation/index.ts',
        find: 'timeoutMs, timeoutRemedy:',
        replace: 'timeoutMs: timeoutMs * Infinity, timeoutRemedy:',
      },
    ],
  },
];

// Rows and disk space.
const POSTGRESQL: readonly Mutant[] = [
  {
    id: 'daily-quota-ignores-cancelled',
    description: 'Failed and cancelled tasks do not count towards the daily quota.',
    edits: [{ file: 'src/store/admin/owners.ts', find: 'proofs + failed + cancelled', replace: 'proofs' }],
  },
  {
    id: 'pending-rows-unbounded',
    description: 'An owner can have any number of pending tasks.',
    edits: [{ file: 'src/gateway/quotas.ts', find: 'if (pending + tasks > pendingMax) {', replace: 'if (false) {' }],
  },
  {
    id: 'task-bytes-unbounded',
    description: 'Submissions are not checked against the storage quota.',
    edits: [
      {
        file: 'src/gateway/quotas.ts',
        find: 'if (bytes > 0 && storage !== undefined) this.#checkBytes',
        replace: 'if (false) this.#checkBytes',
      },
    ],
  },
  {
    id: 'duplicates-use-quota',
    description: 'A request that stores nothing keeps its part of the quotas.',
    edits: [{ file: 'src/gateway/quotas.ts', find: 'if (!isStored) return;', replace: '' }],
  },
  {
    id: 'quota-reservations-ignored',
    description: 'Concurrent requests can each take the rest of the storage quota.',
    edits: [
      {
        file: 'src/gateway/quotas.ts',
        find: 'unmeasured + this.#reserved.bytes > bytesMax',
        replace: 'unmeasured > bytesMax',
      },
    ],
  },
  {
    id: 'finished-tasks-kept',
    description: 'Finished tasks are never deleted.',
    edits: [
      {
        file: 'src/store/admin/prune.ts',
        find: 'AND created_at <= ',
        replace: 'AND false AND created_at <= ',
      },
    ],
  },
  {
    id: 'completed-input-kept',
    description: "A completed task's path stays in the database.",
    edits: [
      {
        file: 'src/store/migrations/sql/0001_initial_schema.up.sql',
        find: 'ended_at = now(), ciphertext = NULL',
        replace: 'ended_at = now()',
      },
    ],
  },
  {
    id: 'log-bytes-unbounded',
    description: 'An owner at its storage quota can still add audit rows and deliveries.',
    edits: [{ file: 'src/gateway/admission.ts', find: 'if (route.config?.addsToLogs)', replace: 'if (false)' }],
  },
  {
    id: 'tree-audit-rows-kept',
    description: 'Only the audit rows about tasks expire.',
    edits: [{ file: 'src/store/admin/prune.ts', find: "('task', 'tree', 'circuit', 'webhook')", replace: "('task')" }],
  },
  {
    id: 'sparse-change-unbounded',
    description: 'A change of a sparse tree reads any number of nodes.',
    edits: [
      {
        file: 'src/store/trees/index.ts',
        find: 'bytes <= CHANGE_READ_BYTES_MAX',
        replace: 'bytes * 0 <= CHANGE_READ_BYTES_MAX',
      },
    ],
  },
  {
    id: 'tree-bytes-unbounded',
    description: 'Tree changes can exceed the storage quota.',
    edits: [
      {
        file: 'src/store/trees/index.ts',
        find: 'const isOverQuota = totalBytes > quota.ownerBytesMax;',
        replace: 'const isOverQuota = false;',
      },
    ],
  },
  {
    id: 'trees-unbounded',
    description: 'An owner can have any number of trees.',
    edits: [{ file: 'src/store/trees/index.ts', find: 'Number(count?.trees) > quota.ownerTreesMax', replace: 'false' }],
  },
  {
    id: 'removal-blocked-by-proofs',
    description: 'An owner at a quota on proofs cannot remove leaves.',
    edits: [
      { file: 'src/store/trees/index.ts', find: 'planChain(history, isRemoval)', replace: 'planChain(history, false)' },
    ],
  },
  {
    id: 'removal-proofs-unbounded',
    description: 'Removals of leaves can exceed the quotas on proofs without limit.',
    edits: [{ file: 'src/store/trees/reserve.ts', find: 'row.proofs + proofs > DAILY_PROOFS', replace: 'false' }],
  },
  {
    id: 'removal-reserve-recycled',
    description: 'Deleting a tree returns the reserve for removals, although its chains remain.',
    edits: [
      {
        file: 'src/store/trees/index.ts',
        find: 'DELETE FROM data_keys WHERE id =',
        replace: 'WITH returned AS (DELETE FROM removal_reserves) DELETE FROM data_keys WHERE id =',
      },
    ],
  },
  {
    id: 'removal-reserve-unbounded',
    description: 'Removals of leaves can exceed the storage quota without limit.',
    edits: [
      {
        file: 'src/store/trees/reserve.ts',
        find: 'usedBytes + bytes > bytesMax',
        replace: 'false',
      },
    ],
  },
  {
    id: 'file-bytes-unbounded',
    description: 'Uploads can exceed the storage quota.',
    edits: [{ file: 'src/store/circuits/blobs/uploads.ts', find: 'if (bytes > ownerBytesMax)', replace: 'if (false)' }],
  },
  {
    id: 'deleted-files-not-counted',
    description: 'Deleted uploads stop counting before their content is removed.',
    edits: [{ file: 'src/store/storage.ts', find: 'WHERE o.uploader =', replace: 'WHERE false AND o.uploader =' }],
  },
  {
    id: 'deleted-trees-not-counted',
    description: 'Deleted trees stop counting before their rows are removed.',
    edits: [
      { file: 'src/store/storage.ts', find: 'FROM trees WHERE', replace: 'FROM trees WHERE deleted_at IS NULL AND' },
    ],
  },
  {
    id: 'circuit-versions-unbounded',
    description: 'An owner can have any number of circuits and versions.',
    edits: [{ file: 'src/store/circuits/registrations.ts', find: 'if (used < max) return;', replace: 'return;' }],
  },
  {
    id: 'webhook-rows-unbounded',
    description: 'An owner can have any number of webhooks.',
    edits: [{ file: 'src/store/notifications/webhooks.ts', find: 'rows.length >= webhooksMax', replace: 'false' }],
  },
  {
    id: 'cleanup-not-shared',
    description: 'A step of the cleanup of events serves one owner.',
    edits: [
      { file: 'src/store/notifications/events.ts', find: 'PRUNE_OWNERS_MAX = 100', replace: 'PRUNE_OWNERS_MAX = 1' },
    ],
  },
  {
    id: 'statistics-kept',
    description: 'Statistics never expire.',
    edits: [{ file: 'src/store/admin/monitoring.ts', find: 'RETENTION_MS = 25 *', replace: 'RETENTION_MS = 2500 *' }],
  },
  {
    id: 'history-kept',
    description: 'Daily totals and unusable API keys never expire.',
    edits: [{ file: 'src/store/admin/prune.ts', find: 'param(STEP_ROWS)', replace: 'param(0)' }],
  },
];

// What one owner can use of the coordinators and the fleet.
const COORDINATOR_PER_OWNER: readonly Mutant[] = [
  {
    id: 'never-preempted',
    description: 'No task is preempted.',
    edits: [{ file: 'src/coordinator/leader.ts', find: 'void this.#preemptor.run()', replace: 'void 0' }],
  },
  {
    id: 'memory-share-ignored',
    description: "An owner's share counts only slots.",
    edits: [
      {
        file: 'src/coordinator/scheduler/preemption-policy.ts',
        find: '(used.bytes + bytes) / total.bytes',
        replace: '0',
      },
    ],
  },
  {
    id: 'cancelled-time-free',
    description: 'Attempts without a proof add nothing to the usage.',
    edits: [
      { file: 'src/coordinator/projection/projector.ts', find: 'this.#charges.set(taskId, charge);', replace: '' },
    ],
  },
  {
    id: 'preemptions-kept',
    description: "Every preemption adds rows to a task's history.",
    edits: [
      {
        file: 'src/store/migrations/sql/0001_initial_schema.up.sql',
        find: "WHEN (NEW.kind = 'preempted')",
        replace: 'WHEN (false)',
      },
    ],
  },
  {
    id: 'reservations-unshared',
    description: 'One owner can make all reservations.',
    edits: [
      {
        file: 'src/coordinator/scheduler/reservations.ts',
        find: 'own.length >= OWNER_RESERVATIONS_MAX',
        replace: 'false',
      },
    ],
  },
  {
    id: 'results-unshared',
    description: "One owner's public signals are not limited.",
    edits: [
      {
        file: 'src/coordinator/scheduler/scheduler.ts',
        find: '!this.#results.hasRoom(lane.owner)',
        replace: 'false',
      },
    ],
  },
  {
    id: 'cancellations-fill-outbox',
    description: 'Cancellations can fill the outbox.',
    edits: [
      { file: 'src/coordinator/scheduler/cancellations.ts', find: 'outboxMax * OUTBOX_SHARE', replace: 'outboxMax' },
    ],
  },
  {
    id: 'inputs-unshared',
    description: 'Inputs are read whatever their size.',
    edits: [{ file: 'src/coordinator/scheduler/deliveries.ts', find: 'sum + spec.inputBytes', replace: 'sum' }],
  },
  {
    id: 'skipped-unbounded',
    description: "A pass reads all of an owner's waiting tasks.",
    edits: [{ file: 'src/coordinator/scheduler/scheduler.ts', find: 'scan.skipped < SKIPPED_MAX', replace: 'true' }],
  },
  {
    id: 'scan-time-free',
    description: 'A slow queue query costs its owner nothing.',
    edits: [{ file: 'src/coordinator/scheduler/ready-reader.ts', find: 'elapsedMs * this.#slots()', replace: '0' }],
  },
  {
    id: 'log-entries-unbounded',
    description: 'An assignment can contain the long failure histories of many tasks.',
    edits: [{ file: 'src/coordinator/scheduler/chunks.ts', find: 'failures.recent.length > 1', replace: 'false' }],
  },
  {
    id: 'log-not-compacted',
    description: 'The Raft log keeps every entry.',
    edits: [
      { file: 'src/raft/snapshot/snapshotter.ts', find: 'await this.#compact();', replace: 'void this.#compact;' },
    ],
  },
  {
    id: 'verifier-time-free',
    description: 'Proofs are verified in order of arrival, whatever they cost.',
    edits: [
      {
        file: 'src/coordinator/service/verification-queue.ts',
        find: 'this.#chargeOf(owner) + proofMs',
        replace: '0 * proofMs',
      },
    ],
  },
  {
    id: 'verifier-queue-unshared',
    description: 'One owner can fill the verification queue.',
    edits: [
      {
        file: 'src/coordinator/service/verification-queue.ts',
        find: '#places.hasRoom(owner, room)',
        replace: '#places.hasRoom(owner.slice(0, 0), room)',
      },
      {
        file: 'src/coordinator/service/verification-queue.ts',
        find: '#places.count(owner, change)',
        replace: '#places.count(owner.slice(0, 0), change)',
      },
    ],
  },
  {
    id: 'coordinator-circuits-unshared',
    description: "One owner can evict all of a coordinator's verification keys.",
    edits: [
      {
        file: 'src/coordinator/circuits.ts',
        find: 'set(digest, key, owner,',
        replace: 'set(digest, key, owner?.slice(0, 0),',
      },
    ],
  },
  {
    id: 'blocked-circuits-unshared',
    description: 'One owner can fill the list of blocked circuits.',
    edits: [
      {
        file: 'src/coordinator/scheduler/scheduler.ts',
        find: 'set(digest, true, owner)',
        replace: 'set(digest, true, owner.slice(0, 0))',
      },
    ],
  },
  {
    id: 'file-reads-unshared',
    description: 'An owner with many large files can take every connection that reads files.',
    edits: [{ file: 'src/store/circuits/blobs/objects.ts', find: '#reads.wait(owner,', replace: '#reads.wait(id,' }],
  },
  {
    id: 'preload-any-worker',
    description: "A worker that may not receive an owner's tasks gets the owner's new circuit versions.",
    edits: [
      { file: 'src/coordinator/rollouts.ts', find: 'mayServe(worker, { owner, isDedicated, pool })', replace: 'true' },
    ],
  },
  {
    id: 'downloads-unshared',
    description: "One owner's tasks can take every download.",
    edits: [
      {
        file: 'src/coordinator/service/artifact-sender.ts',
        find: 'total: DOWNLOADS_MAX,',
        replace: 'total: 4 * DOWNLOADS_MAX,',
      },
    ],
  },
];

// What one worker can use of the coordinators and the queue.
const COORDINATOR_PER_WORKER: readonly Mutant[] = [
  {
    id: 'never-ejected',
    description: 'Consecutive failures never eject a worker.',
    edits: [
      {
        file: 'src/coordinator/scheduler/circuit-breaker.ts',
        find: 'FAILURES_MAX = 3',
        replace: 'FAILURES_MAX = Infinity',
      },
    ],
  },
  {
    id: 'stall-unbounded',
    description: 'A worker that has reported the start keeps a lease for as long as it sends heartbeats.',
    edits: [
      {
        file: 'src/coordinator/scheduler/lease-table.ts',
        find: 'nowMs - entry.startedMs >= timeoutMs',
        replace: 'timeoutMs < 0',
      },
    ],
  },
  {
    id: 'identity-is-id',
    description: 'Each ID of a certificate is an identity of its own.',
    edits: [
      {
        file: 'src/coordinator/service/auth.ts',
        find: 'return { identity: name,',
        replace: 'return { identity: workerId,',
      },
    ],
  },
  {
    id: 'identity-workers-unbounded',
    description: 'One certificate can fill the table of workers.',
    edits: [
      {
        file: 'src/coordinator/service/worker-service.ts',
        find: 'siblings.size >= options.identityWorkersMax',
        replace: 'false',
      },
    ],
  },
  {
    id: 'worker-entries-unbounded',
    description: 'A worker can cause any number of Raft entries.',
    edits: [
      {
        file: 'src/coordinator/service/call-limits.ts',
        find: '{ base: 30, perWorker: 2 }',
        replace: '{ base: Infinity, perWorker: 2 }',
      },
    ],
  },
  {
    id: 'worker-resizes-unbounded',
    description: 'A worker can change its slots any number of times.',
    edits: [
      {
        file: 'src/coordinator/service/call-limits.ts',
        find: '{ base: 5, perWorker: 5 }',
        replace: '{ base: Infinity, perWorker: 5 }',
      },
    ],
  },
  {
    id: 'worker-calls-unbounded',
    description: 'A worker can make any number of calls.',
    edits: [
      {
        file: 'src/coordinator/service/call-limits.ts',
        find: '{ base: 1_000, perWorker: 1_000 }',
        replace: '{ base: Infinity, perWorker: 1_000 }',
      },
    ],
  },
  {
    id: 'worker-connections-unbounded',
    description: 'A certificate can open any number of connections.',
    edits: [{ file: 'src/common/rpc/connections.ts', find: 'sockets.size > max', replace: 'false' }],
  },
  {
    id: 'worker-streams-unbounded',
    description: 'A certificate can keep any number of calls open.',
    edits: [
      {
        file: 'src/coordinator/service/joining.ts',
        find: "this.#options.limits.check('open calls', workerId, calls.size);",
        replace: '',
      },
    ],
  },
  {
    id: 'worker-reports-unbounded',
    description: 'The leader reads any number of unanswered reports from a stream.',
    edits: [
      {
        file: 'src/coordinator/service/report-streams.ts',
        find: 'call.pause();',
        replace: '',
      },
    ],
  },
  {
    id: 'worker-verifications-unbounded',
    description: 'One worker can fill the verification queue.',
    edits: [
      {
        file: 'src/coordinator/service/verification-queue.ts',
        find: 'this.#limitOf(workerId) - this.#waitingOf.count(workerId)',
        replace: 'claims.length',
      },
    ],
  },
  {
    id: 'worker-downloads-unbounded',
    description: 'One worker can occupy all downloads.',
    edits: [{ file: 'src/coordinator/service/artifact-sender.ts', find: '|| active >= max', replace: '' }],
  },
  {
    id: 'standings-unbounded',
    description: 'The replicated state keeps the standing of every ID that ever sent an invalid proof.',
    edits: [
      { file: 'src/coordinator/state/standings.ts', find: 'state.standings.size >= STANDINGS_MAX', replace: 'false' },
    ],
  },
];

// What one owner can use of a worker.
const WORKER: readonly Mutant[] = [
  {
    id: 'chunk-takes-all-threads',
    description: 'A batch runs an untrusted calculator on every idle thread.',
    edits: [
      {
        file: 'src/prover/backends/wasm/batch-run.ts',
        find: 'circuit.witnessLimits ? 1',
        replace: 'circuit.witnessLimits ? 64',
      },
    ],
  },
  {
    id: 'borrowed-threads-kept',
    description: 'Other work waits for a job that has borrowed every thread.',
    edits: [{ file: 'src/prover/threads/thread-pool.ts', find: 'next.isSlow = true;', replace: '' }],
  },
  {
    id: 'assignment-time-unbounded',
    description: 'A worker proves an assignment without a deadline.',
    edits: [
      {
        file: 'src/worker/tasks/task-runner.ts',
        find: "first.timeoutMs, 'prover_timeout',",
        replace: "2 ** 30, 'prover_timeout',",
      },
    ],
  },
  {
    id: 'cancelled-task-keeps-thread',
    description: 'A cancelled task keeps running if its chunk has other tasks.',
    edits: [{ file: 'src/worker/tasks/task-runner.ts', find: 'chunk.restartSoon?.();', replace: 'void 0;' }],
  },
  {
    id: 'calculator-memory-unbounded',
    description: 'A witness calculator can grow its memory to 4 GiB.',
    edits: [
      { file: 'src/prover/witness/limits.ts', find: 'Math.floor(memoryBytes / PAGE_BYTES)', replace: 'PAGES_MAX' },
    ],
  },
  {
    id: 'calculator-margin-not-reserved',
    description: "A proof's cost includes only the memory that the sample needed.",
    edits: [
      {
        file: 'src/prover/artifacts/cost.ts',
        find: 'withCodeBytes(bytesMax,',
        replace: 'withCodeBytes(cost.witnessBytes,',
      },
    ],
  },
  {
    id: 'calculator-memory-not-wiped',
    description: "A calculator's memory is reused with the values of the previous task.",
    edits: [
      { file: 'src/prover/witness/spare-memory.ts', find: 'new Uint8Array(memory.buffer).fill(0);', replace: '' },
    ],
  },
  {
    id: 'calculator-instances-kept',
    description: 'Finished calculator instances stay in memory until V8 collects them.',
    edits: [
      {
        file: 'src/prover/witness/calculator.ts',
        find: 'if (release() > SPARE_BYTES_MAX) this.#collectGarbage?.();',
        replace: 'if (release() < 0) this.#collectGarbage?.();',
      },
    ],
  },
  {
    id: 'idle-keys-take-calculator-memory',
    description: "The kernels' memory does not count against the room for calculators.",
    edits: [
      {
        file: 'src/prover/backends/scheduler.ts',
        find: 'this.memoryBytesMax - this.memories.sizeBytes',
        replace: 'this.memoryBytesMax',
      },
    ],
  },
  {
    id: 'owner-downloads-unbounded',
    description: "An owner's circuits are downloaded concurrently.",
    edits: [{ file: 'src/worker/circuits/circuits.ts', find: 'this.#ownerLoads.set(queue, ended);', replace: '' }],
  },
  {
    id: 'cancelled-download-continues',
    description: 'A download continues without a task while other circuits are needed.',
    edits: [
      {
        file: 'src/worker/circuits/circuits.ts',
        find: 'if ([...this.#wanted].some((wanted) => wanted.digest === digest)) return;',
        replace: 'if (this.#wanted.size > 0) return;',
      },
    ],
  },
  {
    id: 'owner-fills-disk-cache',
    description: "One owner's running tasks can hold the whole disk cache.",
    edits: [{ file: 'src/worker/circuits/disk-cache.ts', find: 'this.#bytesMax / 2', replace: 'this.#bytesMax' }],
  },
  {
    id: 'loaded-keys-unshared',
    description: 'One owner can evict all idle proving keys.',
    edits: [
      {
        file: 'src/prover/backends/wasm/host.ts',
        find: 'entry.owner === owner ?',
        replace: '[entry, owner].length > 0 ?',
      },
    ],
  },
  {
    id: 'disk-cache-unshared',
    description: 'One owner can evict all idle files of the disk cache.',
    edits: [
      {
        file: 'src/worker/circuits/disk-cache.ts',
        find: 'this.touch(reservation.files, owner);',
        replace: 'this.touch(reservation.files);',
      },
    ],
  },
  {
    id: 'worker-circuits-unshared',
    description: 'One owner can evict all circuits that a worker has opened.',
    edits: [
      {
        file: 'src/worker/circuits/circuits.ts',
        find: 'cache.set(key, result, owner, size)',
        replace: 'cache.set(key, result, owner?.slice(0, 0), size)',
      },
    ],
  },
  {
    id: 'commands-unbounded',
    description: 'The command backend runs any number of programs at once.',
    edits: [
      { file: 'src/prover/backends/command/backend.ts', find: 'this.held < this.#permits', replace: 'this.#permits' },
    ],
  },
  {
    id: 'standard-keys-unbounded',
    description: 'The command backend keeps every key on disk.',
    edits: [{ file: 'src/prover/backends/command/standard-keys.ts', find: 'idle.slice(idleMax)', replace: '[]' }],
  },
  {
    id: 'worker-queue-unbounded',
    description: 'A worker queues any number of assignments.',
    edits: [{ file: 'src/worker/tasks/intake.ts', find: 'draining || tasks.isFull ||', replace: 'draining ||' }],
  },
];

const CLIENT: readonly Mutant[] = [
  {
    id: 'unpacked-bytes-unbounded',
    description: 'A small compressed file can fill the temporary directory.',
    edits: [{ file: 'src/common/inputs/packed-files.ts', find: 'EXPANSION_MAX * this.#packedBytes, ', replace: '' }],
  },
];

export const BOUND_MUTANTS = [
  ...GATEWAY,
  ...VALIDATOR,
  ...POSTGRESQL,
  ...COORDINATOR_PER_OWNER,
  ...COORDINATOR_PER_WORKER,
  ...WORKER,
  ...CLIENT,
];
