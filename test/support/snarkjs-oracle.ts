/**
 * Typed wrappers around snarkjs, the independent oracle for proofs and keys.
 *
 * Call `closeSnarkjs` in an `after` hook, because snarkjs's threads otherwise keep the process alive.
 */
import type { Groth16Proof, VerificationKey } from '../../src/prover/formats/index.ts';
import { cachedFixture } from './fixture-cache.ts';

/** The scalar field modulus of BLS12-381, which snarkjs supports and zkraft does not. */
export const BLS12_381_R = 0x73eda753299d7d483339d80809a1d80553bda402fffe5bfeffffffff00000001n;

export interface MemoryFile {
  readonly type: 'mem';
  data?: Uint8Array;
}

type File = string | MemoryFile;

interface CurveGroup {
  readonly g: Uint8Array;
  readonly zero: Uint8Array;
  timesScalar(point: Uint8Array, scalar: bigint): Uint8Array;
  add(a: Uint8Array, b: Uint8Array): Uint8Array;
  toAffine(point: Uint8Array): Uint8Array;
  toObject(point: Uint8Array): unknown;
}

export interface SnarkjsCurve {
  readonly G1: CurveGroup;
  readonly G2: CurveGroup;
  readonly Gt: { toObject(value: Uint8Array): unknown };
  readonly Fr: { readonly w: readonly Uint8Array[]; toObject(value: Uint8Array): bigint };
  pairing(p: Uint8Array, q: Uint8Array): Uint8Array;
}

interface Snarkjs {
  readonly curves: { getCurveFromName(name: string, options?: { singleThread: boolean }): Promise<SnarkjsCurve> };
  readonly groth16: {
    prove(
      zkey: File,
      wtns: File,
      logger?: undefined,
      options?: { singleThread: boolean },
    ): Promise<{ proof: Groth16Proof; publicSignals: string[] }>;
    exportSolidityCallData(proof: Groth16Proof, signals: readonly string[]): Promise<string>;
    verify(key: VerificationKey, signals: readonly string[], proof: Groth16Proof): Promise<boolean>;
  };
  readonly wtns: { calculate(input: unknown, wasm: File, out: File, options: { memorySize: number }): Promise<void> };
  readonly plonk: { setup(r1cs: File, ptau: File, zkey: File): Promise<unknown> };
  readonly fflonk: Snarkjs['plonk'];
  readonly zKey: {
    contribute(from: File, to: File, name: string | undefined, entropy: string): Promise<unknown>;
    exportBellman(zkey: File, challenge: File): Promise<unknown>;
    bellmanContribute(curve: SnarkjsCurve, challenge: File, response: File, entropy: string): Promise<unknown>;
    importBellman(from: File, response: File, to: File, name: string): Promise<boolean>;
    beacon(from: File, to: File, name: string | undefined, hash: string, iterationsLog2: number): Promise<unknown>;
    newZKey(r1cs: File, ptau: File, zkey: File): Promise<Uint8Array | -1>;
    exportVerificationKey(zkey: File): Promise<VerificationKey>;
    exportSolidityVerifier(zkey: File, templates: { groth16: string }): Promise<string>;
    verifyFromR1cs(r1cs: File, ptau: File, zkey: File, logger?: object): Promise<boolean>;
  };
  readonly powersOfTau: {
    newAccumulator(curve: SnarkjsCurve, power: number, file: File): Promise<unknown>;
    contribute(from: File, to: File, name: string, entropy: string): Promise<unknown>;
    preparePhase2(from: File, to: File): Promise<unknown>;
  };
}

export async function loadSnarkjs(): Promise<Snarkjs> {
  return (await import('snarkjs')) as unknown as Snarkjs;
}

export const inMemory = (data?: Uint8Array): MemoryFile =>
  data === undefined ? { type: 'mem' } : { type: 'mem', data };

/** Terminates the threads of snarkjs's global curves. */
export async function closeSnarkjs(): Promise<void> {
  for (const name of ['curve_bn128', 'curve_bls12381']) await Reflect.get(globalThis, name)?.terminate();
}

export async function snarkjsProve(zkey: Uint8Array, wtns: Uint8Array) {
  const { groth16 } = await loadSnarkjs();
  return groth16.prove(inMemory(zkey), inMemory(wtns));
}

export async function snarkjsVerify(key: VerificationKey, signals: readonly string[], proof: Groth16Proof) {
  const { groth16 } = await loadSnarkjs();
  return groth16.verify(key, signals, proof);
}

/**
 * Returns a cached, insecure, prepared powers-of-tau file with one contribution, for domains up to 2^power. If the file is
 * not cached yet, this starts snarkjs's threads, so the caller must call `closeSnarkjs`.
 */
export async function smallPtau(power: number, curve = 'bn128'): Promise<Uint8Array> {
  const ptau = await cachedFixture([power, curve], async () => {
    const { powersOfTau, curves } = await loadSnarkjs();
    const files = [inMemory(), inMemory(), inMemory()] as const;
    await powersOfTau.newAccumulator(await curves.getCurveFromName(curve), power, files[0]);
    await powersOfTau.contribute(files[0], files[1], 'test', 'entropy of a test');
    await powersOfTau.preparePhase2(files[1], files[2]);
    if (files[2].data === undefined) throw new Error('snarkjs wrote no ptau');
    return files[2].data;
  });
  return ptau.slice();
}

/** Computes a .wtns file with snarkjs. */
export async function snarkjsWtns(wasm: Uint8Array, input: unknown): Promise<Uint8Array> {
  const out = inMemory();
  // Without `memorySize`, snarkjs allocates 2 GiB that only a circom 1 witness calculator would use.
  await (await loadSnarkjs()).wtns.calculate(input, inMemory(Uint8Array.from(wasm)), out, { memorySize: 1 });
  return out.data as Uint8Array;
}
