/**
 * Writes a stored tree as static files, for `zkraft trees export --blocks`, and keeps them current.
 *
 * Every file is replaced atomically. A block is written before the head that names it, and a head before `head.json` lists
 * it. Files are removed in the opposite order. The export is therefore readable wherever the process stops.
 */
import { lstat, readdir, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import {
  BLOCK_HEIGHT,
  BLOCK_LEAVES,
  backoffMs,
  type HashRows,
  packElements,
  systemCodeOf,
  type TreeShape,
  widthAt,
  ZkraftError,
} from '../../common/core/index.ts';
import {
  type DirLock,
  diskFailure,
  lockDir,
  makeDirectory,
  replaceFile,
  sha256Hex,
  syncDirectory,
  TEMPORARY_SUFFIX,
} from '../../common/node/index.ts';
import type { Tree, TreeVersion } from '../api-types.ts';
import { pause } from '../transport/transport.ts';
import type { TreeClient } from '../types.ts';
import {
  type Block,
  blockBytes,
  blockFile,
  FORMAT,
  formatHead,
  type Head,
  headFile,
  INDEX_FILE,
  type Index,
  leavesInBlock,
  parseHead,
  parseIndex,
  TierHasher,
} from './format.ts';

const LOCK_FILE = '.zkraft-export.lock';
/** The names of the exporter's files in each subdirectory, in the order of their removal. */
const OWN_FILES = { roots: /^\d{1,78}\.json$/, blocks: /^[0-9a-f]{64}\.bin$/ };
/**
 * Limits on the roots that have been replaced. An hour is the time for which Semaphore accepts such a root by default.
 * Their files may take `bytes` in addition to the size of the current tree, which a sync can rewrite completely.
 */
const RETENTION = { ms: 3_600_000, roots: 1_000, bytes: 256 * 1024 * 1024 };
/** Upper bound on the bytes that a head has for each block. */
const HEAD_BYTES_PER_BLOCK = 170;
const POLL_MS = 1_000;
const RETRY = { initialMs: POLL_MS, capMs: 15_000 };
/** The most versions that a watcher exports after it has fallen behind. */
const BACKLOG_MAX = 100;

type Version = Pick<TreeVersion, 'version' | 'size' | 'root'>;
type Source = Pick<TreeClient, 'getTree' | 'treeLeaves' | 'treePath' | 'treeVersion' | 'treeVersions'>;

export interface Exported {
  readonly version: number;
  readonly size: number;
  readonly root: string;
}

interface ExportOptions {
  readonly hashRows: HashRows;
  readonly signal?: AbortSignal | undefined;
  /** Counts the blocks that a version downloads. */
  readonly onProgress?: (done: number, total: number) => void;
  readonly now?: () => number;
}

/** A directory of blocks, which this process has locked. */
export class BlockExport {
  readonly #client: Source;
  readonly #dir: string;
  readonly #shape: TreeShape;
  readonly #hasher: TierHasher;
  readonly #options: ExportOptions;
  readonly #lock: DirLock;
  #index: Index;
  /** The digests of the blocks of each listed root. */
  #digests = new Map<string, readonly string[]>();
  /** The current version, if its head is intact. */
  #head: Head | undefined;
  /** The digests of the current blocks whose files were damaged or missing at the start. */
  readonly #damaged = new Set<string>();

  /**
   * Opens or starts the export of a fixed or lean tree. Rejects with `file_exists` if the directory has another tree's
   * export or a file in the way, `already_running`, `file_invalid` or `disk_full`.
   */
  static async open(client: Source, tree: Tree, dir: string, options: ExportOptions): Promise<BlockExport> {
    const shape: TreeShape =
      tree.kind === 'fixed'
        ? { kind: 'fixed', depth: tree.depth, zeroValue: BigInt(tree.zero_value) }
        : { kind: 'lean' };
    const hasher = await TierHasher.create(shape, options.hashRows);
    let lock: DirLock | undefined;
    try {
      await makeDirectory(dir);
      lock = await lockDir(dir, { file: LOCK_FILE, field: 'blocks', code: 'file_invalid', signal: options.signal });
      const opened = new BlockExport(client, dir, shape, hasher, options, lock, await readIndex(dir, tree.tree_id));
      await opened.#load();
      return opened;
    } catch (error) {
      lock?.release();
      throw diskFailure(error, dir, 'file_invalid');
    }
  }

  private constructor(
    client: Source,
    dir: string,
    shape: TreeShape,
    hasher: TierHasher,
    options: ExportOptions,
    lock: DirLock,
    index: Index,
  ) {
    this.#client = client;
    this.#dir = dir;
    this.#shape = shape;
    this.#hasher = hasher;
    this.#options = options;
    this.#lock = lock;
    this.#index = index;
  }

  close(): void {
    this.#lock.release();
  }

  /** Makes a retained version the current one. Downloads and hashes only the blocks that differ. */
  async write(version: Version): Promise<Exported> {
    const { size } = version;
    const blocks = await this.#unchangedBlocks(version);
    await this.#download(version, blocks);
    const head = { shape: this.#shape, size, blocks, root: this.#hasher.rootOf(await this.#hasher.top(blocks)) };
    const root = String(head.root);
    if (root !== version.root) {
      // A version number can recur after a database restore.
      const message = `the leaves of version ${version.version} do not lead to its root, so it was not exported`;
      throw new ZkraftError('tree_version_conflict', message, { remedy: 'repeat the export' });
    }
    await syncDirectory(join(this.#dir, 'blocks'));
    await this.#put(headFile(root), formatHead(head));
    await syncDirectory(join(this.#dir, 'roots'));
    this.#head = head;
    this.#digests.set(root, digestsOf(head));
    const { root: previous, earlier } = this.#index;
    const replaced = previous === null ? [] : [{ root: previous, replaced_at: new Date(this.#now()).toISOString() }];
    await this.#publish(
      root,
      [...replaced, ...earlier].filter((entry) => entry.root !== root),
    );
    return { version: version.version, size, root };
  }

  /**
   * Exports the current version and each later one, because a device may ask for any recent root. Ends only with an error
   * that a retry cannot cure, such as `cancelled` or `tree_not_found`.
   */
  async watch(onExported: (exported: Exported) => void, onRetry: (error: ZkraftError) => void): Promise<never> {
    const { signal } = this.#options;
    let last: Version | undefined;
    for (let failures = 0; ; await pause(backoffMs(failures, RETRY), signal)) {
      try {
        const { root, earlier } = this.#index;
        if (earlier.some((entry) => this.#isExpired(entry))) await this.#publish(root, earlier);
        for (const version of await this.#versionsAfter(last)) {
          if (version.root !== last?.root || version.size !== last.size) onExported(await this.write(version));
          last = version;
        }
        failures = 0;
      } catch (error) {
        if (!(error instanceof ZkraftError)) throw error;
        const isOutdated = error.code === 'tree_version_not_found' || error.code === 'tree_version_conflict';
        if (!error.retryable && !isOutdated) throw error;
        failures++;
        onRetry(error);
      }
    }
  }

  /** Returns the versions to export, oldest first, without the intermediate versions of a sync. */
  async #versionsAfter(last: Version | undefined): Promise<Version[]> {
    const id = this.#index.tree_id;
    const { signal } = this.#options;
    const tree = await this.#client.getTree(id, { signal });
    if (last === undefined || tree.version <= last.version + 1) {
      return [tree.sync_base === undefined ? tree : await this.#client.treeVersion(id, tree.sync_base, { signal })];
    }
    const { versions } = await this.#client.treeVersions(id, { limit: BACKLOG_MAX, signal });
    return versions.filter(({ version, sync_base }) => version > last.version && sync_base === undefined).reverse();
  }

  /**
   * Returns the blocks that `version` shares with the current head, with holes for the others. It descends into the
   * subtrees whose roots differ, and learns their nodes from paths, so it needs no history of the changes.
   */
  async #unchangedBlocks({ version, size }: Version): Promise<Block[]> {
    const blocks = new Array<Block>(widthAt(size, BLOCK_HEIGHT));
    const old = this.#head;
    if (old === undefined || size === 0) return blocks;
    const { heights } = this.#hasher;
    const { hashRows, signal } = this.#options;
    const oldNodes = await this.#hasher.top(old.blocks);

    /** Takes the blocks below a node, if the node is unchanged. Subtrees of different sizes can have the same root. */
    const reuse = (height: number, index: number, node: bigint): boolean => {
      const end = (index + 1) * 2 ** height;
      if (oldNodes[height]?.[index] !== node || Math.min(end, size) !== Math.min(end, old.size)) return false;
      const count = 2 ** (height - heights.block);
      for (const [i, block] of old.blocks.slice(index * count, (index + 1) * count).entries()) {
        if (!this.#damaged.has(block.sha256)) blocks[index * count + i] = block;
      }
      return true;
    };
    /** Compares a subtree along the path of its last leaf, whose siblings on the left cover the rest of the subtree. */
    const compare = async (top: number, position: number): Promise<void> => {
      if (position * 2 ** top >= old.size) return;
      const leafIndex = Math.min(size, (position + 1) * 2 ** top) - 1;
      const path = await this.#client.treePath(this.#index.tree_id, leafIndex, { version, signal });
      const siblings = path.siblings.map(BigInt);
      let node = BigInt(path.leaf);
      for (let height = 0, index = leafIndex; ; height++, index >>= 1) {
        if (height === heights.block) reuse(height, index, node);
        if (height === top) return;
        const isRight = index % 2 === 1;
        if (!isRight && this.#shape.kind === 'lean') continue;
        const sibling = siblings.shift() ?? 0n;
        if (height < heights.block) {
          const [parent = 0n] = await hashRows(isRight ? [sibling, node] : [node, sibling], 2);
          node = parent;
        } else if (isRight) {
          const isUnchanged = reuse(height, index - 1, sibling);
          if (!isUnchanged && height > heights.block) await compare(height, index - 1);
        }
      }
    };
    await compare(heights.root, 0);
    return blocks;
  }

  /** Fills the holes of `blocks`, with one download for each run of them. */
  async #download({ version, size }: Version, blocks: Block[]): Promise<void> {
    const { signal, onProgress } = this.#options;
    const total = blocks.length - Object.keys(blocks).length;
    for (let index = 0, done = 0; index < blocks.length; index++) {
      if (blocks[index] !== undefined) continue;
      let end = index;
      while (end < blocks.length && blocks[end] === undefined) end++;
      const range = { version, start: index * BLOCK_LEAVES, count: (end - index) * BLOCK_LEAVES, signal };
      let next = index;
      // Each page of the download is a whole number of blocks.
      for await (const lines of this.#client.treeLeaves(this.#index.tree_id, range)) {
        for (let at = 0; at < lines.length && next < end; at += BLOCK_LEAVES) {
          if (signal?.aborted) throw new ZkraftError('cancelled', 'the export was cancelled');
          const leaves = lines.slice(at, at + leavesInBlock(size, next)).map(BigInt);
          const pageRoots = (await this.#hasher.pages(leaves)).at(-1) as bigint[];
          const bytes = packElements([...leaves, ...pageRoots]);
          const sha256 = sha256Hex(bytes);
          await this.#put(blockFile(sha256), bytes);
          this.#damaged.delete(sha256);
          blocks[next] = { sha256, root: this.#hasher.rootOf(await this.#hasher.block(pageRoots)) };
          next += 1;
          done += 1;
          onProgress?.(done, total);
        }
      }
      if (next < end) {
        const message = `version ${version} has fewer leaves than before, so it was not exported`;
        throw new ZkraftError('tree_version_conflict', message, { remedy: 'repeat the export' });
      }
    }
  }

  /** Claims the directory, and reads what an earlier run has left. */
  async #load(): Promise<void> {
    const { root, earlier } = this.#index;
    await this.#put(INDEX_FILE, JSON.stringify(this.#index));
    await syncDirectory(this.#dir);
    for (const name of Object.keys(OWN_FILES)) await makeDirectory(join(this.#dir, name));
    for (const listed of root === null ? [] : [root, ...earlier.map((entry) => entry.root)]) {
      const head = parseHead(String(await this.#read(headFile(listed))));
      if (head !== undefined) this.#digests.set(listed, digestsOf(head));
      if (listed === root) this.#head = head;
    }
    for (const sha256 of this.#digests.get(root ?? '') ?? []) {
      if (sha256Hex((await this.#read(blockFile(sha256))) ?? '') !== sha256) this.#damaged.add(sha256);
    }
  }

  /** Replaces `head.json` with these roots, as far as they are retained, and removes the files of all others. */
  async #publish(root: string | null, candidates: Index['earlier']): Promise<void> {
    const current = this.#digests.get(root ?? '') ?? [];
    const digests = new Set(current);
    const blockBytesMax = blockBytes(BLOCK_LEAVES);
    let bytesLeft = RETENTION.bytes + current.length * blockBytesMax;
    const earlier: Index['earlier'][number][] = [];
    for (const entry of candidates.slice(0, RETENTION.roots)) {
      const own = this.#digests.get(entry.root);
      if (own === undefined || this.#isExpired(entry)) continue;
      const added = own.filter((digest) => !digests.has(digest));
      bytesLeft -= added.length * blockBytesMax + own.length * HEAD_BYTES_PER_BLOCK;
      if (bytesLeft < 0) break;
      for (const digest of added) digests.add(digest);
      earlier.push(entry);
    }
    const index = { ...this.#index, root, earlier };
    await this.#put(INDEX_FILE, JSON.stringify(index));
    await syncDirectory(this.#dir);
    this.#index = index;
    const roots = new Set([root, ...earlier.map((entry) => entry.root)]);
    this.#digests = new Map([...this.#digests].filter(([listed]) => roots.has(listed)));
    const kept = new Set([...[...this.#digests.keys()].map(headFile), ...[...digests].map(blockFile)]);
    try {
      for (const name of await readdir(this.#dir)) {
        const isAbandoned = name !== INDEX_FILE && name.replace(TEMPORARY_SUFFIX, '') === INDEX_FILE;
        if (isAbandoned) await rm(join(this.#dir, name));
      }
      for (const [directory, pattern] of Object.entries(OWN_FILES)) {
        for (const entry of await readdir(join(this.#dir, directory), { withFileTypes: true })) {
          const file = `${directory}/${entry.name}`;
          if (entry.isFile() && pattern.test(entry.name.replace(TEMPORARY_SUFFIX, '')) && !kept.has(file))
            await rm(join(this.#dir, file));
        }
      }
    } catch (error) {
      throw diskFailure(error, this.#dir, 'file_invalid');
    }
  }

  #now(): number {
    return (this.#options.now ?? Date.now)();
  }

  #isExpired({ replaced_at: replacedAt }: Index['earlier'][number]): boolean {
    return !(this.#now() - Date.parse(replacedAt) < RETENTION.ms);
  }

  #read(file: string): Promise<Buffer | undefined> {
    return readFile(join(this.#dir, file)).catch(() => undefined);
  }

  /** Writes a file that a web server can read. An equal file keeps its time, so that it is not uploaded again. */
  async #put(file: string, content: string | Uint8Array): Promise<void> {
    this.#lock.check();
    if ((await this.#read(file))?.equals(Buffer.from(content))) return;
    const path = join(this.#dir, file);
    await replaceFile(path, content, 0o666).catch((error) => {
      throw diskFailure(error, path, 'file_invalid');
    });
  }
}

const digestsOf = ({ blocks }: Head): string[] => blocks.map(({ sha256 }) => sha256);

/** Returns the index of this tree's export, which is empty in a new directory. Rejects if the directory has other uses. */
async function readIndex(dir: string, treeId: string): Promise<Index> {
  const unlessMissing = (error: unknown): undefined => {
    if (systemCodeOf(error) !== 'ENOENT') throw error;
  };
  const textOf = async (name: string) => {
    const found = await lstat(join(dir, name)).catch(unlessMissing);
    return found && (found.isFile() && found.size < 2 ** 20 ? await readFile(join(dir, name), 'utf8') : 'other');
  };
  const refuse = (contents: string) =>
    new ZkraftError('file_exists', `${dir} already has ${contents}, so nothing was written`, {
      field: 'blocks',
      remedy: 'choose another directory, such as a new subdirectory',
    });
  const index = parseIndex((await textOf(INDEX_FILE)) ?? '');
  if (index?.tree_id === treeId) return index;
  if (index !== undefined) throw refuse(`the export of another tree (${index.tree_id})`);
  for (const name of [INDEX_FILE, ...Object.keys(OWN_FILES)]) {
    if ((await textOf(name)) !== undefined) throw refuse(`${name}, which is not part of a readable export`);
  }
  return { format: FORMAT, tree_id: treeId, root: null, earlier: [] };
}
