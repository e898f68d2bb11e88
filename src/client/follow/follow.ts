/**
 * Keeps a stored tree equal to the tree of a contract. docs/design/trees.md explains the design.
 *
 * Invariant: a version whose cursor names an event holds exactly the events up to that one, on the chain that ends at
 * that event's block, unless it is the first half of a sync. A version is therefore valid whenever that block's hash is in
 * the node's chain. Everything else that a follower knows is a cache, which it discards when another client changes the tree.
 */
import { backoffMs, ZkraftError } from '../../common/core/index.ts';
import type { Tree } from '../api-types.ts';
import { pause } from '../transport/transport.ts';
import type { TreeClient } from '../types.ts';
import { checkInteger } from '../values.ts';
import { type BlockLogs, ChainReader, RECENT_BLOCKS, type Step } from './chain-reader.ts';
import { type BlockId, EvmNode, RpcError } from './evm-node.ts';
import {
  type CompiledMapping,
  type ContractSource,
  compileMapping,
  type MappingTools,
  rootMissing,
} from './mapping.ts';
import { Mismatch } from './mismatch.ts';
import { BULK_CHANGES, TreeWriter } from './tree-writer.ts';

export type FollowOptions = ContractSource & {
  /** HTTP(S) URL of a JSON-RPC node. A user name and password in it are sent with Basic authentication. */
  readonly rpcUrl: string;
  /** Allows an http:// `rpcUrl` beyond loopback that has a user name, path or query, any of which can hold a key. */
  readonly allowPlaintext?: boolean | undefined;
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

/** Number of reads after which a follower that is catching up looks at the head again. */
const PASS_READS_MAX = 100;
/** Time after which collected changes are written, which bounds the work that a restart repeats. */
const COLLECT_MS = 60_000;
/** Number of times that a mismatch must be seen, without progress beyond it, before the follower stops. */
const MISMATCHES_MAX = 3;
/** With `once`, the number of consecutive failures after which the follower stops. */
const FAILURES_MAX = 10;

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
  const node = new EvmNode(options.rpcUrl, pollMs / 4, signal, options.fetch, options.allowPlaintext);
  const found = await client.getTree(tree, { signal });
  const mapping = await compileMapping(options, found, options.hashLeaf);
  return await new Follower(client, node, mapping, found, { ...options, confirmations, pollMs, rootCheck }).run();
}

type Settings = FollowOptions & { confirmations: number; pollMs: number; rootCheck: boolean };

/** Passes the changes that a `ChainReader` finds to a `TreeWriter`, and decides what to do after a failure. */
class Follower {
  readonly #reader: ChainReader;
  readonly #writer: TreeWriter;
  readonly #mapping: CompiledMapping;
  readonly #settings: Settings;
  #flushDueMs = performance.now() + COLLECT_MS;
  /** The hash of the head at which the tree was found to be complete, and what was compared there. */
  #complete: { readonly head: string; readonly state: FollowProgress['state'] } | undefined;
  /** The hash of the head at which this follower last undid a version that it had not written. */
  #overruledAt: string | undefined;
  #failures = 0;
  #mismatches: Mismatch[] = [];

