/**
 * In-process clusters of real nodes connected by `LocalNetwork`. See `memory-cluster.ts` for a cluster that uses
 * virtual time.
 */

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { silentLogger } from '../../../src/common/logging/index.ts';
import {
  type NodeTuning,
  type OpenNodeOptions,
  openRaftNode,
  type RaftNode,
  type Runtime,
  systemRuntime,
} from '../../../src/raft/node/index.ts';
import type { StateMachine } from '../../../src/raft/replicated-log.ts';
import { memoryDirectory } from '../../support/memory-directory.ts';
import { RAFT_TUNING } from '../../support/raft-tuning.ts';
import { ListMachine } from '../list-machine.ts';
import { LocalNetwork } from './local-network.ts';

export interface ClusterNode<Machine = ListMachine> {
  readonly name: string;
  readonly node: RaftNode<string>;
  readonly machine: Machine;
  readonly fatal: Error[];
}

type NodeOverrides = Partial<OpenNodeOptions>;
export type ClusterNodeOptions = Omit<OpenNodeOptions, 'dir' | keyof NodeTuning> & Partial<NodeTuning>;

export abstract class ClusterFixture<Machine extends StateMachine<string>> {
  readonly network: LocalNetwork;
  readonly nodes = new Map<string, ClusterNode<Machine>>();
  readonly #createMachine: () => Machine;
  readonly #wait: ReturnType<typeof waitHelpers>;

  constructor(createMachine: () => Machine, runtime: Runtime) {
    this.#createMachine = createMachine;
    this.#wait = waitHelpers(runtime);
    this.network = new LocalNetwork(runtime.defer);
  }

  /** Deletes all data of a stopped node. */
  abstract wipe(name: string): void;

  protected abstract open(options: ClusterNodeOptions): Promise<RaftNode<string>>;

  async start(name: string, overrides: NodeOverrides = {}): Promise<ClusterNode<Machine>> {
    const machine = this.#createMachine();
    const fatal: Error[] = [];
    const node = await this.open({
      name,
      raftAddress: name,
      clientAddress: `${name}:clients`,
      connect: this.network.connector(name),
      promoteAfterActiveMs: 100,
      freeBytesMin: 0,
      logger: silentLogger,
      onFatal: (error) => fatal.push(error),
      ...overrides,
    });
    await node.start(machine);
    const started = { name, node, machine, fatal };
    this.nodes.set(name, started);
    return started;
  }

  /** Starts a cluster of voters. The first node bootstraps the cluster and adds the other nodes. */
  async cluster(names: readonly string[], overrides: NodeOverrides = {}): Promise<ClusterNode<Machine>[]> {
    const [first = 'a', ...others] = names;
    const leader = await this.start(first, { ...overrides, bootstrap: true });
    await this.#wait.eventually(() => leader.node.status().state === 'Leader');
    for (const name of others) {
      await this.start(name, overrides);
      await this.join(leader, name);
    }
    const all = names.map((name) => this.nodes.get(name) as ClusterNode<Machine>);
    await this.#wait.eventually(() => all.every(({ node }) => node.status().peers === names.length));
    return all;
  }

  async join(leader: ClusterNode<Machine>, name: string): Promise<void> {
    await this.#wait.retried(() => leader.node.addPeer(name));
    await this.#wait.retried(() => leader.node.promote(name));
  }

  async stop(name: string): Promise<void> {
    await this.nodes.get(name)?.node.close();
    this.nodes.delete(name);
  }

  async leader(among: readonly string[] = [...this.nodes.keys()]): Promise<ClusterNode<Machine>> {
    let found: ClusterNode<Machine> | undefined;
    await this.#wait.eventually(() => {
      const leaders = among
        .map((name) => this.nodes.get(name))
        .filter((item) => item?.node.status().state === 'Leader');
      found = leaders.length === 1 ? leaders[0] : undefined;
      return found !== undefined;
    });
    return found as ClusterNode<Machine>;
  }

  async close(): Promise<void> {
    await Promise.all([...this.nodes.values()].map(({ node }) => node.close()));
  }
}

/** A cluster that stores its data in temporary directories and uses the real clock. */
export class DiskCluster extends ClusterFixture<ListMachine> {
  readonly root = memoryDirectory('raft-node-');

  constructor() {
    super(() => new ListMachine(), systemRuntime);
  }

  wipe(name: string): void {
    rmSync(join(this.root, name), { recursive: true });
  }

  override async close(): Promise<void> {
    await super.close();
    rmSync(this.root, { recursive: true, force: true });
  }

  protected open(options: ClusterNodeOptions): Promise<RaftNode<string>> {
    // A leader steps down when an fsync takes more than two election timeouts, so use a timeout that is long enough for
    // a busy machine.
    return openRaftNode({ ...RAFT_TUNING, dir: join(this.root, options.name), electionTimeoutMs: 3_000, ...options });
  }
}

export const text = (value: string): Uint8Array => new TextEncoder().encode(value);

export const appliedTexts = ({ machine }: ClusterNode): string[] =>
  machine.applied.map((entry) => entry.text).filter((word) => word !== '');

/** Creates polling helpers that use the runtime's clock. `deadlineMs` exists only to make a hung test fail. */
export function waitHelpers({ now, after }: Runtime, deadlineMs = 60_000) {
  const pause = (ms: number): Promise<void> => new Promise((resolve) => void after(ms, resolve));

  async function eventually(condition: () => boolean | Promise<boolean>, withinMs = deadlineMs): Promise<void> {
    const endMs = now() + withinMs;
    while (!(await condition())) {
      assert.ok(now() < endMs, `condition not met within ${withinMs} ms: ${condition}`);
      await pause(5);
    }
  }

  /** Retries `work` until it succeeds. Throws the last error once `withinMs` has passed. */
  async function retried<T>(work: () => Promise<T>, withinMs = deadlineMs): Promise<T> {
    const endMs = now() + withinMs;
    for (;;) {
      try {
        return await work();
      } catch (error) {
        if (now() > endMs) throw error;
        await pause(20);
      }
    }
  }

  return { pause, eventually, retried };
}

export const { pause, eventually, retried } = waitHelpers(systemRuntime);
