/**
 * The table of failures, and the record of a task's failed attempts. The table says, for each error that can end an
 * attempt, whose fault it is and what follows. See "Fault attribution" in docs/design/coordinator.md.
 */
import type { ErrorCode } from '../common/index.ts';
import type { TemplateLine } from '../prover/internal.ts';

/** `unknown` means the task's input or the worker's prover, where the worker cannot tell which. */
export const FAULTS = ['input', 'circuit', 'worker', 'infrastructure', 'unknown'] as const;
export type Fault = (typeof FAULTS)[number];

/** A report of one of these faults is a claim that no worker can prove the task. The leader cannot check that itself. */
export const CLAIMED_FAULTS: readonly Fault[] = ['input', 'circuit', 'unknown'];

export const claimsUnprovable = ({ fault }: Pick<Failure, 'fault'>): boolean => CLAIMED_FAULTS.includes(fault);

/** Returns whether a worker has blamed the input or the circuit, as opposed to reporting an `unknown` fault. */
export const isDefiniteClaim = (failure: Pick<Failure, 'fault'>): boolean =>
  claimsUnprovable(failure) && failure.fault !== 'unknown';

export interface FailureRule {
  readonly fault: Fault;
  /** The cause may be the worker's proving backend rather than the task. The worker finds out with a test proof. */
  readonly testsBackend?: true;
  /** The time limit that the attempt exceeded. The leader allows later attempts more time. */
  readonly deadline?: 'witness' | 'proof';
  /** One slow task may have caused its whole chunk to fail, so the task is retried alone. */
  readonly runsAlone?: true;
  /** The worker returned the task without trying it, which does not show that proving fails. */
  readonly isUntried?: true;
  /** The worker's process or prover failed as a whole, so any of its running tasks can be the cause. */
  readonly isCrash?: true;
  /** A registered circuit can cause this worker fault, so the task's owner pays for the time. */
  readonly chargesOwner?: true;
  /** A registered circuit's calculator can cause this worker fault, so it is evidence for suspending the circuit. */
  readonly maySuspendCircuit?: true;
  /** A stored file of the circuit may be damaged, so a gateway checks the files. */
  readonly checksFiles?: true;
}

/** The table of failures. An error that has no row is a worker fault without any further effect. */
export const FAILURES = {
  invalid_input: { fault: 'input' },
  unsatisfied_constraint: { fault: 'input' },
  public_signals_mismatch: { fault: 'input' },
  // The prover reports this in place of `self_check_failed` if the task supplied the witness.
  wtns_invalid: { fault: 'input', testsBackend: true },

  circuit_wasm_invalid: { fault: 'circuit' },
  witness_timeout: { fault: 'circuit', deadline: 'witness', runsAlone: true },
  witness_memory_exceeded: { fault: 'circuit' },
  public_inputs_changed: { fault: 'circuit' },
  key_refused: { fault: 'circuit' },
  zkey_invalid: { fault: 'circuit', testsBackend: true },
  // The new proof does not verify, as when the witness calculator does not match the key. See `reviseOnceProved`.
  self_check_failed: { fault: 'circuit', testsBackend: true },

  witness_or_prover_failed: { fault: 'unknown', testsBackend: true },

  prover_crashed: { fault: 'worker', testsBackend: true, isCrash: true, chargesOwner: true, maySuspendCircuit: true },
  out_of_memory: { fault: 'worker', testsBackend: true, isCrash: true, chargesOwner: true, maySuspendCircuit: true },
  // A fleet's external prover can fail for every large key, but it runs none of the circuit's code.
  external_prover_failed: { fault: 'worker', testsBackend: true, isCrash: true, chargesOwner: true },
  prover_timeout: {
    fault: 'worker',
    testsBackend: true,
    deadline: 'proof',
    runsAlone: true,
    chargesOwner: true,
    maySuspendCircuit: true,
  },
  lease_expired: { fault: 'worker', isCrash: true, chargesOwner: true, maySuspendCircuit: true },
  delivery_failed: { fault: 'worker', isCrash: true },
  proof_invalid: { fault: 'worker' },
  backend_unavailable: { fault: 'worker', testsBackend: true },
  internal: { fault: 'worker', testsBackend: true },

  artifact_not_found: { fault: 'infrastructure', checksFiles: true },
  artifact_corrupt: { fault: 'infrastructure', checksFiles: true },
  download_failed: { fault: 'infrastructure', checksFiles: true },
  storage_unavailable: { fault: 'infrastructure', testsBackend: true },
  disk_full: { fault: 'infrastructure', testsBackend: true },
  artifact_too_large: { fault: 'infrastructure' },
  circuit_too_large: { fault: 'infrastructure' },
  circuit_not_found: { fault: 'infrastructure' },
  circuit_unavailable: { fault: 'infrastructure' },
  database_unavailable: { fault: 'infrastructure' },
  preparation_timeout: { fault: 'infrastructure' },
  overloaded: { fault: 'infrastructure' },
  task_skipped: { fault: 'infrastructure', runsAlone: true, isUntried: true },
  shutting_down: { fault: 'infrastructure', isUntried: true },
} as const satisfies Partial<Record<ErrorCode, FailureRule>>;

const RULES: ReadonlyMap<string, FailureRule> = new Map(Object.entries(FAILURES));

export const failureRuleOf = (code: string): FailureRule => RULES.get(code) ?? { fault: 'worker' };

/**
 * Returns the fault of an error for a task whose circuit is built in and whose input the gateway has checked. Neither
 * can then be the cause, so a worker that claims otherwise is at fault itself.
 */
export function checkedTaskFault(code: ErrorCode): Fault {
  const rule = failureRuleOf(code);
  return claimsUnprovable(rule) ? 'worker' : rule.fault;
}

/**
 * Returns the error that a worker's report stands for if the registered version has already produced a valid proof, or
 * undefined if the report stands. Such a version's files are intact and belong together. But a calculator can omit
 * circom's checks, and then a bad input gives an invalid proof, as a supplied witness can, or crashes the calculator.
 */
export function reviseOnceProved(
  code: ErrorCode,
  { reason }: FaultLocation,
): { readonly code: ErrorCode; readonly message: string } | undefined {
  if (code === 'self_check_failed') {
    const message =
      'The inputs do not satisfy the circuit: their proof is invalid, although this version has proved others. To locate the constraint, compile the witness calculator without --sanity_check 0.';
    return { code: 'unsatisfied_constraint', message };
  }
  if (code === 'circuit_wasm_invalid') {
    const message =
      'The inputs crash the witness calculator, although this version has proved others. To locate an array index that is out of bounds, compile with circom 2.3 or later and --prime bn128 --sanity_check 3.';
    return { code: 'unsatisfied_constraint', message };
  }
  if (code === 'external_prover_failed' && reason === 'invalid_proof') {
    const message =
      'An external prover wrote an invalid proof. Either it is faulty, or the inputs do not satisfy the circuit and the witness calculator was compiled with --sanity_check 0.';
    return { code: 'witness_or_prover_failed', message };
  }
  return undefined;
}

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
  /** The `reason` in the error's details. */
  readonly reason?: string | undefined;
}
