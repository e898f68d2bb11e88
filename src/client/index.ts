/** The client SDK, `zkraft/client`. It uses only standard web APIs, such as `fetch`. See README.md. */
export {
  type Calldata,
  type CalldataJson,
  type CalldataSignals,
  type ErrorCode,
  type ErrorDetails,
  formatCalldata,
  type Groth16Proof,
  hashLeaf,
  toCalldata,
  type VerificationKey,
  ZkraftError,
} from '../common/core/index.ts';
export type { Entry, EntrySource } from '../common/inputs/core.ts';
export type * from './api-types.ts';
export { createClient } from './client.ts';
export { TaskError } from './methods/tasks.ts';
export { type BlockPath, type BlockPathOptions, pathFromBlocks } from './tree-blocks/find-path.ts';
export type * from './types.ts';
export type {
  CircuitInput,
  FieldElement,
  HexString,
  Metadata,
  PathField,
  Reference,
  SignalValue,
  WitnessFile,
} from './values.ts';
export { ref } from './values.ts';
