/**
 * Keeps a stored tree equal to the tree of a contract. docs/design/trees.md explains the design.
 *
 * Invariant: a version whose cursor names an event holds exactly the events up to that one, on the chain that ends at
 * that event's block. A version is therefore valid whenever that block's hash is in the node's chain. Everything else
 * that a follower knows is a cache, which it discards when another client changes the tree.
 */
import { backoffMs, R, sha256Hex, ZkraftError } from '../common/index.ts';
import type { Tree, TreeVersion } from './api-types.ts';
import {
  type ContractEvent,
  createDecoder,
  type EventDecoder,
  invalidOption,
  type LeafEvent,
  type SemaphoreGroup,
} from './contract-events.ts';
import { type BlockId, EvmNode, ignoreRejection, type Log, RpcError } from './evm-node.ts';
import { pause } from './transport.ts';
import type { CallOptions, ChangeOptions, TreeClient } from './types.ts';
import { checkInteger } from './values.ts';

export type FollowOptions = (SemaphoreGroup | ContractEvent) & {
  /** HTTP(S) URL of a JSON-RPC node. A user name and password in it are sent with Basic authentication. */
  readonly rpcUrl: string;
  /** Replacement for the global `fetch` in the calls to the node, for example to use a proxy. */
  readonly fetch?: typeof globalThis.fetch | undefined;
  /** The contract's address. */
  readonly address: string;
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
  /** The last block whose events the tree is known to have, or -1 before block 0. */
  readonly block: number;
  /** The node's latest block. */
  readonly head: number;
  /** The number of confirmed blocks after `block`. */
  readonly lag: number;
}

/** Blocks this close to the head are read one at a time, by hash. Every node is assumed to have the older ones. */
const RECENT_BLOCKS = 64;
const RANGE_BLOCKS_INITIAL = 10_000;
const RANGE_BLOCKS_MAX = 1_000_000;
/** Slow growth keeps most requests within a provider's limit, which errors state in too many forms to parse. */
const RANGE_GROWTH = 1.2;
/** Number of reads after which a follower that is catching up looks at the head again. */
const PASS_READS_MAX = 100;
/** Number of blocks without events that justify a version that only advances the cursor. */
const CHECKPOINT_BLOCKS = 5_000;
const APPEND_LEAVES = 2 ** 16;
const VERSIONS_PER_PAGE = 100;
/** Number of times that a mismatch must be seen, without progress in between, before the follower stops. */
const MISMATCHES_MAX = 6;
/** With `once`, the number of consecutive failures after which the follower stops. */
const FAILURES_MAX = 10;

interface Cursor {
  /** The chain ID and a hash of the contract and its events. */
  readonly source: string;
  /** The version with which the cursor was written. A change by another client keeps the cursor, and so differs. */
  readonly version: number;
  readonly firstIndex: number;
  /** The position of the last event that the tree has. */
  readonly logIndex: number;
  readonly block: BlockId;
  /** A later block up to which the logs had no further event. */
  readonly scanned?: BlockId | undefined;
}

const CURSOR = /^follow:(\d+:\w+):(\d+):([01]):(\d+):(\d+):(0x\w+)(?::(\d+):(0x\w+))?$/;

function formatCursor({ source, version, firstIndex, logIndex, block, scanned }: Cursor): string {
  const blocks = [block, scanned].flatMap((id) => (id === undefined ? [] : [id.number, id.hash]));
  return ['follow', source, version, firstIndex, logIndex, ...blocks].join(':');
}

function parseCursor(text: string | null): Cursor | undefined {
  const [, source, version, firstIndex, logIndex, number, hash, scannedNumber, scannedHash] =
    CURSOR.exec(text ?? '') ?? [];
  if (source === undefined || hash === undefined) return undefined;
  return {
    source,
    version: Number(version),
    firstIndex: Number(firstIndex),
    logIndex: Number(logIndex),
    block: { number: Number(number), hash },
    scanned: scannedHash === undefined ? undefined : { number: Number(scannedNumber), hash: scannedHash },
  };
}

/** An error that is final only if it recurs, because one wrong response of a node could explain it. */
class Mismatch extends ZkraftError {}

/**
 * Applies a contract's events to a stored tree, and rolls the tree back after a reorganization. The only state is the
 * tree's cursor, so a later call resumes, and several calls may follow one tree at once. Requires the `read` and `trees`
 * scopes.
 *
 * Outages of the node or the gateway are retried: without limit, or for a few minutes with `once`. Rejects with
 * `tree_diverged` if the tree cannot be made to match the contract, with `invalid_request` if the options do not fit the
 * tree or the contract, and with `cancelled` when `signal` aborts. No error contains the credentials of `rpcUrl`.
 */
