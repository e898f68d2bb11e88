/**
 * The original snarkjs in Node. If the application overrides `snarkjs`, `zkraft/snarkjs` gets `@zkraft/snarkjs` here,
 * which forwards the same calls to the original.
 */
import { curveDefiner, curveGlobals, forwardAll } from './forwarding.ts';
import requireOriginal from './require-original.cjs';

export const original = forwardAll((space, name, args) => {
  // Loading ffjavascript resets the global, which the program may still need in order to call `terminate`.
  const curve = curveGlobals.curve_bn128;
  const snarkjs = requireOriginal();
  if (curve) curveGlobals.curve_bn128 = curve;
  return snarkjs[space]?.[name]?.(...args);
});

/** `terminate()` has nothing to stop, because zkraft's idle threads do not keep the process alive. */
export const defineCurve = curveDefiner(original);
