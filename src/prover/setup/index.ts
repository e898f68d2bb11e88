/** Circuit compilation, key generation and key validation. */

export { checkProvingKey } from '../formats/proving-key.ts';
export { checkVerificationKey } from '../formats/verification-key.ts';
export * from './ceremony/index.ts';
export {
  builtInSource,
  type SetUpOptions,
  type SetUpResult,
  setUpCircuit,
} from './circuit-setup.ts';
export { type CircomSource, type CompiledCircuit, compileCircuit } from './compile.ts';
export { phase2Setup } from './phase2.ts';
export { type PtauIdentity, publicPtauFor, recognizePtau } from './public-ptau.ts';
export { domainSizeOf } from './qap.ts';
export {
  type SetupProgress,
  type SetupResult,
  singlePartySetup,
} from './single-party.ts';
