/**
 * An in-process cluster that uses in-memory disks and virtual time. Tests must wait with the helpers in
 * `virtual-time.ts`.
 */

import type { RaftNode } from '../../../src/raft/node/index.ts';
import type { StateMachine } from '../../../src/raft/replicated-log.ts';
import { DiskStallWatch, FreeSpaceGuard } from '../../../src/raft/storage/index.ts';
import { ListMachine } from '../list-machine.ts';
import { ClusterFixture, type ClusterNodeOptions } from './cluster-fixture.ts';
import { createTestNode, MemoryNodeStorage } from './memory-node.ts';
import { virtualRuntime } from './virtual-time.ts';

const TIMEOUT_MS = 150;
const FREE_BYTES = 2 ** 40;
const { now } = virtualRuntime;

export class MemoryCluster<Machine extends StateMachine<string>> extends ClusterFixture<Machine> {
  readonly #storageByName = new Map<string, MemoryNodeStorage>();
  /** Disk stall monitor that all nodes share. Sharing is safe because the in-memory disks never stall. */
  readonly #stall = new DiskStallWatch({ electionTimeoutMs: TIMEOUT_MS, now });

  constructor(createMachine: () => Machine) {
    super(createMachine, virtualRuntime);
  }

  wipe(name: string): void {
    this.#storageByName.delete(name);
  }

  protected async open(options: ClusterNodeOptions): Promise<RaftNode<string>> {
    const { name, freeBytesMin = 0 } = options;
    const storage = this.#storageByName.get(name) ?? new MemoryNodeStorage(name, this.#stall);
    this.#storageByName.set(name, storage);
    const freeSpace = new FreeSpaceGuard({ location: name, now, freeBytesMin, probe: async () => FREE_BYTES });
    const node = createTestNode<string>(
      { heartbeatTimeoutMs: TIMEOUT_MS, electionTimeoutMs: TIMEOUT_MS, runtime: virtualRuntime, ...options },
      { storage, stall: this.#stall, freeSpace },
    );
    await node.open();
    return node;
  }
}

/** A `MemoryCluster` whose nodes record the entries that they apply. */
export class ListCluster extends MemoryCluster<ListMachine> {
  constructor() {
    super(() => new ListMachine());
  }
}
