/**
 * The grammar of built-in circuit IDs. An ID is a family's type followed by its parameters, as in
 * `merkle-append-20-256`. This module is browser-safe.
 */

/** The values of a family's parameters, which are positive integers. */
export type CircuitParameters<Name extends string> = Readonly<Record<Name, number>>;

export interface CircuitIds<Name extends string = string> {
  /** The prefix of the IDs, and the `circuitType` of their manifests. */
  readonly type: string;
  /** Names of the parameters, in the order of the ID. A parameter named `depth` is a tree depth. */
  readonly parameters: readonly Name[];
  /** Describes what `accepts` allows, for error messages. Refers to the parameters in upper case. */
  readonly limits: string;
  accepts(parameters: CircuitParameters<Name>): boolean;
}

/** Returns the parameters in a circuit ID, or undefined unless the ID is one of `ids`. Each circuit has only one ID. */
export function parseCircuitId<Name extends string>(
  ids: CircuitIds<Name>,
  circuitId: string,
): CircuitParameters<Name> | undefined {
  if (!`${circuitId}-`.startsWith(`${ids.type}-`)) return undefined;
  const [, ...values] = circuitId.slice(ids.type.length).split('-');
  if (values.length !== ids.parameters.length || !values.every((value) => /^[1-9]\d{0,8}$/.test(value)))
    return undefined;
  const entries = ids.parameters.map((name, i) => [name, Number(values[i])]);
  const parameters = Object.fromEntries(entries) as CircuitParameters<Name>;
  return ids.accepts(parameters) ? parameters : undefined;
}

/** Returns the names of the elements of an array signal. */
export const signalArray = (name: string, length: number): string[] =>
  Array.from({ length }, (_, i) => `${name}[${i}]`);

/** Groups names such as `x`, `y[0]` and `y[1]` by signal, and returns the number of values of each signal in order. */
export function signalLengths(names: readonly string[]): Map<string, number> {
  const lengths = new Map<string, number>();
  for (const name of names) {
    const signal = name.replace(/\[.*/, '');
    lengths.set(signal, (lengths.get(signal) ?? 0) + 1);
  }
  return lengths;
}
