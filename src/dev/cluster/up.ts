/**
 * Starts a local cluster for development and fault testing. The cluster has a private PostgreSQL server. The
 * coordinators, the gateway and the workers run as supervised processes. Raft and worker connections use mutual TLS.
 *
 * The cluster directory contains `certs/`, `config/`, `logs/`, `postgres/`, `artifacts/`, `encryption.key` and a data
 * directory for each coordinator and worker.
 */
import { existsSync, readFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parse, stringify } from 'yaml';
import {
  formatMs,
  hideFromGit,
  isPortFree,
  type Logger,
  replaceFile,
  type ServiceExit,
  serviceExitOf,
  ZkraftError,
} from '../../common/index.ts';
import { loadConfig, settingVariables } from '../../config/index.ts';
import { CLUSTER_DIR_VARIABLE, ServiceStack, waitForWorkers } from '../../launch/lifecycle.ts';
import { checkDataFormat, checkDirectoryUnused, createDataDirectory, startDatabase } from '../data-directory.ts';
import { ensureOwnKey } from '../local-access.ts';
import { encryptionKeyFile, settingsFile } from '../local-network.ts';
import { chooseAccount } from '../postgres/account.ts';
import { findBinaries } from '../postgres/binaries.ts';
import { ensureCertificates } from './certificates.ts';
import { killOrphans, raftStates, readClusterRecord, removeRecord, writeRecord } from './control.ts';
import { type ClusterTopology, type PlannedProcess, type ProcessKind, planCluster } from './plan.ts';
import { SupervisedProcess, setNiceness } from './supervisor.ts';

export interface ClusterOptions extends ClusterTopology {
  /** Merkle tree depths for which keys are published during startup. */
  readonly depths: readonly number[];
  /** An artifact directory whose keys are copied instead of being generated again. */
  readonly reusedKeysDir?: string;
  /** Additional settings by process kind. Each top-level section is merged into the one that `planCluster` generates. */
  readonly settings?: Partial<Readonly<Record<ProcessKind, PlannedProcess['settings']>>>;
  /** Command that runs the zkraft CLI: the Node executable and the entry module. */
  readonly main: { readonly command: string; readonly args: readonly string[] };
  readonly logger: Logger;
  /** Interrupts the start. Once the cluster is ready, only `close` stops it. */
  readonly signal?: AbortSignal;
  readonly onProgress?: (fraction: number, stage: string) => void;
}

export interface RunningCluster {
  readonly dir: string;
  readonly gatewayUrl: string;
  /** The key of the cluster's own user, if that user needs one. */
  readonly apiKey: string | undefined;
  readonly databaseUrl: string;
  /** Directory of PostgreSQL's files. It is outside `dir` if the server's account cannot reach `dir`. */
  readonly databaseDir: string | undefined;
  readonly processes: readonly PlannedProcess[];
  /** Returns the PID of the named process, or undefined while the process is not running. */
  readonly pidOf: (name: string) => number | undefined;
  /** Sends SIGKILL to the named process, which is then restarted. */
  readonly kill: (name: string) => void;
  /** A promise that rejects when PostgreSQL cannot be restarted. */
  readonly done: Promise<never>;
  close(): Promise<void>;
}

const FORMATION_TIMEOUT_MS = 60_000;
/** Time for which a worker may drain when the cluster stops. No leader remains to accept a later proof. */
const WORKER_DRAIN_MS = 5_000;
/** Time for which the coordinators keep running when the cluster stops, so that the workers can announce their shutdown. */
const WORKER_HEAD_START_MS = 1_000;
/** Time between SIGTERM and SIGKILL for one process. */
const PROCESS_STOP_MS = 40_000;
const PROCESSES_STOP_MS = PROCESS_STOP_MS + 5_000;
const POLL_INTERVAL_MS = 100;

/**
 * Starts the cluster and waits until the coordinators that start are voters and all workers are ready. Rejects with
 * `already_running`, `port_in_use`, `config_invalid`, `cluster_failed`, `postgres_missing` or `postgres_failed`.
 */
