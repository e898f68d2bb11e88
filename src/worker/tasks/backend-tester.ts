/**
 * Decides when a running worker tests its backend, and when the backend counts as broken. See
 * docs/design/worker.md#testing-the-backend.
 */
import { type Logger, ZkraftError } from '../../common/index.ts';
import { type Clock, sleep } from '../clock.ts';

/**
 * The interval after a test that ends beside running proofs, so that tests take little of their CPU time. It is a multiple
 * of the test's duration, with a limit that keeps reports within their deadlines.
 */
const SPACING = { factor: 10, msMax: 30_000 };
/** Time for which tests must fail while nothing else is proved. It lets a resident prover that a task crashed restart. */
const CONFIRMATION_MS = 10_000;
const RETRY_MS = 2_000;
/** Least delay of a test, so that the tasks that fail together share it. */
const GATHER_MS = 100;

export interface BackendTesterOptions {
  /** Rejects if the backend does not work. It must settle soon after `signal` is aborted. */
  readonly test: (signal: AbortSignal) => Promise<void>;
  /** Returns whether the prover is working on a task. It must begin no assignment while `isFailing`. */
  readonly isProving: () => boolean;
  /** Called when `isFailing` has changed. */
  readonly onChange: () => void;
  /** Called at most once, with the error of the last test. No test follows. */
  readonly onBroken: (error: ZkraftError) => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

export class BackendTester {
  /** Whether the last test failed. */
  isFailing = false;
  readonly #options: BackendTesterOptions;
  readonly #stop = new AbortController();
  readonly #waiting = new Set<() => void>();
  #isDue = false;
  #failedTests = 0;
  #nextAtMs = 0;
  #running: Promise<void> | undefined;

  constructor(options: BackendTesterOptions) {
    this.#options = options;
  }

  /** Makes a test start after this call. */
  request(): void {
    this.#isDue = true;
    this.#running ??= this.#run();
  }

  /**
   * Calls `onPassed` once a test that started after this call has passed, and tells it whether the backend was failing at
   * any time until then. Returns a function that cancels the call.
   */
  afterPass(onPassed: (wasFailing: boolean) => void): () => void {
    const { isFailing } = this;
    const failedTests = this.#failedTests;
    const waiter = (): void => onPassed(isFailing || this.#failedTests > failedTests);
    this.#waiting.add(waiter);
    this.request();
    return () => {
      this.#waiting.delete(waiter);
    };
  }

  /** Aborts a running test, which then has no result. */
  async close(): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }

  async #run(): Promise<void> {
    const { test, isProving, onChange, onBroken, clock, logger } = this.#options;
    const { signal } = this.#stop;
    let failingAloneSinceMs: number | undefined;
    while (this.#isDue || this.isFailing) {
      await sleep(clock, Math.max(GATHER_MS, this.#nextAtMs - clock.nowMs()), signal);
      if (signal.aborted) return;
      this.#isDue = false;
      const covered = [...this.#waiting];
      const startMs = clock.nowMs();
      const isAlone = this.isFailing && !isProving();
      const error = await test(signal).then(() => undefined, ZkraftError.from);
      if (signal.aborted) return;
      const nowMs = clock.nowMs();
      if (error) this.#failedTests += 1;
      if (this.isFailing !== (error !== undefined)) {
        this.isFailing = !this.isFailing;
        if (error) logger.warn({ code: error.code }, error.message);
        else logger.info('the backend has passed its test again');
        onChange();
      }
      failingAloneSinceMs = error && isAlone ? (failingAloneSinceMs ?? startMs) : undefined;
      const spacingMs = isProving() ? Math.min(SPACING.msMax, SPACING.factor * (nowMs - startMs)) : 0;
      const isBroken = failingAloneSinceMs !== undefined && nowMs - failingAloneSinceMs >= CONFIRMATION_MS;
      if (error === undefined) {
        logger.debug({ ms: Math.round(nowMs - startMs) }, 'the backend passed its test');
        this.#nextAtMs = nowMs + spacingMs;
        for (const waiter of covered) {
          const isCancelled = !this.#waiting.has(waiter);
          if (isCancelled) continue;
          this.#waiting.delete(waiter);
          waiter();
        }
      } else if (isBroken) return onBroken(error);
      else this.#nextAtMs = nowMs + Math.max(RETRY_MS, spacingMs);
    }
    this.#running = undefined;
  }
}
