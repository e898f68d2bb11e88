/** Tests a network against hostile circuits, inputs and workers, with small batches. */
import { hostileCircuitTests } from './hostile-circuits.ts';

hostileCircuitTests('small');
