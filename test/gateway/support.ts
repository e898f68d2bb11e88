/**
 * Gateway test fixtures: a gateway with a database, reference Merkle paths, a fake clock, and HTTP and raw socket
 * clients.
 */
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { after, type TestContext } from 'node:test';
import { sha256Hex, ZkraftError } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type Gateway, type GatewayOptions, startGateway } from '../../src/gateway/index.ts';
import type { CircuitManifest } from '../../src/prover/artifacts/types.ts';
import { estimateCost, TreeHasher } from '../../src/prover/internal.ts';
import type { MerklePath } from '../../src/prover/types.ts';
import type {
  CircuitStore,
  CircuitVersion,
  NetworkArtifacts,
  RegistrationStore,
  Store,
  TaskProjection,
} from '../../src/store/index.ts';
import { HOUR_MS, openTestStore } from '../store/support.ts';
import { execute, startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { completed, failed, pending } from '../support/store-samples.ts';

export { HOUR_MS };

export const VKEY_TEXT = '{"protocol": "groth16",\n "curve": "bn128", "nPublic": 2, "IC": []}';

/** Casts a partial store to the full store type. Placeholder circuits need only some of the methods. */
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
      hasExisted: async (_owner, id, prefix = '') =>
        pinned.some(({ circuitId, digest }) => circuitId === (id ?? circuitId) && digest.startsWith(prefix)),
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

/** Computes a path in a tree of depth 8 with third-party libraries. */
export async function referencePath(leaves: readonly string[], leafIndex: number): Promise<MerklePath> {
  const { ReferenceTree } = await import('../support/reference-trees.ts');
  const tree = await ReferenceTree.create({ kind: 'fixed', depth: 8, zeroValue: 0n });
  tree.append(leaves.map(BigInt));
  const { root, leaf, siblings } = tree.path(leafIndex);
  return { root, leaf, leafIndex, siblings };
}

/** Starts a gateway with placeholder circuits on a free loopback port. Rate limiting is off by default. */
export const gatewayOn = (store: Store, options: Partial<GatewayOptions> = {}): Promise<Gateway> =>
  startGateway({
    'server.port': 0,
    ...store,
    health: store,
    artifacts: memoryArtifacts(),
    hasher,
    maintenanceIntervalMs: HOUR_MS,
    logger: silentLogger,
    authentication: { mode: 'none' },
    'rate_limit.enabled': false,
    'circuits.allow_single_party_keys': true,
    ...options,
  });

/** The final state of a task. Omitted fields get sample values. */
type Outcome = Partial<TaskProjection> & { readonly status: 'completed' | 'failed' | 'cancelled' };

export interface TestGateway {
  /** Closing the gateway also closes the store. */
  readonly gateway: Gateway;
  readonly store: Store;
  readonly connectionString: string;
  /** Counts the tasks of all owners, including the items of batches. */
  countTasks(): Promise<number>;
  deleteTasks(): Promise<void>;
  /** Finishes a task as the leader would. */
  finish(id: string, outcome: Outcome): Promise<void>;
  finishItem(batchId: string, position: number, outcome: Outcome): Promise<void>;
}

let postgres: Promise<TestPostgres> | undefined;
/** The databases of closed gateways. Emptying a database is much faster than creating one. */
const unusedDatabases: string[] = [];
after(async () => await (await postgres)?.stop());

/**
 * Like `gatewayOn`, with a database that has no tasks and that no other open gateway uses. Unless `isNew` is set, its indexes
 * can still have the entries of deleted tasks.
 */
export async function testGateway(options: Partial<GatewayOptions> = {}, { isNew = false } = {}): Promise<TestGateway> {
  postgres ??= startTestPostgres();
  const connectionString = (isNew ? undefined : unusedDatabases.pop()) ?? (await (await postgres).createDatabase());
  const deleteTasks = async () => void (await execute(connectionString, 'DELETE FROM batches; DELETE FROM tasks'));
  await deleteTasks();
  const store = await openTestStore({ connectionString });
  const release = async (): Promise<void> => {
    await store.close();
    unusedDatabases.push(connectionString);
  };
  const gateway = await gatewayOn(store, options).catch(async (error) => {
    await release();
    throw error;
  });
  let closed: Promise<void> | undefined;
  const close = (): Promise<void> => {
    closed ??= gateway.close().then(release);
    return closed;
  };
  const finish = async (id: string, outcome: Outcome): Promise<void> => {
    const cluster = await store.scheduling.claimCluster('cluster');
    const index = cluster.cursor + 1;
    const row = { completed, failed, cancelled: pending }[outcome.status](id, index, outcome);
    await store.scheduling.project(cluster, cluster.cursor, index, [row]);
  };
  return {
    gateway: { ...gateway, close, [Symbol.asyncDispose]: close },
    store,
    connectionString,
    countTasks: async () => (await execute(connectionString, 'SELECT FROM tasks')).length,
    deleteTasks,
    finish,
    finishItem: async (batchId, position, outcome) => {
      const find = 'SELECT id FROM tasks WHERE batch_id = $1 AND position = $2';
      await finish(String((await execute(connectionString, find, [batchId, position]))[0]?.id), outcome);
    },
  };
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

export function assertError({ status, json }: JsonResponse, expectedStatus: number, code: string, message = /./): void {
  assert.deepEqual([status, json.code], [expectedStatus, code], json.error);
  assert.match(json.error, message);
}
