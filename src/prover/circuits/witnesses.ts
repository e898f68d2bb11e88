/** Connects the table of built-in circuits to the `WitnessProvider` of a proving thread. */
import type { KernelModule } from '../kernels/index.ts';
import type { BuiltInWitnesses } from '../witness/generator.ts';
import { builtInCircuit } from './built-in.ts';

/** With an undefined `kernel`, the built-in generators are not used, but the checks of each circuit still apply. */
export const builtInWitnesses = (kernel: KernelModule | undefined): BuiltInWitnesses => ({
  supportFor: (circuitId) => builtInCircuit(circuitId)?.witnesses,
  kernel,
});
