/**
 * What a built-in circuit can contribute to witness generation: a generator that replaces circom's calculator, and
 * checks that apply to either. The implementations are in ../circuits, and are passed to `WitnessProvider`.
 */
import type { Witness } from '../formats/index.ts';
import type { KernelModule } from '../kernels/index.ts';
import type { CircuitInput, WireMap } from '../types.ts';
import type { RunOptions, WitnessCalculator } from './index.ts';

/** Computes the same bytes as circom's calculator, but faster. One instance serves all circuits of its family. */
export interface WitnessGenerator {
  /**
   * Returns a function for each input that computes its witness, so that the generator can share work between the
   * inputs. A function returns undefined if its input is malformed or does not satisfy the circuit; the calculator then
   * reports the error. The next call may overwrite a witness, and the caller must wipe it.
   */
  prepare(circuitId: string, map: WireMap, inputs: readonly CircuitInput[]): (() => Witness | undefined)[];
  /** Zeroes the private intermediate values that the generator keeps between witnesses. */
  wipe(): void;
}

/** The generator of one built-in circuit. */
export interface GeneratorSupport {
  /** Creates the generator. Circuits that have the same function share one generator per thread. */
  readonly create: (kernel: KernelModule) => Promise<WitnessGenerator>;
  /** Builds the wire map from each wire's signal name. Returns undefined if a name is not recognized. */
  mapWires(names: readonly string[]): WireMap | undefined;
  /** Tests a wire map by comparing the generator's witnesses for sample inputs with the calculator's. */
  matchesCalculator(map: WireMap, calculator: Pick<WitnessCalculator, 'run'>, kernel: KernelModule): Promise<boolean>;
}

export interface WitnessSupport extends RunOptions {
  readonly generator?: GeneratorSupport;
  /** Throws if a witness, from the generator or from the calculator, is not the one that `input` asks for. */
  readonly check?: (witness: Witness, input: CircuitInput) => void;
}

/** The built-in circuits, as one proving thread sees them. */
export interface BuiltInWitnesses {
  /** Returns undefined for a circuit that is not built in, or that needs only circom's calculator. */
  supportFor(circuitId: string): WitnessSupport | undefined;
  /** The kernels for the generators. Without them, circom's calculator computes every witness. */
  readonly kernel: KernelModule | undefined;
}
