/** The interface that each task kind implements. */
import type { ErrorCode } from '../common/index.ts';
import type { BatchItem, CircuitArtifacts, Prover, WitnessLimits } from '../prover/types.ts';
import type { Fault } from './faults.ts';

/** The data that defines a task. */
export interface TaskContent<Payload> {
  /** Public data: tagged JSON that is stored unencrypted in the database and in the Raft log. */
  readonly payload: Payload;
  /**
   * Private data in the task kind's own encoding. The input is encrypted in the database and never enters the Raft log.
   */
  readonly input: Uint8Array;
}

export interface ProvingContext {
  readonly prover: Prover;
  readonly circuit: CircuitArtifacts;
  readonly signal: AbortSignal;
  readonly witnessLimits?: WitnessLimits | undefined;
  /** See `BatchOptions.owner`. */
  readonly owner?: string | undefined;
  /** See `BatchOptions.onItemStart`. */
  readonly onItemStart?: (position: number) => void;
}

export interface TaskOperations<Payload, Description> {
  /** Returns whether a JSON object is a valid payload of this kind and has no extra fields. Must be deterministic. */
  isPayload(fields: Readonly<Record<string, unknown>>): boolean;
  /** Throws `invalid_input` if the input is malformed or does not fit the circuit. The error never quotes the input. */
  checkInput(task: TaskContent<Payload>, circuitId: string): void;
  /**
   * Returns whether a proof's public signals have the values that the task requires. `names` are the names of the
   * circuit's public signals. Throws `circuit_unavailable` if this kind cannot use a circuit with those signals.
   */
  matchesSignals(payload: Payload, signals: readonly bigint[], names: readonly string[]): boolean;
  /** Returns the fault class of an error that a worker reported, assuming that the report is true. */
  faultOf(code: ErrorCode): Fault;
  /**
   * Proves tasks that passed `checkInput`. All tasks must belong to one owner, because the prover shares work between
   * the tasks. Yields a result or an error for each task, or throws an error that applies to all remaining tasks.
   */
  prove(tasks: readonly TaskContent<Payload>[], context: ProvingContext): AsyncIterableIterator<BatchItem>;
  /** Number of bytes at the start of the input that `describe` reads. Only they remain once the task has completed. */
  readonly remainderBytes: number;
  /** Returns the task's fields for API responses. Private fields are included only if `input` or its remainder is given. */
  describe(payload: Payload, input?: Uint8Array): Description;
}
