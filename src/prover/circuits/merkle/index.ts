/**
 * Merkle trees, circuit inputs and the built-in witness generator. `MerkleTree` is not re-exported here, because
 * proving threads import this module and should not load the thread pool or GPU code.
 */

export { checkLeafIndex, MERKLE_DEPTH_MAX, MERKLE_LEAVES_MAX } from '../../trees/shape.ts';
export {
  DEFAULT_DEPTH,
  depthFor,
  explainMerkleFailure,
  indexBits,
  MERKLE_PUBLIC_SIGNALS,
  type MerklePathValues,
  type MerkleWitnessParts,
  merkleCircuitDepth,
  merkleCircuitId,
  merkleInput,
  merkleWires,
  nodesOnPaths,
  readMerkleInputs,
  STANDARD_DEPTHS,
} from './circuit.ts';
export { encodeWireNames, mapMerkleWires, parseWireNames, wireNamesOf } from './wire-map.ts';
export { MerkleWitnessGenerator, matchesCalculator } from './witness-generator.ts';
