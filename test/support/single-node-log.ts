/** Single-node Raft logs for coordinator tests, on disk or in memory. A `MemoryLog` keeps its data when reopened. */

import { ZkraftError } from '../../src/common/index.ts';
import type { CoordinatorOptions, LogHost, StateEvent } from '../../src/coordinator/index.ts';
import {
  createRaftMetrics,
  type OpenNodeOptions,
  openRaftNode,
  type RaftNode,
  singleNodeTransport,
  TRAILING_ENTRIES,
} from '../../src/raft/index.ts';
import { MemoryNodeFixture } from '../raft/node/memory-node.ts';
import { RAFT_TUNING } from './raft-tuning.ts';

type OpenLog = CoordinatorOptions['openLog'];
type Result = readonly StateEvent[];

const NAME = 'n1';

/** Opens a node and registers its metrics, as the production launcher does. */
function withMetrics(
  host: LogHost,
  open: (metrics: ReturnType<typeof createRaftMetrics>) => Promise<RaftNode<Result>>,
) {
  const metrics = createRaftMetrics(host.registry);
  return open(metrics).then((node) => {
    metrics.watch(node);
    return node;
  });
}

export function diskLog(dir: string, overrides: Partial<OpenNodeOptions> = {}): OpenLog {
  return (host) =>
    withMetrics(host, (metrics) =>
      openRaftNode<Result>({
        ...RAFT_TUNING,
        dir,
        name: NAME,
        raftAddress: '',
        clientAddress: host.clientAddress,
        hostVersion: host.stateVersion,
        bootstrap: true,
        connect: singleNodeTransport,
        freeBytesMin: 0,
        // Use a long election timeout, because the leader steps down if a slow fsync lasts for two such timeouts.
        electionTimeoutMs: 60_000,
        observer: metrics.node,
        logger: host.logger,
        onFatal: () => {},
        ...overrides,
      }),
    );
}

export class MemoryLog {
  readonly fixture = new MemoryNodeFixture();
  /** When true, every proposal is rejected with `disk_full`. */
  isFull = false;

  /** Returns a log factory. `clientAddress` defaults to the coordinator's own address. */
  open(clientAddress?: string): OpenLog {
    return async (host) => {
      const node = await withMetrics(host, ({ node: observer }) =>
        this.fixture.open<Result>({
          clientAddress: clientAddress ?? host.clientAddress,
          hostVersion: host.stateVersion,
          snapshots: { intervalMs: RAFT_TUNING.snapshotIntervalMs, threshold: 40, trailingEntries: TRAILING_ENTRIES },
          observer,
          logger: host.logger,
        }),
      );
      const propose = node.propose.bind(node);
      node.propose = (data, options) => {
        if (!this.isFull) return propose(data, options);
        return Promise.reject(new ZkraftError('disk_full', 'simulated full disk'));
      };
      const briefStatus = node.briefStatus.bind(node);
      node.briefStatus = () => ({ ...briefStatus(), isFull: this.isFull });
      return node;
    };
  }
}
