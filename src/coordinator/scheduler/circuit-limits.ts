/** Derives the deadlines and witness calculator limits of an assignment from its circuit's cost. */
import { type WitnessLimits, witnessBytesMax } from '../../prover/index.ts';
import type { ScheduledVersion } from '../../store/index.ts';

export interface Deadlines {
  /**
   * Maximum time from granting a lease to the start of proving, including the time to download and load the circuit.
   */
  readonly staleMs: number;
  /** Maximum duration of an attempt, measured from the start of proving. */
  readonly timeoutMs: number;
}

export interface CircuitLimits extends Deadlines {
  /** Undefined for a built-in circuit. */
  readonly witness: WitnessLimits | undefined;
}

/** Factor by which a worker may be slower than the circuit's cost predicts. */
const SLOWDOWN_MAX = 10;
const DOWNLOAD_BYTES_PER_MS_MIN = 1_000;
const WITNESS_MS_MIN = 10_000;
/**
 * Time added to the timeout that a circuit's owner registered, because a task can be delayed by other tasks in the same
 * chunk or on the same worker.
 */
const SHARING_MS = 30_000;

/**
 * Computes the limits for a circuit version. The deadlines in `defaults` come from the coordinator's settings, and are
 * extended if the circuit needs more time. If the owner registered a timeout, that timeout plus `SHARING_MS` replaces
 * `defaults.timeoutMs`.
 */
export function circuitLimits({ cost, manifest, timeoutMs }: ScheduledVersion, defaults: Deadlines): CircuitLimits {
  const { zkey, wasm } = manifest.files;
  const preparationMs = (zkey.bytes + wasm.bytes) / DOWNLOAD_BYTES_PER_MS_MIN + SLOWDOWN_MAX * cost.loadMs;
  const provingMs = Math.max(defaults.timeoutMs, SLOWDOWN_MAX * (cost.witnessMs + cost.proveMs));
  const memoryBytes = witnessBytesMax(manifest, cost);
  const witnessMs = Math.ceil(timeoutMs ?? Math.max(WITNESS_MS_MIN, SLOWDOWN_MAX * cost.witnessMs));
  return {
    staleMs: Math.ceil(Math.max(defaults.staleMs, preparationMs)),
    timeoutMs: Math.ceil(timeoutMs === undefined ? provingMs : timeoutMs + SHARING_MS),
    witness: memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: witnessMs },
  };
}

/** Factor by which an unproven worker may be slower than expected, and its expected download rate. */
const UNPROVEN_SLOWDOWN_MAX = 3;
const DOWNLOAD_BYTES_PER_MS = 30_000;

/** Returns the time that an unproven worker gets to download and load a circuit and make a proof of `proofMs`. */
export function firstProofMs({ cost, manifest }: ScheduledVersion, proofMs: number): number {
  const { zkey, wasm } = manifest.files;
  return UNPROVEN_SLOWDOWN_MAX * ((zkey.bytes + wasm.bytes) / DOWNLOAD_BYTES_PER_MS + cost.loadMs + proofMs);
}
