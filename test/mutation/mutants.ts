/**
 * Mutants: deliberate bugs that the tests must detect. The test whose title contains `[mutant:ID]` must fail when the
 * mutant with that ID is applied.
 */
import { BOUND_MUTANTS } from './bounds.ts';
import { CEREMONY_MUTANTS } from './ceremony.ts';
import type { Mutant } from './checkout.ts';

export const MUTANTS: readonly Mutant[] = [
  ...BOUND_MUTANTS,
  ...CEREMONY_MUTANTS,
  {
    id: 'lock-not-confirmed',
    description: 'A process does not look for other claims after it has added its own.',
    edits: [
      {
        file: 'src/common/node/dir-lock.ts',
        find: 'if (rival !== undefined) throw lockedError(dir, rival, options.field);',
        replace: '',
      },
    ],
  },
  {
    id: 'grouping-hash-predictable',
    description: 'The hash function of the search for repeats has no random key.',
    edits: [{ file: 'src/prover/msm/equal-scalars.ts', find: 'secureRandomBytes(HASH_KEY_BYTES)', replace: '[1]' }],
  },
  {
    id: 'grouping-search-unbounded',
    description: 'Scalars with equal hashes make the search for repeats take quadratic time.',
    edits: [{ file: 'src/prover/msm/equal-scalars.ts', find: 'cellBits, PROBES_MAX,', replace: 'cellBits, count,' }],
  },
  {
    id: 'unversioned-rule',
    description: 'A rule of the replicated state changes without a new state version.',
    edits: [{ file: 'src/coordinator/state/apply.ts', find: 'BAD_PROOFS_MAX = 3', replace: 'BAD_PROOFS_MAX = 4' }],
  },
  {
    id: 'renamed-stored-field',
    description: "A field of a webhook's encrypted record is renamed, both where it is written and where it is read.",
    edits: [
      { file: 'src/store/notifications/webhooks.ts', find: 'stringify({ url, ', replace: 'stringify({ to: url, ' },
      {
        file: 'src/store/notifications/webhooks.ts',
        find: 'const { url, headers',
        replace: 'const { to: url, headers',
      },
    ],
  },
  {
    id: 'first-key-returns',
    description: 'Every start of a coordinator stores the first API key, also in the replacement of a lost database.',
    edits: [{ file: 'src/launch/first-key.ts', find: ' || !existsSync(this.#pendingFile)', replace: '' }],
  },
  {
    id: 'first-key-pruned',
    description: 'The revoked first API key is pruned, so that a new cluster on the same database stores it again.',
    edits: [{ file: 'src/store/admin/prune.ts', find: 'WHERE expires_at', replace: 'WHERE revoked_at' }],
  },
  {
    id: 'emptied-database-migrated',
    description: 'A running service creates the schema in a database that is being restored.',
    edits: [{ file: 'src/store/store.ts', find: 'attempt ??= ', replace: 'attempt = ' }],
  },
  {
    id: 'join-use-not-counted',
    description: 'A join token admits any number of workers.',
    edits: [{ file: 'src/coordinator/state/joining.ts', find: 'invitation.usesLeft -= 1;', replace: '' }],
  },
  {
    id: 'dedicated-task-on-shared-worker',
    description: 'A shared worker counts as eligible for the tasks of an owner with dedicated workers.',
    edits: [{ file: 'src/coordinator/state/model.ts', find: '?? !isDedicated', replace: '?? true' }],
  },
  {
    id: 'pool-ignored',
    description: 'A task that names a pool is read as if it named none.',
    edits: [{ file: 'src/coordinator/scheduler/scheduler.ts', find: '  pool: row.pool,\n', replace: '' }],
  },
  {
    id: 'webhook-headers-follow-url',
    description: "A change of a webhook's URL sends its stored headers to another host.",
    edits: [
      {
        file: 'src/store/notifications/webhooks.ts',
        find: 'new URL(next.url).origin',
        replace: 'new URL(current.url).origin',
      },
    ],
  },
  {
    id: 'failed-hash-kernel-reused',
    description: 'A Poseidon kernel that failed its known-answer test is used by the next call.',
    edits: [{ file: 'src/prover/kernels/lane-hash.ts', find: 'this.#parameters.delete(arity);', replace: '' }],
  },
  {
    id: 'metadata-not-hashed',
    description: 'A submission with other metadata returns the existing task.',
    edits: [{ file: 'src/gateway/tasks/submission.ts', find: '[...hash], metadata]', replace: '[...hash]]' }],
  },
  {
    id: 'dedicated-input-sent',
    description: 'An input is read for a shared worker after its owner was given dedicated workers.',
    edits: [
      {
        file: 'src/coordinator/scheduler/deliveries.ts',
        find: '?.owners === undefined;',
        replace: '?.owners === null;',
      },
    ],
  },
  {
    id: 'invitation-limits-ignored',
    description: 'A worker is registered without the limits of its invitation.',
    edits: [
      { file: 'src/coordinator/state/apply.ts', find: 'limitWorker(state, command.worker)', replace: 'command.worker' },
    ],
  },
  {
    id: 'row-becomes-reference',
    description: 'A job accepts a row with a used value that begins with $.',
    edits: [{ file: 'src/client/job/template.ts', find: 'checkData(cell, name);', replace: '' }],
  },
  {
    id: 'job-keeps-changed-row',
    description: 'A job accepts a change of a row that is listed as failed, although the row has a proof.',
    edits: [
      {
        file: 'src/client/job/resumable-directory.ts',
        find: 'if (await this.#hasProvedFailedRow()) return;',
        replace: '',
      },
    ],
  },
  {
    id: 'output-unchecked',
    description: 'An output replaces a file that was created while the output was being written.',
    edits: [
      {
        file: 'src/common/node/outputs.ts',
        find: 'if (!(await isUnchanged(destination)))',
        replace: 'if (!destination)',
      },
    ],
  },
  {
    id: 'follow-root-unchecked',
    description: 'A follower does not send the root of an event.',
    edits: [
      {
        file: 'src/client/follow/tree-writer.ts',
        find: 'resulting_root: root?.toString()',
        replace: 'resulting_root: undefined',
      },
    ],
  },
  {
    id: 'follow-call-unchecked',
    description: "A follower reports that it has caught up although the contract's root differs.",
    edits: [
      { file: 'src/client/follow/tree-writer.ts', find: '(own ?? root) !== root) throw', replace: 'false) throw' },
      {
        file: 'src/client/follow/tree-writer.ts',
        find: 'await this.#send(EMPTY, this.cursor, root)',
        replace: 'await Promise.resolve()',
      },
    ],
  },
  {
    id: 'follow-last-event-unchecked',
    description: 'A follower keeps a last event that its node reports differently.',
    edits: [{ file: 'src/client/follow/chain-reader.ts', find: ' && digestOf(log) === cursor.digest', replace: '' }],
  },
  {
    id: 'follow-foreign-change',
    description: 'A follower continues a tree that another client changed.',
    edits: [{ file: 'src/client/follow/tree-writer.ts', find: '!isIntact(current, cursor)', replace: 'false' }],
  },
  {
    id: 'follow-unconditional',
    description: 'A follower writes without expected_version.',
    edits: [{ file: 'src/client/follow/tree-writer.ts', find: 'expected_version: version,', replace: '' }],
  },
  {
    id: 'follow-parent-unchecked',
    description: 'A follower applies a block that does not continue the previous one.',
    edits: [
      {
        file: 'src/client/follow/chain-reader.ts',
        find: 'block.hash : block.parentHash',
        replace: 'block.hash : tip.hash',
      },
    ],
  },
  {
    id: 'follow-range-unchecked',
    description: 'A follower applies a range of logs without checking that the tree is still on the chain.',
    edits: [{ file: 'src/client/follow/chain-reader.ts', find: '? [end, anchor] : [anchor]', replace: '? [end] : []' }],
  },
  {
    id: 'follow-fight',
    description: "Followers on different forks undo each other's changes without end.",
    edits: [
      {
        file: 'src/client/follow/follow.ts',
        find: 'this.#overruledAt === this.#reader.head.hash',
        replace: "this.#overruledAt === ''",
      },
    ],
  },
  {
    id: 'follow-lag-rolled-back',
    description: 'A follower rolls back for a node that is only behind.',
    edits: [
      { file: 'src/client/follow/chain-reader.ts', find: 'if (fork <= applied.number)', replace: 'if (fork >= 0)' },
    ],
  },
  {
    id: 'follow-empty-logs',
    description: 'A follower believes a node that returns no logs for a block that it lacks.',
    edits: [{ file: 'src/client/follow/evm-node.ts', find: 'all?.length === 0', replace: 'all?.length === -1' }],
  },
  {
    id: 'follow-url-leak',
    description: 'An error quotes the credentials that a provider repeats.',
    edits: [
      {
        file: 'src/client/follow/evm-node.ts',
        find: "rest.replaceAll(secret, '***')",
        replace: 'rest.replaceAll(secret, secret)',
      },
    ],
  },
  {
    id: 'cleanup-trusts-clock',
    description: 'Gateways delete old rows while a clock may be wrong.',
    edits: [{ file: 'src/gateway/maintenance.ts', find: 'await clock.requireSettled();', replace: '' }],
  },
  {
    id: 'replicated-time-never-decreases',
    description: 'The replicated state keeps the time of a leader whose clock was ahead.',
    edits: [
      {
        file: 'src/coordinator/state/apply.ts',
        find: 'state.nowMs = command.nowMs;',
        replace: 'state.nowMs = Math.max(state.nowMs, command.nowMs);',
      },
    ],
  },
  {
    id: 'anonymous-peer-admitted',
    description: 'A port with a worker CA serves callers that have no client certificate.',
    edits: [
      {
        file: 'src/coordinator/index.ts',
        find: 'requiresCertificate: grpcTls?.clientCa !== undefined,',
        replace: 'requiresCertificate: false,',
      },
    ],
  },
  {
    id: 'vote-not-persisted',
    description: 'A node does not persist its vote, so it can vote again in the same term after a restart.',
    edits: [
      {
        file: 'src/raft/storage/staged-batch.ts',
        find: 'this.hardState = { term, vote, commit };',
        replace: 'this.hardState = { ...now, term, commit };',
      },
    ],
  },
  {
    id: 'acknowledged-before-fsync',
    description: 'A follower acknowledges entries before they are durable.',
    edits: [
      {
        file: 'src/raft/core/raft.ts',
        find: 'if (SENT_AFTER_WRITE.has(body.type)) {',
        replace: "if (SENT_AFTER_WRITE.has(body.type) && (to === this.id || body.type !== 'append-response')) {",
      },
    ],
  },
  {
    id: 'old-term-committed-by-count',
    description: 'A leader commits an entry of an earlier term by counting replicas (Figure 8 of the Raft paper).',
    edits: [
      {
        file: 'src/raft/core/log.ts',
        find: 'if (id.index <= this.#committed || !this.matches(id)) return false;',
        replace: 'if (id.index <= this.#committed) return false;',
      },
    ],
  },
  {
    id: 'up-to-date-check-skipped',
    description: 'A node votes for a candidate whose log is less up to date than its own.',
    edits: [
      {
        file: 'src/raft/core/election.ts',
        find: 'const granted = canVote && raft.log.isUpToDate(last);',
        replace: 'const granted = canVote && last.index >= 0;',
      },
    ],
  },
  {
    id: 'two-votes-per-term',
    description: 'A node votes for several candidates in one term.',
    edits: [
      {
        file: 'src/raft/core/election.ts',
        find: "raft.vote === from || (raft.vote === NO_NODE && raft.lead === NO_NODE) || (type === 'pre-vote' && term > raft.term);",
        replace: "raft.vote === from || raft.lead === NO_NODE || (type === 'pre-vote' && term > raft.term);",
      },
      { file: 'src/raft/storage/staged-batch.ts', find: 'now.vote === 0 || vote === now.vote', replace: 'true' },
    ],
  },
  {
    id: 'commit-not-capped',
    description: 'A follower commits beyond the last entry of an append request.',
    edits: [
      {
        file: 'src/raft/core/log.ts',
        find: 'this.commitTo(Math.min(commit, last));',
        replace: 'this.commitTo(commit);',
      },
    ],
  },
  {
    id: 'stale-append-truncates',
    description: 'A delayed append request truncates entries that the follower has since acknowledged.',
    edits: [
      {
        file: 'src/raft/core/log.ts',
        find: 'const conflict = entries.findIndex((entry) => !this.matches(entry)); if (conflict >= 0) this.append(entries.slice(conflict));',
        replace: 'this.append(entries);',
      },
    ],
  },
  {
    id: 'conf-change-too-early',
    description: 'A new leader changes the membership before it has committed an entry in its term.',
    edits: [
      { file: 'src/raft/core/raft.ts', find: 'this.pendingConfIndex = this.log.lastIndex();', replace: '' },
      {
        file: 'src/raft/membership/changes.ts',
        find: 'if (this.#options.state.appliedTerm !== status.term)',
        replace: 'if (false)',
      },
    ],
  },
  {
    id: 'joint-commit-by-one-half',
    description: 'In a joint configuration, a majority of the incoming voters alone commits an entry.',
    edits: [
      {
        file: 'src/raft/core/quorum.ts',
        find: 'return Math.min(majorityIndex(jointVoters.voters, acknowledged), majorityIndex(jointVoters.outgoing, acknowledged));',
        replace: 'return majorityIndex(jointVoters.voters, acknowledged);',
      },
    ],
  },
  {
    id: 'read-index-without-commit-in-term',
    description: 'A new leader serves reads before it has committed an entry in its term.',
    edits: [
      {
        file: 'src/raft/core/reads.ts',
        find: 'if (hasCommittedInTerm(raft)) start(raft, request); else raft.reads.defer(request);',
        replace: 'start(raft, request);',
      },
    ],
  },
  {
    id: 'read-index-without-quorum',
    description: 'A leader serves reads without confirming its leadership with a quorum.',
    edits: [
      {
        file: 'src/raft/core/reads.ts',
        find: 'const isOnlyVoter = tracker.isSingleton && tracker.configuration.voters.has(id);',
        replace: 'const isOnlyVoter = tracker.configuration.voters.has(id);',
      },
    ],
  },
  {
    id: 'snapshot-keeps-conflicting-suffix',
    description: 'A follower keeps a log that conflicts with a received snapshot.',
    edits: [
      {
        file: 'src/raft/core/follower.ts',
        find: 'if (raft.log.matches({ term, index })) {',
        replace: 'if (raft.log.term(index) !== undefined) {',
      },
    ],
  },
  {
    id: 'async-append-aba',
    description: 'When a write of since-replaced entries completes, a node marks their replacements as durable.',
    edits: [
      {
        file: 'src/raft/core/step.ts',
        find: 'if (last !== undefined && term === raft.term) raft.log.stableTo(last);',
        replace: 'if (last !== undefined) raft.log.stableTo(last);',
      },
      {
        file: 'src/raft/core/log.ts',
        find: 'if (id.index < this.#offset || this.#entries[id.index - this.#offset]?.term !== id.term) return false;',
        replace: 'if (id.index < this.#offset || id.index >= this.#end) return false;',
      },
    ],
  },
  {
    id: 'heartbeat-commit-not-capped',
    description: 'A heartbeat makes a follower commit entries that are not known to match the log of the leader.',
    edits: [
      {
        file: 'src/raft/core/follower.ts',
        find: 'raft.log.commitTo(message.commit);',
        replace: 'raft.log.commitTo(Math.min(message.commit, raft.log.lastIndex()));',
      },
      {
        file: 'src/raft/core/replication.ts',
        find: 'const commit: LogIndex = Math.min(progress.match, raft.log.committed);',
        replace: 'const commit: LogIndex = raft.log.committed;',
      },
    ],
  },
  {
    id: 'transfer-flag-survives',
    description: 'A failed leadership transfer is never cleared, so the leader rejects all proposals.',
    edits: [
      {
        file: 'src/raft/core/raft.ts',
        find: 'this.#randomizeElectionTimeout(); this.transferee = NO_NODE; this.tracker.reset(this.id, this.log.lastIndex());',
        replace: 'this.#randomizeElectionTimeout(); this.tracker.reset(this.id, this.log.lastIndex());',
      },
      {
        file: 'src/raft/core/step.ts',
        find: "if (raft.config.checkQuorum) checkQuorum(raft); raft.transferee = NO_NODE; if (raft.role !== 'leader') return;",
        replace: "if (raft.config.checkQuorum) checkQuorum(raft); if (raft.role !== 'leader') return;",
      },
    ],
  },
  {
    id: 'two-changes-at-once',
    description: 'A membership change starts while another is in progress.',
    edits: [
      { file: 'src/raft/core/leader.ts', find: 'if (raft.pendingConfIndex > raft.log.applied)', replace: 'if (false)' },
      { file: 'src/raft/membership/changes.ts', find: 'if (this.#isChanging) throw', replace: 'if (false) throw' },
    ],
  },
  {
    id: 'disk-stall-ignored',
    description: 'A leader whose disk has stalled does not step down.',
    edits: [
      {
        file: 'src/raft/node/driver.ts',
        find: 'if (this.#disk.mayLead()) { this.#core.tick(); this.#leaderExit.tick(this.#core, this.#soft); } else this.#core.stepDown();',
        replace: 'this.#disk.mayLead(); this.#core.tick(); this.#leaderExit.tick(this.#core, this.#soft);',
      },
    ],
  },
  {
    id: 'votes-requested-too-early',
    description: 'A candidate requests votes before its term is durable, so it can lead the same term twice.',
    edits: [
      {
        file: 'src/raft/node/storage-writer.ts',
        find: "const waits = ({ type }: Message): boolean => isWriting && type === 'vote';",
        replace: "const waits = ({ type }: Message): boolean => isWriting && type === 'vote' && false;",
      },
    ],
  },
  {
    id: 'invalid-proof-accepted',
    description: 'The leader accepts a proof that fails verification.',
    edits: [
      {
        file: 'src/coordinator/service/verification.ts',
        find: "if (result.kind === 'valid') return",
        replace: "if (result.kind === 'valid' || result.kind.startsWith('in')) return",
      },
    ],
  },
  {
    id: 'unknown-command-ignored',
    description: 'A coordinator skips a committed command that it does not understand.',
    edits: [
      {
        file: 'src/coordinator/state/apply.ts',
        find: 'if (data.length === 0) {',
        replace: 'if (decodeCommand(data) === undefined) {',
      },
    ],
  },
  {
    id: 'fault-unconfirmed',
    description: 'One worker can fail a task although another worker could confirm the fault.',
    edits: [{ file: 'src/coordinator/service/faults.ts', find: '!claimants.has(worker.identity)', replace: 'false' }],
  },
  {
    id: 'fault-self-confirmed',
    description: 'A worker can confirm its own fault report.',
    edits: [
      { file: 'src/coordinator/service/faults.ts', find: '&& failure.identity !== report.identity', replace: '' },
    ],
  },
  {
    id: 'input-fault-suspends',
    description: 'Input faults suspend a circuit.',
    edits: [{ file: 'src/coordinator/service/reports.ts', find: "fault === 'circuit' &&", replace: '' }],
  },
  {
    id: 'one-worker-suspends',
    description: 'Unconfirmed circuit faults suspend a circuit.',
    edits: [
      { file: 'src/coordinator/service/reports.ts', find: "verdict === 'unconfirmed' && !isDisputed", replace: 'true' },
    ],
  },
  {
    id: 'built-in-suspended',
    description: 'Circuit faults suspend a built-in circuit.',
    edits: [{ file: 'src/coordinator/service/faults.ts', find: 'circuit.owner === undefined ||', replace: '' }],
  },
  {
    id: 'input-fault-blamed',
    description: 'A failure counts against a worker although the task proved to be bad.',
    edits: [
      {
        file: 'src/coordinator/fault-attribution.ts',
        find: "fault !== 'worker' &&",
        replace: "fault !== 'worker' && fault !== 'input' &&",
      },
    ],
  },
  {
    id: 'large-task-starved',
    description: 'A large task reserves no worker.',
    edits: [
      {
        file: 'src/coordinator/scheduler/scheduler.ts',
        find: 'this.#reserve(task, row, lane, pass);',
        replace: 'undefined;',
      },
    ],
  },
  {
    id: 'owners-unfair',
    description: 'An owner is not charged for its proving time.',
    edits: [{ file: 'src/coordinator/scheduler/fair-queue.ts', find: 'payer.tag += ms', replace: 'payer.tag += 0' }],
  },
  {
    id: 'chunk-spans-owners',
    description: 'The scheduler puts the tasks of different owners in one chunk.',
    edits: [{ file: 'src/coordinator/scheduler/chunks.ts', find: 'row.groupKey', replace: 'row.circuitId' }],
  },
  {
    id: 'public-signals-unchecked',
    description: 'The leader accepts a proof for the public signals of another task.',
    edits: [
      {
        file: 'src/coordinator/service/verification.ts',
        find: '!kindOf(payload).matchesSignals(payload, values, names)',
        replace: 'false',
      },
    ],
  },
  {
    id: 'self-check-skipped',
    description: 'The prover returns a proof without verifying it.',
    edits: [
      {
        file: 'src/prover/backends/proof-steps.ts',
        find: 'isValid = hasRightCount &&',
        replace: 'isValid = hasRightCount ||',
      },
    ],
  },
  {
    id: 'failed-area-not-wiped',
    description: 'The area of a failed or cancelled proof is freed with its witness.',
    edits: [
      {
        file: 'src/prover/backends/wasm/memories.ts',
        find: 'if (space.isDirty) await this.wipe(space, space.area);',
        replace: '',
      },
    ],
  },
  {
    id: 'failed-scratch-not-wiped',
    description: 'The scratch space of a failed part of an MSM is freed with its scalars.',
    edits: [
      {
        file: 'src/prover/backends/wasm/split-proof.ts',
        find: 'if (!isInArea) await this.#context.memories.wipe(this.#space, work);',
        replace: '',
      },
    ],
  },
  {
    id: 'msm-scratch-not-wiped',
    description: 'A thread does not wipe the scratch space of a finished part of an MSM.',
    edits: [
      {
        file: 'src/prover/backends/wasm/calls.ts',
        find: 'wipeMemory(kernels.memory, workAt, wipeBytes);',
        replace: '',
      },
    ],
  },
  {
    id: 'area-freed-before-exit',
    description: 'A failed split proof frees its area while its other threads can still write to it.',
    edits: [
      { file: 'src/prover/backends/wasm/split-proof.ts', find: 'await Promise.all(this.#started);', replace: '' },
    ],
  },
  {
    id: 'released-before-exit',
    description: 'A cancelled call is released before its thread has exited.',
    edits: [
      {
        file: 'src/prover/threads/thread-pool.ts',
        find: 'entry.settle({ error }); this.#watchExits();',
        replace: 'entry.settle({ error });',
      },
    ],
  },
  {
    id: 'large-job-starved',
    description: 'The small proofs of other owners can overtake a large proof forever.',
    edits: [{ file: 'src/prover/backends/policy.ts', find: 'number < job.number', replace: 'number !== job.number' }],
  },
  {
    id: 'stalled-batch-keeps-memory',
    description: 'A batch that waits for its consumer does not make way for another job.',
    edits: [
      {
        file: 'src/prover/backends/scheduler.ts',
        find: 'for (const other of this.#running) other.notify();',
        replace: '',
      },
    ],
  },
  {
    id: 'freed-threads-unused',
    description: 'A running proof is not told that it has gained threads.',
    edits: [
      { file: 'src/prover/backends/scheduler.ts', find: '> job.threads) job.notify();', replace: '< 0) job.notify();' },
    ],
  },
  {
    id: 'kept-calculator-not-counted',
    description: 'A large calculator that stays compiled does not count toward the memory limit.',
    edits: [{ file: 'src/prover/backends/scheduler.ts', find: 'paid.has(other) ? 0 : bytes', replace: '0' }],
  },
  {
    id: 'zero-leaf-provable',
    description: 'The circuit accepts the zero padding as a leaf.',
    edits: [{ file: 'circuits/merkle/merkle-inclusion.circom', find: 'NonZero()(leaf);', replace: '' }],
  },
  {
    id: 'path-bits-unconstrained',
    description: 'The circuit does not constrain path bits to 0 or 1.',
    edits: [{ file: 'circuits/merkle/merkle-inclusion.circom', find: 'pathBit * (1 - pathBit) === 0;', replace: '' }],
  },
  {
    id: 'sparse-is-old0',
    description: 'The sparse circuit does not constrain isOld0, so a present key can be proved absent.',
    edits: [
      { file: 'circuits/sparse/merkle-sparse.circom', find: 'isOld0 * (1 - exists - isOld0) === 0;', replace: '' },
    ],
  },
  {
    id: 'sparse-key-alias',
    description: 'The sparse circuit accepts the bits of key + r, so a present key can be proved absent.',
    edits: [{ file: 'circuits/sparse/merkle-sparse.circom', find: ' - (1 - limit) * isTight[i + 1];', replace: ';' }],
  },
  {
    id: 'key-proof-without-scope',
    description: 'A key without the leaves scope can publish the entries of a sparse tree in proofs.',
    edits: [
      {
        file: 'src/gateway/tasks/merkle-request.ts',
        find: "submitter.requireScope('leaves');",
        replace: "submitter.requireScope('submit');",
      },
    ],
  },
  {
    id: 'leaf-tested-without-scope',
    description: 'A key without the leaves scope can test whether a stored tree has a leaf.',
    edits: [
      {
        file: 'src/gateway/tasks/merkle-request.ts',
        find: '(hasKeys || hasLeaves)',
        replace: '(hasKeys || (hasLeaves && !isBatch))',
      },
    ],
  },
  {
    id: 'row-tested-without-scope',
    description: 'A key without the leaves scope can test whether a stored tree has a row.',
    edits: [
      { file: 'src/gateway/tasks/merkle-request.ts', find: '(item.leaf ?? item.row) !==', replace: 'item.leaf !==' },
    ],
  },
  {
    id: 'removal-without-scope',
    description: 'A key without the leaves scope can test whether a stored tree has a member, by removing it.',
    edits: [
      {
        file: 'src/gateway/trees/routes.ts',
        find: "request.requireScope('leaves');",
        replace: "request.requireScope('trees');",
      },
    ],
  },
  {
    id: 'removal-first-position-only',
    description: 'A member that is removed by value stays at its later positions.',
    edits: [{ file: 'src/store/trees/members.ts', find: 'eachMax: limit,', replace: 'eachMax: 1,' }],
  },
  {
    id: 'witness-logged',
    description: 'The prover prints the log output of a circuit, which can contain private inputs.',
    edits: [
      {
        file: 'src/prover/witness/calculator.ts',
        find: 'this.#onLog = options.onLog;',
        replace: 'this.#onLog = options.onLog ?? console.log;',
      },
    ],
  },
  {
    id: 'lease-epoch-ignored',
    description: 'The state machine accepts a report for an earlier lease epoch.',
    edits: [
      {
        file: 'src/coordinator/state/model.ts',
        find: 'a.attempt === b.attempt && a.epoch === b.epoch;',
        replace: 'a.attempt === b.attempt;',
      },
    ],
  },
  {
    id: 'row-fence-ignored',
    description: 'The projection overwrites the row of a finished task, or a row written from a later log entry.',
    edits: [
      {
        file: 'src/store/tasks/scheduling.ts',
        find: '< (moved.generation, decided.fence_index) END',
        replace: '< (moved.generation, decided.fence_index) END OR tasks.id = decided.id',
      },
    ],
  },
  {
    id: 'worker-key-unchecked',
    description: "A worker can report on another worker's lease.",
    edits: [
      {
        file: 'src/coordinator/service/reports.ts',
        find: 'return worker === undefined || mayAct(worker, keyHash);',
        replace: 'return worker === undefined || mayAct(worker, worker.keyHash || keyHash);',
      },
    ],
  },
  {
    id: 'task-owner-unchecked',
    description: "One owner can read another owner's task.",
    edits: [
      {
        file: 'src/store/tasks/tasks.ts',
        find: 'if (row?.owner !== owner)',
        replace: 'if (!row)',
      },
    ],
  },
  {
    id: 'report-visible-to-others',
    description: "An owner's upload shows that a task of another owner has failed on the same file.",
    edits: [
      {
        file: 'src/store/circuits/blobs/uploads.ts',
        find: 'needsRepair(sql`u.digest`, param(owner))',
        replace: 'needsRepair(sql`u.digest`, sql`reported.owner`)',
      },
    ],
  },
  {
    id: 'group-crosses-owners',
    description: 'Tasks of different owners share proving work.',
    edits: [{ file: 'src/store/tasks/inputs.ts', find: "'task group', owner,", replace: "'task group'," }],
  },
  {
    id: 'input-not-bound-to-task',
    description: 'The encrypted input of one task is accepted for another task.',
    edits: [
      {
        file: 'src/store/tasks/inputs.ts',
        find: '(taskId: string): string =>',
        replace: "(_id: string, taskId = ''): string =>",
      },
    ],
  },
  {
    id: 'projection-races-deletion',
    description: 'The projection writes an event for a task that is being deleted.',
    edits: [{ file: 'src/store/tasks/scheduling.ts', find: ' FOR KEY SHARE SKIP LOCKED', replace: '' }],
  },
  {
    id: 'path-root-unchecked',
    description: 'The gateway accepts a Merkle path that does not lead to its root.',
    edits: [{ file: 'src/gateway/tasks/merkle-request.ts', find: '=== path.root)', replace: '>= 0n)' }],
  },
  {
    id: 'authentication-skipped',
    description: 'The gateway serves requests without an API key.',
    edits: [{ file: 'src/gateway/access.ts', find: "reply.header('www-authenticate', 'Bearer');", replace: 'return;' }],
  },
  {
    id: 'signal-range-unchecked',
    description: 'The verifier accepts a public signal that is not less than the scalar field order.',
    edits: [
      {
        file: 'src/prover/formats/groth16-json.ts',
        find: 'Array.from(json, (signal, i) => readFieldElement(',
        replace: 'Array.from(json, (signal, i) => String(',
      },
    ],
  },
  {
    id: 'carry-bound-off-by-one',
    description: 'The kernel generator permits a carry that overflows.',
    edits: [
      {
        file: 'kernels/ir.ts',
        find: 'if (a.bias % DIGIT !== 0n || a.bias + a.lo < 0n || a.bias + a.hi >= WORD) {',
        replace: 'if (a.bias % DIGIT !== 0n || a.bias + a.lo < 0n || a.bias + a.hi > WORD) {',
      },
    ],
  },
  {
    id: 'deposed-leader-writes',
    description: 'A deposed leader continues to write to the database.',
    edits: [
      {
        file: 'src/coordinator/index.ts',
        find: 'const deposed = leader.depose().catch((error: unknown) => {',
        replace: 'const deposed = Promise.resolve().catch((error: unknown) => {',
      },
      {
        file: 'src/coordinator/projection/projector.ts',
        find: 'if (this.#needsClaim) { await this.claim(); this.#needsClaim = false;',
        replace: 'if (this.#needsClaim) { this.#needsClaim = false;',
      },
    ],
  },
  {
    id: 'cancelled-wait-acknowledged',
    description: 'A commit succeeds although its wait for the synchronous standby was cancelled.',
    edits: [
      {
        file: 'src/store/connection.ts',
        find: "if (routine !== 'SyncRepWaitForLSN') return;",
        replace: "if (routine !== 'none') return;",
      },
    ],
  },
  {
    id: 'repeat-not-replicated',
    description: 'A repeated request is acknowledged without waiting for the synchronous standby.',
    edits: [{ file: 'src/store/database.ts', find: 'SELECT zkraft_await_standby()', replace: 'SELECT 1' }],
  },
  {
    id: 'former-primary-chosen',
    description: 'A new process uses a former primary that still accepts writes.',
    edits: [{ file: 'src/store/connection.ts', find: 'b.timeline - a.timeline || ', replace: '' }],
  },
  {
    id: 'import-root',
    description: 'An import leaves the resulting root to its last append, after the earlier ones are stored.',
    edits: [
      {
        file: 'src/client/tree-import/leaf-source.ts',
        find: 'if (builder) checkRoot(',
        replace: 'if (builder && count < 0) checkRoot(',
      },
    ],
  },
  {
    id: 'import-order',
    description: 'An import keeps the order of a file whose index column contradicts it.',
    edits: [
      { file: 'src/common/inputs/leaf-text.ts', find: 'isChecked: !options.fileOrder', replace: 'isChecked: false' },
    ],
  },
  {
    id: 'non-address-accepted',
    description: 'A row of totals in a column of addresses becomes a member.',
    edits: [{ file: 'src/common/inputs/rows.ts', find: 'return table.check?.onEnd();', replace: 'return;' }],
  },
  {
    id: 'import-two-values',
    description: 'An import keeps one of the values of a key that has two.',
    edits: [
      { file: 'src/common/inputs/sorted-entries.ts', find: 'bit === 8 * PLACE_AT', replace: 'bit >= 8 * VALUE_AT' },
    ],
  },
  {
    id: 'import-undoes-others',
    description: "The rollback of a failed import also undoes another client's change.",
    edits: [
      { file: 'src/client/tree-import/plan.ts', find: 'base, { ...call, ...unchanged(tree) }', replace: 'base, call' },
    ],
  },
  {
    id: 'import-consents-unasked',
    description: 'A confirmed import sends a consent about which nobody was asked.',
    edits: [
      {
        file: 'src/client/tree-import/confirmation.ts',
        find: 'reuse_positions, ...needed }',
        replace: 'reuse_positions: true, ...needed }',
      },
    ],
  },
  {
    id: 'import-replaced',
    description: 'An import succeeds although another client has replaced the leaves that it stored.',
    edits: [
      {
        file: 'src/client/tree-import/leaves.ts',
        find: 'if (await compare(after, page, from)) return false;',
        replace: '',
      },
    ],
  },
  {
    id: 'import-skipped-lost',
    description: 'An import succeeds although another client has deleted an entry that it skipped.',
    edits: [
      {
        file: 'src/client/tree-import/entry-diff.ts',
        find: '?.length !== 0) return false',
        replace: '?.length === -1) return false',
      },
    ],
  },
  {
    id: 'sync-half-usable',
    description: 'A task can use an intermediate version of a sync.',
    edits: [{ file: 'src/store/trees/index.ts', find: 'checkComplete(tree); try {', replace: 'try {' }],
  },
  {
    id: 'sync-end-unchecked',
    description: 'The last change of a sync is checked for duplicates only in the pages that it writes.',
    edits: [
      { file: 'src/store/trees/index.ts', find: '[...earlier, ...pages.written.ids]', replace: 'pages.written.ids' },
    ],
  },
  {
    id: 'rollback-restores-unasked',
    description: 'A rollback brings back removed members without restore_members.',
    edits: [{ file: 'src/store/trees/index.ts', find: 'if (!change.restoreMembers)', replace: 'if (false)' }],
  },
  {
    id: 'member-returns-unasked',
    description: 'A leaf that has left a tree returns without restore_members.',
    edits: [
      {
        file: 'src/store/trees/consent.ts',
        find: 'if (length === 0) count += 1;',
        replace: 'if (length < 0) count += 1;',
      },
    ],
  },
  {
    id: 'key-returns-unasked',
    description: 'A key that has left a sparse tree returns without restore_members.',
    edits: [{ file: 'src/store/trees/consent.ts', find: '? formerKeys.has(i) :', replace: '? false :' }],
  },
  {
    id: 'index-reused-unasked',
    description: 'An append fills an index that held another member without reuse_positions.',
    edits: [{ file: 'src/store/trees/consent.ts', find: 'if (!reusePositions)', replace: 'if (false)' }],
  },
  {
    id: 'sync-departures-forgotten',
    description: 'The members that a sync removes before its last step are not recorded.',
    edits: [{ file: 'src/store/trees/index.ts', find: 'mayLoseMembers = endsSync ||', replace: 'mayLoseMembers =' }],
  },
  {
    id: 'sync-ended-by-anyone',
    description: 'Any change with syncing continues or ends an unfinished sync.',
    edits: [
      {
        file: 'src/store/trees/change-rules.ts',
        find: 'syncBase === tree.syncBase && expectedVersion !== undefined',
        replace: 'true',
      },
    ],
  },
  {
    id: 'tagged-version-pruned',
    description: 'Pruning removes a version that has a tag.',
    edits: [
      {
        file: 'src/store/trees/retention.ts',
        find: 'due.filter(({ is_tagged }) => is_tagged)',
        replace: 'due.filter(() => false)',
      },
    ],
  },
  {
    id: 'tagged-pages-pruned',
    description: 'Pruning removes the pages that only a tagged version reads.',
    edits: [{ file: 'src/store/trees/retention.ts', find: 'AND version > tagged.version AND', replace: 'AND' }],
  },
  {
    id: 'expected-root-ignored',
    description: 'A tree change applies whatever its expected_root is.',
    edits: [
      {
        file: 'src/store/trees/change-rules.ts',
        find: 'change.expectedRoot !== tree.root',
        replace: 'change.expectedRoot < 0n',
      },
    ],
  },
  {
    id: 'resulting-root-ignored',
    description: 'A tree change applies whatever its resulting_root is.',
    edits: [{ file: 'src/store/trees/change-rules.ts', find: 'resultingRoot === root', replace: 'root >= 0n' }],
  },
  {
    id: 'rollback-keeps-later-pages',
    description: 'A rollback leaves the pages that were created after its target.',
    edits: [
      { file: 'src/store/trees/pages.ts', find: 'OR (SELECT octet_length(content) > 0', replace: 'OR (SELECT false' },
    ],
  },
  {
    id: 'declarations-trusted',
    description: "The validator accepts signal names that contradict the calculator's input table.",
    edits: [{ file: 'src/prover/validation/binding.ts', find: 'if (!fits || ', replace: 'if ((!fits && false) || ' }],
  },
  {
    id: 'source-rotates-key',
    description: 'Adding an unchanged source again generates a new key, which deployed verifiers reject.',
    edits: [
      { file: 'src/cli/commands/circuits/index.ts', find: '    if (same) {', replace: '    if (same && stage) {' },
    ],
  },
  {
    id: 'paths-without-leaves-scope',
    description: 'A key without the leaves scope can put a leaf into the input of a circuit.',
    edits: [
      {
        file: 'src/gateway/tasks/prove-request.ts',
        find: "if (body.paths !== undefined) submitter.requireScope('leaves');",
        replace: '',
      },
    ],
  },
  {
    id: 'paths-replayed-without-scope',
    description: 'The leaves scope is checked only when paths are resolved, so an idempotency key bypasses it.',
    edits: [
      {
        file: 'src/gateway/tasks/prove-request.ts',
        find: "if (body.paths !== undefined) submitter.requireScope('leaves');",
        replace: '',
      },
      {
        file: 'src/gateway/tasks/prove-request.ts',
        find: 'await paths.read();',
        replace: "if (body.paths !== undefined) submitter.requireScope('leaves'); await paths.read();",
      },
    ],
  },
  {
    id: 'paths-resubmitted-without-scope',
    description: 'A key without the leaves scope can resubmit a task with paths.',
    edits: [
      {
        file: 'src/gateway/tasks/routes.ts',
        find: "if (hasPaths(original)) request.requireScope('leaves');",
        replace: "if (hasPaths(original)) request.requireScope('submit');",
      },
    ],
  },
  {
    id: 'paths-deduplicated-with-literals',
    description: 'A request with literal values reveals whether they equal the leaves in a task with paths.',
    edits: [
      {
        file: 'src/gateway/tasks/submission.ts',
        find: '[circuit.digest, trees]',
        replace: '[circuit.digest, trees?.at(1)]',
      },
    ],
  },
  {
    id: 'paths-mixed-versions',
    description: 'A request that gives a tree by name and by ID uses two of its versions.',
    edits: [{ file: 'src/gateway/tasks/references.ts', find: 'opened.get(current.id) ?? current', replace: 'current' }],
  },
  {
    id: 'paths-first-tree-only',
    description: 'Only the first tree of a task retains its version and erases its input.',
    edits: [
      {
        file: 'src/store/migrations/sql/0001_initial_schema.up.sql',
        find: 'jsonb_to_recordset(trees)',
        replace: "jsonb_to_recordset(jsonb_path_query_array(trees, '$[0]'))",
      },
    ],
  },
  {
    id: 'paths-order-reveals-indices',
    description:
      'The IDs of the items of a shuffled batch, of Merkle tasks or with paths, ascend with their leaf indices.',
    edits: [{ file: 'src/gateway/tasks/item-order.ts', find: 'randomInt(2) === 1', replace: 'randomInt(2) === 2' }],
  },
  {
    id: 'blinding-removes-component',
    description:
      'For some r, blinding removes a component outside G2 from B, so that a valid proof depends on the witness.',
    edits: [
      {
        file: 'src/prover/backends/wasm/groth16/blind.ts',
        find: 'keepingComponents(splitForG2(inverse))',
        replace: 'splitForG2(inverse)',
      },
    ],
  },
  {
    id: 'full-check-skips-b1',
    description: 'The full check of a key omits the B1 points.',
    edits: [
      {
        file: 'src/prover/backends/wasm/groth16/circuit.ts',
        find: "(['b2', 'b1'] as const)",
        replace: "(['b2'] as const)",
      },
    ],
  },
  {
    id: 'full-check-skips-subgroup',
    description: 'The full check of a key accepts B2 points outside the subgroup.',
    edits: [
      {
        file: 'src/prover/msm/read-points.ts',
        find: "source.group === 'g1' || isTableInG2",
        replace: 'true || isTableInG2',
      },
    ],
  },
  {
    id: 'registration-skips-full-check',
    description: 'Registration only loads the key.',
    edits: [
      { file: 'src/prover/validation/checks.ts', find: 'await backend.checkKey(shared,', replace: 'void (shared,' },
    ],
  },
  {
    id: 'setup-skips-full-check',
    description: 'Setup only loads the key.',
    edits: [
      {
        file: 'src/prover/backends/wasm/backend.ts',
        find: 'await loaded.check(host.allocate(loaded.circuit.checkBytes));',
        replace: '',
      },
    ],
  },
  {
    id: 'proof-blames-witness',
    description: 'A single proof that fails with an invalid key is reported as a fault of the witness.',
    edits: [
      { file: 'src/prover/backends/wasm/backend.ts', find: 'await checkKeyAfter(error, space, signal);', replace: '' },
    ],
  },
  {
    id: 'slice-blames-witness',
    description: 'A proof of a batch that fails with an invalid key is reported as a fault of the witness.',
    edits: [
      {
        file: 'src/prover/backends/wasm/batch-run.ts',
        find: "if ('error' in item) await",
        replace: 'if (false) await',
      },
    ],
  },
  {
    id: 'split-batch-blames-witness',
    description: 'A split proof of a batch that fails with an invalid key is reported as a fault of the witness.',
    edits: [
      {
        file: 'src/prover/backends/wasm/batch-run.ts',
        find: 'await checkKeyAfter(error, loop.reservation.space, signal);',
        replace: '',
      },
    ],
  },
  {
    id: 'refused-key-used',
    description: 'The prover continues to use a key that has failed its full check.',
    edits: [{ file: 'src/prover/backends/wasm/host.ts', find: 'key.refusal ? reject', replace: 'false ? reject' }],
  },
  {
    id: 'gpu-column-unbounded',
    description:
      'A column of wide limbs is never carried early, so the error of its floating-point sum passes the bound.',
    edits: [
      {
        file: 'src/prover/backends/webgpu/wgsl/wide-limbs.ts',
        find: '!at(k).hasRoom([x.max * y.max], reserve)',
        replace: 'reserve < 0',
      },
    ],
  },
  {
    id: 'gpu-formula-unbounded',
    description: 'A formula has a sum of five elements, whose limbs are too large for a column.',
    edits: [
      {
        file: 'src/prover/backends/webgpu/wgsl/curve.ts',
        find: "'by = by + t', ",
        replace: "'by = by + t', 'by = by + t', 'by = by - t', ",
      },
    ],
  },
  {
    id: 'key-blames-gpu',
    description: 'A GPU is marked as failed because of an invalid key.',
    edits: [
      {
        file: 'src/prover/backends/webgpu/shared-queue.ts',
        find: '(await this.#passesFullCheck(key, circuit, stop.signal))',
        replace: 'true',
      },
    ],
  },
  {
    id: 'browser-skips-full-check',
    description: 'The browser prover does not check the key after a failed proof.',
    edits: [{ file: 'src/prover/browser/prover.ts', find: 'await this.#checkKey(key);', replace: ';' }],
  },
  {
    id: 'browser-checks-key-in-warm',
    description: 'The proof that the browser prover rehearses, which fails on purpose, causes the full check.',
    edits: [{ file: 'src/prover/browser/prover.ts', find: ' && !isRehearsal', replace: '' }],
  },
  {
    id: 'browser-keeps-scalars',
    description: "A shard of the browser prover leaves the witness's values in its memory.",
    edits: [{ file: 'src/prover/browser/shard.ts', find: '{ wipe: true }', replace: '{ wipe: false }' }],
  },
  {
    id: 'rewrite-ignores-digest',
    description: "A calculator is rewritten although its field routines differ from circom's.",
    edits: [
      {
        file: 'src/prover/witness/rewrite.ts',
        find: 'sha256Hex(libraryOf(calculator)) === LIBRARY_DIGESTS[imports]',
        replace: 'sha256Hex(libraryOf(calculator)) !== LIBRARY_DIGESTS[0]',
      },
    ],
  },
  {
    id: 'sdk-data-becomes-reference',
    description: 'The SDK sends a plain string that the gateway reads as a reference.',
    edits: [{ file: 'src/client/values.ts', find: "value.startsWith('$')", replace: "value.startsWith('$$')" }],
  },
  {
    id: 'untested-failure',
    description: 'A worker reports a crash or a rejected witness without testing its backend.',
    edits: [{ file: 'src/worker/tasks/task-runner.ts', find: 'rule?.testsBackend', replace: 'false' }],
  },
  {
    id: 'command-inherits-secrets',
    description: "The program of the command backend inherits the worker's whole environment.",
    edits: [
      { file: 'src/prover/backends/command/backend.ts', find: 'INHERITED.test(name)', replace: 'INHERITED && name' },
    ],
  },
  {
    id: 'command-signals-unchecked',
    description: 'The command backend does not compare the public signals of the program with those of the witness.',
    edits: [
      {
        file: 'src/prover/backends/command/backend.ts',
        find: 'claimed.join() !== publicSignals.join()',
        replace: '!claimed',
      },
    ],
  },
  {
    id: 'blocks-early-stop',
    description: 'A device stops downloading blocks once it has found its leaf.',
    edits: [
      {
        file: 'src/client/tree-blocks/find-path.ts',
        find: 'next < head.blocks.length',
        replace: '!found && next < head.blocks.length',
      },
    ],
  },
  {
    id: 'blocks-unchecked-page',
    description: "A device accepts leaves that do not lead to their block's inner nodes.",
    edits: [
      {
        file: 'src/client/tree-blocks/find-path.ts',
        find: 'if (!isIntact ||',
        replace: 'if (isIntact === undefined ||',
      },
    ],
  },
  {
    id: 'diagnosis-detail',
    description: 'The diagnosis names hosts and workers to a caller without the admin scope.',
    edits: [{ file: 'src/gateway/diagnosis.ts', find: 'if (isAdmin) return', replace: 'if (isAdmin || found) return' }],
  },
  {
    id: 'progress-owner',
    description: "One owner's crashing circuit makes the diagnosis say that the network cannot prove.",
    edits: [{ file: 'src/coordinator/progress.ts', find: ' - Math.max(0, ...explained.values())', replace: '' }],
  },
  {
    id: 'progress-unassigned',
    description: "The tasks of a suspended circuit hide the owner's other unassigned tasks from the diagnosis.",
    edits: [{ file: 'src/coordinator/progress.ts', find: 'exceptCircuits: [...others], ', replace: '' }],
  },
  {
    id: 'verify-signal-from-files',
    description: 'The circuit that untrusted files name decides which public signal zkraft verify compares.',
    edits: [
      {
        file: 'src/cli/shared/proofs/signal-checks.ts',
        find: 'MERKLE_LAYOUTS.find(({ length }) => length === signals.length)',
        replace: "MERKLE_LAYOUTS[Number(String(circuitId).includes('sparse'))]",
      },
    ],
  },
  {
    id: 'cursor-moves-back',
    description: 'A delayed write from a previous leader moves the projection cursor back.',
    edits: [
      {
        file: 'src/store/tasks/scheduling.ts',
        find: ' AND cursor = ',
        replace: ' AND 0::bigint <= ',
      },
      {
        file: 'src/store/tasks/scheduling.ts',
        find: 'pg_terminate_backend(pid)',
        replace: 'pid',
      },
    ],
  },
];
