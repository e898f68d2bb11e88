/** The descriptor of a family of built-in circuits: one circom template, and the IDs that select its parameters. */
import type { WitnessSupport } from '../witness/generator.ts';
import type { CircuitIds, CircuitParameters } from './ids.ts';

export interface CircuitDefinition {
  /** Path of the file that defines the template, relative to the package's `circuits` directory. */
  readonly file: string;
  /** The main component, such as `MerkleInclusion(20)`. */
  readonly main: string;
  /** See `CircomSource.poseidonInputs`. */
  readonly poseidonInputs?: number | readonly number[];
  /** Names of the outputs, in the template's order. An array has one name per element: `y[0]`, `y[1]` and so on. */
  readonly outputs?: readonly string[];
  /** Names of the public inputs, in the same form. */
  readonly publicInputs?: readonly string[];
  /** Without this, circom's calculator computes the witnesses. */
  readonly witnesses?: WitnessSupport;
}

export interface CircuitFamily<Name extends string = string> extends CircuitIds<Name> {
  /** Describes the circuit for parameters that `accepts` allows. */
  define(parameters: CircuitParameters<Name>): CircuitDefinition;
}
