/**
 * `zkraft/snarkjs`, also packed as `@zkraft/snarkjs`: the interface of snarkjs 0.7.6. zkraft implements `groth16` and
 * the ceremony functions of `zKey`. All other functions are those of the original snarkjs, which is loaded when one of them
 * is first called.
 */
import type { SignalValue } from '../types.ts';
import type { Forwarded } from './forwarding.ts';
import * as groth16 from './groth16.ts';
import { original } from './original.ts';
import { beacon, contribute, newZKey, verifyFromInit, verifyFromR1cs } from './zkey.ts';

export type { Groth16Proof, Logger, PublicSignals, ZKArtifact } from './arguments.ts';
export { groth16 };

// The declarations of libraries import these names of @types/snarkjs, which this package's declarations hide.
export type CircuitSignals = Record<string, SignalValue>;
export type NumericString = string;
export type SignalValueType = NumericString | number | bigint | SignalValueType[];
export type FflonkProof = Awaited<ReturnType<Forwarded>>;
export type PlonkProof = Awaited<ReturnType<Forwarded>>;
export type R1CSInfoType = Awaited<ReturnType<Forwarded>>;

/** The functions of the original snarkjs. */
export const curves = original.curves;
/** The functions of the original snarkjs. */
export const fflonk = original.fflonk;
/** The functions of the original snarkjs. */
export const plonk = original.plonk;
/** The functions of the original snarkjs. */
export const powersOfTau = original.powersOfTau;
/** The functions of the original snarkjs. */
export const r1cs = original.r1cs;
/** The functions of the original snarkjs. */
export const wtns = original.wtns;
/**
 * zkraft implements `newZKey`, `contribute`, `beacon`, `verifyFromInit` and `verifyFromR1cs`, with the arguments and
 * results of snarkjs. The other functions are those of the original, as are all of them in a browser.
 */
export const zKey = { ...original.zKey, beacon, contribute, newZKey, verifyFromInit, verifyFromR1cs };

/** @internal Compilers to CommonJS read a default import from `exports.default`. TypeScript infers its type. */
export default { curves, fflonk, groth16, plonk, powersOfTau, r1cs, wtns, zKey };
