/** Estimates proving time and memory from the size of a circuit. Used for circuits without a sample proof. */
import type { CircuitCost, CircuitManifest } from './types.ts';

const MIB = 2 ** 20;

/** Returns rough estimates that assume one slow CPU core and a witness of full-width (254-bit) values. */
export function estimateCost({ wires, constraints, publicSignals, files }: CircuitManifest): CircuitCost {
  const domainSize = 2 ** Math.ceil(Math.log2(constraints + publicSignals.length + 1));
  // A witness calculator also stores the signals that circom eliminated. These signals often outnumber the wires.
  const witnessBytes = 4 * MIB + files.wasm.bytes + 320 * wires;
  return {
    measured: false,
    witnessMs: Math.ceil(5 + wires / 100),
    proveMs: Math.ceil(20 + (3 * wires + domainSize) / 60),
    loadMs: Math.ceil(100 + files.zkey.bytes / 20_000),
    keyBytes: Math.ceil(1.6 * files.zkey.bytes),
    proofBytes: 16 * MIB + witnessBytes + 128 * wires + 200 * domainSize,
    witnessBytes,
  };
}
