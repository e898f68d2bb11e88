/**
 * Loads a starting worker's usual keys, so that its first task does not wait for a download or a key check.
 *
 * The usual circuits are those that the worker downloaded last, followed by the built-in Merkle circuits. Preloading is
 * only an optimization: after an error, the first task of that circuit loads the key.
 */
import { type Logger, toHex, untilAborted, ZkraftError } from '../../common/index.ts';
import type { CircuitRef } from '../../common/rpc/index.ts';
import { builtInCircuit, estimateCost, merkleCircuitDepth, witnessBytesMax } from '../../prover/internal.ts';
import type { Prover } from '../../prover/types.ts';
import type { Connection } from '../link/connection.ts';
import { shortened } from '../link/connection-faults.ts';
import type { StartSteps } from '../start-steps.ts';
import type { Circuits } from './circuits.ts';

/** Time limit for validating a witness calculator. Without an assignment, the circuit's own limit is unknown. */
const WITNESS_TIMEOUT_MS = 10_000;

export interface PreloadOptions {
  readonly circuitsMax: number;
  /** Limit on the estimated memory of all preloaded keys. */
  readonly bytesMax: number;
  readonly circuits: Circuits;
  readonly prover: Prover;
  readonly leader: Pick<Connection, 'listCircuits'>;
  readonly logger: Logger;
  readonly steps?: StartSteps | undefined;
}

/** Loads the keys one at a time, until `signal` is aborted. Never rejects. */
export async function preloadKeys(options: PreloadOptions, signal: AbortSignal): Promise<void> {
  const { circuits, prover, logger } = options;
  let { bytesMax: freeBytes } = options;
  for (const { circuitId, manifestDigest } of await usualCircuits(options)) {
    const name = { circuitId, manifestDigest: toHex(manifestDigest) };
    const inUse = new AbortController();
    try {
      const manifest = await circuits.manifest(name.manifestDigest, signal);
      const cost = estimateCost(manifest);
      if (cost.keyBytes > freeBytes) continue;
      freeBytes -= cost.keyBytes;
      signal.throwIfAborted();
      options.steps?.begin(`loading the key of ${shortened(circuitId)}`);
      const circuit = await untilAborted(circuits.get(name, inUse.signal), signal);
      const memoryBytes = witnessBytesMax(manifest, cost);
      const witnessLimits = memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: WITNESS_TIMEOUT_MS };
      await untilAborted(prover.warm(circuit, { signal, witnessLimits, precompute: false }), signal);
      logger.info({ circuit: circuitId }, 'preloaded a proving key');
    } catch (thrown) {
      if (signal.aborted) return;
      const { code, message } = ZkraftError.from(thrown);
      logger.warn(
        { circuit: circuitId, code },
        `could not preload a proving key, so its first task will load it: ${message}`,
      );
    } finally {
      inUse.abort();
    }
  }
}

async function usualCircuits({ circuitsMax, circuits, leader }: PreloadOptions): Promise<CircuitRef[]> {
  const builtIn = await leader.listCircuits().catch(() => []);
  const defaults = new Set(builtIn.map(({ manifestDigest }) => toHex(manifestDigest)));
  // The cache can hold built-in keys of another network that used the same data directory, or from before a rotation.
  const cached = circuits
    .cachedCircuits()
    .filter(({ circuitId, manifestDigest }) => !builtInCircuit(circuitId) || defaults.has(toHex(manifestDigest)));
  const all = [...cached, ...builtIn.filter(({ circuitId }) => merkleCircuitDepth(circuitId) !== undefined)];
  return [...new Map(all.map((circuit) => [toHex(circuit.manifestDigest), circuit])).values()].slice(0, circuitsMax);
}
