/** A cluster of three Raft nodes, each in its own local process, with certificates from a temporary CA. */
import { type ChildProcess, execFileSync, fork } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { freePort, ZkraftError } from '../../src/common/index.ts';

export interface NodeConfig {
  readonly dir: string;
  readonly name: string;
  readonly raftAddress: string;
  readonly bootstrap: boolean;
  readonly timeoutMs: number;
  readonly certFile: string;
  readonly keyFile: string;
  readonly caFile: string;
}

export type NodeRequest =
  | { readonly kind: 'status' | 'commit-times' | 'hash' }
  | { readonly kind: 'add'; readonly address: string }
  | { readonly kind: 'promote'; readonly name: string }
  | { readonly kind: 'transfer' }
  | { readonly kind: 'writing'; readonly on: boolean }
  | { readonly kind: 'load'; readonly proposers: number; readonly durationMs: number };

export interface NodeResponse {
  readonly id: number;
  readonly value?: unknown;
  readonly error?: string;
}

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

const NODE = fileURLToPath(new URL('./node-process.js', import.meta.url));
const RETRY_TIMEOUT_MS = 60_000;
const NAMES = ['a', 'b', 'c'] as const;

export class NodeProcess {
  readonly config: NodeConfig;
  readonly #child: ChildProcess;
  readonly #waiting = new Map<number, (response: NodeResponse) => void>();
  readonly #exited: Promise<void>;
  #next = 1;
  hasExited = false;

  constructor(config: NodeConfig) {
    this.config = config;
    this.#child = fork(NODE, [JSON.stringify(config)], {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      execArgv: [...process.execArgv, '--disable-warning=DEP0123'],
    });
    this.#child.on('message', (response: NodeResponse) => {
      this.#waiting.get(response.id)?.(response);
      this.#waiting.delete(response.id);
    });
    this.#exited = new Promise((resolve) => {
      this.#child.on('exit', () => {
        this.hasExited = true;
        for (const [id, settle] of this.#waiting) settle({ id, error: 'the Raft node process exited' });
        resolve();
      });
    });
  }

  ready(): Promise<unknown> {
    return this.#awaitResponse(0);
  }

  request<T>(request: NodeRequest): Promise<T> {
    const id = this.#next++;
    const response = this.#awaitResponse(id);
    this.#child.send({ id, request }, () => {});
    return response as Promise<T>;
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }

  #awaitResponse(id: number): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.hasExited) return reject(new ZkraftError('bench_failed', 'the Raft node process exited'));
      this.#waiting.set(id, ({ value, error }) => {
        if (error === undefined) resolve(value);
        else reject(new ZkraftError('bench_failed', error));
      });
    });
  }
}

export class BenchCluster {
  readonly #root = mkdtempSync(join(tmpdir(), 'zkraft-bench-raft-'));
  readonly #timeoutMs: number;
  readonly nodes = new Map<string, NodeProcess>();
  readonly #configs = new Map<string, NodeConfig>();

  constructor(timeoutMs: number) {
    this.#timeoutMs = timeoutMs;
  }

  async start(): Promise<void> {
    const ca = createCa(this.#root);
    for (const name of NAMES) {
      const { certFile, keyFile } = issue(this.#root, name);
      this.#configs.set(name, {
        dir: join(this.#root, name),
        name,
        raftAddress: `127.0.0.1:${await freePort()}`,
        bootstrap: name === 'a',
        timeoutMs: this.#timeoutMs,
        certFile,
        keyFile,
        caFile: ca,
      });
    }
    const first = await this.startNode('a');
    for (const name of NAMES.slice(1)) {
      const node = await this.startNode(name);
      await retry(() => first.request({ kind: 'add', address: node.config.raftAddress }));
      await retry(() => first.request({ kind: 'promote', name }));
    }
  }

  async startNode(name: string): Promise<NodeProcess> {
    const config = this.#configs.get(name);
    if (config === undefined) throw new ZkraftError('bench_failed', `the benchmark cluster has no node named ${name}`);
    const node = new NodeProcess(config);
    this.nodes.set(name, node);
    await node.ready();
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

export const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** Retries `work` until it succeeds, for up to a minute. */
export async function retry<T>(work: () => Promise<T>, everyMs = 20): Promise<T> {
  const endMs = performance.now() + RETRY_TIMEOUT_MS;
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await pause(everyMs);
    }
  }
}

const EC = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];

function openssl(dir: string, args: readonly string[]): void {
  try {
    execFileSync('openssl', args, { cwd: dir, stdio: 'pipe' });
  } catch (cause) {
    throw new ZkraftError(
      'bench_failed',
      'could not create the certificates for bench raft; check that openssl is installed',
      {
        cause,
      },
    );
  }
}

function createCa(dir: string): string {
  openssl(dir, ['req', '-x509', ...EC, '-keyout', 'ca.key', '-out', 'ca.crt', '-days', '2', '-subj', '/CN=bench']);
  return join(dir, 'ca.crt');
}

function issue(dir: string, name: string): { readonly certFile: string; readonly keyFile: string } {
  writeFileSync(join(dir, `${name}.ext`), 'subjectAltName=IP:127.0.0.1,DNS:localhost\n');
  openssl(dir, ['req', '-new', ...EC, '-keyout', `${name}.key`, '-out', `${name}.csr`, '-subj', `/CN=${name}`]);
  const signer = ['-CA', 'ca.crt', '-CAkey', 'ca.key', '-CAcreateserial', '-extfile', `${name}.ext`];
  openssl(dir, ['x509', '-req', '-in', `${name}.csr`, ...signer, '-out', `${name}.crt`, '-days', '2']);
  return { certFile: join(dir, `${name}.crt`), keyFile: join(dir, `${name}.key`) };
}
