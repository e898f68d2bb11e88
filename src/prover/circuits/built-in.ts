/**
 * The table of built-in circuits. To add a family, write its template in the package's `circuits` directory, describe
 * it with a `CircuitFamily`, and list that here. Its IDs then cannot be used for other circuits, including those that
 * owners have already registered.
 */
import { ZkraftError } from '../../common/core/index.ts';
import type { CircuitDefinition, CircuitFamily } from './family.ts';
import { parseCircuitId } from './ids.ts';
import { merkleFamily } from './merkle/family.ts';
import { sparseFamily } from './sparse.ts';
import { appendFamily, updateFamily } from './transition/family.ts';

const FAMILIES: readonly CircuitFamily[] = [merkleFamily, appendFamily, updateFamily, sparseFamily];

export interface BuiltInCircuit extends CircuitDefinition {
  readonly circuitId: string;
  /** The family: the ID without its parameters, such as `merkle-append`. */
  readonly type: string;
  /** The tree depth, if the family has such a parameter. */
  readonly depth?: number;
  /** Names of the public signals: the outputs, followed by the public inputs. */
  readonly publicSignals: readonly string[];
}

/** Describes the built-in circuit that has this ID. Returns undefined for any other ID. */
export function builtInCircuit(circuitId: string): BuiltInCircuit | undefined {
  for (const family of FAMILIES) {
    const parameters = parseCircuitId(family, circuitId);
    if (parameters === undefined) continue;
    const definition = family.define(parameters);
    const { depth } = parameters;
    const publicSignals = [...(definition.outputs ?? []), ...(definition.publicInputs ?? [])];
    return { ...definition, circuitId, type: family.type, ...(depth === undefined ? {} : { depth }), publicSignals };
  }
  return undefined;
}

/**
 * Returns the family whose type is the first part of this ID, in any letter case, or undefined if there is none. An owner
 * cannot register such an ID, because it could be mistaken for a built-in circuit.
 */
export function reservingFamily(circuitId: string): string | undefined {
  const id = circuitId.toLowerCase();
  return builtInCircuit(id)?.type ?? FAMILIES.find(({ type }) => id.startsWith(`${type}-`))?.type;
}

/**
 * Describes a circuit as `builtInCircuit` does, but throws `invalid_request`, naming `field`, for any other ID.
 * `otherwise` adds the remedy for a circuit that is not built in.
 */
export function requireBuiltInCircuit(circuitId: string, field: string, otherwise?: string): BuiltInCircuit {
  const circuit = builtInCircuit(circuitId);
  if (circuit !== undefined) return circuit;
  const forms = FAMILIES.map(
    ({ type, parameters, limits }) =>
      `${[type, ...parameters.map((name) => name.toUpperCase())].join('-')} (${limits})`,
  );
  const message = `${field}: "${String(circuitId).slice(0, 80)}" is not a built-in circuit`;
  throw new ZkraftError('invalid_request', message, {
    field,
    remedy: `use ${forms.join(' or ')}${otherwise ? `; ${otherwise}` : ''}`,
  });
}
