/** Generates the keys of transition and sparse tree circuits for `zkraft dev` when a tree first needs them. */
import type { Logger } from '../common/index.ts';
import { openDirectoryArtifacts, publishCircuit, setUpCircuit } from '../prover/internal.ts';
import type { Store } from '../store/index.ts';

export class OnDemandKeys {
  readonly #dir: string;
  readonly #store: Store;
  readonly #logger: Logger;
  readonly #closing = new AbortController();
  /** Queued and running setups by circuit ID. There are at most three for each depth. */
  readonly #setups = new Map<string, Promise<void>>();

  /** `dir` is the artifact directory, which keeps the keys for later starts. */
  constructor(dir: string, store: Store, logger: Logger) {
    this.#dir = dir;
    this.#store = store;
    this.#logger = logger;
  }

  /** Generates and publishes the keys of one circuit. Setups run one at a time, and concurrent callers share one. */
  readonly provide = (circuitId: string): Promise<void> => {
    const setup =
      this.#setups.get(circuitId) ??
      Promise.allSettled(this.#setups.values())
        .then(() => this.#setUp(circuitId))
        .finally(() => this.#setups.delete(circuitId));
    this.#setups.set(circuitId, setup);
    return setup;
  };

  /** Cancels the setups and waits for them to stop. */
  async close(): Promise<void> {
    this.#closing.abort();
    await Promise.allSettled(this.#setups.values());
  }

  async #setUp(circuitId: string): Promise<void> {
    // This is a warning because `zkraft dev` shows no lower level by default, and the message explains a slow request.
    this.#logger.warn({ circuit_id: circuitId }, 'preparing development keys on first use; this can take a minute');
    const artifacts = await openDirectoryArtifacts(this.#dir);
    await setUpCircuit({ circuitId, artifacts, signal: this.#closing.signal });
    await publishCircuit(artifacts, this.#store.artifacts, circuitId);
  }
}
