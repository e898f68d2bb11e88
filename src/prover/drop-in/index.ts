/**
 * `zkraft/snarkjs`, also packed as `@zkraft/snarkjs`: the interface of snarkjs 0.7.6. zkraft implements `groth16` and
 * the ceremony functions of `zKey`. All other functions are those of the original snarkjs, which is loaded when one of them
 * is first called.
 */
import type { SignalValue } from '../types.ts';
import * as groth16 from './groth16.ts';
import { type Forwarded, forward } from './original.ts';
import { beacon, contribute, newZKey, verifyFromInit, verifyFromR1cs } from './zkey.ts';

export type { ZKArtifact } from './circuit-cache.ts';
export type { Groth16Proof, Logger, PublicSignals } from './groth16.ts';
export { groth16 };

// The declarations of libraries import these names of @types/snarkjs, which this package's declarations hide.
export type CircuitSignals = Record<string, SignalValue>;
export type NumericString = string;
export type SignalValueType = NumericString | number | bigint | SignalValueType[];
export type FflonkProof = Awaited<ReturnType<Forwarded>>;
export type PlonkProof = Awaited<ReturnType<Forwarded>>;
export type R1CSInfoType = Awaited<ReturnType<Forwarded>>;

const PROOF_SYSTEM = ['setup', 'fullProve', 'prove', 'verify', 'exportSolidityCallData'] as const;

/** The functions of the original snarkjs. */
export const curves = forward('curves', ['getCurveFromName', 'getCurveFromQ', 'getCurveFromR']);
/** The functions of the original snarkjs. */
export const fflonk = forward('fflonk', [...PROOF_SYSTEM, 'exportSolidityVerifier']);
/** The functions of the original snarkjs. */
export const plonk = forward('plonk', [...PROOF_SYSTEM]);
/** The functions of the original snarkjs. */
export const powersOfTau = forward('powersOfTau', [
  'beacon',
  'challengeContribute',
  'contribute',
  'convert',
  'exportChallenge',
  'exportJson',
  'importResponse',
  'newAccumulator',
  'preparePhase2',
  'truncate',
  'verify',
]);
/** The functions of the original snarkjs. */
export const r1cs = forward('r1cs', ['exportJson', 'info', 'print']);
/** The functions of the original snarkjs. */
export const wtns = forward('wtns', ['calculate', 'check', 'debug', 'exportJson']);
/**
 * zkraft implements `newZKey`, `contribute`, `beacon`, `verifyFromInit` and `verifyFromR1cs`, with the arguments and
 * results of snarkjs. The other functions are those of the original.
 */
export const zKey = {
  ...forward('zKey', [
    'bellmanContribute',
    'exportBellman',
    'exportJson',
    'exportSolidityVerifier',
    'exportVerificationKey',
    'importBellman',
  ]),
  beacon,
  contribute,
  newZKey,
  verifyFromInit,
  verifyFromR1cs,
};

/** @internal Compilers to CommonJS read a default import from `exports.default`. TypeScript infers its type. */
export default { curves, fflonk, groth16, plonk, powersOfTau, r1cs, wtns, zKey };
