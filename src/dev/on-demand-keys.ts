/** Generates the keys of built-in circuits for `zkraft dev` when a request first needs them. */
import { type Logger, ZkraftError } from '../common/index.ts';
import type { KeyProvider } from '../launch/gateway.ts';
import {
  builtInCircuit,
  merkleCircuitDepth,
  openDirectoryArtifacts,
  publishCircuit,
  setUpCircuit,
  transitionCircuit,
} from '../prover/internal.ts';
import type { Store } from '../store/index.ts';

/** A transition circuit for more leaves takes minutes, during which every other setup would wait. */
const TRANSITION_LEAVES_MAX = 16;
/** Time for which a failure is kept, so that a client that polls receives it and does not repeat the setup forever. */
const FAILURE_KEPT_MS = 10_000;

export class OnDemandKeys implements KeyProvider {
  readonly hasAllDepths: boolean;
  readonly #dir: string;
  readonly #store: Store;
  readonly #logger: Logger;
  readonly #closing = new AbortController();
  /** Queued, running and recently failed setups by circuit ID. The number of IDs that are offered is bounded. */
  readonly #setups = new Map<string, Promise<void>>();
  #progress: string | undefined;

  /** `dir` is the artifact directory, which keeps the keys for later starts. */
  constructor(options: { dir: string; store: Store; logger: Logger; hasAllDepths: boolean }) {
    this.hasAllDepths = options.hasAllDepths;
    this.#dir = options.dir;
    this.#store = options.store;
    this.#logger = options.logger;
  }

  /** Setups run one at a time, and concurrent callers share one. */
  provide(circuitId: string): Promise<void> | undefined {
    if (this.#setups.has(circuitId) || !this.#offers(circuitId)) return this.#setups.get(circuitId);
    const setup = Promise.allSettled(this.#setups.values()).then(() => this.#setUp(circuitId));
    const forget = (): void => {
      this.#setups.delete(circuitId);
    };
    setup.then(forget, () => setTimeout(forget, FAILURE_KEPT_MS).unref());
    this.#setups.set(circuitId, setup);
    return setup;
  }

  describe(): string | undefined {
    return this.#progress;
  }

  /** Cancels the setups and waits for them to stop. */
  async close(): Promise<void> {
    this.#closing.abort();
    await Promise.allSettled(this.#setups.values());
  }

  #offers(circuitId: string): boolean {
    if (builtInCircuit(circuitId) === undefined) return false;
    if (merkleCircuitDepth(circuitId) !== undefined) return this.hasAllDepths;
    return (transitionCircuit(circuitId)?.capacity ?? 0) <= TRANSITION_LEAVES_MAX;
  }

  async #setUp(circuitId: string): Promise<void> {
    const { signal } = this.#closing;
    const onProgress = (_stage: string, fraction: number): void => {
      const percent = Math.floor(100 * fraction);
      this.#progress = `generating the development keys of ${circuitId} for their first use (${percent}%)`;
    };
    try {
      signal.throwIfAborted();
      onProgress('', 0);
      this.#logger.info({ circuit_id: circuitId }, 'preparing development keys on first use; this can take a minute');
      const artifacts = await openDirectoryArtifacts(this.#dir);
      await setUpCircuit({ circuitId, artifacts, signal, onProgress });
      await publishCircuit(artifacts, this.#store.artifacts, circuitId);
    } catch (cause) {
      if (signal.aborted) throw new ZkraftError('shutting_down', 'the network is stopping');
      const error = ZkraftError.from(cause);
      this.#logger.error({ circuit_id: circuitId, err: cause }, 'failed to prepare development keys');
      const message = `the development keys of ${circuitId} could not be generated: ${error.message}`;
      throw new ZkraftError('circuit_unavailable', message, { cause, remedy: 'see the output of zkraft dev' });
    } finally {
      this.#progress = undefined;
    }
  }
}
