/**
 * Finds the path of a leaf in exported blocks, without telling their host which leaf.
 *
 * No request, and no step before the last response, may depend on the leaf. The reader therefore downloads every block,
 * scans all of each, and hashes the leaf's own block only afterwards. Errors omit the leaf and its position, and the root,
 * which equals the leaf in a lean tree of size 1.
 */
import {
  AbortScope,
  BLOCK_LEAVES,
  ELEMENT_BYTES,
  type HashRows,
  hashRowsInBigInt,
  parseElement,
  parseTreeValue,
  pathOf,
  toBytesBE,
  unpackElements,
  viewOf,
  ZkraftError,
  zeroValueOf,
} from '../../common/core/index.ts';
import { zeroLeafError } from '../../common/inputs/core.ts';
import { checkTimeout, hexOf, readBytes, reasonOf } from '../transport/transport.ts';
import type { FieldElement } from '../values.ts';
import {
  type Block,
  blockBytes,
  blockFile,
  type Head,
  headFile,
  INDEX_FILE,
  type Levels,
  leavesInBlock,
  parseHead,
  parseIndex,
  TierHasher,
} from './format.ts';

/** The number of connections that a browser opens to one HTTP/1.1 host. */
const DOWNLOADS_MAX = 6;
/** The head of the largest tree has about 700 kB. */
const HEAD_BYTES_MAX = 1024 * 1024;
/** S3 answers 403 for a missing file unless the bucket may be listed. */
const MISSING_STATUSES = [403, 404, 410];

/**
 * The result of `pathFromBlocks`, which equals that of `MerkleTree.path`. For a lean tree, it is also a proof of
 * `@zk-kit/lean-imt` and Semaphore v4, which use `index` and not `leafIndex`.
 */
export interface BlockPath {
  readonly root: bigint;
  readonly leaf: bigint;
  readonly leafIndex: number;
  /** From the leaf upwards. The path of a lean tree omits the levels at which there is no sibling. */
  readonly siblings: readonly bigint[];
  /** For each sibling, 1 if it is on the left, otherwise 0. */
  readonly pathIndices: readonly number[];
  /** Only for lean trees: the number whose bits are `pathIndices`, least significant first. */
  readonly index?: number;
  /** The zero value of a fixed tree, unless it is 0. */
  readonly zeroValue?: bigint;
}

/** The options of `pathFromBlocks`. */
export interface BlockPathOptions {
  /** The leaf to find. If the tree has it more than once, the result is the path of the first. */
  readonly leaf: FieldElement;
  /** The root of the tree, from a source that you trust, such as the contract. */
  readonly root: FieldElement;
  /**
   * The shape of the tree with that root, from the same source. `zeroValue` is 0 by default. A root does not determine the
   * shape, so without this option the host states it. A hostile host then still cannot alter `siblings` or `pathIndices`,
   * but can misstate `leafIndex` and `zeroValue`.
   */
  readonly tree?:
    | { readonly kind: 'fixed'; readonly depth: number; readonly zeroValue?: FieldElement | undefined }
    | { readonly kind: 'lean'; readonly size: number }
    | undefined;
  /**
   * Check every block against the root, so that a forged export fails for all members and not only for chosen ones. This
   * requires `tree`, and takes as long as rebuilding the tree in JavaScript: seconds for 2^16 leaves. Default: false,
   * which checks only the path.
   */
  readonly checkAll?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Receives the fraction of the blocks, from 0 to 1, that have been downloaded and checked. */
  readonly onProgress?: ((fraction: number) => void) | undefined;
  /** Time allowed for each file. A block has at most 133 kB, and six are downloaded at a time. Default: 60,000. */
  readonly timeoutMs?: number | undefined;
  /** Replaces the global `fetch`, for example to send credentials or to bypass the cache. */
  readonly fetch?: ((url: URL, init: RequestInit) => Promise<Response>) | undefined;
}

