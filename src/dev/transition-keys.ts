/** Generates the keys of small transition circuits for `zkraft dev` when a tree first needs them. */
import type { Logger } from '../common/index.ts';
import { openDirectoryArtifacts, publishCircuit, setUpCircuit, transitionCircuitId } from '../prover/index.ts';
import type { LeafChange, Store } from '../store/index.ts';

/** Returns the circuit to provide. The sizes are small, because a request waits while the keys are generated. */
const circuitFor = (type: LeafChange['type'], depth: number): string =>
  transitionCircuitId(type, depth, type === 'update' ? 2 : Math.min(16, 2 ** Math.ceil(depth / 2)));

export class TransitionKeys {
  readonly #dir: string;
  readonly #store: Store;
  readonly #logger: Logger;
  readonly #closing = new AbortController();
  /** Queued and running setups by circuit ID. There are at most two for each depth. */
  readonly #setups = new Map<string, Promise<void>>();

  /** `dir` is the artifact directory, which keeps the keys for later starts. */
  constructor(dir: string, store: Store, logger: Logger) {
    this.#dir = dir;
    this.#store = store;
    this.#logger = logger;
  }

  /** Generates and publishes the keys of one circuit. Setups run one at a time, and concurrent callers share one. */
  readonly provide = (type: LeafChange['type'], depth: number): Promise<void> => {
    const circuitId = circuitFor(type, depth);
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
