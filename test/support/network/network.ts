/**
 * A test network of separate processes: PostgreSQL, three coordinators, one or two gateways and two workers.
 *
 * Ports and directories stay the same across restarts. Data and logs are stored in one temporary directory.
 */
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client as PgClient } from 'pg';
import { freePortBlock } from '../../../src/common/index.ts';
import { writeCa, writeCertificate } from '../../../src/dev/certs/index.ts';
import { removePrivatePostgres } from '../../../src/dev/postgres/index.ts';
import { merkleCircuitId } from '../../../src/prover/index.ts';
import { migrate, openStore } from '../../../src/store/index.ts';
import { encryptionKeys, ZKRAFT_ENCRYPTION_KEY } from '../encryption.ts';
import { putBuiltInKeys } from '../shared-keys.ts';
import { closeSnarkjs } from '../snarkjs-oracle.ts';
import {
  COORDINATORS,
  type Component,
  type ComponentName,
  MAIN,
  PostgresComponent,
  ServiceComponent,
} from './components.ts';
import { PeerLinks, peerHost } from './peer-links.ts';
import { type ManagedProcess, ProcessRegistry } from './process.ts';

export interface NetworkOptions {
  /** Merkle tree depths for which keys are published. */
  readonly depths: readonly number[];
  /** IDs of other built-in circuits for which keys are published. */
  readonly circuits?: readonly string[];
  readonly onUnexpectedExit: (error: Error) => void;
  /** URLs of modules to preload into each coordinator, for fault injection. */
  readonly preload?: readonly string[];
  /** URL of a module to preload into each worker, for fault injection. */
  readonly workerPreload?: string;
  /** Additional environment variables for the gateways and coordinators. */
  readonly env?: NodeJS.ProcessEnv;
  /** Number of gateways. Defaults to 1. */
  readonly gateways?: 1 | 2;
  /** Additional or overriding flags for all coordinators. */
  readonly coordinators?: Flags;
  /** Additional or overriding flags for all workers. */
  readonly workers?: Flags;
}

/** Command-line flags without the leading dashes, for example `{ 'metrics-port': '0' }`. */
export type Flags = Readonly<Record<string, string>>;

const COORDINATOR_FLAGS: Flags = {
  // These intervals are short enough for leases to expire during a scenario, with some margin for a busy machine.
  'coordinator-heartbeat-timeout': '4s',
  'coordinator-poll-interval': '500ms',
  'coordinator-cleanup-interval': '2s',
  // Take frequent snapshots, so that a restarted coordinator both loads a snapshot and replays Raft log entries.
  'coordinator-raft-snapshot-threshold': '200',
  'coordinator-raft-snapshot-interval': '2s',
  // Coordinators log hashes of their replicated state at debug level. `comparedStates` reads those hashes.
  'logging-level': 'debug',
};
/**
 * Value of both the Raft heartbeat timeout and the election timeout. Using half the production default speeds up
 * scenarios with many elections.
 */
const RAFT_TIMEOUT = '500ms';
/** The default Merkle tree depth of the scenarios. */
export const DEPTH = 4;
/** Timeouts for scenarios in which a busy machine must not cause elections or lease expiry. */
export const RELAXED_TIMEOUTS: Flags = {
  'coordinator-raft-heartbeat-timeout': '2s',
  'coordinator-raft-election-timeout': '2s',
  'coordinator-heartbeat-timeout': '30s',
};
/** One CA for Raft peers, and one for connections between workers and coordinators. */
const CA_NAMES = ['raft', 'grpc'] as const;
const WORKERS = ['worker-1', 'worker-2'] as const;
const CERTIFICATE_DAYS = 2;
/** The `NODE_OPTIONS` that every coordinator needs. */
export const COORDINATOR_PRELOADS = ['./peer-names.mjs', './many-attempts.js']
  .map((path) => `--import ${new URL(path, import.meta.url).href}`)
  .join(' ');
