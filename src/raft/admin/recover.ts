/**
 * Forced recovery after the permanent loss of a quorum: turns one stopped node into a new single-node cluster.
 *
 * Recovery needs the operator's consent. Committed entries that this node lacks are lost, and all entries in this
 * node's log are treated as committed. The new cluster ID keeps the old members from connecting (safety rule 7 in
 * ../README.md). Those members must be wiped and added again. The generation (a counter of recoveries) increases, so
 * that the new cluster's writes to external systems, such as PostgreSQL, supersede those of the old cluster.
 *
 * The snapshot and entries are copied to a new log. In the copy, the current term is higher, this node is the only
 * member, and membership changes after entry 1 are replaced by empty entries. The copy replaces the old files only
 * after the copy is durable. The old files remain in `before-recover-<time>`.
 */
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { ZkraftError } from '../../common/index.ts';
import { decodeConfChange, encodeConfChange } from '../core/index.ts';
import { encodeMembers, INITIAL_LINEAGE, type Lineage, type Member, Members } from '../membership/members.ts';
import { DirectoryStorage, generateNodeId, type OpenStorage } from '../node/node-storage.ts';
import { decodeImage, imageHeader, readImage } from '../snapshot/image.ts';
import { syncDir, writeFileDurably } from '../storage/durable-files.ts';
import { chooseSnapshot, DiskStallWatch } from '../storage/index.ts';
import { type ConfState, EMPTY_CONF_STATE, type Entry, NO_NODE } from '../types.ts';
import { inspectDirectory, openOffline } from './offline.ts';

export interface RecoverOptions {
  readonly dir: string;
  /** Confirmation that the operator accepts the possible loss of committed entries. */
  readonly consent: boolean;
}

export interface RecoveryResult {
  readonly name: string;
  readonly clusterId: string;
  readonly oldClusterId: string;
  /**
   * Generation number of the recovered cluster, one higher than that of the old cluster. See `NodeStatus.generation`.
   */
  readonly generation: number;
  readonly lastIndex: number;
  /** Directory that holds the old files. */
  readonly backup: string;
}

const PAGE_BYTES = 4 * 1024 * 1024;

export async function recoverDirectory({ dir, consent }: RecoverOptions): Promise<RecoveryResult> {
  if (!consent) {
    throw new ZkraftError(
      'usage',
      'recovery needs confirmation, because it loses any committed entries that this node lacks and permanently separates the node from its cluster. ' +
        'If a majority of the voters is permanently lost, run the command again with --force-new-cluster',
    );
  }
  const report = await inspectDirectory(dir);
  const own = report.peers.find(({ isSelf }) => isSelf);
  const { nodeName, clusterId: oldClusterId } = report.identity;
  const clusterId = randomUUID();
  const member: Member = {
    nodeId: generateNodeId(),
    name: nodeName,
    incarnationId: randomUUID(),
    raftAddress: own?.raftAddress ?? '',
    clientAddress: own?.clientAddress ?? '',
  };
  const stagingDir = join(dir, 'recover-new');
  await rm(stagingDir, { recursive: true, force: true });
  const old = await openOffline(dir);
  let generation: number;
  try {
    generation = await copy(old, stagingDir, clusterId, member, oldClusterId);
  } finally {
    await old.log.close();
  }
  const backup = join(dir, `before-recover-${new Date().toISOString().replace(/[:.]/g, '-')}`);
  await swapDirectory(dir, stagingDir, backup);
  return { name: nodeName, clusterId, oldClusterId, generation, lastIndex: report.lastIndex, backup };
}

