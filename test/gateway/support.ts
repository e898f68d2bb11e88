/** Gateway test fixtures: in-memory stores, reference Merkle paths, a fake clock, and HTTP and raw socket clients. */
import { randomUUID } from 'node:crypto';
import { connect } from 'node:net';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { sha256Hex, toHex, ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type Gateway, type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import type { CircuitManifest } from '../../src/prover/artifacts/types.ts';
import { estimateCost, TreeHasher } from '../../src/prover/index.ts';
import type { MerklePath } from '../../src/prover/types.ts';
import type {
  CancelOutcome,
  CircuitStore,
  CircuitVersion,
  InsertOutcome,
  NetworkArtifacts,
  NewTask,
  RegistrationStore,
  ResubmitOptions,
  ResubmitOutcome,
  TaskListQuery,
  TaskRow,
  TaskStore,
  TaskSummary,
  TreeStore,
} from '../../src/store/index.ts';
import { MemoryBatches } from './memory-batches.ts';

/** A timeout that never fires during a test. */
export const HOUR_MS = 3_600_000;

/** An in-memory TaskStore with owner isolation, deduplication by content hash and idempotency key conflicts. */
class MemoryTasks {
  readonly rows = new Map<string, TaskRow>();
  readonly submitted: NewTask[] = [];
  readonly waiting = new Set<() => void>();
  /** If set, the methods that insert, list, count or read tasks reject with this error. */
  failure: Error | undefined;
  readonly #byContent = new Map<string, string>();
  readonly #byKey = new Map<string, string>();

  async insert(task: NewTask): Promise<InsertOutcome> {
    this.#check();
    this.submitted.push(task);
    const content = `${task.owner} ${toHex(task.contentHash)}`;
    const key = task.idempotencyKey === undefined ? undefined : `${task.owner} ${task.idempotencyKey}`;
    const keyed = key === undefined ? undefined : this.#byKey.get(key);
    if (keyed !== undefined && keyed !== content) {
      throw new ZkraftError('idempotency_conflict', 'this idempotency key was used with another body; use a new key');
    }
    if (key !== undefined) this.#byKey.set(key, content);
    const existing = this.rows.get(this.#byContent.get(content) ?? '');
    if (existing && existing.status !== 'failed' && existing.status !== 'cancelled' && !task.fresh) {
      return { task: existing, created: false };
    }
    const row: TaskRow = {
      ...task,
      id: randomUUID(),
      status: 'pending',
      attempt: 0,
      workerId: undefined,
      proof: undefined,
      publicSignals: undefined,
      errorCode: undefined,
      errorMessage: undefined,
      createdAt: new Date(),
      startedAt: undefined,
      completedAt: undefined,
      cancelRequestedAt: undefined,
      cancelRequestedBy: undefined,
      resubmittedFrom: undefined,
    };
    this.rows.set(row.id, row);
    this.#byContent.set(content, row.id);
    return { task: row, created: true };
  }

  async list(owner: string, { status, after, limit }: TaskListQuery): Promise<readonly TaskSummary[]> {
    this.#check();
    const key = ({ createdAt, id }: { createdAt: Date; id: string }) => `${createdAt.toISOString()} ${id}`;
    return [...this.rows.values()]
      .filter((row) => row.owner === owner && (status === undefined || row.status === status))
      .filter((row) => after === undefined || key(row) < key(after))
      .sort((a, b) => (key(a) < key(b) ? 1 : -1))
      .slice(0, limit);
  }

  async findSameTask(task: NewTask): Promise<TaskRow | undefined> {
    return task.fresh
      ? undefined
      : this.rows.get(this.#byContent.get(`${task.owner} ${toHex(task.contentHash)}`) ?? '');
  }

  async findByIdempotencyKey(owner: string, key: string): Promise<string | undefined> {
    return this.#byContent.get(this.#byKey.get(`${owner} ${key}`) ?? '');
  }

  async deleteFinished(_owner: string, id: string): Promise<boolean> {
    return this.rows.delete(id);
  }

  async taskHistory(): Promise<undefined> {
    return undefined;
  }

  async eraseInputs(): Promise<boolean> {
    return false;
  }

  async pruneFinished(): Promise<boolean> {
    return false;
  }

  async countPendingOf(owner: string, atMost: number): Promise<number> {
    this.#check();
    const waiting = [...this.rows.values()].filter((row) => row.owner === owner && row.status === 'pending');
    return Math.min(atMost, waiting.length);
  }

  async find(owner: string, id: string): Promise<TaskRow | undefined> {
    this.#check();
    const row = this.rows.get(id);
    return row?.owner === owner ? row : undefined;
  }

  async requestCancel(owner: string, id: string): Promise<CancelOutcome | undefined> {
    const task = await this.find(owner, id);
    if (task === undefined) return undefined;
    if (['completed', 'failed', 'cancelled'].includes(task.status)) return { task, outcome: 'finished' };
    if (task.cancelRequestedAt !== undefined) return { task, outcome: 'already_requested' };
    const updated = { ...task, cancelRequestedAt: new Date(), cancelRequestedBy: owner };
    this.rows.set(id, updated);
    return { task: updated, outcome: 'requested' };
  }

  async resubmit(
    owner: string,
    id: string,
    requestId: string,
    { admit }: ResubmitOptions = {},
  ): Promise<ResubmitOutcome | undefined> {
    const task = await this.find(owner, id);
    if (task === undefined) return undefined;
    if (task.status !== 'failed' && task.status !== 'cancelled') return { task, outcome: 'rejected' };
    const existing = [...this.rows.values()].find(
      (row) => row.resubmittedFrom === id && row.status !== 'failed' && row.status !== 'cancelled',
    );
    if (existing) return { task: existing, outcome: 'duplicate' };
    await admit?.(task);
    const resubmitted: TaskRow = {
      ...task,
      id: randomUUID(),
      status: 'pending',
      errorCode: undefined,
      errorMessage: undefined,
      completedAt: undefined,
      requestId,
      resubmittedFrom: id,
    };
    this.rows.set(resubmitted.id, resubmitted);
    return { task: resubmitted, outcome: 'created' };
  }

  async waitTerminal(owner: string, id: string, timeoutMs: number, signal?: AbortSignal): Promise<TaskRow | undefined> {
    this.#check();
    await new Promise<void>((resolve) => {
      const done = (): void => {
        clearTimeout(timer);
        this.waiting.delete(done);
        resolve();
      };
      const timer = setTimeout(done, timeoutMs);
      this.waiting.add(done);
      signal?.addEventListener('abort', done, { once: true });
      if (signal?.aborted) done();
    });
    return await this.find(owner, id);
  }

  async checkEncryptionKey(): Promise<void> {}

  async ping(): Promise<void> {
    this.#check();
  }

  /** Finishes a task as the coordinator would, and wakes all waiters. */
  end(id: string, change: Partial<TaskRow>): void {
    const row = this.rows.get(id);
    if (!row) throw new Error(`no task ${id}`);
    this.rows.set(id, { ...row, completedAt: new Date(), ...change });
    for (const done of [...this.waiting]) done();
  }

  #check(): void {
    if (this.failure) throw this.failure;
  }
}

export const VKEY_TEXT = '{"protocol": "groth16",\n "curve": "bn128", "nPublic": 2, "IC": []}';

/** Casts a partial store to the full store type. Tests that run without PostgreSQL need only some of the methods. */
const partialStore = <T>(methods: Partial<T>): T => methods as T;

/** Creates a read-only artifact store with a placeholder Merkle circuit for each depth. */
export function memoryArtifacts(depths: readonly number[] = [8, 10]): NetworkArtifacts {
  const vkey = new TextEncoder().encode(VKEY_TEXT);
  const file = (text: string) => ({ digest: sha256Hex(text), bytes: text.length });
  const pinned = depths.map((depth): CircuitVersion => {
    const manifest: CircuitManifest = {
      version: 1,
      circuitId: `merkle-${depth}`,
      circuitType: 'merkle',
      depth,
      proofSystem: 'groth16',
      curve: 'bn254',
      trustedSetup: 'single-party',
      setupCheck: 'made-here',
      publicSignals: ['root', 'externalHash'],
      constraints: 100 * depth,
      wires: 100 * depth,
      createdAt: '2026-01-02T03:04:05.000Z',
      files: { r1cs: file('r1cs'), wasm: file('wasm'), zkey: file('zkey'), vkey: file(VKEY_TEXT) },
    };
    return {
      circuitId: manifest.circuitId,
      digest: sha256Hex(JSON.stringify(manifest)),
      manifest,
      cost: estimateCost(manifest),
      status: 'ready',
      isDefault: true,
      isSuspended: false,
      createdAt: new Date('2026-01-02T03:04:05.000Z'),
    };
  });
  const get = async (digest: string): Promise<Uint8Array> => {
    if (digest === sha256Hex(VKEY_TEXT)) return vkey;
    throw new ZkraftError('artifact_not_found', 'no such blob');
  };
  return {
    circuits: partialStore<CircuitStore>({
      findVersion: async (_owner, id, digest) =>
        pinned.find((version) => version.circuitId === id && version.digest === (digest ?? version.digest)),
      listDefaults: async () => pinned,
      listVersions: async () => [],
      hasAny: async () => pinned.length > 0,
      releaseFiles: async () => false,
    }),
    registrations: partialStore<RegistrationStore>({
      find: async () => undefined,
      cancel: async () => undefined,
      lease: async () => undefined,
      prune: async () => false,
    }),
    blobs: {
      get,
      put: async () => {
        throw new Error('the gateway must not store blobs');
      },
      write: () => Promise.reject(new Error('the gateway must not store blobs')),
      has: async (digest) => digest === sha256Hex(VKEY_TEXT),
      size: async (digest) => (await get(digest)).length,
      read: async function* (digest) {
        yield await get(digest);
      },
    },
  };
}

/** A hasher without threads, which therefore does not need to be closed. */
export const hasher = await TreeHasher.create({ threads: 0 });

/** A tree store whose methods all reject with `tree_not_found`. Tests of stored trees use PostgreSQL. */
const noTrees = new Proxy({} as TreeStore, {
  get: () => () => Promise.reject(new ZkraftError('tree_not_found', 'tree not found')),
});

const noUploads = new Proxy({} as GatewayOptions['uploads'], {
  get: () => () => Promise.reject(new ZkraftError('upload_not_found', 'upload not found')),
});

const noNotifications = {
  events: { prune: async () => false },
  webhooks: { isInUse: async () => false, prune: async () => false },
} as unknown as NonNullable<GatewayOptions['notifications']>;

/** Computes a path in a tree of depth 8 with third-party libraries. */
export async function referencePath(leaves: readonly string[], leafIndex: number): Promise<MerklePath> {
  const { ReferenceTree } = await import('../support/reference-trees.ts');
  const tree = await ReferenceTree.create({ kind: 'fixed', depth: 8, zeroValue: 0n });
  tree.append(leaves.map(BigInt));
  const { root, leaf, siblings } = tree.path(leafIndex);
  return { root, leaf, leafIndex, siblings };
}

export interface TestGateway {
  readonly gateway: Gateway;
  readonly batches: MemoryBatches;
  readonly tasks: MemoryTasks;
}

/** Starts a gateway with in-memory stores on a free loopback port. Rate limiting is off by default. */
export async function testGateway(options: Partial<GatewayOptions> = {}): Promise<TestGateway> {
  const tasks = new MemoryTasks();
  const batches = new MemoryBatches();
  const gateway = await startGateway({
    'server.port': 0,
    tasks: tasks as unknown as TaskStore,
    batches: batches as unknown as GatewayOptions['batches'],
    health: tasks,
    monitoring: partialStore({}),
    artifacts: memoryArtifacts(),
    trees: noTrees,
    uploads: noUploads,
    notifications: noNotifications,
    hasher,
    maintenanceIntervalMs: HOUR_MS,
    logger: silentLogger,
    authentication: { mode: 'none' },
    'rate_limit.enabled': false,
    ...options,
  });
  return { gateway, tasks, batches };
}

export async function withGateway(
  options: Partial<GatewayOptions>,
  use: (fixture: TestGateway) => Promise<void>,
): Promise<void> {
  const fixture = await testGateway(options);
  try {
    await use(fixture);
  } finally {
    await fixture.gateway.close();
  }
}

/**
 * Freezes `performance.now()`, the clock of the gateway's rate limits and caches. Until the test ends, only `advance`
 * moves the clock.
 */
export function freezeClock(t: TestContext): { advance(ms: number): void } {
  let nowMs = Math.ceil(performance.now());
  t.mock.method(performance, 'now', () => nowMs);
  return {
    advance: (ms) => {
      nowMs += ms;
    },
  };
}

/** Polls until `condition` holds. The attempt limit only keeps a failing test from hanging. */
export async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  for (let attempts = 0; !(await condition()); attempts++) {
    if (attempts === 6_000) throw new Error(`condition never held: ${condition}`);
    await sleep(10);
  }
}
export interface JsonResponse {
  readonly status: number;
  readonly headers: Headers;
  // biome-ignore lint/suspicious/noExplicitAny: tests inspect arbitrary JSON
  readonly json: any;
}

export async function submit(url: string, body: unknown, headers: Record<string, string> = {}): Promise<JsonResponse> {
  const response = await fetch(`${url}/api/v1/tasks/merkle`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: typeof body === 'string' ? body : JSON.stringify(body),
  });
  return { status: response.status, headers: response.headers, json: await response.json() };
}

