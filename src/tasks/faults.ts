/** The classes of fault that can end a proving attempt, and the record of a task's failed attempts. */
import type { TemplateLine } from '../prover/internal.ts';

/** `unknown` means the task's input or the worker's prover, where the worker cannot tell which. */
export const FAULTS = ['input', 'circuit', 'worker', 'infrastructure', 'unknown'] as const;
export type Fault = (typeof FAULTS)[number];

export interface Failure {
  /** Null if the lease holder is unknown. */
  readonly workerId: string | null;
  /** The lease holder's identity and invitation (see the coordinator's `Worker`). Absent if the holder is unknown. */
  readonly identity?: string;
  readonly invitation?: string;
  /** Log indexes of the entries that granted and ended the lease. Present only for an input, circuit or unknown fault. */
  readonly epoch?: number;
  readonly index?: number;
  readonly fault: Fault;
  readonly code: string;
}

/** A task's failed attempts. The history is stored with the task, so it survives a change of leader. */
export interface FailureHistory {
  /**
   * Number of attempts that do not count towards the attempt limit, because no worker was at fault. The count
   * stops increasing at `EXCUSED_ATTEMPTS_MAX`.
   */
  readonly excused: number;
  /** The last failure of each worker that recently failed the task, oldest first. */
  readonly recent: readonly Failure[];
}

/** The location of an input or circuit fault. A location contains names and positions, but no signal values. */
export interface FaultLocation {
  readonly template?: string | undefined;
  readonly line?: number | undefined;
  /** The callers of `template`, innermost first. */
  readonly callers?: TemplateLine[];
  /** Name of an input signal. */
  readonly field?: string | undefined;
  /** Number of values that the circuit expects for `field`, or 0 if the circuit has no such input. */
  readonly expectedValues?: number | undefined;
  /** Zero-based position of a public signal. */
  readonly signalPosition?: number | undefined;
}
