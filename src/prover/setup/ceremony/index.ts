/** Phase 2 of a trusted setup ceremony, in snarkjs's file format, and folding. See docs/design/ceremony.md. */
export { applyBeacon, type ContributionResult, contributeToKey } from './contribute.ts';
export { type CeremonyOptions, type KeyOutput, openCircuit, openKey, openPowers } from './files.ts';
export { checkFoldedPoints, estimateFolding, type FoldingEstimate, foldKey } from './fold.ts';
export { initCeremony } from './initial-key.ts';
export type { Contribution, Transcript } from './transcript.ts';
export { LEGACY_HASH_NOTE, type VerificationRequest, verifyCeremony } from './verify.ts';