const HOSTS = ['localhost', '127.0.0.1'];
const QUERY_LIMIT_MS = 15_000;
const HEALTH_LIMIT_MS = 3_000;
/** Time allowed for all coordinators to join and be promoted to voters. */
const FORMED_LIMIT_MS = 90_000;
const POLL_INTERVAL_MS = 100;

/** A coordinator's /health response. */
export interface Health {
  readonly status: string;
  readonly problems?: readonly { readonly code: string; readonly message: string }[];
  readonly raft: {
    readonly state: string;
    readonly is_leader: boolean;
    readonly leader_address: string;
    readonly term: number;
    readonly commit_index: number;
    readonly applied_index: number;
  };
  readonly workers: { readonly total: number; readonly active: number };
  readonly capacity: { readonly used: number };
  readonly outbox: number;
  readonly state_version: number;
}

export class Network {
  readonly dir: string;
  readonly gatewayUrl: string;
  readonly gatewayUrls: readonly string[];
  readonly components: ReadonlyMap<ComponentName, Component>;
  readonly #postgres: PostgresComponent;
  readonly #coordinatorUrls: readonly string[];
  readonly #raftPorts: readonly number[];
  #links: PeerLinks | undefined;
  readonly #circuits: readonly string[];
  readonly #children = new ProcessRegistry();
  readonly #grpcPorts: readonly number[];
  readonly #flags = new Map<ComponentName, Flags>();
  readonly #env = new Map<ComponentName, NodeJS.ProcessEnv>();

