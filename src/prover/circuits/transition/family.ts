/** The families `merkle-append-<depth>-<n>` and `merkle-update-<depth>-<n>`, which prove a change of up to n leaves. */
import type { WitnessSupport } from '../../witness/generator.ts';
import type { CircuitFamily } from '../family.ts';
import {
  APPEND_IDS,
  APPEND_PUBLIC_SIGNALS,
  type TransitionCircuit,
  transitionCircuitId,
  UPDATE_IDS,
  updatePublicSignals,
} from './ids.ts';
import { mapTransitionWires, TransitionWitnessGenerator } from './witness-generator.ts';

export const appendFamily: CircuitFamily<'depth' | 'n'> = {
  ...APPEND_IDS,
  define: ({ depth, n }) => ({
    file: 'transition/merkle-append.circom',
    main: `MerkleAppend(${depth}, ${Math.log2(n)})`,
    poseidonInputs: 2,
    publicInputs: APPEND_PUBLIC_SIGNALS,
    witnesses: witnessSupport('append', depth, n),
  }),
};

export const updateFamily: CircuitFamily<'depth' | 'n'> = {
  ...UPDATE_IDS,
  define: ({ depth, n }) => ({
    file: 'transition/merkle-update.circom',
    main: `MerkleUpdate(${depth}, ${n})`,
    poseidonInputs: 2,
    publicInputs: updatePublicSignals(n),
    witnesses: witnessSupport('update', depth, n),
  }),
};

function witnessSupport(type: TransitionCircuit['type'], depth: number, capacity: number): WitnessSupport {
  const circuit = { circuitId: transitionCircuitId(type, depth, capacity), type, depth, capacity };
  const { create } = TransitionWitnessGenerator;
  return {
    generator: {
      create,
      mapWires: (names) => mapTransitionWires(names, circuit),
      matchesCalculator: async (map, calculator, kernel) =>
        (await create(kernel)).matchesCalculator(circuit, map, calculator),
    },
  };
}
