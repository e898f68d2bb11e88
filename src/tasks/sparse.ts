/**
 * The `sparse` task kind: a proof that a key is present in a sparse tree or absent from it. It has the encoding of a
 * `circuit` task in which every public signal is bound, so its payload holds only a digest of the key and the value.
 */
import { type SparsePath, sparseInput } from '../prover/index.ts';
import { type Binding, bindingOperations, fullyBoundTask } from './circuit.ts';
import { environmentFault, type TaskContent, type TaskOperations } from './operations.ts';

export interface SparsePayload extends Binding {
  readonly kind: 'sparse';
}

export interface SparseDescription {
  readonly circuit_type: 'merkle-sparse';
}

/** Builds the payload and input of a task from a lookup in a stored tree. */
export function sparseTask(path: SparsePath, externalHash: bigint): Promise<TaskContent<SparsePayload>> {
  const signals = [path.root, path.key, BigInt(path.exists), path.value, externalHash];
  return fullyBoundTask('sparse', signals, sparseInput(path, externalHash));
}

export const sparseOperations: TaskOperations<SparsePayload, SparseDescription> = {
  ...bindingOperations,
  // Every lookup is provable. As for a `transition` task, a worker must not be able to blame the input or the circuit.
  faultOf: environmentFault,
  describe: () => ({ circuit_type: 'merkle-sparse' }),
};
