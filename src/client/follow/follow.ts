/**
 * Keeps a stored tree equal to the tree of a contract. docs/design/trees.md explains the design.
 *
 * Invariant: a version whose cursor names an event holds exactly the events up to that one, on the chain that ends at
 * that event's block, unless it is the first half of a sync. A version is therefore valid whenever that block's hash is in
 * the node's chain. Everything else that a follower knows is a cache, which it discards when another client changes the tree.
 */
import { backoffMs, type ErrorCode, R, ZkraftError } from '../../common/core/index.ts';
import { checkSynced, shapeFlags } from '../../common/inputs/core.ts';
import { sha256Hex } from '../../common/node/index.ts';
import type { Tree, TreeVersion } from '../api-types.ts';
import { pause } from '../transport/transport.ts';
import { CHANGE_ROWS } from '../tree-import/tree-diff.ts';
import type { CallOptions, ChangeOptions, TreeClient } from '../types.ts';
import { checkInteger } from '../values.ts';
import {
  type BlockId,
  comparePositions,
  EvmNode,
  type Log,
  type LogPosition,
  RangeLimit,
  RpcError,
  reorganized,
} from './evm-node.ts';
import {
  type Change,
  type CompiledMapping,
  type ContractSource,
  compileMapping,
  invalidOption,
  type MappingTools,
  rootMissing,
} from './mapping.ts';

export type FollowOptions = ContractSource & {
  /** HTTP(S) URL of a JSON-RPC node. A user name and password in it are sent with Basic authentication. */
  readonly rpcUrl: string;
  /** Replacement for the global `fetch` in the calls to the node, for example to use a proxy. */
  readonly fetch?: typeof globalThis.fetch | undefined;
  /**
   * Replacement for the `hashLeaf` that a mapping receives, such as the faster `createLeafHash()` of `zkraft/prover`.
   * @experimental
   */
  readonly hashLeaf?: MappingTools['hashLeaf'] | undefined;
  /** The most blocks in one request for logs. By default, the follower finds the provider's limit. */
  readonly blockRange?: number | undefined;
  /** The first block to read if the tree has no cursor yet. Default 0; required if the tree already has leaves. */
  readonly fromBlock?: number | undefined;
  /** The number of blocks that must follow a block before its events are applied. Default 12. */
  readonly confirmations?: number | undefined;
  /** Whether to resolve once the tree has all confirmed events. By default, the call runs until `signal` aborts. */
  readonly once?: boolean | undefined;
  /** Time between checks for a new block, in milliseconds. The delays of retries are proportional. Default 1000. */
  readonly pollMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Callback after each change of the tree and each read of logs. */
  readonly onProgress?: (progress: FollowProgress) => void;
  /** Callback after a reorganization has returned the tree to the state of `toVersion`. */
  readonly onRollback?: (toVersion: number, tree: Tree) => void;
  /** Callback for each failure after which the follower continues. */
  readonly onRetry?: (error: ZkraftError) => void;
};

export interface FollowProgress {
  readonly tree: Tree;
  /** The last block whose events have been read, or -1 before block 0. The tree has them all unless `state` is `reading`. */
  readonly block: number;
  /** The node's latest block. */
  readonly head: number;
  /** The number of confirmed blocks after `block`. */
  readonly lag: number;
  /**
   * `caught_up`: the tree has the root that the contract returns at `block`. `matches_event`: it has the root in the last
   * event, but the node may have omitted later ones. `unchecked`: no root was compared. `reading`: there is more to do.
   */
  readonly state: 'reading' | 'caught_up' | 'matches_event' | 'unchecked';
}

/** Blocks this close to the head are read one at a time, by hash. Every node is assumed to have the older ones. */
const RECENT_BLOCKS = 64;
/** Number of reads after which a follower that is catching up looks at the head again. */
const PASS_READS_MAX = 100;
/** Number of consecutive ranges without logs that one read may cover. They share the calls that detect a fork. */
const READ_RANGES_MAX = 32;
/** Least number of blocks without events that justify a version that only advances the cursor. */
const CHECKPOINT_BLOCKS = 5_000;
/** Number of the newest roots that each become a version. A gateway always retains that many versions. */
const SEPARATE_ROOTS = 100;
/** Number of changes that a follower collects before it writes. The last read can add more, so a request may have twice as many. */
const BULK_CHANGES = 2 ** 16;
/** Time after which collected changes are written, which bounds the work that a restart repeats. */
const COLLECT_MS = 60_000;
/** Fewer appends and updates than this are written in their order, so that the tree has paths throughout. */
const SYNC_CHANGES_MIN = 64;
const VERSIONS_PER_PAGE = 100;
/** Number of times that a mismatch must be seen, without progress beyond it, before the follower stops. */
const MISMATCHES_MAX = 3;
/** With `once`, the number of consecutive failures after which the follower stops. */
const FAILURES_MAX = 10;
/** Errors of the gateway that some of a request's changes cause. */
const REFUSALS: readonly string[] = ['tree_root_mismatch', 'tree_full', 'key_collision', 'body_too_large'];

/** The place of the last change that a tree has. */
interface Position extends LogPosition {
  /** The number of the event's changes that come after this one. */
  readonly changesLeft: number;
  /** A hash of the log's contents. */
  readonly digest: string;
}

