/** Tests a network against hostile circuits, inputs and workers, with large batches and circuits. */
import { hostileCircuitTests } from './hostile-circuits.ts';

hostileCircuitTests('full');
