/**
 * A test network of separate processes: PostgreSQL, three coordinators, up to three gateways and two workers.
 *
 * The services have the settings and certificates of `zkraft cluster up`. The test takes the place of that command's
 * supervisor, so it decides when each component runs. Ports and directories stay the same across restarts. Data and logs
 * are stored in one temporary directory.
 */
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Client as PgClient } from 'pg';
import { stringify } from 'yaml';
import { ERROR_TABLE, isErrorCode } from '../../../src/common/index.ts';
import { DEFAULT_SETTINGS } from '../../../src/config/index.ts';
import { ensureCertificates } from '../../../src/dev/cluster/certificates.ts';
import { type ClusterPorts, type PlannedProcess, planCluster } from '../../../src/dev/cluster/plan.ts';
import { memoryTuning, waitForVoters } from '../../../src/dev/cluster/up.ts';
import { merkleCircuitId } from '../../../src/prover/internal.ts';
import { migrate, openStore } from '../../../src/store/index.ts';
import { start } from '../cli.ts';
import { encryptionKeys } from '../encryption.ts';
import { freePorts } from '../free-port.ts';
import { putBuiltInKeys } from '../shared-keys.ts';
import { closeSnarkjs } from '../snarkjs-oracle.ts';
import {
  COORDINATORS,
  type Component,
  type ComponentName,
  EXIT_UNREACHABLE,
  PostgresComponent,
  ServiceComponent,
  WORKERS,
} from './components.ts';
import { PeerLinks, peerHost } from './peer-links.ts';
import type { TestProcess } from './process.ts';
import { ReplicatedPostgres } from './replicated-postgres.ts';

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
  /** Whether the services keep their default settings. The network then has no workers, partitions or failpoints. */
  readonly production?: boolean;
  /** Number of gateways. Defaults to 1. */
  readonly gateways?: 1 | 2 | 3;
  /** Whether PostgreSQL has a synchronous standby. The services then get a URL with both hosts. */
  readonly standby?: boolean;
  /** Additional or overriding flags for all gateways. */
  readonly gateway?: Flags;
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
  // The Raft port must not listen on 0.0.0.0, where it would conflict with the proxies on other loopback addresses.
  'coordinator-grpc-host': '127.0.0.1',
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
/** The `NODE_OPTIONS` that every coordinator needs. */
export const COORDINATOR_PRELOADS = ['./peer-names.mjs', './many-attempts.js']
  .map((path) => `--import ${new URL(path, import.meta.url).href}`)
  .join(' ');
