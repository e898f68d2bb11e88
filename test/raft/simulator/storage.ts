/** Simulated node storage that can crash. It reports its durable writes to the invariant checker (`oracle.ts`). */
import type { Incarnation, NodeStorage, OpenStorage } from '../../../src/raft/node/node-storage.ts';
import {
  createLog,
  type DiskStallWatch,
  hasLog,
  type LogStorage,
  openLog,
  SnapshotStore,
} from '../../../src/raft/storage/index.ts';
import type { ConfState } from '../../../src/raft/types.ts';
import { SimulatedDirectory } from '../support/simulated-directory.ts';
import { SimulatedDisk } from '../support/simulated-disk.ts';
import type { Coverage } from './coverage.ts';
import type { Oracle } from './oracle.ts';

export interface SimulatedStorageOptions {
  readonly nodeName: string;
  readonly incarnation: Incarnation;
  readonly oracle: Oracle;
  readonly coverage: Coverage;
}

export class SimulatedStorage implements NodeStorage {
  readonly #options: SimulatedStorageOptions;
  readonly disk: SimulatedDisk;
  readonly snapshotDir: SimulatedDirectory;
  /**
   * Detector of disk stalls for the next process that opens this storage. The host sets this field before each start.
   */
  stallWatch: DiskStallWatch | undefined;

  constructor(options: SimulatedStorageOptions) {
    this.#options = options;
    const location = `the disk of ${options.nodeName}`;
    this.disk = new SimulatedDisk({ location });
    this.snapshotDir = new SimulatedDirectory({ location });
  }

  get nodeId(): number {
    return this.#options.incarnation.nodeId;
  }

  async open(): Promise<OpenStorage | undefined> {
    if (!(await hasLog(this.disk))) return undefined;
    const { nodeName } = this.#options;
    return await this.#opened(await openLog(this.disk, { nodeName, ...this.#watch() }));
  }

  async incarnation(): Promise<Incarnation> {
    return this.#options.incarnation;
  }

  async create(clusterId: string, { nodeId, incarnationId }: Incarnation, confState: ConfState): Promise<OpenStorage> {
    const identity = { clusterId, nodeName: this.#options.nodeName, nodeId, incarnationId };
    return await this.#opened(await createLog(this.disk, { identity, confState, ...this.#watch() }));
  }

  #watch(): { readonly stallWatch?: DiskStallWatch } {
    return this.stallWatch === undefined ? {} : { stallWatch: this.stallWatch };
  }

  async #opened(log: LogStorage): Promise<OpenStorage> {
    const { oracle, coverage } = this.#options;
    const store = new SnapshotStore(this.snapshotDir, { clusterId: log.identity.clusterId });
    await store.open();
    oracle.opened(this.nodeId, log);
    watch(log, this.nodeId, oracle, coverage);
    return { log, store };
  }
}

/** Wraps a log so that the invariant checker learns of each durable write before the node does. */
function watch(log: LogStorage, nodeId: number, oracle: Oracle, coverage: Coverage): void {
  const append = log.append.bind(log);
  const recordSnapshot = log.recordSnapshot.bind(log);
  const compact = log.compact.bind(log);
  log.append = async (write) => {
    await append(write);
    if (write.snapshot !== undefined) coverage.add('snapshotsInstalled');
    oracle.written(nodeId, write);
  };
  log.recordSnapshot = async (metadata) => {
    await recordSnapshot(metadata);
    coverage.add('snapshotsCreated');
  };
  log.compact = async (to) => {
    await compact(to);
    coverage.add('compactions');
    oracle.compacted(nodeId, to);
  };
}
