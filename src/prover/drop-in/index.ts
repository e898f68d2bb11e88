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
type Untyped = Awaited<ReturnType<Forwarded>>;

export type { Untyped as FflonkProof, Untyped as PlonkProof, Untyped as R1CSInfoType };

const PROOF_SYSTEM = ['setup', 'fullProve', 'prove', 'verify', 'exportSolidityCallData'] as const;

export const curves = forward('curves', ['getCurveFromName', 'getCurveFromQ', 'getCurveFromR']);
export const fflonk = forward('fflonk', [...PROOF_SYSTEM, 'exportSolidityVerifier']);
export const plonk = forward('plonk', [...PROOF_SYSTEM]);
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
export const r1cs = forward('r1cs', ['exportJson', 'info', 'print']);
export const wtns = forward('wtns', ['calculate', 'check', 'debug', 'exportJson']);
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
