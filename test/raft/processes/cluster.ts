/** Raft clusters with one process per node, connected over loopback with mutual TLS. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Applied, Member, NodeStatus, PeerStatus } from '../../../src/raft/index.ts';
import { createTestCa, type TestCa } from '../../support/certificates.ts';
import { freePort } from '../../support/free-port.ts';
import { TestProcess } from '../../support/network/process.ts';
import type { KvReplica } from '../kv/index.ts';
import { eventually, retried } from '../node/cluster-fixture.ts';

export interface ChildOptions {
  readonly dir: string;
  readonly name: string;
  readonly raftAddress: string;
  readonly bootstrap: boolean;
  /** Paths of PEM files. */
  readonly files: { readonly cert: string; readonly key: string; readonly ca: string };
  readonly heartbeatTimeoutMs: number;
  readonly electionTimeoutMs: number;
  readonly snapshotThreshold?: number;
  readonly trailingEntries?: number;
  readonly promoteAfterActiveMs?: number;
}

export type ChildRequest =
  | { readonly kind: 'status' | 'peers' | 'read-index' | 'hash' }
  | { readonly kind: 'propose'; readonly data: Uint8Array }
  /** A local read, which may be stale. */
  | { readonly kind: 'get'; readonly key: string }
  | { readonly kind: 'add'; readonly address: string }
  | { readonly kind: 'promote' | 'remove'; readonly name: string }
  | { readonly kind: 'transfer'; readonly name?: string }
  | { readonly kind: 'load'; readonly proposers: number; readonly durationMs: number };

const CHILD = fileURLToPath(new URL('./node-child.js', import.meta.url));

export class ChildNode extends TestProcess {
  readonly options: ChildOptions;

  constructor(options: ChildOptions) {
    // Suppress Node's warning about using an IP address as the TLS server name. The Raft nodes connect by IP address.
    super(options.name, ['--disable-warning=DEP0123', CHILD, JSON.stringify(options)], { ipc: true });
    this.options = options;
  }

  request<T>(request: ChildRequest): Promise<T> {
    return this.call('handle', request);
  }

  /**
   * This node as a `KvReplica`. If a request fails because the process exited, `KvClient` assumes that the request may
   * still have been applied.
   */
  get replica(): KvReplica {
    return {
      node: {
        propose: (data) => this.request<Applied<string>>({ kind: 'propose', data }),
        readIndex: () => this.request<number>({ kind: 'read-index' }),
      },
      machine: { get: (key) => this.request<string>({ kind: 'get', key }) },
    };
  }

  status(): Promise<NodeStatus> {
    return this.request({ kind: 'status' });
  }
}

export interface ProcessClusterOptions {
  readonly timeoutMs: number;
  readonly snapshotThreshold?: number;
  readonly trailingEntries?: number;
}

export class ProcessCluster {
  readonly root = mkdtempSync(join(tmpdir(), 'raft-processes-'));
  readonly nodes = new Map<string, ChildNode>();
  readonly #options: ProcessClusterOptions;
  readonly #ca: TestCa;
  readonly #known = new Map<string, ChildOptions>();

  constructor(options: ProcessClusterOptions) {
    this.#options = options;
    this.#ca = createTestCa(this.root, 'cluster');
  }

  dir(name: string): string {
    return join(this.root, name);
  }

  /** Starts a node. A restart under the same name reuses its directory and address. */
  async start(name: string, bootstrap = false): Promise<ChildNode> {
    const known = this.#known.get(name) ?? (await this.#createOptions(name, bootstrap));
    this.#known.set(name, known);
    const node = new ChildNode(known);
    this.nodes.set(name, node);
    await node.status();
    return node;
  }

  /**
   * Starts a node that has the name and certificate of the node `name`, but listens on the address of the stopped node
   * `at` and stores its data in the directory `dirName`.
   */
  async startImpostor(name: string, at: string, dirName: string, bootstrap = false): Promise<ChildNode> {
    const [own, target] = [this.#known.get(name), this.#known.get(at)];
    if (own === undefined || target === undefined) throw new Error(`${name} or ${at} was never started`);
    const { raftAddress } = target;
    const node = new ChildNode({ ...own, raftAddress, bootstrap, dir: this.dir(dirName) });
    this.nodes.set(dirName, node);
    await node.status();
    return node;
  }

  /** Starts a cluster in which every node is a voter. The first node in `names` bootstraps the cluster. */
  async cluster(names: readonly string[]): Promise<void> {
    const [first = '', ...others] = names;
    await Promise.all([this.start(first, true), ...others.map((name) => this.start(name))]);
    for (const name of others) {
      const address = (this.nodes.get(name) as ChildNode).options.raftAddress;
      await retried(async () => (await this.leader()).request<Member>({ kind: 'add', address }));
      await retried(async () => (await this.leader()).request({ kind: 'promote', name }));
    }
    await this.waitForMemberCount(names.length);
  }

  /** Waits until every running node reports a member count equal to `members`. */
  async waitForMemberCount(members: number): Promise<void> {
    await eventually(async () => {
      const all = await Promise.all(this.running().map((node) => node.status().catch(() => undefined)));
      return all.every((status) => status?.peers === members);
    });
  }

  running(): ChildNode[] {
    return [...this.nodes.values()].filter((node) => !node.hasExited);
  }

  async leader(except: readonly string[] = []): Promise<ChildNode> {
    let found: ChildNode | undefined;
    await eventually(async () => {
      const candidates = this.running().filter(({ name }) => !except.includes(name));
      const states = await Promise.all(
        candidates.map(async (node) => ({ node, status: await node.status().catch(() => undefined) })),
      );
      found = states.find(({ status }) => status?.state === 'Leader')?.node;
      return found !== undefined;
    });
    return found as ChildNode;
  }

  /** Returns the running nodes as replicas for a `KvClient`. */
  replicas(): KvReplica[] {
    return this.running().map(({ replica }) => replica);
  }

  /** Waits until all running nodes have the same state hash. */
  async converge(): Promise<void> {
    await eventually(async () => {
      const hashes = await Promise.all(this.running().map((node) => node.request<string>({ kind: 'hash' })));
      return new Set(hashes).size === 1;
    });
  }

  peers(node: ChildNode): Promise<readonly PeerStatus[]> {
    return node.request({ kind: 'peers' });
  }

  async close(): Promise<void> {
    await Promise.all(this.running().map((node) => node.kill()));
    rmSync(this.root, { recursive: true, force: true });
  }

  async #createOptions(name: string, bootstrap: boolean): Promise<ChildOptions> {
    const { timeoutMs, ...more } = this.#options;
    const pair = this.#ca.issue(name, '/OU=ops/OU=zkraft-coordinator');
    return {
      dir: this.dir(name),
      name,
      raftAddress: `127.0.0.1:${await freePort()}`,
      bootstrap,
      files: { ...pair, ca: this.#ca.cert },
      heartbeatTimeoutMs: timeoutMs,
      electionTimeoutMs: timeoutMs,
      promoteAfterActiveMs: 100,
      ...more,
    };
  }
}

export { eventually, pause, retried } from '../node/cluster-fixture.ts';
