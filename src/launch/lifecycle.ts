/**
 * Shuts down the services of a process in reverse start order. If one service fails to close or times out, the error is
 * logged and the other services are still closed.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { AbortScope, formatMs, type Logger, withTimeout, type ZkraftError } from '../common/index.ts';

export interface RunningService {
  /** Service name for logs, for example `gateway`. */
  readonly name: string;
  /** Listening addresses by protocol: `http` or `grpc`. */
  readonly addresses: Readonly<Record<string, string>>;
  /** A promise that resolves when the service can do its work. If absent, the service is ready once it has started. */
  readonly ready?: Promise<void>;
  /** Returns the words to print after `ready`, if "is ready" would mislead. */
  readonly readyText?: () => string | undefined;
  /** A promise that rejects on a fatal error, after which the process should exit. */
  readonly done?: Promise<void>;
  /** Timeout for `close`. Defaults to 20 s. */
  readonly closeMsMax?: number;
  /** Stops the service and releases its resources. Idempotent. */
  close(): Promise<void>;
}

/** The variable through which `zkraft cluster up` tells its gateway the cluster's directory, for use in remedies. */
export const CLUSTER_DIR_VARIABLE = 'ZKRAFT_LOCAL_CLUSTER';

const CLOSE_MS_MAX = 20_000;
const RECORD_MS_MAX = 2_000;

export class ServiceStack {
  readonly #services: RunningService[] = [];
  readonly #logger: Logger;
  #closing: Promise<void> | undefined;
  #recorder: ((error: ZkraftError) => Promise<void>) | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  add<T extends RunningService>(service: T): T {
    this.#services.push(service);
    return service;
  }

  /** Adds a resource that has no address, such as a connection pool. */
  addClosable(name: string, close: () => Promise<void>, closeMsMax = CLOSE_MS_MAX): void {
    this.#services.push({ name, addresses: {}, close, closeMsMax });
  }

  /** Sets the function that stores the error with which the process exits, where `zkraft status` finds it. */
  setFailureRecorder(recorder: (error: ZkraftError) => Promise<void>): void {
    this.#recorder = recorder;
  }

  /** Starts to store that error. `close` waits briefly for the write, before it closes anything. */
  recordFailure(error: ZkraftError): void {
    const recorded = this.#recorder?.(error).catch((err) => this.#logger.debug({ err }, 'could not store the error'));
    this.addClosable('failure record', async () => {
      await Promise.race([recorded, sleep(RECORD_MS_MAX, undefined, { ref: false })]);
    });
  }

  close(): Promise<void> {
    this.#closing ??= this.#closeAll();
    return this.#closing;
  }

  async #closeAll(): Promise<void> {
    for (const service of this.#services.reverse()) {
      const startedMs = performance.now();
      try {
        const limitMs = service.closeMsMax ?? CLOSE_MS_MAX;
        await withTimeout(
          service.close(),
          limitMs,
          () => new Error(`closing the component timed out after ${formatMs(limitMs)}`),
        );
        this.#logger.debug(
          { component: service.name, ms: Math.round(performance.now() - startedMs) },
          'component closed',
        );
      } catch (error) {
        this.#logger.error({ component: service.name, err: error }, 'component did not close cleanly');
      }
    }
  }
}

const READY_MS_MAX = 60_000;

/**
 * Waits until the workers of a local network are ready or `signal` is aborted. After a timeout, only logs a warning:
 * the network must keep running, so that an operator can release a quarantined worker.
 */
export async function waitForWorkers(ready: Promise<unknown>, logger: Logger, signal?: AbortSignal): Promise<void> {
  const finished = new AbortScope(signal);
  const timeout = sleep(READY_MS_MAX, undefined, { signal: finished.signal });
  const warn = (): void => logger.warn(`a worker was not ready within ${READY_MS_MAX / 1_000} s; see its log`);
  await Promise.race([ready, timeout.then(warn, () => {})]).finally(() => finished.abort());
}
