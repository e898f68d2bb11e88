/**
 * The `transition` task kind: one link of a chain of proofs between two versions of a stored tree. A link has the
 * encoding of a `circuit` task in which every public signal is bound.
 */
import { toBytesBE } from '../common/index.ts';
import { linkPublicSignals, type PlannedLink } from '../prover/internal.ts';
import { type Binding, bindingOperations, boundTask, encodeSignals } from './circuit.ts';
import { checkedTaskFault } from './faults.ts';
import type { TaskContent, TaskOperations } from './operations.ts';

export interface TransitionPayload extends Binding {
  readonly kind: 'transition';
}

export interface TransitionDescription {
  readonly circuit_type: 'transition';
}

/** Builds the payload and input of a link. The bound values are computed from the link's published roots and leaves. */
export async function transitionTask({ link, input }: PlannedLink): Promise<TaskContent<TransitionPayload>> {
  const bound = linkPublicSignals(link).map((value, position) => ({
    position,
    isInput: true,
    value: toBytesBE(BigInt(value)),
  }));
  return boundTask('transition', bound, await encodeSignals(input));
}

export const transitionOperations: TaskOperations<TransitionPayload, TransitionDescription> = {
  ...bindingOperations,
  // The gateway derives every input from a stored tree, so every link is provable. Workers therefore cannot fail a
  // link, or suspend a built-in circuit, by reporting an input or circuit fault.
  faultOf: checkedTaskFault,
  describe: () => ({ circuit_type: 'transition' }),
};
