/** Task kinds. Other subsystems treat a task's payload and input as opaque, and call `kindOf` to act on them. */
import { type CircuitDescription, type CircuitPayload, circuitOperations } from './circuit.ts';
import { type MerkleDescription, type MerklePayload, merkleOperations } from './merkle.ts';
import type { TaskOperations } from './operations.ts';
import { type TransitionDescription, type TransitionPayload, transitionOperations } from './transition.ts';

export {
  circuitTask,
  type ExpectedSignals,
  encodeSignals,
  type PreviousSignals,
  parseExpectedSignal,
  SIGNALS_BYTES_MAX,
  suppliesWitness,
  witnessTask,
} from './circuit.ts';
export * from './faults.ts';
export { inputLength, listInputs } from './input-signals.ts';
export { type MerklePayload, merkleTask, readMerkleTask } from './merkle.ts';
export type { TaskContent } from './operations.ts';
export * from './timings.ts';
export { transitionTask } from './transition.ts';

export type TaskPayload = MerklePayload | CircuitPayload | TransitionPayload;
export type TaskDescription =
  | MerkleDescription
  | ((CircuitDescription | TransitionDescription) & Partial<Omit<MerkleDescription, 'circuit_type'>>);
/** The operations of one task kind. */
export type TaskKind = TaskOperations<TaskPayload, TaskDescription>;

const KINDS: Readonly<Record<TaskPayload['kind'], TaskKind>> = {
  merkle: merkleOperations,
  circuit: circuitOperations,
  transition: transitionOperations,
};

/** Names of the task kinds that this release supports. */
export const TASK_KINDS: readonly string[] = Object.keys(KINDS);

export const kindOf = (payload: TaskPayload): TaskKind => KINDS[payload.kind];

/** Returns whether a JSON value is a valid payload of a kind that this release supports. */
export function isTaskPayload(value: unknown): value is TaskPayload {
  if (typeof value !== 'object' || value === null || !('kind' in value)) return false;
  const { kind } = value;
  return typeof kind === 'string' && Object.hasOwn(KINDS, kind) && KINDS[kind as TaskPayload['kind']].isPayload(value);
}