export async function launchCluster(options: ClusterOptions): Promise<RunningCluster> {
  const { logger, signal, main } = options;
  const dir = resolve(options.dir);
  const plan = planCluster({ ...options, dir });
  for (const { kind, settings } of plan) {
    for (const [section, values] of Object.entries(options.settings?.[kind] ?? {}))
      settings[section] = { ...settings[section], ...values };
  }
  const services = new ServiceStack(logger);
  const step = (fraction: number, stage: string): void => {
    signal?.throwIfAborted();
    options.onProgress?.(fraction, stage);
  };
  // Fail before anything is written. The embedded database would make the processes wait for each other.
  findBinaries({ account: chooseAccount(undefined), dataMajor: undefined });
  checkDataFormat(dir, 'dir');
  await clearPreviousRun(dir, logger, signal);
  try {
    checkRaftPortsUnchanged(dir, plan);
    await checkPortsFree(plan);
    await createDataDirectory(dir, 'dir', ['config', 'logs']);
    step(0, 'issuing certificates');
    await ensureCertificates(dir, plan, new Date());
    for (const { name, settings } of plan) {
      await hideFromGit(settingsFile(dir, name));
      await replaceFile(settingsFile(dir, name), stringify(settings, { lineWidth: 0 }));
    }
    const onProgress = (fraction: number, stage: string): void => step(0.02 + 0.78 * fraction, stage);
    const { postgres, store, failed } = await startDatabase(services, { ...options, dir, onProgress });

    const apiKey = await ensureOwnKey(dir, store, loadConfig({ file: settingsFile(dir, 'gateway') }));
    const exits = new Map<string, ServiceExit>();
    const gatewayUrl = plan.find(({ kind }) => kind === 'gateway')?.url ?? '';
    const saveRecord = (): void => {
      const record = {
        pid: process.pid,
        gatewayUrl,
        databaseUrl: postgres.connectionString,
        processes: plan.map(({ name, kind, url }, i) => {
          const pid = processes[i]?.pid;
          const files = { logFile: logFile(dir, name), settingsFile: settingsFile(dir, name) };
          return { name, kind, url, ...files, ...(pid === undefined ? {} : { pid }), exit: exits.get(name) };
        }),
      };
      try {
        writeRecord(dir, record);
      } catch (error) {
        // A write failure, such as a full disk, must not stop supervision.
        logger.warn(
          { err: error },
          'failed to write cluster.json; cluster status and cluster down may use outdated PIDs',
        );
      }
    };
    const processes: SupervisedProcess[] = plan.map((planned) => {
      return new SupervisedProcess({
        name: planned.name,
        command: main.command,
        args: [
          ...[...main.args, planned.kind, '--config', settingsFile(dir, planned.name), '--json'],
          ...['--logging-output', logFile(dir, planned.name)],
        ],
        env: {
          ...environmentWithoutSettings(),
          ...(planned.kind !== 'worker' && memoryTuning(planned.kind)),
          ...(planned.usesDatabase && {
            [CLUSTER_DIR_VARIABLE]: dir,
            DATABASE_URL: postgres.connectionString,
            ZKRAFT_ENCRYPTION_KEY_FILE: encryptionKeyFile(dir),
          }),
        },
        logFile: logFile(dir, planned.name),
        logger,
        onSpawn: (pid) => {
          void setNiceness(pid, planned.kind);
          saveRecord();
        },
        onFailure: (error) => {
          const exit = error && serviceExitOf(error, new Date());
          const previous = exits.get(planned.name);
          if (exit === undefined) exits.delete(planned.name);
          else if (previous?.code === exit.code)
            exits.set(planned.name, { ...exit, firstAt: previous.firstAt ?? previous.at });
          else exits.set(planned.name, exit);
          saveRecord();
          // A coordinator cannot store every error itself: it may have been killed, or have rejected its settings.
          if (exit !== undefined && planned.kind === 'coordinator')
            store.monitoring.recordExit('coordinator', planned.name, exit).catch(() => {});
        },
        stopMsMax: PROCESS_STOP_MS,
        drainMsMax: planned.kind === 'worker' ? WORKER_DRAIN_MS : undefined,
      });
    });
    // Do not wait until the workers have stopped, because each may first wait for its running tasks to finish.
    const stopAll = async (): Promise<void> => {
      const workers = processes.filter((_, i) => plan[i]?.kind === 'worker');
      const others = processes.filter((child) => !workers.includes(child));
      const workersStopped = Promise.all(workers.map((child) => child.stop()));
      await Promise.race([workersStopped, sleep(WORKER_HEAD_START_MS, undefined, { ref: false })]);
      await Promise.all([workersStopped, ...others.map((child) => child.stop())]);
    };
    services.addClosable('processes', stopAll, PROCESSES_STOP_MS);
    signal?.addEventListener('abort', stopAll, { once: true });
    step(0.8, 'starting the coordinators');
    const isCoordinator = (i: number): boolean => plan[i]?.kind === 'coordinator';
    const coordinators = processes.filter((_, i) => isCoordinator(i));
    const others = processes.filter((_, i) => !isCoordinator(i));
    const starts = await Promise.allSettled(coordinators.map((child) => child.start()));
    const failures = starts.flatMap((start) => (start.status === 'rejected' ? [start.reason] : []));
    // The cluster runs without a minority of its coordinators, because only a running cluster can replace them.
    if (failures.length > coordinators.length / 2) throw failures[0];
    for (const child of coordinators) child.keepRunning();
    step(0.9, 'starting the gateway and workers');
    await Promise.all(others.map((child) => child.start()));
    step(0.95, 'waiting for all coordinators to become voters');
    await waitForVoters(
      plan.filter((_, i) => starts[i]?.status === 'fulfilled').map(({ url }) => url),
      signal,
      () => logger.warn('a coordinator has not become a voter; see zkraft status'),
    );
    step(0.98, 'loading the proving keys');
    await waitForWorkers(Promise.all(others.map((child) => child.ready)), logger, signal);
    step(1, 'ready');
    signal?.removeEventListener('abort', stopAll);
    return {
      dir,
      gatewayUrl,
      apiKey,
      databaseUrl: postgres.connectionString,
      databaseDir: postgres.serverDir,
      processes: plan,
      pidOf: (name) => processes.find((_, i) => plan[i]?.name === name)?.pid,
      kill: (name) => processes.find((_, i) => plan[i]?.name === name)?.kill(),
      done: failed,
      close: async () => {
        await services.close();
        removeRecord(dir);
      },
    };
  } catch (error) {
    await services.close();
    if (readClusterRecord(dir)?.pid === process.pid) removeRecord(dir);
    throw error;
  }
}

