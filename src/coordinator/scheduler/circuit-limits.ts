/** Derives the deadlines and witness calculator limits of an assignment from its circuit's cost and its worker's speed. */
import { type WitnessLimits, witnessBytesMax } from '../../prover/internal.ts';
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
  /** Undefined for a built-in circuit, and for one without a witness calculator. */
  readonly witness: WitnessLimits | undefined;
}

/** What the leader knows about an assignment and its worker. */
export interface Expectation {
  readonly tasks: number;
  /** Whether the worker should need no download. */
  readonly hasCircuit?: boolean;
  /** The time per proof that was measured on this worker, and on all workers. */
  readonly workerMs?: number | undefined;
  readonly fleetMs?: number;
  /** Duration of the worker's longest attempt with this circuit that ended at its deadline. */
  readonly missedMs?: number | undefined;
  /** Number of failed attempts of a task that has missed a deadline. */
  readonly retries?: number;
  /** Whether the task's witness has exceeded its time limit on another worker, which may merely be slow. */
  readonly confirmsTimeout?: boolean | undefined;
}

/**
 * Factors by which a worker may be slower than the circuit's cost, before and after its speed is measured. The first
 * suffices for a machine that is 20 times slower and shares its only CPU with the task in its spare slot.
 */
const SLOWDOWN_MAX = { unmeasured: 50, measured: 10 };
/** Factor by which a worker may be slower than measured. A proof gets fewer threads when its worker fills up. */
const VARIATION_MAX = 4;
/** Factors by which a deadline can grow: in all, and by a worker's misses alone, which a stalling worker chooses. */
const GROWTH_MAX = { total: 16, missed: 4 };
const DOWNLOAD_BYTES_PER_MS_MIN = 1_000;
const WITNESS_MS_MIN = 10_000;
/**
 * Time added to the timeout that a circuit's owner registered, because a task can be delayed by other tasks in the same
 * chunk or on the same worker.
 */
const SHARING_MS = 30_000;

/** Returns the time in which even a slow worker downloads and loads a circuit. */
export function preparationMsOf({ cost, manifest }: Pick<ScheduledVersion, 'cost' | 'manifest'>): number {
  const { zkey, wasm } = manifest.files;
  return (zkey.bytes + (wasm?.bytes ?? 0)) / DOWNLOAD_BYTES_PER_MS_MIN + SLOWDOWN_MAX.unmeasured * cost.loadMs;
}

/**
 * Computes the limits of an assignment. The deadlines in `defaults` come from the coordinator's settings, and are
 * extended if the circuit or the worker needs more time. So is the calculator's time limit, unless the circuit's owner
 * registered one.
 */
export function circuitLimits(
  { cost, manifest, timeoutMs }: ScheduledVersion,
  defaults: Deadlines,
  { tasks, hasCircuit, workerMs, fleetMs = 0, missedMs = 0, retries = 0, confirmsTimeout }: Expectation,
): CircuitLimits {
  const slowdown = workerMs === undefined ? SLOWDOWN_MAX.unmeasured : SLOWDOWN_MAX.measured;
  const registeredMs = timeoutMs === undefined ? 0 : timeoutMs + SHARING_MS;
  const baseMs = Math.max(defaults.timeoutMs, registeredMs, slowdown * tasks * (cost.witnessMs + cost.proveMs));
  const grownMs = Math.max(
    baseMs * 2 ** retries,
    VARIATION_MAX * tasks * (workerMs ?? fleetMs),
    Math.min(2 * missedMs, GROWTH_MAX.missed * baseMs),
  );
  const preparationMs = preparationMsOf({ cost, manifest });
  const memoryBytes = witnessBytesMax(manifest, cost);
  const witnessBaseMs = Math.max(WITNESS_MS_MIN, SLOWDOWN_MAX.unmeasured * cost.witnessMs);
  const witnessMs = Math.ceil(timeoutMs ?? witnessBaseMs * (missedMs > 0 || confirmsTimeout ? GROWTH_MAX.missed : 1));
  return {
    staleMs: Math.ceil(Math.max(hasCircuit ? Math.min(defaults.staleMs, grownMs) : defaults.staleMs, preparationMs)),
    timeoutMs: Math.ceil(Math.min(grownMs, GROWTH_MAX.total * baseMs)),
    witness: memoryBytes === undefined ? undefined : { memoryBytes, timeoutMs: witnessMs },
  };
}