  private constructor(dir: string, ports: readonly number[], options: NetworkOptions) {
    const [http = 0, http2 = 0, ...others] = ports;
    const portsOf = (i: number) => others.slice(3 * i, 3 * i + 3) as [number, number, number];
    this.dir = dir;
    this.#circuits = [...options.depths.map(merkleCircuitId), ...(options.circuits ?? [])];
    this.gatewayUrl = `http://127.0.0.1:${http}`;
    this.gatewayUrls = [http, http2].slice(0, options.gateways ?? 1).map((port) => `http://127.0.0.1:${port}`);
    this.#coordinatorUrls = COORDINATORS.map((_, i) => `http://127.0.0.1:${portsOf(i)[1]}`);
    const watched = (name: string) => ({
      logFile: join(dir, `${name}.log`),
      children: this.#children,
      onUnexpectedExit: options.onUnexpectedExit,
    });
    this.#postgres = new PostgresComponent({ dir: join(dir, 'postgres'), ...watched('postgres') });
    const database = (): NodeJS.ProcessEnv => ({
      DATABASE_URL: this.#postgres.connectionString,
      ZKRAFT_ENCRYPTION_KEY,
      ...options.env,
    });
    const gateway = (name: 'gateway' | 'gateway-2', port: number): Component => {
      const args = () => [
        'gateway',
        '--server-port',
        String(port),
        '--rate-limit-enabled=false',
        ...flagsOf(this.#flags.get(name) ?? {}),
      ];
      return new ServiceComponent({ name, args, env: database, ...watched(name) });
    };
    const certs = (caName: (typeof CA_NAMES)[number], name: string) => {
      const certsDir = join(dir, 'certs', caName);
      return { ca: join(certsDir, 'ca.crt'), cert: join(certsDir, `${name}.crt`), key: join(certsDir, `${name}.key`) };
    };
    const envOf = (name: ComponentName): NodeJS.ProcessEnv => this.#env.get(name) ?? {};
    this.#grpcPorts = COORDINATORS.map((_, i) => portsOf(i)[0]);
    this.#raftPorts = COORDINATORS.map((_, i) => portsOf(i)[2]);
    const peers = COORDINATORS.map((name, i) => `${name}=${peerHost(i + 1)}:${portsOf(i)[2]}`).join();
    const coordinator = (name: (typeof COORDINATORS)[number], i: number): Component => {
      const [grpc, status, raft] = portsOf(i).map(String) as [string, string, string];
      const [peer, service] = [certs('raft', name), certs('grpc', name)];
      const settings = (): Flags => ({
        ...COORDINATOR_FLAGS,
        'coordinator-id': name,
        'coordinator-grpc-port': grpc,
        'coordinator-http-port': status,
        // The Raft port would otherwise listen on 0.0.0.0, and conflict with the proxies on other loopback addresses.
        'coordinator-grpc-host': '127.0.0.1',
        'coordinator-raft-raft-port': raft,
        'coordinator-raft-raft-dir': join(dir, name),
        'coordinator-raft-peers': peers,
        'coordinator-raft-heartbeat-timeout': RAFT_TIMEOUT,
        'coordinator-raft-election-timeout': RAFT_TIMEOUT,
        'coordinator-raft-tls-enabled': 'true',
        'coordinator-raft-cert-file': peer.cert,
        'coordinator-raft-key-file': peer.key,
        'coordinator-raft-ca-file': peer.ca,
        'tls-cert-file': service.cert,
        'tls-key-file': service.key,
        'tls-ca-file': service.ca,
        ...options.coordinators,
        ...this.#flags.get(name),
      });
      const args = () => ['coordinator', ...flagsOf(settings())];
      const names = {
        NODE_OPTIONS: [COORDINATOR_PRELOADS, ...(options.preload ?? []).map((url) => `--import ${url}`)].join(' '),
        SCENARIO_NODE: String(i + 1),
        SCENARIO_FAILPOINT: this.failpointOf(name),
      };
      return new ServiceComponent({
        name,
        args,
        env: () => ({ ...database(), ...names, ...envOf(name) }),
        ...watched(name),
      });
    };
    const worker = (name: (typeof WORKERS)[number]): Component => {
      const identity = certs('grpc', name);
      const settings = (): Flags => ({
        'data-dir': join(dir, name),
        'metrics-port': '0',
        'zkp-backend': 'snarkjs',
        'worker-id': name,
        'worker-concurrency': '1',
        'worker-coordinator-address': COORDINATORS.map((node) => this.grpcAddress(node)).join(),
        'tls-ca-file': identity.ca,
        'tls-cert-file': identity.cert,
        'tls-key-file': identity.key,
        ...options.workers,
        ...this.#flags.get(name),
      });
      const env = () =>
        options.workerPreload === undefined
          ? {}
          : { NODE_OPTIONS: `--import ${options.workerPreload}`, SCENARIO_FAILPOINT: this.failpointOf('workers') };
      return new ServiceComponent({ name, args: () => ['worker', ...flagsOf(settings())], env, ...watched(name) });
    };
    const components: Component[] = [
      this.#postgres,
      ...COORDINATORS.map(coordinator),
      gateway('gateway', http),
      ...(options.gateways === 2 ? [gateway('gateway-2', http2)] : []),
      ...WORKERS.map(worker),
    ];
    this.components = new Map(components.map((component) => [component.name, component]));
  }

  /** Allocates the directory and ports without starting any process. */
  static async prepare(options: NetworkOptions): Promise<Network> {
    const dir = mkdtempSync(join(tmpdir(), 'zkraft-scenario-'));
    // Make the directory accessible to all users, because PostgreSQL runs as another user when the tests run as root.
    chmodSync(dir, 0o755);
    return new Network(dir, await freePorts(2 + 3 * COORDINATORS.length), options);
  }

  /** Migrates the database, publishes keys, starts all components and waits for the cluster to form. */
  async start(): Promise<void> {
    await this.#postgres.start();
    await migrate({ connectionString: this.#postgres.connectionString }, 'up');
    await this.#makeKeys();
    await this.#makeCertificates();
    this.#links = await PeerLinks.open(this.#raftPorts);
    await Promise.all(COORDINATORS.map((name) => this.component(name).start()));
    const others = [...this.components.values()].filter(({ isRunning }) => !isRunning);
    await Promise.all(others.map((component) => component.start()));
    await this.untilFormed();
  }

  /** Starts only PostgreSQL and the coordinators, without waiting for a cluster to form. */
  async startCoordinators(): Promise<void> {
    await this.#postgres.start();
    await migrate({ connectionString: this.#postgres.connectionString }, 'up');
    await this.#makeCertificates();
    this.#links = await PeerLinks.open(this.#raftPorts);
    await Promise.all(COORDINATORS.map((name) => this.component(name).start()));
  }

  get postgres(): PostgresComponent {
    return this.#postgres;
  }

  /** Returns the path of the file that enables a failpoint (an injected fault) in a coordinator or in the workers. */
  failpointOf(name: ComponentName | 'workers'): string {
    return join(this.dir, `${name}.failpoint`);
  }

  get connectionString(): string {
    return this.#postgres.connectionString;
  }

  /**
   * Sets flag overrides for a service, and environment overrides for a coordinator. They replace any
   * earlier overrides and take effect at the component's next start.
   */
  configure(name: ComponentName, flags: Flags, env: NodeJS.ProcessEnv = {}): void {
    this.#flags.set(name, flags);
    this.#env.set(name, env);
  }

  /** Returns the gRPC address at which a coordinator serves workers and admin clients. */
  grpcAddress(name: (typeof COORDINATORS)[number]): string {
    return `127.0.0.1:${this.#grpcPorts[COORDINATORS.indexOf(name)]}`;
  }

  /** Returns a coordinator's Raft address, bypassing the partition proxies. */
  raftAddress(name: (typeof COORDINATORS)[number]): string {
    return `127.0.0.1:${this.#raftPorts[COORDINATORS.indexOf(name)]}`;
  }

  coordinatorUrl(name: (typeof COORDINATORS)[number]): string {
    return this.#coordinatorUrls[COORDINATORS.indexOf(name)] ?? '';
  }

  /** Returns a zkraft service, with access to its PID and `ready` event. */
  command(name: Exclude<ComponentName, 'postgres'>): ServiceComponent {
    return this.component(name) as ServiceComponent;
  }

  /** Starts a CLI command that logs to `NAME.log`. Killing the network also kills the command. */
  startCli(name: string, args: readonly string[]): ManagedProcess {
    return this.#children.start({ name, args: [MAIN, ...args], logFile: join(this.dir, `${name}.log`) });
  }

  component(name: ComponentName): Component {
    const component = this.components.get(name);
    if (component === undefined) throw new Error(`the network has no component named ${name}`);
    return component;
  }

  /** Partitions a coordinator from its peers. Its worker and database connections are unaffected. */
  partition(name: ComponentName): void {
    this.#links?.partition(1 + (COORDINATORS as readonly ComponentName[]).indexOf(name));
  }

  healPartition(): void {
    this.#links?.heal();
  }

  /** Runs one SQL statement on a new database connection, with a timeout. */
  async query<Row extends object>(text: string, values: readonly unknown[] = []): Promise<Row[]> {
    const client = new PgClient({
      connectionString: this.#postgres.connectionString,
      connectionTimeoutMillis: QUERY_LIMIT_MS,
      query_timeout: QUERY_LIMIT_MS,
    });
    client.on('error', () => {});
    try {
      await client.connect();
      return (await client.query(text, [...values])).rows as Row[];
    } finally {
      // Do not wait for the connection to close, because a paused server never closes it.
      void client.end().catch(() => {});
    }
  }

  /**
   * Returns the number of worker slots in use according to the leader. If there is no leader, returns the number of
   * leased tasks in the database, or undefined if that query fails.
   */
  async proofsInFlight(): Promise<number | undefined> {
    const leader = (await this.health()).find((node) => node?.raft.is_leader === true);
    if (leader !== undefined) return leader.capacity.used;
    const count = `SELECT count(*)::int AS live FROM tasks WHERE status IN ('assigned', 'in_progress')`;
    return this.query<{ live: number }>(count).then(
      ([row]) => row?.live,
      () => undefined,
    );
  }

  /** Counts tasks that are not in a terminal state. Rejects if the database is unavailable. */
  async unfinishedTasks(): Promise<number> {
    const count = `SELECT count(*)::int AS open FROM tasks WHERE status NOT IN ('completed', 'failed', 'cancelled')`;
    const [row] = await this.query<{ open: number }>(count);
    return row?.open ?? 0;
  }

  /** Kills all processes synchronously, for use in an `exit` handler. */
  killAll(): void {
    this.#links?.close();
    this.#children.killAll();
  }

  /** Kills all processes and waits for them to exit. The network cannot be restarted afterwards. */
  killAndWait(): Promise<void> {
    this.#links?.close();
    return this.#children.killAndWait();
  }

  /** Stops all components gracefully, the database last. Rejects if any component does not exit with code 0. */
  async stop(): Promise<void> {
    const gateways = [...this.components.keys()].filter((name) => name.startsWith('gateway'));
    for (const name of [...WORKERS, ...gateways, ...COORDINATORS, 'postgres'] as const)
      await this.component(name).stop();
  }

  /** Returns the service log lines that have level `fatal` or error code `internal`. */
  loggedErrors(): string[] {
    return readdirSync(this.dir)
      .filter((name) => name.endsWith('.log') && name !== 'postgres.log')
      .flatMap((name) =>
        readFileSync(join(this.dir, name), 'utf8')
          .split('\n')
          .filter((line) => line.startsWith('{') && /"level":"fatal"|"code":"internal"/.test(line))
          .map((line) => `${name}: ${line}`),
      );
  }

  /** Compares the state hashes that the coordinators logged at each Raft log index, and returns any mismatches. */
  comparedStates(): { readonly compared: number; readonly violations: readonly string[] } {
    const logs = COORDINATORS.map((name) => this.log(name));
    return compareStates(logs.flatMap(statesIn));
  }

  log(name: ComponentName): string {
    return readFileSync(join(this.dir, `${name}.log`), 'utf8');
  }

  /** Deletes the data and logs. All processes must have exited. */
  async remove(): Promise<void> {
    await removePrivatePostgres(join(this.dir, 'postgres'));
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 3 });
  }

  /** Returns the health of each coordinator. The element is undefined for a coordinator that does not respond. */
  async health(): Promise<(Health | undefined)[]> {
    return await Promise.all(COORDINATORS.map((name) => this.healthOf(name)));
  }

  async healthOf(name: (typeof COORDINATORS)[number]): Promise<Health | undefined> {
    const pending = fetch(`${this.coordinatorUrl(name)}/health`, { signal: AbortSignal.timeout(HEALTH_LIMIT_MS) });
    return (await pending.then((response) => response.json()).catch(() => undefined)) as Health | undefined;
  }

  /** Waits until the cluster has a leader and two voting followers. */
  async untilFormed(): Promise<void> {
    const deadlineMs = performance.now() + FORMED_LIMIT_MS;
    for (;;) {
      const all = await this.health();
      const states = all.map((node) => (node?.raft.leader_address === '' ? 'Waiting' : node?.raft.state));
      if (states.filter((state) => state === 'Follower').length === 2 && states.includes('Leader')) break;
      if (performance.now() > deadlineMs)
        throw new Error(`the cluster did not form; coordinator states: ${states.join(', ')}`);
      await sleep(POLL_INTERVAL_MS);
    }
    if (this.#links?.connections === 0)
      throw new Error('Raft traffic bypasses the proxies, so partitions would have no effect');
  }

  async #makeCertificates(): Promise<void> {
    for (const caName of CA_NAMES) {
      const dir = join(this.dir, 'certs', caName);
      const writing = { dir, force: false, days: CERTIFICATE_DAYS, now: new Date() };
      await writeCa(`scenario ${caName}`, writing);
      const identity = caName === 'raft' ? COORDINATORS : [...COORDINATORS, ...WORKERS];
      for (const name of identity) await writeCertificate(name, HOSTS, writing);
    }
  }

  async #makeKeys(): Promise<void> {
    const store = await openStore({ encryptionKeys, connectionString: this.connectionString });
    try {
      for (const circuitId of this.#circuits) await putBuiltInKeys(store.artifacts, circuitId);
    } finally {
      await store.close();
    }
  }
}

const flagsOf = (flags: Flags): string[] => Object.entries(flags).flatMap(([flag, value]) => [`--${flag}`, value]);

/**
 * Picks free ports below the ephemeral range, so that the kernel does not assign a stopped component's port to another
 * socket.
 */
async function freePorts(count: number): Promise<number[]> {
  // Two networks that start together are much less likely to choose the same block than to share one of several ports.
  const first = await freePortBlock(26_000, 32_000, count);
  if (first === undefined) throw new Error(`cannot find ${count} consecutive free ports between 26000 and 32000`);
  return Array.from({ length: count }, (_, i) => first + i);
}

/** The hash of the replicated state at a Raft log index. Coordinators log these hashes at debug level. */
interface LoggedState {
  readonly index: number;
  readonly hash: string;
}

/** Extracts the state hashes from a coordinator's log. */
function statesIn(log: string): LoggedState[] {
  return log.split('\n').flatMap((line) => {
    if (!line.includes('"state_sha256"')) return [];
    const { index, state_sha256: hash } = JSON.parse(line) as { index: number; state_sha256: string };
    return [{ index, hash }];
  });
}

/**
 * Returns a violation for each Raft log index with differing state hashes. `compared` counts the indexes for which a
 * hash was logged at least twice.
 */
function compareStates(states: readonly LoggedState[]): { compared: number; violations: string[] } {
  const byIndex = new Map<number, string[]>();
  for (const { index, hash } of states) byIndex.set(index, [...(byIndex.get(index) ?? []), hash]);
  const several = [...byIndex].filter(([, hashes]) => hashes.length > 1);
  const violations = several
    .filter(([, hashes]) => new Set(hashes).size > 1)
    .map(
      ([index, hashes]) =>
        `at index ${index} the coordinators had different states: ${[...new Set(hashes)].join(', ')}`,
    );
  return { compared: several.length, violations };
}

export interface WithNetworkOptions extends Partial<Omit<NetworkOptions, 'onUnexpectedExit'>> {
  readonly report: (line: string) => void;
}

/** Results of the log checks that run after a clean shutdown. */
export interface LogChecks {
  readonly states: { readonly compared: number; readonly violations: readonly string[] };
  readonly loggedErrors: readonly string[];
}

/** Runs `body` on a new network, then stops and removes the network. After any failure, the logs and data are kept. */
export async function withNetwork<T>(
  { report, ...overrides }: WithNetworkOptions,
  body: (network: Network) => Promise<T>,
): Promise<T & LogChecks> {
  let crash: Error | undefined;
  const network = await Network.prepare({
    depths: [DEPTH],
    ...overrides,
    onUnexpectedExit: (error) => {
      crash = error;
    },
  });
  const onExit = (): void => network.killAll();
  process.once('exit', onExit);
  let succeeded = false;
  try {
    await network.start();
    const observed = await body(network);
    await network.stop();
    if (crash !== undefined) throw crash;
    succeeded = true;
    return { ...observed, states: network.comparedStates(), loggedErrors: network.loggedErrors() };
  } finally {
    await network.killAndWait();
    process.off('exit', onExit);
    if (succeeded) await network.remove();
    else report(`logs and data are kept in ${network.dir}`);
    await closeSnarkjs();
  }
}