export async function followTree(client: TreeClient, tree: string, options: FollowOptions): Promise<FollowProgress> {
  const { fromBlock = 0, confirmations = 12, pollMs = 1_000, signal } = options;
  checkInteger(fromBlock, 'fromBlock', 0, Number.MAX_SAFE_INTEGER);
  checkInteger(confirmations, 'confirmations', 0, Number.MAX_SAFE_INTEGER);
  checkInteger(pollMs, 'pollMs', 1, 3_600_000);
  const firstIndex = options.preset ? 0 : options.firstIndex;
  if (![undefined, 0, 1].includes(firstIndex)) throw invalidOption('firstIndex', 'must be 0 or 1');
  const node = new EvmNode(options.rpcUrl, pollMs / 4, signal, options.fetch);
  const decoder = await createDecoder(options.address, options);
  const found = await client.getTree(tree, { signal });
  if (found.kind === 'sparse') {
    const message =
      'a follower appends and updates leaves, which a sparse tree does not have; use a fixed or lean tree, or set entries with zkraft trees update TREE --key KEY --value VALUE';
    throw new ZkraftError('wrong_tree_kind', message, { field: 'tree' });
  }
  if (options.preset && found.kind !== 'lean') {
    throw invalidOption('preset', 'semaphore needs a lean tree; create one with zkraft trees create NAME --kind lean');
  }
  return await new Follower(client, node, decoder, found, { ...options, confirmations, pollMs, firstIndex }).run();
}

type Settings = FollowOptions & { confirmations: number; pollMs: number; firstIndex: number | undefined };

class Follower {
  readonly #client: TreeClient;
  readonly #node: EvmNode;
  readonly #decoder: EventDecoder;
  readonly #settings: Settings;
  #call: CallOptions = {};
  #tree: Tree;
  #cursor: Cursor | undefined;
  #source: string | undefined;
  /** Whether `#tree` has been validated, and `#cursor` and `#trail` derived from it. */
  #isLoaded = false;
  /** Whether this follower wrote the current version. */
  #isWriter = false;
  /** Recent blocks of the tree's chain, oldest first, up to each of which the tree has all events. */
  #trail: BlockId[] = [];
  #head: BlockId = { number: 0, hash: '' };
  /** The hash of the head at which the tree was found to be complete. */
  #completeAt: string | undefined;
  /** The hash of the head at which this follower last undid a version that it had not written. */
  #overruledAt: string | undefined;
  #rangeBlocks = RANGE_BLOCKS_INITIAL;
  /** The longest range that the node has served, to which the range quickly returns after a failure. */
  #servedBlocks = 0;
  #failures = 0;
  #mismatches = 0;

  constructor(client: TreeClient, node: EvmNode, decoder: EventDecoder, tree: Tree, settings: Settings) {
    this.#client = client;
    this.#node = node;
    this.#decoder = decoder;
    this.#tree = tree;
    this.#settings = settings;
  }