/**
 * Waits for a leader and for all coordinators to become voters, so that the cluster has its full fault tolerance. If
 * `onIncomplete` is given, a timeout calls it instead of rejecting, provided that there is a leader.
 */
export async function waitForVoters(
  urls: readonly string[],
  signal?: AbortSignal,
  onIncomplete?: () => void,
): Promise<void> {
  const deadlineMs = performance.now() + FORMATION_TIMEOUT_MS;
  for (;;) {
    signal?.throwIfAborted();
    const states = await raftStates(urls);
    if (states.includes('Leader') && states.every((state) => state === 'Leader' || state === 'Follower')) return;
    if (performance.now() > deadlineMs) {
      if (onIncomplete !== undefined && states.includes('Leader')) return onIncomplete();
      const summary = states.map((state) => state ?? 'unavailable').join(', ');
      throw new ZkraftError(
        'cluster_failed',
        `the coordinators did not form a cluster with all of them as voters within ${formatMs(FORMATION_TIMEOUT_MS)} (states: ${summary})`,
        { remedy: 'see logs/ in the cluster directory' },
      );
    }
    await sleep(POLL_INTERVAL_MS);
  }
}

/**
 * Returns this process's environment without the variables for zkraft settings. In a child process, those variables
 * would override the generated configuration files.
 */
function environmentWithoutSettings(): NodeJS.ProcessEnv {
  const names = new Set(settingVariables());
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !names.has(name)));
}

/**
 * Returns environment variables that tune coordinators and gateways, as in the Docker images and the systemd units:
 * - `MALLOC_ARENA_MAX` limits the number of malloc arenas, which saves memory.
 * - `--max-semi-space-size` keeps a gateway's young generation small, which shortens GC pauses. A leader needs a larger
 *   one, or it copies the rows and messages of a large job to the old generation.
 * - `--v8-pool-size` gives V8 one helper thread instead of four. At 200 tasks/s, this option cut p99.9 submit latency
 *   from 73 ms to 62 ms.
 *
 * See also src/launch/gc-tuning.ts.
 */
export function memoryTuning(kind: string): NodeJS.ProcessEnv {
  const semiSpaceMib = kind === 'coordinator' ? 16 : 4;
  const options = `--max-semi-space-size=${semiSpaceMib} --v8-pool-size=1 ${process.env.NODE_OPTIONS ?? ''}`;
  return { MALLOC_ARENA_MAX: process.env.MALLOC_ARENA_MAX ?? '2', NODE_OPTIONS: options.trim() };
}

const logFile = (dir: string, name: string): string => join(dir, 'logs', `${name}.log`);

/** Rejects with `already_running` if a network uses `dir`. Kills any services that a killed supervisor left. */
async function clearPreviousRun(dir: string, logger: Logger, signal: AbortSignal | undefined): Promise<void> {
  await checkDirectoryUnused(dir, 'dir', signal);
  const last = readClusterRecord(dir);
  if (last === undefined) return;
  logger.warn({ dir }, 'the previous cluster was not shut down; stopping its remaining processes');
  await killOrphans(last);
}

/**
 * Throws `config_invalid` if a coordinator's Raft port differs from that of the previous run, because the Raft
 * membership stored on disk still contains the old address.
 */
function checkRaftPortsUnchanged(dir: string, plan: readonly PlannedProcess[]): void {
  for (const { name, settings, kind } of plan) {
    if (kind !== 'coordinator' || !existsSync(join(dir, name, 'raft')) || !existsSync(settingsFile(dir, name)))
      continue;
    // These settings can name paths that no longer exist, which `parseYaml` would refuse if they are folded.
    const before: typeof settings = parse(readFileSync(settingsFile(dir, name), 'utf8'));
    const portOf = (values: typeof settings): unknown =>
      (values.coordinator as { raft?: { raft_port?: unknown } } | undefined)?.raft?.raft_port;
    if (portOf(before) === portOf(settings)) continue;
    throw new ZkraftError(
      'config_invalid',
      `the Raft port of ${name} in ${dir} cannot change from ${portOf(before)} to ${portOf(settings)}`,
      { field: 'first-port', remedy: 'use the previous --first-port or another --dir' },
    );
  }
}

/** Checks all ports up front, so that a conflict is reported before any process starts. */
async function checkPortsFree(plan: readonly PlannedProcess[]): Promise<void> {
  for (const { name, ports } of plan) {
    for (const port of ports) {
      if (await isPortFree(port)) continue;
      throw new ZkraftError('port_in_use', `port ${port}, required by ${name}, is in use`, {
        field: 'first-port',
        remedy: 'stop its user, such as zkraft dev, or choose other ports with --first-port',
      });
    }
  }
}