/** Number of ports for three gateways, three coordinators with three ports each, and two workers. */
const PORTS = 14;
const QUERY_LIMIT_MS = 15_000;
const HEALTH_LIMIT_MS = 3_000;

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
  readonly postgres: PostgresComponent | ReplicatedPostgres;
  readonly components: ReadonlyMap<ComponentName, Component>;
  readonly #options: NetworkOptions;
  readonly #ports: ClusterPorts;
  readonly #plan: readonly PlannedProcess[];
  readonly #overrides = new Map<string, { readonly flags: Flags; readonly env: NodeJS.ProcessEnv }>();
  readonly #commands: TestProcess[] = [];
  /** Aborted by `killAndWait`, so that a pending restart cannot leave a process running. */
  readonly #closed = new AbortController();
  readonly #onExit = (): void => void this.killAndWait();
  #links: PeerLinks | undefined;

  private constructor(dir: string, first: number, options: NetworkOptions) {
    const ports = { gateway: first, grpc: first + 3, http: first + 6, raft: first + 9, worker: first + 12 };
    const shape = options.production
      ? { workers: 0, raftTimeout: `${DEFAULT_SETTINGS['coordinator.raft.election_timeout']}ms` }
      : { workers: WORKERS.length, raftTimeout: RAFT_TIMEOUT };
    const plan = planCluster({ dir, ports, coordinators: COORDINATORS.length, workerConcurrency: 1, ...shape });
    const gateway = plan.find(({ kind }) => kind === 'gateway') as PlannedProcess;
    for (let i = 1; i < (options.gateways ?? 1); i++) {
      const port = ports.gateway + i;
      plan.push({
        ...gateway,
        name: `gateway-${i + 1}`,
        url: `http://127.0.0.1:${port}`,
        settings: { ...gateway.settings, server: { port } },
      });
    }
    this.dir = dir;
    this.#options = options;
    this.#ports = ports;
    this.#plan = plan;
    this.gatewayUrl = gateway.url;
    this.gatewayUrls = plan.filter(({ kind }) => kind === 'gateway').map(({ url }) => url);
    this.postgres = new (options.standby ? ReplicatedPostgres : PostgresComponent)(
      join(dir, 'postgres'),
      this.#closed.signal,
    );
    const services = plan.map(
      (planned) =>
        new ServiceComponent(planned.name as ComponentName, () => this.#spawn(planned), options.onUnexpectedExit),
    );
    this.components = new Map([this.postgres, ...services].map((component) => [component.name, component]));
    process.once('exit', this.#onExit);
  }

  /** Allocates the directory and ports without starting any process. The network is killed when this process exits. */
  static async prepare(options: NetworkOptions): Promise<Network> {
    const first = await freePorts(PORTS);
    const dir = mkdtempSync(join(tmpdir(), 'zkraft-scenario-'));
    // Make the directory accessible to all users, because PostgreSQL runs as another user when the tests run as root.
    chmodSync(dir, 0o755);
    return new Network(dir, first, options);
  }

  /** Starts all components and waits for the cluster to form. */
  async start(): Promise<void> {
    await this.startCoordinators();
    const others = [...this.components.values()].filter(({ isRunning }) => !isRunning);
    await Promise.all(others.map((component) => component.start()));
    await this.untilFormed();
  }

  /** Starts PostgreSQL, publishes the keys and starts the coordinators, without waiting for a cluster to form. */
  async startCoordinators(): Promise<void> {
    await this.postgres.start();
    await migrate({ connectionString: this.connectionString }, 'up');
    await this.#publishKeys();
    await ensureCertificates(this.dir, this.#plan, new Date());
    if (!this.#options.production) this.#links = await PeerLinks.open(COORDINATORS.map((_, i) => this.#ports.raft + i));
    await Promise.all(COORDINATORS.map((name) => this.component(name).start()));
  }

  /** Returns the path of the file that enables a failpoint (an injected fault) in a coordinator or in the workers. */
  failpointOf(name: ComponentName | 'workers'): string {
    return join(this.dir, `${name}.failpoint`);
  }

  /** The URL of the current primary. */
  get connectionString(): string {
    return this.postgres.connectionString;
  }

  /** The URL that the services use. With a standby, it lists both hosts, which a plain `pg` client cannot read. */
  get databaseUrl(): string {
    return this.postgres instanceof ReplicatedPostgres ? this.postgres.url : this.connectionString;
  }

  /** The primary and its standby. Throws unless the network has the option `standby`. */
  get replicated(): ReplicatedPostgres {
    if (this.postgres instanceof ReplicatedPostgres) return this.postgres;
    throw new Error('the network has no standby');
  }

  /**
   * Sets flag and environment overrides for a service. They replace any
   * earlier overrides and take effect at the component's next start.
   */
  configure(name: ComponentName, flags: Flags, env: NodeJS.ProcessEnv = {}): void {
    this.#overrides.set(name, { flags, env });
  }

  /** Returns the gRPC address at which a coordinator serves workers. */
  grpcAddress(name: (typeof COORDINATORS)[number]): string {
    return `127.0.0.1:${this.#ports.grpc + COORDINATORS.indexOf(name)}`;
  }

  /** Returns a coordinator's Raft address, bypassing the partition proxies. */
  raftAddress(name: (typeof COORDINATORS)[number]): string {
    return `127.0.0.1:${this.#ports.raft + COORDINATORS.indexOf(name)}`;
  }

  coordinatorUrl(name: (typeof COORDINATORS)[number]): string {
    return `http://127.0.0.1:${this.#ports.http + COORDINATORS.indexOf(name)}`;
  }

  /** Returns a zkraft service, with access to its PID and `ready` event. */
  command(name: Exclude<ComponentName, 'postgres'>): ServiceComponent {
    return this.component(name) as ServiceComponent;
  }

  /** Starts a CLI command that logs to `NAME.log`. Killing the network also kills the command. */
  startCli(name: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): TestProcess {
    this.#closed.signal.throwIfAborted();
    const command = start(args, env, { logFile: join(this.dir, `${name}.log`) });
    this.#commands.push(command);
    return command;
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

  /** The pairs of coordinators, such as `1-3`, whose proxy is not listening. */
  get closedLinks(): readonly string[] {
    return this.#links?.closed ?? [];
  }

  healPartition(): void {
    this.#links?.heal();
  }

  /** Runs one SQL statement on a new database connection, with a timeout. */
  async query<Row extends object>(text: string, values: readonly unknown[] = []): Promise<Row[]> {
    const client = new PgClient({
      connectionString: this.postgres.connectionString,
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

  /** Counts unfinished tasks, except those of `ignoredOwners`. Rejects if the database is unavailable. */
  async unfinishedTasks(ignoredOwners: readonly string[] = []): Promise<number> {
    const count = `SELECT count(*)::int AS open FROM tasks
      WHERE status NOT IN ('completed', 'failed', 'cancelled') AND owner <> ALL($1)`;
    const [row] = await this.query<{ open: number }>(count, [ignoredOwners]);
    return row?.open ?? 0;
  }

  /**
   * Kills all processes at once, and then waits for them to exit. The network cannot be restarted afterwards.
   */
  async killAndWait(): Promise<void> {
    this.#closed.abort(new Error('the network has been killed'));
    process.off('exit', this.#onExit);
    this.#links?.close();
    await Promise.all([...this.components.values(), ...this.#commands].map((running) => running.kill()));
  }

  /** Stops all components gracefully, the database last. Rejects if any component does not exit with code 0. */
  async stop(): Promise<void> {
    const gateways = [...this.components.keys()].filter((name) => name.startsWith('gateway'));
    for (const name of [...WORKERS, ...gateways, ...COORDINATORS, 'postgres'] as const)
      await this.components.get(name)?.stop();
  }

  /**
   * Returns the service log lines that have level `fatal` or error code `internal`, or in which a leader rejects its
   * database. It omits the failed starts that a component repeats.
   * The component itself reports an exit after its start.
   */
  loggedErrors(): string[] {
    return readdirSync(this.dir)
      .filter((name) => name.endsWith('.log'))
      .flatMap((name) =>
        readFileSync(join(this.dir, name), 'utf8')
          .split('\n')
          .filter(
            (line) => line.startsWith('{') && /"level":"fatal"|"code":"internal"|cannot serve as leader/.test(line),
          )
          .filter((line) => !isRetriedStart(line))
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
    await this.postgres.remove();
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
    await waitForVoters(
      COORDINATORS.map((name) => this.coordinatorUrl(name)),
      this.#closed.signal,
    );
    if (this.#links?.connections === 0)
      throw new Error('Raft traffic bypasses the proxies, so partitions would have no effect');
  }

  /** Starts a service with its planned settings. Flags take precedence over those. */
  #spawn(planned: PlannedProcess): TestProcess {
    const { name, kind, settings } = planned;
    const config = join(this.dir, `${name}.yaml`);
    writeFileSync(config, stringify(settings));
    const usual = this.#flagsAndEnvOf(planned);
    const overrides = this.#overrides.get(name);
    const flags = Object.entries({ config, ...usual.flags, ...overrides?.flags });
    const args = [kind, ...flags.flatMap(([flag, value]) => [`--${flag}`, value]), '--json'];
    return this.startCli(name, args, { ...usual.env, ...overrides?.env });
  }

  /** Returns what a test network adds to the planned settings of a service. */
  #flagsAndEnvOf({ name, kind }: PlannedProcess): { flags: Flags; env: NodeJS.ProcessEnv } {
    const { env, coordinators, workers, preload = [], workerPreload } = this.#options;
    const database = { DATABASE_URL: this.databaseUrl, ...env };
    if (this.#options.production) return { flags: {}, env: { ...memoryTuning(kind), ...database } };
    switch (kind) {
      case 'gateway':
        return { flags: { 'rate-limit-enabled': 'false', ...this.#options.gateway }, env: database };
      case 'coordinator': {
        const peers = COORDINATORS.map((peer, i) => `${peer}=${peerHost(i + 1)}:${this.#ports.raft + i}`);
        return {
          flags: { ...COORDINATOR_FLAGS, 'coordinator-raft-peers': peers.join(), ...coordinators },
          env: {
            ...database,
            NODE_OPTIONS: [COORDINATOR_PRELOADS, ...preload.map((url) => `--import ${url}`)].join(' '),
            SCENARIO_NODE: name.slice(-1),
            SCENARIO_FAILPOINT: this.failpointOf(name as ComponentName),
          },
        };
      }
      case 'worker':
        return {
          flags: { 'zkp-backend': 'snarkjs', ...workers },
          env: {
            // A worker must not need the master key.
            ZKRAFT_ENCRYPTION_KEY: undefined,
            SCENARIO_FAILPOINT: this.failpointOf('workers'),
            ...(workerPreload !== undefined && { NODE_OPTIONS: `--import ${workerPreload}` }),
          },
        };
    }
  }

  async #publishKeys(): Promise<void> {
    const { depths, circuits = [] } = this.#options;
    const store = await openStore({ encryptionKeys, connectionString: this.connectionString });
    try {
      for (const circuitId of [...depths.map(merkleCircuitId), ...circuits])
        await putBuiltInKeys(store.artifacts, circuitId);
    } finally {
      await store.close();
    }
  }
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
    if (succeeded) await network.remove();
    else report(`logs and data are kept in ${network.dir}`);
    await closeSnarkjs();
  }
}

function isRetriedStart(line: string): boolean {
  const code = /"code":"(\w+)"/.exec(line)?.[1] ?? '';
  return isErrorCode(code) && ERROR_TABLE[code].exit === EXIT_UNREACHABLE;
}
