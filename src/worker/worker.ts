/** Worker lifecycle: creates and connects the components, starts them, and drains them on shutdown. */
import { once } from 'node:events';
import { hostname } from 'node:os';
import { Registry } from 'prom-client';
import { type HttpServer, type Listening, listenHttp } from '../common/http/index.ts';
import {
  BACKEND_ADVICE,
  formatMs,
  fromHex,
  isLoopback,
  type Logger,
  OUT_OF_SERVICE,
  plural,
  SLOTS_MAX,
  TUNING_NOTE_CODES,
  untilAborted,
  type WorkerHealth,
  ZkraftError,
} from '../common/index.ts';
import { createRegistry, recordCertificateExpiry, registerMetrics } from '../common/metrics/index.ts';
import { DEFAULT_SETTINGS, type Settings } from '../config/index.ts';
import { loadCircuit } from '../prover/internal.ts';
import { provingMemoryBytes, readBudget } from './budget.ts';
import { Circuits } from './circuits/circuits.ts';
import { Preloader, preloadKeys } from './circuits/preload.ts';
import { type Clock, sleep, systemClock } from './clock.ts';
import { createWorkerHttp } from './health/http.ts';
import { WORKER_METRICS, type WorkerMetrics } from './health/metrics.ts';
import { Monitor, SAMPLE_MS } from './health/monitor.ts';
import { Tuning } from './health/tuning.ts';
import type { Connection } from './link/connection.ts';
import { Link } from './link/link.ts';
import { taskLogFields } from './link/report.ts';
import { openWorkerKey } from './link/worker-key.ts';
import { checkOptions, LIMITS, type WorkerAccess, type WorkerOptions } from './options.ts';
import { BackendTester } from './tasks/backend-tester.ts';
import { AssignmentIntake } from './tasks/intake.ts';
import { Reporter } from './tasks/result-reporter.ts';
import { TaskRunner } from './tasks/task-runner.ts';

/** Maximum number of circuits that coordinators accept in each list of a heartbeat. */
const LOADED_CIRCUITS_MAX = 256;
const HOST_NAME_CHARS_MAX = 128;
/** The unneeded slots that a worker may go on offering, as a part of those that it needs beyond its threads. */
const SLOTS_SURPLUS_MAX = 0.5;
/** Time after which the worker reports ready even if it has not finished preloading keys. */
const PRELOAD_MS_MAX = 120_000;
/**
 * Time after which large downloads start even if the worker has not finished preloading keys. They wait because small
 * tasks need the preloaded keys, and workers that start together often share CPUs.
 */
const PRELOAD_ALONE_MS = 10_000;
/** Time for which a stopping worker waits for a leader to accept its last proofs. It covers a coordinator's restart. */
const DELIVERY_MS_MAX = 60_000;

export interface Worker extends AsyncDisposable {
  readonly id: string;
  /** Base URL of the health and metrics endpoints, if they are enabled. */
  readonly httpUrl: string | undefined;
  /**
   * Resolves when the worker has stopped. Rejects if `worker.register_retries` is exhausted, if another process keeps using the
   * worker's ID, if the worker is revoked, or if a coordinator refuses the ID or credentials before the worker has ever
   * registered. Also rejects, after the worker has returned its tasks, if `testBackend` keeps failing.
   */
  readonly done: Promise<void>;
  /**
   * Resolves when the worker has loaded its usual keys and is registered with a leader that accepts its version. A drained
   * worker counts, because it is released only after its restart. Never settles if the worker stops first.
   */
  readonly ready: Promise<void>;
  state(): WorkerHealth;
  /** Updates the certificate expiry metric after a renewal. Open connections keep their certificate. */
  recordCertificate(pem: string): void;
  /**
   * Drains and stops the worker. The worker returns the tasks that it has not started, takes up to `worker.drain_timeout`
   * to finish and deliver the others, and aborts and returns any that remain. It then waits up to `flushMs` for a
   * leader to acknowledge its reports and its shutdown. The tasks of reports that remain unacknowledged are assigned again.
   */
  close(): Promise<void>;
  /** Stops without waiting for running tasks or acknowledgements, even if a drain is in progress. */
  abort(): Promise<void>;
}

