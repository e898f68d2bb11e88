/** Creates Raft nodes with in-memory storage. A test can delay the simulated fsync calls or make them fail. */

import { silentLogger } from '../../../src/common/logging/index.ts';
import {
  type OpenNodeOptions,
  RaftNode,
  type RaftNodeOptions,
  singleNodeTransport,
} from '../../../src/raft/node/index.ts';
import type { Incarnation, NodeStorage, OpenStorage } from '../../../src/raft/node/node-storage.ts';
import { resolveNodeOptions } from '../../../src/raft/node/open-node.ts';
import { systemRuntime } from '../../../src/raft/node/ports.ts';
import {
  createLog,
  DiskStallWatch,
  hasLog,
  type OpenLogOptions,
  openLog,
  SnapshotStore,
} from '../../../src/raft/storage/index.ts';
import type { ConfState } from '../../../src/raft/types.ts';
import { RAFT_TUNING } from '../../support/raft-tuning.ts';
import { SimulatedDirectory } from '../support/simulated-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';

const NAME = 'n1';
const TIMEOUT_MS = 1_000;

/** Creates an unopened node with production defaults. `overrides` replaces resolved options, including the storage. */
export function createTestNode<Result>(
  options: Partial<OpenNodeOptions> & { readonly name: string },
  overrides: Partial<RaftNodeOptions> & { readonly storage: RaftNodeOptions['storage'] },
): RaftNode<Result> {
  const resolved = resolveNodeOptions({
    ...RAFT_TUNING,
    dir: 'unused',
    raftAddress: options.name,
    clientAddress: `${options.name}:clients`,
    connect: singleNodeTransport,
    freeBytesMin: 0,
    logger: silentLogger,
    onFatal: () => {},
    ...options,
  });
  return new RaftNode({ ...resolved, ...overrides });
}

/** A single-node cluster whose in-memory disk survives restarts and supports fault injection. */
export class MemoryNodeFixture {
  readonly #stall = new DiskStallWatch({ electionTimeoutMs: TIMEOUT_MS, now: systemRuntime.now });
  readonly #storage = new MemoryNodeStorage(NAME, this.#stall);

  get disk() {
    return this.#storage.disk;
  }

  async open<Result>(overrides: Partial<RaftNodeOptions> = {}): Promise<RaftNode<Result>> {
    const node = createTestNode<Result>(
      { name: NAME, raftAddress: '', clientAddress: '127.0.0.1:9090', bootstrap: true },
      { storage: this.#storage, stall: this.#stall, ...overrides },
    );
    await node.open();
    return node;
  }
}

/** Number of `MemoryNodeStorage` instances created so far. Each instance derives a unique node ID from this count. */

let incarnationCount = 0;

type MemoryNodeStorageOptions = Pick<OpenLogOptions, 'residentBytesMax' | 'windowBytesMax'>;

export class MemoryNodeStorage implements NodeStorage {
  readonly disk = new SimulatedDisk({ autoSync: true });
  readonly snapshotDir = new SimulatedDirectory({ autoSync: true });
  readonly #nodeName: string;
  readonly #stallWatch: DiskStallWatch;
  readonly #incarnation: Incarnation;
  readonly #logOptions: MemoryNodeStorageOptions;

  constructor(nodeName: string, stallWatch: DiskStallWatch, overrides: MemoryNodeStorageOptions = {}) {
    this.#logOptions = overrides;
    incarnationCount += 1;
    this.#nodeName = nodeName;
    this.#stallWatch = stallWatch;
    this.#incarnation = { nodeId: 1_000 + incarnationCount, incarnationId: `incarnation-${incarnationCount}` };
  }

  async open(): Promise<OpenStorage | undefined> {
    if (!(await hasLog(this.disk))) return undefined;
    return this.#opened(
      await openLog(this.disk, { nodeName: this.#nodeName, stallWatch: this.#stallWatch, ...this.#logOptions }),
    );
  }

  async incarnation(): Promise<Incarnation> {
    return this.#incarnation;
  }

  async create(clusterId: string, { nodeId, incarnationId }: Incarnation, confState: ConfState): Promise<OpenStorage> {
    const identity = { clusterId, nodeName: this.#nodeName, nodeId, incarnationId };
    return this.#opened(
      await createLog(this.disk, { identity, confState, stallWatch: this.#stallWatch, ...this.#logOptions }),
    );
  }

  async #opened(log: OpenStorage['log']): Promise<OpenStorage> {
    const store = new SnapshotStore(this.snapshotDir, { clusterId: log.identity.clusterId });
    await store.open();
    return { log, store };
  }
}