/**
 * Returns the Merkle path of a leaf from the static files of `zkraft trees export --blocks`. `url` is their directory, and
 * may be relative in a page. The call needs no API key. It downloads all leaves, 32.5 bytes each, with the same requests
 * for every leaf, and returns only a path that leads to `root`. SECURITY.md says what the host can still learn.
 *
 * Rejects with `file_not_found` if `url` has no export, `tree_version_not_found` if the export does not have `root`,
 * `leaf_not_found` (always for the zero value), `file_corrupt`, `download_failed`, `invalid_leaf`, `invalid_request` or
 * `cancelled`. It never repeats a request.
 *
 * @experimental
 * @example
 * const { siblings, index } = await pathFromBlocks('https://example.org/members', { leaf: 22n, root });
 */
export async function pathFromBlocks(url: string | URL, options: BlockPathOptions): Promise<BlockPath> {
  const leaf = parseTreeValue(options?.leaf, 'leaf', 'invalid_leaf');
  const root = parseElement(options.root, 'root', 'invalid_request');
  const isExpected = shapeCheck(options);
  const stop = new AbortScope(options.signal);
  try {
    const host = new Host(url, options, stop.signal);
    const hashRows: HashRows = (values, arity) => {
      host.checkCancelled();
      return hashRowsInBigInt(values, arity);
    };
    const head = await host.head(root);
    const { shape, size } = head;
    if (!isExpected(head)) {
      const message = `the tree at ${host.name} does not have the given kind, depth, zero value or size`;
      const remedy = 'check the URL and the tree option, in which zeroValue is 0 by default';
      throw new ZkraftError('file_corrupt', message, { field: 'tree', remedy });
    }
    const hasher = await TierHasher.create(shape, hashRows);

    async function hashTop(): Promise<Levels> {
      const levels = await hasher.top(head.blocks);
      if (hasher.rootOf(levels) === root) return levels;
      throw host.damaged('the roots of the blocks do not lead to the root');
    }

    /** Checks the leaves [from, to) of a block, which fill whole pages, and returns the nodes below the block's root. */
    async function hashBlock(index: number, bytes: Uint8Array, from: number, to: number) {
      const forged = () => host.damaged('a block does not match the root');
      const elements = (start: number, end: number) => {
        try {
          return unpackElements(bytes.subarray(start * ELEMENT_BYTES, end * ELEMENT_BYTES), 'block');
        } catch {
          throw forged();
        }
      };
      const count = leavesInBlock(size, index);
      const pageRoots = elements(count, bytes.length / ELEMENT_BYTES);
      const pages = await hasher.pages(elements(from, Math.min(to, count)));
      const block = await hasher.block(pageRoots);
      const isIntact = pages.at(-1)?.every((node, i) => node === pageRoots[(from >> hasher.heights.page) + i]);
      if (!isIntact || hasher.rootOf(block) !== head.blocks[index]?.root) throw forged();
      return { pages, block };
    }

    const wanted = toBytesBE(leaf);
    let found: { index: number; bytes: Uint8Array; position: number } | undefined;
    let next = 0;
    let done = 0;
    async function downloadBlocks(): Promise<void> {
      while (next < head.blocks.length) {
        const index = next;
        next += 1;
        const count = leavesInBlock(size, index);
        const bytes = await host.block(head.blocks[index] as Block, count);
        if (options.checkAll) await hashBlock(index, bytes, 0, count);
        const position = positionIn(bytes, count, wanted);
        if (position >= 0 && index < (found?.index ?? Number.POSITIVE_INFINITY)) found = { index, bytes, position };
        host.checkCancelled();
        done += 1;
        options.onProgress?.(done / head.blocks.length);
      }
    }
    const downloads = Array.from({ length: DOWNLOADS_MAX }, downloadBlocks);
    const [top] = await Promise.all([hashTop(), ...downloads]);
    if (leaf === zeroValueOf(shape)) throw zeroLeafError('leaf', 'leaf_not_found');
    if (found === undefined) {
      const remedy = 'check the leaf, and use a root from after it was added';
      throw new ZkraftError('leaf_not_found', 'the tree with this root does not have the leaf', {
        field: 'leaf',
        remedy,
      });
    }

    const { heights } = hasher;
    const from = (found.position >> heights.page) << heights.page;
    const { pages, block } = await hashBlock(found.index, found.bytes, from, from + 2 ** heights.page);
    const nodeAt = (height: number, index: number): bigint => {
      const nodeIn = (levels: typeof top, end: number) => levels[height]?.[index % 2 ** (end - height)] as bigint;
      if (height < heights.page) return nodeIn(pages, heights.page);
      if (height < heights.block) return nodeIn(block, heights.block);
      return nodeIn(top, heights.root);
    };
    return pathOf(head, nodeAt, hasher.zeroRoots, found.index * BLOCK_LEAVES + found.position);
  } finally {
    stop.abort();
  }
}