/** Starts a worker, without waiting for it to register. Rejects if an option is invalid or the HTTP port is in use. */
export async function startWorker(options: WorkerOptions): Promise<Worker> {
  checkOptions(options);
  const workerKey = await openWorkerKey(options.keyDir, options.logger);
  const worker = new RunningWorker({ ...DEFAULT_SETTINGS, ...LIMITS, ...options }, workerKey);
  await worker.start();
  return worker;
}

type CompleteOptions = WorkerOptions & Settings & typeof LIMITS;

class RunningWorker implements Worker {
  readonly id: string;
  readonly done: Promise<void>;
  readonly ready: Promise<void>;
  readonly #options: CompleteOptions;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #link: Link;
  readonly #circuits: Circuits;
  readonly #tasks: TaskRunner;
  readonly #preloader: Preloader;
  readonly #tester: BackendTester | undefined;
  readonly #intake: AssignmentIntake;
  readonly #reporter: Reporter;
  readonly #abort = new AbortController();
  readonly #stopPreloading = new AbortController();
  readonly #allowLargeDownloads = new AbortController();
  readonly #http: HttpServer | undefined;
  /** Number of assignments that the threads prove at once. */
  readonly #concurrency: number;
  readonly #slots: { now: number; readonly least: number; peak: number };
  readonly #registry: Registry;
  readonly #monitor: Monitor;
  readonly #tuning: Tuning;
  readonly #startedMs: number;
  #sampler: NodeJS.Timeout | undefined;
  #listening: Listening | undefined;
  #closing: Promise<void> | undefined;
  /** The failed test because of which the worker stops. */
  #backendError: ZkraftError | undefined;
  #isPreloaded = false;
  #resolveReady: () => void = () => undefined;
  #resolveDone: () => void = () => undefined;
  #rejectDone: (error: unknown) => void = () => undefined;