export async function get(url: string, path: string, headers: Record<string, string> = {}): Promise<JsonResponse> {
  const response = await fetch(url + path, { headers });
  const text = await response.text();
  return { status: response.status, headers: response.headers, json: text === '' ? undefined : JSON.parse(text) };
}

/** One step of a raw request: data to send, or a delay in milliseconds. */
export type Piece = string | Uint8Array | number;

/**
 * Sends `pieces` over one connection, waits for the server to close the connection, and returns all data received.
 * Rejects if the connection is still open after `limitMs`.
 */
export function raw(port: number, pieces: readonly Piece[], limitMs = 60_000): Promise<string> {
  return new Promise((resolve, reject) => {
    const received: Uint8Array[] = [];
    const socket = connect({ port, host: '127.0.0.1', noDelay: true });
    const timer = setTimeout(() => {
      socket.destroy();
      reject(new Error(`the connection was still open after ${limitMs} ms`));
    }, limitMs);
    socket.on('data', (chunk) => received.push(chunk));
    socket.on('error', () => {});
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(Buffer.concat(received).toString('utf8'));
    });
    socket.on('connect', async () => {
      for (const piece of pieces) {
        if (socket.destroyed) return;
        if (typeof piece === 'number') await new Promise((next) => setTimeout(next, piece));
        else socket.write(piece);
      }
    });
  });
}

/** Parses a single raw HTTP response with a JSON body. */
export function parseRaw(text: string): JsonResponse {
  const [head = '', ...rest] = text.split('\r\n\r\n');
  const [first = '', ...lines] = head.split('\r\n');
  const headers = new Headers();
  for (const line of lines) headers.append(line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 1).trim());
  const body = rest.join('\r\n\r\n');
  return { status: Number(first.split(' ')[1]), headers, json: body === '' ? undefined : JSON.parse(body) };
}