  async run(): Promise<FollowProgress> {
    const { once, pollMs, signal } = this.#settings;
    for (;;) {
      // Each request leaks a little memory into its signal (through AbortSignal.any), so a signal serves only one pass.
      const pass = new AbortController();
      const abort = (): void => pass.abort(signal?.reason);
      signal?.addEventListener('abort', abort);
      this.#call = { signal: signal?.aborted ? signal : pass.signal };
      try {
        if (!(await this.#pass())) continue;
        this.#failures = 0;
        this.#mismatches = 0;
        if (once) return this.#progress();
      } catch (error) {
        this.#tolerate(error);
      } finally {
        signal?.removeEventListener('abort', abort);
      }
      const delayMs = backoffMs(this.#failures, { initialMs: pollMs, capMs: 16 * pollMs }, Math.random());
      await pause(Math.max(pollMs, delayMs), signal);
    }
  }

  /** Throws `error` unless another pass may succeed. */
  #tolerate(error: unknown): void {
    if (!(error instanceof ZkraftError)) throw error;
    // Another follower was faster, or the target of a rollback was pruned.
    if (error.code === 'tree_version_conflict' || error.code === 'tree_version_not_found') return;
    if (error instanceof Mismatch) {
      if (++this.#mismatches === MISMATCHES_MAX) throw error;
      // The node may have withheld logs, so read again from the last event.
      this.#trail = [];
    } else {
      const isWrongUrl = error instanceof RpcError && error.reason === 'denied' && this.#source === undefined;
      if (!error.retryable || isWrongUrl || (++this.#failures === FAILURES_MAX && this.#settings.once)) throw error;
    }
    this.#settings.onRetry?.(error);
  }

  /** Reads the tree, then the chain, and applies what the tree lacks. Returns whether the tree has caught up. */
  async #pass(): Promise<boolean> {
    this.#source ??= await this.#readSource();
    await this.#load();
    this.#head = await this.#node.block('latest');
    if (this.#head.hash === this.#completeAt) return true;
    if (this.#tip() === undefined) await this.#checkContract();
    await this.#rewind();
    const confirmed = this.#head.number - this.#settings.confirmations;
    const settled = Math.min(confirmed, this.#head.number - RECENT_BLOCKS);
    for (let reads = 0; this.#nextBlock() <= confirmed; reads++) {
      if (reads === PASS_READS_MAX) return false;
      await (this.#nextBlock() <= settled ? this.#readRange(settled) : this.#readBlock());
      await this.#checkpoint();
      this.#report();
    }
    await this.#checkRoot();
    this.#completeAt = this.#head.hash;
    this.#report();
    return true;
  }

  async #readSource(): Promise<string> {
    return `${await this.#node.chainId()}:${sha256Hex(this.#decoder.identity).slice(0, 16)}`;
  }

  /** Reads the tree, and throws unless this follower may continue it. */
  async #load(): Promise<void> {
    const tree = await this.#client.getTree(this.#tree.tree_id, this.#call);
    if (this.#isLoaded && tree.version === this.#tree.version && tree.cursor === this.#tree.cursor) return;
    this.#isLoaded = false;
    const cursor = parseCursor(tree.cursor);
    if (tree.cursor !== null && cursor?.source !== this.#source) {
      const [theirs, ours] = [cursor?.source, this.#source].map((source) => source?.split(':')[0]);
      const other = theirs === ours ? 'another contract, group or event' : `chain ${theirs}, not chain ${ours}`;
      const problem = cursor === undefined ? 'has the cursor of another program' : `follows ${other}`;
      throw new ZkraftError('invalid_request', `the tree ${problem}; correct the options, or use a new tree`);
    }
    if (cursor === undefined && tree.size > 0) {
      if (!this.#decoder.isChecked) {
        throw invalidOption('indexArg', 'or rootArg (--root-arg) is required to continue a tree that has leaves');
      }
      if (this.#settings.fromBlock === undefined) {
        throw invalidOption(
          'fromBlock',
          'is required, because the tree has leaves; pass the first block that it lacks',
        );
      }
    }
    if (cursor !== undefined && cursor.version !== tree.version) {
      const { value: current } = await this.#versions(tree).next();
      if (!current || !isIntact(current, cursor)) {
        const message = `another client changed the tree after version ${cursor.version}; undo that with zkraft trees rollback ${tree.name ?? tree.tree_id} --to-version ${cursor.version}, and follow again`;
        throw new ZkraftError('tree_diverged', message);
      }
    }
    this.#adopt(tree, false);
    this.#trail = cursor?.scanned === undefined ? [] : [cursor.scanned];
    this.#isLoaded = true;
  }

  #adopt(tree: Tree, isWriter: boolean): void {
    this.#tree = tree;
    this.#cursor = parseCursor(tree.cursor);
    this.#isWriter = isWriter;
    this.#completeAt = undefined;
    this.#mismatches = 0;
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
    const { filter, calls } = this.#decoder;
    const reject = (field: string, problem: string): never => {
      throw new Mismatch('invalid_request', invalidOption(field, problem).message, { field });
    };
    const chain = `chain ${this.#source?.split(':')[0]}`;
    if (!(await this.#node.hasCode(filter.address))) reject('address', `has no contract on ${chain}`);
    if (calls === undefined) return;
    const admin = await this.#node.word(filter.address, calls.admin);
    if (admin === undefined) reject('address', `is not a Semaphore v4 contract on ${chain}`);
    if (admin === 0n) reject('group', `does not exist in this contract on ${chain}`);
  }

  /** Returns the newest block on which the tree depends. */
  #tip(): BlockId | undefined {
    const [read, applied] = [this.#trail.at(-1), this.#cursor?.block];
    return read !== undefined && read.number >= (applied?.number ?? 0) ? read : applied;
  }

  /** Returns the first block that may have events which the tree lacks. */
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
        if (version.cursor !== null && !(isOwn && (await isShared(cursor.block)))) continue;
        target = version;
        break;
      }
      if (fork <= applied.number) return await this.#rollBack(target, fork);
    }
    this.#trail = this.#trail.filter(({ number }) => number < fork);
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
    if (!this.#isWriter && this.#overruledAt === this.#head.hash) {
      throw new RpcError('is on another fork than the node of another follower; waiting for its next block');
    }
    const cursor = parseCursor(target.cursor);
    const options = this.#changeOptions(cursor && { ...cursor, scanned: undefined });
    const tree = await this.#client.rollbackTree(this.#tree.tree_id, target.version, options);
    if (!this.#isWriter) this.#overruledAt = this.#head.hash;
    this.#adopt(tree, true);
    this.#trail = [];
    this.#settings.onRollback?.(target.version, tree);
    // A version without a cursor has its own preconditions.
    if (cursor === undefined) {
      this.#isLoaded = false;
      await this.#load();
    }
  }

  async #readBlock(): Promise<void> {
    const [tip, block] = [this.#tip(), await this.#node.block(this.#nextBlock())];
    if (tip !== undefined && tip.hash !== (tip.number === block.number ? block.hash : block.parentHash)) {
      throw reorganized();
    }
    await this.#apply(await this.#node.blockLogs(this.#decoder.filter, block));
    this.#extendTrail(block);
  }

  async #readRange(last: number): Promise<void> {
    const from = this.#nextBlock();
    const end = await this.#node.block(Math.min(last, from + this.#rangeBlocks - 1));
    const blocks = end.number - from + 1;
    let logs: Log[];
    try {
      logs = await this.#node.rangeLogs(this.#decoder.filter, from, end.number);
    } catch (error) {
      if (!(error instanceof RpcError) || error.reason === 'throttled' || blocks === 1) throw error;
      this.#rangeBlocks = Math.floor(blocks / 2);
      return;
    }
    this.#servedBlocks = Math.max(this.#servedBlocks, blocks);
    const grown = Math.max(Math.ceil(blocks * RANGE_GROWTH), Math.min(2 * blocks, this.#servedBlocks));
    this.#rangeBlocks = Math.min(RANGE_BLOCKS_MAX, Math.max(this.#rangeBlocks, grown));
    // The logs continue the tree only if both are on the chain that the node has after it returned the logs.
    for (const block of [logs.at(-1)?.block, this.#tip()]) {
      if (block !== undefined && !(await this.#node.has(block))) throw reorganized();
    }
    // A node may have truncated the list. The next read therefore repeats the last event's block until it yields no more.
    if (!(await this.#apply(logs))) this.#extendTrail(logs.at(-1)?.block ?? end);
  }

  #extendTrail({ number, hash }: BlockId): void {
    this.#trail = [...this.#trail.slice(-RECENT_BLOCKS), { number, hash }];
    this.#failures = 0;
  }

  /** Applies the logs after the cursor, and returns whether there were any. Each event with a root is a separate change. */
  async #apply(read: readonly Log[]): Promise<boolean> {
    const { block, logIndex } = this.#cursor ?? { block: { number: -1 }, logIndex: 0 };
    const logs = read.filter((log) => (log.block.number - block.number || log.logIndex - logIndex) > 0);
    let leaves: bigint[] = [];
    for (const [i, log] of logs.entries()) {
      const event = this.#decode(log, leaves.length);
      if (typeof event === 'string') {
        const previous = logs[i - 1];
        if (previous && leaves.length > 0) await this.#write(previous, { type: 'append', leaves });
        throw this.#mismatchAt(log, event);
      }
      for (const leaf of event.leaves) leaves.push(leaf);
      if (event.root === undefined && leaves.length < APPEND_LEAVES && i < logs.length - 1) continue;
      await this.#write(log, { ...event, leaves });
      leaves = [];
    }
    return logs.length > 0;
  }

  /** Returns the event of `log`, or the reason why it cannot follow the tree's leaves and `pending` others. */
  #decode(log: Log, pending: number): LeafEvent | string {
    let event: LeafEvent;
    try {
      event = this.#decoder.decode(log);
    } catch {
      return 'the log does not have the declared arguments; check which of them are indexed';
    }
    const { type, leaves, index, root } = event;
    if ([...leaves, root ?? 0n].some((value) => value >= R)) {
      return "a leaf or the root is not below the order of BN254's scalar field";
    }
    const size = this.#tree.size + pending;
    const next = BigInt(size + this.#firstIndex(event));
    if (index === undefined || (type === 'append' ? index === next : index < next)) return event;
    const remedy =
      this.#cursor === undefined
        ? `check fromBlock (--from-block)${this.#settings.preset ? '' : ' and firstIndex (--first-index)'}`
        : `the node omits logs, or the contract ${index < next ? 'repeats' : 'skips'} an index`;
    return `the event has index ${index}, but the tree's next index is ${next}; ${remedy}`;
  }

  /** Without a root that confirms it, a first index of 1 could also mean that the first event was missed. */
  #firstIndex({ index, root }: Partial<LeafEvent>): number {
    const isConfirmed = this.#tree.size === 0 && index === 1n && root !== undefined;
    return this.#settings.firstIndex ?? this.#cursor?.firstIndex ?? Number(isConfirmed);
  }

  async #write(log: Log, event: Pick<LeafEvent, 'type' | 'leaves'> & Partial<LeafEvent>): Promise<void> {
    const { type, leaves, index, root } = event;
    const cursor = { firstIndex: this.#firstIndex(event), block: log.block, logIndex: log.logIndex };
    const options = { ...this.#changeOptions(cursor), resulting_root: root?.toString() };
    const updates = () => leaves.map((leaf) => ({ leaf_index: Number(index), leaf }));
    const tree = await (type === 'append'
      ? this.#client.appendLeaves(this.#tree.tree_id, leaves, options)
      : this.#client.updateLeaves(this.#tree.tree_id, updates(), options)
    ).catch((error: ZkraftError) => {
      if (error.code !== 'tree_root_mismatch') throw error;
      const remedy = "check the tree's kind, depth and zero value, and that it has all earlier events";
      throw this.#mismatchAt(log, `the event's root ${root} is not the root that its change produces; ${remedy}`);
    });
    this.#adopt(tree, true);
    this.#failures = 0;
    this.#report();
  }

  /** Records a long run of blocks without events, so that a restart need not read them again. */
  async #checkpoint(): Promise<void> {
    const [cursor, scanned] = [this.#cursor, this.#trail.at(-1)];
    if (cursor === undefined || scanned === undefined) return;
    if (scanned.number - (cursor.scanned ?? cursor.block).number < CHECKPOINT_BLOCKS) return;
    const options = this.#changeOptions({ ...cursor, scanned });
    this.#adopt(await this.#client.appendLeaves(this.#tree.tree_id, [], options), this.#isWriter);
  }

  /** Compares a Semaphore group's root with the tree's, which reveals missing events before a later event does. */
  async #checkRoot(): Promise<void> {
    const [{ filter, calls }, { root, size }, block] = [this.#decoder, this.#tree, this.#trail.at(-1)];
    if (calls === undefined || root === null || block === undefined || block !== this.#tip()) return;
    const actual = await this.#node.word(filter.address, calls.root, block).catch(ignoreRejection);
    if (actual === undefined || actual === (size === 0 ? 0n : BigInt(root))) return;
    const message = `the tree does not match the contract at block ${block.number}: the group's root is ${actual}, but no event leads to it; check fromBlock (--from-block), and that the node has all logs`;
    throw new Mismatch('tree_diverged', message);
  }

  #changeOptions(cursor: Omit<Cursor, 'source' | 'version'> | undefined): ChangeOptions {
    const { version, root } = this.#tree;
    return {
      ...this.#call,
      expected_version: version,
      // After a database restore, a version number can denote other leaves.
      expected_root: root ?? undefined,
      cursor: cursor && formatCursor({ ...cursor, source: this.#source as string, version: version + 1 }),
    };
  }

  #mismatchAt({ block, transactionHash, logIndex }: Log, problem: string): Mismatch {
    const place = `block ${block.number}, transaction ${transactionHash}, log index ${logIndex}`;
    return new Mismatch('tree_diverged', `the tree does not match the contract at ${place}: ${problem}`);
  }

  #progress(): FollowProgress {
    const [block, head] = [this.#nextBlock() - 1, this.#head.number];
    return { tree: this.#tree, block, head, lag: Math.max(0, head - this.#settings.confirmations - block) };
  }

  #report(): void {
    this.#settings.onProgress?.(this.#progress());
  }
}

const reorganized = (): RpcError => new RpcError('switched to another fork during a read');

/** Returns whether a follower wrote `version`, or another client only rolled back to a version that a follower wrote. */
const isIntact = ({ version, change }: TreeVersion, cursor: Cursor): boolean =>
  cursor.version === version || (change.type === 'rollback' && cursor.version === change.to_version);