/**
 * Returns a function that compares a head with the `tree` option.
 *
 * A host that chooses part of the shape can hide a member and keep the root: it presents the leaf's parent as a leaf, or
 * names the leaf as the zero value. The option must therefore state all that, with the root, determines the leaves. The
 * size of a fixed tree is not part of that, because it only says how many of the trailing zero values are listed.
 */
function shapeCheck({ tree, checkAll }: BlockPathOptions): (head: Head) => boolean {
  if (tree === undefined && !checkAll) return () => true;
  if (tree?.kind === 'lean' && Number.isInteger(tree.size))
    return ({ shape, size }) => shape.kind === 'lean' && size === tree.size;
  if (tree?.kind === 'fixed' && Number.isInteger(tree.depth)) {
    const zeroValue = parseElement(tree.zeroValue ?? 0n, 'tree.zeroValue', 'invalid_request');
    return ({ shape }) => shape.kind === 'fixed' && shape.depth === tree.depth && shape.zeroValue === zeroValue;
  }
  const message = tree === undefined ? 'checkAll requires the tree option' : 'tree is not the complete shape of a tree';
  throw new ZkraftError('invalid_request', message, {
    field: 'tree',
    remedy: "pass { kind: 'fixed', depth } or { kind: 'lean', size }, with the depth or size as a number",
  });
}

/** Returns the position of the first of `count` leaves that equals `wanted`, or -1. Reads all of them in either case. */
function positionIn(leaves: Uint8Array, count: number, wanted: Uint8Array): number {
  const all = viewOf(leaves);
  const one = viewOf(wanted);
  let position = -1;
  for (let i = count - 1; i >= 0; i--) {
    let difference = 0;
    for (let at = 0; at < ELEMENT_BYTES; at += 4) difference |= all.getInt32(i * ELEMENT_BYTES + at) ^ one.getInt32(at);
    // All bits are set if the leaves differ. A branch that only a member takes would make the engine recompile the loop.
    const differs = (difference | -difference) >> 31;
    position = (position & differs) | (i & ~differs);
  }
  return position;
}

/** The static host of an export. It is not trusted. */
class Host {
  /** The directory's URL, without credentials or a query. */
  readonly name: string;
  readonly #options: BlockPathOptions;
  readonly #signal: AbortSignal;

  constructor(url: string | URL, options: BlockPathOptions, signal: AbortSignal) {
    let base: URL | undefined;
    try {
      base = new URL(url, (globalThis as { location?: { href?: string } }).location?.href);
    } catch {}
    if (!url || base === undefined || base.username || base.password || base.search) {
      const remedy = 'pass the URL of the exported directory, without credentials or a query';
      throw new ZkraftError('invalid_request', 'url is not the URL of a directory', { field: 'url', remedy });
    }
    base.hash = '';
    this.name = base.href.replace(/\/?$/, '/');
    this.#options = options;
    this.#signal = signal;
  }

