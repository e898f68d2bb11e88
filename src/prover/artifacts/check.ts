/** Checks that the files of a stored circuit belong together. check-thread.ts runs this work in a thread. */
import { ZkraftError } from '../../common/core/index.ts';
import { checkKeyPoints } from '../backends/wasm/backend.ts';
import { builtInCircuit } from '../circuits/built-in.ts';
import { parseWireNames } from '../circuits/wire-names.ts';
import { type BinaryFile, openZkey, parseVerificationKey, type VerificationKey } from '../formats/index.ts';
import { checkKeyHeader } from '../formats/proving-key.ts';
import { loadKernelModule } from '../node/index.ts';
import type { WireMap } from '../types.ts';
import { requireSameCircuit, WitnessCalculator } from '../witness/index.ts';

export interface CircuitFiles {
  readonly zkey: BinaryFile;
  readonly wasm: Uint8Array;
  /** Verification key as UTF-8 JSON. If present, it must match the key inside the zkey. */
  readonly vkey?: Uint8Array;
  /**
   * The built-in circuit and the file that lists its wire names. If given, the names must match the witness calculator.
   */
  readonly wireNames?: { readonly circuitId: string; readonly names: Uint8Array };
  /** Whether to load the key and run its full check, which together validate all its points and coefficients. */
  readonly checksPoints?: boolean;
}

export interface CheckedFiles {
  readonly verificationKey: VerificationKey;
  readonly wires: number;
  /**
   * Wire map for the built-in witness generator. Absent if `wireNames` was not given, if a wire name is not recognized,
   * or if the JavaScript engine lacks WebAssembly SIMD.
   */
  readonly wireMap?: WireMap;
}

/** A minimal WebAssembly module that validates only on engines with SIMD support. */
const SIMD_PROBE = Uint8Array.of(
  ...[0, 97, 115, 109, 1, 0, 0, 0],
  ...[1, 5, 1, 96, 0, 1, 123],
  ...[3, 2, 1, 0],
  ...[10, 8, 1, 6, 0, 65, 0, 253, 15, 11],
);

/**
 * Validates the header of the proving key and checks that all files belong to the same circuit. Rejects with
 * `zkey_invalid`, `key_refused`, `circuit_wasm_invalid`, `vkey_invalid` or `artifact_corrupt` (mismatched wire names).
 */
export async function runFileCheck({ zkey, wasm, vkey, wireNames, checksPoints }: CircuitFiles): Promise<CheckedFiles> {
  const key = openZkey(zkey);
  // The reference for a built-in generator is circom's calculator as it was compiled.
  const calculator = new WitnessCalculator(wasm, undefined, { rewrite: false });
  requireSameCircuit(calculator, key.header);
  const wireMap = wireNames && (await buildCheckedWireMap(wireNames, calculator));
  const verificationKey = checkKeyHeader(key, { verificationKey: vkey && parseVerificationKey(parseVkeyJson(vkey)) });
  if (checksPoints) await checkKeyPoints(openZkey(zkey), verificationKey);
  return { verificationKey, wires: key.header.wires, ...(wireMap ? { wireMap } : {}) };
}

/**
 * Builds the wire map for the built-in witness generator and compares the generator's output with that of the witness
 * calculator. Returns undefined if WebAssembly SIMD is unavailable, or if a wire name is not recognized, which can
 * happen with another circom version. The prover then uses the witness calculator.
 */
async function buildCheckedWireMap(
  { circuitId, names }: NonNullable<CircuitFiles['wireNames']>,
  calculator: WitnessCalculator,
): Promise<WireMap | undefined> {
  const parsed = parseWireNames(names);
  const fail = (reason: string): never => {
    throw new ZkraftError('artifact_corrupt', `the wire names do not match the witness calculator: ${reason}`, {
      field: 'wireNames',
    });
  };
  if (parsed.length !== calculator.wires) fail(`found ${parsed.length} names for ${calculator.wires} wires`);
  const generator = builtInCircuit(circuitId)?.witnesses?.generator;
  const map = generator?.mapWires(parsed);
  if (generator === undefined || map === undefined || !WebAssembly.validate(SIMD_PROBE)) return undefined;
  // Use the integer kernels, because they need no V8 flag.
  if (!(await generator.matchesCalculator(map, calculator, await loadKernelModule('int2'))))
    fail('the witnesses differ');
  return map;
}

export function parseVkeyJson(vkey: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(vkey));
  } catch (cause) {
    throw new ZkraftError('vkey_invalid', 'the verification key is not valid JSON', { field: 'vkey', cause });
  }
}