interface Cursor extends Position {
  /** The chain ID and a hash of `treeIdentity`. */
  readonly source: string;
  /** A hash of `eventsIdentity`. */
  readonly events: string;
  /** The version with which the cursor was written. A change by another client keeps the cursor, and so differs. */
  readonly version: number;
  /** The newest version up to this one whose root was the contract's, or else the version before the first event. */
  readonly verified: number;
  /** A later block up to which the logs had no further event. */
  readonly scanned?: BlockId | undefined;
}

/** A change that has been read. A leaf always has its index, and `size` counts the leaves after the change. */
interface Step extends Change {
  readonly log: Log;
  readonly changesLeft: number;
  readonly size: number;
  /** The block at which the contract's function returned `root`. Absent if the root is that of the event. */
  readonly calledAt?: number;
}

const CURSOR = /^follow:(\d+:\w+):(\w+):(\w+):((?:\d+:){6})(0x\w+)(?::(\d+):(0x\w+))?$/;

function formatCursor(cursor: Cursor): string {
  const { source, events, digest, version, verified, transactionIndex, logIndex, changesLeft, block, scanned } = cursor;
  const blocks = [block, scanned].flatMap((id) => (id === undefined ? [] : [id.number, id.hash]));
  const numbers = [version, verified, transactionIndex, logIndex, changesLeft];
  return ['follow', source, events, digest, ...numbers, ...blocks].join(':');
}

function parseCursor(text: string | null): Cursor | undefined {
  const [, source, events = '', digest = '', numbers = '', hash = '', scannedNumber, scannedHash] =
    CURSOR.exec(text ?? '') ?? [];
  if (source === undefined) return undefined;
  const [version = 0, verified = 0, transactionIndex = 0, logIndex = 0, changesLeft = 0, number = 0] = numbers
    .split(':')
    .map(Number);
  const scanned = scannedHash === undefined ? undefined : { number: Number(scannedNumber), hash: scannedHash };
  const position = { block: { number, hash }, transactionIndex, logIndex, changesLeft, digest };
  return { source, events, version, verified, ...position, scanned };
}

/** An error that is final only if it recurs, because one wrong response of a node could explain it. */
class Mismatch extends ZkraftError {
  /** A change from a later block shows that the mismatch is gone. */
  block = Number.POSITIVE_INFINITY;
  /**
   * What is wrong. Any change since the last verified version can be to blame for a `root`, and for a `misfit`, which is a
   * change that does not fit the tree. The usual cause of a misfit, however, is an omission just before it.
   */
  kind: 'root' | 'misfit' | 'other' = 'other';
}

/**
 * Applies a contract's events to a stored tree, compares the roots, and rolls the tree back after a reorganization. The
 * only state is the tree's cursor, so a later call resumes, and several calls may follow one tree at once. Requires the
 * `read` and `trees` scopes.
 *
 * Outages of the node or the gateway are retried: without limit, or for a few minutes with `once`. Rejects with
 * `tree_diverged` if the tree cannot be made to match the contract or the mapping fails on an event, with `invalid_request`
 * if the options do not fit the tree or the contract, and with `cancelled` when `signal` aborts. No error contains the
 * credentials of `rpcUrl`.
 */
export async function followTree(client: TreeClient, tree: string, options: FollowOptions): Promise<FollowProgress> {
  const { fromBlock = 0, confirmations = 12, pollMs = 1_000, blockRange = 1, rootCheck = true, signal } = options;
  checkInteger(fromBlock, 'fromBlock', 0, Number.MAX_SAFE_INTEGER);
  checkInteger(confirmations, 'confirmations', 0, Number.MAX_SAFE_INTEGER);
  checkInteger(pollMs, 'pollMs', 1, 3_600_000);
  checkInteger(blockRange, 'blockRange', 1, Number.MAX_SAFE_INTEGER);
  const node = new EvmNode(options.rpcUrl, pollMs / 4, signal, options.fetch);
  const found = await client.getTree(tree, { signal });
  const mapping = await compileMapping(options, found, options.hashLeaf);
  return await new Follower(client, node, mapping, found, { ...options, confirmations, pollMs, rootCheck }).run();
}

type Settings = FollowOptions & { confirmations: number; pollMs: number; rootCheck: boolean };

class Follower {
  readonly #client: TreeClient;
  readonly #node: EvmNode;
  readonly #mapping: CompiledMapping;
  readonly #settings: Settings;
  readonly #range: RangeLimit;
  readonly #events: string;
  readonly #call: CallOptions;
  #tree: Tree;
  #cursor: Cursor | undefined;
  #source: string | undefined;
  /** Whether `#tree` has been validated, and `#cursor` and `#trail` derived from it. */
  #isLoaded = false;
  #isContractChecked = false;
  /** Whether this follower wrote the current version. */
  #isWriter = false;
  /** The changes after the cursor that have been read but not written. */
  #pending: Step[] = [];
  #flushDueMs = performance.now() + COLLECT_MS;
  /** Recent blocks of the tree's chain, oldest first, up to each of which the tree and `#pending` have all events. */
  #trail: BlockId[] = [];
  #head: BlockId = { number: 0, hash: '' };
  /** The hash of the head at which the tree was found to be complete, and what was compared there. */
  #complete: { readonly head: string; readonly state: FollowProgress['state'] } | undefined;
  /** The root that the gateway last confirmed, and after which change. It hides the root of a lean tree with one leaf. */
  #confirmed: { readonly root: bigint; readonly after: string } | undefined;
  /** The hash of the head at which this follower last undid a version that it had not written. */
  #overruledAt: string | undefined;
  #failures = 0;
  #mismatches: Mismatch[] = [];