  constructor(client: TreeClient, node: EvmNode, mapping: CompiledMapping, tree: Tree, settings: Settings) {
    this.#writer = new TreeWriter(client, mapping, tree, settings);
    this.#reader = new ChainReader(node, mapping, this.#writer, settings);
    this.#mapping = mapping;
    this.#settings = settings;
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
    const {
      version,
      oldest_version: oldest,
      tags,
      prove_transitions: isFinal,
      sync_base: syncBase,
    } = this.#writer.tree;
    // The tree has no paths during a sync. If this rollback fails too, the next pass or run repeats it.
    if (syncBase !== undefined && this.#writer.isLoaded) await this.#restore(syncBase).catch(() => {});
    if (!(error instanceof Mismatch)) throw error;
    this.#reader.forget();
    const isSuspect = error.kind === 'root' || (error.kind === 'misfit' && this.#mismatches.length === 1);
    const verified = this.#writer.verified();
    const isRetained = verified >= oldest || Object.values(tags).includes(verified);
    if (isSuspect && verified !== version && isRetained && !isFinal) await this.#restore(verified, true);
    throw error;
  }

  /** Throws `error` unless another pass may succeed. */
  #tolerate(error: unknown): void {
    if (!(error instanceof ZkraftError)) throw error;
    // Another follower was faster, or the target of a rollback was pruned.
    if (error.code === 'tree_version_conflict' || error.code === 'tree_version_not_found') return;
    // Another follower began a sync after this one had read the tree.
    if (error.code === 'tree_syncing' && this.#writer.isLoaded) return;
    if (error instanceof Mismatch) {
      this.#mismatches.push(error);
      if (this.#mismatches.length === MISMATCHES_MAX) throw error;
    } else {
      const isWrongUrl = error instanceof RpcError && error.reason === 'denied' && this.#writer.source === undefined;
      if (!error.retryable || isWrongUrl) throw error;
      this.#failures += 1;
      if (this.#failures === FAILURES_MAX && this.#settings.once) throw error;
    }
    this.#settings.onRetry?.(error);
  }

  /** Applies the contract's events that follow the tree's cursor. Returns true if all confirmed blocks have been read. */
  async #pass(): Promise<boolean> {
    const reader = this.#reader;
    this.#writer.source ??= await reader.readSource();
    await this.#load();
    await reader.readHead();
    if (reader.head.hash === this.#complete?.head) return true;
    this.#complete = undefined;
    await reader.checkContract();
    await this.#rewind().catch((error) => reader.explainPruning(error));
    // The contract has a root only after a whole block, so a block that the tree has begun counts as confirmed.
    const begun = this.#writer.cursor?.block.number ?? -1;
    const confirmed = Math.max(reader.head.number - this.#settings.confirmations, begun);
    const settled = Math.min(confirmed, reader.head.number - RECENT_BLOCKS);
    let anchor: BlockId | undefined;
    for (let reads = 0; reader.nextBlock() <= confirmed; reads++) {
      if (reads === PASS_READS_MAX) return false;
      if (reader.nextBlock() <= settled) {
        anchor ??= await reader.readAnchor(settled);
        const read = await reader.readRanges(anchor).catch((error) => reader.explainPruning(error));
        if (read !== undefined) await this.#collect(read);
      } else {
        const read = await reader.readBlock();
        await this.#collect(read);
        const last = reader.pending.at(-1);
        if (last?.log.block.hash === read.end.hash && last.root === undefined) await reader.callRoot(read.end);
      }
      if (reader.nextBlock() > confirmed) break;
      if (reader.pending.length >= BULK_CHANGES) await this.#flush(BULK_CHANGES / 2);
      if (reader.pending.length > 0 && performance.now() > this.#flushDueMs) await this.#flush();
      if (reader.pending.length === 0) await this.#writer.checkpoint(reader.scanned());
      this.#report();
    }
    const state = await this.#finish();
    await this.#writer.checkpoint(reader.scanned());
    this.#complete = { head: reader.head.hash, state };
    this.#report();
    return true;
  }

  /** Reads the tree. If another client has changed it, reading starts again at its cursor. */
  async #load(): Promise<void> {
    if (!(await this.#writer.load())) return;
    this.#complete = undefined;
    this.#reader.resume();
  }

  /** Rolls the tree back to `version`, and forgets what was read after it. */
  async #restore(version: number, isVerified = false): Promise<void> {
    await this.#writer.restore(version, isVerified);
    this.#complete = undefined;
    this.#reader.forget();
  }

  /** Undoes whatever the node's chain has replaced. */
  async #rewind(): Promise<void> {
    const rollback = await this.#reader.rewind();
    if (rollback === undefined) return;
    const { fork, target } = rollback;
    const source = await this.#reader.readSource();
    if (source !== this.#writer.source) throw new RpcError('now serves a chain with another ID');
    if (target === undefined) {
      const message = `a reorganization replaced block ${fork}, and the tree retains no version from before that block; follow the contract with a new tree`;
      throw new Mismatch('tree_diverged', message);
    }
    // Two followers on different forks would otherwise undo each other's changes without end. With one such rollback
    // for each head, the follower whose chain grows prevails.
    const isOverruling = !this.#writer.isAuthor;
    if (isOverruling && this.#overruledAt === this.#reader.head.hash) {
      throw new RpcError('is on another fork than the node of another follower; waiting for its next block');
    }
    await this.#restore(target.version);
    // Write the next event at once. Otherwise a follower on the shorter fork, which has less to read, would always be first.
    if (isOverruling) {
      this.#overruledAt = this.#reader.head.hash;
      this.#flushDueMs = 0;
    }
    this.#settings.onRollback?.(target.version, this.#writer.tree);
    // A version without a cursor has its own preconditions.
    if (this.#writer.cursor === undefined) await this.#load();
  }

  /** Adds the changes of `read` to the pending ones. If an event does not fit, writes the earlier ones, and throws. */
  async #collect(read: BlockLogs): Promise<void> {
    const mismatch = this.#reader.collect(read);
    if (mismatch !== undefined) {
      await this.#flush().finally(() => this.#reader.forget());
      throw mismatch;
    }
    this.#failures = 0;
  }

  /** Writes pending changes until at most `kept` remain. */
  async #flush(kept = 0): Promise<void> {
    const reader = this.#reader;
    for await (const written of this.#writer.write(reader.pending, reader.head.number, kept)) {
      const { block } = (written.at(-1) as Step).log;
      reader.pending = reader.pending.slice(written.length);
      this.#mismatches = this.#mismatches.filter((mismatch) => mismatch.block >= block.number);
      this.#failures = 0;
      this.#report();
    }
    this.#flushDueMs = performance.now() + COLLECT_MS;
  }

  /** Writes the pending changes, compares the tree's root with the contract's, and returns what that shows. */
  async #finish(): Promise<FollowProgress['state']> {
    if (this.#mapping.rootCall === undefined) {
      await this.#flush();
      const cursor = this.#writer.cursor;
      if (cursor === undefined || !this.#settings.rootCheck) return 'unchecked';
      if (this.#writer.verified() === this.#writer.tree.version) return 'matches_event';
      throw rootMissing(
        `the last event, at block ${cursor.block.number} and log index ${cursor.logIndex}, has no root`,
      );
    }
    if (this.#reader.nextBlock() === 0) return 'unchecked';
    const block = await this.#reader.lastBlock();
    const returned = await this.#reader.callRoot(block);
    // The function has no result before the contract or its tree exists.
    if (returned === undefined && this.#writer.tree.size + this.#reader.pending.length === 0) return 'unchecked';
    await this.#flush();
    await this.#writer.verifyRoot(returned ?? 0n, block);
    return 'caught_up';
  }

  #progress(): FollowProgress {
    const block = this.#reader.nextBlock() - 1;
    const head = this.#reader.head.number;
    const lag = Math.max(0, head - this.#settings.confirmations - block);
    return { tree: this.#writer.tree, block, head, lag, state: this.#complete?.state ?? 'reading' };
  }

  #report(): void {
    this.#settings.onProgress?.(this.#progress());
  }
}
