/** Circuit compilation, key generation and key validation. */

export { checkProvingKey } from '../formats/proving-key.ts';
export { checkVerificationKey } from '../formats/verification-key.ts';
export {
  builtInSource,
  type CircuitSource,
  merkleSource,
  type SetUpBuiltInOptions,
  type SetUpCircuitOptions,
  type SetUpMerkleOptions,
  type SetUpOptions,
  type SetUpResult,
  type SetUpStage,
  setUpBuiltInCircuit,
  setUpCircuit,
  setUpMerkleCircuit,
} from './circuit-setup.ts';
export { type CircomSource, type CompiledCircuit, type CompileOptions, compileCircuit } from './compile.ts';
export { phase2Setup } from './phase2.ts';
export {
  chooseArithmetic,
  type SetupArithmetic,
  type SetupProgress,
  type SetupResult,
  singlePartySetup,
} from './single-party.ts';