  constructor(client: TreeClient, node: EvmNode, mapping: CompiledMapping, tree: Tree, settings: Settings) {
    this.#client = client;
    this.#node = node;
    this.#mapping = mapping;
    this.#tree = tree;
    this.#settings = settings;
    this.#call = { signal: settings.signal };
    this.#range = new RangeLimit(settings.blockRange);
    this.#events = shortHash(mapping.eventsIdentity);
  }

  async run(): Promise<FollowProgress> {
    const { once, pollMs, signal } = this.#settings;
    for (;;) {
      try {
        if (!(await this.#pass().catch((error) => this.#undoUnverified(error)))) continue;
        this.#failures = 0;
        this.#mismatches = [];
        if (once) return this.#progress();
      } catch (error) {
        this.#tolerate(error);
      }
      const delayMs = backoffMs(this.#failures, { initialMs: pollMs, capMs: 16 * pollMs }, Math.random());
      await pause(Math.max(pollMs, delayMs), signal);
    }
  }

  /** Rethrows `error`. After a mismatch, first discards what the node may have reported wrongly, so that it is read again. */
  async #undoUnverified(error: unknown): Promise<never> {
    const { version, oldest_version: oldest, prove_transitions: isFinal, sync_base: syncBase } = this.#tree;
    // The tree has no paths during a sync. If this rollback fails too, the next pass or run repeats it.
    if (syncBase !== undefined && this.#isLoaded) await this.#restore(syncBase).catch(() => {});
    if (!(error instanceof Mismatch)) throw error;
    this.#pending = [];
    this.#trail = [];
    const isSuspect = error.kind === 'root' || (error.kind === 'misfit' && this.#mismatches.length === 1);
    const verified = this.#verified();
    if (isSuspect && verified !== version && verified >= oldest && !isFinal) await this.#restore(verified, true);
    throw error;
  }

  /** Throws `error` unless another pass may succeed. */
  #tolerate(error: unknown): void {
    if (!(error instanceof ZkraftError)) throw error;
    // Another follower was faster, or the target of a rollback was pruned.
    if (error.code === 'tree_version_conflict' || error.code === 'tree_version_not_found') return;
    // Another follower began a sync after this one had read the tree.
    if (error.code === 'tree_syncing' && this.#isLoaded) return;
    if (error instanceof Mismatch) {
      this.#mismatches.push(error);
      if (this.#mismatches.length === MISMATCHES_MAX) throw error;
    } else {
      const isWrongUrl = error instanceof RpcError && error.reason === 'denied' && this.#source === undefined;
      if (!error.retryable || isWrongUrl) throw error;
      this.#failures += 1;
      if (this.#failures === FAILURES_MAX && this.#settings.once) throw error;
    }
    this.#settings.onRetry?.(error);
  }

  /** Reads the tree, then the chain, and applies what the tree lacks. Returns whether no confirmed block is left. */
  async #pass(): Promise<boolean> {
    this.#source ??= await this.#readSource();
    await this.#load();
    this.#head = await this.#node.block('latest');
    if (this.#head.hash === this.#complete?.head) return true;
    this.#complete = undefined;
    if (!this.#isContractChecked) await this.#checkContract();
    await this.#rewind().catch((error) => this.#explainPruning(error));
    // The contract has a root only after a whole block, so a block that the tree has begun counts as confirmed.
    const confirmed = Math.max(this.#head.number - this.#settings.confirmations, this.#cursor?.block.number ?? -1);
    const settled = Math.min(confirmed, this.#head.number - RECENT_BLOCKS);
    let anchor: BlockId | undefined;
    for (let reads = 0; this.#nextBlock() <= confirmed; reads++) {
      if (reads === PASS_READS_MAX) return false;
      if (this.#nextBlock() <= settled) {
        anchor ??= await this.#readAnchor(settled);
        await this.#readRanges(anchor).catch((error) => this.#explainPruning(error));
      } else {
        await this.#readBlock();
      }
      if (this.#nextBlock() > confirmed) break;
      if (this.#pending.length >= BULK_CHANGES) await this.#flush(BULK_CHANGES / 2);
      if (this.#pending.length > 0 && performance.now() > this.#flushDueMs) await this.#flush();
      await this.#checkpoint();
      this.#report();
    }
    const state = await this.#finish();
    await this.#checkpoint();
    this.#complete = { head: this.#head.hash, state };
    this.#report();
    return true;
  }

  async #readSource(): Promise<string> {
    return `${await this.#node.chainId()}:${shortHash(this.#mapping.treeIdentity)}`;
  }

  /** Reads the tree, and throws unless this follower may continue it. */
  async #load(): Promise<void> {
    const tree = await this.#client.getTree(this.#tree.tree_id, this.#call);
    const isSame = tree.version === this.#tree.version && tree.cursor === this.#tree.cursor;
    this.#tree = tree;
    if (this.#isLoaded && isSame && tree.sync_base === undefined) return;
    this.#isLoaded = false;
    const cursor = parseCursor(tree.cursor);
    if (tree.cursor !== null && cursor?.source !== this.#source) {
      const theirs = cursor?.source.split(':')[0];
      const ours = this.#source?.split(':')[0];
      const other = theirs === ours ? 'another contract or group' : `chain ${theirs}, not chain ${ours}`;
      const problem = cursor === undefined ? 'has the cursor of another program' : `follows ${other}`;
      throw new ZkraftError('invalid_request', `the tree ${problem}`, {
        remedy: 'correct the options, or use a new tree',
      });
    }
    // A contract can gain events with an upgrade. Only its root can show that the new mapping continues the old one.
    if (cursor !== undefined && cursor.events !== this.#events && !this.#settings.rootCheck) {
      const message = 'the tree follows other events';
      const remedy = 'correct the options, omit --no-root-check, or use a new tree';
      throw new ZkraftError('invalid_request', message, { remedy });
    }
    if (cursor === undefined) checkSynced(tree);
    if (cursor === undefined && tree.size > 0 && this.#settings.fromBlock === undefined) {
      throw invalidOption(
        'fromBlock',
        'is required, because the tree is not empty',
        'pass the first block that it lacks',
      );
    }
    if (cursor !== undefined && cursor.version !== tree.version) {
      const { value: current } = await this.#versions(tree).next();
      if (!current || !isIntact(current, cursor)) {
        const message = `another client changed the tree after version ${cursor.version}`;
        const remedy = `undo that with ${rollbackCommand(tree, cursor.version)}, and follow again`;
        throw new ZkraftError('tree_diverged', message, { remedy });
      }
    }
    this.#adopt(tree, false);
    this.#pending = [];
    // Blocks without events are trusted only if the contract's root will expose an omission in them.
    const isScanValid = this.#mapping.rootCall !== undefined && cursor?.events === this.#events;
    this.#trail = isScanValid && cursor.scanned !== undefined ? [cursor.scanned] : [];
    if (cursor !== undefined && tree.sync_base !== undefined) await this.#restore(tree.sync_base);
    this.#isLoaded = true;
  }

  #adopt(tree: Tree, isWriter: boolean): void {
    this.#tree = tree;
    this.#cursor = parseCursor(tree.cursor);
    this.#isWriter = isWriter;
    this.#complete = undefined;
  }

  /** Returns the version to which the tree returns if its root turns out to be wrong. */
  #verified(): number {
    const cursor = this.#cursor;
    return cursor === undefined || cursor.verified === cursor.version ? this.#tree.version : cursor.verified;
  }

  /** Yields the retained versions from that of `tree` backwards. */
  async *#versions({ tree_id: treeId, version }: Tree): AsyncGenerator<TreeVersion, void> {
    let cursor: string | undefined;
    do {
      const page = await this.#client.treeVersions(treeId, { ...this.#call, limit: VERSIONS_PER_PAGE, cursor });
      yield* page.versions.filter((entry) => entry.version <= version);
      cursor = page.next_cursor;
    } while (cursor !== undefined);
  }

  async #checkContract(): Promise<void> {
    const { filter, rootCall, adminCall } = this.#mapping;
    const reject = (field: string, problem: string): never => {
      throw new Mismatch('invalid_request', invalidOption(field, problem).message, { field });
    };
    const chain = `chain ${this.#source?.split(':')[0]}`;
    if (!(await this.#node.hasCode(filter.address))) reject('address', `has no contract on ${chain}`);
    if (adminCall !== undefined) {
      const admin = await this.#node.word(filter.address, adminCall);
      if (admin === undefined) reject('address', `is not a Semaphore v4 contract on ${chain}`);
      if (admin === 0n) reject('group', `does not exist in this contract on ${chain}`);
    }
    if (rootCall !== undefined && (await this.#node.word(filter.address, rootCall)) === undefined) {
      const field = this.#settings.rootCall === undefined ? 'mapping' : 'rootCall';
      reject(field, `names a function that returns no root on ${chain}; check its name, its arguments and the address`);
    }
    this.#isContractChecked = true;
  }

  /** Returns the newest block on which the tree depends. */
  #tip(): BlockId | undefined {
    const read = this.#trail.at(-1);
    const applied = this.#cursor?.block;
    return read !== undefined && read.number >= (applied?.number ?? 0) ? read : applied;
  }

  /** Returns the first block that may have events which have not been read. */
  #nextBlock(): number {
    const tip = this.#tip();
    if (tip === undefined) return this.#settings.fromBlock ?? 0;
    return tip === this.#trail.at(-1) ? tip.number + 1 : tip.number;
  }

  /**
   * Undoes whatever the node's chain has replaced. Only a different hash at the same height shows a reorganization. A node
   * that merely lacks the tree's newest blocks is taken to be behind.
   */
  async #rewind(): Promise<void> {
    const head = this.#head.number;
    /** The lowest height at which the node's chain is known to differ from the tree's. */
    let fork = Number.POSITIVE_INFINITY;
    const isShared = async (block: BlockId): Promise<boolean> => {
      if (block.number > head || block.number >= fork) return false;
      if (await this.#node.has(block)) return true;
      fork = block.number;
      return false;
    };
    let shared = -1;
    for (const block of this.#trail.toReversed()) {
      if (!(await isShared(block))) continue;
      shared = block.number;
      break;
    }
    const applied = this.#cursor?.block;
    if (applied !== undefined && shared < applied.number && !(await isShared(applied))) {
      let target: TreeVersion | undefined;
      // The versions of an abandoned fork cannot mislead: the rollback that undid them comes first, with a lower block.
      for await (const version of this.#versions(this.#tree)) {
        if (fork > head && this.#tree.version - version.version >= VERSIONS_PER_PAGE) break;
        const cursor = parseCursor(version.cursor);
        const isOwn = cursor !== undefined && cursor.source === this.#source && isIntact(version, cursor);
        if (version.sync_base !== undefined) continue;
        if (version.cursor !== null && !(isOwn && (await isShared(cursor.block)))) continue;
        target = version;
        break;
      }
      if (fork <= applied.number) return await this.#rollBack(target, fork);
    }
    if (Number.isFinite(fork)) {
      this.#trail = this.#trail.filter(({ number }) => number <= shared);
      this.#pending = this.#pending.filter(({ log }) => log.block.number <= shared);
    }
    const tip = this.#tip()?.number ?? 0;
    if (tip > head) throw new RpcError(`is behind: it is at block ${head}, and the tree at block ${tip}`);
  }

  async #rollBack(target: TreeVersion | undefined, fork: number): Promise<void> {
    if ((await this.#readSource()) !== this.#source) throw new RpcError('now serves a chain with another ID');
    if (target === undefined) {
      const message = `a reorganization replaced block ${fork}, and the tree retains no version from before that block; follow the contract with a new tree`;
      throw new Mismatch('tree_diverged', message);
    }
    // Two followers on different forks would otherwise undo each other's changes without end. With one such rollback
    // for each head, the follower whose chain grows prevails.
    const isOverruling = !this.#isWriter;
    if (isOverruling && this.#overruledAt === this.#head.hash) {
      throw new RpcError('is on another fork than the node of another follower; waiting for its next block');
    }
    await this.#restore(target.version);
    // Write the next event at once. Otherwise a follower on the shorter fork, which has less to read, would always be first.
    if (isOverruling) {
      this.#overruledAt = this.#head.hash;
      this.#flushDueMs = 0;
    }
    this.#settings.onRollback?.(target.version, this.#tree);
    // A version without a cursor has its own preconditions.
    if (this.#cursor === undefined) await this.#load();
  }

  /** Rolls the tree back to `version`, and forgets what was read after it. */
  async #restore(version: number, isVerified = false): Promise<void> {
    const treeId = this.#tree.tree_id;
    // Unlike `treeVersion`, the list does not return the version's changes. Its cursor is the version before which it starts.
    const page = await this.#client.treeVersions(treeId, { ...this.#call, limit: 1, cursor: String(version + 1) });
    const cursor = parseCursor(page.versions[0]?.cursor ?? null);
    const verified = isVerified || cursor?.verified === cursor?.version ? undefined : cursor?.verified;
    const options = this.#changeOptions(cursor && { ...cursor, scanned: undefined }, verified);
    this.#adopt(await this.#client.rollbackTree(treeId, version, options), true);
    this.#pending = [];
    this.#trail = [];
    this.#isLoaded = cursor !== undefined;
  }

  /** Rethrows `error`, with a remedy if the node may have dropped the old blocks that were asked for (EIP-4444). */
  #explainPruning(error: unknown): never {
    const isOld = this.#nextBlock() <= this.#head.number - RECENT_BLOCKS;
    if (!(error instanceof RpcError) || error.reason !== 'rejected' || !isOld) throw error;
    const remedy =
      this.#cursor === undefined ? "set fromBlock (--from-block) to the block of the contract's deployment, or " : '';
    throw error.withRemedy(`if it has pruned block ${this.#nextBlock()}, ${remedy}use a node that has the history`);
  }

  async #readBlock(): Promise<void> {
    const tip = this.#tip();
    const block = await this.#node.block(this.#nextBlock());
    if (tip !== undefined && tip.hash !== (tip.number === block.number ? block.hash : block.parentHash)) {
      throw reorganized();
    }
    await this.#collect(await this.#node.blockLogs(this.#mapping.filter, block), block);
    const last = this.#pending.at(-1);
    if (last?.log.block.hash === block.hash && last.root === undefined) await this.#callRoot(block);
  }

  /** Returns a block that descends from the tree's. While the node still has that block, its ranges continue the tree. */
  async #readAnchor(number: number): Promise<BlockId> {
    const anchor = await this.#node.block(number);
    const tip = this.#tip();
    if (tip !== undefined && !(await this.#node.has(tip))) throw reorganized();
    return anchor;
  }

  /** Reads ranges of blocks until one has logs, at most up to `anchor`. */
  async #readRanges(anchor: BlockId): Promise<void> {
    const first = this.#nextBlock();
    let next = first;
    let logs = [] as Log[];
    for (let ranges = 0; logs.length === 0 && next <= anchor.number && ranges < READ_RANGES_MAX; ranges++) {
      const blocks = Math.min(anchor.number - next + 1, this.#range.blocks);
      try {
        logs = await this.#node.rangeLogs(this.#mapping.filter, next, next + blocks - 1);
        this.#range.recordSuccess(blocks);
        next += blocks;
      } catch (error) {
        if (!(error instanceof RpcError)) throw error;
        if (error.reason !== 'throttled' && blocks > 1) this.#range.recordFailure(blocks, error.reason !== 'failed');
        else if (next === first) throw error;
        else break;
      }
    }
    if (next === first) return;
    // A node may have truncated the list, so the last of several blocks with logs is left for the next read.
    const lastNumber = logs.at(-1)?.block.number;
    if (logs[0]?.block.number !== lastNumber) logs = logs.filter(({ block }) => block.number !== lastNumber);
    const end = logs.at(-1)?.block ?? (next > anchor.number ? anchor : await this.#node.block(next - 1));
    for (const block of logs.length > 0 ? [end, anchor] : [anchor]) {
      if (!(await this.#node.has(block))) throw reorganized();
    }
    await this.#collect(logs, end);
  }

  /** Adds the changes of `logs`, which are all those from the next block up to `end`, to the pending ones. */
  async #collect(logs: readonly Log[], { number, hash }: BlockId): Promise<void> {
    const cursor = this.#cursor;
    if (cursor !== undefined && this.#nextBlock() === cursor.block.number) this.#checkLastEvent(logs, cursor);
    for (const log of logs) {
      const order = cursor === undefined ? 1 : comparePositions(log, cursor);
      const count = order > 0 ? Number.POSITIVE_INFINITY : order === 0 ? (cursor?.changesLeft ?? 0) : 0;
      try {
        if (count > 0) for (const step of this.#stepsOf(log, count)) this.#pending.push(step);
      } catch (error) {
        // The pending changes include a part of this block, which only a new read can complete.
        await this.#flush().finally(() => {
          this.#pending = [];
          this.#trail = [];
        });
        // If the mapping only appends, the indices have shown that no earlier change is missing.
        const isMisfit = error instanceof RangeError && !this.#mapping.appendOnly;
        throw mismatchAt(log, (error as Error).message, isMisfit ? 'misfit' : 'other');
      }
    }
    this.#trail = [...this.#trail.slice(-RECENT_BLOCKS), { number, hash }];
    this.#failures = 0;
  }

  /** Without a function that returns the root, the last event vouches for the tree, so the node must still report it. */
  #checkLastEvent(logs: readonly Log[], cursor: Cursor): void {
    if (this.#mapping.rootCall !== undefined || cursor.events !== this.#events) return;
    if (logs.some((log) => comparePositions(log, cursor) === 0 && digestOf(log) === cursor.digest)) return;
    const command = rollbackCommand(this.#tree, cursor.version - 1);
    const message = `the node does not report the tree's last event, at block ${cursor.block.number} and log index ${cursor.logIndex}; use a node that has all logs, or, if an earlier node was wrong, undo the event with ${command}`;
    throw new Mismatch('tree_diverged', message);
  }

  /** Returns the last `count` changes of a log. Throws a `RangeError` if an index cannot follow the pending changes. */
  #stepsOf(log: Log, count: number): Step[] {
    const changes = this.#mapping.changesOf(log).slice(-count);
    let size = this.#pending.at(-1)?.size ?? this.#tree.size;
    return changes.map(({ leaf, index = BigInt(size), key, value, root }, i) => {
      if (leaf !== undefined && (index > size || (index < size && this.#mapping.appendOnly))) {
        const causes =
          'event' in this.#settings && size === 0 && index === 1n
            ? 'the contract may count from 1 (--first-index 1)'
            : `an event may be missing or misdeclared, the node may omit logs, or the contract ${index < size ? 'repeats' : 'skips'} an index`;
        const remedy = `check fromBlock (--from-block); otherwise ${causes}`;
        throw new RangeError(`the event is for index ${index}, but the tree's next index is ${size}; ${remedy}`);
      }
      if (leaf !== undefined && Number(index) === size) size++;
      return { leaf, index, key, value, root, log, changesLeft: changes.length - 1 - i, size };
    });
  }

  /**
   * Returns the contract's root at `block`, up to which all events have been read, if it has a function for that. The root
   * becomes the condition of the last pending change, which keeps a wrong tree from being published.
   */
  async #callRoot(block: BlockId): Promise<bigint | undefined> {
    const { filter, rootCall } = this.#mapping;
    if (rootCall === undefined) return undefined;
    const root = await this.#node.word(filter.address, rootCall, block).catch(explainMissingState(block));
    const last = this.#pending.at(-1);
    if (last !== undefined && last.root === undefined && root && root < R) {
      this.#pending[this.#pending.length - 1] = { ...last, root, calledAt: block.number };
    }
    return root;
  }

  /** Writes the pending changes, compares the tree's root with the contract's, and returns what that shows. */
  async #finish(): Promise<FollowProgress['state']> {
    if (this.#mapping.rootCall === undefined) {
      await this.#flush();
      const cursor = this.#cursor;
      if (cursor === undefined || !this.#settings.rootCheck) return 'unchecked';
      if (this.#verified() === this.#tree.version) return 'matches_event';
      throw rootMissing(
        `the last event, at block ${cursor.block.number} and log index ${cursor.logIndex}, has no root`,
      );
    }
    if (this.#nextBlock() === 0) return 'unchecked';
    const block = this.#tip() ?? (await this.#node.block(Math.min(this.#head.number, this.#nextBlock() - 1)));
    const returned = await this.#callRoot(block);
    // The function has no result before the contract or its tree exists.
    if (returned === undefined && this.#tree.size + this.#pending.length === 0) return 'unchecked';
    const root = returned ?? 0n;
    await this.#flush();
    const { size, version, root: shown } = this.#tree;
    const isConfirmed = this.#cursor !== undefined && this.#confirmed?.after === keyOf(this.#cursor);
    const own = shown !== null ? BigInt(shown) : isConfirmed ? this.#confirmed?.root : undefined;
    if (size === 0 && root === 0n) return 'caught_up';
    if (root >= R || (own ?? root) !== root) throw callMismatch(this.#tree, block.number, root);
    if (own !== undefined && this.#verified() === version) return 'caught_up';
    if (this.#cursor === undefined) {
      throw new ZkraftError(
        'forbidden',
        'the root of a lean tree with one leaf cannot be compared without the leaves scope',
      );
    }
    await this.#send(EMPTY, this.#cursor, root).catch((error: ZkraftError) => {
      throw error.code === 'tree_root_mismatch' ? callMismatch(this.#tree, block.number, root) : error;
    });
    return 'caught_up';
  }

  /**
   * Writes pending changes until at most `kept` remain. The newest roots each end a version, and so do the recent blocks,
   * to which a reorganization may return. The root at the end of an older run covers all changes in it.
   */
  async #flush(kept = 0): Promise<void> {
    const steps = this.#pending;
    const firstRoot = steps.findIndex(({ root }) => root !== undefined);
    const needsRoot = this.#settings.rootCheck && this.#mapping.rootCall === undefined && this.#cursor === undefined;
    if (steps[0] && needsRoot && firstRoot < 0) throw rootMissing(`the event at ${placeOf(steps[0].log)} has no root`);
    const endsOf = (isEnd: (step: Step, next: Step | undefined) => boolean): number[] =>
      steps.flatMap((step, i) => (isEnd(step, steps[i + 1]) ? [i + 1] : []));
    const roots = endsOf(({ root }) => root !== undefined).slice(-SEPARATE_ROOTS);
    // If the contract can be called, each recent block ends with a root anyway.
    const recent = this.#mapping.rootCall === undefined ? this.#head.number - RECENT_BLOCKS : this.#head.number;
    const blocks = endsOf(
      ({ root, log: { block } }, next) =>
        root === undefined && block.number > recent && block.number !== next?.log.block.number,
    );
    let start = 0;
    // The first root is checked on its own, which exposes a tree of the wrong shape at once.
    for (const end of [firstRoot + 1, ...roots, ...blocks, steps.length].sort((a, b) => a - b)) {
      if (steps.length - start <= kept) break;
      if (end > start) await this.#write(steps.slice(start, end));
      start = end;
    }
    this.#flushDueMs = performance.now() + COLLECT_MS;
  }

  /** Writes `steps`, which are the first pending ones, in as few requests as possible. */
  async #write(steps: readonly Step[]): Promise<void> {
    const last = steps.at(-1) as Step;
    const { appends, updates, entries } = merge(steps, this.#tree.size);
    const isMixed = appends.length > 0 && updates.size > 0;
    const isTooLarge = appends.length > 2 * BULK_CHANGES || updates.size + entries.size > CHANGE_ROWS;
    if (isTooLarge || (isMixed && (steps.length < SYNC_CHANGES_MIN || this.#tree.prove_transitions))) {
      return await this.#writeHalves(steps);
    }
    const { block, transactionIndex, logIndex } = last.log;
    const position = { block, transactionIndex, logIndex, changesLeft: last.changesLeft, digest: digestOf(last.log) };
    try {
      // No request both updates and appends. The version between the two is no state of the contract, so it is part of a sync.
      if (isMixed) await this.#send({ ...EMPTY, updates }, position, undefined, true);
      const rest = isMixed ? { ...EMPTY, appends } : { appends, updates, entries };
      await this.#send(rest, position, last.root, isMixed ? false : undefined);
    } catch (error) {
      if (!(error instanceof ZkraftError && REFUSALS.includes(error.code))) throw error;
      if (this.#tree.sync_base !== undefined) {
        const pending = this.#pending;
        const trail = this.#trail;
        await this.#restore(this.#tree.sync_base);
        this.#pending = pending;
        this.#trail = trail;
      }
      // A proxy's limit is no fault of the events, so even the changes of one event can be divided.
      if (error.details.refused_bytes !== undefined) {
        if (steps.length === 1) throw error;
        return await this.#writeHalves(steps);
      }
      const isRoot = error.code === 'tree_root_mismatch';
      // Find the event that is to blame, and keep the earlier ones.
      const isDivisible = isRoot ? steps.some(({ root, log }) => root !== undefined && log !== last.log) : true;
      if (isDivisible && steps[0]?.log !== last.log) return await this.#writeHalves(steps);
      if (!isRoot) throw mismatchAt(last.log, error.message, 'misfit', error.code);
      if (last.calledAt !== undefined) throw callMismatch(this.#tree, last.calledAt, last.root as bigint);
      const problem = `the event's root ${last.root} is not the root that its change produces. ${rootCauses(this.#tree)}`;
      throw mismatchAt(last.log, problem, 'root');
    }
    this.#pending = this.#pending.slice(steps.length);
    this.#mismatches = this.#mismatches.filter((mismatch) => mismatch.block >= block.number);
    this.#failures = 0;
    this.#report();
  }

  /** Divides `steps` near the middle, between two events unless they are all from one. */
  async #writeHalves(steps: readonly Step[]): Promise<void> {
    const middle = Math.floor(steps.length / 2);
    const { log, changesLeft } = steps[middle] as Step;
    const bounds = [steps.findIndex((step) => step.log === log), middle + changesLeft + 1];
    const at = bounds.find((bound) => bound > 0 && bound < steps.length) ?? middle;
    await this.#write(steps.slice(0, at));
    await this.#write(steps.slice(at));
  }

  /** Makes one version, from only one kind of edits. The gateway rejects it unless it has `root`. */
  async #send(edits: Edits, position: Position | Cursor, root: bigint | undefined, syncing?: boolean): Promise<void> {
    const { tree_id: treeId, kind, version } = this.#tree;
    const isVerified = root !== undefined || (edits === EMPTY && this.#verified() === version);
    const conditions = this.#changeOptions(position, isVerified ? undefined : this.#verified());
    const options = { ...conditions, resulting_root: root?.toString(), syncing };
    const updates = [...edits.updates].map(([leaf_index, leaf]) => ({ leaf_index, leaf }));
    const set = [...edits.entries].flatMap(([key, value]) => (value === undefined ? [] : [{ key, value }]));
    const deleted = [...edits.entries].flatMap(([key, value]) => (value === undefined ? [key] : []));
    const tree = await (kind === 'sparse'
      ? this.#client.changeEntries(treeId, { set, delete: deleted }, options)
      : updates.length > 0
        ? this.#client.updateLeaves(treeId, updates, options)
        : this.#client.appendLeaves(treeId, edits.appends, options));
    this.#adopt(tree, edits !== EMPTY || this.#isWriter);
    if (root !== undefined) this.#confirmed = { root, after: keyOf(position) };
  }

  /**
   * Records a long run of blocks without events, so that a restart need not read them again. The intervals double, because
   * each such version brings an older one closer to expiry.
   */
  async #checkpoint(): Promise<void> {
    const cursor = this.#cursor;
    const scanned = this.#trail.at(-1);
    if (!cursor || !scanned || this.#mapping.rootCall === undefined || this.#pending.length > 0) return;
    const recorded = (cursor.scanned ?? cursor.block).number;
    if (scanned.number - recorded < Math.max(CHECKPOINT_BLOCKS, recorded - cursor.block.number)) return;
    await this.#send(EMPTY, { ...cursor, scanned }, undefined);
  }

  /** Returns the options of the next version. Without `verified`, that version is itself verified. */
  #changeOptions(position: Position | Cursor | undefined, verified: number | undefined): ChangeOptions {
    const { version, root } = this.#tree;
    const identity = { source: this.#source as string, events: this.#events };
    const versions = { version: version + 1, verified: verified ?? version + 1 };
    return {
      ...this.#call,
      expected_version: version,
      // After a database restore, a version number can denote other leaves.
      expected_root: root ?? undefined,
      cursor: position && formatCursor({ ...identity, ...position, ...versions }),
    };
  }

  #progress(): FollowProgress {
    const block = this.#nextBlock() - 1;
    const head = this.#head.number;
    const lag = Math.max(0, head - this.#settings.confirmations - block);
    return { tree: this.#tree, block, head, lag, state: this.#complete?.state ?? 'reading' };
  }

  #report(): void {
    this.#settings.onProgress?.(this.#progress());
  }
}

/** The net effect of some changes. An entry without a value is deleted. */
interface Edits {
  readonly appends: readonly bigint[];
  readonly updates: ReadonlyMap<number, bigint>;
  readonly entries: ReadonlyMap<bigint, bigint | undefined>;
}

const EMPTY: Edits = { appends: [], updates: new Map(), entries: new Map() };

/** Merges the changes of a tree with `size` leaves. An update of a leaf that they append becomes part of the append. */
function merge(steps: readonly Step[], size: number): Edits {
  const appends = [] as bigint[];
  const updates = new Map<number, bigint>();
  const entries = new Map<bigint, bigint | undefined>();
  for (const { leaf, index, key, value } of steps) {
    if (key !== undefined) entries.set(key, value);
    else if (leaf === undefined) continue;
    else if (Number(index) < size) updates.set(Number(index), leaf);
    else appends[Number(index) - size] = leaf;
  }
  return { appends, updates, entries };
}

const rootCauses = ({ kind, depth, zero_value: zeroValue }: Tree): string =>
  `The contract may use a hash other than Poseidon, or need a new tree with another kind, depth or zero value than ${shapeFlags({ kind, depth, zeroValue: BigInt(zeroValue) })}. ` +
  "Otherwise, check the events' declarations and leaves, fromBlock (--from-block), and that the node has all logs";

const shortHash = (text: string): string => sha256Hex(text).slice(0, 12);
const digestOf = ({ topics, data }: Log): string => shortHash(`${topics}${data}`);
const keyOf = ({ block, transactionIndex, logIndex, changesLeft }: Position): string =>
  String([block.hash, transactionIndex, logIndex, changesLeft]);
const placeOf = ({ block, transactionHash, logIndex }: Log): string =>
  `block ${block.number}, transaction ${transactionHash}, log index ${logIndex}`;
const rollbackCommand = ({ name, tree_id: treeId }: Tree, version: number): string =>
  `zkraft trees rollback ${name ?? treeId} --to-version ${version}`;

function mismatchAt(log: Log, problem: string, kind: Mismatch['kind'], code: ErrorCode = 'tree_diverged'): Mismatch {
  const message = `the tree cannot follow the contract at ${placeOf(log)}: ${problem}`;
  return Object.assign(new Mismatch(code, message), { kind, block: log.block.number });
}

function callMismatch(tree: Tree, block: number, root: bigint): Mismatch {
  const message = `the contract's root at block ${block} is ${root}, but its events lead to another root. ${rootCauses(tree)}`;
  return Object.assign(new Mismatch('tree_diverged', message), { kind: 'root' as const });
}

const explainMissingState =
  ({ number }: BlockId) =>
  (error: unknown): never => {
    if (error instanceof RpcError && error.reason === 'rejected') {
      throw error.withRemedy(
        `if it no longer has the state at block ${number}, lower confirmations (--confirmations) or use an archive node`,
      );
    }
    throw error;
  };

/** Returns whether a follower wrote `version`, or another client only rolled back to a version that a follower wrote. */
const isIntact = ({ version, change }: TreeVersion, cursor: Cursor): boolean =>
  cursor.version === version || (change.type === 'rollback' && cursor.version === change.to_version);
