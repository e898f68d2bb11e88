/** A cluster of three Raft nodes, each in its own local process, with certificates from a temporary CA. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freePort, ZkraftError } from '../../src/common/index.ts';
import { createCa, issueCertificate } from '../../src/common/x509/index.ts';
import { IpcProcess } from '../harness/ipc-process.ts';

export interface NodeConfig {
  readonly dir: string;
  readonly name: string;
  readonly raftAddress: string;
  readonly bootstrap: boolean;
  readonly timeoutMs: number;
  /** The node's certificate and private key, and the certificate of the CA, in PEM format. */
  readonly tls: { readonly cert: string; readonly key: string; readonly ca: string };
}

export type NodeRequest =
  | { readonly kind: 'status' | 'commit-times' | 'hash' }
  | { readonly kind: 'add'; readonly address: string }
  | { readonly kind: 'promote'; readonly name: string }
  | { readonly kind: 'transfer' }
  | { readonly kind: 'writing'; readonly on: boolean }
  | { readonly kind: 'load'; readonly proposers: number; readonly durationMs: number };

/**
 * Commit times of the writes that a node proposed as leader: its first write in the current term, and its latest write
 * in any term. The times are wall-clock milliseconds, so they can be compared across processes.
 */
export interface CommitTimes {
  readonly isLeader: boolean;
  readonly term: number;
  readonly firstOfTermMs: number | undefined;
  readonly lastMs: number | undefined;
}

const RETRY_TIMEOUT_MS = 60_000;
const NAMES = ['a', 'b', 'c'] as const;

export type NodeProcess = IpcProcess<NodeRequest>;

export class BenchCluster {
  readonly #root = mkdtempSync(join(tmpdir(), 'zkraft-bench-raft-'));
  readonly #timeoutMs: number;
  readonly nodes = new Map<string, NodeProcess>();
  readonly #configs = new Map<string, NodeConfig>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  async start(): Promise<void> {
    const validity = { now: new Date(), days: 2 };
    const ca = await createCa('bench', validity);
    for (const name of NAMES) {
      this.#configs.set(name, {
        dir: join(this.#root, name),
        name,
        raftAddress: `127.0.0.1:${await freePort()}`,
        bootstrap: name === 'a',
        timeoutMs: this.#timeoutMs,
        tls: { ...(await issueCertificate(ca, name, ['127.0.0.1', 'localhost'], validity)), ca: ca.cert },
      });
    }
    const first = await this.startNode('a');
    for (const { name, raftAddress } of [...this.#configs.values()].slice(1)) {
      await this.startNode(name);
      await retry(() => first.request({ kind: 'add', address: raftAddress }));
      await retry(() => first.request({ kind: 'promote', name }));
    }
  }

  async startNode(name: string): Promise<NodeProcess> {
    const config = this.#configs.get(name);
    if (config === undefined) throw new ZkraftError('bench_failed', `the benchmark cluster has no node named ${name}`);
    const node = await IpcProcess.start<NodeRequest>({
      name,
      script: new URL('./node-process.js', import.meta.url),
      forkOptions: { execArgv: [...process.execArgv, '--disable-warning=DEP0123'] },
      configFile: join(this.#root, `${name}.json`),
      config,
    });
    this.nodes.set(name, node);
    return node;
  }

  running(): NodeProcess[] {
    return [...this.nodes.values()].filter(({ hasExited }) => !hasExited);
  }

  commitTimes(): Promise<{ readonly node: NodeProcess; readonly commitTimes: CommitTimes }[]> {
    return Promise.all(
      this.running().map(async (node) => ({
        node,
        commitTimes: await node.request<CommitTimes>({ kind: 'commit-times' }),
      })),
    );
  }

  /** Waits until a running node is the leader and no running node has a higher term. Returns that leader. */
  async leader(): Promise<NodeProcess> {
    return await retry(async () => {
      const all = await this.commitTimes();
      const term = Math.max(...all.map(({ commitTimes }) => commitTimes.term));
      const found = all.find(({ commitTimes }) => commitTimes.isLeader && commitTimes.term === term);
      if (found === undefined)
        throw new ZkraftError('bench_failed', 'no running node is the leader of the latest term');
      return found.node;
    });
  }

  async close(): Promise<void> {
    await Promise.all(this.running().map((node) => node.kill()));
    rmSync(this.#root, { recursive: true, force: true });
  }
}

/** Retries `work` until it succeeds, for up to a minute. */
export async function retry<T>(work: () => Promise<T>, everyMs = 20): Promise<T> {
  const endMs = performance.now() + RETRY_TIMEOUT_MS;
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await sleep(everyMs);
    }
  }
}