  checkCancelled(): void {
    if (this.#signal.aborted) throw new ZkraftError('cancelled', 'the search for the path was cancelled');
  }

  damaged(problem: string): ZkraftError {
    return new ZkraftError('file_corrupt', `the export at ${this.name} is damaged: ${problem}`, {
      field: 'url',
      remedy: "have the host's operator export and upload the tree again, and clear the browser's cache",
    });
  }

  async head(root: bigint): Promise<Head> {
    // A browser reports a 404 without CORS headers as a network failure, so head.json decides in that case too.
    const text = await this.#text(headFile(root)).catch((error) => ZkraftError.from(error));
    const head = typeof text === 'string' ? parseHead(text) : undefined;
    if (head?.root === root) return head;
    const index = parseIndex((await this.#text(INDEX_FILE)) ?? '');
    if (index === undefined) {
      throw new ZkraftError(
        'file_not_found',
        `${this.name} has no ${INDEX_FILE} of a tree that this version can read`,
        {
          field: 'url',
          remedy: 'pass the URL of the directory that zkraft trees export --blocks wrote',
        },
      );
    }
    if (![index, ...index.earlier].some((entry) => entry.root === String(root))) {
      throw new ZkraftError('tree_version_not_found', `the export at ${this.name} does not have this root`, {
        field: 'root',
        remedy: 'if the root is new, retry when it has been exported; otherwise use a recent root of this tree',
      });
    }
    if (text instanceof ZkraftError) throw text;
    throw text === undefined ? this.#incomplete() : this.damaged('the head of this root is malformed');
  }

  async block({ sha256 }: Block, leaves: number): Promise<Uint8Array> {
    const bytes = await this.#download(blockFile(sha256), blockBytes(leaves), 'default');
    if (bytes === undefined) throw this.#incomplete(blockFile(sha256));
    if (bytes.length === blockBytes(leaves) && (await sha256Of(bytes)) === sha256) return bytes;
    throw this.damaged(`${blockFile(sha256)} does not have the expected length and SHA-256`);
  }

  #incomplete(file = 'a file of this root'): ZkraftError {
    return new ZkraftError('download_failed', `${file} is missing at ${this.name}`, {
      field: 'url',
      remedy: 'retry with a recent root, when the upload of the export is complete',
    });
  }

  async #text(file: string): Promise<string | undefined> {
    const bytes = await this.#download(file, HEAD_BYTES_MAX, 'no-cache');
    return bytes && new TextDecoder().decode(bytes);
  }

  /** Returns undefined if the file is missing, and no bytes if it has more than `bytesMax`. */
  async #download(file: string, bytesMax: number, cache: 'default' | 'no-cache'): Promise<Uint8Array | undefined> {
    const { fetch = globalThis.fetch, timeoutMs = 60_000 } = this.#options;
    const timeout = new AbortScope(this.#signal, checkTimeout(timeoutMs));
    const init = { signal: timeout.signal, cache, credentials: 'omit', referrerPolicy: 'no-referrer' } as const;
    let reason: string;
    try {
      const response = await fetch(new URL(file, this.name), init);
      if (response.ok) {
        const bytes = (await readBytes(response, bytesMax)) ?? new Uint8Array();
        // The host of a single-page application answers every unknown path with its page.
        const isPage = response.headers.get('content-type')?.startsWith('text/html');
        return isPage && bytes.length !== bytesMax ? undefined : bytes;
      }
      await response.body?.cancel();
      if (MISSING_STATUSES.includes(response.status)) return undefined;
      reason = `the host answered with status ${response.status}`;
    } catch (error) {
      this.checkCancelled();
      reason = timeout.isTimedOut ? `a file took more than ${timeoutMs} ms` : `the request failed${reasonOf(error)}`;
    } finally {
      timeout.release();
    }
    throw new ZkraftError('download_failed', `the export at ${this.name} cannot be downloaded: ${reason}`, {
      field: 'url',
      remedy: 'check the URL and the connection, and that a host on another origin sends Access-Control-Allow-Origin',
    });
  }
}

async function sha256Of(bytes: Uint8Array): Promise<string> {
  // A plain HTTP page does not have Web Crypto.
  const digest = await globalThis.crypto?.subtle?.digest('SHA-256', bytes as Uint8Array<ArrayBuffer>);
  return hexOf(digest ? new Uint8Array(digest) : (await import('@noble/hashes/sha2')).sha256(bytes));
}
