/**
 * Reads a contract's events from a node, turns them into the changes that a tree lacks, and detects reorganizations. It
 * never changes the tree.
 */
import { R } from '../../common/core/index.ts';
import type { Tree, TreeVersion } from '../api-types.ts';
import { type Cursor, digestOf, isIntact, parseCursor, shortHash } from './cursor.ts';
import {
  type BlockId,
  comparePositions,
  type EvmNode,
  type Log,
  RangeLimit,
  RpcError,
  reorganized,
} from './evm-node.ts';
import { type Change, type CompiledMapping, type ContractSource, invalidOption } from './mapping.ts';
import { Mismatch, mismatchAt, undoCommand } from './mismatch.ts';

/** Blocks this close to the head are read one at a time, by hash. Every node is assumed to have the older ones. */
export const RECENT_BLOCKS = 64;
/** Number of consecutive ranges without logs that one read may cover. They share the calls that detect a fork. */
const READ_RANGES_MAX = 32;
export const VERSIONS_PER_PAGE = 100;

/** A change that has been read. A leaf always has its index, and `size` counts the leaves after the change. */
export interface Step extends Change {
  readonly log: Log;
  readonly changesLeft: number;
  readonly size: number;
  /** The block at which the contract's function returned `root`. Absent if the root is that of the event. */
  readonly calledAt?: number;
}

/** What the reader needs to know of the tree, after whose cursor it reads. */
export interface StoredTree {
  readonly tree: Tree;
  readonly cursor: Cursor | undefined;
  /** The `source` and `events` of the cursors that this follower writes. The first is unknown until the node responds. */
  readonly source: string | undefined;
  readonly events: string;
  /** Yields the retained versions, from the current one backwards. Below `oldest_version`, they have gaps. */
  versions(): AsyncGenerator<TreeVersion, void>;
}

/** All logs from the reader's next block up to `end`. */
export interface BlockLogs {
  readonly logs: readonly Log[];
  readonly end: BlockId;
}

/** A reorganization that replaced block `fork`. `target` is the newest retained version from before that block. */
export interface Rollback {
  readonly fork: number;
  readonly target: TreeVersion | undefined;
}

type ReaderOptions = ContractSource & { fromBlock?: number | undefined; blockRange?: number | undefined };

export class ChainReader {
  /** The node's latest block at the last `readHead`. */
  head: BlockId = { number: 0, hash: '' };
  /** The changes after the cursor that have been read but not written. */
  pending: Step[] = [];
  readonly #node: EvmNode;
  readonly #mapping: CompiledMapping;
  readonly #stored: StoredTree;
  readonly #options: ReaderOptions;
  readonly #range: RangeLimit;
  /** Recent blocks of the tree's chain, oldest first, up to each of which the tree and `pending` have all events. */
  #trail: BlockId[] = [];
  #isContractChecked = false;

  constructor(node: EvmNode, mapping: CompiledMapping, stored: StoredTree, options: ReaderOptions) {
    this.#node = node;
    this.#mapping = mapping;
    this.#stored = stored;
    this.#options = options;
    this.#range = new RangeLimit(options.blockRange);
  }

  /** Discards what has been read, so that reading continues at the tree's last event. */
  forget(): void {
    this.pending = [];
    this.#trail = [];
  }

  /** Like `forget`, but skips the blocks that the cursor records as having no events. */
  resume(): void {
    const { cursor, events } = this.#stored;
    this.forget();
    // Blocks without events are trusted only if the contract's root will expose an omission in them.
    const isScanValid = this.#mapping.rootCall !== undefined && cursor?.events === events;
    if (isScanValid && cursor.scanned !== undefined) this.#trail = [cursor.scanned];
  }

  /** Returns the newest block up to which the tree and `pending` are known to have all events. */
  scanned(): BlockId | undefined {
    return this.#trail.at(-1);
  }

  async readHead(): Promise<void> {
    this.head = await this.#node.block('latest');
  }

  /** Returns the `source` of a cursor for the contract on the node's chain. */
  async readSource(): Promise<string> {
    return `${await this.#node.chainId()}:${shortHash(this.#mapping.treeIdentity)}`;
  }

