/** Estimates proving time and memory from the size of a circuit. Used for circuits without a sample proof. */
import { estimateWitnessBytes, withCodeBytes } from '../witness/limits.ts';
import type { CircuitCost, CircuitManifest } from './types.ts';

const MIB = 2 ** 20;

type WitnessCost = Pick<CircuitCost, 'witnessBytes' | 'measured'>;
type WithCalculator<File> = Pick<CircuitManifest, 'circuitType'> & {
  readonly files: { readonly wasm?: File | undefined };
};

/**
 * Returns the limit on the WebAssembly memory of a registered circuit's calculator. The margin is for inputs that need
 * more memory than the sample did. A built-in circuit's calculator is trusted, and has no limit.
 */
export function witnessBytesMax({ circuitType, files }: WithCalculator<object>, cost: WitnessCost): number | undefined {
  return circuitType === 'custom' && files.wasm
    ? Math.ceil(cost.witnessBytes) + (cost.measured ? 64 : 256) * MIB
    : undefined;
}

/** Returns the memory to reserve for the calculator of one running proof. */
export function calculatorBytesOf(manifest: WithCalculator<{ readonly bytes: number }>, cost: WitnessCost): number {
  const bytesMax = witnessBytesMax(manifest, cost);
  return bytesMax === undefined ? cost.witnessBytes : withCodeBytes(bytesMax, manifest.files.wasm?.bytes ?? 0);
}

/** Returns rough estimates that assume one slow CPU core and a witness of full-width (254-bit) values. */
export function estimateCost(manifest: CircuitManifest): CircuitCost {
  const { wires, constraints, publicSignals, files } = manifest;
  const domainSize = 2 ** Math.ceil(Math.log2(constraints + publicSignals.length + 1));
  const witnessBytes = files.wasm ? estimateWitnessBytes(wires, files.wasm.bytes) : 0;
  return {
    measured: false,
    witnessMs: files.wasm ? Math.ceil(5 + wires / 100) : 0,
    proveMs: Math.ceil(20 + (3 * wires + domainSize) / 60),
    loadMs: Math.ceil(100 + files.zkey.bytes / 20_000),
    keyBytes: Math.ceil(1.6 * files.zkey.bytes),
    proofBytes:
      16 * MIB + calculatorBytesOf(manifest, { witnessBytes, measured: false }) + 128 * wires + 200 * domainSize,
    witnessBytes,
    // Only built-in circuits skip validation, and the compiler that zkraft uses for them is a recognized one.
    rewrite: 'applied',
  };
}
