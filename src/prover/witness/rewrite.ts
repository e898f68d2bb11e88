/** Returns the calculator with zkraft's field routines, or undefined if its own routines are not recognized. */
export function rewriteCalculator(_wasm: Uint8Array): Uint8Array | undefined {
  return undefined;
}
