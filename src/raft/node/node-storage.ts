/**
 * A node's persistent data: its log, its snapshots and its incarnation (a random node ID and UUID).
 *
 * The incarnation is generated once per directory and persisted before any peer sees it, so a node that loses its
 * directory returns with a new ID. An existing log is never reinitialised (safety rules 7 and 8 in ../README.md).
 */
import { randomBytes, randomUUID } from 'node:crypto';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { invariant, makePrivateDirectory, ZkraftError } from '../../common/index.ts';
import { writeFileDurably } from '../storage/durable-files.ts';
import {
  createLevelLog,
  type DiskStallWatch,
  FileSnapshotDirectory,
  type FreeSpaceGuard,
  hasLevelLog,
  type LogIdentity,
  type LogStorage,
  openLevelLog,
  SnapshotStore,
} from '../storage/index.ts';
import type { ConfState, NodeId } from '../types.ts';

export interface Incarnation {
  readonly nodeId: NodeId;
  readonly incarnationId: string;
}

export interface OpenStorage {
  readonly log: LogStorage;
  readonly store: SnapshotStore;
}

export interface NodeStorage {
  /** Opens the log and the snapshot store, or returns `undefined` if there is no log. See `openLog` for the errors. */
  open(): Promise<OpenStorage | undefined>;
  /** Returns the node ID and UUID of a node that has no log yet. The first call generates and persists them. */
  incarnation(): Promise<Incarnation>;
  /** Creates the log, which must not exist yet. */
  create(clusterId: string, incarnation: Incarnation, confState: ConfState): Promise<OpenStorage>;
}

const INCARNATION_FILE = 'incarnation.json';
const SNAPSHOTS_DIR = 'snapshots';

export interface DirectoryStorageOptions {
  readonly dir: string;
  /** Name of the node that owns the directory. If omitted, `open` accepts the log of any node, and `create` fails. */
  readonly nodeName?: string;
  readonly stallWatch: DiskStallWatch;
  readonly freeSpace?: Pick<FreeSpaceGuard, 'admit'>;
}

export class DirectoryStorage implements NodeStorage {
  readonly #options: DirectoryStorageOptions;

  constructor(options: DirectoryStorageOptions) {
    this.#options = options;
  }

  async open(): Promise<OpenStorage | undefined> {
    const { dir, nodeName, stallWatch } = this.#options;
    if (!(await hasLevelLog(dir))) return undefined;
    const log = await openLevelLog(dir, { stallWatch, ...(nodeName !== undefined && { nodeName }) });
    await this.#removeIncarnationFile();
    return this.#withSnapshots(log);
  }

  async incarnation(): Promise<Incarnation> {
    const { dir } = this.#options;
    const nodeName = this.#nodeName();
    const path = join(dir, INCARNATION_FILE);
    await makePrivateDirectory(dir);
    const stored = await readFile(path, 'utf8').catch(() => undefined);
    if (stored !== undefined) return parse(stored, path, nodeName);
    const generated = { nodeName, nodeId: generateNodeId(), incarnationId: randomUUID() };
    await writeFileDurably(path, Buffer.from(`${JSON.stringify(generated, null, 2)}\n`));
    return { nodeId: generated.nodeId, incarnationId: generated.incarnationId };
  }

  async create(clusterId: string, incarnation: Incarnation, confState: ConfState): Promise<OpenStorage> {
    const { dir, stallWatch } = this.#options;
    const { nodeId, incarnationId } = incarnation;
    const identity: LogIdentity = { clusterId, nodeName: this.#nodeName(), nodeId, incarnationId };
    const log = await createLevelLog(dir, { identity, confState, stallWatch });
    await this.#removeIncarnationFile();
    return this.#withSnapshots(log);
  }

  /**
   * Deletes `incarnation.json` once the log stores the same IDs. If the file remained, a node that lost its log would
   * reuse its old IDs.
   */
  async #removeIncarnationFile(): Promise<void> {
    await rm(join(this.#options.dir, INCARNATION_FILE), { force: true });
  }

  #nodeName(): string {
    const { nodeName, dir } = this.#options;
    invariant(nodeName !== undefined, `${dir} was opened for inspection only, but this operation requires a node name`);
    return nodeName;
  }

  async #withSnapshots(log: LogStorage): Promise<OpenStorage> {
    const { dir, freeSpace } = this.#options;
    const { clusterId } = log.identity;
    const store = new SnapshotStore(new FileSnapshotDirectory(join(dir, SNAPSHOTS_DIR)), {
      clusterId,
      ...(freeSpace && { freeSpace }),
    });
    try {
      await store.open();
    } catch (error) {
      await log.close();
      throw error;
    }
    return { log, store };
  }
}

/** Generates a random non-zero ID. With 53 bits, the ID is a safe integer and collisions are very unlikely. */
export function generateNodeId(): NodeId {
  const bits = randomBytes(8).readBigUInt64BE() & (2n ** 53n - 1n);
  return Math.max(1, Number(bits));
}

function parse(text: string, path: string, nodeName: string): Incarnation {
  const damaged = (reason: string): ZkraftError =>
    new ZkraftError('config_invalid', `${path} ${reason}`, {
      field: 'raft_dir',
      remedy: 'remove the file and restart the node to generate a new node ID',
    });
  let json: Partial<Incarnation & { readonly nodeName: string }>;
  try {
    json = JSON.parse(text);
  } catch {
    throw damaged('is not valid JSON');
  }
  const { nodeId, incarnationId } = json;
  if (!Number.isSafeInteger(nodeId) || typeof incarnationId !== 'string') throw damaged('has no valid ID');
  if (json.nodeName !== nodeName) throw damaged(`belongs to node "${json.nodeName}", not "${nodeName}"`);
  return { nodeId: nodeId as NodeId, incarnationId };
}
