/** The inclusion circuit `merkle-<depth>`: its IDs, its inputs and its built-in witness generator. */

export { indexBits } from '../../trees/path.ts';
export { checkLeafIndex, MERKLE_DEPTH_MAX, MERKLE_LEAVES_MAX } from '../../trees/shape.ts';
export {
  depthFor,
  explainMerkleFailure,
  MERKLE_PUBLIC_SIGNALS,
  type MerkleInputs,
  type MerkleWitnessParts,
  merkleCircuitDepth,
  merkleCircuitId,
  merkleInput,
  merkleWires,
  readMerkleInputs,
  STANDARD_DEPTHS,
} from './circuit.ts';
export { mapMerkleWires } from './wire-map.ts';
export { MerkleWitnessGenerator, matchesCalculator } from './witness-generator.ts';