/** Writes the recovered log and snapshot to a new directory. Returns the new generation. */
async function copy(
  old: OpenStorage,
  stagingDir: string,
  clusterId: string,
  member: Member,
  oldClusterId: string,
): Promise<number> {
  const singleVoter: ConfState = { ...EMPTY_CONF_STATE, voters: [member.nodeId] };
  const stallWatch = new DiskStallWatch({ electionTimeoutMs: 60_000, now: () => performance.now() });
  const storage = await new DirectoryStorage({ dir: stagingDir, nodeName: member.name, stallWatch }).create(
    clusterId,
    member,
    singleVoter,
  );
  const { log } = storage;
  try {
    const { term } = old.log.initialState().hardState;
    const hardState = { term: term + 1, vote: NO_NODE, commit: 0 };
    const snapshot = await chooseSnapshot(old.log, old.store, () => {});
    let next = 1;
    const successorOf = ({ generation, predecessors }: Lineage): Lineage => ({
      generation: generation + 1,
      predecessors: [...predecessors, oldClusterId],
    });
    let lineage = successorOf(INITIAL_LINEAGE);
    if (snapshot !== undefined) {
      const metadata = { ...snapshot.metadata, confState: singleVoter };
      lineage = await copySnapshot(old, storage, snapshot.metadata, metadata, member, successorOf);
      await log.append({ snapshot: metadata, hardState: { ...hardState, commit: metadata.index } });
      next = metadata.index + 1;
    }
    const last = old.log.lastIndex();
    while (next <= last) {
      const page = old.log.entries(next, last + 1, PAGE_BYTES) ?? [];
      if (page.length === 0)
        throw new ZkraftError('log_corrupt', `cannot recover: entry ${next} is missing from the Raft log`, {
          remedy: 'use the directory of another node',
        });
      if (next === 1) lineage = successorOf(lineageOf(page[0]));
      await log.append({
        entries: page.map((entry) => rewriteMembership(entry, member, lineage)),
        hardState: { ...hardState, commit: next - 1 },
      });
      next += page.length;
    }
    await log.append({ hardState: { ...hardState, commit: last } });
    return lineage.generation;
  } finally {
    await log.close();
  }
}

/**
 * Reads the cluster's generation and predecessor cluster IDs from entry 1. These values are valid even if this node has
 * not recorded entry 1 as committed.
 */
function lineageOf(first: Entry | undefined): Lineage {
  const change = first === undefined ? undefined : decodeConfChange(first);
  return change === undefined ? INITIAL_LINEAGE : Members.decode(change.context);
}

/** Rewrites entry 1 to add this node as the only voter, and replaces other membership changes with empty entries. */
function rewriteMembership(entry: Entry, member: Member, lineage: Lineage): Entry {
  const { index, term } = entry;
  if (index === 1) {
    const change = { kind: 'add-voter', nodeId: member.nodeId } as const;
    return { index, term, ...encodeConfChange({ version: 1, change, context: encodeMembers([member], lineage) }) };
  }
  return entry.type === 'normal' ? entry : { index, term, type: 'normal', data: new Uint8Array(0) };
}

async function copySnapshot(
  old: OpenStorage,
  storage: OpenStorage,
  from: Parameters<OpenStorage['store']['read']>[0],
  to: Parameters<OpenStorage['store']['create']>[0],
  member: Member,
  successorOf: (lineage: Lineage) => Lineage,
): Promise<Lineage> {
  const { members: before, state } = decodeImage(await readImage(old.store, from));
  const lineage = successorOf(Members.decode(before));
  const members = Members.NONE.changed(encodeMembers([member], lineage), to.confState).encode();
  const writer = await storage.store.create(to);
  await writer.write(imageHeader(members));
  for (let at = 0; at < state.length; at += PAGE_BYTES) await writer.write(state.subarray(at, at + PAGE_BYTES));
  await writer.finish();
  return lineage;
}

const MARK = 'end.mark';
/** A node's files and directories. `identity.json` must be last, because `swapDirectory` relies on this order. */
const FILES = ['log', MARK, 'snapshots', 'incarnation.json', 'identity.json'] as const;

/**
 * Moves a node's files from `source` into `dir` and removes `source`. Any node files already in `dir` move to the new
 * directory `backup`. The caller may omit `backup` only if `dir` contains no node files.
 *
 * `identity.json` is removed first and installed last, and `end.mark` is replaced but never removed. If the swap is
 * interrupted, startup therefore rejects the directory instead of treating it as new. Neither the old nor the new files
 * are lost.
 */
export async function swapDirectory(dir: string, source: string, backup?: string): Promise<void> {
  if (backup !== undefined) {
    await mkdir(backup, { mode: 0o700 });
    for (const name of [...FILES].reverse()) {
      if (!existsSync(join(dir, name))) continue;
      if (name === MARK) await writeFileDurably(join(backup, name), await readFile(join(dir, name)));
      else await rename(join(dir, name), join(backup, name));
    }
    await syncDir(backup);
    await syncDir(dir);
  }
  for (const name of FILES) if (existsSync(join(source, name))) await rename(join(source, name), join(dir, name));
  await syncDir(dir);
  await rm(source, { recursive: true, force: true });
}