  constructor(options: CompleteOptions, workerKey: string) {
    const { id, logger, prover } = options;
    this.id = id;
    this.#options = options;
    this.#clock = options.clock ?? systemClock;
    this.#logger = logger;
    this.#concurrency = options.concurrency ?? Math.min(prover.threads, readBudget().concurrency);
    const slots = this.#wantedSlots();
    this.#slots = { now: slots, least: slots, peak: slots };
    this.done = new Promise((resolve, reject) => {
      this.#resolveDone = resolve;
      this.#rejectDone = reject;
    });
    this.done.catch(() => undefined);
    this.ready = new Promise((resolve) => {
      this.#resolveReady = resolve;
    });
    const clock = this.#clock;
    this.#startedMs = clock.nowMs();
    this.#monitor = new Monitor(options.healthLogger ?? logger, options.onHealth);
    const random = options.random ?? Math.random;
    const backoff = options.backoff;
    const shared = { clock, random, backoff, logger };
    // `createRegistry` starts timers that sample the process, so skip it if there is no HTTP port to serve the metrics.
    const registry = options.httpPort === undefined ? new Registry() : createRegistry('worker');
    this.#registry = registry;
    const metrics: WorkerMetrics = registerMetrics(registry, WORKER_METRICS, () => {
      metrics.set('worker_tasks_running', this.#tasks.running);
      metrics.set('worker_tasks_queued', this.#tasks.queued);
      metrics.set('worker_slots', this.#slots.now);
      metrics.set('worker_reports_pending', this.#reporter.outbox.size);
      const health = this.state();
      metrics.set('worker_connected', Number(health.connected));
      metrics.set('worker_threads', health.threads);
      metrics.set('worker_threads_busy', health.busy_threads);
      metrics.set('worker_info', 1, { backend: health.backend, kernel: health.kernel ?? '', version: health.version });
      metrics.set('worker_memory_offered_bytes', health.memory_bytes);
      metrics.set('worker_memory_reserved_bytes', health.memory_used_bytes);
      for (const note of TUNING_NOTE_CODES) metrics.set('worker_note', Number(health.notes.includes(note)), { note });
      for (const state of ['active', 'ejected', ...OUT_OF_SERVICE])
        metrics.set('worker_state', Number(state === health.state), { state });
    });
    this.#link = new Link(
      {
        ...shared,
        workerId: id,
        addresses: options.coordinatorAddresses,
        memoryBytes: options.memoryBytes ?? provingMemoryBytes(this.#concurrency),
        chunkMax: options.chunkMax,
        backends: [{ name: prover.backend, device: prover.device ?? '' }],
        softwareVersion: options.softwareVersion,
        hostName: (options.hostName ?? hostname()).slice(0, HOST_NAME_CHARS_MAX),
        heartbeatIntervalMs: options['worker.heartbeat_interval'],
        registerRetries: options['worker.register_retries'],
        workerKey,
        unjoinedDir: options.unjoinedDir,
        access: () => this.#access(),
        allowPlaintext: options['worker.allow_plaintext'],
        rejoin: options.rejoin,
        previousProcessDied: options.previousProcessDied,
      },
      {
        heldLeases: () => this.#intake.heldLeases(),
        cachedCircuits: () => this.#circuits.cachedCircuits(),
        loadedCircuits: () => (prover.loadedCircuits ?? []).slice(-LOADED_CIRCUITS_MAX).map(fromHex),
        preparations: () =>
          this.#tasks
            .awaitedCircuits()
            .slice(0, LOADED_CIRCUITS_MAX)
            .map((digest) => ({
              manifestDigest: fromHex(digest),
              downloadedBytes: BigInt(this.#circuits.downloadedBytes(digest)),
            })),
        preloadResults: () => this.#preloader.results(),
        onPreloads: (preloads) => this.#preloader.follow(preloads),
        figures: () => this.state(),
        backendProblem: () => {
          if (this.#tester?.isFailing) return 'test_failed';
          return prover.gpuFailure ? 'gpu_stopped' : undefined;
        },
        slots: () => this.#slots,
        onAssignment: (assignment, connection) => this.#intake.receive(assignment, connection),
        onCancellation: ({ lease, reason }) => {
          if (lease !== undefined) this.#intake.revoke(lease, reason === 'preempted' ? reason : 'cancelled', reason);
        },
        onDrop: (leases) => {
          for (const lease of leases) this.#intake.revoke(lease, 'dropped');
        },
        onReconnect: () => metrics.add('worker_reconnects_total'),
        onRestored: () => this.#reporter.forgetFinished(this.#intake.heldLeases()),
        onHeartbeat: (lagMs, acknowledged) => {
          metrics.add('worker_heartbeats_total', { acknowledged: acknowledged ? 'yes' : 'no' });
          metrics.time('worker_heartbeat_lag_seconds', lagMs);
        },
      },
    );
    this.#tuning = new Tuning({
      threads: prover.threads,
      offeredBytes: this.#link.memoryBytes,
      readCpuUse: options.readCpuUse,
      hasUnusedNative: options.hasUnusedNative ?? false,
    });
    const connected = (signal: AbortSignal): Promise<Connection> => this.#link.connected(signal);
    this.#circuits = new Circuits({
      ...shared,
      artifacts: options.artifacts,
      cacheBytesMax: options['worker.cache_bytes_max'],
      loadedMax: options['zkp.compile_cache_size'],
      loadCircuit: options.loadCircuit ?? loadCircuit,
      connected,
      onFetched: (bytes) => metrics.add('worker_artifact_fetched_bytes_total', {}, bytes),
      afterPreload: once(this.#allowLargeDownloads.signal, 'abort'),
    });
    this.#reporter = new Reporter({
      ...shared,
      connected,
      prover,
      metrics,
      currentConnection: () => this.#link.current,
      isActive: (key) => this.#tasks.has(key),
      tasksAhead: (epoch) => this.#tasks.tasksAhead(epoch),
    });
    this.#tester =
      options.testBackend &&
      new BackendTester({
        test: options.testBackend,
        isProving: () => this.#tasks.isProving,
        onChange: () => this.#link.announce(),
        onBroken: (error) => {
          logger.error({ code: error.code }, 'returning all tasks and stopping, because the backend cannot prove');
          this.#backendError = error;
          void this.close();
        },
        clock,
        logger,
      });
    this.#tasks = new TaskRunner({
      // The leader can lend a spare slot to an owner whose task would otherwise wait for long proofs.
      concurrency: () => this.#slots.now + 1,
      // The leader may have filled slots that the worker no longer offers.
      queueMax: () => options.queueMax + this.#slots.peak - this.#slots.now,
      prover,
      tester: this.#tester,
      circuit: (name, signal) => this.#circuits.get(name, signal),
      downloadedAtMs: (circuit) => this.#circuits.downloadedAtMs(circuit),
      clock,
      onStart: (task) =>
        this.#logger.debug({ circuit: task.circuit.circuitId, ...taskLogFields(task) }, 'generating a proof'),
      onLongRunning: (task) => this.#reporter.reportStart(task),
      onEnd: (task, result, expectsMore) => this.#reporter.reportResult(task, result, expectsMore),
      onStageMs: (stage, ms) => metrics.time('worker_stage_duration_seconds', ms, { stage }),
    });
    this.#preloader = new Preloader({
      ...shared,
      circuits: this.#circuits,
      prover,
      tasks: this.#tasks,
      onResult: () => this.#link.announce(),
    });
    this.#intake = new AssignmentIntake({
      workerId: id,
      taskTimeoutMs: options['worker.task_timeout'],
      tasks: this.#tasks,
      reporter: this.#reporter,
      clock,
      logger,
    });
    this.#http =
      options.httpPort === undefined
        ? undefined
        : createWorkerHttp({
            isLocal: isLoopback(options['metrics.host']),
            logger,
            registry: options['metrics.enabled'] ? registry : undefined,
            metricsPath: options['metrics.path'],
            health: () => this.state(),
            isPreloaded: () => this.#isPreloaded,
          });
  }

  #access(): WorkerAccess {
    const access = this.#options.access?.() ?? {};
    if (access.certificate !== undefined) this.recordCertificate(access.certificate);
    return access;
  }

  recordCertificate(pem: string): void {
    recordCertificateExpiry(this.#registry, 'grpc', pem);
  }

  get httpUrl(): string | undefined {
    return this.#listening?.url;
  }

  async start(): Promise<void> {
    const { 'metrics.host': httpHost, httpPort, mayMoveHttpPort, coordinatorAddresses } = this.#options;
    const http = this.#http;
    if (http !== undefined && httpPort !== undefined) {
      const listen = (port: number) => listenHttp(http, { host: httpHost, port, portSetting: 'metrics.port' });
      this.#listening = await listen(httpPort).catch((error: unknown) => {
        if (mayMoveHttpPort && ZkraftError.from(error).code === 'port_in_use') return listen(0);
        throw error;
      });
    }
    await this.#circuits.scanCache();
    this.#logger.info(
      {
        coordinators: coordinatorAddresses,
        threads: this.#options.prover.threads,
        slots: this.#slots.now,
        backend: this.#options.prover.backend,
        kernel: this.#options.prover.kernel,
      },
      'worker started',
    );
    this.#options.steps?.begin('connecting to the leader');
    void this.#link.run().catch((error) => {
      const { code, message } = ZkraftError.from(error);
      (this.#options.healthLogger ?? this.#logger).error({ code }, message);
      this.#rejectDone(error);
      void this.abort();
    });
    void this.#preload();
    this.#sample();
    this.#sampler = setInterval(() => this.#sample(), SAMPLE_MS).unref();
  }

  /** A backend that proves beside the threads, as on a GPU, needs more slots than threads. */
  #wantedSlots(): number {
    const { slots, threads } = this.#options.prover;
    return Math.min(SLOTS_MAX, this.#concurrency + Math.max(0, slots - Math.max(1, threads)));
  }

  /** Follows the prover's demand for slots. Each change costs a Raft entry, so a small surplus is kept. */
  #resize(): void {
    const slots = this.#slots;
    const wanted = this.#wantedSlots();
    const surplusMax = SLOTS_SURPLUS_MAX * (wanted - this.#concurrency);
    if (slots.now >= wanted && slots.now - wanted <= surplusMax) return;
    slots.now = wanted;
    slots.peak = Math.max(slots.peak, wanted);
    this.#tasks.startQueued();
    this.#link.announce();
  }

  #sample(): void {
    this.#resize();
    this.#tuning.sample({
      atMs: this.#clock.nowMs(),
      busyMs: this.#tasks.busyMs,
      provingBytes: this.#provingBytes(),
    });
    const health = this.state();
    // The leader sees the worker as active while it still loads its keys. Announce that state after the last step.
    const isLoading = !this.#isPreloaded && ['active', 'drained'].includes(health.state);
    this.#monitor.sample(isLoading ? { ...health, state: 'starting' } : health, this.#clock.nowMs());
    // A worker may wait for a leader for hours, and reminders would push the remedy off the screen.
    const cannotConnect = !health.connected && health.remedy !== null;
    if (this.#isPreloaded || cannotConnect) this.#options.steps?.end();
    if (this.#isPreloaded && health.connected && !['incompatible', 'stopping'].includes(health.state))
      this.#resolveReady();
  }

  /** The leader assigns built-in circuits by an estimate, which can fill the offer before the prover does. */
  #provingBytes(): number {
    const { memoryBytes, idleKeyBytes } = this.#options.prover.usage;
    let estimatedBytes = 0;
    for (const [digest, tasks] of this.#tasks.countByCircuit())
      estimatedBytes += this.#circuits.estimatedBytes(digest, Math.min(tasks, this.#slots.now));
    return Math.max(estimatedBytes, memoryBytes - idleKeyBytes);
  }

  async #preload(): Promise<void> {
    const {
      prover,
      preloadCircuits: circuitsMax = 0,
      memoryBytes = provingMemoryBytes(this.#concurrency),
    } = this.#options;
    const stop = this.#stopPreloading;
    const leader = await this.#link.connected().catch(() => undefined);
    if (leader === undefined) return;
    if (circuitsMax > 0) {
      const options = { circuitsMax, bytesMax: memoryBytes / 2, circuits: this.#circuits, prover, leader };
      const cancelTimeout = this.#clock.after(PRELOAD_MS_MAX, () => stop.abort());
      const cancelRelease = this.#clock.after(PRELOAD_ALONE_MS, () => this.#allowLargeDownloads.abort());
      await preloadKeys({ ...options, logger: this.#logger, steps: this.#options.steps }, stop.signal);
      cancelTimeout();
      cancelRelease();
    }
    this.#allowLargeDownloads.abort();
    this.#isPreloaded = true;
    this.#preloader.start();
    if (this.#closing === undefined) this.#sample();
  }

  state(): WorkerHealth {
    const { prover, softwareVersion } = this.#options;
    const { condition, current, term, memoryBytes } = this.#link;
    const { usage } = prover;
    return {
      worker_id: this.id,
      ...condition,
      ...(condition.state === 'stopping' && { reason: this.#describeDrain() }),
      ...(this.#tester?.isFailing && { ...BACKEND_ADVICE.test_failed, state: this.#closing ? 'stopping' : 'paused' }),
      version: softwareVersion,
      backend: prover.backend,
      ...(prover.kernel && { kernel: prover.kernel }),
      connected: current !== undefined && condition.state !== 'disconnected',
      coordinator: current?.address ?? null,
      term: Number(term),
      draining: this.#tasks.draining || condition.state === 'drained',
      running: this.#tasks.running,
      queued: this.#tasks.queued,
      slots: this.#slots.now,
      threads: prover.threads,
      busy_threads: usage.busyThreads,
      ...this.#tuning.figures,
      memory_bytes: memoryBytes,
      memory_used_bytes: Math.round(usage.memoryBytes),
      proofs_completed: this.#reporter.totals.completed,
      ...(prover.backend === 'webgpu' && {
        proofs_on_gpu: this.#reporter.totals.onGpu,
        gpu_adapter: prover.device ?? '',
      }),
      ...(prover.gpuFailure && { gpu_failure: prover.gpuFailure }),
      proofs_failed: this.#reporter.totals.failed,
      proofs_per_minute: this.#monitor.proofsPerMinute,
      uptime_seconds: Math.floor((this.#clock.nowMs() - this.#startedMs) / 1_000),
      busy_seconds: Math.round(this.#tasks.busyMs) / 1_000,
      reports_pending: this.#reporter.outbox.size,
    };
  }

  #describeDrain(): string {
    const proofs = this.#tasks.leases().length;
    const reports = this.#reporter.outbox.size;
    if (proofs + reports === 0) return 'The worker is shutting down.';
    const goal = proofs > 0 ? plural(proofs, 'running proof') : `the leader to accept ${plural(reports, 'result')}`;
    const limit = formatMs(this.#options['worker.drain_timeout']);
    return `The worker is shutting down, and waits for ${goal} (worker.drain_timeout is ${limit}). A second signal stops it at once.`;
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  abort(): Promise<void> {
    this.#abort.abort();
    return this.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#logger.info(
      { running: this.#tasks.running, queued: this.#tasks.queued },
      'the worker is shutting down and accepts no new tasks',
    );
    this.#stopPreloading.abort();
    this.#preloader.close();
    this.#options.steps?.end();
    const testEnded = this.#tester?.close();
    const announced = this.#link.drain();
    const { outbox } = this.#reporter;
    await this.#withTimeout(this.#options['worker.drain_timeout'], async (signal) => {
      await this.#tasks.drain(signal);
      if (outbox.hasProofs || this.#backendError)
        await this.#withTimeout(DELIVERY_MS_MAX, (limit) => outbox.drained(limit), signal);
    });
    const tasks = this.#tasks.leases().length;
    if (tasks > 0 && !this.#abort.signal.aborted)
      this.#logger.warn(
        { tasks },
        'returning unfinished tasks to the leader; raise worker.drain_timeout to finish such tasks',
      );
    this.#tasks.releaseAll();
    // Aborted tasks queue their reports asynchronously, so wait for the tasks before waiting for the outbox.
    await this.#withTimeout(this.#options.flushMs, async (signal) => {
      await this.#tasks.drain(signal);
      await this.#reporter.outbox.drained(signal);
      // Only the heartbeat tells the leader of a failed test, and that the worker has not crashed.
      await untilAborted(Promise.all([testEnded, announced]), signal).catch(() => {});
    });
    this.#reporter.outbox.close();
    this.#circuits.close();
    this.#link.close();
    clearInterval(this.#sampler);
    await this.#http?.close();
    this.#monitor.summarize(this.state());
    this.#logger.info({ unreported: this.#reporter.outbox.size }, 'worker stopped');
    if (this.#backendError) this.#rejectDone(this.#backendError);
    else this.#resolveDone();
  }

  /** Runs `work` with a signal that is aborted after `ms`, or as soon as `outer` is. */
  async #withTimeout(
    ms: number,
    work: (signal: AbortSignal) => Promise<void>,
    outer = this.#abort.signal,
  ): Promise<void> {
    const limit = new AbortController();
    const finished = new AbortController();
    const expire = (): void => limit.abort();
    if (outer.aborted) expire();
    outer.addEventListener('abort', expire, { once: true });
    void sleep(this.#clock, ms, finished.signal).then(expire);
    await work(limit.signal);
    finished.abort();
    outer.removeEventListener('abort', expire);
  }
}
