/** Transition circuits from the fixture cache. */
import assert from 'node:assert/strict';
import {
  mapTransitionWires,
  TransitionWitnessGenerator,
} from '../../../../src/prover/circuits/transition/witness-generator.ts';
import { parseWireNames } from '../../../../src/prover/circuits/wire-names.ts';
import {
  loadCircuit,
  openDirectoryArtifacts,
  transitionCircuit as parseId,
  selectKernels,
} from '../../../../src/prover/internal.ts';
import type { CircuitInput } from '../../../../src/prover/types.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { putBuiltInKeys } from '../../../support/shared-keys.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

export const APPEND = 'merkle-append-4-4';
export const UPDATE = 'merkle-update-4-2';

/** A data directory that holds the keys of the circuits that `transitionCircuit` has returned. */
export const dataDir = temporaryDirectory('artifacts');
const store = await openDirectoryArtifacts(`${dataDir}/artifacts`);

export async function transitionCircuit(circuitId: string) {
  const pinned = await putBuiltInKeys(store, circuitId);
  const { r1cs, wasm, wireNames } = pinned.manifest.files;
  assert.ok(r1cs && wasm && wireNames);
  const names = parseWireNames(await store.blobs.get(wireNames.digest));
  return {
    manifest: pinned.manifest,
    names,
    r1cs: () => store.blobs.get(r1cs.digest),
    load: () => loadCircuit(store, pinned),
    /** Returns functions that compute a witness with circom's calculator and with the built-in generator. */
    async witnessSources() {
      const circuit = parseId(circuitId) ?? assert.fail(circuitId);
      const map = mapTransitionWires(names, circuit);
      assert.ok(map, `the generator must recognize all wires of ${circuitId}`);
      const calculator = new WitnessCalculator(await store.blobs.get(wasm.digest));
      const generator = await TransitionWitnessGenerator.create((await selectKernels('auto')).kernel);
      return {
        calculate: (input: CircuitInput) => calculator.run(input),
        generate: (input: CircuitInput) => generator.generate(circuit, map, input),
      };
    },
  };
}