  /** Throws unless the chain has the contract that the mapping describes. After one success, it checks nothing. */
  async checkContract(): Promise<void> {
    if (this.#isContractChecked) return;
    const { filter, rootCall, adminCall } = this.#mapping;
    const reject = (field: string, problem: string): never => {
      throw new Mismatch('invalid_request', invalidOption(field, problem).message, { field });
    };
    const chain = `chain ${this.#stored.source?.split(':')[0]}`;
    if (!(await this.#node.hasCode(filter.address))) reject('address', `has no contract on ${chain}`);
    if (adminCall !== undefined) {
      const admin = await this.#node.word(filter.address, adminCall);
      if (admin === undefined) reject('address', `is not a Semaphore v4 contract on ${chain}`);
      if (admin === 0n) reject('group', `does not exist in this contract on ${chain}`);
    }
    if (rootCall !== undefined && (await this.#node.word(filter.address, rootCall)) === undefined) {
      const field = this.#options.rootCall === undefined ? 'mapping' : 'rootCall';
      reject(field, `names a function that returns no root on ${chain}; check its name, its arguments and the address`);
    }
    this.#isContractChecked = true;
  }

  /** Returns the newest block on which the tree depends. */
  #tip(): BlockId | undefined {
    const read = this.#trail.at(-1);
    const applied = this.#stored.cursor?.block;
    return read !== undefined && read.number >= (applied?.number ?? 0) ? read : applied;
  }

  /** Returns the first block that may have events which have not been read. */
  nextBlock(): number {
    const tip = this.#tip();
    if (tip === undefined) return this.#options.fromBlock ?? 0;
    return tip === this.#trail.at(-1) ? tip.number + 1 : tip.number;
  }

  /**
   * Discards what was read from blocks that the node's chain has replaced. If the tree has events of such blocks, returns
   * the rollback that it needs instead. Only a different hash at the same height shows a reorganization. A node that
   * merely lacks the tree's newest blocks is taken to be behind.
   */
  async rewind(): Promise<Rollback | undefined> {
    const head = this.head.number;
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
    const applied = this.#stored.cursor?.block;
    if (applied !== undefined && shared < applied.number && !(await isShared(applied))) {
      let target: TreeVersion | undefined;
      // The versions of an abandoned fork cannot mislead: the rollback that undid them comes first, with a lower block.
      for await (const version of this.#stored.versions()) {
        if (fork > head && this.#stored.tree.version - version.version >= VERSIONS_PER_PAGE) break;
        const cursor = parseCursor(version.cursor);
        const isOwn = cursor !== undefined && cursor.source === this.#stored.source && isIntact(version, cursor);
        if (version.sync_base !== undefined) continue;
        // Only a tag retains such a version, so it need not be the one from which the follower started.
        if (version.cursor === null && version.version < this.#stored.tree.oldest_version) break;
        if (version.cursor !== null && !(isOwn && (await isShared(cursor.block)))) continue;
        target = version;
        break;
      }
      if (fork <= applied.number) return { fork, target };
    }
    if (Number.isFinite(fork)) {
      this.#trail = this.#trail.filter(({ number }) => number <= shared);
      this.pending = this.pending.filter(({ log }) => log.block.number <= shared);
    }
    const tip = this.#tip()?.number ?? 0;
    if (tip > head) throw new RpcError(`is behind: it is at block ${head}, and the tree at block ${tip}`);
    return undefined;
  }

  /** Rethrows `error`, with a remedy if the node may have dropped the old blocks that were asked for (EIP-4444). */
  explainPruning(error: unknown): never {
    const isOld = this.nextBlock() <= this.head.number - RECENT_BLOCKS;
    if (!(error instanceof RpcError) || error.reason !== 'rejected' || !isOld) throw error;
    const remedy =
      this.#stored.cursor === undefined
        ? "set fromBlock (--from-block) to the block of the contract's deployment, or "
        : '';
    throw error.withRemedy(`if it has pruned block ${this.nextBlock()}, ${remedy}use a node that has the history`);
  }

  /** Reads the next block, which must continue the chain that has been read. */
  async readBlock(): Promise<BlockLogs> {
    const tip = this.#tip();
    const block = await this.#node.block(this.nextBlock());
    if (tip !== undefined && tip.hash !== (tip.number === block.number ? block.hash : block.parentHash)) {
      throw reorganized();
    }
    return { logs: await this.#node.blockLogs(this.#mapping.filter, block), end: block };
  }

  /** Returns a block that descends from the tree's. While the node still has that block, its ranges continue the tree. */
  async readAnchor(number: number): Promise<BlockId> {
    const anchor = await this.#node.block(number);
    const tip = this.#tip();
    if (tip !== undefined && !(await this.#node.has(tip))) throw reorganized();
    return anchor;
  }

  /** Reads ranges of blocks until one has logs, at most up to `anchor`. Returns nothing if the node refused every size. */
  async readRanges(anchor: BlockId): Promise<BlockLogs | undefined> {
    const first = this.nextBlock();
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
    if (next === first) return undefined;
    // A node may have truncated the list, so the last of several blocks with logs is left for the next read.
    const lastNumber = logs.at(-1)?.block.number;
    if (logs[0]?.block.number !== lastNumber) logs = logs.filter(({ block }) => block.number !== lastNumber);
    const end = logs.at(-1)?.block ?? (next > anchor.number ? anchor : await this.#node.block(next - 1));
    for (const block of logs.length > 0 ? [end, anchor] : [anchor]) {
      if (!(await this.#node.has(block))) throw reorganized();
    }
    return { logs, end };
  }

  /**
   * Adds the changes of `logs` to the pending ones. If an event cannot follow them, stops there and returns its mismatch.
   * The pending changes may then end within a block, which only a new read can complete, so the caller must `forget`.
   */
  collect({ logs, end: { number, hash } }: BlockLogs): Mismatch | undefined {
    const cursor = this.#stored.cursor;
    if (cursor !== undefined && this.nextBlock() === cursor.block.number) this.#checkLastEvent(logs, cursor);
    for (const log of logs) {
      const order = cursor === undefined ? 1 : comparePositions(log, cursor);
      const count = order > 0 ? Number.POSITIVE_INFINITY : order === 0 ? (cursor?.changesLeft ?? 0) : 0;
      try {
        if (count > 0) for (const step of this.#stepsOf(log, count)) this.pending.push(step);
      } catch (error) {
        // If the mapping only appends, the indices have shown that no earlier change is missing.
        const isMisfit = error instanceof RangeError && !this.#mapping.appendOnly;
        return mismatchAt(log, (error as Error).message, isMisfit ? 'misfit' : 'other');
      }
    }
    this.#trail = [...this.#trail.slice(-RECENT_BLOCKS), { number, hash }];
    return undefined;
  }

  /** Without a function that returns the root, the last event vouches for the tree, so the node must still report it. */
  #checkLastEvent(logs: readonly Log[], cursor: Cursor): void {
    if (this.#mapping.rootCall !== undefined || cursor.events !== this.#stored.events) return;
    if (logs.some((log) => comparePositions(log, cursor) === 0 && digestOf(log) === cursor.digest)) return;
    const command = undoCommand(this.#stored.tree, cursor.version - 1);
    const message = `the node does not report the tree's last event, at block ${cursor.block.number} and log index ${cursor.logIndex}; use a node that has all logs, or, if an earlier node was wrong, undo the event with ${command}`;
    throw new Mismatch('tree_diverged', message);
  }

  /** Returns the last `count` changes of a log. Throws a `RangeError` if an index cannot follow the pending changes. */
  #stepsOf(log: Log, count: number): Step[] {
    const changes = this.#mapping.changesOf(log).slice(-count);
    let size = this.pending.at(-1)?.size ?? this.#stored.tree.size;
    return changes.map(({ leaf, index = BigInt(size), key, value, root }, i) => {
      if (leaf !== undefined && (index > size || (index < size && this.#mapping.appendOnly))) {
        const fault = index < size ? 'repeats' : 'skips';
        const causes =
          'event' in this.#options && size === 0 && index === 1n
            ? 'the contract may count from 1 (--first-index 1)'
            : `an event may be missing or misdeclared, the node may omit logs, or the contract ${fault} an index`;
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
  async callRoot(block: BlockId): Promise<bigint | undefined> {
    const { filter, rootCall } = this.#mapping;
    if (rootCall === undefined) return undefined;
    const root = await this.#node.word(filter.address, rootCall, block).catch(explainMissingState(block));
    const last = this.pending.at(-1);
    if (last !== undefined && last.root === undefined && root && root < R) {
      this.pending[this.pending.length - 1] = { ...last, root, calledAt: block.number };
    }
    return root;
  }

  /** Returns the newest block that has been read, or else the one before the first block to read. */
  async lastBlock(): Promise<BlockId> {
    return this.#tip() ?? (await this.#node.block(Math.min(this.head.number, this.nextBlock() - 1)));
  }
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
